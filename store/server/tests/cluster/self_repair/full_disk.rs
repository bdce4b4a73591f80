//! Tests of a single member that must replace a corrupt file on a full disk.

use super::*;

const REPLACED: &str = "replaced the database's corrupt MANIFEST";

/// A member with nine keys, one of them not flushed.
async fn on_small_disk(dir: &Path, has_separate_wal: bool) -> (SmallDisk, Member) {
    let member = Member::static_cluster(dir, 1).remove(0).with_flag(SCRUB);
    let disk = SmallDisk::mount(&member.data_dir(), 400);
    if has_separate_wal {
        for path in [dir.join("wal"), member.member_dir()] {
            std::fs::create_dir(path).unwrap();
        }
        std::os::unix::fs::symlink(dir.join("wal"), member.member_dir().join("wal")).unwrap();
    }
    let member = fill(vec![member]).await.remove(0);
    member.put("not flushed", "v").await;
    // The scrub may have delayed the deletion of obsolete SST files, which would free space later.
    until_scrubbed(&member, 3.0).await;
    (disk, member)
}

async fn until_scrubbed(member: &Member, times: f64) {
    let passes = || member.metric("quorate_scrub_file_passes_total");
    let before = passes();
    eventually(member, || passes() >= before + times).await;
}

async fn assert_restarts_with_all_keys(member: &mut Member) {
    member.start();
    member.until_serving().await;
    assert_eq!(member.count().await.0, 9);
}

#[tokio::test]
async fn the_wal_frees_its_spare_segments_for_a_new_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut member) = on_small_disk(dir.path(), false).await;
    disk.fill(0);
    Fault::FlipBit.strike(&member, Kind::Manifest);
    until_logged(&member, REPLACED).await;
    member.kill();
    disk.free();
    assert_restarts_with_all_keys(&mut member).await;
}

#[tokio::test]
async fn a_shutdown_waits_for_a_repair_that_lacks_space() {
    for kind in [Kind::Manifest, Kind::Segment] {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut member) = on_small_disk(dir.path(), true).await;
        disk.fill(0);
        Fault::FlipBit.strike(&member, kind);
        member.until(|state| state.disk_full.contains("the self-repair of a corrupt file needs free space")).await;
        member.request_stop();
        until_logged(&member, "waiting for the repair of a corrupt file").await;
        disk.free();
        assert_eq!(member.until_exit().await, Some(0));
        assert_restarts_with_all_keys(&mut member).await;
    }
}

#[tokio::test]
async fn a_disk_stays_full_although_nothing_retries_the_failed_write() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, member) = on_small_disk(dir.path(), true).await;
    let intact = std::fs::read(&Kind::Manifest.files(&member)[0]).unwrap();
    disk.fill(0);
    let manifest = Fault::FlipBit.strike(&member, Kind::Manifest);
    member.until(|state| state.disk_full.contains("the MANIFEST is corrupt")).await;
    std::io::Write::write_all(&mut std::fs::File::options().write(true).open(manifest).unwrap(), &intact).unwrap();
    // These passes take longer than a background error lasts.
    until_scrubbed(&member, 13.0).await;
    assert!(!member.log().contains("the disk has free space again"), "{}", member.log_tail());
    disk.free();
    member.until(|state| state.disk_full.is_empty() && state.alarms.is_empty()).await;
}
