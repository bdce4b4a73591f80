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
    /// This member has not reported a common revision that is new enough. Later reports may have one.
    Pending(MemberId),
}

impl SourceCheck {
    /// Compares the data of `sender` up to `revision` with that of the other intact voters.
    ///
    /// A voter that has applied nothing since the `earlier` reports counts as down, because the quorum may need the repair. Its disk may be
    /// full, or it is receiving a snapshot, after which it would only repeat the sender's hash.
    pub fn of(
        reports: BTreeMap<MemberId, Report>,
        voters: &BTreeSet<MemberId>,
        alarms: &Alarms,
        sender: MemberId,
        revision: i64,
        earlier: Option<&BTreeMap<MemberId, Report>>,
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
        } else if reports.values().any(confirms) {
            SourceCheck::Passed
        } else {
            let applied_earlier = |id: &MemberId| earlier?.get(id)?.applied;
            let catching_up = reports.iter().find(|(id, other)| other.applied > applied_earlier(id));
            catching_up.map_or(SourceCheck::Passed, |(id, _)| SourceCheck::Pending(*id))
        }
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
        SourceCheck::of(reports.into(), &[1, 2, 3].into(), &Alarms::default(), 1, revision, None)
    }

    #[test]
    fn only_a_common_hash_that_covers_the_snapshot_confirms_it() {
        assert_eq!(check(1005, (3, report(50, &[(1000, 7), (1005, 8)]))), Passed);
        assert_eq!(check(1005, (3, report(49, &[(1000, 7), (1004, 9)]))), Pending(3));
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
        assert_eq!(
            SourceCheck::of([(1, report(50, &[(5, 8)]))].into(), &[1, 2, 3].into(), &alarms, 1, 5, None),
            Disputed
        );
    }

    #[test]
    fn a_repair_waits_for_a_lagging_voter_but_not_for_a_stalled_one() {
        let earlier = [(1, report(50, &[])), (3, report(10, &[]))].into();
        let after = |other| {
            let reports = [(1, report(60, &[(5, 8)])), (3, other)];
            SourceCheck::of(reports.into(), &[1, 2, 3].into(), &Alarms::default(), 1, 5, Some(&earlier))
        };
        assert_eq!(after(report(11, &[])), Pending(3));
        assert_eq!(after(report(10, &[])), Passed);
        assert_eq!(after(report(10, &[(5, 9)])), Disputed);
        assert_eq!(after(Report { since: 1001, ..report(11, &[]) }), Passed, "its hashes are never comparable");
    }

    #[test]
    fn a_repair_waits_for_no_learner_and_no_corrupt_or_absent_voter() {
        assert_eq!(check(1005, (9, report(50, &[(1005, 9)]))), Passed);
        assert_eq!(check(1005, (3, Report::default())), Passed);
    }
}
