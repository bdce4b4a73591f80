//! Disks that are slow or full, and files that are larger than their live data.

use std::time::Duration;

use quorate_api::etcdserverpb::DefragmentRequest;
use quorate_e2e::crash::workspace::Workspace;
use quorate_fixtures::prometheus::LOOK_EVERY;
use quorate_testkit::{Member, SmallDisk};

use crate::member::{Writer, cluster, compact, noise, put};
use crate::watch;

/// Each sync of the log takes longer than a second, and each batch of the database 400 ms.
const SLOW: &str = "wal::before_sync=sleep(1200);apply::after_write=sleep(400)";

/// Room for the segments that a log has on such a disk, and for the database.
const DISK_MEBIBYTES: u64 = 224;
/// Far more than the others need, which are not on the machine's own disk, because that one may be full.
const LARGE_DISK_MEBIBYTES: u64 = 1024;
/// The space that is left free.
const LEFT_BYTES: u64 = 1 << 20;
/// A few of these fill the log's reserved space.
const LARGE_VALUE_BYTES: usize = 512 << 10;
/// Slow enough that the member can catch up when it has free space again.
const LARGE_VALUE_EVERY: Duration = Duration::from_millis(100);

/// Together more than 100 MiB, below which the alert does not fire.
const KEYS: u64 = 110;
const VALUE_BYTES: usize = 1 << 20;
/// Two of the three versions are compacted.
const VERSIONS: u64 = 3;

#[tokio::test]
async fn a_slow_disk_alerts_until_it_is_fast_again() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 1, &[]);
    members[0].start_with_failpoints(SLOW);
    let _writer = Writer::start(&members[0], 1, LOOK_EVERY);
    let prometheus = watch(&workspace, &members).await;

    let slow = ["etcdHighFsyncDurations", "etcdHighCommitDurations", "etcdGRPCRequestsSlow"];
    prometheus.begin(&slow).await;
    members[0].kill();
    members[0].start();
    prometheus.end(&slow).await;
}

#[tokio::test]
async fn one_hung_disk_among_three_alerts_until_it_works_again() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 3, &[]);
    // The first syncs let the member join.
    members[0].start_with_failpoints("wal::before_sync=40*off->sleep(3600000)");
    members[1..].iter_mut().for_each(Member::start);
    put(&members[0], "first", Vec::new()).await;
    let _writer = Writer::start(&members[1], 1, LOOK_EVERY);
    let prometheus = watch(&workspace, &members).await;

    let hung = ["QuorateMemberSlow", "QuorateMemberStalled"];
    prometheus.begin(&hung).await;
    members[0].kill();
    members[0].start();
    prometheus.end(&hung).await;
}

/// The member's disk is a file system of this thread's own, so everything has to run on this thread.
#[tokio::test]
async fn a_full_disk_alerts_before_and_while_its_member_falls_behind() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 3, &[]);
    let disk = SmallDisk::mount(&members[0].data_dir(), DISK_MEBIBYTES);
    members[1..].iter().for_each(|member| drop(SmallDisk::mount(&member.data_dir(), LARGE_DISK_MEBIBYTES)));
    members.iter_mut().for_each(Member::start);
    put(&members[0], "first", Vec::new()).await;
    let prometheus = watch(&workspace, &members).await;

    disk.fill(LEFT_BYTES);
    prometheus.begin(&["QuorateDiskFullSoon"]).await;
    let writer = Writer::start(&members[1], LARGE_VALUE_BYTES, LARGE_VALUE_EVERY);
    prometheus.begin(&["QuorateDiskFull", "QuorateMemberLags"]).await;
    drop(writer);
    disk.free();
    prometheus.end(&["QuorateDiskFullSoon", "QuorateDiskFull", "QuorateMemberLags"]).await;
}

#[tokio::test]
async fn an_audit_log_on_a_full_disk_alerts_until_there_is_space() {
    let workspace = Workspace::create().unwrap();
    let dir = workspace.path().join("audit");
    let disk = SmallDisk::mount(&dir, 1);
    let flag = format!("--audit-log={}", dir.join("log").display());
    let mut members = cluster(workspace.path(), 1, &[&flag]);
    members[0].start();
    let _writer = Writer::start(&members[0], 1, LOOK_EVERY);
    let prometheus = watch(&workspace, &members).await;

    disk.fill(0);
    prometheus.begin(&["QuorateAuditLogFailing"]).await;
    disk.free();
    prometheus.end(&["QuorateAuditLogFailing"]).await;
}

#[tokio::test]
async fn mostly_unused_files_alert_until_the_member_is_defragmented() {
    let workspace = Workspace::create().unwrap();
    let mut members = cluster(workspace.path(), 1, &[]);
    members[0].start();
    let mut revision = 0;
    for version in 0..VERSIONS {
        for key in 0..KEYS {
            revision = put(&members[0], &format!("k{key}"), noise(version * KEYS + key, VALUE_BYTES)).await;
        }
    }
    // The files keep compacted revisions until RocksDB rewrites them, which an idle member does after five minutes.
    compact(&members[0], revision).await;
    let prometheus = watch(&workspace, &members).await;

    let loose = ["etcdDatabaseHighFragmentationRatio"];
    prometheus.begin(&loose).await;
    members[0].maintenance().defragment(DefragmentRequest {}).await.unwrap();
    prometheus.end(&loose).await;
}
