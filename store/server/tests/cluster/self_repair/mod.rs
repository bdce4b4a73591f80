//! Tests of members that repair their corrupt files, and of those that must not.

mod bit_flips;
mod divergence;
pub mod files;
mod full_disk;
mod last_copy;
mod matrix;
mod quorum;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_api::admin::Phase;
use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, SmallDisk, TIMEOUT};

use crate::corruption::{rebuild, value};
use crate::{leadership, readiness, users};
use files::{Fault, Kind};

const SCRUB: &str = "--scrub-interval=300ms";
const NO_SCRUB: &str = "--scrub-interval=0";
/// Otherwise a membership change waits until all members have been connected for five seconds.
const UNCHECKED: &str = "--strict-reconfig-check=false";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn eventually(member: &Member, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "{}", member.log_tail());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn until_logged(member: &Member, text: &str) {
    eventually(member, || member.log().contains(text)).await;
}

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}

async fn flush(member: &Member) {
    member.count().await;
    member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
}

/// Waits until each member has stored what its next start may repair.
async fn until_policy_is_stored(members: &[Member]) {
    let expected = if members.len() > 2 { "\"log\": true" } else { "\"metadata\": true" };
    for member in members {
        let path = member.member_dir().join("repair.json");
        eventually(member, || std::fs::read_to_string(&path).is_ok_and(|text| text.contains(expected))).await;
    }
}

/// A cluster with flushed values that do not compress, led by its first member.
async fn filled(dir: &Path, count: usize, flags: &[&str]) -> Vec<Member> {
    let with_flags = |member| flags.iter().copied().fold(member, Member::with_flag);
    fill(Member::static_cluster(dir, count).into_iter().map(with_flags).collect()).await
}

async fn fill(mut members: Vec<Member>) -> Vec<Member> {
    members.iter_mut().for_each(Member::start);
    for member in &mut members {
        member.until_serving().await;
    }
    for key in 0..8 {
        let noise: String = (0..1024).map(|_| format!("{:016x}", rand::random::<u64>())).collect();
        members[0].put(&format!("k{key}"), &noise).await;
    }
    futures::future::join_all(members.iter().map(flush)).await;
    until_policy_is_stored(&members).await;
    leadership::lead(&members, 0).await;
    members
}

async fn assert_equal_and_ready(members: &mut [Member]) {
    for member in members.iter_mut() {
        member.until_serving().await;
    }
    let revision = members[0].put("last", "v").await.header.unwrap().revision;
    for member in members.iter() {
        assert_eq!(member.until(|state| state.revision >= revision).await.alarms, []);
        assert_eq!(member.hash_kv(revision).await.hash, members[0].hash_kv(revision).await.hash);
        eventually(member, || member.get("/readyz").0 == 200).await;
        assert_eq!(member.log().lines().find(|line| line.contains("/proc/self/fd")), None);
    }
}

/// Replaces the third member through the second. The new one is added first, because a WAL cannot recover among two voters.
async fn replace_last(dir: &Path, members: &mut [Member]) {
    let id = members[2].until_phase(Phase::Running).await.member_id;
    let mut new = Member::existing(dir, &format!("after-{id:x}"), &Vec::from_iter(&*members))
        .with_flag(SCRUB)
        .with_flag(UNCHECKED);
    let (mut cluster, deadline) = (members[1].cluster(), Instant::now() + TIMEOUT);
    // A change may fail, with or without an effect, while leadership moves.
    for size in [4, 3] {
        while cluster.member_list(pb::MemberListRequest::default()).await.unwrap().get_ref().members.len() != size {
            assert!(Instant::now() < deadline, "{}\n{}", members[0].log_tail(), members[1].log_tail());
            match size {
                4 => drop(
                    cluster
                        .member_add(pb::MemberAddRequest { peer_ur_ls: vec![new.peer_url()], is_learner: false })
                        .await,
                ),
                _ => drop(cluster.member_remove(pb::MemberRemoveRequest { id }).await),
            }
        }
        if size == 4 {
            new.start();
            new.until_serving().await;
        }
    }
    members[2] = new;
    until_policy_is_stored(members).await;
}

#[tokio::test]
async fn a_leader_does_not_send_a_flipped_bit_but_steps_down_and_keeps_a_sample_until_a_defragmentation() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    let path = Fault::FlipBit.strike(&members[0], Kind::Table);
    let corrupt = std::fs::read(&path).unwrap();
    rebuild(&members[1]).await.unwrap();
    members[0].until(|state| state.last_repair_unix_seconds > 0).await;
    assert_equal_and_ready(&mut members).await;
    assert!(!members[0].log().contains("sent database snapshot"), "{}", members[0].log());
    let incident = std::fs::read_dir(members[0].member_dir().join("corrupt")).unwrap().next().unwrap().unwrap().path();
    assert_eq!(std::fs::read(incident.join(path.file_name().unwrap())).unwrap(), corrupt);

    // As if the member had crashed before it recorded the end of the repair.
    members[0].kill();
    std::fs::rename(&incident, incident.with_file_name("pending")).unwrap();
    members[0].start();
    members[0].until_serving().await;
    flush(&members[0]).await;
    let incident = std::fs::read_dir(incident.parent().unwrap()).unwrap().next().unwrap().unwrap().path();
    assert!(incident.join("REASON").exists() && !incident.join(path.file_name().unwrap()).exists());
}

#[tokio::test]
async fn a_member_without_its_database_keeps_the_quorum_but_authorizes_nothing_and_waits_for_space() {
    let dir = tempfile::tempdir().unwrap();
    let members: Vec<_> = Member::static_cluster(dir.path(), 3)
        .into_iter()
        .map(|member| member.with_flag("--bcrypt-cost=4").with_flag("--enable-v2"))
        .collect();
    let disk = SmallDisk::mount(&members[1].data_dir(), 400);
    let mut members = fill(members).await;
    users::make_users(&members[0]).await;
    members[1].kill();
    let path = Fault::Truncate.strike(&members[1], Kind::Table);
    // Enough for the WAL, but less than the margin that a snapshot must leave.
    disk.fill(60 << 20);
    members[1].start();
    let state = members[1].until(|state| state.repair.contains("expand the volume")).await;
    assert_eq!(state.alarms.len(), 1, "the operator replaces it");
    assert!(path.exists(), "the old copy stays");
    assert_eq!([members[1].get("/livez").0, members[1].get("/readyz").0], [200, 503]);
    let error = members[1].cluster().member_remove(pb::MemberRemoveRequest { id: state.leader_id }).await.unwrap_err();
    assert_eq!(error.message(), quorate_api::Error::NoConnection.message());
    assert_eq!(members[1].get("/v2/members").0, 503);
    let error = members[1].maintenance().status(pb::StatusRequest {}).await.unwrap_err();
    assert!(error.message().contains("self-repair is blocked"), "{error}");

    members[2].kill();
    let root = users::log_in(&members[0], "root").await;
    members[0]
        .kv()
        .put(users::with(&root, pb::PutRequest { key: "with two".into(), ..Default::default() }))
        .await
        .unwrap();
    disk.free();
    members[1].until(|state| state.last_repair_unix_seconds > 0 && state.auth_enabled).await;
    assert!(!path.exists());
}

#[tokio::test]
async fn a_member_with_a_truncated_wal_does_not_elect_one_that_lacks_an_acknowledged_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[2].kill();
    let (segment, record) = (Kind::Segment.files(&members[1]).remove(0), members[1].member_dir().join("wal/0.synced"));
    let before = std::fs::read(&segment).unwrap();
    // The first change of the record may be for an earlier group.
    for _ in 0..2 {
        let recorded = std::fs::read(&record).unwrap();
        members[0].put("only on two", "v").await;
        eventually(&members[1], || std::fs::read(&record).unwrap() != recorded).await;
    }
    members[1].kill();
    members[0].kill();
    std::fs::write(segment, before).unwrap();
    members[1].start();
    members[2].start();
    members[1].until(|state| state.repair.contains("no intact member is leader")).await;
    // Earlier versions reject this format, because they would vote.
    assert!(std::fs::read_to_string(members[1].member_dir().join("member.json")).unwrap().contains("\"format\": 3"));
    members[0].start();
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[2], "only on two").await.unwrap(), b"v");
}

#[tokio::test]
async fn a_member_with_a_corrupt_wal_is_neither_readmitted_at_another_address_nor_forced_to_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    let mut member = members.remove(2);
    member.kill();
    Fault::FlipBit.strike(&member, Kind::Segment);
    member.move_elsewhere();
    member.start();
    member.until(|state| state.repair.contains("peer URL")).await;
    member.kill();
    let mut member = member.with_flag("--force-new-cluster");
    member.start();
    assert_eq!(member.until_exit().await, Some(1));
    assert!(member.log().contains("whose corrupt WAL is not repaired yet"), "{}", member.log());
}

#[tokio::test]
async fn the_read_that_finds_corruption_is_sent_to_another_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[1].terminate();
    Fault::FlipBit.strike(&members[1], Kind::Table);
    members[1].start();
    members[1].until_serving().await;
    let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    assert_eq!(members[1].kv().range(all).await.unwrap_err().code(), tonic::Code::Unavailable);
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn a_corrupt_leader_closes_a_watch_that_requires_a_leader_only_after_the_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let members = filled(dir.path(), 3, &[SCRUB]).await;
    let old = members[0].until(|_| true).await.member_id;
    let mut watch = readiness::watch(&members[0], "key", 0).await.unwrap();
    assert!(watch.message().await.unwrap().unwrap().created);
    Fault::FlipBit.strike(&members[0], Kind::Table);
    assert!(!readiness::ends_clients(&watch.message().await.unwrap_err()));
    assert!(![0, old].contains(&members[0].until(|_| true).await.leader_id));
}

#[tokio::test]
async fn a_running_member_whose_database_directory_is_removed_restarts_and_repairs_itself() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    let removed = dir.path().join("removed");
    std::fs::rename(members[1].member_dir().join("db"), &removed).unwrap();
    eventually(&members[1], || std::fs::remove_dir_all(&removed).is_ok()).await;
    until_logged(&members[1], "restarting to repair this member's data").await;
    assert_equal_and_ready(&mut members).await;
}

async fn flush_with_disk_id(member: &Member) {
    member
        .until(|state| state.configuration.iter().flat_map(|all| &all.members).any(|one| one.disk_id == state.disk_id))
        .await;
    flush(member).await;
}

/// Makes the database look like one that an earlier version wrote.
fn remove_owner_label(member: &Member) {
    let entries = std::fs::read_dir(Kind::Manifest.files(member)[0].parent().unwrap()).unwrap().flatten();
    for label in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("OWNER-")) {
        std::fs::remove_file(label.path()).unwrap();
    }
}

#[tokio::test]
async fn the_database_of_another_cluster_is_rejected() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut members = filled(dir.path(), 3, &[]).await;
    let mut other = filled(other_dir.path(), 1, &[]).await.remove(0);
    other.kill();
    members[1].kill();
    let databases = members[1].member_dir().join("db");
    std::fs::remove_dir_all(&databases).unwrap();
    std::fs::rename(other.member_dir().join("db"), &databases).unwrap();
    for message in ["belongs to another data directory", "does not record this member's disk id"] {
        members[1].start();
        assert_eq!(members[1].until_exit().await, Some(1));
        assert!(members[1].log().contains(message), "{}", members[1].log());
        remove_owner_label(&members[1]);
    }
    // A member's own database needs no label.
    flush_with_disk_id(&members[2]).await;
    members[2].kill();
    remove_owner_label(&members[2]);
    members[2].start();
    std::fs::remove_dir_all(&databases).unwrap();
    members[1].start();
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn the_first_start_after_an_upgrade_rejects_the_database_of_another_cluster() {
    let (dir, other_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut members =
        vec![filled(dir.path(), 1, &[]).await.remove(0), filled(other_dir.path(), 1, &[]).await.remove(0)];
    for member in &mut members {
        flush_with_disk_id(member).await;
        member.kill();
    }
    let [with_equal_ids, with_other_ids] = [dir.path().join("earlier"), members[1].member_dir().join("db")];
    let databases = members[0].member_dir().join("db");
    std::fs::rename(&databases, &with_equal_ids).unwrap();
    std::fs::remove_dir_all(members[0].data_dir()).unwrap();
    members.truncate(1);
    let mut member = fill(members).await.remove(0);
    member.kill();
    std::fs::remove_file(member.member_dir().join("repair.json")).unwrap();
    for foreign in [with_equal_ids, with_other_ids] {
        std::fs::remove_dir_all(&databases).unwrap();
        copy(&foreign, &databases);
        remove_owner_label(&member);
        member.start();
        assert_eq!(member.until_exit().await, Some(1));
        let log = member.log();
        assert!(log.lines().last().unwrap().contains("does not record this member's disk id"), "{log}");
    }
}

#[tokio::test]
async fn all_members_use_their_wal_again_after_a_temporary_io_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[NO_SCRUB]).await;
    members[0].put("not flushed", "v").await;
    members.iter_mut().for_each(Member::kill);
    for member in &mut members {
        let intact = std::fs::read(&Kind::Segment.files(member)[0]).unwrap();
        let segment = Fault::Unreadable.strike(member, Kind::Segment);
        for _ in 0..2 {
            member.start();
            member.until(|state| !state.repair.is_empty()).await;
            member.kill();
        }
        let moved = segment.with_file_name("corrupt").join(segment.file_name().unwrap());
        std::fs::remove_file(&moved).unwrap();
        std::fs::write(moved, intact).unwrap();
    }
    members.iter_mut().for_each(Member::start);
    assert_equal_and_ready(&mut members).await;
    assert_eq!(value(&members[0], "not flushed").await.unwrap(), b"v");
}

#[tokio::test]
async fn a_rolled_back_member_catches_up_without_a_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    let (data, old) = (members[1].data_dir(), dir.path().join("copy"));
    members[1].kill();
    copy(&data, &old);
    members[1].start();
    members[1].put("later", "v").await;
    members[0].until(|state| state.progress.iter().all(|one| one.match_index == state.log_index)).await;
    members[1].kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(old, data).unwrap();
    members[1].start();
    until_logged(&members[1], "votes again").await;
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn a_member_that_has_lost_its_database_and_its_wal_recovers_both() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[]).await;
    members[1].kill();
    Fault::Delete.strike(&members[1], Kind::Manifest);
    Fault::FlipBit.strike(&members[1], Kind::Segment);
    members[1].start();
    members[1].until(|state| state.last_repair_unix_seconds > 0).await;
    members[1].kill();
    members[1].start();
    assert_equal_and_ready(&mut members).await;
    assert_eq!(members[1].metric("quorate_self_repairs_recent"), 1.0);
}

#[tokio::test]
async fn the_fourth_repair_in_a_day_waits_for_an_administrator_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = filled(dir.path(), 3, &[SCRUB, "--enable-v2"]).await;
    for repairs in [1.0, 2.0, 3.0] {
        Fault::FlipBit.strike(&members[1], Kind::Table);
        eventually(&members[1], || members[1].metric("quorate_self_repairs_recent") == repairs).await;
    }
    let label = Kind::Table.files(&members[1])[0].with_file_name("QUARANTINED");
    std::fs::create_dir(&label).unwrap();
    Fault::FlipBit.strike(&members[1], Kind::Table);
    until_logged(&members[1], "cannot record a step of a repair").await;
    std::fs::remove_dir(&label).unwrap();
    eventually(&members[1], || label.exists()).await;
    let errors = members[1].maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner().errors;
    assert!(errors.concat().contains("after 3 repairs"), "{errors:?}");
    let target_id = members[1].until(|_| true).await.member_id;
    let error = members[0].maintenance().move_leader(pb::MoveLeaderRequest { target_id }).await.unwrap_err();
    assert_eq!(error.message(), quorate_api::Error::BadLeaderTransferee.message());
    let endpoints = format!("--endpoints={},{}", members[1].client_url(), members[0].client_url());
    let mut set = std::process::Command::new(quorate_testkit::binary("quoratectl"));
    let output = set.env("ETCDCTL_API", "2").args([&endpoints, "--no-sync", "set", "/k", "v"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    members[1].kill();
    members[1].start();
    let state = members[1].until(|state| state.repair.contains("after 3 repairs")).await;
    assert_eq!(state.alarms.len(), 1, "the operator replaces it");
    members[0].put("the others continue", "v").await;
    std::fs::remove_dir_all(members[1].member_dir().join("corrupt")).unwrap();
    assert_equal_and_ready(&mut members).await;
}

#[tokio::test]
async fn a_single_member_replaces_a_corrupt_segment_and_metadata_but_does_not_start_without_synced_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = filled(dir.path(), 1, &[SCRUB]).await.remove(0);
    member.put("not flushed", "v").await;
    let segment = Fault::FlipBit.strike(&member, Kind::Segment);
    eventually(&member, || !segment.exists()).await;
    assert_eq!(member.metric("quorate_corrupt_files_total"), 1.0);
    let id = member.until(|_| true).await.member_id;
    member.kill();
    let path = member.member_dir().join("member.json");
    let other_id =
        std::fs::read_to_string(&path).unwrap().replacen(&format!("{id:016x}"), &format!("{:016x}", id ^ 1), 1);
    std::fs::write(path, other_id).unwrap();
    member.start();
    member.until_serving().await;
    assert_eq!(value(&member, "not flushed").await.unwrap(), b"v");

    let record = member.member_dir().join("wal/0.synced");
    for _ in 0..2 {
        let recorded = std::fs::read(&record).unwrap();
        member.put("lost", &"v".repeat(10_000)).await;
        eventually(&member, || std::fs::read(&record).unwrap() != recorded).await;
    }
    member.kill();
    Fault::Truncate.inject(&Kind::Segment.files(&member)[0], 0.25, &[]).unwrap();
    member.start();
    assert_eq!(member.until_exit().await, Some(1));
    assert!(member.log().contains("acknowledged writes may be missing"), "{}", member.log());
}
