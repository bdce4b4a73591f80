//! A server's process and its log. Every harness and test starts its members with this.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// Quorate and etcd log this when they start to serve.
const READY: &str = "ready to serve client requests";
/// The lines of a log that an error shows.
const LOG_TAIL_LINES: usize = 25;

/// Why a process was not started.
#[derive(Debug, thiserror::Error)]
#[error("{doing} {path}: {source}")]
pub struct StartError {
    pub doing: &'static str,
    /// The log or the binary.
    pub path: PathBuf,
    pub source: io::Error,
}

/// Whether etcd's log shows that its cluster has a version, which Quorate needs to join it. It is 3.0 until the leader has reached every member.
pub fn has_cluster_version(log: &str) -> bool {
    log.lines().any(|line| line.contains("enabled capabilities for version") && !line.contains("\"3.0\""))
}

/// A child process that is killed when this value is dropped. In a struct, declare it before the directory that it writes to.
#[derive(Debug)]
pub struct Process {
    command: Command,
    child: Child,
    log: PathBuf,
    /// The length of the log before the latest start.
    log_offset: usize,
}

impl Process {
    /// The polling interval for a process's status and log, far below the duration of a start.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(5);

    /// Starts the command, and appends its output to the file `log`. To have it killed with the harness, [`crate::tie`] the command first.
    ///
    /// # Errors
    /// The log cannot be opened, or the binary cannot be started.
    pub fn start(mut command: Command, log: &Path) -> Result<Process, StartError> {
        let open = || File::options().create(true).append(true).open(log);
        let open = || open().map_err(|source| StartError { doing: "open", path: log.to_owned(), source });
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        let (log_offset, child) = (length(log), spawn(&mut command)?);
        Ok(Process { command, child, log: log.to_owned(), log_offset })
    }

    /// Kills the process if it is running, and starts the same command again.
    ///
    /// # Errors
    /// The binary cannot be started.
    pub fn restart(&mut self) -> Result<(), StartError> {
        self.kill();
        (self.log_offset, self.child) = (length(&self.log), spawn(&mut self.command)?);
        Ok(())
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.id().cast_signed())
    }

    /// Sends a signal with [`crate::signal`].
    ///
    /// # Errors
    /// The process has exited, or does not stop.
    pub fn signal(&self, signal: Signal) -> Result<(), Errno> {
        crate::signal(self.pid(), signal)
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub fn kill(&mut self) {
        // An error means that it has exited already.
        let _ = self.child.kill();
        let _ = self.wait();
    }

    /// The exit status, if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Blocks until the process exits.
    ///
    /// # Errors
    /// Other code has reaped it.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait()
    }

    /// Waits until the process exits; `None` if it is still running after `timeout`.
    pub async fn exit_within(&mut self, timeout: Duration) -> Option<ExitStatus> {
        let started = Instant::now();
        while self.exit_status().is_none() && started.elapsed() < timeout {
            tokio::time::sleep(Process::POLL_INTERVAL).await;
        }
        self.exit_status()
    }

    /// What it has logged since its latest start.
    pub fn output(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.log_offset..).unwrap_or_default()).into_owned()
    }

    /// Whether this Quorate or etcd member has logged that it serves; `None` while it is still starting.
    pub fn readiness(&mut self) -> Option<bool> {
        // Read the status first, so that the log of a process that has exited is complete.
        let has_exited = self.exit_status().is_some();
        if self.output().contains(READY) { Some(true) } else { has_exited.then_some(false) }
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        log_tail(&self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The last lines of a log; empty if it cannot be read.
pub fn log_tail(log: &Path) -> String {
    let bytes = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

fn spawn(command: &mut Command) -> Result<Child, StartError> {
    command.spawn().map_err(|source| StartError { doing: "start", path: command.get_program().into(), source })
}

fn length(log: &Path) -> usize {
    fs::metadata(log).map_or(0, |metadata| metadata.len() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_restarted_process_is_not_ready_because_of_its_earlier_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.current_dir(dir.path()).args(["-c", &format!("mkdir once && echo {READY}")]);
        let mut process = Process::start(command, &dir.path().join("log")).unwrap();
        assert!(process.exit_within(Duration::MAX).await.unwrap().success());
        assert_eq!(process.readiness(), Some(true));
        process.restart().unwrap();
        process.wait().unwrap();
        assert_eq!(process.readiness(), Some(false));
        assert!(process.log_tail().starts_with(READY));
    }
}
