//! Replaces etcd's members one at a time, goes back, and finalizes.

use quorate_core::feature;

use super::*;
use crate::users::add_users;

fn cluster_version(member: &Member) -> serde_json::Value {
    serde_json::from_str::<serde_json::Value>(&member.get("/version").1).unwrap()["etcdcluster"].take()
}

#[tokio::test]
async fn a_cluster_moves_to_quorate_and_back_and_is_finalized_while_clients_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = bootstrap(Member::static_cluster_with_peer_auto_tls(dir.path(), 3), &[]).await;
    let lease =
        cluster[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 900, id: 0 }).await.unwrap().into_inner().id;
    cluster[0].kv().put(pb::PutRequest { key: "leased".into(), lease, ..Default::default() }).await.unwrap();
    add_users(&cluster[0]).await;
    let (ledger, version) = (Ledger::start(&cluster), cluster_version(&cluster[0]));
    for at in 0..3 {
        convert(&mut cluster[at]).await;
        assert!(!cluster[at].member_dir().join("etcd").exists(), "etcd would start with a stale vote");
        lead(&cluster, at).await;
        ledger.until_written(30, None).await;
        if at == 0 {
            let rejected = finalize(&cluster[0]).await.unwrap_err();
            assert!(rejected.message().contains("m2 still runs etcd"), "{rejected}");
        }
    }
    // The leader goes last, so that the other two follow it as etcd.
    for member in &mut cluster {
        go_back(member).await;
        ledger.until_written(30, None).await;
    }
    for member in &mut cluster {
        convert(member).await;
    }
    assert_eq!(cluster_version(&cluster[0]), version);
    lead(&cluster, 0).await;
    ledger.until_written(30, None).await;
    assert_eq!(migration(&cluster[1]).await.remaining, Vec::<String>::new());
    assert_eq!(finalize(&cluster[1]).await.unwrap(), feature::KNOWN);
    for member in &cluster {
        member.until(|state| state.feature_level == feature::KNOWN).await;
        member.until_logged("now speaks Quorate's peer protocol").await;
    }
    ledger.until_written(30, None).await;
    verify(ledger, &cluster).await;
    assert_equal(&cluster).await;

    cluster.iter_mut().for_each(Member::kill);
    assert!(String::from_utf8_lossy(&revert(&cluster[0], "").stderr).contains("is finalized"));
    cluster.iter_mut().for_each(Member::start);
    assert_equal(&cluster).await;
    assert!(!migration(&cluster[2]).await.is_mixed);
}

#[tokio::test]
async fn finalizing_fails_no_request_and_causes_no_election() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    for member in &mut cluster {
        convert(member).await;
    }
    lead(&cluster, 0).await;
    let (ledger, term) = (Ledger::start(&cluster), status(&cluster[0]).await.unwrap().raft_term);
    ledger.until_written(30, None).await;
    finalize(&cluster[2]).await.unwrap();
    ledger.until_written(100, None).await;
    assert_eq!((ledger.take_errors(), status(&cluster[0]).await.unwrap().raft_term), (Vec::new(), term));
    verify(ledger, &cluster).await;
}

#[tokio::test]
async fn a_power_cut_finalizes_nothing_and_the_last_member_still_joins_the_mixed_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    for member in &mut cluster[..2] {
        convert(member).await;
    }
    cluster.iter_mut().for_each(Member::kill);
    cluster[2].start();
    cluster[2].until_logged("waiting for a majority").await;
    cluster[..2].iter_mut().for_each(Member::start);
    assert_equal(&cluster).await;
    for member in &cluster {
        assert!(migration(member).await.is_mixed);
    }
    go_back(&mut cluster[0]).await;
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_member_that_crashes_before_it_switches_protocol_follows_its_peers() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    for member in &mut cluster[..2] {
        convert(member).await;
    }
    cluster[2].kill();
    cluster[2].start_with_failpoints("mixed::before_switch=pause");
    lead(&cluster, 0).await;
    finalize(&cluster[0]).await.unwrap();
    cluster[0].put("after", "v").await;
    cluster[2].kill();
    assert!(String::from_utf8_lossy(&revert(&cluster[2], "").stderr).contains("has promised"));
    cluster[2].start();
    cluster[2].until(|state| state.feature_level == feature::KNOWN).await;
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_reversal_that_is_interrupted_at_any_step_is_completed_and_keeps_the_unapplied_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    for step in ["before_commit", "after_commit", "before_new_log", "before_database", "before_guard"] {
        convert(&mut cluster[1]).await;
        let revision = cluster[1].put(step, "v").await.header.unwrap().revision;
        cluster[1].kill();
        assert!(!revert(&cluster[1], &format!("revert::{step}=panic")).status.success());
        start_etcd(&mut cluster[1], &[]);
        assert_ne!(cluster[1].until_exit().await, Some(0), "etcd must not start at {step}");
        go_back(&mut cluster[1]).await;
        assert_eq!(cluster[1].hash_kv(revision).await.hash, cluster[0].hash_kv(revision).await.hash);
    }
    assert!(revert(&cluster[1], "").status.success(), "a repeated command changes nothing");
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_swap_that_begins_while_the_mixed_member_is_down_leaves_a_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    convert(&mut cluster[0]).await;
    cluster[0].put("acknowledged", "v").await;
    until_current(&cluster[1]).await;
    cluster.iter_mut().for_each(Member::kill);
    cluster[1].start_with_failpoints("convert::before_commit=pause");
    cluster[2].start();
    cluster[2].until(|_| true).await;
    cluster[1].kill();
    cluster[0].start();
    cluster[0].until_logged("there is no quorum").await;
    cluster[1].start();
    assert_equal(&cluster[..2]).await;
    assert!(migration(&cluster[1]).await.is_mixed);
    assert_eq!(cluster[1].count().await.0, 2);
}

#[tokio::test]
async fn an_unconverted_majority_waits_for_a_late_member_of_the_mixed_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    convert(&mut cluster[2]).await;
    cluster.iter_mut().for_each(Member::kill);
    cluster[..2].iter_mut().for_each(|member| member.start_binary(&quorate_path(), &["--swap-wait=1h"]));
    cluster[0].until_logged("may belong to a mixed cluster").await;
    assert!(cluster[0].log().contains("3600s"));
    cluster[2].start();
    assert_equal(&cluster).await;
    assert!(migration(&cluster[0]).await.is_mixed);
}

#[tokio::test]
async fn force_new_cluster_is_rejected_next_to_a_quorum_of_etcd_or_of_a_mixed_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    convert(&mut cluster[2]).await;
    // An unconverted directory, which etcd can still open afterwards, and a converted one.
    for at in [0, 2] {
        cluster[at].terminate();
        cluster[at].start_binary(&quorate_path(), &["--force-new-cluster"]);
        assert_eq!(cluster[at].until_exit().await, Some(1), "{}", cluster[at].log());
        assert!(cluster[at].log().contains("--force-new-cluster is rejected"), "{}", cluster[at].log());
        if at == 0 {
            start_etcd(&mut cluster[at], &[])
        } else {
            cluster[at].start()
        }
        until_current(&cluster[at]).await;
    }
    convert(&mut cluster[0]).await;
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_forced_conversion_queries_the_other_members_only_while_etcd_can_still_open_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    cluster.iter_mut().for_each(Member::kill);
    cluster[0].start_binary(&quorate_path(), &["--force-new-cluster"]);
    until_current(&cluster[0]).await;
    let log = cluster[0].log();
    let (before, after) = log.split_once("converting etcd's data directory").unwrap();
    assert!(before.contains("this peer cannot be queried") && !after.contains("this peer cannot be queried"), "{log}");
}

#[tokio::test]
async fn members_that_a_forced_new_cluster_has_dropped_exit_when_they_return() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 4, &[]).await;
    convert(&mut cluster[2]).await;
    cluster.iter_mut().for_each(Member::kill);
    cluster[0].start_binary(&quorate_path(), &["--force-new-cluster"]);
    until_current(&cluster[0]).await;
    // As etcd, as a member of the mixed cluster, and with an unconverted directory.
    start_etcd(&mut cluster[1], &[]);
    cluster[2..].iter_mut().for_each(Member::start);
    for member in &mut cluster[1..] {
        member.until_exit().await;
        assert!(member.log().contains("removed from"), "{}", member.log_tail());
    }
    cluster[0].put("after", "v").await;
}

#[tokio::test]
async fn quoratectl_reports_each_stage_and_finalizes() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    let expect = |members: &[Member], arguments: &str, succeeds: bool, text: &str| {
        let (succeeded, output) = ctl(members, arguments);
        assert!(succeeded == succeeds && output.contains(text), "{arguments}: {output}");
    };
    expect(&cluster, "migrate finalize", false, "no endpoint runs Quorate");
    convert(&mut cluster[1]).await;
    assert_eq!(status(&cluster[1]).await.unwrap().version, status(&cluster[0]).await.unwrap().version);
    assert_eq!(cluster_version(&cluster[1]), cluster_version(&cluster[0]));
    expect(&cluster, "migrate check", true, "still runs etcd");
    expect(&cluster, "migrate finalize", false, "still runs etcd");
    convert(&mut cluster[0]).await;
    expect(&cluster, "migrate check -w json", true, r#""hash":"equal""#);
    assert!(ctl(&cluster, "doctor").1.contains("migrate finalize"));

    let other = etcd_cluster(&dir.path().join("other"), 1, &[]).await;
    auth(&other[0]).role_add(pb::AuthRoleAddRequest { name: "r".into() }).await.unwrap();
    expect(&cluster, &format!("migrate check --endpoints={}", other[0].client_url()), false, "has auth revision 2");

    expect(&cluster, "migrate finalize", true, "is finalized");
    expect(&cluster, "migrate check", true, "runs Quorate, and is not mixed");
}

#[tokio::test]
async fn one_destination_takes_backups_through_each_member_before_and_after_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let back_up = |member: &[Member]| {
        let (succeeded, output) = ctl(member, &format!("backup create file://{}/backups", dir.path().display()));
        assert!(succeeded, "{output}");
    };
    for at in 0..2 {
        convert(&mut cluster[at]).await;
        back_up(&cluster[at..=at]);
    }
    go_back(&mut cluster[0]).await;
    convert(&mut cluster[0]).await;
    back_up(&cluster[..1]);
    finalize(&cluster[0]).await.unwrap();
    cluster.chunks(1).for_each(back_up);
}

#[tokio::test]
async fn backups_skip_the_endpoints_that_run_etcd_until_all_do() {
    let (dir, backups) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    convert(&mut cluster[2]).await;
    let destination = format!("file://{}", backups.path().display());
    let urls = cluster.iter().map(Member::client_url).collect::<Vec<_>>().join(",");
    // Each endpoint is listed in two spellings.
    let endpoints = format!("{urls},{}", urls.replace("http://", ""));
    let mut follow = tokio::process::Command::new(quorate_testkit::binary("quoratectl"));
    follow.args(["--endpoints", &endpoints, "backup", "follow", &destination]).kill_on_drop(true);
    let mut follow = follow.stderr(std::process::Stdio::null()).spawn().unwrap();
    let is_stored = async |member: &Member| {
        let revision = member.put("k", "v").await.header.unwrap().revision;
        retry(member, async || match ctl(std::slice::from_ref(member), &format!("backup verify {destination}")) {
            (true, output) if output.contains(&format!("revision {revision}")) => Ok(()),
            (_, output) => Err(Status::unavailable(output)),
        })
        .await;
    };
    is_stored(&cluster[0]).await;
    cluster[2].kill();
    cluster[2].start();
    is_stored(&cluster[0]).await;
    let (succeeded, output) = ctl(&cluster, &format!("backup create {destination}"));
    assert!(succeeded, "{output}");
    go_back(&mut cluster[2]).await;
    assert_eq!(tokio::time::timeout(quorate_testkit::TIMEOUT, follow.wait()).await.unwrap().unwrap().code(), Some(1));
}

#[tokio::test]
async fn a_killed_and_reverted_member_keeps_its_acknowledged_writes_in_a_forced_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    convert(&mut cluster[1]).await;
    lead(&cluster, 0).await;
    cluster[1].put("last", "v").await;
    cluster[0].kill();
    // Many ticks pass until then, and each writes the commit index.
    let is_leaderless = async || {
        let leader = cluster[1].maintenance().status(pb::StatusRequest {}).await?.into_inner().leader;
        (leader == 0).then_some(()).ok_or(Status::aborted("it has a leader"))
    };
    retry(&cluster[1], is_leaderless).await;
    cluster[1].kill();
    assert!(revert(&cluster[1], "").status.success());
    start_etcd(&mut cluster[1], &["--force-new-cluster"]);
    assert_eq!(until_current(&cluster[1]).await, 4);
}

#[tokio::test]
async fn a_conversion_that_was_interrupted_after_its_commit_point_is_reverted() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    cluster[1].terminate();
    cluster[1].start_with_failpoints("convert::after_commit=panic");
    cluster[1].until_exit().await;
    go_back(&mut cluster[1]).await;
    assert_eq!(state_of(&cluster[1]).await.unwrap(), state_of(&cluster[0]).await.unwrap());
}
