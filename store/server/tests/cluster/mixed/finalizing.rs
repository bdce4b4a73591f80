//! Finalizing happens only if the cluster survives it, and only by its entry.

use quorate_api::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_core::feature;
use quorate_testkit::SmallDisk;
use tokio::net::{TcpListener, TcpStream};

use super::*;

async fn converted(dir: &Path, count: usize) -> Vec<Member> {
    let mut cluster = etcd_cluster(dir, count, &[]).await;
    for member in &mut cluster {
        convert(member).await;
    }
    cluster
}

/// Forwards only the connections that start with an HTTP request.
async fn proxy(listener: TcpListener, port: u16) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut start = [0];
            if client.peek(&mut start).await.is_ok() && b"GP".contains(&start[0]) {
                let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cluster_with_an_http_proxy_between_its_members_is_not_finalized() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = converted(dir.path(), 2).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer_ur_ls = vec![format!("http://{}", listener.local_addr().unwrap())];
    tokio::spawn(proxy(listener, cluster[1].peer));
    let update = pb::MemberUpdateRequest { id: id_of(&cluster[1]).await, peer_ur_ls };
    cluster[0].cluster().member_update(update).await.unwrap();
    for member in &cluster {
        retry(member, async || match finalize(member).await.unwrap_err() {
            // The message must not warn of promises, because there are none.
            status if status.message().contains("remove any HTTP proxy") && !status.message().contains("revert") => {
                Ok(())
            }
            status => Err(status),
        })
        .await;
    }
    cluster[0].put("after", "v").await;
    let status = migration(&cluster[0]).await;
    assert!(status.is_mixed && status.members.iter().all(|member| !member.has_promised), "{status:?}");
}

#[tokio::test]
async fn a_member_that_has_promised_does_not_take_a_wiped_one_as_proof_of_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = converted(dir.path(), 3).await;
    let header = status(&cluster[0]).await.unwrap().header.unwrap();
    let promise = http::Request::post("/quorate/promise").header("X-Raft-To", format!("{:x}", header.member_id));
    let promise = guards::from_member(promise, header.cluster_id, id_of(&cluster[1]).await);
    assert_eq!(guards::peer_request(&cluster[0], promise, Vec::new()).await, 200);
    cluster.iter_mut().for_each(Member::kill);
    std::fs::remove_dir_all(cluster[2].data_dir()).unwrap();
    cluster[2].start();
    cluster[2].until(|state| state.member_id != 0).await;
    cluster[0].start();
    cluster[0].until_logged("mixed cluster that is not finalized").await;
    cluster[1].start();
    cluster[0].put("after", "v").await;
    assert!(migration(&cluster[0]).await.is_mixed);
}

#[tokio::test]
async fn concurrent_requests_to_finalize_all_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = converted(dir.path(), 3).await;
    for level in futures::future::join_all(cluster.iter().map(finalize)).await {
        assert_eq!(level.unwrap(), feature::KNOWN);
    }
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn a_downgrade_that_etcd_has_enabled_is_reported_and_prevents_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    convert(&mut cluster[1]).await;
    let current = semver::Version::parse(&migration(&cluster[1]).await.cluster_version).unwrap();
    let version = format!("3.{}.0", current.minor - 1);
    let request = pb::DowngradeRequest { action: DowngradeAction::Enable.into(), version };
    let reported = retry(&cluster[1], async || {
        // etcd 3.5 may enable it and fail anyway.
        let _ = cluster[0].maintenance().downgrade(request.clone()).await;
        status(&cluster[1]).await?.downgrade_info.filter(|info| info.enabled).ok_or(Status::unavailable("not enabled"))
    });
    assert_eq!(reported.await.target_version, request.version);
    let cancel = pb::DowngradeRequest { action: DowngradeAction::Cancel.into(), ..Default::default() };
    assert!(cluster[1].maintenance().downgrade(cancel).await.unwrap_err().message().contains("that runs etcd"));
    assert!(finalize(&cluster[1]).await.unwrap_err().message().contains("downgrade"));
}

#[tokio::test]
async fn a_corrupt_alarm_fails_the_check_with_one_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = converted(dir.path(), 3).await;
    let raise = quorate_core::alarms::request(pb::AlarmType::Corrupt, id_of(&cluster[2]).await, true);
    cluster[0].maintenance().alarm(raise).await.unwrap();
    let (succeeded, output) = ctl(&cluster[..1], "migrate check");
    assert!(!succeeded && output.contains("CORRUPT alarm") && !output.contains("could not be compared"), "{output}");
}

#[tokio::test]
async fn the_check_does_not_advise_disarming_the_fence_of_a_standby() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = converted(dir.path(), 2).await;
    let raise = quorate_core::alarms::request(pb::AlarmType::Corrupt, quorate_core::standby::fence_id(1, 1), true);
    cluster[0].maintenance().alarm(raise).await.unwrap();
    let (_, output) = ctl(&cluster[..1], "migrate check");
    assert!(output.contains("do not disarm") && !output.contains("and disarm it"), "{output}");
}

#[tokio::test]
async fn no_member_promises_if_the_disk_of_an_idle_one_has_filled() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = converted(dir.path(), 2).await;
    let (mut learner, _) = add(dir.path(), "learner", &[&cluster[0], &cluster[1]], true).await;
    let disk = SmallDisk::mount(&learner.data_dir(), 200);
    learner.start();
    cluster.push(learner);
    let until_ready = async |member: &Member| {
        let check =
            async || migration(member).await.remaining.first().map_or(Ok(()), |step| Err(Status::unavailable(step)));
        retry(member, check).await;
    };
    until_ready(&cluster[0]).await;
    // The first process may still delete the files of its snapshot, which would free space again.
    cluster[2].terminate();
    cluster[2].start();
    until_ready(&cluster[0]).await;
    disk.fill(0);
    finalize(&cluster[0]).await.unwrap_err();
    let status = migration(&cluster[0]).await;
    assert!(status.members.iter().all(|member| !member.has_promised), "{status:?}");
    cluster[2].kill();
}

#[tokio::test]
async fn a_cluster_that_is_compacted_at_its_current_revision_is_finalized_after_the_advised_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = converted(dir.path(), 3).await;
    let revision = cluster[0].put("k", "v").await.header.unwrap().revision;
    cluster[0].kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    until_current(&cluster[1]).await;
    cluster[1].terminate();
    cluster[1].start();
    until_current(&cluster[1]).await;
    let remaining = migration(&cluster[0]).await.remaining;
    assert!(remaining.iter().all(|step| !step.contains("caught up")), "{remaining:?}");
    cluster[0].put("k", "v").await;
    retry(&cluster[0], async || finalize(&cluster[0]).await).await;
}

fn assert_unattached(member: &Member) {
    let (_, output) = ctl(std::slice::from_ref(member), "standby status -w json");
    assert!(output.contains(r#""unattached":true"#), "{output}");
}

#[tokio::test]
async fn a_forced_copy_of_etcds_directory_is_unattached() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 1, &[]).await;
    cluster[0].kill();
    cluster[0].start_binary(&quorate_path(), &["--force-new-cluster"]);
    until_current(&cluster[0]).await;
    assert_unattached(&cluster[0]);
}

#[tokio::test]
async fn a_standby_that_is_seeded_from_an_etcd_member_of_a_forced_copy_is_unattached() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = converted(dir.path(), 2).await;
    cluster.iter_mut().for_each(Member::kill);
    cluster[0].start_binary(&quorate_path(), &["--force-new-cluster"]);
    let revision = cluster[0].put("k", "v").await.header.unwrap().revision;
    go_back(&mut cluster[0]).await;
    let source = format!("--standby-source={}", cluster[0].client_url());
    let mut standby = Member::static_cluster(&dir.path().join("standby"), 1).remove(0).with_flag(&source);
    standby.start();
    standby.until(|state| state.revision == revision).await;
    assert_unattached(&standby);
}

#[tokio::test]
async fn a_forced_copy_of_a_mixed_cluster_is_unattached_and_takes_over_no_backups_even_after_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    convert(&mut cluster[0]).await;
    let backups = tempfile::tempdir().unwrap();
    let create = format!("backup create file://{}", backups.path().display());
    let assert_rejected = |members: &[Member]| {
        let (succeeded, output) = ctl(members, &create);
        assert!(!succeeded && output.contains("--take-over="), "{output}");
    };
    assert!(ctl(&cluster[..1], &create).0);
    cluster.iter_mut().for_each(Member::kill);
    cluster.truncate(1);
    cluster[0].start_binary(&quorate_path(), &["--force-new-cluster"]);
    until_current(&cluster[0]).await;
    let (mut joined, id) = add(dir.path(), "joined", &[&cluster[0]], true).await;
    start_etcd(&mut joined, &[]);
    promote(&cluster[0], id).await;
    convert(&mut joined).await;
    cluster.push(joined);
    cluster.chunks(1).for_each(assert_rejected);
    finalize(&cluster[0]).await.unwrap();
    assert_equal(&cluster).await;
    cluster.iter().for_each(assert_unattached);
    cluster.chunks(1).for_each(assert_rejected);
}
