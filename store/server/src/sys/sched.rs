//! Shortens the scheduler time slice of this process's threads.
//!
//! The kernel lets a thread, such as a RocksDB flush or compaction, run for about 3 ms before it considers other
//! threads, and requests wait during that time. Since Linux 6.12 a thread may request shorter slices
//! (`sched_setattr(2)`, `sched_runtime` of a normal thread): its CPU share stays the same, but it is preempted sooner.
//! Older kernels ignore the request.

use std::time::Duration;

use nix::errno::Errno;
use nix::libc;

/// Long compared with the 5 µs of a context switch, and short compared with a request.
pub const SLICE: Duration = Duration::from_micros(500);

/// Requests [`SLICE`] for the calling thread and all threads that it starts. A non-default scheduling policy and the
/// nice value are left unchanged.
///
/// # Errors
/// A system call failed; nothing is changed.
pub fn shorten() -> Result<(), Errno> {
    let mut attributes = attributes(CALLING_THREAD)?;
    if attributes.sched_policy != libc::SCHED_OTHER.cast_unsigned() {
        return Ok(());
    }
    attributes.sched_flags = 0;
    attributes.sched_runtime = SLICE.as_nanos() as u64;
    // SAFETY: the kernel reads `attributes.size` bytes, which is the value's size, and does not retain the pointer.
    let done = unsafe { libc::syscall(libc::SYS_sched_setattr, CALLING_THREAD, &raw const attributes, NO_FLAGS) };
    Errno::result(done).map(|_| ())
}

/// The time slice of a process's main thread; zero if the kernel has no per-thread slices.
///
/// # Errors
/// There is no such process.
pub fn of(process: u32) -> Result<Duration, Errno> {
    Ok(Duration::from_nanos(attributes(process.into())?.sched_runtime))
}

const CALLING_THREAD: libc::c_long = 0;
const NO_FLAGS: libc::c_long = 0;

fn attributes(thread: libc::c_long) -> Result<libc::sched_attr, Errno> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).expect("it is 48 bytes");
    // SAFETY: all of its fields are integers.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `size` bytes, which is the value's size.
    let done = unsafe {
        let (size, to) = (libc::c_long::from(size), &raw mut attributes);
        libc::syscall(libc::SYS_sched_getattr, thread, to, size, NO_FLAGS)
    };
    Errno::result(done).map(|_| attributes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorter_slices_are_inherited_and_keep_the_nice_value() {
        let own = || attributes(CALLING_THREAD).unwrap();
        let seen = std::thread::spawn(move || {
            let before = own();
            shorten().unwrap();
            let started = std::thread::spawn(own).join().unwrap();
            (before, own(), started)
        });
        let (before, after, started) = seen.join().unwrap();
        for changed in [after, started] {
            // Kernels before 6.12 have no per-thread slices.
            let asked = if before.sched_runtime == 0 { 0 } else { SLICE.as_nanos() as u64 };
            assert_eq!(changed.sched_runtime, asked);
            assert_eq!((changed.sched_policy, changed.sched_nice), (before.sched_policy, before.sched_nice));
        }
    }
}
