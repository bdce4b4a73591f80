//! The log of changes that continuous backup ships.

use super::*;

#[tokio::test]
async fn following_resumes_at_the_end_of_a_log_of_any_length() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    assert_eq!(reached(&archive).await.unwrap(), Some(9));
    let log = archive_dir(dir.path()).join("log");
    std::fs::create_dir_all(&log).unwrap();
    let write = |after, last| {
        let stretch = RevisionRange { after, last, until: Timestamp::now(), has_small: false };
        std::fs::write(log.join(stretch.name()), "").unwrap();
    };
    write(9, 5_000_000);
    write(5_000_000, 5_000_100);
    assert_eq!(reached(&archive).await.unwrap(), Some(5_000_100));
    // After a later backup, the first segment is no longer listed.
    let mut contents = sent(9, 10);
    if let Content::Begin(begin) = &mut contents[0] {
        begin.revision = 5_000_050;
    }
    let archive = create(&destination, None, Timestamp::now(), blocks(contents), |_| {}).await.unwrap().archive;
    assert_eq!(reached(&archive).await.unwrap(), Some(5_000_100));
}

#[tokio::test]
async fn a_gap_in_the_log_is_noticed_until_a_backup_covers_it() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    ship(&archive, 10..=14, false).await;
    check_no_gap(&archive, 14).await.unwrap();
    let mut log = files(dir.path(), "log");
    log.sort();
    std::fs::remove_file(&log[2]).unwrap();
    check_no_gap(&archive, 11).await.unwrap();
    assert!(matches!(check_no_gap(&archive, 14).await, Err(Error::Gap { .. })));
    make(&destination, 13, 10).await;
    check_no_gap(&archive, 14).await.unwrap();
}

#[tokio::test]
async fn the_log_after_a_backup_is_verified_and_its_faults_are_reported() {
    let (dir, destination) = dir();
    let Created { archive, name, .. } = make(&destination, 9, 10).await;
    let proof = verify_log(&archive, &name).await.unwrap();
    assert_eq!((proof.revision, proof.faults.len(), proof.chosen.log.len()), (9, 0, 0));
    let mut shipper = Shipper::new(archive.clone(), 9);
    for revision in 10..=13 {
        let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
        shipper.add(vec![Event { kv: Some(kv), ..Event::default() }], Timestamp::now(), false);
        shipper.ship(SmallBuckets::default(), |error| panic!("{error}")).await.unwrap();
    }
    let proof = verify_log(&archive, &name).await.unwrap();
    assert_eq!((proof.revision, proof.faults.len(), proof.chosen.log.len()), (13, 0, 4));
    assert_eq!(highest_revision(&destination).await.unwrap(), 13);

    let segments = files(dir.path(), "log");
    let third = segments.iter().find(|path| path.to_string_lossy().contains("/000000000000000b-")).unwrap();
    let mut bytes = std::fs::read(third).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(third, bytes).unwrap();
    // The second verification reports the same, although it skips the marked segment.
    for _ in 0..2 {
        let proof = verify_log(&archive, &name).await.unwrap();
        let faults = proof.faults.join("\n");
        assert!(
            proof.revision == 11 && faults.contains("corrupt") && faults.contains("continues to revision 13"),
            "{faults}"
        );
    }
    // The log after the next backup does not need it.
    let next = make(&destination, 12, 10).await;
    let proof = verify_log(&archive, &next.name).await.unwrap();
    assert_eq!((proof.revision, proof.faults), (13, Vec::<String>::new()));
}

#[tokio::test]
async fn the_log_restores_any_revision_and_time_after_a_backup() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    let event = |revision: i64| {
        let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
        Event { kv: Some(kv), ..Event::default() }
    };
    // Shipping started before the backup, so the log also contains changes that are in the backup.
    let mut shipper = Shipper::new(archive.clone(), 7);
    let mut small = SmallBuckets::default();
    let mut between = Vec::new();
    for revision in 8..=12 {
        shipper.add(vec![event(revision)], Timestamp::now(), false);
        let Content::Rows(lease) = rows("lease", vec![(vec![u8::try_from(revision).unwrap()], vec![1])]) else {
            panic!()
        };
        small.take(lease);
        shipper.ship(small.clone(), |error| panic!("{error}")).await.unwrap();
        between.push(Timestamp::now());
        // The log cannot distinguish two moments in the same millisecond.
        while Timestamp::now().as_millisecond() == between.last().unwrap().as_millisecond() {}
    }
    assert_eq!(revisions(&destination, Target::Newest).await, (2..=12).collect::<Vec<_>>());
    assert_eq!(revisions(&destination, Target::Revision(11)).await, (2..=11).collect::<Vec<_>>());
    assert_eq!(revisions(&destination, Target::Time(between[2])).await, (2..=10).collect::<Vec<_>>());
    let (_, buckets, _) = restored_blocks(&destination, Target::Revision(11)).await;
    let leases = buckets.into_iter().find(|(bucket, _)| bucket == "lease").unwrap().1;
    assert_eq!(leases, [8_u8, 9, 10, 11].map(|id| vec![id]));

    // A segment before all backups, written long before them, is of no use.
    let log = archive_dir(dir.path()).join("log");
    for (last, seconds) in [(7, 3_600), (8, 0), (11, 3_600)] {
        let until = Timestamp::from_second(Timestamp::now().as_second() - seconds).unwrap();
        let stretch = RevisionRange { after: 1, last, until, has_small: false };
        std::fs::write(log.join(stretch.name()), "").unwrap();
    }
    assert_eq!(prune(&archive, Retention { count: Some(1), age: None }, &NOT_STOPPED).await.unwrap().segments, 1);
    assert_eq!(files(dir.path(), "log").len(), 7);
}

#[tokio::test]
async fn small_segments_are_merged_and_deleted_when_no_longer_needed() {
    let (dir, destination) = dir();
    let archive = make(&destination, 9, 10).await.archive;
    let log = || files(dir.path(), "log");
    // Pretend that the segment was merged two days ago.
    let age = |after: i64, last: i64| {
        let prefix = format!("/{after:016x}-{last:016x}-");
        let merged = log().into_iter().find(|path| path.to_string_lossy().contains(&prefix)).unwrap();
        let long_ago = SystemTime::now() - Duration::from_secs(48 * 3_600);
        std::fs::File::options().append(true).open(merged).unwrap().set_modified(long_ago).unwrap();
    };
    ship(&archive, 10..=14, false).await;
    let (_, listed) = find(&destination, None, &Target::Newest).await.unwrap();
    assert_eq!((log().len(), listed.log.len()), (5, 5));
    // The next process merges the segments that the first one left. Each process starts by logging all users, so its
    // first segment is not merged with later ones.
    ship(&archive, 15..=16, true).await;
    assert_eq!(log().len(), 8);
    let (_, chosen) = find(&destination, None, &Target::Newest).await.unwrap();
    let chain: Vec<(i64, i64)> = chosen.log.iter().map(|stretch| (stretch.after, stretch.last)).collect();
    assert_eq!(chain, [(9, 10), (10, 14), (14, 15), (15, 16)]);
    for last in 10..=16 {
        assert_eq!(revisions(&destination, Target::Revision(last)).await, (2..=last).collect::<Vec<_>>());
    }

    age(10, 14);
    ship(&archive, 17..=21, true).await;
    assert_eq!(log().len(), 10, "four inputs are gone, and six segments are new");
    // A restore that listed the inputs earlier still finds them.
    let manifest = archive.manifest(&listed.name).await.unwrap();
    let blocks: Vec<StateBlock> = state::read(&archive, &manifest, &listed).await.unwrap().try_collect().await.unwrap();
    let keys = blocks.into_iter().filter_map(|block| match block.content {
        Some(Content::Rows(found)) if found.bucket == "key" => Some(found.rows.len()),
        _ => None,
    });
    assert_eq!(keys.sum::<usize>(), (2..=14).count());

    age(17, 21);
    let pruned = prune(&archive, Retention { count: Some(1), age: None }, &NOT_STOPPED).await.unwrap();
    assert_eq!((pruned.segments, log().len()), (4, 6));
    assert_eq!(revisions(&destination, Target::Newest).await, (2..=21).collect::<Vec<_>>());
    let proof = verify_log(&archive, &listed.name).await.unwrap();
    assert_eq!((proof.revision, proof.faults), (21, Vec::<String>::new()));
}
