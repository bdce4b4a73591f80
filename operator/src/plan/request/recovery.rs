//! Disaster recovery after a majority has permanently lost its disks. The survivor with the newest log becomes a new
//! cluster. An administrator must name every lost member, and nothing happens while a majority could still return. The
//! other members are then recreated from the survivor, last of all those whose old disks hold the only other copies of
//! the data.

use std::cmp::Reverse;

use crate::crd::id;
use crate::observed::{Child, LostMember, MemberPhase, ObservedRecord, Task};
use crate::reason::{RequestReason, StallReason, WaitReason};
use crate::record::{Disk, Operation, Record, RecordedMember, RemovalReason, Work};

use super::{Progress, Rejection, Request, open};
use crate::plan::bootstrap::await_pod;
use crate::plan::facts::state;
use crate::plan::guard::{Guard, guard};
use crate::plan::{Action, Context, Step, advice, children, operation};

/// Unlike every other membership operation, a recovery runs without a quorum.
pub(in crate::plan) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    match &record.operation {
        Some(operation @ Operation { work: Work::Recover { disk, incident, cluster_id }, .. }) => {
            let (ordinal, to) = (operation.ordinal, *cluster_id);
            Some(Recovery { context, record, resource_version, ordinal, disk, incident, to }.next())
        }
        _ => open(context, |task| matches!(task, Task::RecoverQuorum { .. })),
    }
}

/// A recovery that is in the record.
struct Recovery<'a> {
    context: Context<'a>,
    record: &'a Record,
    resource_version: &'a str,
    /// Ordinal of the survivor.
    ordinal: u32,
    disk: &'a Disk,
    incident: &'a str,
    /// Id of the new cluster.
    to: id::Id,
}

impl Recovery<'_> {
    /// Whether the survivor runs on a volume copy that the current object adopted. The original cluster may still be
    /// running, so the survivor stays fenced until it has left that cluster.
    fn is_copy(&self) -> bool {
        self.incident == self.context.desired.uid
    }

    /// Whether the recovery is still requested. Deleting the `QuorateOperation` cancels it; an unreadable one counts as
    /// existing.
    fn is_asked_for(&self) -> bool {
        let observed = self.context.observed;
        self.is_copy()
            || observed.has_hidden_orders
            || observed.orders.iter().any(|request| request.uid == self.incident)
    }

    /// Fences the survivor once it has had no leader for an election timeout, then makes it a single-member cluster.
    fn next(&self) -> Step {
        let Context { desired, observed, facts, .. } = self.context;
        let (ordinal, pod) = (self.ordinal, desired.pod(self.ordinal));
        if facts.lost_disks.contains(&ordinal) {
            return self.cancel("the survivor's disk is lost as well");
        }
        let Some(state) = state(observed, ordinal) else { return await_pod(self.context, ordinal) };
        // Only a recovery changes a disk's cluster id. If a recovery was cancelled and requested again, a delayed RPC
        // of the first one may have set a different id than the current one asks for.
        let is_it = state.phase == MemberPhase::Running && state.disk_id == self.disk.disk_id;
        if let Some(cluster) = state.cluster_id.filter(|cluster| is_it && *cluster != self.record.cluster_id) {
            return self.finish(cluster);
        }
        match state.phase {
            MemberPhase::Running | MemberPhase::Fenced if state.configuration.is_some() => {}
            MemberPhase::Refused => {
                return Step::stall(StallReason::DirectoryRefused, format!("{pod}: {}", state.refusal));
            }
            // It may already be leaving its cluster, which cannot be cancelled.
            _ => return Step::wait(WaitReason::AwaitPod, format!("{pod} is opening its data directory")),
        }
        // Copies that were not chosen are no longer in the record.
        let recorded = facts.voters.keys().filter(|ordinal| self.record.member(**ordinal).is_some());
        let left = recorded.filter(|ordinal| !facts.lost_disks.contains(ordinal)).count();
        let (is_copy, is_fenced) = (self.is_copy(), state.phase == MemberPhase::Fenced);
        let needless = if !guard(Guard::Loss, observed.configuration.is_none() && left < facts.quorum()) {
            Some("a majority of the members may still return")
        } else {
            (!self.is_asked_for()).then_some("the QuorateOperation that requested it was deleted")
        };
        // An earlier release does not report the generation that unfencing must exceed.
        let can_be_unfenced = is_fenced && !is_copy && state.fence_generation > 0;
        match needless {
            // A `Recover` RPC may be in flight, and an unfenced member rejects it. A member that has already accepted
            // it keeps its fence.
            Some(why) if can_be_unfenced => return Step::act(Action::fence(ordinal, state, false), why),
            Some(why) => return self.cancel(why),
            None => {}
        }
        match (is_fenced, state.leaderless || is_copy) {
            (false, false) => {
                Step::wait(WaitReason::AwaitSilence, format!("{pod} had a leader within the last election timeout"))
            }
            (false, true) => {
                Step::act(Action::fence(ordinal, state, true), "it must not vote while it leaves its cluster")
            }
            (true, false) => {
                Step::act(Action::fence(ordinal, state, false), "it was fenced while it still had a leader")
            }
            (true, true) => {
                let (from, incident, cluster_id) = (self.record.cluster_id, self.incident.to_owned(), self.to);
                let held = format!("it held the data of cluster {from} up to at least revision {}", state.revision);
                let why = if is_copy {
                    format!("{held}, and no other copy holds more")
                } else {
                    format!("{held}; later writes that only the lost members acknowledged are lost")
                };
                let disk = self.disk.clone();
                // The survivor restarts, and may have missed a revocation.
                children::differing(self.context, |child| *child == Child::AwaitUsers).unwrap_or_else(|| {
                    Step::act(Action::Recover { ordinal, disk, from, incident, cluster_id, is_copy }, why)
                })
            }
        }
    }

    fn cancel(&self, why: &str) -> Step {
        Step::act(operation::write(self.record, self.resource_version, None, "the recovery is cancelled"), why)
    }

    /// Switches the record to the new cluster. The other members' remaining volumes are queued for deletion before any
    /// member joins on them.
    fn finish(&self, cluster: id::Id) -> Step {
        let Context { observed, .. } = self.context;
        let is_left = |member: &&RecordedMember| {
            let uid = |claim| observed.claim(claim, member.ordinal).map(|volume| volume.uid.as_str());
            member.ordinal != self.ordinal && member.disk.claims().any(|(claim, own)| uid(claim) == Some(own))
        };
        let retired = |member: &RecordedMember| {
            let work = Work::Retire { disk: member.disk.clone(), reason: RemovalReason::Recovered };
            // Each operation gets its id when it starts.
            Operation { id: None, deadline: None, ..operation::begin(self.context, member.ordinal, work) }
        };
        let mut record = self.record.clone();
        record.postponed.extend(self.record.members.iter().filter(is_left).map(retired));
        record.members = vec![RecordedMember { ordinal: self.ordinal, disk: self.disk.clone(), voter: true }];
        record.cluster_id = cluster;
        let action = operation::write(&record, self.resource_version, None, "the quorum is recovered");
        Step::act(action, "the survivor runs as the only member of a new cluster")
    }
}

impl Request<'_> {
    pub(super) fn recover_quorum(&self, lost: &[LostMember]) -> Result<Progress, Rejection> {
        let Context { desired, observed, facts, .. } = self.context;
        let cluster = self.record.cluster_id;
        let before = self.before();
        // `before` starts with the id of the cluster that lost its quorum.
        if let Some(before) = before.filter(|before| !before.starts_with(&cluster.to_string())) {
            return Ok(match observed.configuration {
                Some(_) => Progress::Complete(format!(
                    "the cluster continues as {cluster}, with the data of {before}; later writes that only the \
                     lost members acknowledged are lost. Its standbys have stopped, and may have those writes: see status.standby of each"
                )),
                None => Progress::Waits(format!("waiting for cluster {cluster} to respond")),
            });
        }
        if observed.configuration.is_some() {
            let message = "the cluster has a quorum, so there is nothing to recover";
            return Err(Rejection(RequestReason::QuorumHeld, message.to_owned()));
        }
        if let Some(progress) = self.confirm(lost)? {
            return Ok(progress);
        }
        let is_lost = |ordinal: &u32| lost.iter().any(|one| desired.ordinal(&one.member) == Some(*ordinal));
        let left: Vec<u32> = facts.voters.keys().copied().filter(|ordinal| !is_lost(ordinal)).collect();
        if !guard(Guard::Loss, left.len() < facts.quorum()) {
            let pods: Vec<String> = left.iter().map(|ordinal| desired.pod(*ordinal)).collect();
            let message = format!("{} have their disks and are a majority: bring them back", pods.join(", "));
            return Err(Rejection(RequestReason::QuorumMayReturn, message));
        }
        let is_repairing = |ordinal: u32| state(observed, ordinal).is_some_and(|state| state.repair.is_some());
        let intact: Vec<u32> =
            left.into_iter().filter(|ordinal| !facts.corrupt.contains(ordinal) && !is_repairing(*ordinal)).collect();
        if let Some(progress) = self.awaited(&intact)? {
            return Ok(progress);
        }
        // The newest log contains every entry that any survivor knows to be committed.
        let states = intact.iter().filter_map(|ordinal| Some((*ordinal, state(observed, *ordinal)?)));
        let newest = states.max_by_key(|(ordinal, state)| (state.log_end, Reverse(*ordinal)));
        let nobody =
            || Rejection(RequestReason::NobodyLeft, "no member with intact data is left: restore a backup".to_owned());
        let (ordinal, state) = newest.ok_or_else(nobody)?;
        if before.is_none() {
            let (pod, revision) = (desired.pod(ordinal), state.revision);
            return Ok(Progress::Begins(format!("{cluster}, which {pod} held up to revision {revision} at least")));
        }
        let pod = desired.pod(ordinal);
        let unknown = || Rejection(RequestReason::NoSuchMember, format!("the record has no disk for {pod}"));
        let member = self.record.member(ordinal).filter(|member| Some(member.disk.member_id) == state.member_id);
        let disk = member.ok_or_else(unknown)?.disk.clone();
        let incident = self.seen.uid.clone();
        let cluster_id = id::recovered_cluster(cluster, disk.member_id, &incident);
        let work = Work::Recover { disk, incident, cluster_id };
        let recovery = operation::begin(self.context, ordinal, work);
        let mut record = self.record.clone();
        // Of the unfinished operations, only the volume cleanup of removed members is kept.
        let is_left = |other: &Operation| matches!(other.work, Work::Retire { .. });
        let retired = record.operation.take().filter(is_left);
        record.postponed.retain(is_left);
        record.postponed.extend(retired);
        let action = operation::write(&record, self.resource_version, Some(recovery), "the quorum is being recovered");
        Ok(Progress::Does(Step::act(
            action,
            "a QuorateOperation confirmed that the other members are permanently lost",
        )))
    }

    /// Checks that the named members are exactly the voters whose disks are lost.
    fn confirm(&self, lost: &[LostMember]) -> Result<Option<Progress>, Rejection> {
        let Context { desired, facts, .. } = self.context;
        for LostMember { member, id } in lost {
            let (ordinal, now) = self.voter(member)?;
            if now != *id {
                return Err(Rejection(RequestReason::AnotherMember, format!("{member} is member {now}, not {id}")));
            }
            if !guard(Guard::Loss, facts.lost_disks.contains(&ordinal)) {
                let remedy = advice::set_aside(desired, ordinal);
                let message = format!(
                    "{member} may return, because its volume exists. If the volume is permanently lost, {remedy}"
                );
                return self.not_yet(Rejection(RequestReason::MayReturn, message)).map(Some);
            }
        }
        let is_named = |ordinal: &u32| lost.iter().any(|one| desired.ordinal(&one.member) == Some(*ordinal));
        match facts.lost_disks.iter().find(|ordinal| !is_named(ordinal)) {
            Some(other) => {
                let (pod, id) = (desired.pod(*other), facts.voters[other]);
                Err(Rejection(
                    RequestReason::NotConfirmed,
                    format!("the disk of {pod} is lost as well: also list it, as member {id}"),
                ))
            }
            None => Ok(None),
        }
    }

    /// What must happen before the survivor with the newest log can be determined.
    fn awaited(&self, left: &[u32]) -> Result<Option<Progress>, Rejection> {
        let Context { desired, observed, .. } = self.context;
        for ordinal in left {
            let pod = desired.pod(*ordinal);
            let Some(state) = state(observed, *ordinal).filter(|state| state.configuration.is_some()) else {
                let remedy = advice::set_aside(desired, *ordinal);
                return Ok(Some(Progress::Waits(format!(
                    "{pod} must respond, because its log may be the newest. If its disk is also permanently \
                     lost, create another QuorateOperation that lists it too, and {remedy}"
                ))));
            };
            if state.phase == MemberPhase::Running && !state.leaderless {
                return Ok(Some(Progress::Waits(format!("{pod} had a leader within the last election timeout"))));
            }
            if left.len() > 1 && !state.reports_log_end() {
                let remedy = "use `etcdctl endpoint status` to find the member with the lower raft index, set \
                    persistentVolumeReclaimPolicy to Retain on its volume, delete its PVC and its pod, and list it \
                    as lost too";
                return self.not_yet(self.not_supported(*ordinal, state, remedy)).map(Some);
            }
        }
        Ok(None)
    }
}
