//! The v2 API next to etcd 3.4, and under third-party clients.

mod commands;
mod requests;

use std::path::Path;
use std::process::Command;

use quorate_e2e::crash::ELECTION;
use quorate_fixtures::trial::{built, holds, three_members};
use quorate_testkit::{Member, http};

/// Starts an etcd 3.4 and a Quorate whose indexes are equal.
async fn both(dir: &Path, etcd_flags: &[&str]) -> [Member; 2] {
    let [mut etcd, mut quorate] =
        ["etcd", "quorate"].map(|name| Member::static_cluster(&dir.join(name), 1).remove(0).with_flag("--enable-v2"));
    etcd.start_binary(&built("etcd-v2/usr/bin/etcd"), etcd_flags);
    quorate.start();
    // etcd has then published its version too.
    etcd.put("v3", "v").await;
    while etcd.get("/version").1.contains("not_decided") {}
    let index: i64 = http(etcd.client, "GET /v2/keys", &[], "").header("x-etcd-index").unwrap().parse().unwrap();
    while quorate.put("v3", "v").await.header.unwrap().revision < index {}
    [etcd, quorate]
}

fn source(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_go_client_keeps_its_watch_and_its_keys_when_the_leader_is_killed() {
    holds(three_members(ELECTION).await, &mut Command::new(built("go-v2/client")), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_etcd_keeps_its_lock_and_its_keys_when_the_leader_is_killed() {
    holds(
        three_members(ELECTION).await,
        Command::new(built("patroni/bin/python")).arg(source("clients/python/v2.py")),
        4,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcdctl_3_4_keeps_its_watch_when_the_leader_is_killed() {
    holds(
        three_members(ELECTION).await,
        Command::new(source("tests/programs/v2/etcdctl.sh")).arg(built("etcd-v2/usr/bin/etcdctl")),
        2,
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quoratectl_keeps_its_v2_watch_when_the_leader_is_killed() {
    holds(
        three_members(ELECTION).await,
        Command::new(source("tests/programs/v2/etcdctl.sh")).arg(quorate_testkit::binary("quoratectl")),
        2,
    );
}
