//! Tests of which segments are merged, and of reading merged segments. The model test is in [`model`].

mod model;

use quorate_api::mvccpb::{Event, KeyValue};

use super::*;
use crate::log::{Segment, SmallBuckets};

const LEASES: &str = "lease";
const NONE: [(i64, i64); 0] = [];

fn at(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap()
}

fn event(revision: i64) -> Event {
    let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
    Event { kv: Some(kv), ..Event::default() }
}

/// Leases and users as a cluster reports them. `user` is both the name of the only user and the auth revision.
fn small(leases: &BTreeSet<u64>, user: u64) -> SmallBuckets {
    let row = |key: u64| StateRow { key: key.to_string().into(), value: user.to_string().into() };
    let rows = |bucket: &str, rows| StateRows { bucket: bucket.to_owned(), rows };
    let lease = |id: &u64| StateRow { key: id.to_string().into(), value: "ttl".into() };
    let mut small = SmallBuckets::default();
    small.take(rows(LEASES, leases.iter().map(lease).collect()));
    small.take(rows("auth", vec![row(0)]));
    small.take(rows("authUsers", vec![row(user)]));
    small
}

/// A segment with a change for each revision, until this second, and with a lease; with `changes_users` also with another user.
fn written(after: i64, last: i64, second: i64, changes_users: bool) -> Written {
    let mut segment = Segment::after(after);
    segment.add((after + 1..=last).map(event).collect(), at(second * 1_000));
    let (none, one) = (BTreeSet::new(), BTreeSet::from([second.unsigned_abs()]));
    let (stretch, content) =
        segment.end(Some(&small(&none, 0)), &small(&one, u64::from(changes_users)), at(second * 1_000));
    Written { stretch, content: content.into() }
}

/// The segment of revision `n + 1`, until second `n`.
fn plain(n: i64) -> Written {
    written(n, n + 1, n, false)
}

/// The revision ranges of the merged segments that these inputs produce.
fn spans(inputs: impl IntoIterator<Item = Written>) -> Vec<(i64, i64)> {
    let mut span = Span::default();
    let merged = inputs.into_iter().filter_map(|input| span.add(input));
    merged.map(|merged| (merged.stretch.after, merged.stretch.last)).collect()
}

#[test]
fn small_segments_of_ten_minutes_become_one() {
    let every = |seconds: i64, count: i64| spans((0..count).map(|n| written(n, n + 1, n * seconds, false)));
    assert_eq!(every(5, 120), NONE);
    assert_eq!(every(5, 300), [(0, 121), (121, 242)]);
    // At a low write rate, a span stays open until it has enough inputs.
    assert_eq!(every(400, 5), [(0, 4)]);
    assert_eq!(every(3_600, 5), [(0, 4)]);
}

#[test]
fn a_user_change_a_gap_or_a_backward_clock_jump_ends_a_span() {
    let five = || (0..5).map(plain);
    assert_eq!(spans(five().chain([written(5, 6, 6, true)])), [(0, 6)]);
    assert_eq!(spans(five().chain([plain(6)])), [(0, 5)]);
    assert_eq!(spans(five().chain([written(5, 6, 1, false)])), [(0, 5)]);
    assert_eq!(spans([plain(0), plain(1), written(2, 3, 3, true)]), NONE, "these are too few");
    let Written { stretch, content } = plain(5);
    let far = Written { stretch: RevisionRange { last: SEGMENT_REVISIONS_MAX + 1, ..stretch }, content };
    assert_eq!(spans(five().chain([far])), [(0, 5)], "a listing of the end of the log would miss it");
}

#[test]
fn large_and_already_merged_segments_are_not_merged() {
    let long = |n: i64, bytes: usize| {
        let kv = KeyValue { mod_revision: n + 1, value: vec![7; bytes].into(), ..KeyValue::default() };
        let mut segment = Segment::after(n);
        segment.add(vec![Event { kv: Some(kv), ..Event::default() }], at(n));
        let (stretch, content) = segment.end(Some(&SmallBuckets::default()), &SmallBuckets::default(), at(n));
        Written { stretch, content: content.into() }
    };
    assert_eq!(spans((0..5).map(|n| long(n, INPUT_BYTES_MAX))), NONE);
    assert_eq!(spans((0..9).map(|n| long(n, INPUT_BYTES_MAX - 100))), [(0, 4), (4, 8)]);
    let mut span = Span::default();
    let merged = (0..5).chain([6]).find_map(|n| span.add(plain(n))).unwrap();
    assert_eq!(spans([merged].into_iter().chain((5..9).map(plain))), NONE);
}

#[test]
fn lease_only_segments_are_merged_with_the_preceding_key_changes() {
    let leases = |count: i64| (1..=count).map(|second| written(5, 5, second, false));
    let next = || [written(5, 6, 10_000, false)];
    assert_eq!(spans(leases(900).chain(next())), NONE);
    assert_eq!(spans([written(4, 5, 0, false)].into_iter().chain(leases(900)).chain(next())), [(4, 5)]);
    assert_eq!(spans([written(4, 5, 0, false)].into_iter().chain(leases(2_000)).chain(next())), [(4, 5)]);
}

#[test]
fn a_merged_segment_keeps_its_inputs_and_reads_as_one_segment_in_older_versions() {
    let mut span = Span::default();
    let merged = (0..4).chain([8]).find_map(|n| span.add(plain(n))).unwrap();
    let whole = RevisionRange { after: 0, last: 4, until: at(3_000), has_small: true };
    assert_eq!(merged.stretch, whole);
    let inputs = (0..4).map(plain).map(|input| (input.stretch, log::read(input.content).unwrap()));
    let inputs: Contents = inputs.collect();
    assert_eq!(read(whole, merged.content.clone()).unwrap(), inputs);
    let mut blocks = log::read(merged.content.clone()).unwrap();
    blocks.retain(|(_, rows)| rows.bucket != INPUTS);
    assert_eq!(blocks.len(), inputs.iter().map(|(_, blocks)| blocks.len()).sum::<usize>());
    for end in 0..merged.content.len() {
        let found = read(whole, merged.content.slice(..end));
        assert!(found.is_none_or(|found| found != inputs), "cut off at {end}");
    }
}

#[test]
fn a_merged_segment_stored_in_format_1_is_readable() {
    let stored = "720a06696e7075747312320a26303030303030303030303030303030352d303030303030303030303030303030362d313030301208000000\
                  000000003512340a28303030303030303030303030303030362d303030303030303030303030303030362d323030302d73120800000000\
                  00000010120a0474696d65120a120800000000000003e8210a036b6579121a0a1100000000000000065f000000000000000012050a016b\
                  18060f0a056c6561736512060a0131120161";
    let stretch = |after, last, ms, has_small| RevisionRange { after, last, until: at(ms), has_small };
    let row = |key: Vec<u8>, value: Vec<u8>| vec![StateRow { key: key.into(), value: value.into() }];
    let block = |ms, bucket: &str, rows| vec![(at(ms), StateRows { bucket: bucket.to_owned(), rows })];
    let key = [&6_i64.to_be_bytes()[..], b"_", &[0; 8]].concat();
    let value = event(6).kv.unwrap().encode_to_vec();
    let expected = [
        (stretch(5, 6, 1_000, false), block(1_000, "key", row(key, value))),
        (stretch(6, 6, 2_000, true), block(0, LEASES, row(b"1".to_vec(), b"a".to_vec()))),
    ];
    assert_eq!(read(stretch(5, 6, 2_000, true), hex::decode(stored).unwrap().into()).unwrap(), expected);
}

#[test]
fn names_show_what_a_restore_needs_and_what_is_still_to_be_merged() {
    let stretch = |after, last, second| RevisionRange { after, last, until: at(second * 1_000), has_small: false };
    let merged = stretch(0, 30, 30);
    let inputs = [stretch(0, 10, 10), stretch(10, 10, 15), stretch(10, 20, 20), stretch(20, 30, 30)];
    let next = [stretch(30, 30, 35), stretch(30, 40, 40), stretch(40, 50, 50)];
    // A second process has also shipped this range.
    let other = stretch(33, 38, 39);
    let log = [&[merged, other][..], &inputs, &next].concat();
    assert_eq!(needed(log.clone()), [&[merged, other][..], &next].concat());
    let half_deleted = [merged, inputs[2], inputs[3], next[0]];
    assert_eq!(needed(half_deleted.to_vec()), [merged, next[0]]);
    let earlier = [stretch(5, 15, 16), stretch(15, 28, 29)];
    assert_eq!(needed([&log[..], &earlier].concat()), [&[merged, other][..], &next, &earlier].concat());

    let listed = |log: &[RevisionRange], bytes| -> Vec<Listed> {
        log.iter().map(|stretch| Listed { stretch: *stretch, modified: stretch.until, bytes }).collect()
    };
    assert_eq!(unmerged(&listed(&log, 9), 50), next);
    assert_eq!(unmerged(&listed(&log, 9), 40), next[..2]);
    assert_eq!(unmerged(&listed(&log, 9), 45), Vec::<RevisionRange>::new(), "something is missing");
    assert_eq!(unmerged(&listed(&log, READ_BACK_BYTES_MAX / 2), 50), next[1..]);
    let later = stretch(50, 60, 50 + SPAN_SECONDS);
    assert_eq!(unmerged(&listed(&[&log[..], &[later]].concat(), 9), 60), [next[2], later]);

    let log = listed(&[&log[..], &[stretch(30, 50, 50)]].concat(), 9);
    let due = |second| due(&log, at((second + INPUTS_KEPT_SECONDS) * 1_000));
    assert_eq!(due(30), (Covered::new(), Some(0)));
    let mut expected = inputs.to_vec();
    expected.swap(1, 2);
    assert_eq!(due(31), (Covered::from([(merged, expected)]), Some(30)));
    assert_eq!((due(51).0.len(), due(51).1), (2, None));
}
