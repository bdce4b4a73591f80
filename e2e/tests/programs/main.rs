//! Runs third-party clients that take minutes or need a separate toolchain against three members, one of which is
//! killed: `make test-long`.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod migration;
mod patroni;
mod v2;

use std::path::Path;
use std::process::Command;

use quorate_e2e::crash::ELECTION;
use quorate_fixtures::trial::{built, holds, three_members};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_transacts_watches_leases_locks_and_elects() {
    holds(three_members(ELECTION).await, &mut Command::new(built("rust/scenario")), 13);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_java_client_transacts_watches_leases_locks_and_elects() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/java/Scenario.java");
    holds(three_members(ELECTION).await, Command::new("java").arg("-cp").arg(built("java").join("*")).arg(source), 14);
}
