//! etcd's strict reconfiguration checks, as pure functions: a membership change must not cause a loss of quorum,
//! judging by which members have started and which have been connected for a while. The checks protect users of etcd's
//! Cluster API; the operator's guarded changes have their own rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::log::MemberId;
use quorate_core::membership::{Change, Member, Membership};

pub use crate::compat::in_reconfig::*;

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// A member counts as healthy after being connected this long (etcd's `HealthInterval`).
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// Checks a change. `connected` maps each connected peer to how long it has been connected.
/// `repairing` holds the remaining voters that need a repair: they are connected, but a quorum cannot rely on them.
pub(crate) fn check_with_repairs(
    membership: &Membership,
    change: &Change,
    this: MemberId,
    connected: &BTreeMap<MemberId, Duration>,
    repairing: &BTreeSet<MemberId>,
) -> Result<(), ApiError> {
    let voters: Vec<_> = membership.members().filter(|member| !member.learner).collect();
    let started = voters.iter().filter(|member| !member.name.is_empty()).count();
    let is_connected = |id: MemberId| id == this || connected.get(&id).is_some_and(|time| *time >= HEALTHY_AFTER);
    let is_healthy = |id: MemberId| is_connected(id) && !repairing.contains(&id);
    let healthy = voters.iter().filter(|member| is_healthy(member.id)).count();
    match change {
        Change::AddVoter(_) | Change::AddLearner(_) => {
            // The new member is not running yet. A single-member cluster may add a second member anyway.
            let (after, is_alone) = (voters.len() + 1, voters.len() == 1);
            if matches!(change, Change::AddVoter(_)) && !is_alone && started < quorum(after) {
                return Err(ApiError::MemberNotEnoughStarted);
            }
            if !is_alone && healthy < quorum(after) { Err(ApiError::Unhealthy) } else { Ok(()) }
        }
        Change::Promote(_) => {
            // The learner counts as started: it reported its progress.
            if started + 1 < quorum(voters.len() + 1) { Err(ApiError::MemberNotEnoughStarted) } else { Ok(()) }
        }
        Change::Remove(id) => check_removal(&voters, *id, this, connected, healthy),
        Change::UpdatePeerUrls { .. } | Change::Leave => Ok(()),
        Change::Joint(changes) => {
            let active = membership.members().map(|member| member.id).filter(|id| is_healthy(*id)).collect();
            check_joint(membership, changes, &active)
        }
    }
}

/// A joint change needs a majority of the old voters to start and of the new voters to finish, so both must be alive.
/// `active` holds the recently active members, including this one.
///
/// # Errors
/// An unhealthy cluster.
pub fn check_joint(membership: &Membership, changes: &[Change], active: &BTreeSet<MemberId>) -> Result<(), ApiError> {
    let before: BTreeSet<MemberId> = membership.voter_ids().collect();
    let after = membership.voters_after(changes);
    let decides = |voters: &BTreeSet<MemberId>| voters.intersection(active).count() >= quorum(voters.len());
    if decides(&before) && decides(&after) { Ok(()) } else { Err(ApiError::Unhealthy) }
}

fn check_removal(
    voters: &[&Member],
    id: MemberId,
    this: MemberId,
    connected: &BTreeMap<MemberId, Duration>,
    healthy: usize,
) -> Result<(), ApiError> {
    if voters.iter().all(|member| member.id != id) {
        return Ok(());
    }
    let others = voters.len() - 1;
    let started = voters.iter().filter(|member| member.id != id && !member.name.is_empty()).count();
    if others == 0 || started < quorum(others) {
        return Err(ApiError::MemberNotEnoughStarted);
    }
    // A member that is down is not part of the working quorum.
    if id != this && !connected.contains_key(&id) {
        return Ok(());
    }
    if healthy < 1 + quorum(others) { Err(ApiError::Unhealthy) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(started: &[bool]) -> Membership {
        let member = |(id, started): (u64, &bool)| {
            let name = if *started { format!("m{id}") } else { String::new() };
            Member { id, name, peer_urls: vec![format!("http://p{id}")], ..Default::default() }
        };
        Membership::seeded((1..).zip(started).map(member))
    }

    #[test]
    fn a_joint_change_needs_the_old_and_the_new_majority_alive() {
        let mut membership = cluster(&[true, true, true]);
        membership.apply(4, Change::Joint(vec![Change::AddLearner(Member { id: 4, ..Default::default() })]));
        membership.apply(5, Change::Leave);
        let replace = [Change::Promote(4), Change::Remove(3)];
        for (active, expected) in [
            (vec![1, 2, 4], Ok(())),
            (vec![1, 2], Ok(())),
            (vec![1, 3], Err(ApiError::Unhealthy)),
            (vec![1, 4], Err(ApiError::Unhealthy)),
        ] {
            let active = active.into_iter().collect();
            assert_eq!(check_joint(&membership, &replace, &active), expected, "{active:?} are alive");
        }
    }

    /// The expected results are those of etcd 3.7.
    #[test]
    fn changes_that_could_cost_the_quorum_are_refused() {
        const LONG: u64 = 5_000;
        const SHORT: u64 = 4_999;
        let add = || Change::AddVoter(Member { id: 9, ..Default::default() });
        let learn = || Change::AddLearner(Member { id: 9, ..Default::default() });
        let (few, unhealthy) = (Err(ApiError::MemberNotEnoughStarted), Err(ApiError::Unhealthy));
        for (started, connected, change, expected) in [
            (vec![true], vec![], add(), Ok(())),
            (vec![true], vec![], Change::Remove(1), few.clone()),
            (vec![true, true, true], vec![], add(), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG)], add(), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG), (3, SHORT)], add(), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG), (3, SHORT)], learn(), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG), (3, LONG)], add(), Ok(())),
            (vec![true, true, true], vec![(2, LONG), (3, LONG)], learn(), Ok(())),
            (vec![true, true, true, false], vec![(2, LONG), (3, LONG)], add(), Ok(())),
            (vec![true, false], vec![(2, LONG)], add(), few.clone()),
            (vec![true, true, true], vec![(2, LONG), (3, LONG)], Change::Remove(3), Ok(())),
            (vec![true, true, true], vec![(2, LONG)], Change::Remove(2), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG), (3, SHORT)], Change::Remove(3), unhealthy.clone()),
            (vec![true, true, true], vec![(2, LONG)], Change::Remove(3), Ok(())),
        ] {
            let connected = connected.into_iter().map(|(id, millis)| (id, Duration::from_millis(millis))).collect();
            let result = check_with_repairs(&cluster(&started), &change, 1, &connected, &BTreeSet::new());
            assert_eq!(result, expected, "{started:?} started, {connected:?} connected, {change:?}");
        }
    }
}
