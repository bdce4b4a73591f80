//! Tests of a member whose data diverges from the cluster's: it is detected by comparing hashes, identified,
//! quarantined, and rebuilt from the other members with one call. Self-repair is off here.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;
use prost::Message;
use quorate::storage::rocksdb::{Backend, Options};
use quorate_api::admin::recovery_client::RecoveryClient;
use quorate_api::admin::{RebuildRequest, RebuildResponse};
use quorate_api::etcdserverpb::watch_client::WatchClient;
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_api::mvccpb::KeyValue;
use quorate_core::backend::{Family, View, WriteBatch};
use quorate_core::integrity::{CLUSTER_WIDE_ALARM_ID, INTERVAL};
use quorate_testkit::{Member, SmallDisk};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tonic::Code;

use crate::alarms::until_raised;
use crate::self_repair::files::{Fault, Kind};
use crate::{admission, leadership, users};

const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// etcd's error while writes are blocked, or it is unknown whose data is correct.
const CORRUPT: &str = "etcdserver: corrupt cluster";
/// The error from a member whose own data is corrupt. Unlike etcd's error, it makes Go clients read from another
/// member.
const NOT_SERVED: &str = "etcdserver: this member's data is corrupt and is not served; use another endpoint";
const NO_REPAIR: &str = "--self-repair=false";

/// Three members that run with this flag.
fn three(dir: &Path, flag: &str) -> Vec<Member> {
    let members = Member::static_cluster(dir, 3).into_iter();
    let mut members: Vec<Member> = members.map(|member| member.with_flag(NO_REPAIR).with_flag(flag)).collect();
    members.iter_mut().for_each(Member::start);
    members
}

pub async fn until_corrupt(member: &Member, wanted: &[u64]) {
    until_raised(member, AlarmType::Corrupt, wanted).await;
}

pub async fn value(member: &Member, key: &str) -> Result<Vec<u8>, tonic::Status> {
    let request = pb::RangeRequest { key: key.to_owned().into(), serializable: true, ..Default::default() };
    let kvs = member.kv().range(request).await?.into_inner().kvs;
    Ok(kvs.first().map(|kv| kv.value.to_vec()).unwrap_or_default())
}

pub async fn rebuild(member: &Member) -> Result<RebuildResponse, tonic::Status> {
    rebuild_with("", member).await
}

/// Like `rebuild`, with an auth token.
async fn rebuild_with(token: &str, member: &Member) -> Result<RebuildResponse, tonic::Status> {
    let address = format!("http://127.0.0.1:{}", member.client);
    let mut recovery = RecoveryClient::connect(address).await.unwrap();
    Ok(recovery.rebuild(users::with(token, RebuildRequest {})).await?.into_inner())
}

/// Changes one key's value while keeping RocksDB's checksums valid, and changes the rolling hash as applying that value
/// would have.
pub fn corrupt_value(member: &Member, key: &str) {
    corrupt_row(member, key);
    corrupt_hash(member);
}

fn open_first_database(member: &Member) -> Backend {
    Backend::open(&member.member_dir().join("db/0000000000000001"), Options::default()).unwrap()
}

/// Only the checksum in `log` reveals this change.
pub fn corrupt_row(member: &Member, key: &str) {
    let backend = open_first_database(member);
    let view = backend.live();
    let mut batch = WriteBatch::default();
    let mut cursor = view.cursor(Family::Values, &[1], None).unwrap();
    while let Some(row) = cursor.next().unwrap() {
        let kv = KeyValue::decode(row.value).unwrap();
        if kv.key == key.as_bytes() {
            let corrupt = KeyValue { value: "damaged".into(), ..kv };
            batch.put(Family::Values, row.key.to_vec(), corrupt.encode_to_vec());
        }
    }
    backend.write(&batch).unwrap();
    backend.flush().unwrap();
}

/// Only a comparison with other members reveals this change.
pub fn corrupt_hash(member: &Member) {
    let (backend, mut batch) = (open_first_database(member), WriteBatch::default());
    let mut chain = backend.live().get(Family::Meta, b"integrity").unwrap().unwrap().to_vec();
    // The last byte of the newest kept hash, if there is one, and one of the rolling hash.
    *chain.last_mut().unwrap() ^= 2;
    chain[24] ^= 1;
    batch.put(Family::Meta, &b"integrity"[..], chain);
    backend.write(&batch).unwrap();
    backend.flush().unwrap();
}

/// Writes the key "key" and enough other keys for a hash to be kept. Returns the last revision.
pub async fn put_an_interval(member: &Member) -> i64 {
    let mut revision = member.put("key", "sound").await.header.unwrap().revision;
    let kv = member.kv();
    while revision <= INTERVAL {
        let put = |i| {
            let mut kv = kv.clone();
            let request = pb::PutRequest { key: format!("k{i}").into(), value: "v".into(), ..Default::default() };
            async move { kv.put(request).await.unwrap().into_inner().header.unwrap().revision }
        };
        let revisions = futures::future::join_all((0..50).map(put)).await;
        revision = revisions.into_iter().max().unwrap();
    }
    revision
}

#[tokio::test]
async fn a_diverged_member_is_identified_quarantined_and_rebuilt_by_one_call() {
    let dir = tempfile::tempdir().unwrap();
    // The scrub would find it too.
    let mut members = three(dir.path(), "--scrub-interval=0");
    let revision = put_an_interval(&members[0]).await;
    let mut kv = members[0].kv();
    let id = members[2].until(|state| state.revision >= revision).await.member_id;
    assert_eq!(members[2].terminate(), Some(0), "{}", members[2].log());
    corrupt_value(&members[2], "key");
    members[2].start();

    until_corrupt(&members[0], &[id]).await;
    until_corrupt(&members[2], &[id]).await;
    let leader = members.iter().find(|member| member.log().contains("a member's data differs"));
    assert!(leader.is_some_and(|leader| leader.log().contains(&format!("{id:x}"))), "nobody named it");
    let error = value(&members[2], "key").await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, NOT_SERVED));
    assert_eq!(value(&members[1], "key").await.unwrap(), b"sound", "the others still serve reads");
    let error = kv.put(pb::PutRequest { key: "more".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::DataLoss, CORRUPT), "writes wait, as with etcd");
    let (status, body) = members[2].get("/readyz");
    assert_eq!(status, 503);
    assert!(body.contains("[-]data_corruption failed: alarm activated: CORRUPT"), "{body}");

    let rebuilt = rebuild(&members[2]).await.unwrap();
    assert_eq!((rebuilt.member_id, rebuilt.revision), (id, revision));
    until_corrupt(&members[0], &[]).await;
    until_corrupt(&members[2], &[]).await;
    assert_eq!(value(&members[2], "key").await.unwrap(), b"sound", "{}", members[2].log());
    let revision = members[2].put("after", "v").await.header.unwrap().revision;
    let mut hashes = Vec::new();
    for member in &members {
        member.until(|state| state.revision >= revision).await;
        hashes.push(member.hash_kv(revision).await.hash);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    // It is the same member, and starts on what was installed.
    members[2].kill();
    members[2].start();
    assert_eq!(members[2].until(|state| state.revision >= revision).await.member_id, id);
}

#[tokio::test]
async fn a_corrupt_learner_is_rebuilt_like_a_voter() {
    let dir = tempfile::tempdir().unwrap();
    let [mut voter, mut learner] =
        ["main-0", "main-1"].map(|name| Member::awaiting(dir.path(), name).with_flag(NO_REPAIR));
    voter.start();
    learner.start();
    admission::bootstrap(&voter).await;
    let id = admission::add_learner(&voter, &learner).await;
    let revision = put_an_interval(&voter).await;
    learner.until(|state| state.revision >= revision).await;
    assert_eq!(learner.terminate(), Some(0), "{}", learner.log());
    corrupt_value(&learner, "key");
    learner.start();
    until_corrupt(&voter, &[id]).await;
    learner.until(|state| !state.alarms.is_empty()).await;

    assert_eq!(rebuild(&learner).await.unwrap().member_id, id);
    until_corrupt(&voter, &[]).await;
    assert_eq!(value(&learner, "key").await.unwrap(), b"sound");
    voter.put("after", "v").await;
}

#[tokio::test]
async fn a_rebuild_without_space_for_the_snapshot_reports_that_and_continues_once_there_is_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disk = SmallDisk::mount(&members[2].data_dir(), 640);
    members.iter_mut().for_each(Member::start);
    members[0].put("key", "v").await;
    let id = leadership::lead(&members, 0).await[2];
    // Enough for the WAL, but less than the margin that a snapshot must leave.
    disk.fill(60 << 20);
    let action = pb::alarm_request::AlarmAction::Activate.into();
    let alarm = pb::AlarmRequest { action, member_id: id, alarm: AlarmType::Corrupt.into() };
    members[0].maintenance().alarm(alarm).await.unwrap();
    until_corrupt(&members[2], &[id]).await;

    let error = tokio::time::timeout(TIMEOUT, rebuild(&members[2])).await.expect("the call returns").unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().contains("waiting for space") && error.message().contains("expand the volume"), "{error}");
    members[2].until(|state| state.snapshot_rejection.contains("needs 65 MiB")).await;
    disk.free();
    until_corrupt(&members[0], &[]).await;
    members[0].put("after", "v").await;
}

/// Three members, of which the second is corrupt and the third is down. Also returns the ID of the second.
async fn without_a_majority(dir: &Path) -> (Vec<Member>, u64) {
    let mut members = three(dir, "--scrub-interval=0");
    let revision = put_an_interval(&members[0]).await;
    let diverged = members[1].until(|state| state.revision >= revision).await.member_id;
    members[2].until(|state| state.revision >= revision).await;
    // With two voters left the first two are the quorum.
    for stopped in [2, 1] {
        assert_eq!(members[stopped].terminate(), Some(0), "{}", members[stopped].log());
    }
    corrupt_value(&members[1], "key");
    members[1].start();

    for member in &members[..2] {
        until_corrupt(member, &[CLUSTER_WIDE_ALARM_ID]).await;
        let error = value(member, "key").await.unwrap_err();
        assert_eq!((error.code(), error.message()), (Code::DataLoss, CORRUPT), "either may be the wrong one");
    }
    (members, diverged)
}

#[tokio::test]
async fn rebuilding_one_of_two_diverged_members_keeps_the_other_copy_even_if_it_leads() {
    for leader in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let (members, _) = without_a_majority(dir.path()).await;
        leadership::lead(&members[..2], leader).await;
        rebuild(&members[1]).await.unwrap();
        for member in &members[..2] {
            until_corrupt(member, &[]).await;
            assert_eq!(value(member, "key").await.unwrap(), b"sound", "{}", member.log());
        }
    }
}

#[tokio::test]
async fn two_diverged_members_serve_nothing_until_the_third_decides() {
    let dir = tempfile::tempdir().unwrap();
    let (mut members, diverged) = without_a_majority(dir.path()).await;
    members[2].start();
    until_corrupt(&members[0], &[diverged]).await;
    until_corrupt(&members[2], &[diverged]).await;
    assert_eq!(value(&members[0], "key").await.unwrap(), b"sound", "{}", members[0].log());
    assert_eq!(value(&members[2], "key").await.unwrap(), b"sound", "{}", members[2].log());

    assert_eq!(rebuild(&members[1]).await.unwrap().member_id, diverged);
    until_corrupt(&members[1], &[]).await;
    assert_eq!(value(&members[1], "key").await.unwrap(), b"sound");
    members[1].put("after", "v").await;
}

/// 200 keys whose values do not compress, so that most of the files are values; returns the last revision.
async fn put_noise(member: &Member) -> i64 {
    let mut revision = 0;
    for i in 0..200_u32 {
        let noise =
            (0..64_u32).map(|word| format!("{:08x}", (i * 64 + word).wrapping_mul(2_654_435_761))).collect::<String>();
        revision = member.put(&format!("k{i:03}"), &noise).await.header.unwrap().revision;
    }
    revision
}

#[tokio::test]
async fn a_bit_that_flips_in_a_file_is_found_by_the_scrub_and_nothing_is_served_until_the_member_is_rebuilt() {
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path(), "--scrub-interval=200ms");
    let revision = put_noise(&members[0]).await;
    let id = members[2].until(|state| state.revision >= revision).await.member_id;
    members[2].maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    let mut watch = WatchClient::connect(format!("http://127.0.0.1:{}", members[2].client)).await.unwrap();
    let requests = || {
        let create = pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        futures::stream::iter([create]).chain(futures::stream::pending())
    };
    let mut responses = watch.watch(requests()).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().is_some_and(|response| response.created));

    // It is queried below and may lag, because the other two form a quorum.
    members[1].until(|state| state.revision >= revision).await;
    Fault::FlipBit.strike(&members[2], Kind::Table);
    let ended = responses.message().await.unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Unavailable, CORRUPT), "clients continue at another member");
    let error = watch.watch(requests()).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, CORRUPT), "also for new streams");
    until_corrupt(&members[0], &[id]).await;
    let error = value(&members[2], "k000").await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unavailable, NOT_SERVED));
    let log = members[2].log();
    assert!(log.contains("rebuild it from the others: quoratectl member rebuild") && log.contains("checksum"), "{log}");
    assert_eq!(value(&members[1], "k000").await.unwrap().len(), 512, "the others still serve reads");

    let rebuilt = rebuild(&members[2]).await.unwrap();
    assert_eq!((rebuilt.member_id, rebuilt.revision), (id, revision));
    until_corrupt(&members[2], &[]).await;
    let hash = members[2].hash_kv(revision).await.hash;
    assert_eq!((hash, value(&members[2], "k199").await.unwrap().len()), (members[1].hash_kv(revision).await.hash, 512));
    members[2].put("after", "v").await;
}

/// A transaction that reads all noise keys when the member that received it applies it, and then puts a key.
fn read_all_and_put() -> pb::TxnRequest {
    let range = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let put = pb::PutRequest { key: "after".into(), value: "v".into(), ..Default::default() };
    let operations = [pb::request_op::Request::RequestRange(range), pb::request_op::Request::RequestPut(put)];
    let success = operations.map(|request| pb::RequestOp { request: Some(request) }).to_vec();
    pb::TxnRequest { success, ..Default::default() }
}

/// Waits until a member has hit corruption while applying an entry.
async fn until_halted(member: &Member) {
    let deadline = Instant::now() + TIMEOUT;
    while !member.log().contains("no further entries are applied until this member is rebuilt") {
        assert!(Instant::now() < deadline, "{}", member.log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn a_member_that_hits_corruption_while_applying_keeps_running_and_is_rebuilt_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = three(dir.path(), "--scrub-interval=0");
    let revision = put_noise(&members[0]).await;
    let id = members[2].until(|state| state.revision >= revision).await.member_id;
    members[2].maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    assert_eq!(members[2].terminate(), Some(0), "{}", members[2].log());
    Fault::FlipBit.strike(&members[2], Kind::Table);
    members[2].start();
    members[2].until(|state| state.revision >= revision).await;

    let mut kv = members[2].kv();
    let asked = tokio::spawn(async move { kv.txn(read_all_and_put()).await });
    until_corrupt(&members[0], &[id]).await;
    members[1].until(|state| state.revision > revision).await;
    assert_eq!(value(&members[1], "after").await.unwrap(), b"v", "it was committed, and the others applied it");
    for again in [false, true] {
        if again {
            members[2].kill();
            members[2].start();
        }
        let deadline = Instant::now() + TIMEOUT;
        while !value(&members[2], "after").await.is_err_and(|rejected| rejected.message() == NOT_SERVED) {
            assert!(Instant::now() < deadline, "{}", members[2].log());
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        // The member rejects requests before it logs.
        until_halted(&members[2]).await;
    }
    asked.abort();

    let rebuilt = rebuild(&members[2]).await.unwrap();
    assert_eq!((rebuilt.member_id, rebuilt.revision), (id, revision + 1));
    until_corrupt(&members[2], &[]).await;
    assert_eq!(value(&members[2], "after").await.unwrap(), b"v");
    let hash = members[2].hash_kv(revision + 1).await.hash;
    assert_eq!(hash, members[1].hash_kv(revision + 1).await.hash);
    members[2].put("more", "v").await;
}

/// Such a member no longer applies token assignments.
#[tokio::test]
async fn a_halted_member_lets_root_log_in_to_rebuild_it() {
    let dir = tempfile::tempdir().unwrap();
    let with_flags =
        |member: Member| member.with_flag(NO_REPAIR).with_flag("--scrub-interval=0").with_flag("--bcrypt-cost=4");
    let mut members: Vec<Member> = Member::static_cluster(dir.path(), 3).into_iter().map(with_flags).collect();
    members.iter_mut().for_each(Member::start);
    let revision = put_noise(&members[0]).await;
    members[2].until(|state| state.revision >= revision).await;
    members[2].maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    users::make_users(&members[2]).await;
    assert_eq!(members[2].terminate(), Some(0), "{}", members[2].log());
    Fault::FlipBit.strike(&members[2], Kind::Table);
    members[2].start();
    members[2].until(|state| state.revision >= revision && state.leader_id != 0).await;
    let root = users::log_in(&members[0], "root").await;
    let (mut kv, request) = (members[2].kv(), users::with(&root, read_all_and_put()));
    let asked = tokio::spawn(async move { kv.txn(request).await });
    until_halted(&members[2]).await;
    asked.abort();

    assert_eq!(rebuild(&members[2]).await.unwrap_err().message(), users::NOBODY);
    let request = pb::AuthenticateRequest { name: "u".to_owned(), password: "u".to_owned() };
    let error = users::auth(&members[2]).authenticate(request).await.unwrap_err();
    assert_eq!(error.message(), users::DENIED);
    let repairer = users::log_in(&members[2], "root").await;
    for member in &members {
        let asked = users::with(&repairer, pb::StatusRequest {});
        let error = member.maintenance().status(asked).await.unwrap_err();
        assert_eq!(error.message(), users::UNKNOWN, "it is good for nothing else");
    }
    assert_eq!(rebuild_with(&repairer, &members[2]).await.unwrap().revision, revision + 1);
    let root = users::log_in(&members[2], "root").await;
    let deadline = Instant::now() + TIMEOUT;
    while !users::denials(&members[2], &root, "after").await.is_empty() {
        assert!(Instant::now() < deadline, "{}", members[2].log());
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[tokio::test]
async fn a_snapshot_stream_fails_if_the_data_is_replaced_during_it() {
    /// 1 MiB each: more than is buffered for a client that does not read.
    const VALUES: usize = 8;
    let dir = tempfile::tempdir().unwrap();
    let members = three(dir.path(), "--scrub-interval=0");
    let mut revision = 0;
    for i in 0..VALUES {
        revision = members[0].put(&format!("k{i}"), &"v".repeat(1 << 20)).await.header.unwrap().revision;
    }
    members[2].until(|state| state.revision >= revision).await;
    let mut pieces = members[2].maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    assert!(pieces.message().await.unwrap().is_some());
    // Rebuild as if its data had been found corrupt. Afterwards the member is healthy again.
    rebuild(&members[2]).await.unwrap();
    let rejected = loop {
        match pieces.message().await {
            Ok(piece) => assert!(piece.is_some(), "it came to its end"),
            Err(rejected) => break rejected,
        }
    };
    assert!(rejected.code() == Code::Unavailable && rejected.message().contains("was replaced"), "{rejected}");
    members[2].maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap();
}

#[tokio::test]
async fn a_rebuild_takes_one_snapshot_sends_clients_to_others_and_ends_when_the_member_serves() {
    /// This error makes etcd's clients retry even a write on the next member.
    const ASK_ANOTHER: &str = "there is no connection available";
    /// The error for a write that was in flight when the rebuild started.
    const UNKNOWN: &str = "etcdserver: request timed out, possibly due to connection lost";
    let dir = tempfile::tempdir().unwrap();
    // The snapshot takes six seconds, during which the member receives requests.
    let members = three(dir.path(), "--catch-up-bytes-per-second=524288");
    members[0].put("first", "v").await;
    let mut noise = ChaCha8Rng::seed_from_u64(1);
    let mut revision = 0;
    for i in 0..3 {
        let mut value = vec![0; 1 << 20];
        noise.fill_bytes(&mut value);
        let request = pb::PutRequest { key: format!("k{i}").into(), value: value.into(), ..Default::default() };
        revision = members[0].kv().put(request).await.unwrap().into_inner().header.unwrap().revision;
    }
    let id = members[2].until(|state| state.revision >= revision).await.member_id;

    let mut kv = members[2].kv();
    let read = || pb::RangeRequest { key: "first".into(), ..Default::default() };
    let sent_away = async {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            assert!(Instant::now() < deadline, "{}", members[2].log());
            let write = pb::PutRequest { key: "meanwhile".into(), ..Default::default() };
            match kv.put(write).await {
                Err(rejected) if rejected.message() == ASK_ANOTHER => break,
                Err(rejected) => assert_eq!(rejected.message(), UNKNOWN),
                Ok(_) => {}
            }
        }
        let rejected = kv.range(read()).await.unwrap_err();
        // An alarm raised from now on about the old data is not in the snapshot.
        while !members.iter().any(|member| member.log().contains("built a snapshot")) {
            assert!(Instant::now() < deadline, "{}", members[2].log());
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        let action = pb::alarm_request::AlarmAction::Activate.into();
        let alarm = pb::AlarmRequest { action, member_id: id, alarm: AlarmType::Corrupt.into() };
        members[0].maintenance().alarm(alarm).await.unwrap();
        rejected
    };
    let (rebuilt, rejected) = tokio::join!(rebuild(&members[2]), sent_away);
    assert_eq!((rejected.code(), rejected.message()), (Code::Unavailable, ASK_ANOTHER));
    assert!(rebuilt.unwrap().revision >= revision);
    assert_eq!(members[2].kv().range(read()).await.unwrap().into_inner().count, 1, "it serves at once");
    assert_eq!(members[2].log().matches("applying snapshot").count(), 1, "{}", members[2].log());
}

#[tokio::test]
async fn the_only_voter_cannot_be_rebuilt_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("key", "v").await;
    let error = rebuild(&member).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().contains("only voter") && error.message().contains("backup"), "{error}");
}

#[tokio::test]
async fn a_single_member_reports_its_corruption_although_it_cannot_apply_the_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag("--scrub-interval=0");
    member.start();
    put_noise(&member).await;
    member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    assert_eq!(member.terminate(), Some(0), "{}", member.log());
    Fault::FlipBit.strike(&member, Kind::Table);
    member.start();
    let id = member.until(|state| state.leader_id != 0).await.member_id;

    let mut kv = member.kv();
    let asked = tokio::spawn(async move { kv.txn(read_all_and_put()).await });
    until_halted(&member).await;
    let alarm = format!("etcd_debugging_server_alarms{{alarm_type=\"CORRUPT\",server_id=\"{id:x}\"}} 1");
    let (_, page) = member.get("/metrics");
    assert!(page.lines().any(|line| line == alarm), "{alarm} is not in\n{page}");
    asked.abort();
}
