//! The process of one server: its signals, and its log. A call that sends a signal returns when the signal has had its effect.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_harness::{Status, stands_still, tie};

use super::Error;

/// Time limit for pausing a process, which normally takes microseconds.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time between two checks of a process that is to end.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Number of log lines that an error shows.
const LOG_TAIL_LINES: usize = 25;

/// A process that is killed when this value is dropped, and also when the thread that started it exits. A run starts
/// its members from the thread that blocks on the run (see [`quorate_harness::tie`]).
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
}

impl Process {
    /// Starts the command and appends its output to the log. Environment variables that the server would read are removed, so that only its
    /// flags configure it.
    pub fn start(name: &str, mut command: Command, log: &Path) -> Result<Process, Error> {
        let output = File::options().create(true).append(true).open(log).map_err(Error::io("open", log))?;
        let errors = output.try_clone().map_err(Error::io("open", log))?;
        for (name, _) in std::env::vars_os() {
            if ["QUORATE_", "ETCD_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        let program = PathBuf::from(command.get_program());
        command.stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = tie(&mut command).spawn().map_err(Error::io("start", program))?;
        Ok(Process { name: name.to_owned(), child })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill(mut self) {
        self.end();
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
                asked = kill(self.pid(), Signal::SIGTERM).is_ok();
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        None
    }

    /// Pauses the process. When this returns, none of its threads runs, so it sends no further response. A system call
    /// that is in progress may still complete, but the process does not see the result.
    pub async fn freeze(&self) -> Result<(), Error> {
        // A process that has exited on its own cannot be paused, and this is not needed either.
        if kill(self.pid(), Signal::SIGSTOP).is_err() {
            return Ok(());
        }
        let started = Instant::now();
        while !stands_still(self.pid()) {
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
        let _ = kill(self.pid(), Signal::SIGCONT);
    }

    /// Whether the process handles SIGTERM. A process that has just ended does not; the next check of its status notices the end.
    fn handles_sigterm(&self) -> bool {
        Status::of(self.id()).and_then(|status| status.handles(Signal::SIGTERM)).unwrap_or(false)
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id()).expect("a process id of Linux is below 2^22"))
    }

    fn end(&mut self) {
        // An error means that the process has exited on its own (its disk may have lost power).
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// The binary under test: `$QUORATE_BIN`, or `quorate` of the same build as this binary or test.
pub fn server_binary() -> Result<PathBuf, Error> {
    let path = match std::env::var_os("QUORATE_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let this = std::env::current_exe().map_err(Error::io("find", "this program's own binary"))?;
            // target/PROFILE/NAME, or target/PROFILE/deps/NAME-HASH of a test
            let dir = this.parent().expect("a binary has a parent directory");
            let profile = if dir.ends_with("deps") { dir.parent().unwrap_or(dir) } else { dir };
            profile.join("quorate")
        }
    };
    if path.is_file() { Ok(path) } else { Err(Error::NoBinary(path)) }
}

/// The last lines of a log.
pub fn tail(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}
