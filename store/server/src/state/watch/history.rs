//! Caches the chunks of the change log that streams share while they catch up (`quorate_core::watch::Stretches`), and
//! accounts for their memory.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::mvcc::Revision;
use quorate_core::watch::{EventChunk, EventChunkCache};
use tokio::sync::Notify;

use super::lock;
use crate::sys::memory::{Budget, Charge, Part};

/// The cache's size limit, enough for 600 000 changes of typical Kubernetes keys. The cache also takes at most the
/// budget divided by `BUDGET_PART`.
const BYTES_MAX: usize = 64 << 20;
const BUDGET_PART: usize = 8;
/// The cache is freed after being unused for between one and two times this long. Clients that lost a member reconnect
/// over several seconds.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// The shared cache of change log chunks.
pub(super) struct History {
    kept: Mutex<Option<Kept>>,
    budget: Arc<Budget>,
    /// Notified when the cache becomes non-empty.
    began: Notify,
}

struct Kept {
    /// See `Source::database`.
    database: u64,
    stretches: EventChunkCache,
    charge: Charge,
    /// Whether the cache was used since the last `free_unused`.
    is_used: bool,
}

impl History {
    pub fn new(budget: Arc<Budget>) -> History {
        History { kept: Mutex::default(), budget, began: Notify::new() }
    }

    pub fn find(&self, database: u64, revision: Revision) -> Option<Arc<EventChunk>> {
        let mut kept = lock(&self.kept);
        let kept = kept.as_mut().filter(|kept| kept.database == database)?;
        kept.is_used = true;
        kept.stretches.find(revision)
    }

    /// Caches a chunk, unless the cache would then take more than half of the memory that requests have left.
    pub fn keep(&self, database: u64, stretch: Arc<EventChunk>) {
        let mut kept = lock(&self.kept);
        kept.take_if(|kept| kept.database != database);
        if self.budget.charged(Part::History) + stretch.bytes() > self.budget.left() {
            return;
        }
        let kept = kept.get_or_insert_with(|| {
            self.began.notify_one();
            let stretches = EventChunkCache::new(BYTES_MAX.min(self.budget.bytes_max() / BUDGET_PART));
            Kept { database, stretches, charge: self.budget.charge(Part::History, 0), is_used: true }
        });
        kept.stretches.keep(stretch);
        kept.charge.set(kept.stretches.bytes());
    }

    /// Frees everything if nothing was used since the last call. Returns whether something is still kept.
    fn free_unused(&self) -> bool {
        let mut kept = lock(&self.kept);
        kept.take_if(|kept| !std::mem::take(&mut kept.is_used));
        kept.is_some()
    }

    /// Runs indefinitely, freeing the cache when it is unused. No timer runs while the cache is empty.
    pub async fn tend(&self) {
        loop {
            self.began.notified().await;
            while self.free_unused() {
                tokio::time::sleep(UNUSED_MAX).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::memory::Memory;

    use super::*;

    const FIRST: Revision = Revision { main: 1, sub: 0 };

    fn stretch() -> Arc<EventChunk> {
        Arc::new(EventChunk::read(&Memory::default(), FIRST, 9).unwrap())
    }

    #[test]
    fn a_chunk_serves_only_the_database_that_it_was_read_from() {
        let history = History::new(Budget::new(1 << 20));
        let found = || [1, 2].map(|database| history.find(database, FIRST).is_some());
        history.keep(1, stretch());
        assert_eq!(found(), [true, false]);
        history.keep(2, stretch());
        assert_eq!(found(), [false, true]);
    }

    #[test]
    fn chunks_are_charged_until_unused_and_leave_the_last_memory_to_requests() {
        let budget = Budget::new(1 << 20);
        let history = History::new(Arc::clone(&budget));
        history.keep(1, stretch());
        assert!(history.free_unused() && history.find(1, FIRST).is_some() && history.free_unused());
        assert_eq!(budget.charged(Part::History), stretch().bytes());
        assert!(!history.free_unused());
        assert_eq!(budget.charged(Part::History), 0);

        let _held = budget.charge(Part::Answers, budget.left() - 1);
        history.keep(1, stretch());
        assert!(history.find(1, FIRST).is_none());
    }
}
