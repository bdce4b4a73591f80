//! Threads for the connections of clients. Each thread has its own runtime. A connection stays on one thread, with all its requests, so
//! nothing moves between threads. The answers of a turn are written together, after all its requests were looked at.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

/// When a timer becomes the next one to expire, tokio wakes the thread by a system call, even if it is the thread itself that sets the timer.
/// Every write sets one, which expires after 5 s at the earliest unless its client is less patient. So each thread always has a timer that
/// expires before that.
const NEXT_TIMER: Duration = Duration::from_secs(4);

/// The threads for connections. They end when this value is dropped, together with the remaining connections.
pub struct ClientThreads {
    threads: Vec<ClientThread>,
    _ended: DropGuard,
}

struct ClientThread {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
}

/// A connection's place on a thread.
pub(super) struct Place {
    runtime: Handle,
    connections: Arc<AtomicUsize>,
}

impl ClientThreads {
    /// Starts a thread for each processor.
    ///
    /// # Errors
    /// The system provides no thread or no descriptor.
    pub fn start() -> io::Result<Arc<ClientThreads>> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let ended = CancellationToken::new();
        // This comes first, so that the threads that were started end if another one cannot be started.
        let guard = ended.clone().drop_guard();
        let threads =
            (0..threads).map(|_| ClientThread::start(ended.clone())).collect::<io::Result<Vec<ClientThread>>>()?;
        Ok(Arc::new(ClientThreads { threads, _ended: guard }))
    }

    pub(super) fn runtimes(&self) -> impl Iterator<Item = Handle> {
        self.threads.iter().map(|thread| thread.runtime.clone())
    }

    /// Reserves a place on the thread with the fewest connections.
    pub(super) fn place(&self) -> Place {
        let quietest = self.threads.iter().min_by_key(|thread| thread.connections.load(Ordering::Relaxed));
        let ClientThread { runtime, connections } = quietest.expect("there is a processor");
        connections.fetch_add(1, Ordering::Relaxed);
        Place { runtime: runtime.clone(), connections: connections.clone() }
    }
}

impl ClientThread {
    fn start(ended: CancellationToken) -> io::Result<ClientThread> {
        let runtime: Runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        std::thread::Builder::new().name("clients".into()).spawn(move || {
            // Taken now, so that no two of these threads share a place.
            crate::places::place();
            runtime.block_on(async { while tokio::time::timeout(NEXT_TIMER, ended.cancelled()).await.is_err() {} });
            // This does not wait for reads that are still running, because nobody wants their answers.
            runtime.shutdown_background();
        })?;
        Ok(ClientThread { runtime: handle, connections: Arc::default() })
    }
}

impl Place {
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }
}

impl Drop for Place {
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
        let mut places: Vec<Place> = (0..2 * count).map(|_| threads.place()).collect();
        assert_eq!(taken(&threads), vec![2; count]);
        let left = places.pop().unwrap().runtime().id();
        assert_eq!(threads.place().runtime().id(), left, "where one has gone");
    }
}
