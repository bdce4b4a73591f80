//! The process of one server: its signals, and its log. A call that sends a signal returns when the signal has had its effect.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use quorate_harness::{StartError, Status, log_tail, server_path, stands_still, tie};

use super::Error;

/// Time limit for pausing a process, which normally takes microseconds.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);

/// A process that is killed when this value is dropped, and also when the thread that started it exits. A run starts
/// its members from the thread that blocks on the run (see [`quorate_harness::tie`]).
#[derive(Debug)]
pub struct Process {
    name: String,
    child: quorate_harness::Process,
}

impl Process {
    /// Starts the command and appends its output to the log. Environment variables that the server would read are removed, so that only its
    /// flags configure it.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Result<Process, Error> {
        for (name, _) in std::env::vars_os() {
            if ["QUORATE_", "ETCD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        tie(&mut command);
        let child = quorate_harness::Process::start(command, log)
            .map_err(|StartError { doing, path, source }| Error::Io { doing, path, source })?;
        Ok(Process { name: name.to_owned(), child })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.exit_status()
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill(mut self) {
        self.child.kill();
    }

    /// Sends SIGTERM and waits until the process exits; `None` if it still runs after `within`. If the process has just
    /// been started, the signal is sent when the process handles it. Before that, the kernel would simply kill it.
    pub async fn terminate(&mut self, within: Duration) -> Option<ExitStatus> {
        let started = Instant::now();
        let mut asked = false;
        while started.elapsed() < within {
            if let Some(status) = self.ended() {
                return Some(status);
            }
            if !asked && self.handles_sigterm() {
                asked = self.child.signal(Signal::SIGTERM).is_ok();
            }
            tokio::time::sleep(quorate_harness::Process::POLL_INTERVAL).await;
        }
        None
    }

    /// Pauses the process. When this returns, none of its threads runs, so it sends no further response. A system call
    /// that is in progress may still complete, but the process does not see the result.
    pub async fn freeze(&self) -> Result<(), Error> {
        // A process that has exited on its own cannot be paused, and this is not needed either.
        if kill(self.child.pid(), Signal::SIGSTOP).is_err() {
            return Ok(());
        }
        let started = Instant::now();
        while !stands_still(self.child.pid()) {
            if started.elapsed() > FREEZE_TIMEOUT {
                return Err(Error::NotFrozen { member: self.name.clone(), waited: FREEZE_TIMEOUT });
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Resumes a paused process.
    pub fn thaw(&self) {
        // An error means that the process has exited.
        let _ = self.child.signal(Signal::SIGCONT);
    }

    /// Whether the process handles SIGTERM. A process that has just ended does not; the next check of its status notices the end.
    fn handles_sigterm(&self) -> bool {
        Status::of(self.id()).and_then(|status| status.handles(Signal::SIGTERM)).unwrap_or(false)
    }
}

/// The binary under test: `$QUORATE_BIN`, or `quorate` of the same build as this binary or test.
pub fn server_binary() -> Result<PathBuf, Error> {
    let path = server_path();
    if path.is_file() { Ok(path) } else { Err(Error::NoBinary(path)) }
}

/// The last lines of a log.
pub fn tail(path: &Path) -> String {
    log_tail(path)
}
