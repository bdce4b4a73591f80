//! The leader's evaluation of the members' hash reports: which members have diverged, and which alarms to raise or
//! disarm.

use std::collections::{BTreeMap, BTreeSet};

use quorate_api::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};

use super::compare::compare;
use super::{Point, Report, Verdict};
use crate::alarms::{self, Alarms};
use crate::feature;
use crate::log::MemberId;
use crate::membership::Membership;

/// The member id of the CORRUPT alarm that is raised when members differ and no hash has a majority. As in etcd, no
/// member serves data while it is raised.
pub const CLUSTER_WIDE_ALARM_ID: MemberId = 0;

/// The request that raises or disarms a member's CORRUPT alarm.
pub fn corrupt(member_id: MemberId, raised: bool) -> pb::AlarmRequest {
    alarms::request(AlarmType::Corrupt, member_id, raised)
}

/// What a leader remembers between two comparisons.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The last revision at which all voters agreed. Reports may be too short to show it.
    agreed: i64,
    /// The start of the hashes after the last reset of the data (`Chain::restart`); 0 if there was none.
    restarted: i64,
}

/// The result of a comparison, and what the leader must do about it.
#[derive(Debug)]
pub struct Judgement {
    pub verdict: Verdict,
    /// The requests to propose, at most one for each member.
    pub alarms: Vec<pb::AlarmRequest>,
    /// The members to notify, each with its disputed hash. A member that still has this hash quarantines itself.
    pub outvoted: Vec<(MemberId, Point)>,
}

impl Comparison {
    /// Compares the reports. A member that knows of its corruption sends an empty one.
    pub fn judge(
        &mut self,
        reports: BTreeMap<MemberId, Report>,
        alarms: &Alarms,
        membership: &Membership,
        feature_level: u32,
    ) -> Judgement {
        let (mut reports, voters) = (trusted(reports, alarms), membership.voter_ids().collect());
        let is_aligned = align_newest(&mut reports, &voters);
        let restarted = reports.values().map(|report| report.since).fold(self.restarted, i64::min);
        if restarted != self.restarted {
            (self.restarted, self.agreed) = (restarted, 0);
        }
        let mut verdict = compare(&reports, &voters, &mut self.agreed);
        if matches!(verdict, Verdict::Undecided { .. }) && !is_aligned && !alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID) {
            // A voter that is one write ahead or behind could decide the next comparison, so that must not stop the cluster.
            reports.values_mut().filter(|report| report.applied.is_some()).for_each(|report| _ = report.points.pop());
            verdict = compare(&reports, &voters, &mut self.agreed);
        }
        let point_at = |id, revision| reports.get(&id)?.points.iter().find(|point| point.revision == revision).copied();
        let is_removed = |id| membership.is_removed(id);
        let (alarms, outvoted) = match &verdict {
            // The cluster-wide alarm stays until the next comparison, when these members have stopped serving.
            Verdict::Diverged { members, revision } if feature_level >= feature::SELF_REPAIR => (
                disarm_removed(alarms, is_removed).collect(),
                members.iter().filter_map(|id| Some((*id, point_at(*id, *revision)?))).collect(),
            ),
            verdict => (alarms_of(verdict, alarms, is_removed), Vec::new()),
        };
        Judgement { verdict, alarms, outvoted }
    }
}

/// Returns whether all intact voters that responded are at one log index. Their newest hashes must then be equal, so these all get the highest
/// revision, which reveals a member whose revision has diverged too.
fn align_newest(reports: &mut BTreeMap<MemberId, Report>, voters: &BTreeSet<MemberId>) -> bool {
    let intact = voters.iter().filter_map(|id| reports.get(id)).filter(|report| !report.is_of_corrupt_member());
    let mut indexes = intact.map(|report| report.applied);
    let Some(index) = indexes.next().flatten().filter(|first| indexes.all(|other| other == Some(*first))) else {
        return false;
    };
    let aligned = reports.values().filter(|report| report.applied == Some(index));
    let revisions: BTreeSet<i64> = aligned.filter_map(|report| Some(report.points.last()?.revision)).collect();
    if let Some(&highest) = revisions.last().filter(|_| revisions.len() > 1) {
        for report in reports.values_mut() {
            match report.points.last_mut() {
                Some(newest) if report.applied == Some(index) => newest.revision = highest,
                // A learner at another index may really have that revision.
                _ => report.points.retain(|point| point.revision != highest),
            }
        }
    }
    true
}

/// The reports to compare. That of a member with a raised CORRUPT alarm is empty, because its data is known to be wrong.
pub(super) fn trusted(mut reports: BTreeMap<MemberId, Report>, alarms: &Alarms) -> BTreeMap<MemberId, Report> {
    let corrupt = alarms.iter().map(|raised| raised.member_id).filter(|id| alarms.is_corrupt(*id));
    reports.extend(corrupt.map(|id| (id, Report::default())));
    reports
}

/// Disarms all alarms of removed members, including NOSPACE: such a member can never be rebuilt or get a larger disk, so its alarm would
/// block writes permanently. If the quota is still exceeded, the next write raises another member's alarm.
fn disarm_removed(alarms: &Alarms, is_removed: impl Fn(MemberId) -> bool) -> impl Iterator<Item = pb::AlarmRequest> {
    alarms.iter().filter(move |raised| is_removed(raised.member_id)).map(|raised| pb::AlarmRequest {
        action: AlarmAction::Deactivate.into(),
        member_id: raised.member_id,
        alarm: raised.alarm,
    })
}

/// The alarm changes to propose, omitting alarms that are already in the right state.
fn alarms_of(verdict: &Verdict, alarms: &Alarms, is_removed: impl Fn(MemberId) -> bool) -> Vec<pb::AlarmRequest> {
    let undecided = alarms.is_corrupt(CLUSTER_WIDE_ALARM_ID);
    let (diverged_ids, disarms_cluster_wide): (&[MemberId], bool) = match verdict {
        Verdict::Equal { by_majority } => (&[], *by_majority),
        Verdict::Diverged { members, .. } => (members, true),
        Verdict::Undecided { .. } => (&[CLUSTER_WIDE_ALARM_ID], false),
    };
    let fresh = diverged_ids.iter().filter(|id| !alarms.is_corrupt(**id) && !is_removed(**id));
    // Raise the alarms of the diverged members first; only then may the others serve again.
    let raised = fresh.map(|id| corrupt(*id, true));
    raised
        .chain((undecided && disarms_cluster_wide).then(|| corrupt(CLUSTER_WIDE_ALARM_ID, false)))
        .chain(disarm_removed(alarms, &is_removed))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    fn alarms(corrupt: &[MemberId]) -> Alarms {
        let raised = |id: &MemberId| pb::AlarmMember { member_id: *id, alarm: AlarmType::Corrupt.into() };
        corrupt.iter().map(raised).collect()
    }

    /// The proposed alarm changes: each member, and whether its alarm is raised.
    fn changes_for(verdict: &Verdict, raised: &[MemberId]) -> Vec<(MemberId, bool)> {
        let requests = alarms_of(verdict, &alarms(raised), |id| id == 9);
        requests.iter().map(|request| (request.member_id, request.action() == AlarmAction::Activate)).collect()
    }

    #[test]
    fn diverged_members_get_one_alarm_each_and_the_cluster_wide_alarm_is_disarmed() {
        let diverged = Verdict::Diverged { revision: 1000, members: vec![2, 3] };
        assert_eq!(changes_for(&diverged, &[]), [(2, true), (3, true)]);
        assert_eq!(changes_for(&diverged, &[2]), [(3, true)]);
        assert_eq!(changes_for(&diverged, &[CLUSTER_WIDE_ALARM_ID, 2]), [(3, true), (CLUSTER_WIDE_ALARM_ID, false)]);
    }

    #[test]
    fn the_cluster_wide_alarm_is_raised_while_no_hash_has_a_majority() {
        let undecided = Verdict::Undecided { revision: 1000 };
        assert_eq!(
            (changes_for(&undecided, &[]), changes_for(&undecided, &[CLUSTER_WIDE_ALARM_ID])),
            (vec![(CLUSTER_WIDE_ALARM_ID, true)], vec![])
        );
        let (all, few) = (Verdict::Equal { by_majority: true }, Verdict::Equal { by_majority: false });
        assert_eq!(
            (changes_for(&few, &[CLUSTER_WIDE_ALARM_ID]), changes_for(&all, &[CLUSTER_WIDE_ALARM_ID])),
            (vec![], vec![(CLUSTER_WIDE_ALARM_ID, false)])
        );
        assert_eq!(
            (changes_for(&all, &[]), changes_for(&all, &[2])),
            (vec![], vec![]),
            "a rebuilt member disarms its own alarm"
        );
    }

    /// Judges three voters, of which the first ones respond with these revisions and hashes. Every entry has created a revision.
    fn judge(points: &[&[(i64, u64)]], raised: &[MemberId]) -> Judgement {
        judge_reports(points.iter().map(|own| report(own.last().unwrap().0.unsigned_abs(), own)), raised)
    }

    fn report(applied: u64, points: &[(i64, u64)]) -> Report {
        let points = points.iter().map(|&(revision, hash)| Point { revision, hash }).collect();
        Report { since: 2, points, source: None, applied: Some(applied) }
    }

    fn judge_reports(reports: impl IntoIterator<Item = Report>, raised: &[MemberId]) -> Judgement {
        let membership = Membership::seeded((1..=3).map(|id| Member { id, ..Member::default() }));
        Comparison::default().judge((1..).zip(reports).collect(), &alarms(raised), &membership, feature::SELF_REPAIR)
    }

    #[test]
    fn a_dispute_at_the_newest_revision_waits_for_a_voter_at_another_revision_but_not_for_one_that_is_down() {
        let points: [&[_]; 3] = [&[(1000, 1), (1007, 2)], &[(1000, 1), (1007, 3)], &[(1000, 1), (1006, 4)]];
        assert_eq!(judge(&points, &[]).alarms, []);
        assert_eq!(judge(&points[..2], &[]).alarms, [corrupt(CLUSTER_WIDE_ALARM_ID, true)]);
        assert_eq!(judge(&points, &[CLUSTER_WIDE_ALARM_ID]).alarms, [], "the alarm stays while the third catches up");
        assert_eq!(judge(&[points[0], points[1], points[0]], &[]).outvoted, [(2, Point { revision: 1007, hash: 3 })]);
    }

    #[test]
    fn a_member_with_another_revision_at_the_same_index_is_outvoted_but_not_a_learner_that_is_ahead() {
        for revision in [6, 8] {
            let reports =
                [report(20, &[(7, 1)]), report(20, &[(revision, 2)]), report(20, &[(7, 1)]), report(21, &[(8, 3)])];
            let outvoted = judge_reports(reports.clone(), &[]).outvoted;
            assert!(matches!(outvoted[..], [(2, point)] if reports[1].is_subject_of(point)), "{outvoted:?}");
        }
    }

    #[test]
    fn a_busy_member_is_notified_with_a_hash_that_it_retains() {
        let judgement = judge(&[&[(1000, 1), (1007, 2)], &[(1000, 9), (1008, 3)], &[(1000, 1), (1006, 4)]], &[]);
        assert_eq!(judgement.outvoted, [(2, Point { revision: 1000, hash: 9 })]);
    }

    #[test]
    fn the_alarm_of_a_removed_member_is_disarmed() {
        assert_eq!(changes_for(&Verdict::Equal { by_majority: false }, &[2, 9]), [(9, false)]);
        assert_eq!(changes_for(&Verdict::Diverged { revision: 1000, members: vec![3, 9] }, &[]), [(3, true)]);
    }

    /// The member's disk was full, and it was replaced by a member with a larger disk.
    #[test]
    fn the_nospace_alarm_of_a_removed_member_is_disarmed() {
        let no_space = i32::from(AlarmType::Nospace);
        let raised = [2, 9].map(|member_id| pb::AlarmMember { member_id, alarm: no_space });
        let proposed = alarms_of(&Verdict::Equal { by_majority: true }, &raised.into_iter().collect(), |id| id == 9);
        let action = AlarmAction::Deactivate.into();
        assert_eq!(
            proposed,
            [pb::AlarmRequest { action, member_id: 9, alarm: no_space }],
            "a current member must disarm its own alarm"
        );
    }

    #[test]
    fn the_report_of_a_corrupt_member_is_ignored() {
        let reports = [1, 2].map(|id| (id, Report { since: 2, ..Report::default() })).into();
        assert_eq!(
            trusted(reports, &alarms(&[2])).values().map(Report::is_of_corrupt_member).collect::<Vec<_>>(),
            [false, true]
        );
    }
}
