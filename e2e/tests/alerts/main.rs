//! Breaks real members so that each alert of `config/monitoring` fires in a real Prometheus, and repairs them so that
//! it resolves. The operator's alerts are triggered in `operator_lifecycle/alerts.rs`, because these need a Kubernetes.
//!
//! The rules are those of the repository on a faster clock (`files::hurried_alerts`): a condition that must last five
//! minutes lasts five seconds here. The thresholds are unchanged. It takes some minutes, so `make test-long` runs it.
//! `tests/monitoring` has the quick part.
#![allow(clippy::unwrap_used)] // clippy's allow-unwrap-in-tests does not reach files in tests/

mod disks;
mod identity;
mod member;
mod quorum;
mod space;
mod standby;

use quorate_e2e::crash::workspace::Workspace;
use quorate_fixtures::prometheus::{Prometheus, files};
use quorate_testkit::Member;

/// The port of Prometheus on the address that each test has for itself.
const PORT: u16 = 9090;

/// A Prometheus that scrapes these members as the manual says, as one cluster.
async fn watch(workspace: &Workspace, members: &[Member]) -> Prometheus {
    let targets: Vec<String> = members.iter().map(|member| format!("127.0.0.1:{}", member.client)).collect();
    let settings = files::scrape_settings(&targets.join(", "));
    let address = format!("{}:{PORT}", workspace.host());
    Prometheus::start(workspace.path(), &address, &settings, &files::hurried_alerts()).await
}
