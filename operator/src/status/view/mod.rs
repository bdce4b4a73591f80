//! Builds the status that `kubectl get qc -o yaml` shows, from one observation and the step that was decided on it.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_api::slow_member::advice;
use sha2::{Digest as _, Sha256};

use crate::backup;
use crate::crd::standby::StandbyStatus;
use crate::crd::status::{CertificateStatus, OperationStatus, QuorumStatus, RaftStatus, StorageStatus};
use crate::crd::{LABEL_CLUSTER, MemberStatus, QuorateClusterStatus, whole_seconds};
use crate::desired::claim::Claim;
use crate::desired::{Desired, quantity_bytes};
use crate::observed::{
    Bundles, MEBIBYTE, MemberPhase, MemberState, Observed, ObservedMember, ObservedVolume, Role, StandbyPhase,
};
use crate::plan::{Action, Facts, Lane, LaneStep, Stall, Step, allowed_versions};
use crate::reason::ConditionReason;

use super::rejection::PersistentRejection;
use super::{conditions, phase};

/// The inputs of a status.
pub struct View<'a> {
    pub desired: &'a Desired,
    pub observed: &'a Observed,
    pub facts: &'a Facts,
    pub step: &'a Step,
    /// The step of each lane that has work left.
    pub answers: &'a [LaneStep],
    /// Set if the current operation has missed its deadline.
    pub overdue: Option<&'a Stall>,
    /// The persistent rejection of an action, if there is one.
    pub refusal: Option<&'a PersistentRejection>,
    pub certificates: Vec<CertificateStatus>,
    pub previous: Option<&'a QuorateClusterStatus>,
    pub now: Timestamp,
}

impl View<'_> {
    /// Number of ready pods.
    pub(super) fn ready_pods(&self) -> u32 {
        let ready = self.observed.pods.values().filter(|pod| pod.ready && !pod.deleting).count();
        u32::try_from(ready).unwrap_or(u32::MAX)
    }

    /// How many members are healthy, in words.
    pub(super) fn member_count(&self) -> String {
        let (voters, wanted) = (self.facts.voters.len(), self.desired.replicas);
        let healthy = format!("{} of {voters} members are healthy", self.facts.healthy.len());
        if voters == wanted as usize { healthy } else { format!("{healthy}, and the spec asks for {wanted}") }
    }

    /// The unhealthy voters, each with its problem.
    pub(super) fn unhealthy(&self) -> Option<String> {
        let ordinals = self.facts.voters.keys().filter(|ordinal| !self.facts.healthy.contains(ordinal));
        let all: Vec<String> =
            ordinals.map(|ordinal| format!("{} ({})", self.desired.pod(*ordinal), self.problem(*ordinal))).collect();
        (!all.is_empty()).then(|| format!("not healthy: {}", all.join(", ")))
    }

    /// All stalls, that of this reconcile's step first.
    pub(super) fn stalls(&self) -> Vec<&Stall> {
        let lanes = self.answers.iter().filter_map(|lane_step| lane_step.step.stalled());
        let mut stalls: Vec<&Stall> = Vec::new();
        for stall in self.step.stalled().into_iter().chain(lanes) {
            if !stalls.contains(&stall) {
                stalls.push(stall);
            }
        }
        stalls
    }

    /// The reason and message for this reconcile's action, followed by everything that is being waited for.
    pub(super) fn activity(&self) -> (&'static str, String) {
        let waits = self.answers.iter().filter_map(|lane_step| match &lane_step.step {
            Step::Wait { reason, message } => Some((*reason, message.clone())),
            _ => None,
        });
        let own = match self.step {
            Step::Act { action, why } => Some((action.name(), self.why(action, why))),
            // No lane was consulted.
            Step::Wait { reason, message } if self.answers.is_empty() => Some((*reason, message.clone())),
            _ => None,
        };
        let all: Vec<(&'static str, String)> = own.into_iter().chain(waits).collect();
        let messages: Vec<&str> = all.iter().map(|(_, message)| message.as_str()).collect();
        (all.first().map_or(ConditionReason::Steady.as_str(), |(reason, _)| *reason), messages.join("; "))
    }

    /// What an action does and why, and its persistent rejection if any.
    fn why(&self, action: &Action, why: &str) -> String {
        let pod = |ordinal: &u32| self.desired.pod(*ordinal);
        let why = match action {
            Action::WriteRecord { what, .. } if *what != why => format!("{what}: {why}"),
            Action::Apply(_) => format!("applying the desired state: {why}"),
            Action::SetServing { pod, serving: true, .. } => format!("routing clients to {pod}: {why}"),
            Action::SetServing { pod, serving: false, .. } => format!("routing clients away from {pod}: {why}"),
            Action::Drain { ordinal, draining: true } => format!("draining {}: {why}", pod(ordinal)),
            Action::DeletePod { ordinal, .. } => format!("deleting pod {}: {why}", pod(ordinal)),
            _ => why.to_owned(),
        };
        match self.refusal.filter(|rejection| rejection.action == action.name()) {
            Some(rejection) => format!("{why}; it was rejected: {}", rejection.said),
            None => why,
        }
    }

    pub(super) fn states(&self) -> impl Iterator<Item = &MemberState> {
        self.observed.members.values().filter_map(ObservedMember::state)
    }

    /// The cluster ID from the previous status, if there is no record. It is evidence that the cluster exists, and must
    /// be kept.
    pub(super) fn remembered_cluster_id(&self) -> Option<String> {
        self.previous?.cluster_id.clone().filter(|_| self.observed.record.record().is_none())
    }

    /// Whether a member is fenced for a recovery, in which one member is chosen to continue alone.
    fn is_in_recovery(&self, state: &MemberState) -> bool {
        let record = self.observed.record.record();
        record.is_some_and(|record| record.copied || record.recovers(&state.disk_id))
    }

    /// Whether the other voters can keep the quorum until a replacement for this one has joined.
    fn can_be_replaced(&self, ordinal: u32) -> bool {
        let Facts { voters, healthy, .. } = self.facts;
        voters.len() > 2 && voters.contains_key(&ordinal) && healthy.len() + 1 == voters.len()
    }

    /// Why a member is unhealthy, as far as is known.
    pub(super) fn problem(&self, ordinal: u32) -> String {
        if let Some((node, after)) = self.observed.deleted_nodes.get(&ordinal).zip(self.desired.lost_node) {
            let voters = self.facts.voters.len();
            if voters < 3 {
                return format!(
                    "its node {node} was deleted, and a cluster with {voters} voters cannot replace a member: \
                     restore the node"
                );
            }
            let after = after.as_secs();
            return format!(
                "its node {node} was deleted: it is replaced after {after} s, once all other members are serving \
                 and up to date"
            );
        }
        match (self.observed.pods.get(&ordinal), self.observed.members.get(&ordinal)) {
            (None, _) => match self.observed.refused_pods.get(&ordinal) {
                Some(rejected) => rejected.why.clone(),
                None => "its pod does not exist".to_owned(),
            },
            (Some(pod), _) if pod.unschedulable && pod.lacks_its_volume() && self.can_be_replaced(ordinal) => {
                let remedy = "uncordon the node of its volume, or, if that node is permanently lost, replace the member with \
                    a QuorateOperation with replaceMember";
                format!("{}; {remedy}", pod.trouble)
            }
            (Some(pod), _) if !pod.trouble.is_empty() => pod.trouble.clone(),
            (Some(pod), Some(ObservedMember::Silent { reason })) => {
                pod.node.iter().fold(reason.clone(), |message, node| format!("{message}; its node is {node}"))
            }
            (Some(_), Some(ObservedMember::Answered(state))) if !state.refusal.is_empty() => state.refusal.clone(),
            (Some(_), Some(ObservedMember::Answered(state))) => match state.phase {
                MemberPhase::Running if state.left_behind => {
                    "its disk is full, and the other members continue without it".to_owned()
                }
                MemberPhase::Running if state.stalled => {
                    let (problem, remedy) = match &state.slow {
                        Some(cause) => advice(cause),
                        None => ("a hung disk or a long lag", "check its disk, CPU and network"),
                    };
                    format!("it has {problem}, and sends its clients to the other members: {remedy}")
                }
                MemberPhase::Running => state.repair.clone().unwrap_or_else(|| state.behind()),
                MemberPhase::Fenced if self.is_in_recovery(state) => {
                    "it is fenced, because the cluster is being recovered from the data of one member".to_owned()
                }
                MemberPhase::Fenced if self.observed.has_hidden_orders => {
                    "it is fenced, and the operator cannot read all QuorateOperations that may have requested this"
                        .to_owned()
                }
                MemberPhase::Fenced => "it is fenced by a QuorateOperation".to_owned(),
                phase => format!("{phase:?}"),
            },
            (Some(_), None) => "its pod has no address".to_owned(),
        }
    }
}

/// The status.
pub fn view(view: &View<'_>) -> QuorateClusterStatus {
    let View { desired, observed, facts, .. } = view;
    let record = observed.record.record().filter(|record| record.owner_uid == desired.uid);
    let leader = view.states().find(|state| state.member_id.is_some() && state.member_id == facts.leader);
    let learners = observed.configuration.iter().flat_map(|one| &one.members).filter(|member| member.learner).count();
    let backups = backup::health(desired, observed, view.now);
    let (first_backup, last_backup) = match (&observed.unread_backups, view.previous) {
        // The backups could not be listed, so keep the previous values.
        (Some(_), Some(previous)) => (previous.first_backup.clone(), previous.last_backup.clone()),
        _ => backups.map(|health| (health.first, health.last)).unwrap_or_default(),
    };
    let round_trip_shown = view.previous.and_then(|status| status.raft.as_ref()?.max_peer_rtt_milliseconds);
    let behind_shown = view.previous.and_then(|status| status.continuous_backup.as_ref());
    let conditions = conditions::all(view);
    QuorateClusterStatus {
        phase: Some(phase::of(view, &conditions).to_owned()),
        observed_generation: Some(desired.generation),
        cluster_id: record.map(|record| record.cluster_id.to_string()).or_else(|| view.remembered_cluster_id()),
        version: leader.map(|leader| leader.version.clone()).or_else(|| view.previous?.version.clone()),
        feature_level: leader.map(|leader| i64::from(leader.feature_level)).filter(|level| *level > 0),
        versions: versions(view, record.is_some()),
        template_epoch: record.map(|record| i64::from(record.template_epoch)),
        replicas: number(observed.pods.len()),
        ready_replicas: number(view.ready_pods() as usize),
        voters: number(facts.voters.len()),
        learners: number(learners),
        leader: leader.map(|leader| leader.name.clone()),
        selector: format!("{LABEL_CLUSTER}={}", desired.name),
        quorum: (!facts.voters.is_empty() && conditions::at_rest(view).is_none()).then(|| QuorumStatus {
            needed: number(facts.quorum()),
            healthy: number(facts.healthy.len()),
            margin: number(facts.healthy.len()) - number(facts.quorum()),
        }),
        raft: leader.map(|leader| RaftStatus {
            profile: crate::plan::raft_profile::in_effect(desired, leader.timers).as_str().to_owned(),
            heartbeat_interval_milliseconds: signed(leader.timers.heartbeat_milliseconds),
            election_timeout_milliseconds: signed(leader.timers.election_milliseconds),
            max_peer_rtt_milliseconds: leader
                .longest_round_trip()
                .map(|microseconds| coarse_milliseconds(microseconds, round_trip_shown)),
        }),
        storage: storage(view),
        operation: operation(view),
        first_backup,
        last_backup,
        continuous_backup: backup::continuous::shown(observed, behind_shown)
            .or_else(|| backup::continuous::hibernated_lag(desired, view.previous)),
        standby: standby(view, leader),
        members: members(view),
        certificates: view.certificates.clone(),
        conditions,
    }
}

/// Without a leader, the previous value is kept, because the API server uses it to protect `spec.standby`.
fn standby(view: &View<'_>, leader: Option<&MemberState>) -> Option<StandbyStatus> {
    /// A lower lag is normal, and must not cause status writes.
    const LAG_SECONDS_MIN: u64 = 8;
    let Some(standby) = leader.map(|leader| &leader.standby) else {
        let message = Some("the cluster has no leader, so this is the last known state".to_owned());
        return Some(StandbyStatus { message, ..view.previous?.standby.clone()? });
    };
    let lag = if standby.lag_seconds < LAG_SECONDS_MIN { 0 } else { 1_u64 << standby.lag_seconds.ilog2() };
    (view.desired.template.standby.is_some() || standby.phase != StandbyPhase::Primary).then(|| StandbyStatus {
        phase: format!("{:?}", standby.phase),
        lag_seconds: i64::try_from(lag).unwrap_or(i64::MAX),
        message: match (standby.phase, standby.promoted_at) {
            (StandbyPhase::Primary, None) if standby.problem.is_empty() => Some(
                "this cluster has its own data and accepts writes; spec.standby takes effect only if that source is promoted in its place"
                    .to_owned(),
            ),
            _ => Some(standby.problem.clone()).filter(|problem| !problem.is_empty()),
        },
    })
}

/// The minor versions that the spec can be changed to. While no member runs, as during hibernation, none reports its
/// data format, so the previous value is kept.
fn versions(view: &View<'_>, is_recorded: bool) -> Vec<String> {
    let known = view.previous.map(|status| status.versions.clone()).unwrap_or_default();
    let is_reported = view.states().any(|state| state.phase == MemberPhase::Running);
    if is_recorded && (is_reported || known.is_empty()) { allowed_versions(view.observed, view.facts) } else { known }
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

fn operation(view: &View<'_>) -> Option<OperationStatus> {
    let operation = view.observed.record.record()?.operation.as_ref()?;
    // Other lanes run concurrently, so use the operation's own lane. A rejected action is shown as its stall.
    let of = |lane| view.answers.iter().find(|lane_step| lane_step.lane == lane).map(|lane_step| &lane_step.step);
    let own = of(Lane::Pending).or_else(|| of(Lane::Membership));
    let is_rejected = view.step.stalled().is_some() && own.is_some_and(|own| matches!(own, Step::Act { .. }));
    let (step, message) = match own.filter(|_| !is_rejected).unwrap_or(view.step) {
        Step::Act { action, why } => (action.name(), view.why(action, why)),
        Step::Wait { reason, message } => (*reason, message.clone()),
        Step::Stall(stall) => (stall.reason, stall.message.clone()),
        Step::Paused => (ConditionReason::Paused.as_str(), "reconciliation is paused".to_owned()),
        Step::Hibernated => {
            (ConditionReason::Hibernated.as_str(), "the operation continues when the cluster resumes".to_owned())
        }
        Step::Steady | Step::Gone => (ConditionReason::Done.as_str(), String::new()),
    };
    Some(OperationStatus {
        id: operation.id.map(|id| id.to_string()),
        kind: operation.kind().to_owned(),
        target: view.desired.pod(operation.ordinal),
        step: step.to_owned(),
        started_at: Some(whole_seconds(operation.started_at)),
        deadline: operation.deadline.map(whole_seconds),
        attempt: i32::try_from(operation.attempt).unwrap_or(i32::MAX),
        message,
    })
}

/// The members of the configuration or the record, and pods that are waiting to join.
fn members(view: &View<'_>) -> Vec<MemberStatus> {
    let View { desired, observed, facts, .. } = view;
    let recorded = observed.record.record().map(|record| record.members.as_slice()).unwrap_or_default();
    let mut ordinals: Vec<u32> = facts.voters.keys().copied().collect();
    ordinals.extend(recorded.iter().map(|member| member.ordinal));
    ordinals.extend(observed.pods.keys());
    ordinals.sort_unstable();
    ordinals.dedup();
    let learner = observed.configuration.as_ref().and_then(|configuration| configuration.learner());
    let learner = learner.and_then(|learner| desired.ordinal(&learner.name));
    let member = |ordinal: u32| {
        let state = observed.members.get(&ordinal).and_then(ObservedMember::state);
        let name = desired.pod(ordinal);
        let shown = view.previous.and_then(|status| status.members.iter().find(|one| one.name == name));
        let is_healthy = facts.healthy.contains(&ordinal);
        let id = facts.voters.get(&ordinal).copied().or_else(|| state?.member_id);
        let round_trip =
            view.states().flat_map(|state| &state.progress).filter(|progress| Some(progress.member_id) == id);
        MemberStatus {
            name,
            member_id: id.map(|id| id.to_string()),
            role: role(state, learner == Some(ordinal)),
            voter: facts.voters.contains_key(&ordinal),
            ready: observed.pods.get(&ordinal).is_some_and(|pod| pod.ready),
            version: state.map(|state| state.version.clone()).filter(|version| !version.is_empty()),
            // Exact counters would cause a status write in every reconcile, so only a significant lag and rounded sizes
            // are shown.
            applied_lag: state
                .filter(|state| state.lag_entries > crate::plan::LAG_ENTRIES_MAX)
                .map(|state| signed(state.lag_entries_at_most())),
            rtt_milliseconds: round_trip
                .map(|progress| progress.round_trip_microseconds)
                .max()
                .filter(|microseconds| *microseconds > 0)
                .map(|microseconds| coarse_milliseconds(microseconds, shown.and_then(|one| one.rtt_milliseconds))),
            db_size_bytes: state
                .map(|state| coarse(state.db_size_bytes, shown.and_then(|one| one.db_size_bytes)))
                .filter(|bytes| *bytes > 0),
            db_in_use_bytes: state
                .map(|state| coarse(state.db_in_use_bytes, shown.and_then(|one| one.db_in_use_bytes)))
                .filter(|bytes| *bytes > 0),
            node: observed.pods.get(&ordinal).and_then(|pod| pod.node.clone()),
            pvc: observed.volumes.contains_key(&ordinal).then(|| desired.claim(Claim::Data, ordinal)),
            wal_pvc: observed.wal_volumes.contains_key(&ordinal).then(|| desired.claim(Claim::Wal, ordinal)),
            capacity: observed.volumes.get(&ordinal).and_then(|volume| volume.capacity.clone()),
            revision_hash: observed
                .pods
                .get(&ordinal)
                .map(|pod| pod.revision.clone())
                .filter(|revision| !revision.is_empty()),
            ca_bundle_hash: state.and_then(|state| ca_bundle_hash(&state.bundles)),
            last_repair_time: state
                .and_then(|state| state.last_repair.map(Time))
                .or_else(|| shown?.last_repair_time.clone()),
            leader_preference: state.and_then(|state| state.leader_preference.clone()).filter(|name| name != "normal"),
            slow: state.and_then(|state| state.slow.clone()),
            message: (!is_healthy).then(|| view.problem(ordinal)),
        }
    };
    ordinals.into_iter().map(member).collect()
}

/// Sizes of the recorded members' volumes. Capacity beyond the request is ignored. A volume that is being expanded
/// counts with its current capacity, which it keeps whatever the outcome.
fn storage(view: &View<'_>) -> Option<StorageStatus> {
    let View { desired, observed, previous, .. } = view;
    let members = &observed.record.record()?.members;
    let shown = previous.and_then(|status| status.storage.as_ref());
    let smallest = |claim: Claim, wanted: &str, shown: Option<&String>| {
        let volumes = members.iter().filter_map(|member| observed.claim(claim, member.ordinal));
        let sizes = volumes.filter_map(|volume| {
            let capacity = volume.capacity.as_deref()?;
            let sizes = volume.capacity_bytes().zip(volume.request_bytes());
            let has_less = sizes.is_some_and(|(capacity, request)| capacity < request);
            Some(if has_less { capacity } else { volume.request.as_str() })
        });
        let largest = sizes.max_by_key(|size| quantity_bytes(size).unwrap_or(0))?;
        // The small excess that a reverted expansion leaves must not prevent reverting the next one.
        let bytes = quantity_bytes(largest).ok()?;
        let is_as_good = |shown: &&String| {
            quantity_bytes(shown).is_ok_and(|shown| (0..=MEBIBYTE).contains(&bytes.saturating_sub(shown)))
        };
        let largest = shown.filter(is_as_good).map_or(largest, String::as_str);
        let is_smaller = quantity_bytes(largest).ok()? < quantity_bytes(wanted).ok()?;
        Some(if is_smaller { largest.to_owned() } else { wanted.to_owned() })
    };
    let claims = members.iter().flat_map(|member| Claim::ALL.map(|claim| (claim, member.ordinal)));
    let is_resizing =
        |(claim, ordinal): &(Claim, u32)| observed.claim(*claim, *ordinal).is_some_and(ObservedVolume::is_resizing);
    Some(StorageStatus {
        min_capacity: smallest(Claim::Data, &desired.storage.size, shown.map(|shown| &shown.min_capacity))?,
        min_wal_capacity: desired
            .storage
            .wal
            .as_ref()
            .and_then(|wal| smallest(Claim::Wal, &wal.size, shown.and_then(|shown| shown.min_wal_capacity.as_ref()))),
        resizing: claims.filter(is_resizing).map(|(claim, ordinal)| desired.claim(claim, ordinal)).collect(),
    })
}

/// A short hash of both CA bundles; `None` if there is neither.
fn ca_bundle_hash(bundles: &Bundles) -> Option<String> {
    const DIGITS: usize = 16;
    let Bundles { peers, clients } = bundles;
    let hash = hex::encode(Sha256::digest(format!("{peers}\n{clients}\n")));
    (!peers.is_empty() || !clients.is_empty()).then(|| hash[..DIGITS].to_owned())
}

/// Converts microseconds to milliseconds, rounded up to a power of two to avoid a status write in every reconcile. On a
/// busy machine a 1 ms round trip sometimes takes 3 ms, so the shown value is kept while the new one is about half or
/// twice as long.
fn coarse_milliseconds(microseconds: u64, shown: Option<i64>) -> i64 {
    let step = |microseconds: i64| signed(microseconds.unsigned_abs().div_ceil(1_000).next_power_of_two());
    let microseconds = signed(microseconds);
    in_steps(microseconds, microseconds / 2 + 1_000, shown, step)
}

/// Rounded down to a whole 16 MiB.
fn coarse(bytes: i64, shown: Option<i64>) -> i64 {
    const STEP: i64 = 16 << 20;
    in_steps(bytes, STEP / 4, shown, |bytes| bytes - bytes.rem_euclid(STEP))
}

/// Rounds a value to a step, but keeps the shown value while the new one is close to the limit between two steps. Otherwise a value that
/// moves around that limit would change the status every time.
fn in_steps(value: i64, slack: i64, shown: Option<i64>, step: impl Fn(i64) -> i64) -> i64 {
    let near = step(value.saturating_sub(slack))..=step(value.saturating_add(slack));
    shown.filter(|shown| near.contains(shown)).unwrap_or_else(|| step(value))
}

fn role(state: Option<&MemberState>, is_learner: bool) -> String {
    let Some(state) = state else { return "Silent".to_owned() };
    match (state.phase, state.role) {
        // A learner that has not yet applied its own addition reports itself as a follower.
        (MemberPhase::Running, _) if is_learner => "Learner".to_owned(),
        (MemberPhase::Running, Role::Unknown) => "Running".to_owned(),
        (MemberPhase::Running, role) => format!("{role:?}"),
        (phase, _) => format!("{phase:?}"),
    }
}

#[cfg(test)]
mod tests;
