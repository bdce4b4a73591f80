//! Verifies the files of a database, without RocksDB's caches.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::PoisonError;

use quorate_core::backend::{Family, View};
use quorate_core::log::{Index, Term};
use quorate_core::mvcc;

use super::background_error::missing_file;
use super::live_files::{self, LiveFile};
use super::open_error::{check_manifest_headers, count_tables};
use super::options::MANIFEST_BYTES;
use super::{Backend, OpenError, Options, is_corruption, is_no_space};
use crate::storage::datadir::labels;
use crate::storage::verify::{Checksum, Verifier, VerifyError};
use crate::sys::pinned_dir::{UserPath, with_user_paths};

/// A scan takes a new RocksDB snapshot after this many bytes, so that it retains no garbage.
const STEP_BYTES: usize = 256 << 10;
/// RocksDB's default of `max_manifest_space_amp_pct`.
const MANIFEST_SPACE_AMP_PERCENT: usize = 500;

fn classify(reason: impl ToString) -> VerifyError {
    let reason = with_user_paths(reason);
    if is_corruption(&reason) { VerifyError::Corrupt(reason) } else { VerifyError::Failed(reason) }
}

impl From<OpenError> for VerifyError {
    fn from(error: OpenError) -> VerifyError {
        if error.is_corruption() {
            VerifyError::Corrupt(error.to_string())
        } else {
            VerifyError::Failed(error.to_string())
        }
    }
}

impl Backend {
    /// Checks a database without changing it. Returns its applied index if opening it would delete SST files that its MANIFEST does not
    /// list. Those are left from a crash, or else the MANIFEST has lost the records that added them.
    pub(crate) fn check_before_opening(path: &Path) -> Result<Option<Index>, OpenError> {
        let tables = count_tables(path);
        if tables == 0 {
            return Ok(None);
        }
        let backend = Backend::open_read_only(path, Options::INSPECTION)?;
        backend.assert_one_point()?;
        let listed = backend.database.rocks.live_files().map_err(|error| OpenError::of(path, error.to_string()))?;
        if tables <= listed.len() {
            return Ok(None);
        }
        // `RECORDS` may be missing, or older than the lost flush.
        let of_log = listed.into_iter().filter(|file| file.column_family_name == Family::Log.name());
        let file_ends: Vec<_> = of_log.filter_map(|file| file.end_key).collect();
        let lost = mvcc::first_lost_revision(&backend.live(), &file_ends);
        if let Some(revision) = lost.map_err(|error| OpenError::of(path, error.to_string()))? {
            let reason = format!("its MANIFEST lacks the flush of revision {revision}");
            return Err(OpenError::Damaged { path: path.to_owned(), reason });
        }
        Ok(Some(backend.durable_applied()?.0))
    }

    /// The index and term of the last entry in a database, which need not exist. Changes nothing.
    pub(crate) fn stored_applied(path: &Path) -> Result<(Index, Term), OpenError> {
        if count_tables(path) == 0 {
            return Ok((0, 0));
        }
        Ok(Backend::open_read_only(path, Options::INSPECTION)?.durable_applied()?)
    }

    /// Notes the synced records of a member's MANIFEST for the next start. `None` after a failure, which the scrub reports.
    pub(super) fn label_manifest(&self) -> Option<()> {
        self.database.directory.get()?;
        let file = self.live_files().ok()?.into_iter().find(|file| file.name.starts_with("MANIFEST"))?;
        let content = std::fs::read(self.path().join(&file.name)).ok()?;
        let synced = content.get(..usize::try_from(file.bytes).ok()?)?;
        let records = check_manifest_headers(self.path(), &file.name, synced).ok()?;
        labels::set_manifest_records(self.path(), &file.name, &records.checksums);
        Some(())
    }

    /// Verifies all files of a database that is not in use, and returns it.
    pub(crate) fn verify_checkpoint(path: &Path, verifier: Verifier<'_>) -> Result<Backend, VerifyError> {
        let checkpoint = Backend::open_read_only(path, Options::INSPECTION)?;
        checkpoint.verify_tables(verifier)?;
        checkpoint.verify_older_tables()?;
        Ok(checkpoint)
    }

    /// Finds rows that were wrong before RocksDB computed its checksums.
    pub(crate) fn verify_rows(&self, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        match mvcc::verify_rows(&self.snapshot().past_the_cache(), verifier.throttle) {
            Ok(is_complete) => is_complete.then_some(()).ok_or(VerifyError::Canceled),
            Err(error) if error.is_corruption(is_corruption) => Err(VerifyError::Corrupt(error.to_string())),
            Err(error) => Err(VerifyError::Failed(error.to_string())),
        }
    }

    /// Verifies the files of this database while it is in use. Returns whether it has replaced a corrupt MANIFEST.
    pub(crate) fn verify(&self, verifier: Verifier<'_>) -> Result<bool, VerifyError> {
        let is_replaced = self.restore_manifest()?;
        self.restore_options_file()?;
        let older = self.verify_tables(verifier)?;
        if !older.is_empty() {
            // The block checksums prove that the files were intact just now. Later passes notice any change.
            Family::ALL.into_iter().try_for_each(|family| self.read_rows(family, verifier))?;
            self.database.older_tables.get_or_init(|| older);
        }
        Ok(is_replaced)
    }

    /// RocksDB has the content of the MANIFEST in memory, so a running member needs no other copy. Returns whether it was corrupt.
    pub(crate) fn restore_manifest(&self) -> Result<bool, VerifyError> {
        // Concurrent attempts would reset each other's MANIFEST limits.
        let _exclusive = self.database.manifest_repair.lock().unwrap_or_else(PoisonError::into_inner);
        let restored = self.replace_corrupt_manifest();
        self.background_errors().note_manifest(match &restored {
            Err(VerifyError::Failed(reason)) => Some(reason),
            _ => None,
        });
        restored
    }

    fn replace_corrupt_manifest(&self) -> Result<bool, VerifyError> {
        // Twice, because RocksDB may be writing the MANIFEST.
        let verify = || self.verify_manifest().or_else(|_| self.verify_manifest());
        let error = match verify() {
            Err(VerifyError::Corrupt(error)) => error,
            verified => return verified.map(|()| false),
        };
        // A missing SST file also fails that check. A corrupt one fails it again below.
        if let Some(missing) = missing_file(&self.database.rocks, self.path()).map_err(classify)? {
            return Err(VerifyError::Corrupt(missing));
        }
        self.background_errors().note_corrupt_manifest();
        self.rewrite_manifest().map_err(|cause| match is_no_space(&cause) {
            true => VerifyError::Failed(format!(
                "the MANIFEST is corrupt, and is replaced when there is free space: {cause}"
            )),
            false => VerifyError::Corrupt(format!("{error}; cannot rewrite it: {cause}")),
        })?;
        verify()?;
        // The check also reads the applied row, and the compaction may have rewritten its file from the block cache.
        tracing::error!(path = %self.path().user_path(), "replaced the database's corrupt MANIFEST or metadata SST file; check the disk");
        Ok(true)
    }

    /// A compaction starts a new MANIFEST if the current one exceeds its limits.
    fn rewrite_manifest(&self) -> Result<(), String> {
        let set_limits = |bytes, percent| live_files::set_manifest_limits(&self.database.rocks, bytes, percent);
        let compact = || self.flush_or_fail().and_then(|()| self.compact(Family::Meta));
        let rewritten = set_limits(0, 0).and_then(|()| compact().map_err(|error| error.to_string()));
        rewritten.and(set_limits(MANIFEST_BYTES, MANIFEST_SPACE_AMP_PERCENT))
    }

    fn read_rows(&self, family: Family, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next.take() {
            let (view, mut bytes) = (self.snapshot().past_the_cache(), 0);
            let mut cursor = view.cursor(family, &from, None).map_err(classify)?;
            while next.is_none()
                && let Some(row) = cursor.next().map_err(classify)?
            {
                next = (bytes >= STEP_BYTES).then(|| row.key.to_vec());
                bytes += row.key.len() + row.value.len();
            }
            if !(verifier.throttle)(bytes as u64) {
                return Err(VerifyError::Canceled);
            }
        }
        Ok(())
    }

    /// Verifies the SST files without a file checksum, which an earlier version wrote. If there is one, all files are read at full speed.
    pub(crate) fn verify_older_tables(&self) -> Result<(), VerifyError> {
        if self.live_files()?.iter().any(|file| file.crc.is_none() && file.name.ends_with(".sst")) {
            live_files::verify_blocks(&self.database.rocks).map_err(classify)?;
        }
        Ok(())
    }

    fn live_files(&self) -> Result<Vec<LiveFile>, VerifyError> {
        live_files::list(&self.database.rocks).map_err(|reason| match self.path().try_exists() {
            Ok(false) => VerifyError::Corrupt(format!("the database {} is missing", self.path().user_path())),
            _ => classify(reason),
        })
    }

    /// Returns the crc32c of each SST file whose correct one is unknown.
    fn verify_tables(&self, verifier: Verifier<'_>) -> Result<BTreeMap<String, u32>, VerifyError> {
        let mut older = BTreeMap::new();
        for file in self.live_files()?.into_iter().filter(|file| file.name.ends_with(".sst")) {
            let path = self.path().join(&file.name);
            let verified = match file.crc.or_else(|| self.database.older_tables.get()?.get(&file.name).copied()) {
                Some(crc) => verifier.verify(&path, Checksum { bytes: file.bytes, crc }),
                None => verifier.read(&path, file.bytes).map(|crc| _ = older.insert(file.name.clone(), crc)),
            };
            match verified {
                // A compaction has replaced it.
                Err(VerifyError::Corrupt(_)) if !self.live_files()?.contains(&file) => {}
                verified => verified?,
            }
        }
        Ok(older)
    }

    /// Checks that a restart would find everything that was flushed. RocksDB takes a truncated MANIFEST for a shorter one.
    fn verify_manifest(&self) -> Result<(), VerifyError> {
        let (rocks, (flushed, _)) = (&self.database.rocks, self.durable_applied().map_err(classify)?);
        rocks.disable_file_deletions().map_err(classify)?;
        let found = Backend::open_read_only(self.path(), Options::INSPECTION)
            .and_then(|on_disk| Ok(on_disk.durable_applied()?));
        rocks.enable_file_deletions().map_err(classify)?;
        let (path, (found, _)) = (self.path().user_path(), found?);
        if found < flushed {
            return Err(VerifyError::Corrupt(format!(
                "the MANIFEST in {path} ends at entry {found}, but entry {flushed} was flushed"
            )));
        }
        // The last records may contain no flush.
        for LiveFile { name, bytes, .. } in self.live_files()?.iter().filter(|file| file.name.starts_with("MANIFEST")) {
            // It was readable just now, so RocksDB has replaced it, or this process lacks a file descriptor.
            let content = std::fs::read(self.path().join(name))
                .map_err(|error| VerifyError::Failed(format!("{name}: {error}")))?;
            let end = check_manifest_headers(self.path(), name, &content)?.end;
            if end < *bytes {
                return Err(VerifyError::Corrupt(format!(
                    "the records of {name} in {path} end at byte {end} of {bytes}"
                )));
            }
        }
        Ok(())
    }

    /// Nothing parses the OPTIONS file, but a checkpoint fails if it cannot copy it. Setting any option writes a new one.
    fn restore_options_file(&self) -> Result<(), VerifyError> {
        let is_whole = |file: &LiveFile| {
            std::fs::read(self.path().join(&file.name)).is_ok_and(|text| text.len() as u64 == file.bytes)
        };
        if self.live_files()?.iter().any(|file| file.name.starts_with("OPTIONS") && !is_whole(file)) {
            self.database.rocks.set_options(&[("disable_auto_compactions", "false")]).map_err(classify)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{batch, open};
    use super::*;

    #[test]
    fn a_manifest_record_that_a_crash_has_torn_is_not_corruption() {
        let directory = tempfile::tempdir().unwrap();
        let database = open(&directory).path().to_owned();
        let path = database.join(std::fs::read_to_string(database.join("CURRENT")).unwrap().trim());
        std::fs::write(&path, [std::fs::read(&path).unwrap(), vec![9, 9, 9, 9, 100, 0, 1, 9]].concat()).unwrap();
        open(&directory).verify_manifest().unwrap();
    }

    #[test]
    fn a_database_that_is_removed_during_a_scrub_is_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        let backend = open(&directory);
        std::fs::remove_dir_all(backend.path()).unwrap();
        let result = backend.verify_tables(Verifier { direct: false, throttle: &|_| true });
        assert!(matches!(result, Err(VerifyError::Corrupt(_))), "{result:?}");
    }

    #[test]
    fn a_manifest_is_corrupt_wherever_it_is_truncated_zeroed_or_flipped() {
        let directory = tempfile::tempdir().unwrap();
        let backend = open(&directory);
        backend.write(&batch(1, &[(Family::Values, "k", "v")])).unwrap();
        backend.flush().unwrap();
        backend.database.rocks.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        let path = backend.path().join(std::fs::read_to_string(backend.path().join("CURRENT")).unwrap().trim());
        let intact = std::fs::read(&path).unwrap();
        for at in (0..intact.len()).step_by(13) {
            let (mut zeroed, mut flipped) = (intact.clone(), intact.clone());
            zeroed[at..].fill(0);
            flipped[at] ^= 1 << (at % 8);
            for content in [&intact[..at], &zeroed, &flipped].into_iter().filter(|content| **content != intact) {
                std::fs::write(&path, content).unwrap();
                let result = backend.verify_manifest();
                assert!(matches!(result, Err(VerifyError::Corrupt(_))), "at {at} of {}: {result:?}", intact.len());
            }
        }
        std::fs::write(&path, [&[0; 32 << 10][..], &intact].concat()).unwrap();
        assert!(backend.verify_manifest().unwrap_err().to_string().contains("records after a zeroed one"));
        std::fs::write(&path, intact).unwrap();
        backend.verify_manifest().unwrap();
    }
}
