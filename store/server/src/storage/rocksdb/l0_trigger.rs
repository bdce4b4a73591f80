//! Keeps RocksDB compactions small while writes arrive faster than RocksDB compacts them.
//!
//! Each L0 compaction rewrites the whole base level. Its priority over compacting the base level further down is the
//! number of L0 files divided by the L0 compaction trigger. So with 60 L0 files the base level grows to many gigabytes
//! and is rewritten repeatedly. While a column family has such a backlog, the trigger is raised, so that level sizes
//! decide the priority. Otherwise the trigger is low, because every seek reads each L0 file.

use std::sync::{Mutex, PoisonError};

use quorate_core::backend::Family;
use rocksdb::LiveFile;

use super::Database;
use crate::sys::pinned_dir::with_user_paths;

/// The target size of the base level. This many bytes in L0 trigger a compaction regardless of the file count.
pub(super) const BASE_BYTES: u64 = 256 << 20;
/// The number of L0 files that triggers a compaction: normally, and while L0 holds at least `BASE_BYTES`.
pub(super) const FILES_USUAL: i32 = 4;
const FILES_BEHIND: i32 = 24;

/// The column families for which the raised trigger is currently set.
#[derive(Default)]
pub(super) struct Behind(Mutex<[bool; Family::ALL.len()]>);

impl Database {
    /// Updates the trigger of column families whose L0 size has crossed `behind_bytes` in either direction. May write a
    /// file.
    pub(super) fn schedule_compactions(&self, files: &[LiveFile], behind_bytes: u64) {
        let mut raised = self.behind.0.lock().unwrap_or_else(PoisonError::into_inner);
        for (family, was_behind) in Family::ALL.into_iter().zip(raised.iter_mut()) {
            let flushed = files.iter().filter(|file| file.level == 0 && file.column_family_name == family.name());
            let is_behind = flushed.map(|file| file.size as u64).sum::<u64>() >= behind_bytes;
            if std::mem::replace(was_behind, is_behind) == is_behind {
                continue;
            }
            let files = if is_behind { FILES_BEHIND } else { FILES_USUAL }.to_string();
            // The option takes effect even if RocksDB cannot write its options file, which is never read.
            if let Err(error) =
                self.rocks.set_options_cf(self.family(family), &[("level0_file_num_compaction_trigger", &files)])
            {
                tracing::debug!(
                    error = with_user_paths(error),
                    family = family.name(),
                    "cannot persist the L0 compaction trigger in RocksDB's options file"
                );
            }
        }
    }
}
