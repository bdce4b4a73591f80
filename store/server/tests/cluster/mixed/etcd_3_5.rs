//! What only etcd 3.5 has: a v2 store, a fixed number of learners, and alarms that lift each other. With other releases, the tests of the
//! first two do nothing.

use super::*;

const DROP_V2: &str = "--v2-deprecation=write-only-drop-data";

#[tokio::test]
async fn two_types_of_alarms_reject_the_writes_that_etcd_rejects() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    convert(&mut cluster[1]).await;
    let (raise, disarm, nospace, corrupt) = (1, 2, 1, 2);
    let twice = [(raise, corrupt), (raise, nospace), (disarm, corrupt), (raise, corrupt), (disarm, nospace)];
    for (action, alarm) in twice.into_iter().chain([(disarm, corrupt)]) {
        cluster[0].maintenance().alarm(pb::AlarmRequest { action, member_id: 9, alarm }).await.unwrap();
        // The release decides whether these are applied.
        let _ = cluster[0].kv().put(pb::PutRequest { key: "k".into(), ..Default::default() }).await;
        let _ = cluster[0].kv().delete_range(pb::DeleteRangeRequest { key: "k".into(), ..Default::default() }).await;
    }
    assert_equal(&cluster).await;
}

#[tokio::test]
async fn flags_with_which_a_member_would_differ_are_rejected_before_and_after_its_conversion() {
    if !is_3_5() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[]).await;
    for flag in ["--enable-v2", "--max-learners=2"] {
        cluster[1].kill();
        cluster[1].start_binary(&quorate_path(), &[flag]);
        assert_eq!(cluster[1].until_exit().await, Some(1));
        assert!(cluster[1].log().contains(&format!("remove {}", flag.trim_end_matches("=2"))), "{}", cluster[1].log());
        convert(&mut cluster[1]).await;
    }
}

#[tokio::test]
async fn keys_of_the_v2_api_are_never_dropped_without_the_flag() {
    if !is_3_5() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &[&SHORT_LOG[..], &["--enable-v2"]].concat()).await;
    assert!(ctl(&cluster, "migrate check").1.contains("removing --enable-v2"));
    convert(&mut cluster[1]).await;
    assert!(ctl(&cluster, "migrate check").1.contains("remove --enable-v2"));
    let url = cluster[0].client_url() + "/v2/keys/old?value=v";
    assert!(Command::new("curl").args(["--noproxy", "*", "-fsS", "-XPUT", &url]).output().unwrap().status.success());
    for _ in 0..30 {
        cluster[1].put("k", "v").await;
    }
    assert!(migration(&cluster[1]).await.remaining[0].contains(DROP_V2));

    lead(&cluster, 0).await;
    let (mut learner, _) = add(dir.path(), "learner", &[&cluster[0], &cluster[1]], true).await;
    learner.start();
    assert_eq!(learner.until_exit().await, Some(1));
    assert!(learner.log().contains("its v2 store has keys"), "{}", learner.log());
    learner.start_binary(&quorate_path(), &[DROP_V2]);
    learner.until_logged("applied snapshot").await;

    cluster[1].terminate();
    assert!(String::from_utf8_lossy(&revert(&cluster[1], "").stderr).contains("v2 store has been written"));
    cluster[1].start_binary(&quorate_path(), &[DROP_V2]);
    until_current(&cluster[1]).await;
    assert!(!migration(&cluster[1]).await.remaining.concat().contains(DROP_V2));
}

#[tokio::test]
async fn finalizing_drops_v2_keys_only_if_every_member_has_the_flag() {
    if !is_3_5() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = etcd_cluster(dir.path(), 2, &["--enable-v2"]).await;
    convert(&mut cluster[1]).await;
    let url = cluster[0].client_url() + "/v2/keys/old?value=v";
    assert!(Command::new("curl").args(["--noproxy", "*", "-fsS", "-XPUT", &url]).output().unwrap().status.success());
    cluster[1].put("k", "v").await;
    cluster[0].terminate();
    cluster[0].start_binary(&quorate_path(), &[DROP_V2]);
    retry(&cluster[0], async || match finalize(&cluster[0]).await.unwrap_err() {
        status if status.message().contains("m2 reports: etcd's v2 store has been written") => Ok(()),
        status => Err(status),
    })
    .await;
}
