//! Time gaps in the legacy log. Changes are received late if no process was watching for a while, or the destination
//! was not accepting writes. The log records only when they arrived, so it is unknown which of them were committed by
//! an earlier time, and a restore to such a time is rejected.

use jiff::Timestamp;

use crate::archive::Archive;
use crate::log::{KEYS, LATE};
use crate::manifest::{Manifest, main_revision};
use crate::merged::Contents;
use crate::restore_plan::{self, End, RestorePlan, RevisionRange};
use crate::{Error, state};

/// A change in the log.
#[derive(Debug, Clone, Copy)]
struct Change {
    revision: i64,
    time: Timestamp,
    is_late: bool,
}

/// All changes up to this revision are known, and no later change was committed by this time.
#[derive(Debug, Clone, Copy)]
struct Known {
    revision: i64,
    time: Timestamp,
}

/// The last revision that the chosen restore contains.
///
/// # Errors
/// A request to the destination failed, or the state at the target time is unknown.
pub async fn reached(archive: &Archive, manifest: &Manifest, chosen: &RestorePlan) -> Result<i64, Error> {
    let wanted = match chosen.end {
        End::Whole => return Ok(chosen.log.last().map_or(manifest.revision, |last| last.last)),
        End::Revision(revision) => return Ok(revision),
        End::Time(time) => time,
    };
    let (before, beyond): (Vec<RevisionRange>, Vec<RevisionRange>) =
        chosen.log.iter().partition(|stretch| stretch.until <= wanted);
    let received = chosen.small.iter().chain(&before).map(|stretch| stretch.until).filter(|until| *until <= wanted);
    let known = Known {
        revision: before.last().map_or(manifest.revision, |last| last.last),
        time: received.fold(manifest.time, Timestamp::max),
    };
    // There are few of these: only the segments that overlap at that time.
    let mut segments = Vec::with_capacity(beyond.len());
    for stretch in &beyond {
        segments.push(state::segment(archive, stretch).await?);
    }
    Ok(revision_at(segments, known, wanted)?)
}

/// The last revision at the target time, which lies within these segments.
fn revision_at(segments: Vec<Contents>, mut known: Known, wanted: Timestamp) -> Result<i64, restore_plan::Error> {
    let inputs = segments.iter().flatten().map(|(stretch, _)| stretch.until);
    known.time = inputs.filter(|until| *until <= wanted).fold(known.time, Timestamp::max);
    let segments: Vec<Vec<Change>> = segments.into_iter().map(changes).collect();
    for changes in &segments {
        let before = known.revision;
        let news = changes.iter().filter(|change| change.revision > before);
        // A restore never includes a change without its predecessors, regardless of timestamps.
        for change in news.take_while(|change| change.time <= wanted) {
            known = Known { revision: change.revision, time: known.time.max(change.time) };
        }
    }
    let next = segments.iter().filter_map(|changes| changes.iter().find(|change| change.revision > known.revision));
    // Another process may have received the same change on time.
    match next.min_by_key(|change| (change.revision, change.is_late)) {
        Some(next) if next.is_late && wanted > known.time => {
            Err(restore_plan::Error::Late { time: wanted, before: known.time, after: next.time })
        }
        _ => Ok(known.revision),
    }
}

fn changes(contents: Contents) -> Vec<Change> {
    let (mut changes, mut is_late) = (Vec::new(), false);
    for (time, found) in contents.into_iter().flat_map(|(_, blocks)| blocks) {
        if found.bucket == KEYS {
            let rows = found.rows.iter().map(|row| main_revision(&row.key));
            changes.extend(rows.map(|revision| Change { revision, time, is_late }));
        }
        is_late = found.bucket == LATE;
    }
    changes
}

#[cfg(test)]
mod tests {
    use quorate_api::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::log::{Segment, SmallBuckets, read};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// A segment with the given changes: revision, arrival time in seconds, and whether it was late.
    fn segment(after: i64, changes: &[(i64, i64, bool)]) -> Contents {
        let mut segment = Segment::after(after);
        for &(revision, second, is_late) in changes {
            let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
            let events = vec![Event { kv: Some(kv), ..Event::default() }];
            if is_late { segment.add_late(events, at(second)) } else { segment.add(events, at(second)) }
        }
        let (stretch, content) = segment.end(None, &SmallBuckets::default(), at(0));
        vec![(stretch, read(content).unwrap())]
    }

    /// Assumes that all changes up to revision 10 were known at second 100.
    fn restorable_at(segments: &[Contents], second: i64) -> Result<i64, restore_plan::Error> {
        revision_at(segments.to_vec(), Known { revision: 10, time: at(100) }, at(second))
    }

    #[test]
    fn a_time_without_a_watcher_is_rejected_unless_nothing_changed() {
        let log = [segment(10, &[(11, 110, false), (12, 200, true), (13, 200, true), (14, 210, false)])];
        assert_eq!(restorable_at(&log, 105), Ok(10));
        assert_eq!(restorable_at(&log, 110), Ok(11));
        let (before, after) = (at(110), at(200));
        for second in [111, 199] {
            assert_eq!(restorable_at(&log, second), Err(restore_plan::Error::Late { time: at(second), before, after }));
        }
        // Both times in the error can be restored.
        assert_eq!(restorable_at(&log, 200), Ok(13));
        assert_eq!(restorable_at(&log, 209), Ok(13));
    }

    #[test]
    fn a_time_is_restorable_if_another_process_was_watching() {
        let late = segment(10, &[(11, 200, true), (12, 200, true)]);
        let in_time = segment(10, &[(11, 110, false), (12, 150, false)]);
        for log in [[late.clone(), in_time.clone()], [in_time, late]] {
            assert_eq!(
                [restorable_at(&log, 105), restorable_at(&log, 120), restorable_at(&log, 160)],
                [Ok(10), Ok(11), Ok(12)]
            );
        }
    }
}
