//! Makes RocksDB merge small files that do not overlap.
//!
//! RocksDB merges only overlapping files. Rows with ascending keys, such as those of `log`, would therefore stay in one
//! file for each flush, however small. When such files accumulate in a base level, the next flush includes a tombstone
//! for the lowest possible key. Its file then overlaps the base level, which is rewritten into large files.

use quorate_core::backend::Family;
use quorate_core::mvcc::APPLIED_KEY;
use rocksdb::{LiveFile, ReadTier};

use super::Backend;
use crate::sys::pinned_dir::with_user_paths;

/// A file below this size is small. A full flush of values is larger, even if they compress well.
const SMALL_BYTES: usize = 2 << 20;
/// The number of small files that justifies rewriting a base level of up to 256 MiB.
const SMALL_FILES_MAX: usize = 32;

impl Backend {
    /// Call it before a flush.
    pub(super) fn merge_small_files(&self, files: &[LiveFile]) {
        let database = &self.database;
        for family in Family::ALL.into_iter().filter(|family| small_files(files, *family) >= SMALL_FILES_MAX) {
            // Invariant: no batch is written between the check and the delete, so an applied row is never deleted. Where
            // that row exists, all files overlap anyway.
            let _no_batches = database.deferred.lock();
            if matches!(self.read_applied(family, ReadTier::All), Ok(None))
                && let Err(error) =
                    database.rocks.delete_cf_opt(database.family(family), APPLIED_KEY, &database.write_options)
            {
                tracing::debug!(
                    error = with_user_paths(error),
                    family = family.name(),
                    "cannot request a merge of small files before this flush"
                );
            }
        }
    }
}

/// The number of small files in a column family's base level, the first one below L0 that has files.
fn small_files(files: &[LiveFile], family: Family) -> usize {
    let compacted = || files.iter().filter(|file| file.level > 0 && file.column_family_name == family.name());
    let base = compacted().map(|file| file.level).min();
    compacted().filter(|file| Some(file.level) == base && file.size < SMALL_BYTES).count()
}

#[cfg(test)]
mod tests {
    use quorate_core::apply::AppliedIndex;
    use quorate_core::backend::{View, WriteBatch};
    use rocksdb::WaitForCompactOptions;

    use super::*;
    use crate::storage::rocksdb::Options;

    #[test]
    fn many_small_flushes_of_ascending_keys_leave_few_files_and_all_rows() {
        let dir = tempfile::tempdir().unwrap();
        let backend = Backend::open(&dir.path().join("db"), Options::default()).unwrap();
        let last = 3 * SMALL_FILES_MAX as u64;
        for index in 1..=last {
            let mut batch = WriteBatch::default();
            batch.put(Family::Log, index.to_be_bytes().to_vec(), "row");
            batch.put(Family::Meta, APPLIED_KEY, AppliedIndex { index, term: 1 }.encode());
            backend.write(&batch).unwrap();
            backend.flush().unwrap();
            backend.database.rocks.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        }
        let files = small_files(&backend.database.rocks.live_files().unwrap(), Family::Log);
        assert!(files < 2 * SMALL_FILES_MAX, "{files} files");
        drop(backend);
        let reopened = Backend::open(&dir.path().join("db"), Options::default()).unwrap();
        assert_eq!(reopened.durable_applied().unwrap(), (last, 1));
        assert!((1..=last).all(|index| reopened.live().get(Family::Log, &index.to_be_bytes()).unwrap().is_some()));
    }
}
