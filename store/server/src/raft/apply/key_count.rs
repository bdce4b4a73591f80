//! Counts the keys for etcd's metric `etcd_debugging_mvcc_keys_total`. The count is stored with each batch. A database
//! of an earlier version has no count, so its keys are counted once on a dedicated thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use quorate_core::backend::WriteBatch;
use quorate_core::mvcc::KeyCount;

use crate::storage::rocksdb::{Backend, Snapshot};
use crate::telemetry::metrics::Keys;

/// The number of keys in one database.
pub(super) struct KeyCounter(Arc<Count>);

struct Count {
    gauge: Keys,
    keys: Mutex<Counted>,
}

#[derive(Debug, Clone, Copy)]
enum Counted {
    Known(i64),
    /// The thread is still counting. The value is the change since it started.
    Since(i64),
    /// The database was replaced.
    Gone,
}

impl KeyCounter {
    /// Starts from the current content of the database. Nothing may be applied before this returns.
    pub fn begin(backend: &Backend, gauge: &Keys) -> KeyCounter {
        let known = KeyCount::load(&backend.live()).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the stored key count; recounting the keys");
            None
        });
        let counted = known.map_or(Counted::Since(0), |count| Counted::Known(to_i64(count.keys)));
        let count = Arc::new(Count { gauge: gauge.clone(), keys: Mutex::new(counted) });
        count.show(counted);
        if known.is_none() {
            let (waits, snapshot) = (Arc::downgrade(&count), backend.snapshot().past_the_cache());
            let walk = std::thread::Builder::new().name("key-count".into()).spawn(move || walk(&waits, snapshot));
            if let Err(error) = walk {
                tracing::warn!(%error, "cannot start a thread to count the keys; the key count is not reported");
            }
        }
        KeyCounter(count)
    }

    /// Starts over, because another database has replaced the counted one.
    pub fn move_to(&mut self, backend: &Backend) {
        *self.0.lock() = Counted::Gone;
        *self = KeyCounter::begin(backend, &self.0.gauge);
    }

    /// Starts over, because the next batch deletes all keys.
    pub fn clear(&self) {
        self.0.update(|counted| *counted = Counted::Known(0));
    }

    /// Stores the number in a batch that changes it by `change`.
    pub fn note(&self, change: i64, revision: i64, batch: &mut WriteBatch) {
        if let Counted::Known(keys) = *self.0.lock() {
            KeyCount { keys: u64::try_from(keys + change).unwrap_or(0), revision }.store(batch);
        }
    }

    /// Updates the count after the batch was written.
    pub fn changed(&self, change: i64) {
        if change != 0 {
            self.0.update(|counted| match counted {
                Counted::Known(keys) | Counted::Since(keys) => *keys += change,
                Counted::Gone => {}
            });
        }
    }
}

impl Count {
    fn lock(&self) -> MutexGuard<'_, Counted> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Counted)) {
        let mut counted = self.lock();
        change(&mut counted);
        self.show(*counted);
    }

    fn show(&self, counted: Counted) {
        match counted {
            Counted::Known(keys) => self.gauge.set(Some(keys)),
            Counted::Since(_) => self.gauge.set(None),
            Counted::Gone => {}
        }
    }
}

/// Counts the keys. Ends early when the database is replaced or the member stops.
fn walk(waits: &Weak<Count>, snapshot: Snapshot) {
    let walked = KeyCount::walk(&snapshot, || waits.strong_count() > 0);
    drop(snapshot);
    match (walked, waits.upgrade()) {
        (Ok(Some(keys)), Some(count)) => count.update(|counted| {
            if let Counted::Since(change) = *counted {
                *counted = Counted::Known(to_i64(keys) + change);
            }
        }),
        (Err(error), _) => tracing::warn!(%error, "cannot count the keys; the key count is not reported"),
        (Ok(_), _) => {}
    }
}

fn to_i64(keys: u64) -> i64 {
    i64::try_from(keys).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use quorate_core::backend::Family;

    use super::*;
    use crate::storage::rocksdb::Options;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn keys_written_by_an_earlier_version_are_counted_once() {
        let dir = tempfile::tempdir().unwrap();
        let backend = Backend::open(&dir.path().join("db"), Options::default()).unwrap();
        let mut batch = WriteBatch::default();
        for key in ["a", "b", "c"] {
            batch.put(Family::Keys, key, "row");
        }
        // The row `core` at revision 4, without one for the keys.
        let core = [&[1][..], &4_i64.to_be_bytes(), &(-1_i64).to_be_bytes(), &[0; 8], &[0; 4]].concat();
        batch.put(Family::Meta, "core", core);
        backend.write(&batch).unwrap();
        let gauge = Metrics::new(false).mvcc.keys;
        let counter = KeyCounter::begin(&backend, &gauge);
        counter.changed(2);
        let deadline = Instant::now() + Duration::from_secs(120);
        while gauge.get() != Some(5) {
            assert!(Instant::now() < deadline, "{:?}", gauge.get());
            std::thread::yield_now();
        }
        let mut batch = WriteBatch::default();
        counter.note(-1, 4, &mut batch);
        backend.write(&batch).unwrap();
        let again = KeyCounter::begin(&backend, &gauge);
        assert_eq!(gauge.get(), Some(4), "nobody had to walk");
        drop(again);
    }
}
