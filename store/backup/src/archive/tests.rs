//! Tests of backups in cold storage, and of backups dated by a wrong clock.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use quorate_api::admin::state_block::Content;
use quorate_api::admin::{StateBegin, StateBlock, StateEnd};
use tempfile::TempDir;

use super::*;
use crate::create::create;
use crate::prune::prune;
use crate::{Access, Retention};

fn opened(dir: &TempDir) -> Destination {
    let (environment, timeout) = (BTreeMap::new(), Duration::from_secs(1));
    let access = Access { environment, instance_credentials: false, patience: timeout, tell: |_| {} };
    Destination::open(&format!("file://{}", dir.path().display()), &access).unwrap()
}

/// Backs up an empty cluster. Returns the backup's name and the path of its manifest.
async fn make(destination: &Arc<Destination>, revision: i64) -> (String, String) {
    make_at(destination, "disk", revision, Timestamp::now()).await
}

async fn make_at(destination: &Arc<Destination>, disk: &str, revision: i64, time: Timestamp) -> (String, String) {
    let begin = StateBegin { cluster_id: 1, revision, disks: vec![disk.to_owned()], ..StateBegin::default() };
    let blocks = [Content::Begin(begin), Content::End(StateEnd::default())];
    let blocks = stream::iter(blocks.map(|content| Ok(StateBlock { content: Some(content) })));
    let made = create(destination, None, time, blocks, |_| {}).await.unwrap();
    let manifest = made.archive.path(&format!("full/{}", made.name));
    (made.name, manifest)
}

#[tokio::test]
async fn a_backup_in_cold_storage_does_not_hide_newer_backups() {
    let dir = tempfile::tempdir().unwrap();
    let destination = Arc::new(opened(&dir));
    let (first, second) = (make(&destination, 5).await, make(&destination, 9).await);
    let keep = |count| Retention { count: Some(count), age: None };

    let destination = Arc::new(opened(&dir).with_cold(&first.1));
    let (archive, chosen) = find(&destination, None, &Target::Newest).await.unwrap();
    assert_eq!(chosen.name, second.0);
    assert!(find(&destination, None, &Target::Name(first.0.clone())).await.is_err_and(|error| error.is_cold()));
    let kept = prune(&archive, keep(2), &AtomicBool::new(false)).await;
    assert!(matches!(&kept, Err(Error::Unreadable { source, .. }) if source.is_cold()), "{kept:?}");

    let newest_is_cold = Arc::new(opened(&dir).with_cold(&second.1));
    assert!(find(&newest_is_cold, None, &Target::Newest).await.is_err_and(|error| error.is_cold()));

    assert_eq!(prune(&archive, keep(1), &AtomicBool::new(false)).await.unwrap().backups, [first.0]);
}

#[tokio::test]
async fn the_newest_state_comes_from_the_last_cluster_even_if_an_earlier_clock_was_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let destination = Arc::new(opened(&dir));
    let (_, before) = make_at(&destination, "before", 5, Timestamp::now() + Duration::from_secs(86_400)).await;
    let before = File::options().write(true).open(dir.path().join(before)).unwrap();
    before.set_modified(SystemTime::now() - Duration::from_secs(3_600)).unwrap();
    let (last, _) = make_at(&destination, "last", 9, Timestamp::now()).await;
    assert_eq!(find(&destination, None, &Target::Newest).await.unwrap().1.name, last);
}
