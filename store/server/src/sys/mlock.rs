//! `--memory-mlock`: keeps the process in RAM.

use std::io;

use nix::libc;

/// Locks the process's memory, so that no page is swapped out once it has been touched.
///
/// # Errors
/// The process is not allowed to lock this much memory.
pub fn lock() -> io::Result<()> {
    // SAFETY: the call takes only flags, no pointers.
    match unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
