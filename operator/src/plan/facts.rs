//! Facts derived from the observed state: which members vote, which are healthy, and which have lost their disks.

use std::collections::BTreeMap;

use crate::crd::id::Id;
use crate::desired::Desired;
use crate::observed::{Configuration, MemberPhase, MemberState, Observed};
use crate::record::{Disk, Record, RemovalReason};

use super::Context;

/// Maximum lag, in log entries, of a member that counts as healthy and can be promoted. It can catch up within one
/// election timeout.
pub const LAG_ENTRIES_MAX: u64 = 1_000;

/// Facts at one instant. Invariant: `healthy` and `lost_disks` are disjoint parts of `voters`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Ordinal and id of every voter. The source is the linearizable configuration, else the newest applied one, else
    /// the record.
    pub voters: BTreeMap<u32, Id>,
    /// Voters that take part: reachable, of this cluster, running under their id, and not far behind.
    pub healthy: Vec<u32>,
    /// Voters whose disk is known to be lost or replaced.
    pub lost_disks: Vec<u32>,
    /// Voters with a CORRUPT alarm.
    pub corrupt: Vec<u32>,
    /// The leader, as the members report it.
    pub leader: Option<Id>,
}

impl Facts {
    /// Derives the facts from the observed state.
    pub fn new(desired: &Desired, observed: &Observed) -> Self {
        let Some(record) = observed.record.record() else { return Self::default() };
        let voters = voters(desired, observed, record);
        let corrupt_ids: Vec<Id> = responding(observed).flat_map(|(_, state)| state.corrupt.clone()).collect();
        let mut facts = Self { leader: leader(observed, record), ..Self::default() };
        for (&ordinal, &id) in &voters {
            let is_healthy = is_healthy(observed, record, ordinal, id);
            // A lost disk takes precedence over a CORRUPT alarm.
            if !is_healthy && disk_is_lost(observed, record, ordinal, id) {
                facts.lost_disks.push(ordinal);
            } else if corrupt_ids.contains(&id) {
                facts.corrupt.push(ordinal);
            } else if is_healthy {
                facts.healthy.push(ordinal);
            }
        }
        facts.voters = voters;
        assert!(facts.healthy.iter().all(|ordinal| !facts.lost_disks.contains(ordinal)));
        facts
    }

    /// Whether the voter with this ordinal is the leader.
    pub fn leads(&self, ordinal: u32) -> bool {
        self.leader.is_some() && self.voters.get(&ordinal) == self.leader.as_ref()
    }

    /// The quorum size.
    pub fn quorum(&self) -> usize {
        super::guard::quorum(self.voters.len())
    }

    /// Whether so many disks are lost that quorum cannot return without a recovery.
    pub fn is_beyond_return(&self) -> bool {
        self.lost_disks.len() > self.voters.len().saturating_sub(self.quorum())
    }

    /// The first voter that is provably lost or corrupt and must be replaced, with the reason.
    pub fn replaceable(&self) -> Option<(u32, RemovalReason)> {
        let lost = self.lost_disks.first().map(|ordinal| (*ordinal, RemovalReason::DiskLost));
        lost.or_else(|| self.corrupt.first().map(|ordinal| (*ordinal, RemovalReason::Corrupt)))
    }
}

/// The members that responded.
pub(super) fn responding(observed: &Observed) -> impl Iterator<Item = (u32, &MemberState)> {
    observed.members.iter().filter_map(|(ordinal, seen)| Some((*ordinal, seen.state()?)))
}

/// The state that the member with this ordinal reported.
pub(super) fn state(observed: &Observed, ordinal: u32) -> Option<&MemberState> {
    observed.members.get(&ordinal)?.state()
}

/// Healthy voters whose pods are not terminating. A terminating member responds until it exits.
pub(super) fn staying(observed: &Observed, facts: &Facts) -> impl Iterator<Item = u32> {
    facts.healthy.iter().copied().filter(|ordinal| observed.pods.get(ordinal).is_some_and(|pod| !pod.deleting))
}

/// Whether a member's disk is full. It may still be following the leader.
pub(super) fn is_full(observed: &Observed, ordinal: u32) -> bool {
    state(observed, ordinal).is_some_and(|state| state.disk_full)
}

/// Whether a member is clearly slower than another one. It would pass leadership on, and its election may not even finish.
pub(super) fn is_slow(observed: &Observed, ordinal: u32) -> bool {
    state(observed, ordinal).is_some_and(|state| state.slow.is_some())
}

/// Orders the successors of a leader as the members do, best first: by health, and then by preference.
pub(super) fn successor_rank(observed: &Observed, ordinal: u32) -> impl Ord + use<> {
    let preference = state(observed, ordinal).and_then(|state| state.leader_preference.as_deref());
    (
        is_full(observed, ordinal),
        is_slow(observed, ordinal),
        preference == Some("last-resort"),
        preference != Some("preferred"),
    )
}

/// The voter that is being defragmented, regardless of who requested it.
pub(super) fn defragmenting(observed: &Observed, facts: &Facts) -> Option<u32> {
    let is_at_it = |ordinal: &u32| state(observed, *ordinal).is_some_and(|state| state.defragmentation.running);
    facts.voters.keys().copied().find(is_at_it)
}

fn voters(desired: &Desired, observed: &Observed, record: &Record) -> BTreeMap<u32, Id> {
    match observed.configuration.as_ref().or_else(|| newest_applied(observed, record)) {
        Some(configuration) => {
            configuration.voters().filter_map(|member| Some((desired.ordinal(&member.name)?, member.id))).collect()
        }
        None => record
            .members
            .iter()
            .filter(|member| member.voter)
            .map(|member| (member.ordinal, member.disk.member_id))
            .collect(),
    }
}

/// The newest configuration that any member has applied. Without a quorum it is more accurate than the record, which
/// lags behind promotions.
fn newest_applied<'a>(observed: &'a Observed, record: &Record) -> Option<&'a Configuration> {
    responding(observed)
        .filter(|(_, state)| matches!(state.phase, MemberPhase::Running | MemberPhase::Fenced))
        .filter_map(|(_, state)| state.configuration.as_ref())
        .filter(|configuration| configuration.cluster_id == record.cluster_id)
        .max_by_key(|configuration| configuration.index)
}

fn leader(observed: &Observed, record: &Record) -> Option<Id> {
    let ours =
        |state: &&MemberState| state.phase == MemberPhase::Running && state.cluster_id == Some(record.cluster_id);
    let states: Vec<&MemberState> = responding(observed).map(|(_, state)| state).filter(ours).collect();
    let itself = states.iter().find(|state| state.leads());
    itself.or_else(|| states.iter().find(|state| state.leader_id.is_some())).and_then(|state| state.leader_id)
}

fn is_healthy(observed: &Observed, record: &Record, ordinal: u32, id: Id) -> bool {
    state(observed, ordinal).is_some_and(|state| {
        state.phase == MemberPhase::Running
            && state.cluster_id == Some(record.cluster_id)
            && state.member_id == Some(id)
            && state.lag_entries <= LAG_ENTRIES_MAX
            && !state.left_behind
            && !state.stalled
            && state.repair.is_none()
    })
}

/// Whether a member has caught up, according to the leader. A member that never heard from the leader does not know
/// that it lags.
pub(super) fn has_caught_up(observed: &Observed, id: Id, state: &MemberState) -> bool {
    let Some((_, leader)) = responding(observed).find(|(_, state)| state.leads()) else { return false };
    if leader.member_id == Some(id) {
        return true;
    }
    let Some(progress) = leader.progress.iter().find(|progress| progress.member_id == id) else { return false };
    // After a restore the log is short, so even a member without any data is within the lag.
    progress.recently_active
        && progress.match_index > 0
        && state.applied_index > 0
        && progress.match_index.saturating_add(LAG_ENTRIES_MAX) >= leader.committed_index
        && state.applied_index.saturating_add(LAG_ENTRIES_MAX) >= leader.committed_index
}

/// Whether an ordinal still has the PVCs that were recorded for this disk.
pub(super) fn has_its_claims(observed: &Observed, ordinal: u32, disk: &Disk) -> bool {
    disk.claims().all(|(claim, uid)| observed.claim(claim, ordinal).is_some_and(|volume| volume.uid == uid))
}

/// Whether there is evidence that the disk is lost: the data or WAL PVC is missing, lost or replaced, or a voter's pod
/// awaits admission on an empty disk. An unresponsive member is not evidence, and neither is a PVC that could not be
/// compared.
fn disk_is_lost(observed: &Observed, record: &Record, ordinal: u32, id: Id) -> bool {
    let Some(member) = record.member(ordinal).filter(|member| member.disk.member_id == id) else { return false };
    let is_lost = |(claim, _)| observed.claim(claim, ordinal).is_some_and(|volume| volume.lost);
    let claim_is_gone = !has_its_claims(observed, ordinal, &member.disk) || member.disk.claims().any(is_lost);
    let other_disk = state(observed, ordinal)
        .is_some_and(|state| state.phase == MemberPhase::AwaitingAdmission && state.disk_id != member.disk.disk_id);
    claim_is_gone || other_disk
}

/// Whether an in-place restore has taken the old members' pods out of the StatefulSet.
pub(crate) fn is_switching(observed: &Observed) -> bool {
    observed.record.record().and_then(|record| record.restore.as_ref()).is_some_and(|restore| restore.runs_alone())
}

/// Ordinals below `spec.replicas` that have no voter.
pub(super) fn vacancies(context: Context<'_>) -> impl Iterator<Item = u32> {
    (0..context.desired.replicas).filter(move |ordinal| !context.facts.voters.contains_key(ordinal))
}

/// The standby state that the leader reports.
pub(super) fn standby(observed: &Observed) -> Option<&crate::observed::Standby> {
    observed.leader().map(|leader| &leader.standby)
}
