//! Verifies a file against the checksum that was computed when it was written.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use nix::libc;

use crate::sys::pinned_dir::UserPath;

/// Small enough that one read does not delay a sync of the WAL.
const READ_BYTES: usize = 256 << 10;
/// Direct I/O needs buffers and lengths that are multiples of the device's block size.
const ALIGNMENT: usize = 4096;

/// The crc32c of a file's first bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub bytes: u64,
    pub crc: u32,
}

impl Checksum {
    #[must_use]
    pub fn append(self, data: &[u8]) -> Checksum {
        Checksum { bytes: self.bytes + data.len() as u64, crc: crc32c::crc32c_append(self.crc, data) }
    }
}

/// Why files were not verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error("{0}")]
    Corrupt(String),
    /// The error says nothing about the data, like a lack of file descriptors.
    #[error("{0}")]
    Failed(String),
    #[error("the verification was canceled")]
    Canceled,
}

/// Whether a disk or file system reports lost data. Other errors may be transient.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EUCLEAN | libc::EBADMSG))
}

/// How files are read.
#[derive(Clone, Copy)]
pub(crate) struct Verifier<'a> {
    /// Bypasses the page cache where the file system allows it.
    pub direct: bool,
    /// Gets the size of each read, may sleep, and returns whether to continue.
    pub throttle: &'a dyn Fn(u64) -> bool,
}

impl Verifier<'_> {
    pub const UNTHROTTLED: Verifier<'static> = Verifier { direct: false, throttle: &|_| true };

    pub fn verify(self, path: &Path, Checksum { bytes, crc }: Checksum) -> Result<(), VerifyError> {
        match self.read(path, bytes)? {
            found if found == crc => Ok(()),
            found => Err(VerifyError::Corrupt(format!(
                "{} has the checksum {found:08x} instead of {crc:08x}",
                path.user_path()
            ))),
        }
    }

    /// The crc32c of a file's first bytes, which must exist.
    pub fn read(self, path: &Path, bytes: u64) -> Result<u32, VerifyError> {
        let name = path.user_path();
        let problem = match self.checksum(path, bytes) {
            Ok(Some(found)) if found.bytes == bytes => return Ok(found.crc),
            Ok(Some(found)) => format!("has {} bytes instead of {bytes}", found.bytes),
            Ok(None) => return Err(VerifyError::Canceled),
            Err(error) if self.direct && error.kind() == io::ErrorKind::InvalidInput => {
                return Verifier { direct: false, ..self }.read(path, bytes);
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_unreadable(&error) => {
                format!("cannot be read: {error}")
            }
            Err(error) => return Err(VerifyError::Failed(format!("cannot read {name}: {error}"))),
        };
        Err(VerifyError::Corrupt(format!("{name} {problem}")))
    }

    /// Reads up to `bytes`. `None` if the throttle cancels.
    pub fn checksum(self, path: &Path, bytes: u64) -> io::Result<Option<Checksum>> {
        let file = File::options().read(true).custom_flags(if self.direct { libc::O_DIRECT } else { 0 }).open(path)?;
        let mut buffer = vec![0_u8; READ_BYTES + ALIGNMENT];
        let start = buffer.as_ptr().align_offset(ALIGNMENT);
        let (buffer, mut found) = (&mut buffer[start..], Checksum::default());
        while found.bytes < bytes {
            let wanted = usize::try_from(bytes - found.bytes).unwrap_or(READ_BYTES).min(READ_BYTES);
            let read = file.read_at(&mut buffer[..wanted.next_multiple_of(ALIGNMENT)], found.bytes)?.min(wanted);
            if read == 0 {
                break;
            }
            found = found.append(&buffer[..read]);
            if !(self.throttle)(read as u64) {
                return Ok(None);
            }
        }
        Ok(Some(found))
    }
}
