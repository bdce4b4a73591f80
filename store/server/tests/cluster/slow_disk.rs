//! Tests with slow syncs of the WAL and RocksDB: heartbeats do not wait for them, and no election happens. Also tests a
//! single member with a stalled disk.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_api::etcdserverpb as pb;
use quorate_testkit::Member;

use crate::faults::all_at;
use crate::leadership::lead;

/// Syncs take 300 ms longer while the file in `SLOW_DISK` exists, and block while the one in `STUCK_DISK` exists.
const SLOW_SYNCS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

static void wait_for_disk(void) {
    const char *slow = getenv("SLOW_DISK"), *stuck = getenv("STUCK_DISK");
    struct timespec time = {0, 300000000};
    if (slow && access(slow, F_OK) == 0) nanosleep(&time, 0);
    while (stuck && access(stuck, F_OK) == 0) nanosleep(&time, 0);
}

int fsync(int file) {
    wait_for_disk();
    return ((int (*)(int))dlsym(RTLD_NEXT, "fsync"))(file);
}

int fdatasync(int file) {
    wait_for_disk();
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(file);
}
"#;

/// Concurrent writers, each with one value of `VALUE_BYTES` in flight.
const WRITERS: usize = 64;
const VALUE_BYTES: usize = 64 << 10;
const VALUES_EACH: usize = 9;

/// Builds the library that makes syncs slow.
pub(crate) fn slow_syncs(dir: &Path) -> PathBuf {
    let (source, library) = (dir.join("slow_syncs.c"), dir.join("slow_syncs.so"));
    std::fs::write(&source, SLOW_SYNCS).unwrap();
    let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl").status();
    assert!(built.unwrap().success());
    library
}

/// Writes one writer's values, and returns the last revision.
async fn write(member: &Member, writer: usize) -> i64 {
    let mut kv = member.kv();
    let mut revision = 0;
    for number in 0..VALUES_EACH {
        let key = format!("{writer}-{number}").into_bytes();
        let value = vec![b'x'; VALUE_BYTES];
        let put = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
        revision = kv.put(put).await.unwrap().into_inner().header.unwrap().revision;
    }
    revision
}

/// Three members with the first as leader, and the file whose existence makes their syncs slow.
async fn cluster_with_slow_disks(dir: &Path) -> (Vec<Member>, PathBuf) {
    let (library, slow) = (slow_syncs(dir), dir.join("slow"));
    let on_slow_disk =
        |member: Member| member.with_environment("LD_PRELOAD", &library).with_environment("SLOW_DISK", &slow);
    let mut members: Vec<Member> = Member::static_cluster(dir, 3).into_iter().map(on_slow_disk).collect();
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 0).await;
    (members, slow)
}

#[tokio::test]
async fn more_writes_than_slow_disks_can_queue_wait_and_cause_no_election() {
    /// Of 200 KiB each: twice what the queue of proposals holds.
    const PUTS: usize = 1_280;
    let dir = tempfile::tempdir().unwrap();
    let (members, slow) = cluster_with_slow_disks(dir.path()).await;
    let before = members[0].until(|state| state.leader_id != 0).await;

    std::fs::write(&slow, "").unwrap();
    let (kv, value) = (members[0].kv(), bytes::Bytes::from(vec![b'x'; 200 << 10]));
    let put = |number: usize| {
        let put = pb::PutRequest { key: number.to_string().into(), value: value.clone(), ..Default::default() };
        let mut kv = kv.clone();
        async move { kv.put(put).await }
    };
    let mut puts: FuturesUnordered<_> = (0..PUTS).map(put).collect();
    while let Some(response) = puts.next().await {
        // A slow machine may need longer for a put than the member waits.
        assert!(response.as_ref().err().is_none_or(|status| status.message().contains("timed out")), "{response:?}");
        if puts.len() == PUTS / 2 {
            break;
        }
    }
    drop(puts);
    std::fs::remove_file(&slow).unwrap();

    members[0].put("after", "v").await;
    let after = members[0].until(|_| true).await;
    assert_eq!((after.leader_id, after.term), (before.leader_id, before.term), "{}", members[0].log());
}

#[tokio::test]
async fn heartbeats_wait_for_no_sync_and_no_election_happens_while_each_takes_300_ms() {
    let dir = tempfile::tempdir().unwrap();
    let (members, slow) = cluster_with_slow_disks(dir.path()).await;
    let before = members[0].until(|state| state.leader_id != 0).await;
    let late = || members[0].metric("etcd_server_heartbeat_send_failures_total");
    let synced = || members[0].metric("etcd_disk_wal_fsync_duration_seconds_count");
    let (late_before, synced_before) = (late(), synced());

    std::fs::write(&slow, "").unwrap();
    let revisions = join_all((0..WRITERS).map(|writer| write(&members[writer % 3], writer))).await;
    let after = members[0].until(|_| true).await;
    assert_eq!((after.leader_id, after.term), (before.leader_id, before.term), "{}", members[0].log());
    // A heartbeat that waits for a sync is late. On a busy machine a few others are late too, because the whole process
    // stalls.
    let (late, synced) = (late() - late_before, synced() - synced_before);
    println!("{late} heartbeats were late beside {synced} syncs");
    assert!(synced >= 5.0 && late < synced / 2.0);
    std::fs::remove_file(&slow).unwrap();
    all_at(&members, revisions.into_iter().max().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_with_a_stalled_disk_serves_reads_and_fails_its_health_checks() {
    let dir = tempfile::tempdir().unwrap();
    let (library, stuck) = (slow_syncs(dir.path()), dir.path().join("stuck"));
    let member = Member::static_cluster(dir.path(), 1).remove(0);
    let member = member.with_environment("LD_PRELOAD", &library).with_environment("STUCK_DISK", &stuck);
    // Requests time out after 5.4 s.
    let mut member = member.with_flag("--heartbeat-interval=20").with_flag("--election-timeout=200");
    member.start();
    member.put("k", "1").await;
    assert_eq!(member.get("/health").0, 200);

    std::fs::write(&stuck, "").unwrap();
    let put = pb::PutRequest { key: "k".into(), value: "2".into(), ..Default::default() };
    let mut kv = member.kv();
    let late = tokio::spawn(async move { kv.put(put).await.unwrap_err() });
    let deadline = Instant::now() + Duration::from_secs(60);
    while member.get("/health").0 == 200 {
        assert!(Instant::now() < deadline, "it stays healthy");
    }
    let get = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let found = member.kv().range(get.clone()).await.unwrap().into_inner();
    assert_eq!(found.kvs[0].value, "1", "what is not durable is shown to nobody");
    let late = late.await.unwrap();
    assert!(late.message().contains("timed out"), "{late}");

    std::fs::remove_file(&stuck).unwrap();
    member.put("k", "3").await;
    assert_eq!(member.kv().range(get).await.unwrap().into_inner().kvs[0].value, "3");
    assert_eq!(member.get("/health").0, 200);
}
