//! Defragmentation and snapshots on a member whose database has a full disk, while its WAL is on another one.

use std::time::Duration;

use quorate_api::etcdserverpb as pb;
use quorate_testkit::{Member, SmallDisk};
use tonic::Code;

use crate::disk_full::noise;
use crate::leadership::lead;

#[tokio::test]
async fn a_full_database_fails_a_defragmentation_and_never_sends_an_old_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut members = Member::static_cluster(dir.path(), 3);
    let first = members.remove(0).with_flag(&format!("--wal-dir={}", dir.path().join("wal").display()));
    members.insert(0, first.with_flag("--memory-budget-bytes=67108864"));
    let disk = SmallDisk::mount(&members[0].data_dir(), 400);
    members.iter_mut().for_each(Member::start);
    members[0].put("first", "v").await;
    lead(&members, 1).await;
    let (mut full, mut other) = (members[0].maintenance(), members[1].kv());
    disk.fill(0);

    let defragmented = tokio::time::timeout(Duration::from_secs(120), full.defragment(pb::DefragmentRequest {})).await;
    let error = defragmented.expect("it hangs").unwrap_err();
    assert!(error.message().contains("No space left"), "{error}");

    members[0].until(|state| !state.disk_full.is_empty()).await;
    let put = pb::PutRequest { key: "k".into(), value: noise(0, 1 << 20).into(), ..Default::default() };
    for mebibytes in 1.. {
        assert!(mebibytes < 300, "the member is never left behind");
        other.put(put.clone()).await.unwrap();
        match full.snapshot(pb::SnapshotRequest {}).await {
            Ok(stream) => {
                let first = stream.into_inner().message().await.unwrap().unwrap();
                assert!(first.remaining_bytes + first.blob.len() as u64 > mebibytes << 20, "it lacks put {mebibytes}");
            }
            Err(error) if error.code() == Code::FailedPrecondition => break,
            // Earlier snapshots have yet to notice that their client has gone.
            Err(error) => assert_eq!(error.message(), "etcdserver: too many requests"),
        }
    }

    disk.free();
    members[0].until(|state| state.disk_full.is_empty()).await;
    full.defragment(pb::DefragmentRequest {}).await.unwrap();
}

#[tokio::test]
async fn a_defragmentation_that_would_fill_the_disk_is_rejected_and_writes_continue() {
    let dir = tempfile::tempdir().unwrap();
    let wal = format!("--wal-dir={}", dir.path().join("wal").display());
    let mut member = Member::static_cluster(dir.path(), 1).remove(0).with_flag(&wal);
    let disk = SmallDisk::mount(&member.data_dir(), 200);
    member.start();
    member.put("first", "v").await;
    let value = bytes::Bytes::from(noise(0, 1 << 20));
    for number in 0..20 {
        let put = pb::PutRequest { key: format!("k{number}").into(), value: value.clone(), ..Default::default() };
        member.kv().put(put).await.unwrap();
    }
    member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    // Enough for the data, but not for a preallocated file in addition.
    disk.fill(25 << 20);

    let error = member.maintenance().defragment(pb::DefragmentRequest {}).await.unwrap_err();
    assert!(error.message().contains("of free space and needs up to 43 MiB"), "{error}");
    member.put("after", "v").await;
    assert!(!member.log().contains("No space left"), "{}", member.log());
}
