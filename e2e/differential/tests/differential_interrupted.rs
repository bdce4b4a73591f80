//! Stops `quorate-differential` in the middle of a run. When asked to stop, it shuts down cleanly and reports that.
//! When killed, its servers die with it.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_harness::Identity;
use quorate_testkit::Process;

/// Servers start within a second and end within milliseconds; a machine that is busy with other tests may need longer.
const WITHIN: Duration = Duration::from_secs(60);

/// A comparison that would run for ten minutes. It is killed when this value is dropped.
struct Judge(Process);

impl Judge {
    fn start(dir: &Path) -> Judge {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-differential"));
        command.args(["--duration", "600", "--first-seed", "1"]).env("TMPDIR", dir);
        Judge(Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped())))
    }

    /// Its servers, once both sides run.
    async fn servers(&self) -> Vec<Identity> {
        let file = format!("/proc/{0}/task/{0}/children", self.0.id());
        let mut servers = Vec::new();
        wait_until(|| {
            let children = fs::read_to_string(&file).unwrap();
            servers = children.split(' ').filter_map(|pid| Identity::of(pid.parse().ok()?)).collect();
            servers.len() >= 2
        })
        .await;
        servers
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.0.id().try_into().unwrap()), signal).unwrap();
    }
}

async fn wait_until(mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < WITHIN, "it did not come");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_comparison_that_is_asked_to_stop_reports_what_it_compared_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut judge = Judge::start(dir.path());
    let mut output = BufReader::new(judge.0.stdout.take().unwrap()).lines();
    assert!(output.any(|line| line.unwrap().starts_with("first seed 1")), "past findings were not replayed");
    let servers = judge.servers().await;
    judge.signal(Signal::SIGTERM);
    let text: Vec<String> = output.map(Result::unwrap).collect();
    assert_eq!(judge.0.wait().unwrap().code(), Some(143), "{text:?}");
    assert!(text.iter().any(|line| line.ends_with("0 differences, interrupted by SIGTERM")), "{text:?}");
    wait_until(|| !servers.iter().any(Identity::is_alive)).await;
    let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[tokio::test]
async fn the_servers_of_a_killed_comparison_exit_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut judge = Judge::start(dir.path());
    let servers = judge.servers().await;
    judge.signal(Signal::SIGKILL);
    judge.0.wait().unwrap();
    wait_until(|| !servers.iter().any(Identity::is_alive)).await;
}
