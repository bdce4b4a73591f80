//! Locks the process in RAM (`--memory-mlock`), and limits how much memory glibc's malloc retains after RocksDB frees
//! it. Rust code uses a separate allocator.
//!
//! By default glibc creates up to eight arenas per CPU. One thread reads a block into the cache and another frees it,
//! so every arena fragments, and the process grows well beyond what it uses. Memtables would also be allocated from
//! these arenas as soon as the first one was freed.

use std::ffi::c_int;

use nix::libc;

/// Blocks of at least this size are mapped individually, and return to the system when freed. Memtables consist of 1
/// MiB blocks.
const MAPPED_BYTES_MIN: c_int = 512 << 10;
/// An arena is trimmed when more than this is free at its end.
const KEPT_BYTES_MAX: c_int = 1 << 20;

/// Sets the malloc limits, and returns whether glibc accepted them. Call this before starting any thread.
pub fn limit() -> bool {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let arenas = c_int::try_from(cpus).unwrap_or(c_int::MAX);
    let settings = [
        (libc::M_ARENA_MAX, arenas),
        (libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN),
        (libc::M_TRIM_THRESHOLD, KEPT_BYTES_MAX),
    ];
    // SAFETY: `mallopt` takes only integers, no pointers.
    settings.into_iter().all(|(setting, value)| unsafe { libc::mallopt(setting, value) } == 1)
}

/// Locks the process's memory, so that no page is swapped out once it has been touched.
///
/// # Errors
/// The process is not allowed to lock this much memory.
pub fn lock() -> std::io::Result<()> {
    // SAFETY: the call takes only flags, no pointers.
    match unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_accepts_the_limits() {
        assert!(limit());
    }
}
