//! Tests of the space quota: churn does not fill the database, and a history compaction frees space immediately.

use std::path::Path;

use quorate_api::admin;
use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_testkit::{Member, authorized};

/// The reported size of an empty database.
const BASE_BYTES: i64 = 20_480;
/// Enough for ten versions of 1 KB.
const QUOTA: &str = "--quota-backend-bytes=31000";

async fn serving(dir: &Path, flag: &str) -> Member {
    let mut member = Member::static_cluster(dir, 1).remove(0).with_flag(flag);
    member.start();
    member.put("first", "v").await;
    member
}

async fn put(member: &Member) -> Result<i64, tonic::Status> {
    let request = pb::PutRequest { key: "k".into(), value: vec![b'v'; 1_000].into(), ..Default::default() };
    member.kv().put(request).await.map(|response| response.into_inner().header.unwrap().revision)
}

async fn compact(member: &Member, revision: i64) {
    member.kv().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

async fn status(member: &Member) -> pb::StatusResponse {
    member.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner()
}

#[tokio::test]
async fn a_key_that_is_overwritten_and_compacted_indefinitely_does_not_fill_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = serving(dir.path(), QUOTA).await;
    for round in 0..200 {
        let mut revision = 0;
        for _ in 0..5 {
            revision = put(&member).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
        compact(&member, revision).await;
    }
    let churned = status(&member).await;
    assert!(churned.errors.is_empty(), "{:?}", churned.errors);
    assert!((BASE_BYTES + 5_000..BASE_BYTES + 7_500).contains(&churned.db_size), "the highest: {churned:?}");
    assert!(churned.db_size_in_use < BASE_BYTES + 1_500, "one version is left: {churned:?}");

    member.kill();
    member.start();
    member.put("again", "v").await;
    assert_eq!(status(&member).await.db_size, churned.db_size, "after a restart");
    member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    let defragmented = status(&member).await;
    assert_eq!(defragmented.db_size, defragmented.db_size_in_use);

    member.kill();
    member.start();
    member.put("again", "v").await;
    let restarted = status(&member).await;
    assert_eq!(restarted.db_size, restarted.db_size_in_use, "the defragmentation is remembered");
}

/// Asserts that repeated writes are rejected without growing the log.
async fn is_rejected_without_a_trace_in_the_log(member: &Member) {
    let before = status(member).await;
    for _ in 0..50 {
        let rejected = put(member).await.expect_err("the alarm is still raised");
        assert_eq!(rejected.message(), "etcdserver: mvcc: database space exceeded");
    }
    let after = status(member).await;
    // The member may have proposed something itself.
    assert!(after.raft_index < before.raft_index + 25, "from {} to {}", before.raft_index, after.raft_index);
}

#[tokio::test]
async fn writes_rejected_by_the_alarm_do_not_grow_the_log_and_deletes_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let member = serving(dir.path(), QUOTA).await;
    while put(&member).await.is_ok() {}
    let full = status(&member).await;
    is_rejected_without_a_trace_in_the_log(&member).await;
    compact(&member, full.header.unwrap().revision).await;
    let compacted = status(&member).await;
    assert!(compacted.db_size_in_use + 5_000 < full.db_size_in_use, "there is room again: {compacted:?}");
    is_rejected_without_a_trace_in_the_log(&member).await;
    let delete = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(member.kv().delete_range(delete).await.unwrap().into_inner().deleted, 1);
}

#[tokio::test]
async fn a_full_database_takes_writes_again_when_it_is_compacted_and_its_alarm_disarmed() {
    let dir = tempfile::tempdir().unwrap();
    let member = serving(dir.path(), QUOTA).await;
    let (mut revision, rejected) = loop {
        if let Err(rejected) = put(&member).await {
            break (status(&member).await.header.unwrap().revision, rejected);
        }
    };
    assert_eq!(rejected.message(), "etcdserver: mvcc: database space exceeded");
    assert!(status(&member).await.errors.iter().any(|error| error.contains("NOSPACE")));
    for again in [false, true] {
        compact(&member, revision).await;
        assert!(put(&member).await.is_err(), "the alarm is still raised");
        let member_id = status(&member).await.header.unwrap().member_id;
        let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
        member.maintenance().alarm(pb::AlarmRequest { action, member_id, alarm }).await.unwrap();
        revision = put(&member).await.unwrap_or_else(|error| panic!("again {again}: {error}"));
        if !again {
            while put(&member).await.is_ok() {
                revision += 1;
            }
        }
    }
}

/// As in etcd, so that no alert mistakes the size for exceeding a quota of zero.
#[tokio::test]
async fn a_member_without_a_quota_reports_a_negative_quota() {
    let dir = tempfile::tempdir().unwrap();
    let member = serving(dir.path(), "--quota-backend-bytes=-1").await;
    assert_eq!(status(&member).await.db_size_quota, -1);
    assert!(member.get("/metrics").1.contains("\netcd_server_quota_backend_bytes -1\n"));
}

/// A client may reach a member that has not applied the change yet.
#[tokio::test]
async fn after_a_compaction_and_disarming_the_alarm_every_member_accepts_writes_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let members = Member::static_cluster(dir.path(), 3).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag(QUOTA)).collect();
    members.iter_mut().for_each(Member::start);
    for member in &members {
        member.put("first", "v").await;
    }
    let member_id = status(&members[0]).await.header.unwrap().member_id;
    for round in 0..5 {
        while put(&members[0]).await.is_ok() {}
        let revision = status(&members[0]).await.header.unwrap().revision;
        compact(&members[0], revision).await;
        let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
        members[0].maintenance().alarm(pb::AlarmRequest { action, member_id, alarm }).await.unwrap();
        for other in &members[1..] {
            put(other).await.unwrap_or_else(|error| panic!("round {round}, {}: {error}", other.name));
        }
    }
}

#[tokio::test]
async fn the_operator_compacts_disarms_the_alarm_and_sees_the_defragmentation_finish() {
    let dir = tempfile::tempdir().unwrap();
    let member = serving(dir.path(), QUOTA).await;
    while put(&member).await.is_ok() {}
    let full = member.until(|state| !state.alarms.is_empty()).await;
    assert_eq!(full.defragmentation, Some(admin::Defragmentation::default()));
    let mut operator = member.admin();
    for again in [false, true] {
        let request = authorized(admin::CompactRequest { revision: full.revision });
        operator.compact(request).await.unwrap_or_else(|error| panic!("again {again}: {error}"));
    }
    let ahead = authorized(admin::CompactRequest { revision: full.revision + 1 });
    assert!(operator.compact(ahead).await.is_err(), "a revision that does not exist yet");
    assert!(put(&member).await.is_err(), "the alarm is still raised");
    operator.disarm(authorized(admin::DisarmRequest { member_id: full.member_id })).await.unwrap();
    put(&member).await.unwrap();

    operator.defragment(authorized(admin::DefragmentRequest {})).await.unwrap();
    let has_ended = |state: &admin::MemberStateResponse| {
        state.defragmentation.as_ref().is_some_and(|one| !one.running && one.last.is_some())
    };
    let state = member.until(has_ended).await;
    assert_eq!(state.defragmentation.unwrap().last.unwrap().failure, "");
    assert_eq!(state.db_size_bytes, state.db_size_in_use_bytes);
}

#[tokio::test]
async fn compactions_have_a_lower_priority_than_serving_clients_but_are_not_starved() {
    let dir = tempfile::tempdir().unwrap();
    let member = serving(dir.path(), QUOTA).await;
    let (serves, compacts) = (member.nice_of_threads("storage"), member.nice_of_threads("rocksdb:low"));
    assert_eq!(serves.len(), 1);
    assert!(!compacts.is_empty(), "no thread compacts");
    assert!(compacts.iter().all(|nice| *nice == (serves[0] + 5).min(19)), "{compacts:?} beside {serves:?}");
}
