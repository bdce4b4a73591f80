//! Runs database reads. A single key is read on the call's thread. A read that may scan many rows runs on a blocking
//! thread, so that a long list never delays other calls.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::Error;
use quorate_core::mvcc;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::memory::Read;
use crate::state::call::Call;
use crate::state::count_index;
use crate::state::store::{ReadView, Store};

/// Concurrent scans per core. More would only compete for the disk and the cache, so the others wait in order.
const SCANS_PER_CORE: usize = 4;

/// How long the first read in the queue waits for memory that other requests hold, and for memory that watchers hold. The second is less than
/// clients wait by default, so that they receive the reason.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
const WATCHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Limits the number of concurrent scans.
#[derive(Clone)]
pub struct ReadPool {
    walks: Arc<Semaphore>,
    /// Held by the one read that is being retried for lack of memory. Concurrent retries would take memory from each
    /// other.
    again: Arc<Mutex<()>>,
    serves_rows: bool,
}

impl ReadPool {
    pub fn new() -> ReadPool {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        ReadPool { walks: Arc::new(Semaphore::new(cores * SCANS_PER_CORE)), again: Arc::default(), serves_rows: true }
    }

    /// A pool for reads whose rows stay on this member, so that a quarantined member runs them too.
    pub fn for_hashes() -> ReadPool {
        ReadPool { serves_rows: false, ..ReadPool::new() }
    }

    /// Runs a read that has its snapshot and its memory.
    pub(super) async fn run<T: Send + 'static>(&self, read: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let _permit = self.walks.acquire().await.expect("the semaphore is never closed");
        tokio::task::spawn_blocking(read).await.map_err(|_| Error::Stopped)
    }

    /// Runs a read on a snapshot that is taken when its turn comes. If other requests hold the memory that it needs, it
    /// is retried for a bounded time.
    ///
    /// # Errors
    /// The errors of the read or the database; too many requests if the memory is still unavailable at the timeout.
    pub async fn walk<T: Send + 'static>(
        &self,
        store: &Store,
        call: &Call,
        read: impl Fn(&ReadView) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.read(store, call, read).await.map(|read| read.value)
    }

    /// Like `walk`, for a result that becomes a response. It stays charged to the memory budget without a gap until the
    /// response is sent.
    ///
    /// # Errors
    /// As `walk`.
    pub async fn read<T: Send + 'static>(
        &self,
        store: &Store,
        call: &Call,
        mut read: impl Fn(&ReadView) -> Result<T, mvcc::Error> + Send + 'static,
    ) -> Result<Read<T>, Error> {
        let (mut turn, mut retry) = (None, None);
        loop {
            let permit = self.walks.clone().acquire_owned().await.expect("the semaphore is never closed");
            if let Some(share) = call.share().filter(|share| turn.is_none() && retry.is_none() && share.is_backlogged())
            {
                drop(permit);
                Box::pin(share.drained()).await;
                continue;
            }
            let snapshot =
                if self.serves_rows { store.reader(call).served_view()? } else { store.reader(call).view()? };
            if turn.is_none() && retry.is_none() {
                snapshot.allowance().allow_deferral();
            }
            let task = tokio::task::spawn_blocking(move || {
                let found = read(&snapshot);
                drop(permit);
                let (needed, deferred_by) = (snapshot.allowance().needed(), snapshot.allowance().deferred_by());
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
                Err(error) => return Err(store.health().client_error(error)),
            }
            read = again;
            if let Some(share) = deferred_by {
                turn = Some(Box::pin(share.read_turn()).await);
                continue;
            }
            let needed = needed.ok_or_else(|| too_large(store, call))?;
            let timeout = if needed < store.budget().available() { MEMORY_TIMEOUT } else { WATCHERS_TIMEOUT };
            let until = match &retry {
                Some((_, until)) => *until,
                None => retry.insert((self.again.lock().await, Instant::now() + timeout)).1,
            };
            if Instant::now() >= until || Box::pin(timeout_at(until, store.budget().wait_for(needed))).await.is_err() {
                store.budget().note_rejection(call.share(), "a large response has waited too long for memory");
                return Err(Error::RequestTooManyRequests);
            }
        }
    }
}

/// The error for a response that is too large even for an otherwise unused memory budget.
fn too_large(store: &Store, call: &Call) -> Error {
    store.budget().note_rejection(call.share(), "a response exceeds half of --memory-budget-bytes");
    Error::Unmapped(format!(
        "etcdserver: the response is too large for this member's memory budget of {} MiB \
         (--memory-budget-bytes), which all clients share: request fewer keys at a time, with a limit or with \
         RangeStream",
        store.budget().bytes_max() >> 20
    ))
}
