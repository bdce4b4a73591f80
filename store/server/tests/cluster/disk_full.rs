//! Tests of members whose disk fills up under load: what they reject, what they still serve, and that they resume
//! automatically, with all acknowledged writes, once there is free space.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount};
use quorate_api::admin::Phase;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{self as pb, AlarmType};
use quorate_testkit::{Member, SmallDisk};
use tonic::Code;
use tonic::transport::Channel;

use crate::alarms::{raised, until_raised};
use crate::leadership::lead;
use crate::readiness::{ends_clients, watch};

/// Enough for the WAL segments on such a disk (4 and 8 MiB), and for the database.
const DISK_MEBIBYTES: u64 = 224;
const TIMEOUT: Duration = Duration::from_secs(180);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Puts numbered values until one is refused for lack of space; returns how many were acknowledged.
async fn put_until_rejected(member: &Member, prefix: &str) -> usize {
    put_until_rejected_over(member.kv(), member, prefix).await
}

async fn put_until_rejected_over(mut kv: KvClient<Channel>, member: &Member, prefix: &str) -> usize {
    let deadline = Instant::now() + TIMEOUT;
    for i in 0.. {
        let key = format!("{prefix}{i:06}");
        let request = pb::PutRequest { key: key.into(), value: vec![b'x'; 32 << 10].into(), ..Default::default() };
        match kv.put(request).await {
            Ok(_) => assert!(Instant::now() < deadline, "nothing was refused in time\n{}", member.log()),
            Err(status) => {
                assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, NO_SPACE), "{}", member.log());
                return i;
            }
        }
    }
    unreachable!("the loop ends by itself")
}

/// Bytes that cannot be compressed.
pub fn noise(seed: usize, bytes: usize) -> Vec<u8> {
    let mut state = seed as u64 + 1;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..bytes).map(next).collect()
}

pub const LEFT_BEHIND: &str = "the other members have free space and continue without this member";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
/// This makes etcd's client for Go send a write to the next endpoint, too.
const ASK_ANOTHER: (Code, &str) = (Code::Unavailable, "there is no connection available");

async fn until_alarms(member: &Member, wanted: &[u64]) {
    until_raised(member, AlarmType::Nospace, wanted).await;
}

async fn count(member: &Member, prefix: &str, serializable: bool) -> Result<usize, tonic::Status> {
    let mut end = prefix.as_bytes().to_vec();
    *end.last_mut().unwrap() += 1;
    let request = pb::RangeRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        count_only: true,
        serializable,
        ..Default::default()
    };
    Ok(usize::try_from(member.kv().range(request).await?.into_inner().count).unwrap())
}

#[tokio::test]
async fn a_single_member_rejects_writes_while_its_disk_is_full_and_resumes_automatically() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    member.put("first", "v").await;
    let id = member.until(|_| true).await.member_id;
    until_spares(&member).await;
    disk.fill(1 << 20);
    let acknowledged = put_until_rejected(&member, "full-").await;
    assert!(acknowledged > 10, "only {acknowledged} puts were taken by the segments that are preallocated");

    until_alarms(&member, &[id]).await;
    assert_eq!(member.get("/readyz").0, 200, "it still serves reads");
    let (status, body) = member.get("/readyz/disk_space");
    assert_eq!(status, 503, "{body}");
    assert!(body.contains("[-]disk_space failed: no space for another WAL segment"), "{body}");
    assert!(member.get("/metrics").1.contains("\nquorate_disk_full 1"), "no metric says it");
    assert!(member.log().contains("the disk is full"), "{}", member.log());
    // Reads and requests that free space still work.
    assert_eq!(count(&member, "full-", true).await.unwrap(), acknowledged);
    assert_eq!(count(&member, "full-", false).await.unwrap(), acknowledged);
    let delete = pb::DeleteRangeRequest { key: "first".into(), ..Default::default() };
    assert_eq!(member.kv().delete_range(delete).await.unwrap().into_inner().deleted, 1);

    disk.free();
    until_alarms(&member, &[]).await;
    member.put("after", "v").await;
    let (status, body) = member.get("/readyz");
    assert_eq!((status, body.as_str()), (200, "ok\n"));
    assert_eq!(count(&member, "full-", false).await.unwrap(), acknowledged);
    member.kill();
    member.start();
    member.put("restarted", "v").await;
    assert_eq!(count(&member, "full-", false).await.unwrap(), acknowledged, "{}", member.log());
}

#[tokio::test]
async fn a_member_out_of_file_descriptors_rejects_writes_as_on_a_full_disk_and_resumes_automatically() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("first", "v").await;
    // The member cannot accept new connections either.
    let (mut kv, first) = (member.kv(), pb::RangeRequest { key: "first".into(), ..Default::default() });
    kv.range(first.clone()).await.unwrap();
    member.limit_open_files(3);
    let acknowledged = put_until_rejected_over(kv.clone(), &member, "full-").await;
    until_log(&member, 0, "no space for another WAL segment").await;
    // The database is flushed to make room for the log, and needs files for that.
    until_log(&member, 0, "Waiting after background flush error").await;
    assert!(member.log().contains("raise the limit of open files"), "{}", member.log());
    assert_eq!(kv.range(first).await.unwrap().into_inner().count, 1, "reads continue");

    member.limit_open_files(1024);
    until_alarms(&member, &[]).await;
    member.put("after", "v").await;
    assert_eq!(count(&member, "full-", false).await.unwrap(), acknowledged);
}

#[tokio::test]
async fn a_log_on_a_small_volume_leaves_space_for_the_database() {
    const PUTS: usize = 88;
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let _disk = SmallDisk::mount(&member.data_dir(), 200);
    member.start();
    member.put("first", "v").await;
    let mut kv = member.kv();
    for i in 0..PUTS {
        let (key, value) = (format!("key-{}", i % 16), noise(i, 512 << 10));
        let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        kv.put(request).await.unwrap_or_else(|status| panic!("put {i}: {status}\n{}", member.log()));
    }
    assert_eq!(member.get("/readyz/disk_space").0, 200, "{}", member.log());
}

#[tokio::test]
async fn a_member_starts_on_a_full_disk_with_its_spare_segments_and_accepts_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    member.put("first", "v").await;
    until_spares(&member).await;
    member.kill();
    disk.fill(0);
    member.start();
    let id = member.until(|state| !state.disk_full.is_empty()).await.member_id;
    member.listens().await;
    until_alarms(&member, &[id]).await;
    assert_eq!([member.get("/livez").0, member.get("/metrics").0, member.get("/readyz/disk_space").0], [200, 200, 503]);
    assert_eq!(count(&member, "first", true).await.unwrap(), 1);
    let status = member.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(status.errors.iter().any(|error| error.starts_with("the disk is full: ")), "{:?}", status.errors);
    let delete = pb::DeleteRangeRequest { key: "first".into(), ..Default::default() };
    assert_eq!(member.kv().delete_range(delete).await.unwrap().into_inner().deleted, 1);
    disk.free();
    until_alarms(&member, &[]).await;
    member.put("after", "v").await;
}

/// Waits until the WAL has its two spare files. A member creates them while it is already serving, and they take space.
async fn until_spares(member: &Member) {
    let deadline = Instant::now() + TIMEOUT;
    while spares(member).iter().filter(|path| path.extension().is_some_and(|end| end == "tmp")).count() < 2 {
        assert!(Instant::now() < deadline, "{:?}", spares(member));
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// The spare files of the log.
fn spares(member: &Member) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(member.member_dir().join("wal")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.file_name().unwrap().to_string_lossy().starts_with("spare-")).collect()
}

#[tokio::test]
async fn a_member_exits_even_if_its_directory_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    member.start();
    member.put("first", "v").await;
    std::fs::rename(member.data_dir(), dir.path().join("elsewhere")).unwrap();
    member.request_stop();
    assert!(member.until_exit().await.is_some(), "{}", member.log());
    assert!(!member.log().contains("shutdown timed out"), "{}", member.log());
}

#[tokio::test]
async fn a_second_signal_makes_a_member_exit_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 0).await;
    // This makes the shutdown wait for the leadership transfer.
    members[1..].iter().for_each(Member::pause);
    members[0].request_stop();
    until_log(&members[0], 0, "received signal").await;
    members[0].request_stop();
    assert_eq!(members[0].until_exit().await, Some(0), "{}", members[0].log());
    assert!(members[0].log().contains("received a second signal"), "{}", members[0].log());
}

#[tokio::test]
async fn a_member_stops_even_if_its_database_has_no_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    member.put("first", "v").await;
    until_spares(&member).await;
    disk.fill(0);
    // The preallocated segments hold this write.
    member.put("last", &"v".repeat(1 << 20)).await;
    assert_eq!(member.terminate(), Some(0), "{}", member.log());
    disk.free();
    member.start();
    member.put("after", "v").await;
    assert_eq!(count(&member, "last", false).await.unwrap(), 1);
}

#[tokio::test]
async fn a_full_disk_alarm_is_disarmed_even_if_the_member_was_killed_before_space_was_freed() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    let id = member.until(|state| state.leader_id != 0).await.member_id;
    until_spares(&member).await;
    disk.fill(1 << 20);
    put_until_rejected(&member, "full-").await;
    until_alarms(&member, &[id]).await;
    member.kill();
    disk.free();
    member.start();
    until_alarms(&member, &[]).await;
    member.put("after", "v").await;
}

#[tokio::test]
async fn a_full_disk_alarm_is_disarmed_when_space_is_freed_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    let id = member.until(|state| state.leader_id != 0).await.member_id;
    until_spares(&member).await;
    disk.fill(1 << 20);
    put_until_rejected(&member, "full-").await;
    until_alarms(&member, &[id]).await;
    member.kill();
    member.start();
    member.until(|state| !state.disk_full.is_empty()).await;
    disk.free();
    until_alarms(&member, &[]).await;
    member.put("after", "v").await;
}

#[tokio::test]
async fn a_member_that_is_started_on_a_full_disk_waits_for_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    member.put("first", "v").await;
    let database = format!("database {}", member.member_dir().join("db").display());
    let directory = format!("{}", member.member_dir().join("member.json.tmp").display());
    // Without a page the directory's own file cannot be written; with one page RocksDB cannot write its manifest.
    for (left, what) in [(0, &directory), (4 << 10, &database)] {
        member.kill();
        // Otherwise the member would start in the space of these files.
        spares(&member).iter().for_each(|path| std::fs::remove_file(path).unwrap());
        disk.fill(left);
        let before = member.log().len();
        member.start();
        until_log(&member, before, "so this member cannot start").await;
        let log = member.log();
        let line = log[before..].lines().find(|line| line.contains("cannot start")).unwrap_or_default();
        assert!(line.contains(what) && line.contains("free up space or grow the volume"), "{line}");
        assert!(!line.contains("rebuild"), "{line}");
        if left > 0 {
            let state = member.until(|state| !state.disk_full.is_empty()).await;
            assert_eq!(state.phase(), Phase::Starting, "an operator hears of it");
        }
        disk.free();
        until_log(&member, before, "the disk has free space again; starting").await;
        member.put("after", "v").await;
        assert_eq!(count(&member, "first", false).await.unwrap(), 1);
    }
    // A member that is waiting for space exits cleanly on SIGTERM.
    member.kill();
    spares(&member).iter().for_each(|path| std::fs::remove_file(path).unwrap());
    disk.fill(0);
    let before = member.log().len();
    member.start();
    until_log(&member, before, "so this member cannot start").await;
    assert_eq!(member.terminate(), Some(0), "{}", member.log());
}

async fn until_log(member: &Member, from: usize, wanted: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !member.log()[from..].contains(wanted) {
        assert!(Instant::now() < deadline, "no {wanted:?} in\n{}", &member.log()[from..]);
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Far more puts than the WAL accepts on a small, full disk.
const PUTS_MAX: usize = 400;

/// Puts numbered values until `is_enough`, and returns the total count. No put may be rejected, although the disk of
/// member `full` is full.
pub async fn put_until(member: &Member, full: &Member, mut count: usize, is_enough: impl Fn() -> bool) -> usize {
    while !is_enough() {
        assert!(count < PUTS_MAX, "{count} puts change nothing\n{}", member.log());
        let key = format!("full-{count:06}");
        let request = pb::PutRequest { key: key.into(), value: noise(count, 512 << 10).into(), ..Default::default() };
        let response = member.kv().put(request).await;
        response.unwrap_or_else(|status| panic!("put {count}: {status}\n{}\n{}", member.log(), full.log()));
        count += 1;
    }
    count
}

/// Waits until all members have this revision, and compares their hashes.
async fn all_agree(members: &[Member], revision: i64) {
    let mut hashes = Vec::new();
    for member in members {
        member.until(|state| state.revision >= revision).await;
        hashes.push(member.hash_kv(revision).await.hash);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

/// The first of three members has a full disk, and clients keep writing through the others.
async fn the_others_continue_without_a_member(leads: bool) {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disk = SmallDisk::mount(&members[0].data_dir(), DISK_MEBIBYTES);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    let ids = lead(&members, usize::from(!leads)).await;
    let (full, other) = (&members[0], &members[1]);
    let mut watched = watch(full, "unchanged", 0).await.unwrap();
    assert!(watched.message().await.unwrap().unwrap().created);
    until_spares(full).await;
    disk.fill(1 << 20);
    let count_then = put_until(other, full, 0, || full.get("/readyz/disk_space").0 == 503).await;
    let request = pb::PutRequest { key: "through it".into(), value: "v".into(), ..Default::default() };
    full.kv().put(request).await.expect("its log has room for that");
    let is_left_behind = || full.get("/readyz/current").1.contains("the other members continue without it");
    let acknowledged = put_until(other, full, count_then, is_left_behind).await;

    assert_eq!(raised(other, AlarmType::Nospace).await.unwrap(), [0_u64; 0], "it would stop the others");
    let (status, body) = full.get("/readyz/disk_space");
    assert_eq!(status, 503, "{body}");
    assert!(body.contains("[-]disk_space failed: no space for another WAL segment"), "{body}");
    assert!(full.get("/metrics").1.contains("\nquorate_disk_full 1"), "no metric says it");
    assert!(full.log().contains("the disk is full"), "{}", full.log());
    let state = full.until(|state| state.left_behind).await;
    assert!(state.disk_full.contains("no space"), "{}", state.disk_full);
    assert_eq!(count(full, "first", true).await.unwrap(), 1, "it serves what it has");
    let error = full.kv().put(pb::PutRequest { key: "more".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!((error.code(), error.message()), ASK_ANOTHER);
    other.until(|state| state.leader_id != 0 && state.leader_id != ids[0]).await;
    for member in &members[1..] {
        member.put("meanwhile", "v").await;
        assert_eq!(count(member, "full-", false).await.unwrap(), acknowledged);
    }
    let error = count(full, "full-", false).await.unwrap_err();
    assert_eq!((error.code(), error.message()), ASK_ANOTHER, "it does not know them all");
    let list = pb::RangeRequest { key: "full-".into(), range_end: "full.".into(), ..Default::default() };
    let error = full.kv().range_stream(list).await.unwrap_err();
    assert_eq!(error.code(), Code::Unimplemented, "clients in Go repeat no stream at another member: {error}");
    let error = full.maintenance().snapshot(pb::SnapshotRequest {}).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition, "a backup of it would be old: {error}");
    let ended = watched.message().await.unwrap_err();
    assert!(!ends_clients(&ended), "a watch continues at another member: {ended}");
    assert!(watch(full, "unchanged", 0).await.is_err_and(|error| !ends_clients(&error)), "and does not come back");

    disk.free();
    let revision = full.put("after", "v").await.header.unwrap().revision;
    all_agree(&members, revision).await;
    assert_eq!(count(full, "full-", false).await.unwrap(), acknowledged);
    assert_eq!(full.get("/readyz"), (200, "ok\n".to_owned()));
}

#[tokio::test]
async fn a_lease_survives_while_one_follower_is_full_and_the_other_is_down() {
    const TTL: Duration = Duration::from_secs(12);
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disk = SmallDisk::mount(&members[0].data_dir(), DISK_MEBIBYTES);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 1).await;
    let [full, leader, other] = &members[..] else { unreachable!() };
    until_spares(full).await;
    disk.fill(1 << 20);
    put_until(leader, full, 0, || full.get("/readyz/current").1.contains("the other members continue without it"))
        .await;
    leader.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: TTL.as_secs().cast_signed() }).await.unwrap();
    let renew = async || {
        let requests = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
        let response = async { leader.lease().lease_keep_alive(requests).await.ok()?.get_mut().message().await.ok()? };
        tokio::time::timeout(Duration::from_secs(1), response).await.ok().flatten().map(|response| response.ttl)
    };

    other.pause();
    let (paused, mut polls) = (Instant::now(), tokio::time::interval(LOOK_AGAIN));
    while paused.elapsed() < TTL + Duration::from_secs(2) {
        polls.tick().await;
        assert_ne!(renew().await, Some(0));
    }
    other.resume();
    while renew().await.inspect(|ttl| assert_ne!(*ttl, 0, "the lease has expired")).is_none() {
        assert!(polls.tick().await.into_std() < paused + TIMEOUT, "{}", leader.log_tail());
    }
}

#[tokio::test]
async fn two_of_three_members_continue_without_a_follower_whose_disk_is_full() {
    the_others_continue_without_a_member(false).await;
}

#[tokio::test]
async fn two_of_three_members_continue_without_a_leader_whose_disk_is_full() {
    the_others_continue_without_a_member(true).await;
}

#[tokio::test]
async fn with_two_of_three_disks_full_writes_are_rejected_until_one_has_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disks = [0, 1].map(|index: usize| SmallDisk::mount(&members[index].data_dir(), DISK_MEBIBYTES));
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    let mut full = lead(&members, 2).await;
    full.truncate(2);
    full.sort_unstable();
    for member in &members {
        until_spares(member).await;
    }
    disks.iter().for_each(|disk| disk.fill(1 << 20));
    let acknowledged = put_until_rejected(&members[2], "full-").await;
    until_alarms(&members[2], &full).await;
    assert_eq!(count(&members[2], "full-", false).await.unwrap(), acknowledged, "reads continue");

    disks[1].free();
    until_alarms(&members[2], &[]).await;
    members[2].put("after", "v").await;
    assert_eq!(members[0].get("/readyz/disk_space").0, 503, "its disk is as full as before");
    disks[0].free();
    let revision = members[0].put("last", "v").await.header.unwrap().revision;
    all_agree(&members, revision).await;
    assert_eq!(count(&members[0], "full-", false).await.unwrap(), acknowledged);
}

#[tokio::test]
async fn three_members_that_large_writes_have_filled_stay_ready_and_serve_reads() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let _disks: Vec<SmallDisk> = members.iter().map(|member| SmallDisk::mount(&member.data_dir(), 200)).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    let value = bytes::Bytes::from(noise(0, 1_200_000));
    let mut acknowledged = 0;
    for number in 0.. {
        assert!(number < PUTS_MAX, "nothing is refused for lack of space\n{}", members[0].log());
        let put =
            pb::PutRequest { key: format!("full-{number:06}").into(), value: value.clone(), ..Default::default() };
        match members[number % 3].kv().put(put).await {
            Ok(_) => acknowledged += 1,
            Err(status) if status.message() == NO_SPACE => break,
            // The first member to fill up transfers leadership, and sends clients to the others.
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
        }
    }
    assert!(acknowledged > 50, "{acknowledged}");
    // Flushes use space temporarily, so one disk may fill up so much earlier that the others have continued without it.
    let mut left_behind = 0;
    for member in &members {
        // The second request is the readiness probe that Kubernetes uses.
        let (served, ready) = (count(member, "full-", false).await, member.get("/readyz?exclude=linearizable_read"));
        if member.log().contains(LEFT_BEHIND) {
            left_behind += 1;
            continue;
        }
        let served = served.unwrap_or_else(|status| panic!("{status}\n{}", member.log()));
        assert!(served >= acknowledged, "{served} of {acknowledged}");
        assert_eq!(ready.0, 200, "{}", member.log());
    }
    assert!(left_behind <= 1, "a majority serves");
}

#[tokio::test]
async fn a_member_that_was_left_behind_still_sends_clients_away_when_another_disk_is_full_too() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disks = [0, 1].map(|index: usize| SmallDisk::mount(&members[index].data_dir(), DISK_MEBIBYTES));
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 2).await;
    let (first, other) = (&members[0], &members[2]);
    until_spares(first).await;
    disks[0].fill(1 << 20);
    let mut acknowledged = put_until(other, first, 0, || first.log().contains(LEFT_BEHIND)).await;
    until_spares(&members[1]).await;
    disks[1].fill(1 << 20);
    acknowledged += put_until_rejected(other, "full-later-").await;
    until_log(first, 0, "no majority has free space without this member").await;

    let error = count(first, "full-", false).await.unwrap_err();
    assert_eq!((error.code(), error.message()), ASK_ANOTHER);
    assert_eq!(first.get("/readyz/current").0, 503);
    assert_eq!(count(&members[1], "full-", false).await.unwrap(), acknowledged);
    disks.iter().for_each(SmallDisk::free);
    until_alarms(other, &[]).await;
    let revision = first.put("after", "v").await.header.unwrap().revision;
    all_agree(&members, revision).await;
}

#[tokio::test]
async fn a_member_that_was_left_behind_sends_clients_away_until_it_has_caught_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let disk = SmallDisk::mount(&members[0].data_dir(), DISK_MEBIBYTES);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 2).await;
    until_spares(&members[0]).await;
    disk.fill(1 << 20);
    put_until(&members[2], &members[0], 0, || members[0].log().contains(LEFT_BEHIND)).await;
    // No member can send it the entries that it missed.
    members[1..].iter_mut().for_each(Member::kill);
    disk.free();
    assert!(members[0].until(|state| state.disk_full.is_empty()).await.left_behind);
    let error = members[0].kv().put(pb::PutRequest { key: "k".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!((error.code(), error.message()), ASK_ANOTHER);

    members[1..].iter_mut().for_each(Member::start);
    members[0].until(|state| !state.left_behind).await;
    let revision = members[0].put("after", "v").await.header.unwrap().revision;
    all_agree(&members, revision).await;
}

#[tokio::test]
async fn a_member_on_a_disk_that_became_read_only_exits_with_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::static_cluster(dir.path(), 1).remove(0);
    let _disk = SmallDisk::mount(&member.data_dir(), DISK_MEBIBYTES);
    member.start();
    member.put("first", "v").await;
    member.kill();
    let (nothing, flags) = (None::<&str>, MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY);
    mount(nothing, &member.data_dir(), nothing, flags, nothing).unwrap();
    member.start();
    assert_eq!(member.wait(), Some(1), "{}", member.log());
    let log = member.log();
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("is on a read-only file system") && last.contains("remount it"), "{log}");
}
