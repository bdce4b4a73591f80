//! Decides whether a leader's data may replace a corrupt member's. The periodic comparison is too late for that, because the leader may have
//! diverged since the last one.

use std::collections::{BTreeMap, BTreeSet};

use super::remedy::trusted;
use super::{CLUSTER_WIDE_ALARM_ID, Report};
use crate::alarms::Alarms;
use crate::log::MemberId;

/// What the other voters' hashes show about a sender's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceCheck {
    /// Another voter has the same hash, or none that responds could have.
    Passed,
    /// A voter has another hash, an earlier dispute is not settled, or the sender knows of its own corruption.
    Disputed,
    /// No voter has reported a common revision that is new enough. Later reports may have one.
    Pending,
}

impl SourceCheck {
    /// Compares the data of `sender` up to `revision` with that of the other intact voters.
    pub fn of(
        reports: BTreeMap<MemberId, Report>,
        voters: &BTreeSet<MemberId>,
        alarms: &Alarms,
        sender: MemberId,
        revision: i64,
    ) -> SourceCheck {
        let mut reports = trusted(reports, alarms);
        let is_trusted = |own: &Report| !own.is_of_corrupt_member() && !alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID);
        let Some(own) = reports.remove(&sender).filter(is_trusted) else { return SourceCheck::Disputed };
        reports.retain(|id, other| voters.contains(id) && other.since == own.since && other.applied.is_some());
        let confirms = |other: &Report| {
            other.applied == own.applied
                || other.points.iter().any(|point| point.revision >= revision && own.points.contains(point))
        };
        if reports.values().any(|other| other.disputes(&own)) {
            SourceCheck::Disputed
        } else if reports.is_empty() || reports.values().any(confirms) {
            SourceCheck::Passed
        } else {
            SourceCheck::Pending
        }
    }

    /// The result of a check that has stayed pending between two sets of reports. A voter that applies nothing, for example because its
    /// disk is full, counts as down: the quorum may need the repair. One that only lags can still confirm the data.
    pub fn after_timeout(
        first: &BTreeMap<MemberId, Report>,
        last: &BTreeMap<MemberId, Report>,
        voters: &BTreeSet<MemberId>,
        sender: MemberId,
    ) -> SourceCheck {
        let applied = |reports: &BTreeMap<MemberId, Report>, id: &MemberId| reports.get(id)?.applied;
        let is_catching_up = voters.iter().any(|id| *id != sender && applied(last, id) > applied(first, id));
        if is_catching_up { SourceCheck::Pending } else { SourceCheck::Passed }
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::AlarmType;

    use super::SourceCheck::{Disputed, Passed, Pending};
    use super::*;
    use crate::integrity::Point;

    fn report(applied: u64, points: &[(i64, u64)]) -> Report {
        let points = points.iter().map(|&(revision, hash)| Point { revision, hash }).collect();
        Report { since: 2, points, source: None, applied: Some(applied) }
    }

    /// Voter 1 repairs voter 2 with a snapshot at `revision`. Member 3 is the third voter.
    fn check(revision: i64, other: (MemberId, Report)) -> SourceCheck {
        let reports = [(1, report(50, &[(1000, 7), (1005, 8)])), (2, Report::default()), other];
        SourceCheck::of(reports.into(), &[1, 2, 3].into(), &Alarms::default(), 1, revision)
    }

    #[test]
    fn only_a_common_hash_that_covers_the_snapshot_confirms_it() {
        assert_eq!(check(1005, (3, report(50, &[(1000, 7), (1005, 8)]))), Passed);
        assert_eq!(check(1005, (3, report(49, &[(1000, 7), (1004, 9)]))), Pending);
        assert_eq!(check(990, (3, report(49, &[(1000, 7), (1004, 9)]))), Passed);
    }

    #[test]
    fn another_hash_or_another_revision_at_the_same_index_is_a_dispute() {
        assert_eq!(check(1005, (3, report(49, &[(1000, 6), (1004, 9)]))), Disputed);
        assert_eq!(check(1005, (3, report(50, &[(1000, 7), (1004, 9)]))), Disputed);
        assert_eq!(check(1005, (1, Report::default())), Disputed);
    }

    #[test]
    fn the_cluster_wide_alarm_blocks_a_repair_after_the_other_voter_has_stopped() {
        let alarms = Alarms { raised: [(AlarmType::Corrupt.into(), CLUSTER_WIDE_ALARM_ID)].into() };
        assert_eq!(SourceCheck::of([(1, report(50, &[(5, 8)]))].into(), &[1, 2, 3].into(), &alarms, 1, 5), Disputed);
    }

    #[test]
    fn a_repair_waits_for_a_lagging_voter_but_not_for_a_stalled_one() {
        let at =
            |sender, other| BTreeMap::from([(1, report(sender, &[])), (2, Report::default()), (3, report(other, &[]))]);
        let after = |last| SourceCheck::after_timeout(&at(50, 10), &last, &[1, 2, 3].into(), 1);
        assert_eq!(after(at(60, 11)), Pending);
        assert_eq!(after(at(60, 10)), Passed);
    }

    #[test]
    fn a_repair_waits_for_no_learner_and_no_corrupt_or_absent_voter() {
        assert_eq!(check(1005, (9, report(50, &[(1005, 9)]))), Passed);
        assert_eq!(check(1005, (3, Report::default())), Passed);
    }
}
