//! Flushes the database on a dedicated thread when the node requests it, because a flush blocks on the disk.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Instant;

use quorate_core::log::Index;
use quorate_core::node::{Event, FlushPolicy};

use super::{Fatal, Loop};
use crate::config::Timers;
use crate::peer::inbox::{Inbox, Input};
use crate::storage::rocksdb::{Backend, is_corruption};
use crate::storage::wal;
use crate::telemetry::metrics::Metrics;

/// Bytes of log entries that may be applied and not flushed. After a crash they are replayed, which takes well under a second.
const UNFLUSHED_BYTES_MAX: usize = 32 << 20;
/// On a small volume, this fraction of it is the limit instead. The log keeps these entries until they are flushed, and the flush needs as
/// much space again.
const UNFLUSHED_PART: u64 = 16;
const UNFLUSHED_BYTES_MIN: usize = 1 << 20;
/// The age of the oldest unflushed change at which the node requests a flush. It must not be lower: a flush writes a
/// file for each column family, and every fourth file, however small, triggers a RocksDB compaction of up to 256 MiB.
/// At 500 puts a second, flushing every 15 s made RocksDB rewrite 180 MiB a minute.
const UNFLUSHED_AGE_MS_MAX: u64 = 300_000;

/// Limit on the bytes that `--snapshot-catchup-entries` retains. 5 000 large entries would be gigabytes, and then a
/// snapshot is faster.
const CATCH_UP_BYTES_MAX: u64 = 512 << 20;

/// The thresholds at which the node requests a flush, for a WAL in the directory `log`.
pub fn flush_policy(timers: &Timers, log: &Path) -> FlushPolicy {
    let part = wal::volume_bytes(log).map_or(u64::MAX, |bytes| bytes / UNFLUSHED_PART);
    let bytes_max = usize::try_from(part).unwrap_or(usize::MAX).clamp(UNFLUSHED_BYTES_MIN, UNFLUSHED_BYTES_MAX);
    FlushPolicy { bytes_max, age_ms_max: UNFLUSHED_AGE_MS_MAX, tick_ms: timers.tick_ms() }
}

/// The handle to the flush thread.
pub struct Flusher {
    flush: SyncSender<Arc<Backend>>,
}

impl Flusher {
    /// # Errors
    /// The system cannot start another thread.
    pub fn spawn(inbox: Arc<Inbox>, metrics: Arc<Metrics>) -> std::io::Result<Flusher> {
        let (flush, work) = sync_channel::<Arc<Backend>>(1);
        std::thread::Builder::new().name("flush".into()).spawn(move || {
            for backend in work {
                let began = Instant::now();
                let flushed = backend.flush().and_then(|()| backend.durable_applied());
                metrics.disk.flushed(began.elapsed());
                inbox.push(match flushed {
                    Ok((applied, _)) => Input::Flushed { applied },
                    Err(error) if backend.is_replaced() || is_corruption(&error.reason) => {
                        inbox.push(Input::Corrupt { database: backend.path().to_owned(), reason: error.to_string() });
                        // This truncates nothing.
                        Input::Flushed { applied: 0 }
                    }
                    Err(error) => Input::Failed(Fatal::from(error).to_string()),
                });
            }
        })?;
        Ok(Flusher { flush })
    }

    /// Starts a flush. The node requests one at a time, so the queue is never full.
    pub(super) fn begin(&self, backend: Arc<Backend>) -> Result<(), Fatal> {
        self.flush.try_send(backend).map_err(|_| Fatal::Told("the flush thread has exited".into()))
    }
}

impl Loop {
    /// Keeps the database on disk from getting ahead of the log, although entries are applied before they are synced. Call it before a
    /// database gets any entries.
    pub(super) fn delay_flushes(&self) {
        self.store.backend().delay_flushes(self.driver.log.barrier());
    }

    /// Handles a finished flush: the database is durable up to `applied`. The node responds with the part of the log
    /// that can be deleted.
    pub(super) fn flushed(&mut self, applied: Index) {
        let status = self.store.status_ref();
        // The older version cannot read some entries, and their segment also has later ones. So none are kept until it is deleted.
        let is_blocking = status.enabled_downgrade().is_some_and(|one| self.driver.log.begins_at() <= one.unreadable);
        let within_bytes = (applied + 1).saturating_sub(self.driver.log.first_within(CATCH_UP_BYTES_MAX));
        let keep_entries =
            if is_blocking || self.driver.log.has_corrupt_segment() || self.driver.log.has_purged_segment() {
                0
            } else {
                self.driver.catch_up_entries.min(within_bytes)
            };
        self.events.push(Event::Flushed { applied, keep_entries });
    }
}
