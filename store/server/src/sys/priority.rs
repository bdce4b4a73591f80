//! Runs background work at a lower CPU priority than the threads that serve clients.

use std::io;
use std::thread::Builder;

use nix::libc;

/// How much higher the nice value is than that of the threads that serve clients: a background thread gets a third of
/// their CPU time. RocksDB's own way to lower the priority leaves compactions a seventieth: while clients kept all CPUs
/// busy, a 60 MiB compaction took minutes, and files piled up.
const NICE: i32 = 5;
const NICE_MAX: i32 = 19;

const CALLING_THREAD: libc::id_t = 0;

fn nice() -> i32 {
    // SAFETY: the call takes only integers, no pointers.
    unsafe { libc::getpriority(libc::PRIO_PROCESS, CALLING_THREAD) }
}

/// Lowers the calling thread's priority.
fn lower() {
    let lowered = (nice() + NICE).min(NICE_MAX);
    // SAFETY: the call takes only integers, no pointers. A failure leaves the priority unchanged, which is harmless.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, CALLING_THREAD, lowered) };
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
        let refused = on_thread_with_lower_priority(Builder::new().stack_size(1 << 60), || done = true);
        assert!(refused.is_err() && !done);
    }
}
