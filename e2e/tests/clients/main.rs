//! Runs third-party clients against three members, one of which is killed during the run. Each client does what its own
//! documentation shows. `quoratectl` is tested with leases, too. `tests/programs/main.rs` has the clients that take
//! minutes.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod coredns;
mod quoratectl;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_fixtures::trial::{built, holds, three_members};

/// The members' election timeout. Clients do not retry a write that an election aborted, so the only election must be
/// the one after the kill, even if the machine stalls briefly.
const ELECTION: Duration = Duration::from_secs(3);

/// A Python script in `e2e/clients/python`.
fn python(script: &str) -> Command {
    let mut command = Command::new(built("python/bin/python"));
    // The generated code of etcd3 is older than protobuf's fast implementation.
    command.env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/python").join(script));
    command
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_client_puts_reads_watches_and_leases() {
    holds(three_members(ELECTION).await, &mut python("scenario.py"), 12);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_client_of_the_json_gateway_watches_leases_and_locks() {
    holds(three_members(ELECTION).await, &mut python("gateway.py"), 22);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_node_client_transacts_watches_locks_and_elects() {
    holds(three_members(ELECTION).await, Command::new("node").arg(built("node/scenario.js")), 15);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcds_go_client_works_with_all_that_comes_with_it() {
    holds(three_members(ELECTION).await, &mut Command::new(built("go/clients")), 88);
}
