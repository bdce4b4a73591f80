//! Compares the members' integrity hashes at equal revisions.

use std::collections::{BTreeMap, BTreeSet};

use super::{Report, SnapshotSource};
use crate::log::MemberId;

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All members agree at the revisions that they share. `by_majority`: a majority of the voters share the newest one, and no other
    /// voter could dispute it.
    Equal { by_majority: bool },
    /// These members, in ascending order, differ from the hash that a majority of all voters agree on.
    Diverged { revision: i64, members: Vec<MemberId> },
    /// Members differ, and no hash has a majority of the voters.
    Undecided { revision: i64 },
}

/// The members with each hash at one revision.
type Hashes = BTreeMap<u64, Vec<MemberId>>;

/// Compares the hashes at every shared revision, preferring the revision with the most members and then the newest. A
/// hash is correct if a majority of all voters have it. Voters that did not respond count too: of five members, the two
/// that agree may be the two corrupt ones.
///
/// `agreed` is the last revision at which all voters are known to have agreed, and is updated.
pub fn compare(reports: &BTreeMap<MemberId, Report>, voters: &BTreeSet<MemberId>, agreed: &mut i64) -> Verdict {
    let mut points_seen: BTreeMap<(i64, i64), Hashes> = BTreeMap::new();
    for (id, report) in reports {
        for point in &report.points {
            let hashes = points_seen.entry((report.since, point.revision)).or_default();
            hashes.entry(point.hash).or_default().push(*id);
        }
    }
    let is_right = |ids: &[MemberId]| 2 * ids.iter().filter(|id| voters.contains(id)).count() > voters.len();
    let right = |hashes: &Hashes| hashes.iter().find(|(_, ids)| is_right(ids)).map(|(hash, _)| *hash);
    let count = |hashes: &Hashes| hashes.values().map(Vec::len).sum::<usize>();
    let is_unanimous = |ids: &Vec<MemberId>| voters.iter().all(|id| ids.contains(id));
    let unanimous = points_seen.iter().filter(|(_, hashes)| hashes.values().any(is_unanimous));
    *agreed = unanimous.map(|((_, revision), _)| *revision).fold(*agreed, i64::max);
    let differing = points_seen.iter().filter(|(_, hashes)| hashes.len() > 1);
    let disputed = differing.max_by_key(|((_, revision), hashes)| (count(hashes), *revision));
    let Some(((_, revision), hashes)) = disputed else {
        let newest = points_seen.keys().map(|(_, revision)| *revision).max();
        let is_settled = |since: i64, ids: &Vec<MemberId>| {
            let may_dispute =
                |id: &MemberId| !ids.contains(id) && reports.get(id).is_none_or(|other| other.since == since);
            !voters.iter().any(may_dispute)
                || ids.iter().any(|id| reports[id].source.is_some_and(|source| source.is_chosen))
                || is_independent_majority(reports, voters, ids, *agreed)
        };
        let by_majority = points_seen.iter().any(|((since, revision), hashes)| {
            Some(*revision) == newest && hashes.values().any(|ids| is_right(ids) && is_settled(*since, ids))
        });
        return Verdict::Equal { by_majority };
    };
    let revision = *revision;
    let Some(right) = right(hashes) else { return Verdict::Undecided { revision } };
    let others = hashes.iter().filter(|(hash, _)| **hash != right);
    let mut members: Vec<MemberId> = others.flat_map(|(_, ids)| ids.iter().copied()).collect();
    members.sort_unstable();
    // The copies were still equal at any common hash, and at any snapshot between the two sides.
    let majority = &hashes[&right];
    let equal_until = |id: &MemberId| {
        let has_both = |ids: &Vec<MemberId>| ids.contains(id) && ids.iter().any(|other| majority.contains(other));
        let common = points_seen.iter().filter(|(_, hashes)| hashes.values().any(has_both)).map(|((_, at), _)| *at);
        let sent = majority.iter().flat_map(|other| [sent_at(reports, *id, *other), sent_at(reports, *other, *id)]);
        common.chain(sent.flatten()).fold(*agreed, i64::max)
    };
    let equal_until = members.iter().map(equal_until).min().unwrap_or(*agreed);
    if is_independent_majority(reports, voters, majority, equal_until) {
        Verdict::Diverged { revision, members }
    } else {
        Verdict::Undecided { revision }
    }
}

/// Whether a majority of the voters remains of `ids` if the copies of one database count once.
fn is_independent_majority(
    reports: &BTreeMap<MemberId, Report>,
    voters: &BTreeSet<MemberId>,
    ids: &[MemberId],
    equal_until: i64,
) -> bool {
    let mut origins: BTreeSet<MemberId> =
        ids.iter().filter(|id| voters.contains(id)).map(|id| origin(reports, *id, equal_until)).collect();
    origins.remove(&SnapshotSource::UNKNOWN_SENDER);
    2 * origins.len().max(1) > voters.len()
}

/// The revision at which `receiver` got a snapshot of the database that `sender` still uses.
fn sent_at(reports: &BTreeMap<MemberId, Report>, sender: MemberId, receiver: MemberId) -> Option<i64> {
    let source = reports.get(&receiver)?.source.filter(|source| source.sender == sender)?;
    reports.get(&sender)?.source.is_none_or(|own| own.revision < source.revision).then_some(source.revision)
}

/// The member that applied the revision after `equal_until` for this one. A snapshot repeats the mistakes of its sender, so members with the
/// same origin have one vote.
fn origin(reports: &BTreeMap<MemberId, Report>, id: MemberId, equal_until: i64) -> MemberId {
    let sender = |id| Some(reports.get(&id)?.source.filter(|source| source.revision > equal_until)?.sender);
    // Members may have replaced each other's data. After this many steps the path has ended, or is in such a cycle.
    let path = std::iter::successors(Some(id), |id| Some(sender(*id).unwrap_or(*id)));
    path.skip(reports.len()).take(reports.len()).min().unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::integrity::{Point, SnapshotSource};

    /// A member, the first revision of its hash, and its points.
    type Reported<'a> = (MemberId, i64, &'a [(i64, u64)]);

    /// The verdict if members 1 to `voters` are the voters.
    fn verdict(voters: u64, of: &[Reported<'_>]) -> Verdict {
        let report = |since, points: &[(i64, u64)]| Report {
            since,
            source: None,
            applied: None,
            points: points.iter().map(|(revision, hash)| Point { revision: *revision, hash: *hash }).collect(),
        };
        let reports = of.iter().map(|(id, since, points)| (*id, report(*since, points))).collect();
        compare(&reports, &(1..=voters).collect(), &mut 0)
    }

    #[test]
    fn a_snapshot_counts_once_for_the_revisions_that_it_contains() {
        // Member 3 differs at revision 3000. `sources` has the sender and revision (0: none) of each member's snapshot.
        let is_outvoted = |sources: [(MemberId, i64); 3], mut agreed| {
            let report = |(id, (sender, revision))| {
                let points = vec![Point { revision: 3000, hash: u64::from(id == 3) }];
                (
                    id,
                    Report {
                        since: 2,
                        points,
                        applied: None,
                        source: (revision != 0).then_some(SnapshotSource::new(sender, revision)),
                    },
                )
            };
            let verdict = compare(&(1..).zip(sources).map(report).collect(), &(1..=3).collect(), &mut agreed);
            verdict == Verdict::Diverged { revision: 3000, members: vec![3] }
        };
        assert!(!is_outvoted([(0, 0), (1, 2500), (0, 0)], 2000), "1 may have diverged before it sent its data");
        assert!(!is_outvoted([(9, 2100), (9, 2500), (0, 0)], 2000), "both have the data of a removed member");
        assert!(!is_outvoted([(2, 2600), (1, 2500), (0, 0)], 2000), "each has the other's data");
        assert!(is_outvoted([(0, 0), (1, 1500), (0, 0)], 2000), "all agreed after the snapshot");
        assert!(is_outvoted([(0, 0), (1, 2500), (1, 2500)], 0), "all descend from one snapshot");
        assert!(!is_outvoted([(0, 0), (SnapshotSource::UNKNOWN_SENDER, 2500), (0, 0)], 2000), "1 may be the sender");
    }

    #[test]
    fn a_member_and_its_copy_settle_a_dispute_only_if_the_third_is_corrupt_or_an_administrator_has_chosen() {
        let is_settled = |source, third: Option<Report>| {
            let report =
                |source| Report { since: 2, points: vec![Point { revision: 3000, hash: 1 }], source, applied: None };
            let reports = (1..).zip([report(None), report(source)].into_iter().chain(third)).collect();
            compare(&reports, &(1..=3).collect(), &mut 2000) == Verdict::Equal { by_majority: true }
        };
        let copy = SnapshotSource::new(1, 2500);
        assert!(is_settled(None, None));
        assert!(!is_settled(Some(copy), None));
        assert!(!is_settled(Some(copy), Some(Report { since: 2, ..Report::default() })), "the third lags");
        assert!(is_settled(Some(copy), Some(Report::default())));
        assert!(is_settled(Some(SnapshotSource { is_chosen: true, ..copy }), None));
    }

    #[test]
    fn the_minority_is_reported() {
        let equal = [(1, 2, &[(1000, 7), (2000, 8)][..]), (2, 2, &[(1000, 7)]), (3, 2, &[])];
        assert_eq!(verdict(3, &equal), Verdict::Equal { by_majority: false }, "only one has the newest revision");
        let one = [(1, 2, &[(1000, 7)][..]), (2, 2, &[(1000, 9)]), (3, 2, &[(1000, 7)])];
        assert_eq!(verdict(3, &one), Verdict::Diverged { revision: 1000, members: vec![2] });
        // Only two members have the newest revision. All three have the one before, so that one decides.
        let behind = [(1, 2, &[(1000, 7), (2000, 8)][..]), (2, 2, &[(1000, 9), (2000, 1)]), (3, 2, &[(1000, 7)])];
        assert_eq!(verdict(3, &behind), Verdict::Diverged { revision: 1000, members: vec![2] });
    }

    #[test]
    fn without_a_majority_of_all_voters_no_member_is_reported() {
        let two = [(1, 2, &[(1000, 7)][..]), (2, 2, &[(1000, 9)])];
        assert_eq!(verdict(2, &two), Verdict::Undecided { revision: 1000 });
        assert_eq!(verdict(3, &two), Verdict::Undecided { revision: 1000 }, "the third may side with either");
        let three = [(1, 2, &[(1000, 7)][..]), (2, 2, &[(1000, 9)]), (3, 2, &[(1000, 7)])];
        assert_eq!(verdict(5, &three), Verdict::Undecided { revision: 1000 }, "two of five are not a majority");
        // A learner can be reported as diverged like any other member, but its hash does not count towards a majority.
        let learner = [(1, 2, &[(1000, 7)][..]), (9, 2, &[(1000, 9)])];
        assert_eq!(verdict(1, &learner), Verdict::Diverged { revision: 1000, members: vec![9] });
        let learners = [(1, 2, &[(1000, 7)][..]), (2, 2, &[(1000, 7)]), (8, 2, &[(1000, 9)]), (9, 2, &[(1000, 9)])];
        assert_eq!(verdict(2, &learners), Verdict::Diverged { revision: 1000, members: vec![8, 9] });
        assert_eq!(verdict(3, &two[..1]), Verdict::Equal { by_majority: false });
    }

    #[test]
    fn hashes_with_different_start_revisions_are_not_compared() {
        let upgraded = [(1, 2001, &[(3000, 7)][..]), (2, 3001, &[(3000, 9)])];
        assert_eq!(verdict(2, &upgraded), Verdict::Equal { by_majority: false });
    }
}
