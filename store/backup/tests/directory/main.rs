//! Tests of creating, restoring and pruning backups of synthetic states in a local directory.
#![allow(clippy::unwrap_used)]

mod log;
mod ownership;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use futures::{Stream, StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{Position, StateBegin, StateBlock, StateEnd, StateRow, StateRows, Timeline};
use quorate_api::mvccpb::{Event, KeyValue};
use quorate_backup::archive::{Verification, find, highest_revision};
use quorate_backup::changes::catalog::Catalog;
use quorate_backup::changes::plan::Request;
use quorate_backup::changes::timeline::TimelineId;
use quorate_backup::create::{Created, SourceError, create, create_after_check};
use quorate_backup::follow::{Shipper, check_no_gap, reached};
use quorate_backup::log::SmallBuckets;
use quorate_backup::owner::check_not_in_use;
use quorate_backup::proof::verify_log;
use quorate_backup::prune::prune;
use quorate_backup::restore_plan::RevisionRange;
use quorate_backup::{Access, Archive, Destination, Error, Retention, Target, state};
use tempfile::TempDir;

/// A stop flag that is never set.
static NOT_STOPPED: AtomicBool = AtomicBool::new(false);
const CLUSTER: u64 = 0x0123_4567_89ab_cdef;

fn dir() -> (TempDir, Arc<Destination>) {
    let dir = tempfile::tempdir().unwrap();
    let access = Access {
        environment: BTreeMap::new(),
        instance_credentials: false,
        patience: Duration::from_secs(1),
        tell: |_| {},
    };
    let destination = Destination::open(&format!("file://{}", dir.path().display()), &access).unwrap();
    (dir, Arc::new(destination))
}

fn row_key(revision: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

fn rows(bucket: &str, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Content {
    let rows = rows.into_iter().map(|(key, value)| StateRow { key: key.into(), value: value.into() }).collect();
    Content::Rows(StateRows { bucket: bucket.to_owned(), rows })
}

/// A state as a member sends it: one key for each revision from 2 on, with a value of this size.
fn sent(last: i64, value_bytes: usize) -> Vec<Content> {
    let value = |revision: i64| vec![u8::try_from(revision % 251).unwrap(); value_bytes];
    vec![
        Content::Begin(StateBegin {
            cluster_id: CLUSTER,
            revision: last,
            compact_revision: -1,
            disks: vec!["disk".to_owned()],
            ..StateBegin::default()
        }),
        rows("auth", vec![(b"authRevision".to_vec(), vec![1])]),
        rows("cluster", vec![(b"clusterVersion".to_vec(), b"3.7.0".to_vec())]),
        rows("key", (2..=last).map(|revision| (row_key(revision), value(revision))).collect()),
        rows("lease", vec![(b"lease one".to_vec(), vec![1])]),
        rows("meta", vec![(b"term".to_vec(), vec![1])]),
        Content::End(StateEnd { hash_revision: last, hash: 7, keys: 1, check: None }),
    ]
}

fn blocks(contents: Vec<Content>) -> impl Stream<Item = Result<StateBlock, SourceError>> {
    stream::iter(contents).map(|content| Ok(StateBlock { content: Some(content) }))
}

async fn make(destination: &Arc<Destination>, last: i64, value_bytes: usize) -> Created {
    create(destination, None, Timestamp::now(), blocks(sent(last, value_bytes)), |_| {}).await.unwrap()
}

/// Makes a backup of a cluster on these disks.
async fn make_on(destination: &Arc<Destination>, disks: &[&str], last: i64) -> Result<Created, Error> {
    let mut contents = sent(last, 10);
    if let Content::Begin(begin) = &mut contents[0] {
        begin.disks = disks.iter().map(|disk| (*disk).to_owned()).collect();
    }
    create(destination, None, Timestamp::now(), blocks(contents), |_| {}).await
}

/// The blocks that a restore to this target receives: the first block, the buckets in order with their keys, and the
/// last block.
async fn restored_blocks(
    destination: &Arc<Destination>,
    target: Target,
) -> (StateBegin, Vec<(String, Vec<Vec<u8>>)>, StateEnd) {
    let (archive, chosen) = find(destination, None, &target).await.unwrap();
    let manifest = archive.manifest(&chosen.name).await.unwrap();
    let blocks: Vec<StateBlock> = state::read(&archive, &manifest, &chosen).await.unwrap().try_collect().await.unwrap();
    let (mut begin, mut end, mut buckets) = (None, None, Vec::<(String, Vec<Vec<u8>>)>::new());
    for block in blocks {
        match block.content.unwrap() {
            Content::Begin(found) => begin = Some(found),
            Content::End(found) => end = Some(found),
            Content::Rows(StateRows { bucket, rows }) => {
                let keys = rows.iter().map(|row| row.key.to_vec());
                match buckets.last_mut().filter(|(last, _)| *last == bucket) {
                    Some((_, before)) => before.extend(keys),
                    None => buckets.push((bucket, keys.collect())),
                }
            }
        }
    }
    (begin.unwrap(), buckets, end.unwrap())
}

/// The revisions of the keys that a restore receives.
async fn revisions(destination: &Arc<Destination>, target: Target) -> Vec<i64> {
    let (_, buckets, _) = restored_blocks(destination, target).await;
    let keys = buckets.into_iter().filter(|(bucket, _)| bucket == "key").flat_map(|(_, keys)| keys);
    keys.map(|key| i64::from_be_bytes(key[..8].try_into().unwrap())).collect()
}

/// The directory of the only archive.
fn archive_dir(dir: &Path) -> PathBuf {
    let mut found = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let first = found.next().unwrap();
    assert!(found.next().is_none());
    first
}

fn files(dir: &Path, below: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![archive_dir(dir).join(below)];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).into_iter().flatten() {
            let path = entry.unwrap().path();
            // Files that are being written have a `#` in their name.
            if path.is_dir() {
                dirs.push(path);
            } else if !path.to_string_lossy().contains('#') {
                found.push(path);
            }
        }
    }
    found
}

#[tokio::test]
async fn a_state_is_read_back_in_the_order_that_a_restore_expects() {
    let (_dir, destination) = dir();
    make(&destination, 9, 10).await;
    let (begin, buckets, end) = restored_blocks(&destination, Target::Newest).await;
    let names: Vec<&str> = buckets.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["meta", "auth", "lease", "key"]);
    assert_eq!((begin.revision, begin.lost_lease_seconds, end.hash_revision, end.hash), (9, 0, 9, 7));
    assert_eq!(revisions(&destination, Target::Newest).await, (2..=9).collect::<Vec<_>>());
    // A state that ends earlier has another hash.
    let (begin, _, end) = restored_blocks(&destination, Target::Revision(5)).await;
    assert_eq!((begin.lost_lease_seconds, end.hash_revision), (60, 0));
    assert_eq!(revisions(&destination, Target::Revision(5)).await, [2, 3, 4, 5]);
}

#[tokio::test]
async fn an_interrupted_backup_is_not_listed_and_the_next_one_reuses_its_parts() {
    let (dir, destination) = dir();
    let mut contents = sent(41, 1 << 20);
    contents.truncate(4);
    let interrupted = create(&destination, None, Timestamp::now(), blocks(contents), |_| {}).await;
    assert!(matches!(interrupted, Err(Error::Unfinished)));
    let archive = Archive::all(&destination, None).await.unwrap().remove(0);
    assert!(archive.backups().await.unwrap().is_empty());
    let written = files(dir.path(), "parts").len();
    assert!(written > 1, "{written}");
    let made = make(&destination, 41, 1 << 20).await;
    assert!(made.manifest.parts.len() - made.parts_written >= written, "{} parts, {written}", made.parts_written);
}

#[tokio::test]
async fn parts_deleted_during_a_backup_are_detected() {
    let (dir, destination) = dir();
    make(&destination, 13, 1 << 20).await;
    let path = dir.path().to_owned();
    let last = sent(14, 1 << 20).len() - 1;
    let concurrent = blocks(sent(14, 1 << 20)).enumerate().map(move |(index, block)| {
        if index == last {
            files(&path, "parts").iter().for_each(|part| std::fs::remove_file(part).unwrap());
        }
        block
    });
    let made = create(&destination, None, Timestamp::now(), concurrent, |_| {}).await;
    assert!(matches!(made, Err(Error::Vanished { .. })), "{:?}", made.map(|made| made.name));
    assert_eq!(files(dir.path(), "full").len(), 1, "the first one alone");
}

#[tokio::test]
async fn a_backup_in_progress_protects_its_parts_and_is_listed_only_after_checking_them() {
    let (dir, destination) = dir();
    let first = make(&destination, 12, 1 << 20).await;
    // Another process is deleting, so this one waits.
    let cleaning = archive_dir(dir.path()).join("cleaning");
    std::fs::create_dir_all(&cleaning).unwrap();
    std::fs::write(cleaning.join("other"), "").unwrap();
    let concurrent = async {
        while files(dir.path(), "making").is_empty() {
            tokio::task::yield_now().await;
        }
        let long_ago = SystemTime::now() - Duration::from_secs(48 * 3_600);
        for part in files(dir.path(), "parts") {
            std::fs::File::options().append(true).open(part).unwrap().set_modified(long_ago).unwrap();
        }
        let pruned = prune(&first.archive, Retention { count: Some(1), age: None }, &NOT_STOPPED).await.unwrap();
        assert_eq!((pruned.parts, files(dir.path(), "full").len()), (0, 1));
        std::fs::remove_file(cleaning.join("other")).unwrap();
    };
    tokio::join!(make(&destination, 30, 1 << 20), concurrent);
    assert_eq!((files(dir.path(), "making").len(), files(dir.path(), "full").len()), (0, 2));
    assert_eq!(revisions(&destination, Target::Newest).await.len(), 29);
}

#[tokio::test]
async fn an_undeletable_marker_does_not_fail_a_backup() {
    let (dir, destination) = dir();
    make(&destination, 9, 10).await;
    // Another process is deleting, so this one waits.
    let cleaning = archive_dir(dir.path()).join("cleaning");
    std::fs::create_dir_all(&cleaning).unwrap();
    std::fs::write(cleaning.join("other"), "").unwrap();
    let concurrent = async {
        while files(dir.path(), "making").is_empty() {
            tokio::task::yield_now().await;
        }
        // Replace the marker with a directory, which cannot be deleted as an object.
        let mark = files(dir.path(), "making").remove(0);
        std::fs::remove_file(&mark).unwrap();
        std::fs::create_dir(&mark).unwrap();
        std::fs::remove_file(cleaning.join("other")).unwrap();
    };
    tokio::join!(make(&destination, 10, 10), concurrent);
    assert_eq!(files(dir.path(), "full").len(), 2);
    assert_eq!(revisions(&destination, Target::Newest).await.len(), 9);
}

#[tokio::test]
async fn concurrent_backups_of_different_states_with_one_second_and_revision_get_different_names() {
    let ((dir, destination), time) = (dir(), Timestamp::now());
    let with_lease = async |id: u8| {
        let mut contents = sent(9, 10);
        contents[4] = rows("lease", vec![(vec![id], vec![1])]);
        create(&destination, None, time, blocks(contents), |_| {}).await.unwrap()
    };
    let made = futures::future::join_all((0..4).map(with_lease)).await;
    for Created { archive, name, manifest, .. } in &made {
        assert_eq!(archive.manifest(name).await.unwrap(), *manifest);
    }
    assert_eq!((files(dir.path(), "making").len(), files(dir.path(), "full").len()), (0, 4));
}

#[tokio::test]
async fn the_loss_of_the_newest_manifest_is_detected_without_a_timeline() {
    let (dir, destination) = dir();
    let earlier = Timestamp::now() - Duration::from_mins(1);
    create(&destination, None, earlier, blocks(sent(9, 10)), |_| {}).await.unwrap();
    // A backup at the same revision may have other users and leases.
    for revision in [9, 12] {
        let newest = make(&destination, revision, 10).await;
        std::fs::remove_file(archive_dir(dir.path()).join("full").join(newest.name)).unwrap();
        assert_eq!(find(&destination, None, &Target::Newest).await.unwrap().1.unreached, Some(revision));
    }
}

#[tokio::test]
async fn pruning_keeps_the_previous_backup_if_a_bit_of_the_only_other_one_has_flipped() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    let older = files(dir.path(), "parts");
    make(&destination, 12, 10).await;
    let part = files(dir.path(), "parts").into_iter().find(|part| !older.contains(part)).unwrap();
    let mut content = std::fs::read(&part).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 1;
    std::fs::write(part, content).unwrap();
    for _ in 0..2 {
        prune(&archive, Retention { count: Some(1), age: None }, &NOT_STOPPED).await.unwrap();
    }
    assert_eq!(revisions(&destination, Target::Revision(9)).await.len(), 8);
}

#[tokio::test]
async fn a_rolled_back_cluster_is_rejected() {
    let (dir, destination) = dir();
    make(&destination, 9, 10).await;
    let log = archive_dir(dir.path()).join("log");
    std::fs::create_dir_all(&log).unwrap();
    let until = Timestamp::from_second(Timestamp::now().as_second() - 3_600).unwrap();
    std::fs::write(log.join(RevisionRange { after: 9, last: 99, until, has_small: false }.name()), "").unwrap();
    let rejected = make_on(&destination, &["disk"], 50).await;
    assert!(matches!(rejected, Err(Error::SetBack { held: 99, revision: 50, .. })));
    make_on(&destination, &["disk"], 99).await.unwrap();
}

#[tokio::test]
async fn a_backup_has_the_time_of_its_state_even_with_a_slow_destination() {
    let (dir, destination) = dir();
    make(&destination, 9, 10).await;
    let log = archive_dir(dir.path()).join("log");
    std::fs::create_dir_all(&log).unwrap();
    // Another process has shipped newer changes since the state was read.
    let before = |seconds| Timestamp::from_second(Timestamp::now().as_second() - seconds).unwrap();
    std::fs::write(log.join(RevisionRange { after: 9, last: 99, until: before(90), has_small: false }.name()), "")
        .unwrap();
    let time = before(120);
    let made = create(&destination, None, time, blocks(sent(50, 10)), |_| {}).await.unwrap();
    assert_eq!(made.manifest.time, time);
}

#[tokio::test]
async fn a_backup_is_skipped_once_it_is_known_to_be_corrupt() {
    let (dir, destination) = dir();
    let first = make(&destination, 12, 1 << 20).await;
    let second = make(&destination, 30, 1 << 20).await;
    let old: Vec<&str> = first.manifest.parts.iter().map(|part| part.id.as_str()).collect();
    let new = second.manifest.parts.iter().find(|part| !old.contains(&part.id.as_str())).unwrap();
    let part = files(dir.path(), "parts").into_iter().find(|path| path.ends_with(&new.id)).unwrap();
    std::fs::write(part, "").unwrap();
    let (archive, chosen) = find(&destination, None, &Target::Newest).await.unwrap();
    assert_eq!(chosen.name, second.name);
    let blocks = state::read(&archive, &second.manifest, &chosen).await.unwrap();
    assert!(blocks.try_collect::<Vec<_>>().await.unwrap_err().is_corruption());
    let (_, chosen) = find(&destination, None, &Target::Newest).await.unwrap();
    assert_eq!((chosen.name, chosen.unreached), (first.name, Some(30)), "the unreached revision is reported");
}

#[tokio::test]
async fn an_unreadable_manifest_blocks_pruning_only_while_its_backup_is_retained() {
    let (dir, destination) = dir();
    let (first, archive) = (make(&destination, 9, 10).await.name, make(&destination, 10, 10).await.archive);
    std::fs::write(archive_dir(dir.path()).join("full").join(&first), "").unwrap();
    let keep = |count| Retention { count: Some(count), age: None };
    let kept = prune(&archive, keep(2), &NOT_STOPPED).await;
    assert!(matches!(&kept, Err(Error::Unreadable { name, .. }) if *name == first), "{kept:?}");
    assert_eq!(prune(&archive, keep(1), &NOT_STOPPED).await.unwrap().backups, [first]);
}

#[tokio::test]
async fn parts_are_deleted_with_their_last_backup_and_orphans_after_a_day() {
    let (dir, destination) = dir();
    // No part ends with this row, so the last part is different in the next backup.
    let first = make(&destination, 12, 1 << 20).await;
    make(&destination, 30, 1 << 20).await;
    let orphan = archive_dir(dir.path()).join("parts/aa/aaa");
    std::fs::create_dir_all(orphan.parent().unwrap()).unwrap();
    std::fs::write(&orphan, "").unwrap();
    let before = files(dir.path(), "parts").len();
    let keep_one = Retention { count: Some(1), age: None };
    let pruned = prune(&first.archive, keep_one, &NOT_STOPPED).await.unwrap();
    assert!(pruned.backups == [first.name] && pruned.parts > 0 && orphan.exists(), "{} parts", pruned.parts);
    let before = before - pruned.parts;
    assert_eq!(files(dir.path(), "parts").len(), before);

    let long_ago = SystemTime::now() - Duration::from_secs(48 * 3_600);
    for part in files(dir.path(), "parts") {
        std::fs::File::options().append(true).open(part).unwrap().set_modified(long_ago).unwrap();
    }
    let pruned = prune(&first.archive, keep_one, &NOT_STOPPED).await.unwrap();
    assert!(pruned.parts == 1 && pruned.backups.is_empty() && !orphan.exists());
    assert_eq!(files(dir.path(), "parts").len(), before - pruned.parts);
    assert_eq!(revisions(&destination, Target::Newest).await.len(), 29);
    assert_eq!(files(dir.path(), "cleaning").len(), 0);
}

#[tokio::test]
async fn incomplete_files_of_a_killed_process_are_removed_by_the_next_backup_or_prune() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    let parts = archive_dir(dir.path()).join("parts/aa");
    std::fs::create_dir_all(&parts).unwrap();
    let leave = |name: &str, hours: u64| {
        let left = parts.join(name);
        let modified = SystemTime::now() - Duration::from_secs(hours * 3_600);
        std::fs::File::create(&left).unwrap().set_modified(modified).unwrap();
        left
    };
    let (old, young) = (leave("aaa#1", 48), leave("aab#1", 1));
    make(&destination, 10, 10).await;
    assert!(!old.exists() && young.exists());
    let old = leave("aaa#1", 48);
    prune(&archive, Retention::default(), &NOT_STOPPED).await.unwrap();
    assert!(!old.exists() && young.exists());
}

#[tokio::test]
async fn an_interrupted_prune_deletes_nothing_more_and_removes_its_marker() {
    let (dir, destination) = dir();
    make(&destination, 9, 10).await;
    let archive = make(&destination, 10, 10).await.archive;
    let keep_one = Retention { count: Some(1), age: None };
    assert_eq!(prune(&archive, keep_one, &AtomicBool::new(true)).await.unwrap().backups, [""; 0]);
    assert_eq!((files(dir.path(), "full").len(), files(dir.path(), "cleaning").len()), (2, 0));
    assert_eq!(prune(&archive, keep_one, &NOT_STOPPED).await.unwrap().backups.len(), 1);
}

#[tokio::test]
async fn repaired_objects_are_used_again_after_a_verification() {
    let (dir, destination) = dir();
    let Created { archive, name, manifest, .. } = make(&destination, 9, 10).await;
    ship(&archive, 10..=12, false).await;
    let mut taken = Vec::new();
    for path in [files(dir.path(), "parts"), files(dir.path(), "log")].concat() {
        taken.push((path.clone(), std::fs::read(&path).unwrap()));
        std::fs::write(path, "").unwrap();
    }
    assert!(!verify_log(&archive, &name).await.unwrap().faults.is_empty());
    let (_, chosen) = find(&destination, None, &Target::Newest).await.unwrap();
    assert!(state::read(&archive, &manifest, &chosen).await.is_err_and(|error| error.is_corruption()));
    taken.iter().for_each(|(path, whole)| std::fs::write(path, whole).unwrap());
    assert!(find(&destination, None, &Target::Newest).await.is_err(), "the repaired objects are not verified yet");
    archive.note(&name, &Verification { time: Timestamp::now(), seconds: 1.0, damage: None }).await.unwrap();
    let proof = verify_log(&archive, &name).await.unwrap();
    assert_eq!((proof.revision, proof.faults), (12, Vec::<String>::new()));
    assert_eq!(revisions(&destination, Target::Newest).await, (2..=12).collect::<Vec<_>>());
}

/// Ships these revisions one at a time, the last one with a new user. With `merges`, a merger runs concurrently.
async fn ship(archive: &Archive, revisions: RangeInclusive<i64>, merges: bool) {
    let mut shipper = Shipper::new(archive.clone(), revisions.start() - 1);
    let merger = merges.then(|| shipper.merger());
    let shipping = async {
        let mut small = SmallBuckets::default();
        for revision in revisions.clone() {
            let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
            shipper.add(vec![Event { kv: Some(kv), ..Event::default() }], Timestamp::now(), false);
            if revision == *revisions.end() {
                let Content::Rows(user) = rows("authUsers", vec![(b"user".to_vec(), vec![1])]) else { panic!() };
                small.take(user);
            }
            shipper.ship(small.clone(), |error| panic!("{error}")).await.unwrap();
        }
        drop(shipper);
    };
    let merging = async {
        if let Some(merger) = merger {
            merger.run().await;
        }
    };
    tokio::join!(merging, shipping);
}
