//! Keeps `docs/operations.md` true: each tested scenario runs as written, on real processes, while etcd's own Go client holds
//! watches, leases, locks and elections. QUORATE_LINES=word selects the scenarios with that word. With QUORATE_BIN=…/etcd they run on etcd, for
//! which they must be true, too.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod page;

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use page::{Line, Page};
use quorate_e2e::chaos::longlived::{self, Treatment, judge};
use quorate_e2e::crash::process::{server_binary, tail};
use quorate_e2e::kubernetes::{cache_dir, workspace_program};
use quorate_harness::tie;

/// Lines at a time: most of a line's time is waiting for elections, and for members to have been connected for five seconds.
const AT_ONCE: usize = 5;

/// Far above what any line takes on a busy machine.
const SECONDS_MAX: &str = "600";

/// Both have the same flags: they take turns.
fn client(number: usize) -> PathBuf {
    if number.is_multiple_of(2) {
        return workspace_program("quoratectl").unwrap();
    }
    let etcdctl = cache_dir().join("tools/bin/etcdctl");
    assert!(etcdctl.exists(), "{} is missing: run `make setup`", etcdctl.display());
    etcdctl
}

/// Runs a line in a dedicated directory. Returns the failure, if any.
fn carry_out(page: &Page, line: &Line) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let member_dir = |name: &str| dir.path().join(name);
    fs::create_dir(member_dir("bin")).unwrap();
    fs::create_dir(member_dir("members")).unwrap();
    symlink(server_binary().unwrap(), member_dir("bin/quorate")).unwrap();
    symlink(client(line.number), member_dir("bin/etcdctl")).unwrap();
    fs::write(member_dir("functions"), &page.functions).unwrap();
    fs::write(member_dir("commands"), line.commands.join("\n")).unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/operations/carry-out.sh");
    // A network in which every line has the same addresses, and processes that end with the first of them.
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "timeout", SECONDS_MAX, "bash"]);
    command.arg(script).arg(member_dir("functions")).arg(member_dir("commands")).arg(longlived::program().unwrap());
    let path = format!("{}:{}", member_dir("bin").display(), std::env::var("PATH").unwrap());
    command.env("PATH", path).current_dir(member_dir("members")).stdin(Stdio::null());
    let output = tie(&mut command).output().unwrap();
    let mut wrong = String::new();
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let _ = writeln!(wrong, "{}; it said:\n{text}", output.status);
    }
    // A permanent loss of quorum also loses leases and locks.
    let seen = fs::read_to_string(member_dir("members/seen")).unwrap_or_default();
    let seen: Vec<judge::Line> = seen.lines().map(judge::Line::read).collect();
    let (summary, violations) = judge::judge(&seen, Treatment::Restarts);
    if !line.loses_data() {
        violations.iter().for_each(|violation| wrong += &format!("{violation}\n"));
    }
    if wrong.is_empty() {
        return Ok(summary.to_string());
    }
    for log in fs::read_dir(member_dir("members")).unwrap().map(|entry| entry.unwrap().path()) {
        if log.extension().is_some_and(|extension| extension == "log") {
            let _ = writeln!(wrong, "the end of {}:\n{}", log.display(), tail(&log));
        }
    }
    Err(wrong)
}

#[test]
fn every_line_of_the_page_does_what_it_says() {
    let page = Page::read();
    let wanted = std::env::var("QUORATE_LINES").unwrap_or_default();
    let left: Mutex<Vec<&Line>> =
        Mutex::new(page.lines.iter().filter(|line| line.what.contains(&wanted)).rev().collect());
    let wrong = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                // The mutex is released before the line is run.
                let next = || left.lock().unwrap().pop();
                while let Some(line) = next() {
                    let started = Instant::now();
                    let done = carry_out(&page, line);
                    println!("{}: {:.1?}, {}", line.what, started.elapsed(), done.as_deref().unwrap_or("WRONG"));
                    wrong.lock().unwrap().extend(done.err().map(|why| format!("{}: {why}", line.what)));
                }
            });
        }
    });
    let wrong = wrong.into_inner().unwrap();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
