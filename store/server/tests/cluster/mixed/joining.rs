//! Members of either kind join and leave a mixed cluster, by its log or by a snapshot.

use quorate_core::feature;

use super::*;
use crate::users::add_users;

async fn remove(through: &Member, id: u64) {
    through.cluster().member_remove(with(&token(through, "root").await, pb::MemberRemoveRequest { id })).await.unwrap();
}

#[tokio::test]
async fn a_learner_replays_etcds_log_and_so_does_a_member_that_joins_after_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 1, &[]).await;
    let (mut learner, id) = add(dir.path(), "learner", &[&cluster[0]], true).await;
    let early = cluster[0].cluster().member_promote(pb::MemberPromoteRequest { id }).await;
    assert!(early.is_err());
    learner.start();
    learner.until(|state| state.revision == 2).await;
    let report = retry(&learner, async || {
        Ok(MigrationClient::new(learner.channel())
            .status(MigrationStatusRequest { compare_hashes: true })
            .await?
            .into_inner())
    })
    .await;
    assert!(
        report.members.iter().all(|member| member.hash() == quorate_api::admin::migration_member::Hash::Equal),
        "{report:?}"
    );
    promote(&cluster[0], id).await;
    cluster.push(learner);
    assert_equal(&cluster).await;

    // etcd leads, and removes itself.
    let mut etcd = cluster.remove(0);
    let _ = etcd.cluster().member_remove(pb::MemberRemoveRequest { id: id_of(&etcd).await }).await;
    etcd.until_exit().await;
    cluster[0].put("alone", "v").await;
    assert!(migration(&cluster[0]).await.is_mixed, "only a command finalizes");
    assert_eq!(finalize(&cluster[0]).await.unwrap(), feature::KNOWN);
    let (mut late, id) = add(dir.path(), "late", &[&cluster[0]], true).await;
    start_etcd(&mut late, &[]);
    assert_ne!(late.until_exit().await, Some(0), "etcd can no longer join");
    let _ = std::fs::remove_dir_all(late.data_dir());
    late.start();
    promote(&cluster[0], id).await;
    assert!(!late.log().contains("applied snapshot"));
    cluster.push(late);
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn snapshots_go_in_both_directions_with_users_leases_and_alarms() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 1, &SHORT_LOG).await;
    let lease =
        cluster[0].lease().lease_grant(pb::LeaseGrantRequest { ttl: 900, id: 0 }).await.unwrap().into_inner().id;
    for number in 0..150 {
        let put = pb::PutRequest {
            key: format!("k{}", number % 40).into(),
            value: vec![7; 9_000].into(),
            lease,
            ..Default::default()
        };
        cluster[0].kv().put(put).await.unwrap();
    }
    cluster[0].kv().compact(pb::CompactionRequest { revision: 60, physical: true }).await.unwrap();
    let alarm = pb::AlarmRequest { action: 1, member_id: 9, alarm: pb::AlarmType::Nospace.into() };
    cluster[0].maintenance().alarm(alarm).await.unwrap();
    add_users(&cluster[0]).await;

    let (mut quorate, id) = add(dir.path(), "quorate", &[&cluster[0]], true).await;
    quorate.start();
    quorate.until_logged("applied snapshot").await;
    promote(&cluster[0], id).await;
    cluster.push(quorate);
    lead(&cluster, 1).await;

    // etcd forwards both changes to a leader whose log starts at its snapshot.
    let (mut etcd, id) = add(dir.path(), "etcd", &[&cluster[0], &cluster[1]], true).await;
    start_etcd(&mut etcd, &[]);
    etcd.until_logged("applied snapshot").await;
    promote(&cluster[0], id).await;
    cluster.push(etcd);
    assert_equal(&cluster).await;
    cluster[2].kill();
    start_etcd(&mut cluster[2], &[]);
    lead(&cluster, 2).await;

    // Quorate forwards the changes to etcd.
    let (mut last, id) = add(dir.path(), "last", &[&cluster[1], &cluster[0], &cluster[2]], true).await;
    last.start();
    promote(&cluster[1], id).await;
    let urls = vec![last.peer_url(), "http://127.0.0.1:1".to_owned()];
    let update = with(&token(&cluster[1], "root").await, pb::MemberUpdateRequest { id, peer_ur_ls: urls });
    cluster[1].cluster().member_update(update).await.unwrap();
    let mut first = cluster.remove(0);
    remove(&cluster[0], id_of(&first).await).await;
    first.until_exit().await;
    cluster.push(last);
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_quorate_leader_that_etcd_removes_exits_and_etcd_replaces_it_next_to_quorate_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 3, &[]).await;
    for member in &mut cluster[..2] {
        convert(member).await;
    }
    lead(&cluster, 0).await;
    let mut leader = cluster.remove(0);
    remove(&cluster[1], id_of(&leader).await).await;
    assert_eq!(leader.until_exit().await, Some(0), "{}", leader.log());
    convert(&mut cluster[1]).await;
    let (mut etcd, _) = add(dir.path(), "etcd", &[&cluster[0], &cluster[1]], false).await;
    start_etcd(&mut etcd, &[]);
    cluster.push(etcd);
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn an_empty_member_with_bootstrap_flags_does_not_start_a_second_cluster_next_to_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster: Vec<_> = Member::static_cluster(dir.path(), 3).into_iter().map(with_flags).collect();
    cluster[..2].iter_mut().for_each(|member| start_etcd(member, &[]));
    cluster[0].put("first", "v").await;
    for reason in ["no member reports a cluster version", "has already been bootstrapped"] {
        cluster[2].start();
        assert_eq!(cluster[2].until_exit().await, Some(1));
        assert!(cluster[2].log().contains(reason), "{}", cluster[2].log());
        std::fs::remove_dir_all(cluster[2].data_dir()).unwrap();
        if reason.starts_with("no member") {
            start_etcd(&mut cluster[2], &[]);
            assert_equal(&cluster).await;
            cluster[2].kill();
            std::fs::remove_dir_all(cluster[2].data_dir()).unwrap();
        }
    }
}

#[tokio::test]
async fn a_learner_is_checked_with_the_login_of_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 1, &[]).await;
    add_users(&cluster[0]).await;
    let (mut learner, _) = add(dir.path(), "learner", &[&cluster[0]], true).await;
    learner.start();
    learner.until_logged("equal this member's").await;
    cluster.insert(0, learner);
    let (succeeded, output) = ctl(&cluster, "--user=root:root migrate check");
    assert!(succeeded && output.contains("hash equal, learner"), "{output}");
}

#[tokio::test]
async fn doctor_skips_a_learner_that_accepts_no_login() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 1, &[]).await;
    let (mut learner, _) = add(dir.path(), "learner", &[&cluster[0]], true).await;
    learner.start_binary(&quorate_path(), &["--leader-preference=preferred"]);
    learner.until_logged("no effect until the mixed cluster is finalized").await;
    for arguments in ["user add root:root", "role add root", "user grant-role root root", "auth enable"] {
        assert!(ctl(&cluster, arguments).0, "{arguments}");
    }
    cluster.push(learner);
    let (_, output) = ctl(&cluster, "--user=root:root doctor");
    assert!(output.contains("was not checked, because a learner accepts no login"), "{output}");
}
