//! Decides what a cluster does when it meets another at an endpoint of `--standby-source`. Pure.
//!
//! Both descriptions may be outdated by the time that an action takes effect, so the state machine checks each step again.

use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, Demotion, Epoch, FenceChange, GroupEndpoint, SourceChange};

use super::epoch::{self, chain, current, is_forced, is_newer, is_same, newest, outranks_group, state};
use super::{OWN_FENCE, Phase, StandbyState, Step, fence_id, group, is_standby, is_unseeded};
use crate::log::MemberId;

/// The alarm on the copies of an attached primary in epoch 0.
const FIRST_PRIMARY_FENCE: MemberId = OWN_FENCE - 1;

/// The result of a meeting.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Replicate this step in the own cluster.
    Step(Step),
    /// The own cluster was replaced in this epoch.
    Yield(Epoch),
    /// Notify the peer that it was replaced in this epoch.
    Supersede(Epoch),
    /// The peer has no epochs, so keep this alarm raised on it.
    Alarm(MemberId),
    /// Both accept writes, and there is no order between them.
    Conflict,
}

/// Why a new cluster is not seeded yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoSource {
    #[error(
        "--standby-source names a standby of this cluster: if this cluster has lost its data, promote that standby with --force. Otherwise remove the flag until this cluster has data"
    )]
    Cycle,
    #[error(
        "--standby-source names clusters with different histories, or a detached cluster and an endpoint that does not respond: list only the intended source"
    )]
    Ambiguous,
    #[error(
        "the clusters in --standby-source are new or stopped too: start the first primary without the flag until it has data"
    )]
    NoData,
    #[error(
        "the source was detached from this cluster, so it lacks this cluster's later writes: restore a backup, or bootstrap with another --initial-cluster-token to follow it anyway"
    )]
    Drill,
}

pub fn fence_step(kind: FenceKind) -> Step {
    Step::FenceChange(FenceChange { kind: Some(kind) })
}

pub fn is_writable(cluster: &ClusterInfo) -> bool {
    !is_standby(state(cluster)) && cluster.fences.is_empty()
}

/// Whether a cluster that learns of this epoch may be about to follow its primary, in a planned switch. It accepts no writes of its own
/// anyway, so it delays the final fence, which would end its watches.
pub fn may_switch(own: &ClusterInfo, epoch: &Epoch) -> bool {
    !is_forced(epoch) && (is_standby(state(own)) || own.fences.contains(&epoch.id))
}

/// Whether a standby may reserve this epoch. The state machine repeats the check, but does not know the group of a first primary.
pub fn may_reserve(own: &ClusterInfo, epoch: &Epoch) -> bool {
    !is_standby(state(own))
        && is_same(epoch, &epoch::planned(own, epoch.id))
        && own.fences.iter().all(|id| *id == epoch.id)
}

/// `is_former_endpoint`: `--standby-source` already named the peer's endpoint at the own cluster's promotion. In a detached
/// group, which may list production too, only the endpoints at which that group was found count.
pub fn meet(own: &ClusterInfo, peer: &ClusterInfo, is_former_endpoint: bool) -> Option<Action> {
    if own.cluster_id == peer.cluster_id {
        // It is the own cluster, or one is a recovered copy of the other.
        return match is_newer(&newest(peer), &newest(own)) {
            _ if !is_writable(own) || !is_writable(peer) || !own.has_epochs => None,
            true => Some(Action::Yield(newest(peer))),
            false if is_newer(&newest(own), &newest(peer)) => Some(Action::Supersede(newest(own))),
            // Descriptions are linearizable, so a member of the own cluster would be unattached too.
            false => (group(state(own)).unattached && !group(state(peer)).unattached).then(|| fence_itself(own)),
        };
    }
    if let Some(step) = follow(own, peer).or_else(|| demote(own, peer)) {
        return Some(Action::Step(step));
    }
    if own.has_epochs && (is_newer(&newest(peer), &newest(own)) || has_overridden(peer, own) || has_restored(peer, own))
    {
        return Some(Action::Yield(newest(peer)));
    }
    if is_foreign_drill(own, peer) || (is_foreign_drill(peer, own) && !is_former_endpoint) {
        return None;
    }
    // An earlier version has recorded no endpoints, but its fences are still raised.
    let has_old_fence =
        !peer.fences.is_empty() && state(own).promotion.as_ref().is_some_and(|promotion| promotion.epoch.is_none());
    let is_former_source = is_former_endpoint || has_old_fence || has_replaced(own, peer);
    let ordered = own.has_epochs.then(|| renumber(own, peer).or_else(|| fence(own, peer, is_former_source))).flatten();
    let conflict = || if own.has_epochs && group(state(own)).unattached { fence_itself(own) } else { Action::Conflict };
    ordered.or((is_writable(own) && is_writable(peer)).then(conflict))
}

/// An unattached cluster may be a test copy, so it stops its own writes when it meets another primary.
fn fence_itself(own: &ClusterInfo) -> Action {
    Action::Step(fence_step(FenceKind::Raise(epoch::planned(own, OWN_FENCE))))
}

/// Whether the peer accepts writes, and is neither the source nor a drill. A promotion would fence it, because it is at a listed endpoint.
pub fn is_other_primary(own: &ClusterInfo, peer: &ClusterInfo) -> bool {
    is_writable(peer) && peer.cluster_id != state(own).source_cluster_id && !current(peer).detached
}

/// Whether the own cluster is replaced by the epoch of a peer that cannot be described.
pub fn yields_to(own: &ClusterInfo, epoch: &Epoch) -> bool {
    own.has_epochs && is_newer(epoch, &newest(own)) && !may_switch(own, epoch)
}

/// The step that records a new endpoint of the own detached group.
pub fn new_endpoint(own: &ClusterInfo, peer: &ClusterInfo, endpoint: &str) -> Option<Step> {
    let (epoch, is_known) = (current(own), group(state(own)).endpoints.iter().any(|known| known == endpoint));
    (own.has_epochs && epoch.detached && epoch.group == current(peer).group && !is_known)
        .then(|| Step::Endpoint(GroupEndpoint { group: epoch.group, endpoint: endpoint.to_owned() }))
}

/// The id of the cluster that this one has replaced in its promotion.
fn replaced_by(cluster: &ClusterInfo) -> Option<u64> {
    Some(state(cluster).source_cluster_id).filter(|id| *id != 0 && state(cluster).promotion.is_some())
}

fn has_replaced(one: &ClusterInfo, other: &ClusterInfo) -> bool {
    replaced_by(one) == Some(other.cluster_id)
}

/// Whether an earlier version has promoted `other`, and a forced promotion in the history of `one` has lifted that fence.
fn has_overridden(one: &ClusterInfo, other: &ClusterInfo) -> bool {
    let Some(promotion) = state(other).promotion.as_ref().filter(|promotion| !promotion.forced) else { return false };
    let lifts = |epoch: &Epoch| {
        is_forced(epoch) && (Some(epoch.cluster_id), epoch.revision) == (replaced_by(other), promotion.revision)
    };
    is_writable(other) && group(state(other)).epochs.is_empty() && group(state(one)).epochs.iter().any(lifts)
}

/// Whether `one` is a promoted restore that outranks the group of `standby`. Unless the standby records that, it would lose its own forced
/// promotion, and the writes after it.
fn has_restored(one: &ClusterInfo, standby: &ClusterInfo) -> bool {
    let (epoch, ours) = (current(one), state(standby));
    let has_data = is_standby(ours) && ours.source_cluster_id != 0 && !is_unseeded(ours) && !group(ours).rejoining;
    has_data
        && is_writable(one)
        && epoch.restored
        && !group(state(one)).unattached
        && outranks_group(&epoch, &newest(standby))
}

/// Whether the peer is in a detached group, and the own cluster is not in that group.
fn is_foreign_drill(own: &ClusterInfo, peer: &ClusterInfo) -> bool {
    current(peer).detached && current(peer).group != current(own).group
}

fn change(own: &ClusterInfo, peer: &ClusterInfo, epochs: Vec<Epoch>) -> SourceChange {
    let expected = group(state(own)).epochs.last().copied();
    SourceChange {
        source_cluster_id: peer.cluster_id,
        epochs,
        expected,
        revision: 0,
        unattached: group(state(peer)).unattached,
    }
}

/// The step that makes the peer the source, or adopts the source's epoch.
pub fn follow(own: &ClusterInfo, peer: &ClusterInfo) -> Option<Step> {
    let (ours, theirs, epoch) = (state(own), state(peer), current(peer));
    if !own.has_epochs
        || group(ours).rejoining
        || is_unseeded(ours)
        || is_unseeded(theirs)
        || is_newer(&newest(own), &epoch)
    {
        return None;
    }
    // This cluster was rolled back to before its own promotion. Following the peer would close a cycle of standbys.
    if epoch.cluster_id == own.cluster_id {
        return None;
    }
    let is_wanted = if !is_standby(ours) {
        epoch.group == current(own).group
            && !is_forced(&epoch)
            && own.fences.contains(&epoch.id)
            && own.revision == epoch.revision
            && is_writable(peer)
    } else if peer.cluster_id == ours.source_cluster_id {
        // A source that was detached or promoted by an earlier version is in a new group. One that has lost its data only seems to be.
        let has_new_group =
            epoch.group != current(own).group && (theirs.promotion.is_some() || !group(theirs).epochs.is_empty());
        is_newer(&epoch, &current(own))
            || (group(ours).successor.is_none() && ((has_new_group && !ours.diverged) || group(ours).epochs.is_empty()))
    } else {
        let is_primary = is_same(&epoch, &current(own)) && epoch.cluster_id == peer.cluster_id;
        is_writable(peer) && (is_primary || is_newer(&epoch, &current(own)))
    };
    is_wanted.then(|| Step::Follow(change(own, peer, chain(peer))))
}

/// The fence with which a planned promotion of `promoted` has replaced `former`, if that still has it.
fn planned_fence(promoted: &ClusterInfo, former: &ClusterInfo) -> Option<(MemberId, i64)> {
    let state = state(promoted);
    let promotion = state.promotion.as_ref().filter(|promotion| !promotion.forced)?;
    let fence = fence_id(state.fence_owner, promotion.attempt);
    (state.source_cluster_id == former.cluster_id && former.fences.contains(&fence))
        .then_some((fence, promotion.revision))
}

/// The planned switch, if one of the two clusters had no epochs.
fn demote(own: &ClusterInfo, peer: &ClusterInfo) -> Option<Step> {
    let (fence, revision) = planned_fence(peer, own).filter(|(_, revision)| *revision == own.revision)?;
    let lacks_epoch = !own.has_epochs || group(state(peer)).epochs.is_empty();
    (lacks_epoch && !is_standby(state(own)) && group(state(own)).successor.is_none())
        .then_some(Step::Demote(Demotion { source_cluster_id: peer.cluster_id, fence, revision }))
}

/// Places a planned promotion of an earlier version in the group of its source. An upgrade must not fence a cluster that accepts writes,
/// so its fence must be intact.
fn renumber(own: &ClusterInfo, peer: &ClusterInfo) -> Option<Action> {
    let (ours, (id, revision)) = (group(state(own)), planned_fence(own, peer)?);
    let epoch = Epoch { cluster_id: own.cluster_id, revision, shared_revision: revision, ..epoch::planned(peer, id) };
    (is_writable(own) && ours.epochs.is_empty() && !ours.unattached && !is_standby(state(peer)))
        .then(|| Action::Step(Step::Renumber(change(own, peer, [chain(peer), vec![epoch]].concat()))))
}

fn fence(own: &ClusterInfo, peer: &ClusterInfo, is_former_source: bool) -> Option<Action> {
    let (ours, theirs, epoch) = (state(own), state(peer), newest(own));
    let is_attached_primary = is_writable(own) && !group(ours).unattached && epoch.number > 0;
    // A restore or an earlier version has taken the former source out of this group.
    let has_left = is_attached_primary && is_former_source && !is_standby(theirs) && newest(peer).group != epoch.group;
    if has_left
        && is_writable(peer)
        && !group(theirs).unattached
        && current(peer).number > 0
        && outranks_group(&current(peer), &epoch)
    {
        return Some(Action::Yield(current(peer)));
    }
    let is_outranked = has_left
        && match group(theirs).epochs.last() {
            Some(other) => (is_writable(peer) || peer.fences.contains(&epoch.id)) && outranks_group(&epoch, other),
            // An earlier version may have forced it after this cluster's promotion.
            None => group(theirs).successor.is_none() && (!has_replaced(peer, own) || has_overridden(own, peer)),
        };
    if !peer.has_epochs {
        let is_replaced = !is_standby(state(peer)) && (is_outranked || is_newer(&epoch, &current(peer)));
        return (is_attached_primary && is_replaced).then_some(Action::Alarm(epoch.id));
    }
    // A test copy may have learned of an epoch from its own standbys.
    let is_credible = !group(ours).unattached || is_writable(own);
    // After a planned switch, standbys continue to follow the former primary.
    let is_affected = !is_standby(state(peer)) || is_forced(&epoch);
    (is_outranked || (is_credible && is_affected && is_newer(&epoch, &newest(peer))))
        .then_some(Action::Supersede(epoch))
}

/// `first`, its source, the source of that, and so on, as far as they are in `others`. `None` if they form a cycle.
fn source_chain<'c>(first: &'c ClusterInfo, others: &'c [ClusterInfo]) -> Option<Vec<&'c StandbyState>> {
    let source_of = |cluster: &&ClusterInfo| {
        others
            .iter()
            .chain([first])
            .find(|other| is_standby(state(cluster)) && other.cluster_id == state(cluster).source_cluster_id)
    };
    let chain: Vec<_> = std::iter::successors(Some(first), source_of).map(state).take(others.len() + 2).collect();
    (chain.len() <= others.len() + 1).then_some(chain)
}

/// Whether the source does not prevent a forced promotion although it may respond: it has no usable data, is already replaced, or is in a
/// cycle of standbys after a rollback.
pub fn is_source_out_of_service(own: &ClusterInfo, peers: &[ClusterInfo]) -> bool {
    let is_unusable = |one: &StandbyState| is_unseeded(one) || one.diverged || group(one).successor.is_some();
    source_chain(own, peers).is_none_or(|chain| chain.into_iter().any(is_unusable))
}

/// A detached cluster may be a drill. It counts only if every endpoint has responded, and no cluster of another group has data.
fn without_drills(peers: &[ClusterInfo], is_complete: bool) -> impl Iterator<Item = &ClusterInfo> + Clone {
    let with_data = peers.iter().filter(|peer| current(peer).group != 0);
    let is_drill = |peer: &ClusterInfo| current(peer).detached;
    let has_only_drills = is_complete && with_data.clone().all(is_drill);
    with_data.filter(move |peer| has_only_drills || !is_drill(peer))
}

/// The first step of a new cluster. `is_complete` means that every endpoint has responded.
///
/// # Errors
/// No peer is known to have the data that this cluster's clients expect.
pub fn first_step(own: &ClusterInfo, peers: &[ClusterInfo], is_complete: bool) -> Result<Step, NoSource> {
    let candidates = without_drills(peers, is_complete);
    let Some(best) = candidates.clone().max_by_key(|peer| (is_writable(peer), epoch::rank(&current(peer)))) else {
        return Err(if peers.iter().any(|peer| current(peer).detached) {
            NoSource::Ambiguous
        } else {
            NoSource::NoData
        });
    };
    if current(best).detached
        && current(best).number == 0
        && is_writable(best)
        && state(best).source_cluster_id == own.cluster_id
    {
        return Err(NoSource::Drill);
    }
    let follows_own = |peer: &ClusterInfo| is_standby(state(peer)) && state(peer).source_cluster_id == own.cluster_id;
    if !is_writable(best) && peers.iter().any(follows_own) {
        return Err(NoSource::Cycle);
    }
    if candidates.clone().any(|peer| is_writable(peer) && current(peer).group != current(best).group) {
        return Err(NoSource::Ambiguous);
    }
    Ok(if own.has_epochs { Step::Follow(change(own, best, chain(best))) } else { Step::Seed(best.cluster_id) })
}

/// Whether any listed primary prevents a forced promotion, even one that denies access. Other standbys check their source instead.
pub fn has_no_source(own: &ClusterInfo) -> bool {
    !is_standby(state(own)) || state(own).source_cluster_id == 0 || group(state(own)).rejoining
}

/// Whether a forced promotion would replace a working primary. The promotion checks a standby's ordinary source separately.
pub fn is_rival(own: &ClusterInfo, peer: &ClusterInfo) -> bool {
    let (ours, epoch) = (state(own), current(peer));
    if is_foreign_drill(own, peer) || is_foreign_drill(peer, own) {
        return false;
    }
    // The peer may have raised its generation since it was described.
    let is_current = is_writable(peer) && (is_same(&newest(own), &epoch) || !is_newer(&newest(own), &epoch));
    if has_no_source(own) {
        return is_current || state(peer).phase() == Phase::Fencing;
    }
    let is_split = epoch.group != current(own).group && state(peer).promotion.is_some();
    let is_new_source = group(ours).fork_revision > 0 || peer.cluster_id != ours.source_cluster_id;
    let is_primary = is_same(&epoch, &current(own)) && epoch.cluster_id == peer.cluster_id;
    is_current && (is_newer(&epoch, &current(own)) || (is_primary && is_new_source) || is_split)
}

/// The cluster to rejoin: the newest primary, or else a standby that follows it.
pub fn rejoin_target<'p>(own: &ClusterInfo, peers: &'p [ClusterInfo], is_complete: bool) -> Option<&'p ClusterInfo> {
    // No primary is behind a standby that has lost its source, or that is in a cycle, or would be after the rejoin.
    let follows_another =
        |one: &StandbyState| !is_standby(one) || (one.source_cluster_id != own.cluster_id && one.problem.is_empty());
    let is_usable = |peer: &&ClusterInfo| {
        let follows = state(peer).phase() == Phase::Following
            && !state(peer).diverged
            && source_chain(peer, peers).is_some_and(|chain| chain.into_iter().all(follows_another));
        let is_replaced = peers.iter().chain([own]).any(|other| is_newer(&newest(other), &current(peer)));
        !is_replaced && (is_writable(peer) || (follows && !is_writable(own)))
    };
    without_drills(peers, is_complete)
        .filter(is_usable)
        .max_by_key(|peer| (is_writable(peer), epoch::rank(&current(peer))))
}

/// Completes the step `Attach` for a primary that no promotion has given an epoch. It then outranks its copies, or the source over which
/// an earlier version has forced it.
pub fn attach_primary(own: &ClusterInfo, random: u64) -> Option<Step> {
    let (ours, epoch) = (state(own), current(own));
    let epoch = match &ours.promotion {
        None => Epoch { id: FIRST_PRIMARY_FENCE, generation: epoch::next_generation(&epoch, random), ..epoch },
        Some(promotion) if group(ours).epochs.is_empty() && promotion.forced => {
            Epoch { revision: promotion.revision, extra_bump: 0, ..epoch::forced(own, random as u32) }
        }
        Some(_) => return None,
    };
    is_writable(own).then(|| {
        Step::Renumber(SourceChange { source_cluster_id: ours.source_cluster_id, ..change(own, own, vec![epoch]) })
    })
}

/// The first step of a rejoin.
pub fn freeze(own: &ClusterInfo, target: &ClusterInfo) -> Step {
    let forks = [epoch::fork_revision(&chain(own), &chain(target)), group(state(own)).fork_revision];
    let revision = forks.into_iter().filter(|revision| *revision > 0).min().unwrap_or(0);
    Step::Freeze(SourceChange { revision, ..change(own, target, chain(own)) })
}

/// The second step of a rejoin, after the data was exported at this revision.
pub fn reset(own: &ClusterInfo, target: &ClusterInfo, revision: i64) -> Step {
    Step::Reset(SourceChange { revision, ..change(own, target, chain(target)) })
}

/// The step that deletes the keys of an interrupted first seeding, because the next snapshot may belong to another history.
pub fn restart_seeding(own: &ClusterInfo) -> Option<Step> {
    reset_first_seeding(own).filter(|_| own.revision > 1)
}

/// The step that makes a standby unattached in its first seeding. Only the snapshot shows that a source which runs etcd is a forced copy.
pub fn seed_unattached(own: &ClusterInfo) -> Option<Step> {
    match reset_first_seeding(own)? {
        Step::Reset(change) if !change.unattached => Some(Step::Reset(SourceChange { unattached: true, ..change })),
        _ => None,
    }
}

fn reset_first_seeding(own: &ClusterInfo) -> Option<Step> {
    let ours = state(own);
    // An earlier version seeds again in place, so that data may be the only copy of some keys.
    let is_first = ours.phase() == Phase::Seeding && ours.verified_revision == 0;
    let source = ClusterInfo { cluster_id: ours.source_cluster_id, ..own.clone() };
    (own.has_epochs && is_first).then(|| reset(own, &source, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standby(cluster_id: u64, source_cluster_id: u64, problem: &str) -> ClusterInfo {
        let (phase, problem) = (Phase::Following.into(), problem.to_owned());
        let state = Some(StandbyState { phase, source_cluster_id, problem, ..Default::default() });
        ClusterInfo { cluster_id, state, has_epochs: true, ..Default::default() }
    }

    #[test]
    fn a_cluster_rejoins_a_standby_only_if_that_may_lead_to_a_primary() {
        for (peers, has_target) in [
            ([standby(2, 3, ""), standby(3, 9, "")], true),
            ([standby(2, 3, ""), standby(3, 9, "the source did not respond")], false),
            ([standby(2, 3, ""), standby(3, 1, "")], false),
            ([standby(2, 3, ""), standby(3, 2, "")], false),
        ] {
            assert_eq!(rejoin_target(&standby(1, 9, ""), &peers, true).is_some(), has_target, "{peers:?}");
        }
    }
}
