//! Runs reads of the database. A single key is read where the call runs; whatever may walk many rows goes to a thread of its own,
//! so that a long list never holds up other calls.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::Error;
use quorate_core::mvcc;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::held::Read;
use crate::count_index;
use crate::memory::Share;
use crate::store::{ReadView, Store};

/// Reads that walk at the same time, a core: more would only share the disk and the cache; the others wait in order.
const WALKS_PER_CORE: usize = 4;

/// How long the first read in the queue waits for memory that other requests hold, and for memory that watchers hold. The second is less than
/// clients wait by default, so that they receive the reason.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
const WATCHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Bounds the reads that walk.
#[derive(Clone)]
pub struct ReadPool {
    walks: Arc<Semaphore>,
    /// Held by the one read that is repeated because it found no room. Several would take the room from each other.
    again: Arc<Mutex<()>>,
}

impl ReadPool {
    pub fn new() -> ReadPool {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        ReadPool { walks: Arc::new(Semaphore::new(cores * WALKS_PER_CORE)), again: Arc::default() }
    }

    /// Runs a read that has its snapshot and its memory.
    pub(super) async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let _permit = self.walks.acquire().await.expect("it is never closed");
        tokio::task::spawn_blocking(read).await.map_err(|_| Error::Stopped)
    }

    /// Runs a read on a snapshot that is taken when its turn comes. If others hold the memory that it needs, it is repeated for a bounded time.
    ///
    /// # Errors
    /// The read's, or the database's; too many requests if others still hold that memory at the end.
    pub async fn walk<T: Send + 'static>(
        &self,
        store: &Store,
        view: impl Fn(&Store) -> Result<ReadView, Error>,
        read: impl Fn(&ReadView) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.answer(store, view, read).await.map(|read| read.answer)
    }

    /// Like `walk`, for a result that becomes an answer. It is charged to the memory budget without a gap until the answer is sent.
    ///
    /// # Errors
    /// As `walk`.
    pub async fn answer<T: Send + 'static>(
        &self,
        store: &Store,
        view: impl Fn(&Store) -> Result<ReadView, Error>,
        mut read: impl Fn(&ReadView) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        let (mut turn, mut retry) = (None, None);
        loop {
            let permit = self.walks.clone().acquire_owned().await.expect("it is never closed");
            if let Some(share) = Share::backlogged().filter(|_| turn.is_none() && retry.is_none()) {
                drop(permit);
                Box::pin(share.drained()).await;
                continue;
            }
            let snapshot = view(store)?;
            if turn.is_none() && retry.is_none() {
                snapshot.room().allow_deferral();
            }
            let task = tokio::task::spawn_blocking(move || {
                let found = read(&snapshot);
                drop(permit);
                let (needed, deferred_by) = (snapshot.room().needed(), snapshot.room().deferred_by());
                (found, needed, deferred_by, snapshot.into_charge(), read)
            });
            let (found, needed, deferred_by, charge, again) = task.await.map_err(|_| Error::Stopped)?;
            match found {
                Ok(found) => {
                    count_index::renew_if_worth(store);
                    return Ok(Read::new(found, charge));
                }
                // Otherwise this read would wait for its own memory.
                Err(mvcc::Error::NoRoom) => drop(charge),
                Err(error) => return Err(store.told(error)),
            }
            read = again;
            if let Some(share) = deferred_by {
                turn = Some(Box::pin(share.read_turn()).await);
                continue;
            }
            let needed = needed.ok_or_else(|| too_large(store))?;
            let timeout = if needed < store.budget().available() { MEMORY_TIMEOUT } else { WATCHERS_TIMEOUT };
            let until = match &retry {
                Some((_, until)) => *until,
                None => retry.insert((self.again.lock().await, Instant::now() + timeout)).1,
            };
            if Instant::now() >= until || Box::pin(timeout_at(until, store.budget().wait_for(needed))).await.is_err() {
                store
                    .budget()
                    .note_rejection(Share::current().as_ref(), "a large response has waited too long for memory");
                return Err(Error::RequestTooManyRequests);
            }
        }
    }
}

/// The error for an answer that is too large for the memory budget even without others.
fn too_large(store: &Store) -> Error {
    store.budget().note_rejection(Share::current().as_ref(), "a response exceeds half of --memory-budget-bytes");
    Error::Unmapped(format!(
        "etcdserver: the answer is larger than this member may hold for its clients now, of the {} MiB that --memory-budget-bytes \
         gives all of them: ask for less at a time, with a limit or by RangeStream",
        store.budget().bytes_max() >> 20
    ))
}
