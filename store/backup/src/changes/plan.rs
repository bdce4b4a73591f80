//! Chooses the backup that restores a target. Nothing here does I/O.
//!
//! A revision or a time is restored only if the log shows the change after it, or if it is the timeline's last stored
//! position. Otherwise leases or users may have changed in between without being recorded.

use jiff::Timestamp;

use super::catalog::Catalog;
use super::segment::{SegmentName, chain};
use super::timeline::{Anchor, Head, Mark, Timeline, TimelineId, time};
use crate::{Target, restore_plan};

/// The time of a backup comes from a clock that may differ from the leader's, so it proves nothing about commit times.
const AFTER_LAST_CHANGE: &str = ", because that is after its last stored change. For the newest stored state, use its revision, or in a restore omit the target";

/// A backup of a timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    pub name: String,
    /// The member's clock when it was read.
    pub time: Timestamp,
    pub(crate) anchor: Anchor,
    pub(crate) is_corrupt: bool,
}

/// What a destination holds of one timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub timeline: Timeline,
    pub cluster: String,
    /// The last position that is known to have been stored.
    pub tip: Mark,
    pub(crate) generation: u64,
    /// In the order of their positions.
    pub(crate) bases: Vec<Base>,
    pub(crate) segments: Vec<SegmentName>,
    /// The segments that were found to be corrupt before.
    pub(crate) corrupt: Vec<SegmentName>,
    /// The last commit time of each segment, and the destination's clock when it was stored.
    pub(crate) uploads: Vec<(Timestamp, Timestamp)>,
    /// The revision of a backup beyond `tip` whose manifest cannot be read.
    pub(crate) unreadable_revision: Option<i64>,
    /// Without a readable head, objects beyond `tip` may have been lost.
    pub(crate) has_head: bool,
    /// A child has forked after `tip`, so this timeline had changes that were never stored.
    pub(crate) is_continued: bool,
}

/// A range of revisions and commit times that can be restored, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    pub revisions: (i64, i64),
    pub times: (Timestamp, Timestamp),
}

/// What to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub target: Target,
    /// Use this timeline instead of the current one and its ancestors.
    pub timeline: Option<TimelineId>,
    /// Accept the last state before missing or corrupt objects.
    pub allow_incomplete: bool,
}

/// The backup from which a restore starts.
#[derive(Debug, Clone, Copy)]
pub struct Plan<'c> {
    pub stored: &'c Stored,
    pub base: &'c Base,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("there is no timeline {0}: `quoratectl backup list` shows the timelines")]
    NoTimeline(TimelineId),
    #[error("{target} cannot be restored{on}. These can be restored: {windows}")]
    NotCovered { target: String, on: String, windows: String },
    #[error(
        "{time} is in the future. If you meant another time zone, write it as 2026-12-24T03:00:00+01:00; for the newest state, omit the \
         time. These can be restored: {windows}"
    )]
    Future { time: Timestamp, windows: String },
    #[error(
        "cannot restore {target}: {reason}. Choose another target from `quoratectl backup list`, or put the objects back and run `quoratectl \
         backup verify` with the name of the backup. To accept an older state of this timeline, pass --allow-incomplete \
         (spec.bootstrap.backup.allowIncomplete)"
    )]
    Incomplete { target: String, reason: String },
    #[error(
        "cannot restore the newest state: there is no good backup on timeline {id}. Its first backup may have been interrupted. \
         If the cluster still runs, take one. These can be restored: {windows}"
    )]
    NoBackup { id: TimelineId, windows: String },
    #[error(
        "cannot choose a timeline for {target}: {reason}. Name one with --timeline (spec.bootstrap.backup.timeline): {windows}"
    )]
    Ambiguous { target: String, reason: String, windows: String },
}

/// A target in words. Restored members store this text, so it must not change.
pub fn describe(target: &Target) -> String {
    match target {
        Target::Newest => "the newest state".to_owned(),
        Target::Name(name) => format!("backup {name}"),
        Target::Time(time) => format!("the state at {time}"),
        Target::Revision(revision) => format!("revision {revision}"),
    }
}

/// Whether a position is later than the target.
pub(crate) fn is_beyond(mark: Mark, target: &Target) -> bool {
    match target {
        Target::Time(time) => mark.time() > *time,
        Target::Revision(revision) => mark.revision > *revision,
        Target::Newest | Target::Name(_) => false,
    }
}

impl Stored {
    pub(crate) fn new(Head { timeline, generation, tip }: Head, cluster: &str) -> Stored {
        let (bases, segments, corrupt) = (Vec::new(), Vec::new(), Vec::new());
        Stored {
            timeline,
            cluster: cluster.to_owned(),
            tip,
            generation,
            bases,
            segments,
            corrupt,
            uploads: Vec::new(),
            unreadable_revision: None,
            has_head: true,
            is_continued: false,
        }
    }

    /// The time of its last change or backup.
    pub(crate) fn last_time(&self) -> Timestamp {
        self.bases.iter().map(|base| base.time).fold(self.tip.time(), Timestamp::max)
    }

    fn good_bases(&self) -> impl DoubleEndedIterator<Item = &Base> {
        self.bases.iter().filter(|base| !base.is_corrupt)
    }

    fn good_segments(&self) -> Vec<SegmentName> {
        self.segments.iter().copied().filter(|name| !self.corrupt.contains(name)).collect()
    }

    /// Whether a restore can reach the tip, as far as names and earlier verifications show.
    pub(crate) fn is_complete(&self) -> bool {
        let reached = self.good_bases().next_back().map(|base| reach(base, &self.good_segments()));
        reached == Some(self.tip) && self.is_tip_certain()
    }

    /// Whether nothing indicates that more than `tip` was stored.
    pub(crate) fn is_tip_certain(&self) -> bool {
        self.has_head && self.unreadable_revision.is_none()
    }

    /// Describes the data that is lost after a position.
    pub(crate) fn loss_after(&self, end: Mark) -> String {
        let (id, Mark { revision, sequence, .. }) = (self.timeline.id, end);
        if end == self.tip && !self.has_head {
            return format!(
                "the head of timeline {id} is missing or corrupt, so changes after revision {revision} may be lost"
            );
        }
        let known = self.unreadable_revision.unwrap_or(self.tip.revision);
        format!(
            "timeline {id} was stored up to revision {known}, but objects after revision {revision} (position {sequence}) are missing or corrupt, \
             or `follow` exited before it had closed a gap with a backup"
        )
    }

    /// Whether the target is known to be the state at `end`, although no later change is known.
    pub(crate) fn ends_at(&self, end: Mark, request: &Request) -> bool {
        let is_tip = end == self.tip && self.is_tip_certain();
        let is_last = (is_tip && !self.is_continued) || request.allow_incomplete;
        match request.target {
            Target::Newest => is_tip || is_last,
            Target::Name(_) => true,
            Target::Revision(revision) => is_last && revision == end.revision,
            Target::Time(time) => is_last && time == end.time(),
        }
    }

    /// The positions that are known without reading a segment or a part.
    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        let backups = self.bases.iter().flat_map(|base| [base.anchor.oldest, base.anchor.position].map(Mark::from));
        backups.chain(self.segments.iter().map(|name| name.last)).chain([self.tip])
    }

    /// The restorable ranges, oldest first.
    pub fn windows(&self) -> Vec<Window> {
        let segments = self.good_segments();
        let mut spans: Vec<(Anchor, Mark)> =
            self.good_bases().map(|base| (base.anchor, reach(base, &segments))).collect();
        spans.sort_by_key(|(anchor, _)| (anchor.oldest.sequence, anchor.oldest_revision));
        spans.dedup_by(|(next, next_end), (_, end)| {
            let overlaps = next.oldest.sequence <= end.sequence;
            if overlaps {
                *end = (*end).max(*next_end);
            }
            overlaps
        });
        let window = |(anchor, end): (Anchor, Mark)| {
            let open = i64::from(end != self.tip || self.is_continued || !self.is_tip_certain());
            let until = time(end.time_ms - open);
            Window {
                revisions: (anchor.oldest_revision, end.revision - open),
                times: (time(anchor.oldest.time_ms), until),
            }
        };
        spans.into_iter().map(window).collect()
    }

    /// Rewinding a later backup reads no segments, so it is preferred.
    fn base_for(&self, request: &Request) -> Option<&Base> {
        let target = &request.target;
        let rewinds = |base: &&Base| {
            let Anchor { position, oldest, oldest_revision, .. } = base.anchor;
            is_beyond(position.into(), target)
                && !is_beyond(Mark { revision: oldest_revision, ..oldest.into() }, target)
        };
        self.good_bases().find(rewinds).or_else(|| {
            let base = self.good_bases().rfind(|base| !is_beyond(base.anchor.position.into(), target))?;
            let end = reach(base, &self.segments);
            (is_beyond(end, target) || self.ends_at(end, request)).then_some(base)
        })
    }
}

/// The last position to which these segments lead from a backup.
fn reach(base: &Base, segments: &[SegmentName]) -> Mark {
    let position = base.anchor.position;
    chain(segments, position.sequence).last().map_or(position.into(), |name| name.last)
}

impl Window {
    /// The revisions and the times, formatted for display.
    pub fn describe(&self) -> (String, String) {
        let Window { revisions: (first, last), times: (from, until) } = *self;
        let revisions = if first <= last { format!("{first} to {last}") } else { "none".to_owned() };
        (revisions, if from <= until { format!("{from} to {until}") } else { "none".to_owned() })
    }
}

impl Catalog {
    /// Chooses the backup; `None` if the target belongs to backups without a timeline.
    ///
    /// # Errors
    /// The target cannot be restored exactly.
    pub fn plan(&self, request: &Request) -> Result<Option<Plan<'_>>, Error> {
        if let Target::Name(name) = &request.target {
            let all =
                self.timelines.iter().flat_map(|stored| stored.bases.iter().map(move |base| Plan { stored, base }));
            let mut named = all.filter(|plan| plan.base.name == *name);
            return Ok(named.find(|plan| request.timeline.is_none_or(|id| id == plan.stored.timeline.id)));
        }
        let stored = match request.timeline {
            Some(TimelineId::LEGACY) if self.legacy.is_some() || self.legacy_log.is_some() => return Ok(None),
            Some(id) => self.get(id).ok_or(Error::NoTimeline(id))?,
            None => match self
                .timeline_for(&request.target)?
                .filter(|stored| !self.is_continued_by_legacy(stored, &request.target))
            {
                Some(stored) => stored,
                None if self.legacy.is_some() || self.legacy_log.is_some() || self.timelines.is_empty() => {
                    return Ok(None);
                }
                None => return Err(self.not_covered(&request.target, None)),
            },
        };
        let mut parts = self.timelines.iter().filter(|part| part.timeline.id == stored.timeline.id);
        match parts.find_map(|stored| Some(Plan { stored, base: stored.base_for(request)? })) {
            Some(plan) => Ok(Some(plan)),
            None if request.target == Target::Newest => Err(self.incomplete(stored)),
            None => Err(self.not_covered(&request.target, Some(stored))),
        }
    }

    /// Whether the target is in later backups or segments without a timeline: from after a downgrade, or from an earlier release.
    fn is_continued_by_legacy(&self, stored: &Stored, target: &Target) -> bool {
        let last = stored.last_time();
        let is_later = |legacy: &Option<(Timestamp, i64, String)>, least_revision: i64| {
            legacy.as_ref().is_some_and(|(time, revision, cluster)| {
                *time > last && (*cluster != stored.cluster || *revision >= least_revision)
            })
        };
        // The log of another cluster does not make that cluster the current one.
        let log = self.legacy_log.clone().filter(|(.., cluster)| *cluster == stored.cluster);
        (is_later(&self.legacy, stored.tip.revision) || is_later(&log, stored.tip.revision + 1))
            && match *target {
                Target::Time(time) => time > last,
                Target::Revision(revision) => revision > stored.tip.revision,
                Target::Newest | Target::Name(_) => true,
            }
    }

    /// Adds what the timelines can restore to an error about the legacy log, which describes only that log.
    pub fn explain_legacy(&self, error: restore_plan::Error, target: &Target) -> crate::Error {
        if self.timelines.iter().all(|stored| stored.windows().is_empty())
            || !matches!(target, Target::Time(_) | Target::Revision(_))
        {
            return error.into();
        }
        let windows = format!("{}\nFrom the backups without a timeline: {error}", self.describe_windows());
        Error::NotCovered { target: describe(target), on: String::new(), windows }.into()
    }

    pub(super) fn describe_windows(&self) -> String {
        let described = self.timelines.iter().flat_map(|stored| {
            stored.windows().into_iter().map(move |window| {
                let (revisions, times) = window.describe();
                format!("\n  --timeline={}: revisions {revisions}, times {times}", stored.timeline.id)
            })
        });
        let legacy = self.legacy_revision().map(|revision| {
            format!("\n  --timeline={}: the backups without a timeline, up to revision {revision}", TimelineId::LEGACY)
        });
        described.chain(legacy).chain(["\n  any intact backup, by its name".to_owned()]).collect()
    }

    pub(super) fn not_covered(&self, target: &Target, on: Option<&Stored>) -> Error {
        let windows = self.describe_windows();
        match *target {
            Target::Time(time) if time > Timestamp::now() => Error::Future { time, windows },
            _ => {
                let is_after = |stored: &Stored| matches!(*target, Target::Time(time) if time > stored.tip.time());
                let reason = if on.is_some_and(is_after) { AFTER_LAST_CHANGE } else { "" };
                let on = on.map_or(String::new(), |stored| format!(" on timeline {}{reason}", stored.timeline.id));
                Error::NotCovered { target: describe(target), on, windows }
            }
        }
    }

    fn incomplete(&self, stored: &Stored) -> Error {
        let Some(base) = stored.good_bases().next_back() else {
            return Error::NoBackup { id: stored.timeline.id, windows: self.describe_windows() };
        };
        let reason = stored.loss_after(reach(base, &stored.segments));
        Error::Incomplete { target: describe(&Target::Newest), reason }
    }
}
