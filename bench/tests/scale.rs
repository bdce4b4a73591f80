//! The scale scenarios of `quorate-bench` on both servers, at their smallest sizes. Only `make test-long` runs them.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

use std::path::Path;
use std::process::Command;

use serde_json::Value;

const BENCH: &str = env!("CARGO_BIN_EXE_quorate-bench");

/// Runs a scenario, and returns the value of a metric for Quorate and for etcd.
fn run(arguments: &str) -> impl Fn(&str) -> [f64; 2] {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(BENCH);
    command.args(arguments.split(' ')).arg("--quorate").arg(Path::new(BENCH).with_file_name("quorate"));
    command.args(["--data", "data", "--output", "results.json"]).current_dir(dir.path());
    assert!(command.status().unwrap().success());
    let results: Value = serde_json::from_slice(&std::fs::read(dir.path().join("results.json")).unwrap()).unwrap();
    move |name| {
        [0, 1].map(|column| {
            let metrics = results["columns"][column]["metrics"].as_array().unwrap();
            metrics.iter().find(|metric| metric[0] == name).unwrap()[2].as_f64().unwrap()
        })
    }
}

#[test]
fn a_scale_scenario_runs_nodes_and_pods_on_both_stores() {
    let metric = run("kubernetes --nodes 100 --pods 100 --churn 1 --seconds 20");
    assert!(metric("API failures").iter().all(|failures| *failures < 1.0));
    assert!(metric("store writes").iter().all(|rate| *rate > 10.0), "the leases alone are 10 writes a second");
    assert!(metric("API server restart until caches are filled").iter().all(|seconds| *seconds > 0.0));
}

#[test]
fn a_scale_scenario_replays_copies_of_recorded_writes_on_both_stores() {
    let metric = run("kubernetes --nodes 50 --pods 100 --churn 1 --seconds 20 --replay 4");
    assert!(metric("store writes").iter().all(|rate| *rate > 15.0), "the leases of all copies are 20 writes a second");
}

#[test]
fn a_scale_scenario_copies_a_database_to_a_new_member_and_through_a_backup() {
    let metric = run("capacity --gigabytes 1 --etcd-gigabytes 1 --memory-mib 1024 --seconds 1");
    let [ours, etcds] = metric("database on disk");
    assert!((100.0..400.0).contains(&ours) && etcds > 1_000.0, "Pods compress about fourfold: {ours} and {etcds} MiB");
    assert!(metric("restore").iter().all(|seconds| *seconds > 0.0));
}
