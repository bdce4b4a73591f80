//! Which cluster or timeline owns a destination.

use super::*;

/// A state on the timeline with this id.
fn on_timeline(id: u64, last: i64) -> Vec<Content> {
    let mut contents = sent(last, 10);
    if let Content::Begin(begin) = &mut contents[0] {
        begin.position = Some(Position { timeline: id, sequence: 1, revision: last, ..Position::default() });
        begin.timeline = Some(Timeline { start: begin.position, ..Timeline::default() });
    }
    contents
}

#[tokio::test]
async fn a_backup_fails_if_the_destination_was_taken_over_after_its_check() {
    let ((_dir, destination), now) = (dir(), Timestamp::now());
    for id in [1, 2] {
        create(&destination, None, now, blocks(on_timeline(id, 9)), |_| {}).await.unwrap();
    }
    for late in [on_timeline(1, 12), sent(12, 10)] {
        let made = create_after_check(&destination, None, Some(TimelineId(1)), now, blocks(late), |_| {}).await;
        assert!(matches!(made, Err(Error::TimelineTaken { .. })), "{:?}", made.map(|made| made.name));
    }
}

#[tokio::test]
async fn of_two_timelines_that_claim_an_empty_destination_only_the_owner_succeeds() {
    let ((_dir, destination), now) = (dir(), Timestamp::now());
    let claim = |id| create_after_check(&destination, None, None, now, blocks(on_timeline(id, 9)), |_| {});
    let made = futures::future::join_all([1, 2].map(claim)).await;
    let succeeded: Vec<_> = made.iter().flatten().map(|made| made.manifest.anchor.unwrap().timeline.id).collect();
    let stored = Catalog::load(&destination, None).await.unwrap().timelines;
    assert!(succeeded.len() < 2);
    assert_eq!(stored.iter().map(|stored| stored.timeline.id).collect::<Vec<_>>(), succeeded);
}

#[tokio::test]
async fn a_backup_after_a_downgrade_is_the_newest_although_its_clock_is_behind() {
    let (dir, destination) = dir();
    let ahead = Timestamp::now() + Duration::from_secs(3_600);
    create(&destination, None, ahead, blocks(on_timeline(1, 9)), |_| {}).await.unwrap();
    let made = make(&destination, 12, 10).await;
    prune(&made.archive, Retention { count: Some(1), age: None }, &NOT_STOPPED).await.unwrap();
    let (catalog, target) = (Catalog::load(&destination, None).await.unwrap(), Target::Newest);
    assert!(catalog.plan(&Request { target, timeline: None, allow_incomplete: false }).unwrap().is_none());
    assert_eq!(revisions(&destination, Target::Newest).await.len(), 11);

    std::fs::remove_file(archive_dir(dir.path()).join("full").join(made.name)).unwrap();
    let catalog = Catalog::load(&destination, None).await.unwrap();
    assert_eq!(catalog.timelines[0].windows()[0].revisions.1, 8, "the end of the timeline is not the newest state");
}

#[tokio::test]
async fn clusters_with_the_same_id_and_different_disks_get_separate_archives() {
    let (_dir, destination) = dir();
    let mut clusters = Vec::new();
    // Members are replaced one by one, and then all at once.
    for (disks, last) in [(&["a", "b", "c"][..], 9), (&["b", "c", "d"], 10), (&["d", "e", "f"], 11), (&["g"], 3)] {
        clusters.push(make_on(&destination, disks, last).await.unwrap().archive.cluster().to_owned());
    }
    assert!(clusters[..3].iter().all(|cluster| *cluster == clusters[0]) && clusters[3] != clusters[0], "{clusters:?}");
    assert_eq!(Archive::all(&destination, None).await.unwrap().len(), 2);
    assert_eq!(revisions(&destination, Target::Revision(10)).await.len(), 9);
}

#[tokio::test]
async fn a_destination_with_only_other_clusters_backups_is_in_use() {
    let (_dir, destination) = dir();
    let begin = |cluster_id, disk: &str| {
        let disks = vec![disk.to_owned()];
        StateBegin { cluster_id, disks, ..StateBegin::default() }
    };
    let (own, new) = (begin(CLUSTER, "disk"), begin(CLUSTER, "another"));
    check_not_in_use(&destination, &new).await.unwrap();
    let made = make(&destination, 9, 10).await;
    check_not_in_use(&destination, &own).await.unwrap();
    for other in [&new, &begin(1, "disk")] {
        let error = check_not_in_use(&destination, other).await.unwrap_err();
        assert!(matches!(&error, Error::Taken { cluster, .. } if cluster == made.archive.cluster()), "{error}");
    }
    make_on(&destination, &["another"], 9).await.unwrap();
    check_not_in_use(&destination, &new).await.unwrap();
}
