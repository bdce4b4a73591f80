//! The cheapest durable log: a file prefilled with zeros, so that a sync writes no metadata. It is overwritten
//! repeatedly.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// Its size, unless a single batch is larger.
const BYTES: u64 = 16 << 20;
/// The zeros are written in such pieces. Larger ones may become large folios, which cost more to write back.
const PAGE_BYTES: usize = 4096;

/// The baseline server's log file.
pub struct Log {
    file: File,
    path: PathBuf,
    end: u64,
}

impl Log {
    /// Replaces the file if it is there.
    pub fn create(path: &Path) -> Result<Self> {
        let filled = File::create(path).and_then(|mut file| {
            (0..BYTES).step_by(PAGE_BYTES).try_for_each(|_| file.write_all(&[0; PAGE_BYTES]))?;
            file.sync_all()?;
            Ok(file)
        });
        Ok(Self { file: filled.map_err(Error::file(path))?, path: path.into(), end: 0 })
    }

    /// Makes batches durable, by one sync. Without any it does nothing.
    pub fn append<'a>(&mut self, batches: impl IntoIterator<Item = &'a [u8]>) -> Result<()> {
        let mut batches = batches.into_iter().peekable();
        if batches.peek().is_none() {
            return Ok(());
        }
        let synced = batches.try_for_each(|batch| self.write(batch)).and_then(|()| self.file.sync_data());
        synced.map_err(|error| Error::file(&self.path)(error))
    }

    fn write(&mut self, batch: &[u8]) -> io::Result<()> {
        let at = if self.end + batch.len() as u64 > BYTES { 0 } else { self.end };
        self.end = at + batch.len() as u64;
        self.file.write_all_at(batch, at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_what_was_appended_and_never_grows() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("log");
        let mut log = Log::create(&path)?;
        let third = |byte| vec![byte; 6 << 20];
        log.append([&third(1)[..], &third(2)])?;
        log.append([&third(3)[..]])?;
        assert!(std::fs::read(path)? == [third(3), third(2), vec![0; 4 << 20]].concat());
        Ok(())
    }
}
