//! Verifies the files of a database, without RocksDB's caches.

use std::path::Path;

use super::live_files::{self, LiveFile};
use super::{Backend, OpenError, Options, is_corruption};
use crate::storage::verify::{Checksum, Verifier, VerifyError};

fn classify(reason: impl ToString) -> VerifyError {
    let reason = reason.to_string();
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
    /// Verifies all data of a database that is not in use.
    pub(crate) fn verify_checkpoint(path: &Path, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        let checkpoint = Backend::open_read_only(path, Options::INSPECTION)?;
        checkpoint.verify_tables(verifier)?;
        checkpoint.verify_older_tables()
    }

    /// Verifies this database while it is in use, except for what [`Backend::verify_older_tables`] covers.
    pub(crate) fn verify(&self, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        // Twice, because RocksDB may be writing the MANIFEST.
        self.verify_manifest().or_else(|_| self.verify_manifest())?;
        self.restore_options_file()?;
        self.verify_tables(verifier)
    }

    /// Verifies the SST files without a file checksum, which an earlier version wrote. If there is one, all files are read at full speed.
    pub(crate) fn verify_older_tables(&self) -> Result<(), VerifyError> {
        if self.live_files()?.iter().any(|file| file.crc.is_none() && file.name.ends_with(".sst")) {
            live_files::verify_blocks(&self.database.rocks).map_err(classify)?;
        }
        Ok(())
    }

    fn live_files(&self) -> Result<Vec<LiveFile>, VerifyError> {
        live_files::list(&self.database.rocks).map_err(classify)
    }

    fn verify_tables(&self, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        for file in self.live_files()? {
            let Some(crc) = file.crc else { continue };
            match verifier.verify(&self.path().join(&file.name), Checksum { bytes: file.bytes, crc }) {
                // A compaction has replaced it.
                Err(VerifyError::Corrupt(_)) if !self.live_files()?.contains(&file) => {}
                verified => verified?,
            }
        }
        Ok(())
    }

    /// Checks that a restart would find everything that was flushed. RocksDB takes a truncated MANIFEST for a shorter one.
    fn verify_manifest(&self) -> Result<(), VerifyError> {
        let (rocks, (flushed, _)) = (&self.database.rocks, self.durable_applied().map_err(classify)?);
        rocks.disable_file_deletions().map_err(classify)?;
        let found = Backend::open_read_only(self.path(), Options::INSPECTION)
            .and_then(|on_disk| Ok(on_disk.durable_applied()?));
        rocks.enable_file_deletions().map_err(classify)?;
        let (path, (found, _)) = (self.path().display(), found?);
        if found < flushed {
            return Err(VerifyError::Corrupt(format!(
                "the MANIFEST in {path} ends at entry {found}, but entry {flushed} was flushed"
            )));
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
