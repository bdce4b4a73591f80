//! Verifies the legacy log after a backup: every segment that a restore would read must be intact, and no revision may
//! be missing.

pub use crate::compat::in_proof::*;

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use jiff::Timestamp;
use prost::Message;
use quorate_api::admin::StateRows;
use quorate_api::mvccpb::KeyValue;

use crate::archive::Archive;
use crate::log::KEYS;
use crate::manifest::main_revision;
use crate::merged::needed;
use crate::restore_plan::{self, End, RestorePlan, RevisionRange, lead};
use crate::{Error, state};

/// Number of segments that are read concurrently.
const READS_MAX: usize = 4;

/// The result of checking the log after a backup.
#[derive(Debug)]
pub struct LogVerification {
    /// The backup with the readable part of the log.
    pub chosen: RestorePlan,
    /// The revision that this restores, and its time.
    pub revision: i64,
    pub time: Timestamp,
    /// The faults found in the log, one line each.
    pub faults: Vec<String>,
}

/// Reads the log after a backup, up to the next backup or to its end.
///
/// # Errors
/// A request to the destination failed, or there is no such backup.
pub async fn verify_log(archive: &Archive, name: &str) -> Result<LogVerification, Error> {
    let (backups, mut noted, mut log) = (archive.fulls().await?, archive.corrupt_parts().await?, archive.log().await?);
    let found = backups.iter().find(|backup| backup.name == name);
    let backup = found.ok_or_else(|| restore_plan::Error::Name(name.to_owned()))?;
    // From that revision on, a restore uses the next backup.
    let next = backups.iter().map(|other| other.revision).filter(|revision| *revision > backup.revision).min();
    let is_behind = |stretch: &RevisionRange| {
        stretch.last > backup.revision && next.is_none_or(|revision| stretch.after < revision)
    };
    let mut faults: Vec<String> = Vec::new();
    // A corrupt segment does not matter if it was later merged from memory.
    let mut before = needed(log.clone());
    before.retain(|stretch| is_behind(stretch) && noted.contains(&stretch.name()));
    for stretch in before {
        match state::segment(archive, &stretch).await {
            // The segment has been repaired.
            Ok(_) => {
                archive.unmark(&format!("damaged/{}", stretch.name())).await;
                noted.remove(&stretch.name());
            }
            Err(error) if error.is_corruption() => {
                faults.push(format!("{} was previously found to be corrupt", stretch.path()));
            }
            Err(error) => return Err(error),
        }
    }
    log.retain(|stretch| !noted.contains(&stretch.name()));
    let mut read = BTreeSet::new();
    // Each pass omits the segments that were unreadable in the previous one, because others may cover the same
    // revisions.
    let chosen = loop {
        let chosen = lead(backup, &needed(log.clone()), next.map_or(End::Whole, End::Revision));
        let unread: BTreeSet<RevisionRange> = chosen.log.iter().chain(&chosen.small).copied().collect();
        let unread: Vec<RevisionRange> = unread.difference(&read).copied().collect();
        let mut checks = stream::iter(unread)
            .map(|stretch| async move { (stretch, state::segment(archive, &stretch).await) })
            .buffered(READS_MAX);
        let before = log.len();
        while let Some((stretch, contents)) = checks.next().await {
            read.insert(stretch);
            match contents {
                Ok(contents) => {
                    let rows = contents.into_iter().flat_map(|(_, blocks)| blocks).map(|(_, rows)| rows);
                    faults.extend(gap(&stretch, rows).map(|gap| format!("{}: {gap}", stretch.path())));
                }
                Err(error) if error.is_corruption() => {
                    faults.push(error.to_string());
                    log.retain(|other| *other != stretch);
                }
                Err(error) => return Err(error),
            }
        }
        if log.len() == before {
            break chosen;
        }
    };
    if let Some(last) = chosen.unreached {
        faults.push(format!("it continues to revision {last}, but an earlier segment is missing"));
    }
    let (revision, time) = chosen.log.last().map_or((backup.revision, backup.time), |last| (last.last, last.until));
    Ok(LogVerification { revision: next.map_or(revision, |next| revision.min(next)), time, chosen, faults })
}

/// Describes what is missing in a segment. Every revision changes a key, and the changes of a revision are numbered.
pub(crate) fn gap(stretch: &RevisionRange, blocks: impl Iterator<Item = StateRows>) -> Option<String> {
    let (mut last, mut changes) = (stretch.after, 0);
    for row in blocks.filter(|block| block.bucket == KEYS).flat_map(|block| block.rows) {
        let revision = main_revision(&row.key);
        let change = row.key.get(9..17).and_then(|sub| sub.first_chunk().copied()).map(u64::from_be_bytes);
        let is_next = (revision == last + 1 && change == Some(0)) || (revision == last && change == Some(changes));
        if !is_next || KeyValue::decode(row.value).is_err() {
            return Some(format!("the change after revision {last} is missing or invalid"));
        }
        changes = if revision == last { changes + 1 } else { 1 };
        last = revision;
    }
    (last != stretch.last).then(|| format!("it ends at revision {last}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::{Segment, SmallBuckets, read};
    use quorate_api::mvccpb::Event;

    /// Describes what is missing in a segment that contains `revisions`, and should contain all revisions after `after`
    /// up to `last`.
    fn missing(after: i64, revisions: &[i64], last: i64) -> Option<String> {
        let mut segment = Segment::after(after);
        let event = |revision: &i64| {
            let kv = KeyValue { key: "k".into(), mod_revision: *revision, ..KeyValue::default() };
            Event { kv: Some(kv), ..Event::default() }
        };
        segment.add(revisions.iter().map(event).collect(), Timestamp::UNIX_EPOCH);
        let (stretch, content) = segment.end(None, &SmallBuckets::default(), Timestamp::UNIX_EPOCH);
        gap(&RevisionRange { last, ..stretch }, read(content).unwrap().into_iter().map(|(_, rows)| rows))
    }

    #[test]
    fn a_missing_revision_in_a_segment_is_detected() {
        assert_eq!(missing(5, &[6, 7, 7, 8], 8), None);
        assert_eq!(missing(5, &[], 5), None);
        assert_eq!(missing(5, &[6, 8], 8).unwrap(), "the change after revision 6 is missing or invalid");
        assert_eq!(missing(5, &[7], 7).unwrap(), "the change after revision 5 is missing or invalid");
        assert_eq!(missing(5, &[6], 7).unwrap(), "it ends at revision 6");
    }
}
