//! Epochs order the promotions of a replication group: a primary, and all clusters that descend from it as standbys.
//!
//! Invariant: an epoch is stored as a cluster's own or as its successor only after its promotion has committed. Any cluster may therefore
//! pass it on, however late.

use quorate_api::admin::{ClusterInfo, Epoch};
use quorate_api::changes::row_hash;

use super::{ATTEMPTS_MAX, FORCED_BUMP, StandbyState, fence_id, group, is_standby};
use crate::log::MemberId;

/// How many epochs a cluster remembers. Older ones only matter for finding where a history has forked.
pub(crate) const EPOCHS_MAX: usize = 16;
/// The random bits in the id of a forced promotion. The eight above them hold its number.
const RANDOM_BITS: u32 = 24;
const RANDOM_MASK: u32 = (1 << RANDOM_BITS) - 1;
/// Spreads the bumps over 168 billion revisions. Lua formats integers exactly only up to 10^14, which allows about 1,000 failovers.
const BUMP_STEP: u64 = 10_000;

/// The standby state of a cluster; that of etcd is empty.
pub fn state(cluster: &ClusterInfo) -> &StandbyState {
    static EMPTY: StandbyState = StandbyState {
        phase: 0,
        source_cluster_id: 0,
        attempt: 0,
        request: None,
        failure: String::new(),
        promotion: None,
        verified_revision: 0,
        mismatch: String::new(),
        unverifiable: false,
        diverged: false,
        problem: String::new(),
        staged: None,
        fence_owner: 0,
        source_fence: 0,
        group: None,
    };
    cluster.state.as_ref().unwrap_or(&EMPTY)
}

/// The fence of a forced promotion has the attempt 0.
pub fn is_forced(epoch: &Epoch) -> bool {
    epoch.id != 0 && epoch.id & u64::from(ATTEMPTS_MAX) == 0
}

/// The position of an epoch in the order of its group. A forced promotion outranks a planned one with the same number, because only its
/// alarm on an etcd shows that it has committed. Two planned ones have one number only if the first fence was removed, and the later
/// has the higher revision.
pub(super) fn rank(epoch: &Epoch) -> (u64, i64, u64, u64) {
    (epoch.number, if is_forced(epoch) { i64::MAX } else { epoch.revision }, epoch.id, epoch.generation)
}

/// Whether both are in one group, and the first has replaced the second.
pub fn is_newer(epoch: &Epoch, other: &Epoch) -> bool {
    epoch.group == other.group && rank(epoch) > rank(other)
}

pub fn is_same(epoch: &Epoch, other: &Epoch) -> bool {
    epoch.group == other.group && (epoch.number, epoch.id) == (other.number, other.id)
}

/// Orders the primaries of two groups, into which a restore or an earlier version has split one. A promoted restore wins, because an
/// administrator has attached it, and otherwise the promotion at the higher revision.
pub(crate) fn outranks_group(epoch: &Epoch, other: &Epoch) -> bool {
    let rank = |epoch: &Epoch| (epoch.restored, epoch.revision, epoch.group);
    epoch.group != other.group && !epoch.detached && !other.detached && rank(epoch) > rank(other)
}

/// The epoch of the history that a cluster writes or follows.
///
/// Without a stored epoch, the group is named after its primary. A promotion below feature level 12 starts a new group, because it cannot
/// be ordered with others.
pub fn current(cluster: &ClusterInfo) -> Epoch {
    let state = state(cluster);
    group(state).epochs.last().copied().unwrap_or_else(|| {
        let cluster_id = if is_standby(state) { state.source_cluster_id } else { cluster.cluster_id };
        let promoted = state.promotion.as_ref().map_or(0, |promotion| {
            row_hash(
                "",
                &fence_id(state.fence_owner, promotion.attempt).to_be_bytes(),
                &promotion.revision.to_be_bytes(),
            )
        });
        Epoch { group: cluster_id ^ promoted, cluster_id, ..Default::default() }
    })
}

/// The epochs that lead to the current one, which is the last.
pub fn chain(cluster: &ClusterInfo) -> Vec<Epoch> {
    Some(group(state(cluster)).epochs.clone())
        .filter(|epochs| !epochs.is_empty())
        .unwrap_or_else(|| vec![current(cluster)])
}

/// The newest epoch that a cluster knows to have committed. An etcd knows the forced promotions that have raised an alarm on it.
pub fn newest(cluster: &ClusterInfo) -> Epoch {
    let known = group(state(cluster)).successor.unwrap_or_else(|| current(cluster));
    let alarms =
        cluster.fences.iter().filter(|_| !cluster.has_epochs).filter_map(|id| of_forced_alarm(known.group, *id));
    alarms.fold(known, |newest, epoch| if is_newer(&epoch, &newest) { epoch } else { newest })
}

fn of_forced_alarm(group: u64, id: MemberId) -> Option<Epoch> {
    let number = u64::from((id >> (u16::BITS + RANDOM_BITS)) as u8);
    Some(Epoch { group, number, id, ..Default::default() }).filter(is_forced)
}

fn forced_id(number: u64, random: u32) -> MemberId {
    let number = u32::from(u8::try_from(number).unwrap_or(u8::MAX));
    fence_id(number << RANDOM_BITS | random & RANDOM_MASK, 0)
}

/// The epoch that a planned promotion reserves on its source.
pub(super) fn planned(own: &ClusterInfo, fence: MemberId) -> Epoch {
    let current = current(own);
    Epoch {
        number: current.number.saturating_add(1),
        id: fence,
        cluster_id: own.cluster_id,
        revision: 0,
        shared_revision: 0,
        extra_bump: 0,
        generation: 0,
        ..current
    }
}

/// The epoch of a forced promotion. It also outranks a promotion whose fence this cluster has seen, because that may have committed.
pub(super) fn forced(own: &ClusterInfo, random: u32) -> Epoch {
    let (state, newest) = (state(own), newest(own));
    let has_seen_fence = state.source_fence != 0 || !own.fences.is_empty();
    let by_alarm = of_forced_alarm(newest.group, state.source_fence).map_or(0, |epoch| epoch.number);
    let number =
        current(own).number.saturating_add(has_seen_fence.into()).max(newest.number).max(by_alarm).saturating_add(1);
    // A restored standby does not know its group.
    let (group, restored) =
        if newest.group == 0 { (own.cluster_id ^ u64::from(random), true) } else { (newest.group, newest.restored) };
    // Of two promotions with one number, the winner has the higher revisions.
    let (id, extra_bump) = (forced_id(number, random), extra_bump(random));
    Epoch { group, restored, number, id, cluster_id: own.cluster_id, extra_bump, generation: 0, ..newest }
}

/// The first epoch of a detached group. If another cluster continues the same history, it bumps the revision like a forced promotion.
pub fn detached(own: &ClusterInfo, group: u64) -> Epoch {
    let is_fork = !own.fences.is_empty() || (is_standby(state(own)) && state(own).source_cluster_id != 0);
    let extra_bump = if is_fork { extra_bump(group as u32).max(1) } else { 0 };
    Epoch { group, cluster_id: own.cluster_id, detached: true, extra_bump, ..Default::default() }
}

fn extra_bump(random: u32) -> u64 {
    u64::from(random & RANDOM_MASK) * BUMP_STEP
}

/// The upper half counts the recoveries, and the lower orders two copies of one cluster.
pub(crate) fn next_generation(epoch: &Epoch, random: u64) -> u64 {
    (epoch.generation | u64::from(u32::MAX)).saturating_add(1) | random >> u32::BITS
}

/// The revision at which a forced epoch starts.
pub(crate) fn bumped_revision(epoch: &Epoch) -> i64 {
    epoch.revision.saturating_add(FORCED_BUMP).saturating_add_unsigned(epoch.extra_bump)
}

/// The revision of the forced promotion whose bump has skipped `revision` in the history of the last epoch, if there is one.
pub(super) fn skipped_after(epochs: &[Epoch], revision: i64) -> Option<i64> {
    let mut shared = i64::MAX;
    epochs.iter().rev().find_map(|epoch| {
        let bumped = bumped_revision(epoch);
        let has_skipped = is_forced(epoch) && bumped <= shared && epoch.revision < revision && revision < bumped;
        shared = shared.min(epoch.shared_revision);
        has_skipped.then_some(epoch.revision)
    })
}

/// The last revision that two histories share according to their epochs; 0 if these do not show it.
pub(crate) fn fork_revision(one: &[Epoch], other: &[Epoch]) -> i64 {
    let in_other = |epoch: &Epoch| other.iter().position(|found| is_same(found, epoch));
    let common = one.iter().enumerate().rev().find_map(|(at, epoch)| Some((at, in_other(epoch)?)));
    let Some((at, other_at)) = common else { return 0 };
    one[at + 1..].iter().chain(&other[other_at + 1..]).map(|epoch| epoch.shared_revision).min().unwrap_or(0)
}
