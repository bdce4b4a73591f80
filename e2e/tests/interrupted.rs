//! Interrupts `quorate-chaos` in the middle of a run. If it is asked to stop, it shuts down gracefully and reports
//! that. If it is killed, its servers exit with it, and the next run removes the rest.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs;
use std::io::{BufRead, BufReader, Lines};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_e2e::kubernetes::cache_dir;
use quorate_fixtures::Footprint;
use quorate_testkit::Process;
use tokio::sync::Mutex;

/// Processes: the harness, three members, the Go clients and four holders of namespaces. Namespaces: a mount and a network namespace for
/// each member and for the clients.
const SEEN: (usize, usize) = (9, 8);

/// These tests run one at a time. They look for the namespaces of a run by their numbers, and the kernel gives a free number to the next
/// namespace.
static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());

/// A run of ten minutes. It is killed when this value is dropped.
struct Run {
    harness: Process,
    output: Lines<BufReader<ChildStdout>>,
}

impl Run {
    /// Starts a run and waits until its first fault is applied. Everything that it creates is in the directory.
    fn under_fault(dir: &Path, fault: &str) -> Run {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-chaos"));
        command.args(["run", "--seconds", "600", "--members", "3", "--seed", "1", "--no-tls", "--faults", fault]);
        // The log of all runs is normally in the cache. Here the run gets a separate cache, with only the clients in
        // it.
        let cache = dir.join("cache");
        if !cache.exists() {
            fs::create_dir(&cache).unwrap();
            symlink(cache_dir().join("clients"), cache.join("clients")).unwrap();
        }
        command.env("TMPDIR", dir).env("QUORATE_CACHE", cache).stdout(Stdio::piped()).process_group(0);
        let mut harness = Process::spawn(&mut command);
        let output = BufReader::new(harness.stdout.take().unwrap()).lines();
        let mut run = Run { harness, output };
        let struck = run.output.by_ref().any(|line| line.unwrap().contains(fault));
        assert!(struck, "no {fault} struck; the harness said why");
        run
    }

    fn footprint(&self, dir: &Path) -> Footprint {
        let footprint = Footprint::of_chaos(self.harness.id(), dir);
        footprint.assert_seen(SEEN);
        footprint
    }

    /// Sends the signal to its process group, as a terminal does. Returns the exit status (`None` if a signal ended it) and its further
    /// output.
    fn end(mut self, signal: Signal) -> (Option<i32>, String) {
        killpg(Pid::from_raw(self.harness.id().try_into().unwrap()), signal).unwrap();
        let output: Vec<String> = self.output.by_ref().map(Result::unwrap).collect();
        (self.harness.wait().unwrap().code(), output.join("\n"))
    }
}

#[tokio::test]
async fn a_run_that_is_asked_to_stop_reports_what_it_did_and_leaves_nothing() {
    let _one = ONE_AT_A_TIME.lock().await;
    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let dir = tempfile::tempdir().unwrap();
        let run = Run::under_fault(dir.path(), "disk-stall");
        let footprint = run.footprint(dir.path());
        let (ended, output) = run.end(signal);
        assert_eq!(ended, Some(code), "{output}");
        let summary =
            output.lines().find(|line| line.starts_with("chaos: 3 members")).unwrap_or_else(|| panic!("{output}"));
        assert!(summary.contains(&format!("interrupted by {signal}")) && summary.contains("(disk-stall "), "{output}");
        footprint.await_gone().await.unwrap();
        let left: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(left, [dir.path().join("cache")], "the test's own alone");
    }
}

#[tokio::test]
async fn a_killed_runs_processes_exit_with_it_and_the_next_run_removes_the_rest() {
    let _one = ONE_AT_A_TIME.lock().await;
    let dir = tempfile::tempdir().unwrap();
    // A process that waits for a stalled disk cannot die, and the disk stays after its mount is gone.
    let stalled = Run::under_fault(dir.path(), "disk-stall");
    let of_stalled = stalled.footprint(dir.path());
    assert_eq!(stalled.end(Signal::SIGKILL).0, None);

    let parted = Run::under_fault(dir.path(), "partition");
    let of_parted = parted.footprint(dir.path());
    assert_eq!(parted.end(Signal::SIGKILL).0, None);
    of_parted.await_dead().await.unwrap();
    of_stalled.await_gone().await.unwrap();
    assert!(!of_parted.remains().is_empty(), "its folder is still there");

    let last = Run::under_fault(dir.path(), "pause");
    let of_last = last.footprint(dir.path());
    assert_eq!(last.end(Signal::SIGTERM).0, Some(143));
    of_last.await_gone().await.unwrap();
    of_parted.await_gone().await.unwrap();
}
