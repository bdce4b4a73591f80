//! Tests retained history across members, on a disk that fills up, and in a stored data directory.

use std::time::{Duration, Instant};

use quorate_api::admin::commit::Cause;
use quorate_api::admin::history_client::HistoryClient;
use quorate_api::admin::{
    HistoryStatusRequest, HistoryStatusResponse, KeyChange, LogRequest, PurgeRequest, PurgeStatusRequest,
};
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, SmallDisk};

use crate::disk_full::noise;
use crate::formats::unpack;

/// Long enough for the fixture.
const RETENTION: &str = "--history-retention=876000h";
const TIMEOUT: Duration = Duration::from_secs(120);

async fn until(member: &Member, holds: impl Fn(&HistoryStatusResponse) -> bool) -> HistoryStatusResponse {
    let (deadline, mut polls) = (Instant::now() + TIMEOUT, tokio::time::interval(Duration::from_millis(50)));
    loop {
        match HistoryClient::new(member.channel()).status(HistoryStatusRequest {}).await {
            Ok(status) if holds(status.get_ref()) => return status.into_inner(),
            status => assert!(polls.tick().await.into_std() < deadline, "{status:?}\n{}", member.log()),
        }
    }
}

async fn changes(member: &Member) -> Vec<KeyChange> {
    let request = LogRequest { key: "\0".into(), range_end: "\0".into(), with_values: true, ..Default::default() };
    HistoryClient::new(member.channel()).log(request).await.unwrap().into_inner().changes
}

async fn compact(member: &Member) -> i64 {
    let revision = until(member, |_| true).await.revision;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    revision
}

#[tokio::test]
async fn all_members_have_the_same_authors_and_one_that_was_down_purges_when_it_returns() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<_> =
        Member::static_cluster(dir.path(), 3).into_iter().map(|one| one.with_flag(RETENTION)).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        until(member, |status| status.records_authors).await;
        member.put("key", "value").await;
    }
    let compacted = compact(&members[0]).await;
    let all = changes(&members[0]).await;
    assert!(
        all.len() >= 3 && all.iter().all(|change| change.commit.as_ref().unwrap().address == "127.0.0.1"),
        "{all:?}"
    );
    assert_eq!([changes(&members[1]).await, changes(&members[2]).await], [all.clone(), all]);

    members[2].terminate();
    members[0].put("key", "after the election").await;
    HistoryClient::new(members[0].channel()).purge(PurgeRequest::default()).await.unwrap();
    members[2].start();
    assert_eq!(until(&members[2], |_| true).await.oldest_revision, compacted);
    members[2].maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    assert_eq!(members[2].metric("quorate_mvcc_swept_revision"), compacted as f64);
}

#[tokio::test]
async fn one_members_flag_retains_the_history_on_all() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [RETENTION, "--history-retention=0s", "--bcrypt-cost=4"];
    let mut members: Vec<_> =
        Member::static_cluster(dir.path(), 3).into_iter().zip(flags).map(|(one, flag)| one.with_flag(flag)).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        until(member, |status| status.retention_ms > 0).await;
    }
    members.remove(0).terminate();
    for member in &members {
        member.put("key", "value").await;
        compact(member).await;
        assert_eq!(until(member, |_| true).await.oldest_revision, 1);
    }
}

#[tokio::test]
async fn an_undo_asks_another_member_for_history_that_a_full_disk_has_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<_> =
        Member::static_cluster(dir.path(), 3).into_iter().map(|one| one.with_flag(RETENTION)).collect();
    let disk = SmallDisk::mount(&members[0].data_dir(), 768);
    members.iter_mut().for_each(Member::start);
    until(&members[0], |status| status.records_authors).await;
    for value in ["good", "bad"] {
        members[0].put("key", value).await;
    }
    let compacted = compact(&members[0]).await;
    disk.fill(140 << 20);
    until(&members[0], |status| status.oldest_revision == compacted).await;
    let mut undo = std::process::Command::new(quorate_testkit::binary("quoratectl"));
    let output = undo
        .args(["undo", "key", "--to=2", "--yes", "--command-timeout=60s", "--endpoints", &members[0].client_url()])
        .output()
        .unwrap();
    assert!(output.status.success() && output.stdout.starts_with(b"update  key"), "{output:?}");
}

#[tokio::test]
async fn a_purge_leaves_the_value_in_no_file_of_any_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members: Vec<_> =
        Member::static_cluster(dir.path(), 3).into_iter().map(|one| one.with_flag(RETENTION)).collect();
    // Small segments are recycled soon.
    let _disk = SmallDisk::mount(&members[0].data_dir(), 192);
    members.iter_mut().for_each(Member::start);
    until(&members[0], |status| status.records_authors).await;
    let secret = hex::encode(noise(1_000, 16));
    for number in 0..30 {
        let value = [noise(number, 1 << 20), secret.clone().into_bytes()].concat().into();
        members[0].kv().put(pb::PutRequest { key: "key".into(), value, ..Default::default() }).await.unwrap();
    }
    let files = |member: &Member| {
        let found =
            std::process::Command::new("grep").args(["-rlaF", &secret]).arg(member.data_dir()).output().unwrap();
        String::from_utf8(found.stdout).unwrap()
    };
    until(&members[2], |_| true).await;
    members[2].terminate();
    assert!(files(&members[2]).contains(".wal") && files(&members[2]).contains(".sst"));
    members[0].put("key", "rotated").await;
    compact(&members[0]).await;
    let index =
        HistoryClient::new(members[0].channel()).purge(PurgeRequest::default()).await.unwrap().into_inner().index;
    let (deadline, mut polls) = (Instant::now() + TIMEOUT, tokio::time::interval(Duration::from_millis(100)));
    for (number, member) in members.iter_mut().enumerate() {
        if number == 2 {
            member.start();
        }
        loop {
            match HistoryClient::new(member.channel()).purge_status(PurgeStatusRequest {}).await {
                Ok(status) if status.get_ref().finished_index == index => break,
                status => assert!(polls.tick().await.into_std() < deadline, "{status:?}\n{}", member.log()),
            }
        }
        assert_eq!(files(member), "");
    }
}

#[tokio::test]
async fn retained_history_is_outside_the_quota_and_gives_way_when_the_disk_runs_short() {
    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let flags = [RETENTION, "--quota-backend-bytes=33554432", "--history-retention-bytes=1000000000"];
    let mut member = flags.into_iter().fold(Member::static_cluster(dir.path(), 1).remove(0), Member::with_flag);
    let disk = SmallDisk::mount(&member.data_dir(), 768);
    member.start();
    until(&member, |status| status.records_authors).await;
    for number in 0..100 {
        let value = noise(number, MIB as usize).into();
        member.kv().put(pb::PutRequest { key: "key".into(), value, ..Default::default() }).await.unwrap();
        compact(&member).await;
    }
    member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    let before = until(&member, |status| status.retained_bytes >= 98 * MIB).await;
    assert_eq!(before.oldest_revision, 1);

    // More than a fifth of the disk stays free, but less than twice the size of the history.
    disk.fill(180 * MIB);
    let after = until(&member, |status| status.retained_bytes <= 51 * MIB && disk.free_bytes() > 200 * MIB).await;
    assert!(after.oldest_revision > 1 && member.log().contains("dropping retained history"), "{after:?}");
    member.put("key", "still writable").await;
}

/// The member compacted at revision 5, purged up to revision 3, was restarted, undid revision 4, and was killed after one more put.
#[tokio::test]
async fn a_directory_of_feature_level_9_opens_with_its_authors_and_retained_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag(RETENTION);
    unpack("level-9/data.tar.gz", &member.data_dir());
    member.start();
    let status = until(&member, |_| true).await;
    assert_eq!([status.oldest_revision, status.compact_revision, status.revision], [3, 5, 7]);
    assert_eq!(member.hash_kv(7).await.hash, 1_501_087_504);
    let changes = changes(&member).await;
    assert_eq!(changes[0].prev_kv.as_ref().unwrap().value, "2");
    let commits: Vec<_> = changes.into_iter().map(|change| change.commit.unwrap()).collect();
    let commits: Vec<_> = commits.iter().map(|commit| (commit.time_ms, commit.cause(), commit.undo_id)).collect();
    let expected = [
        (399_380, Cause::Client, 0),
        (399_425, Cause::Client, 0),
        (400_135, Cause::Undo, 0xe7b1_01d3),
        (400_189, Cause::Client, 0),
    ];
    assert_eq!(commits, expected.map(|(time, cause, undo_id)| (1_798_571_000_000 + time, cause, undo_id)));
}

/// The member had [`RETENTION`], compacted at revision 5, purged up to revision 3, and was killed after one more put.
#[tokio::test]
async fn a_directory_of_feature_level_13_keeps_its_retention_without_the_flag() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    unpack("level-13/data.tar.gz", &member.data_dir());
    member.start();
    let status = until(&member, |_| true).await;
    assert_eq!([status.oldest_revision, status.compact_revision, status.revision], [3, 5, 6]);
    assert_eq!((status.retention_ms, member.hash_kv(6).await.hash), (876_000 * 3_600_000, 1_319_951_954));
}
