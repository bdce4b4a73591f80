//! Threads that serve client connections, each with its own runtime. A connection and all its requests stay on one
//! thread, so nothing moves between threads. The responses of one event-loop iteration are written together, after all
//! its requests have been polled.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

/// When a new timer becomes the earliest one, tokio wakes the thread with a system call, even if that thread set the
/// timer itself. Every write sets a timer of at least 5 s, unless its client has a shorter deadline. Each thread
/// therefore always keeps a timer that expires earlier.
const NEXT_TIMER: Duration = Duration::from_secs(4);

/// The connection threads. Dropping this value stops them and closes the remaining connections.
pub struct ClientThreads {
    threads: Vec<ClientThread>,
    _ended: DropGuard,
}

struct ClientThread {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
}

/// A connection's slot on a thread.
pub(super) struct Slot {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
}

impl ClientThreads {
    /// Starts one thread per CPU.
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be allocated.
    pub fn start() -> io::Result<Arc<ClientThreads>> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let ended = CancellationToken::new();
        // The guard comes first, so that the running threads exit if a later one fails to start.
        let guard = ended.clone().drop_guard();
        let threads =
            (0..threads).map(|_| ClientThread::start(ended.clone())).collect::<io::Result<Vec<ClientThread>>>()?;
        Ok(Arc::new(ClientThreads { threads, _ended: guard }))
    }

    pub(super) fn runtimes(&self) -> impl Iterator<Item = Handle> {
        self.threads.iter().map(|thread| thread.runtime.clone())
    }

    /// Reserves a slot on the thread with the fewest connections.
    pub(super) fn assign(&self) -> Slot {
        let quietest = self.threads.iter().min_by_key(|thread| thread.connections.load(Ordering::Relaxed));
        let ClientThread { runtime, connections } = quietest.expect("there is at least one thread");
        connections.fetch_add(1, Ordering::Relaxed);
        Slot { runtime: runtime.clone(), connections: connections.clone() }
    }
}

impl ClientThread {
    fn start(ended: CancellationToken) -> io::Result<ClientThread> {
        let runtime: Runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("clients".into()).spawn(move || {
            // Claim the per-thread slot now, so that no two of these threads share one.
            crate::sys::per_thread::slot();
            runtime.block_on(async { while tokio::time::timeout(NEXT_TIMER, ended.cancelled()).await.is_err() {} });
            // Do not wait for running reads: no client is left to receive their responses.
            runtime.shutdown_background();
        })?;
        Ok(ClientThread { runtime: handle, connections: Arc::default() })
    }
}

impl Slot {
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_spread_over_all_threads() {
        let threads = ClientThreads::start().unwrap();
        let count = threads.threads.len();
        let taken = |threads: &ClientThreads| -> Vec<usize> {
            threads.threads.iter().map(|thread| thread.connections.load(Ordering::Relaxed)).collect()
        };
        let mut slots: Vec<Slot> = (0..2 * count).map(|_| threads.assign()).collect();
        assert_eq!(taken(&threads), vec![2; count]);
        let left = slots.pop().unwrap().runtime().id();
        assert_eq!(threads.assign().runtime().id(), left, "the freed slot is reused");
    }
}
