//! Decides what a cluster does when it meets another at an endpoint of `--standby-source`. Pure.
//!
//! Both descriptions may be outdated by the time that an action takes effect, so the state machine checks each step again.

use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::{ClusterInfo, Demotion, Epoch, FenceChange, SourceChange};

use super::epoch::{self, chain, current, is_forced, is_newer, is_same, newest, state};
use super::{Phase, Step, fence_id, group, is_standby, is_unseeded};
use crate::log::MemberId;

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

/// What the endpoint at which a peer was found shows about it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Evidence {
    /// `--standby-source` already named this endpoint at the own cluster's promotion.
    pub is_former_endpoint: bool,
    /// The peer has a key that was created in the own cluster's history. Needed only if `may_be_restored_source`.
    pub shares_keys: bool,
}

pub fn fence_step(kind: FenceKind) -> Step {
    Step::FenceChange(FenceChange { kind: Some(kind) })
}

pub fn is_writable(cluster: &ClusterInfo) -> bool {
    !is_standby(state(cluster)) && cluster.fences.is_empty()
}

/// Whether the peer is a primary that has never been in a group. A former source looks like that after a restore, which changes its
/// cluster id.
pub fn may_be_restored_source(own: &ClusterInfo, peer: &ClusterInfo) -> bool {
    let theirs = state(peer);
    let has_no_group =
        group(theirs).epochs.is_empty() && group(theirs).successor.is_none() && theirs.promotion.is_none();
    !is_standby(theirs) && has_no_group && newest(own).group != newest(peer).group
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

pub fn meet(own: &ClusterInfo, peer: &ClusterInfo, evidence: Evidence) -> Option<Action> {
    if let Some(step) = follow(own, peer).or_else(|| demote(own, peer)) {
        return Some(Action::Step(step));
    }
    if own.has_epochs && is_newer(&newest(peer), &newest(own)) {
        return Some(Action::Yield(newest(peer)));
    }
    let ordered =
        own.has_epochs.then(|| renumber(own, peer, evidence).or_else(|| fence(own, peer, evidence))).flatten();
    let has_replaced = |one: &ClusterInfo, other: &ClusterInfo| {
        state(one).promotion.is_some() && state(one).source_cluster_id == other.cluster_id
    };
    let is_related = newest(own).group == newest(peer).group
        || evidence.is_former_endpoint
        || has_replaced(own, peer)
        || has_replaced(peer, own);
    ordered.or((is_related && is_writable(own) && is_writable(peer)).then_some(Action::Conflict))
}

fn change(own: &ClusterInfo, peer: &ClusterInfo, epochs: Vec<Epoch>) -> SourceChange {
    let expected = group(state(own)).epochs.last().copied();
    SourceChange { source_cluster_id: peer.cluster_id, epochs, expected, revision: 0 }
}

/// The step that makes the peer the source, or adopts the source's epoch.
pub fn follow(own: &ClusterInfo, peer: &ClusterInfo) -> Option<Step> {
    let (ours, theirs, epoch) = (state(own), state(peer), current(peer));
    if !own.has_epochs || group(ours).rejoining || is_unseeded(theirs) || is_newer(&newest(own), &epoch) {
        return None;
    }
    let is_wanted = if is_unseeded(ours) {
        is_writable(peer)
    } else if !is_standby(ours) {
        !is_forced(&epoch) && own.fences.contains(&epoch.id) && own.revision == epoch.revision && is_writable(peer)
    } else if peer.cluster_id == ours.source_cluster_id {
        // A source that was detached or promoted by an earlier version is in a new group. One that has lost its data only seems to be.
        let has_new_group =
            epoch.group != current(own).group && (theirs.promotion.is_some() || !group(theirs).epochs.is_empty());
        is_newer(&epoch, &current(own))
            || (group(ours).successor.is_none() && (has_new_group || group(ours).epochs.is_empty()))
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

/// Whether a cluster was restored from a snapshot and then promoted, without knowing its group.
fn is_promoted_restore(cluster: &ClusterInfo) -> bool {
    state(cluster).promotion.is_some() && state(cluster).source_cluster_id == 0 && is_writable(cluster)
}

/// Places a promotion in the group of the cluster that it has replaced.
fn renumber(own: &ClusterInfo, peer: &ClusterInfo, evidence: Evidence) -> Option<Action> {
    let (ours, theirs, newest) = (state(own), state(peer), newest(peer));
    if !is_writable(own) || group(ours).unattached || is_standby(theirs) || newest.group == current(own).group {
        return None;
    }
    let next = Epoch { number: newest.number.saturating_add(1), cluster_id: own.cluster_id, ..newest };
    let epoch = if is_promoted_restore(own) {
        let is_detached = theirs.promotion.is_none() && !group(theirs).epochs.is_empty();
        // Otherwise two such clusters could each move to the group that the other has just left.
        if is_promoted_restore(peer) && own.cluster_id < peer.cluster_id {
            return evidence.is_former_endpoint.then(|| Action::Yield(current(peer)));
        }
        let Epoch { id, revision, .. } = current(own);
        let id = epoch::forced_id(next.number, (id >> u16::BITS) as u32);
        (evidence.is_former_endpoint && !is_detached).then_some(Epoch { id, revision, shared_revision: 0, ..next })?
    } else {
        // An upgrade must not fence a cluster that accepts writes, so a promotion of an earlier version needs its fence to be intact.
        let (id, revision) = planned_fence(own, peer).filter(|_| group(ours).epochs.is_empty())?;
        Epoch { number: current(peer).number.saturating_add(1), id, revision, shared_revision: revision, ..next }
    };
    Some(Action::Step(Step::Renumber(change(own, peer, [chain(peer), vec![epoch]].concat()))))
}

fn fence(own: &ClusterInfo, peer: &ClusterInfo, evidence: Evidence) -> Option<Action> {
    let (ours, epoch) = (state(own), newest(own));
    let is_attached_primary = is_writable(own) && !group(ours).unattached && epoch.number > 0;
    let is_restored_source = is_attached_primary
        && may_be_restored_source(own, peer)
        && (peer.cluster_id == ours.source_cluster_id || (evidence.is_former_endpoint && evidence.shares_keys));
    if !peer.has_epochs {
        let is_replaced = !is_standby(state(peer)) && (is_restored_source || is_newer(&epoch, &current(peer)));
        return (is_attached_primary && is_replaced).then_some(Action::Alarm(epoch.id));
    }
    // A test copy may have learned of an epoch from its own standbys.
    let is_credible = !group(ours).unattached || is_writable(own);
    // After a planned switch, standbys continue to follow the former primary.
    let is_affected = !is_standby(state(peer)) || is_forced(&epoch);
    (is_restored_source || (is_credible && is_affected && is_newer(&epoch, &newest(peer))))
        .then_some(Action::Supersede(epoch))
}

/// Whether a forced promotion would replace a working primary. The promotion checks a standby's ordinary source separately.
pub fn is_rival(own: &ClusterInfo, peer: &ClusterInfo) -> bool {
    let (ours, epoch) = (state(own), current(peer));
    if !is_standby(ours) || ours.source_cluster_id == 0 || group(ours).rejoining {
        return is_writable(peer) || state(peer).phase() == Phase::Fencing;
    }
    let is_new_source = group(ours).fork_revision > 0 || peer.cluster_id != ours.source_cluster_id;
    let is_primary = is_same(&epoch, &current(own)) && epoch.cluster_id == peer.cluster_id;
    is_writable(peer) && (is_newer(&epoch, &current(own)) || (is_primary && is_new_source))
}

/// The cluster to rejoin: the newest primary, or else a standby that follows it.
pub fn rejoin_target<'p>(own: &ClusterInfo, peers: &'p [ClusterInfo]) -> Option<&'p ClusterInfo> {
    let is_usable = |peer: &&ClusterInfo| {
        let theirs = state(peer);
        let follows =
            theirs.phase() == Phase::Following && !theirs.diverged && theirs.source_cluster_id != own.cluster_id;
        let is_replaced = peers.iter().chain([own]).any(|other| is_newer(&newest(other), &current(peer)));
        !is_replaced && (is_writable(peer) || (follows && !is_writable(own)))
    };
    peers.iter().filter(is_usable).max_by_key(|peer| (is_writable(peer), epoch::rank(&current(peer))))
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
