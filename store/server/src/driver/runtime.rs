//! The runtime of the driver's thread. The connections with peers run in it while the driver waits, so a frame passes no other thread between raft
//! and its socket.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Sleep;

/// How long the connections may still write after the driver has ended. Its last messages may be those that hand leadership over.
const LINGER: Duration = Duration::from_secs(1);

/// See the module. Its tasks end with it.
pub struct DriverRuntime(Option<Runtime>);

impl DriverRuntime {
    /// Tasks can be spawned at once, and run when the driver does.
    ///
    /// # Errors
    /// The system provides no descriptor.
    pub fn new() -> io::Result<DriverRuntime> {
        Builder::new_current_thread().enable_all().build().map(|runtime| DriverRuntime(Some(runtime)))
    }

    pub fn handle(&self) -> Handle {
        self.runtime().handle().clone()
    }

    fn runtime(&self) -> &Runtime {
        self.0.as_ref().expect("it is taken only when it is dropped")
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime().block_on(future)
    }

    /// Lets the connections write what waits, on a thread of its own, because the driver's has a database to close.
    pub(super) fn linger(self) {
        if !has_tasks(self.runtime().handle()) {
            return;
        }
        let thread = std::thread::Builder::new().name("peers".into());
        // Without a thread the last frames are lost, as on a network that fails.
        drop(thread.spawn(move || self.block_on(async { tokio::time::sleep(LINGER).await })));
    }
}

impl Drop for DriverRuntime {
    /// A start that fails drops it within another runtime, where nothing may wait.
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn has_tasks(runtime: &Handle) -> bool {
    runtime.metrics().num_alive_tasks() > 0
}

/// How the driver waits between two rounds.
pub(super) struct Waiter {
    runtime: Handle,
    /// Kept, because many rounds have the same deadline.
    timer: Pin<Box<Sleep>>,
}

impl Waiter {
    /// Must be called in the driver's runtime.
    pub fn new() -> Waiter {
        Waiter { runtime: Handle::current(), timer: Box::pin(tokio::time::sleep(Duration::ZERO)) }
    }

    /// Waits until there is work, or until the deadline. Invariant: the connections have a turn in each call, also if there is work at once.
    /// Otherwise a busy driver would send nothing.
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

    /// Nothing here takes long: what is awaited longer will not come.
    const PATIENCE: Duration = Duration::from_secs(60);

    #[test]
    fn connections_write_and_read_although_the_driver_always_has_work() {
        DriverRuntime::new().unwrap().block_on(async {
            let (mut here, mut there) = UnixStream::pair().unwrap();
            let reader = tokio::spawn(async move { there.read_u8().await.unwrap() });
            tokio::spawn(async move { here.write_u8(7).await.unwrap() });
            let mut waiter = Waiter::new();
            for _ in 0..5 {
                waiter.wait(Instant::now() + PATIENCE, |_| Poll::Ready(())).await;
            }
            assert!(reader.is_finished());
            assert_eq!(reader.await.unwrap(), 7);
        });
    }

    #[test]
    fn a_driver_without_work_waits_until_each_deadline() {
        DriverRuntime::new().unwrap().block_on(async {
            let mut waiter = Waiter::new();
            waiter.wait(Instant::now() + PATIENCE, |_| Poll::Ready(())).await;
            for _ in 0..2 {
                let deadline = Instant::now() + Duration::from_millis(2);
                waiter.wait(deadline, |_| Poll::Pending).await;
                assert!((deadline..deadline + PATIENCE / 2).contains(&Instant::now()));
            }
        });
    }

    #[test]
    fn what_waits_when_the_driver_ends_is_still_done_and_then_the_tasks_end() {
        let runtime = DriverRuntime::new().unwrap();
        let (sender, sent) = mpsc::sync_channel(1);
        runtime.handle().spawn(async move {
            sender.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        runtime.linger();
        assert_eq!(sent.recv_timeout(PATIENCE), Ok(()));
        assert_eq!(sent.recv_timeout(PATIENCE), Err(mpsc::RecvTimeoutError::Disconnected));
    }

    #[tokio::test]
    async fn a_start_that_fails_can_drop_it() {
        let runtime = DriverRuntime::new().unwrap();
        let task = runtime.handle().spawn(std::future::pending::<()>());
        drop(runtime);
        assert!(task.await.unwrap_err().is_cancelled());
    }
}
