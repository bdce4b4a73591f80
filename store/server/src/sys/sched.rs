//! CPU scheduling: short time slices for the whole process, and lower priority for background threads.
//!
//! The kernel lets a thread, such as a RocksDB flush or compaction, run for about 3 ms before it considers other
//! threads, and requests wait during that time. Since Linux 6.12 a thread may request shorter slices
//! (`sched_setattr(2)`, `sched_runtime` of a normal thread): its CPU share stays the same, but it is preempted sooner.
//! Older kernels ignore the request.

use std::io;
use std::thread::Builder;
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

/// How much higher the nice value is than that of the threads that serve clients: a background thread gets a third of
/// their CPU time. RocksDB's own way to lower the priority leaves compactions a seventieth: while clients kept all CPUs
/// busy, a 60 MiB compaction took minutes, and files piled up.
const NICE: i32 = 5;
const NICE_MAX: i32 = 19;

const CALLING_THREAD_ID: libc::id_t = 0;

fn nice() -> i32 {
    // SAFETY: the call takes only integers, no pointers.
    unsafe { libc::getpriority(libc::PRIO_PROCESS, CALLING_THREAD_ID) }
}

/// Lowers the calling thread's priority.
fn lower() {
    let lowered = (nice() + NICE).min(NICE_MAX);
    // SAFETY: the call takes only integers, no pointers. A failure leaves the priority unchanged, which is harmless.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, CALLING_THREAD_ID, lowered) };
}

/// Runs `work` on a new low-priority thread, and waits for it to finish. Threads inherit their creator's nice value, so
/// threads that `work` starts have low priority too. An unprivileged process cannot raise a priority again, so no
/// existing thread is reused.
///
/// # Errors
/// The thread cannot be started, and `work` did not run.
pub fn on_thread_with_lower_priority(thread: Builder, work: impl FnOnce() + Send) -> io::Result<()> {
    std::thread::scope(|scope| {
        let started = thread.spawn_scoped(scope, || {
            lower();
            work();
        });
        started.map(drop)
    })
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

    #[test]
    fn work_runs_on_a_separate_low_priority_thread() {
        let (before, mut seen) = (nice(), None);
        on_thread_with_lower_priority(Builder::new(), || seen = Some(nice())).unwrap();
        assert_eq!(seen, Some((before + NICE).min(NICE_MAX)));
        assert_eq!(nice(), before);
    }

    #[test]
    fn a_failure_to_start_the_thread_is_an_error() {
        let mut done = false;
        // No address space can hold such a stack.
        let rejected = on_thread_with_lower_priority(Builder::new().stack_size(1 << 60), || done = true);
        assert!(rejected.is_err() && !done);
    }
}
