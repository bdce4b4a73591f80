//! Chooses the timeline for a target that does not name one, and fails if the choice is ambiguous. Nothing here does
//! I/O.

use jiff::Timestamp;

use super::catalog::Catalog;
use super::plan::{Error, Stored, describe, is_beyond};
use super::timeline::{Cause, Mark, TimelineId};
use crate::Target;

/// A commit time that is further ahead of another clock causes a warning.
const SKEW_SECONDS_MAX: i64 = 5;

impl Catalog {
    pub(super) fn timeline_for(&self, target: &Target) -> Result<Option<&Stored>, Error> {
        let started = self.timelines.iter().find(|stored| !is_beyond(stored.timeline.start, target));
        match (target, started) {
            // Abandoned timelines use the same revisions for other changes, so the ancestors of the current one come first.
            (Target::Revision(revision), _) => Ok(self.ancestor_at(*revision)?.or(started)),
            (Target::Time(time), Some(stored)) => match self.rival_at(stored, *time) {
                Some(rival) => Err(self
                    .ambiguous(target, format!("timelines {} and {rival} both cover that time", stored.timeline.id))),
                None => Ok(started),
            },
            _ => Ok(started),
        }
    }

    /// The current timeline or its ancestor that has this revision; `None` if a restore has skipped the revision.
    fn ancestor_at(&self, revision: i64) -> Result<Option<&Stored>, Error> {
        let (target, mut line) = (&Target::Revision(revision), self.timelines.first());
        for _ in 0..self.timelines.len() {
            let Some(child) = line.filter(|stored| stored.timeline.start.revision > revision) else { break };
            let Some((id, fork)) = child.timeline.fork.filter(|(_, fork)| revision <= fork.revision) else {
                return Ok(None);
            };
            let parent = self.get(id).ok_or_else(|| self.not_covered(target, Some(child)))?;
            if child.timeline.cause == Cause::Replacement {
                let reason = format!(
                    "a rejoin or a new seeding has replaced timeline {id}, so its revisions may belong to an abandoned history"
                );
                return Err(self.ambiguous(target, reason));
            }
            // A restore forks from what was stored. A recovery may fork from a data directory that was rolled back.
            let needs_proof = child.timeline.cause != Cause::Restore && parent.timeline.start.revision <= revision;
            if needs_proof && !self.leads_to(id, revision, fork) {
                let reason = format!(
                    "the backups of timeline {id} do not prove that timeline {} descends from them. If a data directory was rolled back, they \
                     hold the abandoned history",
                    child.timeline.id
                );
                return Err(self.ambiguous(target, reason));
            }
            line = Some(parent);
        }
        Ok(line)
    }

    /// Whether the stored history of a timeline up to this revision is also the history of `fork`. Two positions with the same epoch share
    /// all that precedes the earlier one, because a rolled-back member elects a leader in a new term.
    fn leads_to(&self, id: TimelineId, revision: i64, fork: Mark) -> bool {
        let parts = self.timelines.iter().filter(|stored| stored.timeline.id == id);
        let marks: Vec<Mark> = parts.flat_map(Stored::marks).filter(|mark| mark.epoch == fork.epoch).collect();
        // A VM that is resumed with its memory keeps its term, but repeats sequence numbers at later times.
        let contradicts = |mark: &Mark| mark.sequence >= fork.sequence && mark.time_ms < fork.time_ms;
        let is_tip = |mark: &Mark| self.get(id).is_some_and(|stored| stored.tip == *mark);
        marks.iter().any(|mark| mark.revision > revision || is_tip(mark)) && !marks.iter().any(contradicts)
    }

    /// Another timeline that may have served at this time: one that started later, or the parent if a clock was wrong.
    fn rival_at(&self, stored: &Stored, time: Timestamp) -> Option<TimelineId> {
        let is_rival = |other: &&Stored| {
            let start = other.timeline.start.time();
            start > stored.timeline.start.time() && (start..=other.last_time()).contains(&time)
        };
        let parent = stored.timeline.fork.filter(|(parent, fork)| time < fork.time() && self.get(*parent).is_some());
        parent.map(|(id, _)| id).or_else(|| self.timelines.iter().find(is_rival).map(|other| other.timeline.id))
    }

    fn ambiguous(&self, target: &Target, reason: String) -> Error {
        Error::Ambiguous { target: describe(target), reason, windows: self.describe_windows() }
    }

    /// Why the state at this target, although exact, may not be the one that the user means.
    pub fn caveat(&self, stored: &Stored, target: &Target, now: Timestamp) -> Option<String> {
        match target {
            Target::Newest => {
                let later = self.timelines.iter().find(|other| other.tip.time() > stored.last_time())?;
                let (id, time) = (later.timeline.id, later.tip.time());
                Some(format!(
                    "timeline {id} has later changes, up to {time}. If that is the live cluster, pass --timeline={id}"
                ))
            }
            Target::Time(time) => {
                let observed = stored.bases.iter().map(|base| (Mark::from(base.anchor.position).time(), base.time));
                let uploads = stored.uploads.iter().copied().filter(|(_, uploaded)| uploaded <= time);
                let (committed, seen) =
                    observed.chain(uploads).chain([(stored.tip.time(), now)]).find(|(committed, seen)| {
                        committed > time && committed.as_second() - seen.as_second() > SKEW_SECONDS_MAX
                    })?;
                Some(format!(
                    "a leader's clock was ahead: a change with the commit time {committed} existed at {seen}. Changes made before {time} may \
                     be missing from this state; --to-revision does not depend on clocks"
                ))
            }
            Target::Name(_) | Target::Revision(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changes::timeline::{Head, Timeline, time};

    const HOUR: i64 = 3_600_000;

    fn stored(id: u64, (start, tip): (i64, i64), fork: Option<i64>) -> Stored {
        let mark = |hours: i64| Mark { sequence: 1, revision: 1, time_ms: hours * HOUR, epoch: id, hash: 0 };
        let fork = fork.map(|at| (TimelineId(id - 1), mark(at)));
        let timeline = Timeline { id: TimelineId(id), cause: Cause::Restore, start: mark(start), fork };
        Stored::new(Head { timeline, generation: id, tip: mark(tip) }, "cluster")
    }

    fn catalog(timelines: [Stored; 2]) -> Catalog {
        let mut catalog = Catalog::default();
        catalog.timelines.extend(timelines);
        catalog
    }

    #[test]
    fn a_child_timeline_with_a_slow_clock_is_not_chosen_for_its_parents_times() {
        let catalog = catalog([stored(2, (3, 9), Some(5)), stored(1, (0, 5), None)]);
        let chosen = |hours| {
            catalog.timeline_for(&Target::Time(time(hours * HOUR))).ok().flatten().map(|stored| stored.timeline.id.0)
        };
        assert_eq!([2, 4, 6].map(chosen), [Some(1), None, Some(2)]);
    }

    #[test]
    fn a_revision_before_a_rejoin_needs_its_timeline_named() {
        for cause in [Cause::Restore, Cause::Replacement] {
            let mut child = stored(2, (6, 9), Some(5));
            (child.timeline.cause, child.timeline.start.revision) = (cause, 7);
            let catalog = catalog([child, stored(1, (0, 5), None)]);
            let is_ambiguous = matches!(catalog.timeline_for(&Target::Revision(1)), Err(Error::Ambiguous { .. }));
            assert_eq!(is_ambiguous, cause == Cause::Replacement);
        }
    }

    #[test]
    fn later_changes_on_another_timeline_and_a_fast_clock_are_reported() {
        let catalog = catalog([stored(2, (3, 4), Some(2)), stored(1, (0, 8), None)]);
        let caveat = |index: usize, target, now| catalog.caveat(&catalog.timelines[index], &target, time(now * HOUR));
        assert!(caveat(0, Target::Newest, 9).unwrap().contains("--timeline=0000000000000001"));
        assert!(caveat(1, Target::Time(time(HOUR)), 2).unwrap().contains("clock was ahead"));
        assert_eq!([caveat(1, Target::Newest, 9), caveat(1, Target::Time(time(HOUR)), 9)], [None, None]);
    }
}
