//! Keeps merges small while writes arrive faster than RocksDB merges them.
//!
//! Each merge of flushed files rewrites the whole level below them. RocksDB prefers it to passing that level's rows further down by the number of
//! these files over the number that starts a merge. So with 60 waiting files the level grows to many gigabytes, and is rewritten again and again.
//! While a family has that backlog, many more files start a merge; then the sizes decide. Otherwise few do, because every seek looks into each.

use std::sync::{Mutex, PoisonError};

use quorate_core::backend::Family;

use super::Database;

/// The size of the level below the flushed files. So many bytes of these start a merge, whatever their number.
pub(super) const BASE_BYTES: u64 = 256 << 20;
/// So many flushed files start a merge: usually, and while they have `BASE_BYTES` anyway.
pub(super) const FILES_USUAL: i32 = 4;
const FILES_BEHIND: i32 = 24;

/// Which families are behind, as RocksDB was told last.
#[derive(Default)]
pub(super) struct Behind(Mutex<[bool; Family::ALL.len()]>);

impl Database {
    /// Tells RocksDB of families whose flushed files have come to `behind_bytes`, or have fallen below. It may write a file.
    pub(super) fn order_merges(&self, behind_bytes: u64) {
        let mut told = self.behind.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Ok(files) = self.rocks.live_files() else { return };
        for (family, was_behind) in Family::ALL.into_iter().zip(told.iter_mut()) {
            let flushed = files.iter().filter(|file| file.level == 0 && file.column_family_name == family.name());
            let is_behind = flushed.map(|file| file.size as u64).sum::<u64>() >= behind_bytes;
            if std::mem::replace(was_behind, is_behind) == is_behind {
                continue;
            }
            let files = if is_behind { FILES_BEHIND } else { FILES_USUAL }.to_string();
            // It holds even if RocksDB's record of its options, which nobody reads, cannot be written.
            if let Err(error) =
                self.rocks.set_options_cf(self.family(family), &[("level0_file_num_compaction_trigger", &files)])
            {
                tracing::debug!(%error, family = family.name(), "RocksDB has not recorded when it merges");
            }
        }
    }
}
