//! Sends signals, and returns only when they have taken effect.

use std::fs;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Longest wait for a process that was sent a stop signal, which normally takes microseconds.
const STOPPED_WITHIN: Duration = Duration::from_secs(30);

/// Whether every thread of a process is stopped, dead or inside an uninterruptible system call (states T, Z, X and D).
#[must_use]
pub fn stands_still(pid: Pid) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return true };
    threads.flatten().all(|thread| {
        let Ok(status) = fs::read_to_string(thread.path().join("stat")) else { return true };
        // The line is "PID (NAME) STATE …", and the name can hold any character.
        let state = status.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        state.is_none_or(|state| "TtZXD".contains(state))
    })
}

/// Sends a signal. After SIGSTOP it waits until no thread of the process runs: on a busy machine, the other threads
/// keep running and responding until the thread that handles the signal is scheduled.
///
/// # Errors
/// There is no such process, or it does not stop.
pub fn signal(pid: Pid, signal: Signal) -> Result<(), Errno> {
    kill(pid, signal)?;
    let began = Instant::now();
    while signal == Signal::SIGSTOP && !stands_still(pid) {
        if began.elapsed() > STOPPED_WITHIN {
            return Err(Errno::ETIMEDOUT);
        }
        std::thread::yield_now();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_stopped_process_stays_paused_until_it_is_continued() {
        let mut child = Command::new("cat").arg("/dev/zero").stdout(std::process::Stdio::null()).spawn().unwrap();
        let pid = Pid::from_raw(child.id().cast_signed());
        signal(pid, Signal::SIGSTOP).unwrap();
        assert!(stands_still(pid));
        signal(pid, Signal::SIGCONT).unwrap();
        while stands_still(pid) {
            std::thread::yield_now();
        }
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(signal(pid, Signal::SIGSTOP), Err(Errno::ESRCH));
    }
}
