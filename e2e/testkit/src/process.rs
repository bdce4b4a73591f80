//! Child processes that do not outlive their test.

use std::net::TcpStream;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;

/// Startup, an election and replay together take far less, even on a machine that is ten times slower than usual.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts a member, and appends its output to `log`.
#[track_caller]
pub(crate) fn start_member(command: Command, log: &Path) -> quorate_harness::Process {
    quorate_harness::Process::start(command, log).expect("the member starts")
}

/// Blocks until the member has logged that it serves.
#[track_caller]
pub(crate) fn await_ready(member: &mut quorate_harness::Process) {
    let deadline = Instant::now() + TIMEOUT;
    while member.readiness().is_none() && Instant::now() < deadline {
        std::thread::sleep(quorate_harness::Process::POLL_INTERVAL);
    }
    assert!(member.readiness() == Some(true), "the member is not ready:\n{}", member.output());
}

/// A [`Child`] that is killed when this value is dropped. In a struct, declare it before the directory that it writes to.
pub struct Process(Child);

impl Process {
    /// Starts the command.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Process {
        match command.spawn() {
            Ok(child) => Process(child),
            Err(error) => panic!("cannot start {command:?}: {error}"),
        }
    }

    /// Starts a server, and waits until it listens on `address`.
    #[track_caller]
    pub fn listening(command: &mut Command, address: &str) -> Process {
        let mut process = Process::spawn(command);
        let deadline = Instant::now() + TIMEOUT;
        while TcpStream::connect(address).is_err() {
            let is_running = matches!(process.try_wait(), Ok(None));
            assert!(is_running && Instant::now() < deadline, "{command:?} does not listen on {address}");
        }
        process
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub fn kill(&mut self) {
        self.0.kill().expect("a child can be killed");
        self.exit_code();
    }

    /// Sends a signal. After SIGSTOP, waits until all threads have stopped.
    pub fn signal(&self, signal: Signal) {
        quorate_harness::signal(Pid::from_raw(self.id().cast_signed()), signal).expect("the process takes the signal");
    }

    /// Waits until the process exits. Returns `None` if a signal killed it.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.0.wait().expect("a child can be awaited").code()
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
