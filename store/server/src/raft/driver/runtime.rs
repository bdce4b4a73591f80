//! The Tokio runtime of the driver thread. Peer connections run in it while the driver waits, so a frame crosses no
//! other thread between Raft and its socket.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Sleep;

/// How long the connections may still write after the driver has exited. Its last messages may be those of a leadership
/// transfer.
const LINGER: Duration = Duration::from_secs(1);

/// The driver's runtime. Dropping it cancels its tasks.
pub struct DriverRuntime(Option<Runtime>);

impl DriverRuntime {
    /// Creates the runtime. Tasks can be spawned immediately, and run once the driver starts.
    ///
    /// # Errors
    /// A file descriptor cannot be created.
    pub fn new() -> io::Result<DriverRuntime> {
        Builder::new_current_thread().enable_all().build().map(|runtime| DriverRuntime(Some(runtime)))
    }

    pub fn handle(&self) -> Handle {
        self.runtime().handle().clone()
    }

    fn runtime(&self) -> &Runtime {
        self.0.as_ref().expect("the runtime is taken only on drop")
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime().block_on(future)
    }

    /// Lets the connections write their pending frames on a separate thread, because the driver thread has to close the
    /// database.
    pub(super) fn linger(self) {
        if !has_tasks(self.runtime().handle()) {
            return;
        }
        let thread = std::thread::Builder::new().name("peers".into());
        // If the thread cannot be started, the last frames are lost, as in a network failure.
        drop(thread.spawn(move || self.block_on(async { tokio::time::sleep(LINGER).await })));
    }
}

impl Drop for DriverRuntime {
    /// Does not block, because a failed startup drops the runtime inside another one.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn has_tasks(runtime: &Handle) -> bool {
    runtime.metrics().num_alive_tasks() > 0
}

/// Waits between two iterations of the driver's loop.
pub(super) struct Waiter {
    runtime: Handle,
    /// Reused, because many iterations have the same deadline.
    timer: Pin<Box<Sleep>>,
}

impl Waiter {
    /// Must be called in the driver's runtime.
    pub fn new() -> Waiter {
        Waiter { runtime: Handle::current(), timer: Box::pin(tokio::time::sleep(Duration::ZERO)) }
    }

    /// Waits until there is work, or until the deadline. Invariant: every call lets the connections run, even if work
    /// is ready immediately. Otherwise a busy driver would send nothing.
    pub async fn wait(&mut self, deadline: Instant, mut work: impl FnMut(&mut Context<'_>) -> Poll<()>) {
        let deadline = tokio::time::Instant::from_std(deadline);
        if self.timer.deadline() != deadline {
            self.timer.as_mut().reset(deadline);
        }
        let mut has_waited = false;
        poll_fn(|context| {
            if work(context).is_ready() || self.timer.as_mut().poll(context).is_ready() {
                return Poll::Ready(());
            }
            has_waited = true;
            Poll::Pending
        })
        .await;
        if !has_waited && has_tasks(&self.runtime) {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;

    use super::*;

    /// An upper bound for waits that should be short.
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn connections_write_and_read_although_the_driver_always_has_work() {
        DriverRuntime::new().unwrap().block_on(async {
            let (mut here, mut there) = UnixStream::pair().unwrap();
            let reader = tokio::spawn(async move { there.read_u8().await.unwrap() });
            tokio::spawn(async move { here.write_u8(7).await.unwrap() });
            let mut waiter = Waiter::new();
            for _ in 0..5 {
                waiter.wait(Instant::now() + TIMEOUT, |_| Poll::Ready(())).await;
            }
            assert!(reader.is_finished());
            assert_eq!(reader.await.unwrap(), 7);
        });
    }

    #[test]
    fn a_driver_without_work_waits_until_each_deadline() {
        DriverRuntime::new().unwrap().block_on(async {
            let mut waiter = Waiter::new();
            waiter.wait(Instant::now() + TIMEOUT, |_| Poll::Ready(())).await;
            for _ in 0..2 {
                let deadline = Instant::now() + Duration::from_millis(2);
                waiter.wait(deadline, |_| Poll::Pending).await;
                assert!((deadline..deadline + TIMEOUT / 2).contains(&Instant::now()));
            }
        });
    }

    #[test]
    fn pending_work_completes_after_the_driver_exits_and_then_the_tasks_are_canceled() {
        let runtime = DriverRuntime::new().unwrap();
        let (sender, sent) = mpsc::sync_channel(1);
        runtime.handle().spawn(async move {
            sender.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        runtime.linger();
        assert_eq!(sent.recv_timeout(TIMEOUT), Ok(()));
        assert_eq!(sent.recv_timeout(TIMEOUT), Err(mpsc::RecvTimeoutError::Disconnected));
    }

    #[tokio::test]
    async fn the_runtime_can_be_dropped_inside_another_runtime() {
        let runtime = DriverRuntime::new().unwrap();
        let task = runtime.handle().spawn(std::future::pending::<()>());
        drop(runtime);
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
