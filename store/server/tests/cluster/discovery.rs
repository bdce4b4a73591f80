//! Tests of bootstrap through a discovery cluster of etcd or Quorate (`--discovery-endpoints`).

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb as pb;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_testkit::{Member, Process, TIMEOUT, etcd_path, free_port, member_flags};
use tonic::transport::Endpoint;

use crate::users::make_users;

const SIZE_KEY: &str = "/_etcd/registry/blue/_config/size";

/// Starts an etcd that is killed when the test ends.
fn start_etcd(dir: &Path, port: u16) -> Process {
    let (client, peer) = (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", free_port()));
    let mut command = Command::new(etcd_path());
    command.args(member_flags("r", &dir.join("registry"), &client, &peer, &peer));
    command.arg(format!("--initial-cluster=r={peer}")).env_clear().stdout(Stdio::null()).stderr(Stdio::null());
    Process::spawn(&mut command)
}

async fn put_size(port: u16, size: &str) {
    let channel = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).unwrap().connect_lazy();
    let deadline = Instant::now() + TIMEOUT;
    let put = pb::PutRequest { key: SIZE_KEY.into(), value: size.to_owned().into(), ..Default::default() };
    while let Err(status) = KvClient::new(channel.clone()).put(put.clone()).await {
        assert!(Instant::now() < deadline, "{status}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Three members bootstrap through the discovery cluster on this port, and a fourth registers too late.
async fn bootstrap_through(dir: &Path, port: u16) {
    put_size(port, "3").await;
    let flags = [format!("--discovery-endpoints=http://127.0.0.1:{port}"), "--discovery-token=blue".to_owned()];
    let mut members: Vec<Member> = ["a", "b", "c"].iter().map(|name| Member::with_flags(dir, name, &flags)).collect();
    members.iter_mut().for_each(Member::start);
    let revision = members[0].put("k", "v").await.header.unwrap().revision;
    for member in &members {
        member.until(|state| state.revision >= revision).await;
    }
    let list = members[2].cluster().member_list(pb::MemberListRequest { linearizable: true }).await.unwrap();
    let mut names: Vec<String> = list.into_inner().members.into_iter().map(|member| member.name).collect();
    names.sort();
    assert_eq!(names, ["a", "b", "c"]);
    let mut late = Member::with_flags(dir, "d", &flags);
    late.start();
    assert_eq!(late.until_exit().await, Some(1));
    assert!(late.log().contains("discovery: cluster is full"), "{}", late.log());
    // After bootstrap, the discovery cluster is not used again.
    members[1].kill();
    put_size(port, "9").await;
    members[1].start();
    members[1].until(|state| state.leader_id != 0).await;
}

#[tokio::test]
async fn members_register_at_an_etcd_and_bootstrap_when_all_have_registered() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let _etcd = start_etcd(dir.path(), port);
    bootstrap_through(dir.path(), port).await;
}

#[tokio::test]
async fn members_register_at_another_quorate() {
    let dir = tempfile::tempdir().unwrap();
    let mut registry = Member::static_cluster(dir.path(), 1).remove(0);
    registry.start();
    bootstrap_through(dir.path(), registry.client).await;
}

#[tokio::test]
async fn a_member_that_may_not_register_exits_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let mut registry = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--bcrypt-cost=4");
    registry.start();
    put_size(registry.client, "1").await;
    let flags = |user: &str| {
        let endpoint = format!("--discovery-endpoints=http://127.0.0.1:{}", registry.client);
        [endpoint, "--discovery-token=blue".to_owned(), format!("--discovery-user={user}")]
    };
    // Authentication is not enabled yet.
    let mut early = Member::with_flags(dir.path(), "early", &flags("somebody:else"));
    early.start();
    early.until(|state| state.leader_id != 0).await;
    make_users(&registry).await;
    for (name, user) in [("wrong", "root:guessed"), ("denied", "u:u")] {
        let mut member = Member::with_flags(dir.path(), name, &flags(user));
        member.start();
        assert_eq!(member.until_exit().await, Some(1));
        let log = member.log();
        assert!(log.contains("rejects this member") && log.contains("--discovery-user"), "{log}");
    }
}
