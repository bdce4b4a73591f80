//! Holds the values of a plan, which may not fit in memory. The overflow goes to a temporary file without a name.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use bytes::Bytes;

const MEMORY_BYTES_MAX: usize = 64 << 20;

/// Where a value is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    start: u64,
    pub bytes: usize,
}

/// The values in the order in which they were added: first those in the file, then those in memory.
#[derive(Debug, Default)]
pub(super) struct Spool {
    file: Option<File>,
    file_bytes: u64,
    memory: Vec<u8>,
}

impl Spool {
    pub fn add(&mut self, value: &[u8]) -> io::Result<Span> {
        if self.memory.len() + value.len() > MEMORY_BYTES_MAX {
            let file = self.file.take().map_or_else(tempfile::tempfile, Ok);
            file.and_then(|file| self.file.insert(file).write_all(&self.memory)).map_err(|error| {
                let dir = std::env::temp_dir();
                io::Error::new(
                    error.kind(),
                    format!(
                        "a temporary file in {}: {error}; set TMPDIR to a directory with free space",
                        dir.display()
                    ),
                )
            })?;
            self.file_bytes += self.memory.len() as u64;
            self.memory.clear();
        }
        let start = self.file_bytes + self.memory.len() as u64;
        self.memory.extend_from_slice(value);
        Ok(Span { start, bytes: value.len() })
    }

    pub fn read(&self, span: Span) -> io::Result<Bytes> {
        let mut value = vec![0; span.bytes];
        match (span.start.checked_sub(self.file_bytes), &self.file) {
            (Some(start), _) => value.copy_from_slice(&self.memory[start as usize..][..span.bytes]),
            (None, file) => file.as_ref().ok_or(io::ErrorKind::NotFound)?.read_exact_at(&mut value, span.start)?,
        }
        Ok(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_back_from_memory_and_from_the_file() {
        let mut spool = Spool::default();
        let value = |number: u8| vec![number; (number as usize) << 20];
        let spans: Vec<_> = (0..18).map(|number| spool.add(&value(number)).unwrap()).collect();
        assert!(spool.file_bytes > MEMORY_BYTES_MAX as u64 && !spool.memory.is_empty());
        assert!((0..18).all(|number| spool.read(spans[number as usize]).unwrap() == value(number)));
    }
}
