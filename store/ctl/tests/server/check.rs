//! Tests that `check` puts load on a server and leaves nothing behind.

use nix::sys::signal::Signal;

use super::side::{Side, quoratectl};

/// Uses JSON output, because the keys are binary.
fn has_keys(side: &Side, prefix: &str) -> bool {
    side.output(&["get", prefix, "--prefix", "--limit=1", "-w", "json"]).contains("\"kvs\"")
}

#[test]
fn an_interrupted_check_evaluates_its_measurements_and_deletes_its_keys() {
    let mut side = Side::quorate();
    let running = side.start_command(&quoratectl(), &["check", "perf", "--prefix=load/", "--auto-compact"]);
    while !has_keys(&side, "load/") {}
    let rejected = side.run(&["check", "perf", "--prefix=load/"], "");
    let hint = "Error: prefix \"load/\" has keys. Delete with 'etcdctl del --prefix load/' first";
    assert_eq!(rejected, format!("exit code Some(3)\n--\n{hint}"));
    let (_, output) = running.end(Signal::SIGINT);
    assert!(output.starts_with("Compacting with revision ") && output.contains("Throughput"), "{output}");
    assert!(!has_keys(&side, "load/"));
}

#[test]
fn the_memory_that_keys_take_is_read_from_the_server() {
    let side = Side::quorate();
    let output = side.output(&["check", "datascale", "--auto-defrag"]);
    let lines: Vec<&str> = output.lines().collect();
    assert_eq!(
        lines[0],
        "Start data scale check for work load [10000 key-value pairs, 1024 bytes per key-value, 50 concurrent clients]."
    );
    assert!(lines[3].starts_with("PASS: Approximate system memory used : "), "{output}");
    assert!(!has_keys(&side, ""));
}
