//! `quorate-bench` with real members of both servers, but so short that it says nothing about their speed. The soak has
//! all the events of a long one, at shorter intervals.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use clap::ValueEnum;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_bench::cell::Cell;
use quorate_bench::grpc::Channel;
use quorate_bench::job::newest_revision;
use quorate_bench::server::Kind;
use quorate_bench::soak::cluster::{Cluster, Members};
use quorate_bench::window::Ended;
use quorate_bench::workload::{LIST_KEYS, Source, VALUE_BYTES, Workload};
use quorate_bench::{floor, load_generator};
use quorate_testkit::Process;
use serde_json::Value;

/// A response this late means that the machine stalled. Servers are right to reject requests then.
const STOOD_STILL_MS: f64 = 1000.0;
/// For how many seconds the load on Quorate counts, and in how many rows. With the warm-up that is two minutes: fifteen compactions and lives of an
/// event, and three defragmentations.
const LENGTH: (&str, usize) = ("105", 10);
/// Two concurrent clusters would starve each other on two cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// `$QUORATE_BIN`, or the server of the same build as this test.
fn quorate() -> PathBuf {
    let beside = || Path::new(env!("CARGO_BIN_EXE_quorate-bench")).with_file_name("quorate");
    let path = std::env::var_os("QUORATE_BIN").map_or_else(beside, PathBuf::from);
    assert!(
        path.is_file(),
        "{} is missing: build it with `scripts/cargo build -p quorate -p quoratectl --bins`",
        path.display()
    );
    path
}

/// For how many seconds the load on etcd counts, and in how many rows: with QUORATE_TEST_LONG=1 (`make test-long`) as for Quorate.
fn length_for_etcd() -> (&'static str, usize) {
    if quorate_testkit::is_long_run() { LENGTH } else { ("5", 5) }
}

/// A soak or a burst whose data are in the directory.
fn load(what: &str, dir: &Path, seconds: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args([what, "--seconds", seconds, "--quorate"]).arg(quorate()).arg("--data").arg(dir.join("data"));
    command
}

#[test]
fn two_minutes_of_soak_lose_no_write_and_the_exit_status_tells_the_verdict() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let (json, page) = (dir.path().join("report.json"), dir.path().join("page.md"));
    let ((seconds, row_count), (etcd_seconds, etcd_row_count)) = (LENGTH, length_for_etcd());
    let mut command = load("soak", dir.path(), seconds);
    command.args(["--etcd-seconds", etcd_seconds, "--rate", "100"]);
    let output = command.arg("--json").arg(&json).arg("--write-page").arg(&page).output().unwrap();
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{text}");

    let report: Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    let soaked = report["soaked"].as_array().unwrap();
    assert_eq!(soaked.iter().map(|of| of["server"].as_str().unwrap()).collect::<Vec<_>>(), ["quorate", "etcd"]);
    for (of, row_count) in soaked.iter().zip([row_count, etcd_row_count]) {
        assert_eq!(of["wrong"]["count"], 0, "{text}");
        let rows = of["rows"].as_array().unwrap();
        assert_eq!(rows.len(), row_count);
        let all_rows = || rows.iter().chain([&of["warm_up"]]);
        let is_above = |figure: &str, limit: f64| all_rows().any(|row| row[figure].as_f64() > Some(limit));
        let stood_still = is_above("slowest_ms", STOOD_STILL_MS) || is_above("elections", 0.0);
        assert!(stood_still || of["refused"]["count"] == 0, "{text}");
        for figure in ["operations_per_second", "resident_bytes", "disk_bytes", "disk_over_use", "cpu_us_per_operation"]
        {
            assert!(is_above(figure, 0.0), "{figure}: {text}");
        }
    }

    let bounds = report["bounds"].as_array().unwrap();
    let holds = |bound: &&Value| bound["found"].as_f64().is_some_and(|found| found <= bound["limit"].as_f64().unwrap());
    assert_eq!(output.status.success(), bounds.iter().all(|bound| holds(&bound)), "{text}");
    for broken in bounds.iter().filter(|bound| !holds(bound)) {
        assert!(text.contains(&format!("{}: ", broken["figure"].as_str().unwrap())), "{broken} is not named: {text}");
    }
    assert!(fs::read_to_string(page).unwrap().contains("| elections | 0 |"));
    assert!(!dir.path().join("data").exists(), "the servers' data are left");
}

/// The rows passed to `run`: those with a fixed rate, TLS and a concurrent job, or with QUORATE_TEST_LONG=1 all
/// workloads and jobs as well. Quorate is not optimised here, so the rates are far below etcd's throughput, and a read
/// of all keys completes within the measured second.
fn rows() -> Vec<&'static str> {
    let usual = "--workload put --load 200 --tls --beside snapshot,continuous-backup --keys 10000";
    let long = [
        usual,
        "--workload put,txn-put,get,get-serializable,get-beside-lists,keep-alive,keep-alive-many,churn,watch,watch-one-stream,expiry --clients 8 --keys 20000",
        "--workload list,page,page-pinned,count,keys-only,list-deleted,put --load closed --clients 8 --in-memory --keys 20000",
        "--workload put --load 5% --beside list,defragmentation,return --keys 10000",
        "--workload put --clients 8 --members 5 --keys 20000 --floor",
        "--workload get,count --clients 8 --keys 31000 --value-bytes 8192",
    ];
    if quorate_testkit::is_long_run() { long.to_vec() } else { vec![usual] }
}

#[test]
fn a_run_shows_both_servers_and_its_file_can_be_compared_and_made_a_page() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    for row in rows() {
        let dir = tempfile::tempdir().unwrap();
        let (json, page) = (dir.path().join("run.json"), dir.path().join("page.md"));
        // Long enough to complete some requests even if the leader has just stalled and another must be elected.
        let mut command = load("run", dir.path(), "4");
        command.args(row.split(' ')).args(["--rounds", "1", "--memory-data"]);
        command.arg(Path::new("/dev/shm").join(dir.path().file_name().unwrap())).arg("--output").arg(&json);
        let output = command.output().unwrap();
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        println!("{text}");
        assert!(output.status.success(), "{row}: {text}");
        let report: Value = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
        for summary in report["summary"].as_array().unwrap() {
            for server in ["etcd", "quorate"] {
                assert!(summary[server]["operations_per_second"].as_f64() > Some(0.0), "{summary}");
            }
            let has_job = ["etcd", "quorate"].map(|server| summary[server]["job_seconds"].is_f64());
            let is_of_both = summary["beside"] != "nothing" && summary["beside"] != "continuous-backup";
            assert_eq!(has_job, [is_of_both, summary["beside"] != "nothing"], "{summary}");
        }
        assert!(!dir.path().join("data").exists(), "the servers' data are left");

        let bench = || Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
        let compared = bench().arg("compare").args([&json, &json]).output().unwrap();
        assert!(String::from_utf8_lossy(&compared.stdout).contains("+0.0 %"), "{compared:?}");
        assert!(bench().arg("page").arg(&json).arg("--output").arg(&page).status().unwrap().success());
        let picture = fs::read_to_string(dir.path().join("page-chosen-workloads-latency.svg")).unwrap();
        assert!(fs::read_to_string(page).unwrap().contains("| quorate |") && picture.ends_with("</svg>\n"));
    }
}

#[test]
fn a_run_counts_the_syncs_messages_and_rows_of_a_put() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let (mut command, json) = (load("run", dir.path(), "4"), dir.path().join("run.json"));
    command
        .args("--workload put --members 3 --clients 1 --keys 10000 --rounds 1 --counts --output".split(' '))
        .arg(&json);
    assert!(command.status().unwrap().success());
    let report: Value = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    for done in report["measurements"].as_array().unwrap() {
        let count = |name: &str| done["counts"][name].as_f64();
        assert!(count("syncs") > Some(1.9), "a majority syncs each put: {done}");
        assert!(count("system_calls") > count("syncs") && count("context_switches") > Some(1.0), "{done}");
        let is_counted = count("peer_messages") > Some(3.0) && count("rocksdb_rows") > Some(3.0);
        assert_eq!(is_counted, done["server"] == "quorate", "{done}");
    }
}

/// The load generator checks every response, and waits for every event.
#[test]
fn the_baseline_server_serves_its_workloads_alone_and_at_each_of_five_members() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (dir, source) = (tempfile::tempdir().unwrap(), Source::new(1).over(LIST_KEYS, VALUE_BYTES));
    let measure = async |members: u16| {
        let cells = Workload::value_variants().iter().map(|workload| Cell {
            workload: *workload,
            clients: 5,
            members,
            ..Cell::default()
        });
        let cells: Vec<Cell> = cells.filter(floor::serves).collect();
        let program = Path::new(env!("CARGO_BIN_EXE_quorate-bench"));
        let data = dir.path().join(members.to_string());
        let cluster = Cluster::of(cells[0].shape(), Kind::Floor, program, &data).await.unwrap();
        let (endpoints, pids) = cluster.members.iter().map(|member| (member.endpoint(), member.pid())).unzip();
        let members = Members { endpoints, pids };
        load_generator::prepare(members.endpoints[0], &source).await.unwrap();
        for cell in &cells {
            // The window is empty: the load is that of the warm-up, and all of it must complete.
            let window = load_generator::drive(&members, (cell, None), &source, async { Ok(Ended::default()) }).await;
            window.unwrap_or_else(|error| panic!("{}: {error}", cell.name()));
        }
        let mut revisions = Vec::new();
        for endpoint in &members.endpoints {
            revisions.push(newest_revision(&mut Channel::open(*endpoint).await.unwrap()).await.unwrap());
        }
        let prepared = i64::try_from(LIST_KEYS).unwrap() + 1;
        assert!(revisions.iter().all(|revision| *revision == revisions[0] && *revision > prepared), "{revisions:?}");
    };
    tokio::task::LocalSet::new().block_on(&runtime, async {
        measure(1).await;
        measure(5).await;
    });
}

#[test]
fn a_row_that_fails_is_named_and_the_others_are_measured() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let (broken, json) = (dir.path().join("broken"), dir.path().join("run.json"));
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in *m3=*) echo only alone; exit 1;; esac\nexec '{}' \"$@\"\n",
        quorate().display()
    );
    fs::write(&broken, script).unwrap();
    fs::set_permissions(&broken, Permissions::from_mode(0o755)).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args("run --workload get --clients 1 --members 3,1 --keys 10000 --seconds 1 --rounds 1 --floor".split(' '));
    command.arg("--quorate").arg(quorate()).arg("--against").arg(&broken);
    let output = command.arg("--data").arg(dir.path().join("data")).arg("--output").arg(&json).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let report: Value = serde_json::from_str(&fs::read_to_string(&json).unwrap()).unwrap();
    let ([row], [failure]) = (&report["summary"].as_array().unwrap()[..], &report["failures"].as_array().unwrap()[..])
    else {
        panic!("{report}")
    };
    assert_eq!(row["members"], 1);
    assert!(row["floor"]["of_quorate"]["median"].as_f64() > Some(0.0), "{row}");
    let failure = failure.as_str().unwrap();
    assert!(failure.starts_with("get, 1 client, 3 members") && failure.contains("only alone"), "{failure}");
}

#[test]
fn two_builds_are_measured_concurrently_unless_a_row_needs_the_whole_machine() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let run = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
        command.args("run --workload get --clients 1 --keys 10000 --seconds 1 --rounds 1 --concurrently".split(' '));
        command.arg("--quorate").arg(quorate()).arg("--against").arg(quorate());
        let output = command.arg("--data").arg(dir.path().join("data")).args(more).output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (is_measured, progress) = run(&[]);
    assert!(is_measured && progress.matches("1/1  round 1").count() == 2, "{progress}");
    for more in [["--beside", "snapshot"], ["--load", "70%"]] {
        let (is_measured, error) = run(&more);
        assert!(!is_measured && error.contains("leave out --concurrently"), "{error}");
    }
}

/// The output of a process, which is shown when the test fails.
fn lines(pipe: Option<impl Read>) -> impl Iterator<Item = String> {
    BufReader::new(pipe.unwrap()).lines().map(Result::unwrap).inspect(|line| println!("{line}"))
}

#[test]
fn a_soak_that_found_its_rate_and_is_interrupted_leaves_nothing() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let mut command = load("soak", dir.path(), "5");
    let mut running = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let (mut output, mut progress) = (lines(running.stdout.take()), lines(running.stderr.take()));
    assert!(progress.any(|line| line == "quorate warms up for 6 s"), "it ended before Quorate was loaded");
    let rate = output.next().unwrap();
    assert!(rate.contains(" requests a second for 5 s") && !rate.starts_with("0 "), "{rate}");
    kill(Pid::from_raw(running.id().try_into().unwrap()), Signal::SIGINT).unwrap();
    assert_eq!(running.wait().unwrap().code(), Some(130));
    assert!(!dir.path().join("data").exists(), "the servers' data are left");
}

#[test]
fn a_short_burst_shows_both_servers_and_its_exit_status_shows_whether_all_writes_were_accepted() {
    let _one = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let dir = tempfile::tempdir().unwrap();
    let (json, page) = (dir.path().join("burst.json"), dir.path().join("burst.md"));
    let mut command = load("burst", dir.path(), "3");
    let output = command.args(["--quiet", "1", "--clients", "64", "--output"]).arg(&json).arg("--output").arg(&page);
    let output = output.output().unwrap();
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    println!("{text}");
    let report: Value = serde_json::from_str(&fs::read_to_string(json).unwrap()).unwrap();
    let taken = report["taken"].as_array().unwrap();
    assert_eq!(taken.iter().map(|of| of["server"].as_str().unwrap()).collect::<Vec<_>>(), ["quorate", "etcd"]);
    assert!(taken.iter().all(|of| of["puts_per_second"].as_f64() > Some(0.0)), "{text}");
    let all_taken = ["refused", "elections"].iter().all(|figure| taken[0][figure] == 0);
    assert_eq!(output.status.success(), all_taken, "{text}");
    assert!(fs::read_to_string(page).unwrap().contains("| quorate |"));
    assert!(!dir.path().join("data").exists(), "the servers' data are left");
}
