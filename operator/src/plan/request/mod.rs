//! Runs requests (`QuorateOperation`s) one at a time. A request that would cost the quorum fails with a reason. The
//! object's status is the only persistent state: it stores the state at the start, from which completion is detected,
//! so an operator that takes over repeats nothing.

pub(super) mod fence;
mod promotion;
pub(super) mod recovery;
mod rejoin;
pub(super) mod restore;
mod rotation;
pub(super) mod waiting;

use jiff::SignedDuration;

use crate::crd::UpdateStrategy;
use crate::crd::id::Id;
use crate::crd::operation::OperationPhase;
use crate::observed::{
    EndedDefragmentation, MemberState, ObservedPod, ObservedRecord, OperationRequest, OperationRequestStatus,
    StandbyPhase, Task,
};
use crate::reason::{RequestReason, WaitReason};
use crate::record::{Operation, Record, RemovalReason, Work};

use super::facts::{defragmenting, is_full, is_slow, state, successor_rank};
use super::health::{is_ready, is_whole};
use super::open_requests::disrupts;
use super::tolerance::{AWAY_MAX, Needed, Obstacle, dispensable, may_go};
use super::{Action, Context, Step, awaited_feature_level, backup_first, depart, finalize, operation, stuck};

/// Timeout for a leadership transfer or a compaction, which normally take moments.
const QUICK_TASK_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// Time for a pod to terminate, be recreated, get its image and volume, and catch up. After that, the request no longer
/// blocks others.
const RETURN_MAX: SignedDuration = SignedDuration::from_mins(15);

/// The progress of a request.
enum Progress {
    /// It waits for this, without blocking other requests.
    Waits(String),
    /// It starts. The value is the state at the start.
    Begins(String),
    Does(Step),
    /// Its action is taking effect, which blocks other work on the members.
    Goes(String),
    /// The member stays fenced, which blocks nothing.
    Holds(String),
    Complete(String),
}

/// Why a request fails: a one-word reason and a message.
struct Rejection(RequestReason, String);

/// Running requests come first, then the oldest. A waiting request is skipped, because it may be waiting for a later
/// one.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    open(context, |task| !matches!(task, Task::RecoverQuorum { .. } | Task::Restore(_)))
}

/// The next step of the unfinished requests whose task matches.
fn open(context: Context<'_>, is: fn(&Task) -> bool) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let phase = |seen: &OperationRequest| seen.status.as_ref().map_or(OperationPhase::Waiting, |status| status.phase);
    let of = |wanted: OperationPhase| {
        context.observed.orders.iter().filter(move |seen| is(&seen.task) && phase(seen) == wanted)
    };
    let mut open = of(OperationPhase::Running).chain(of(OperationPhase::Waiting));
    open.find_map(|seen| Request { context, record, resource_version, seen }.next())
}

/// Deletes finished requests whose TTL has expired.
pub(super) fn ended(context: Context<'_>) -> Option<Step> {
    let is_old = |seen: &&OperationRequest| {
        let finished_at = seen.status.as_ref().and_then(|status| status.finished_at);
        finished_at.zip(seen.kept).is_some_and(|(at, kept)| context.now.duration_since(at) >= kept)
    };
    let (name, uid, resource_version) = context.observed.orders.iter().find(is_old)?.key();
    Some(Step::act(Action::DeleteOrder { name, uid, resource_version }, "its ttlSecondsAfterFinished has expired"))
}

/// Whether a voter with a ready pod did not respond. It may respond in the next reconcile.
fn misses_a_response(context: Context<'_>) -> bool {
    let is_silent = |ordinal: &u32| is_ready(context, *ordinal) && state(context.observed, *ordinal).is_none();
    context.facts.voters.keys().any(is_silent)
}

/// Whether this pod is being drained for a requested restart or fence.
pub(super) fn sends_away(context: Context<'_>, ordinal: u32, pod: &ObservedPod) -> bool {
    // While an operation on another member is running, the restart waits, and the pod can serve clients.
    let is_free = context
        .observed
        .record
        .record()
        .is_some_and(|record| record.operation.as_ref().is_none_or(|operation| stuck::hangs(context, operation)));
    is_free
        && disrupts(context.desired, context.observed, ordinal, pod)
        && !matches!(may_go(context, ordinal, pod), Err(Obstacle::Lasting(_)))
}

impl OperationRequest {
    /// Name, UID and version.
    fn key(&self) -> (String, String, String) {
        (self.name.clone(), self.uid.clone(), self.resource_version.clone())
    }
}

struct Request<'a> {
    context: Context<'a>,
    record: &'a Record,
    resource_version: &'a str,
    seen: &'a OperationRequest,
}

impl Request<'_> {
    fn next(&self) -> Option<Step> {
        if !self.seen.is_owned {
            let (name, uid, resource_version) = self.seen.key();
            return Some(Step::act(
                Action::OwnOrder { name, uid, resource_version },
                "making the cluster the owner of a QuorateOperation",
            ));
        }
        // Operations on joining and leaving members come first.
        let is_first = |operation: &&Operation| {
            !self.is_beside() && !self.ends_update(operation) && !stuck::hangs(self.context, operation)
        };
        if let Some(operation) = self.record.operation.as_ref().filter(is_first) {
            let pod = self.context.desired.pod(operation.ordinal);
            return self.step_for(Progress::Waits(format!("waiting for {} of {pod}", operation.kind())));
        }
        match self.progress() {
            Ok(progress) => self.step_for(progress),
            Err(Rejection(reason, message)) => self.write_status(OperationPhase::Failed, reason, message, None),
        }
    }

    /// Whether it skips the wait for other operations. These cannot finish without a quorum, and an active fence needs
    /// no further action.
    fn is_beside(&self) -> bool {
        let reason = self.seen.status.as_ref().map(|status| status.reason.as_str());
        matches!(self.seen.task, Task::RecoverQuorum { .. } | Task::Restore(_))
            || reason == Some(RequestReason::Fenced.as_str())
    }

    /// Whether it replaces the member that is being updated, whose pod may be waiting for a node that never returns.
    fn ends_update(&self, operation: &Operation) -> bool {
        let Task::Replace { member, .. } = &self.seen.task else { return false };
        let is_updated = matches!(operation.work, Work::Update { .. }) && self.record.editions.turn.is_none();
        is_updated && self.context.desired.ordinal(member) == Some(operation.ordinal)
    }

    fn progress(&self) -> Result<Progress, Rejection> {
        match &self.seen.task {
            Task::MoveLeader { to } => self.move_leader(to.as_deref()),
            Task::Restart { member } => self.restart(member),
            Task::Replace { member, id } => self.replace(member, *id),
            Task::Defragment { member } => self.defragment(member.as_deref()),
            Task::Compact { revision } => self.compact(*revision),
            Task::Finalize { version } => self.finalize(version),
            Task::Fence { member } => self.fence(member),
            Task::RecoverQuorum { lost } => self.recover_quorum(lost),
            Task::Promote(options) => self.promote(*options),
            Task::Rejoin => self.rejoin(),
            Task::RotateCa(plane) => self.rotate_ca(*plane),
            Task::Restore(restore) => self.restore(restore),
        }
    }

    fn step_for(&self, progress: Progress) -> Option<Step> {
        let phase = if self.before().is_some() { OperationPhase::Running } else { OperationPhase::Waiting };
        match progress {
            // Keep the message until all members respond. Otherwise every missed response would cause a status write.
            Progress::Waits(_) if self.is_reported_as_waiting() && misses_a_response(self.context) => None,
            Progress::Waits(message) => self.write_status(phase, RequestReason::Waiting, message, None),
            Progress::Begins(before) => self.write_status(
                OperationPhase::Running,
                RequestReason::Begun,
                "the operation has started".to_owned(),
                Some(before),
            ),
            Progress::Does(step) => Some(step),
            Progress::Goes(message) => {
                let step = self.write_status(OperationPhase::Running, RequestReason::Going, message.clone(), None);
                step.or_else(|| Some(Step::wait(WaitReason::AwaitOrder, format!("{}: {message}", self.seen.name))))
            }
            Progress::Holds(message) => {
                self.write_status(OperationPhase::Running, RequestReason::Fenced, message, None)
            }
            Progress::Complete(message) => {
                self.write_status(OperationPhase::Complete, RequestReason::Done, message, None)
            }
        }
    }

    fn is_reported_as_waiting(&self) -> bool {
        self.seen.status.as_ref().is_some_and(|status| status.reason == RequestReason::Waiting)
    }

    /// Writes the status, unless it has not changed.
    fn write_status(
        &self,
        phase: OperationPhase,
        reason: RequestReason,
        message: String,
        before: Option<String>,
    ) -> Option<Step> {
        let (known, now) = (self.seen.status.as_ref(), self.context.now);
        let is_over = matches!(phase, OperationPhase::Complete | OperationPhase::Failed);
        let begins = before.is_some().then_some(now);
        let status = OperationRequestStatus {
            phase,
            reason: reason.to_string(),
            message: message.clone(),
            before: before.or_else(|| known?.before.clone()),
            started_at: begins.or_else(|| known?.started_at),
            finished_at: is_over.then_some(now),
        };
        if known == Some(&status) {
            return None;
        }
        let (name, uid, resource_version) = self.seen.key();
        Some(Step::act(Action::WriteOrderStatus { name, uid, resource_version, status: Box::new(status) }, message))
    }

    /// The state at the start; `None` if the request has not started.
    fn before(&self) -> Option<&str> {
        self.seen.status.as_ref()?.before.as_deref()
    }

    /// Time since the request started or, before that, since it was created.
    fn age(&self) -> SignedDuration {
        let started_at = self.seen.status.as_ref().and_then(|status| status.started_at);
        let since = started_at.or(self.seen.created_at);
        since.map_or(SignedDuration::ZERO, |since| self.context.now.duration_since(since))
    }

    /// Waits briefly for a transient obstacle to clear, then fails with `QuorumAtRisk`.
    fn wait_or_fail_for_quorum(&self, why: String) -> Result<Progress, Rejection> {
        self.not_yet(Rejection(RequestReason::QuorumAtRisk, why))
    }

    /// Waits while the request is younger than `AWAY_MAX`, then fails it.
    fn not_yet(&self, rejection: Rejection) -> Result<Progress, Rejection> {
        if self.age() < AWAY_MAX { Ok(Progress::Waits(rejection.1)) } else { Err(rejection) }
    }

    /// Lets the request continue until it is older than `limit`.
    fn within(&self, limit: SignedDuration, progress: Progress, remedy: &str) -> Result<Progress, Rejection> {
        let message = || format!("timed out after {} minutes: {remedy}", limit.as_mins());
        if self.age() < limit { Ok(progress) } else { Err(Rejection(RequestReason::TimedOut, message())) }
    }

    /// Fails the request if this member's release does not support it.
    fn require_support(&self, ordinal: u32, remedy: &str) -> Result<(), Rejection> {
        let state = state(self.context.observed, ordinal).filter(|state| state.lacks_maintenance());
        state.map_or(Ok(()), |state| Err(self.not_supported(ordinal, state, remedy)))
    }

    fn not_supported(&self, ordinal: u32, state: &MemberState, remedy: &str) -> Rejection {
        let (pod, version) = (self.context.desired.pod(ordinal), &state.version);
        let message = format!("{pod} runs release {version}, which does not support this operation: {remedy}");
        Rejection(RequestReason::NotSupported, message)
    }

    /// Ordinal and id of a voter.
    fn voter(&self, pod: &str) -> Result<(u32, Id), Rejection> {
        let Context { desired, facts, .. } = self.context;
        let voter = desired.ordinal(pod).and_then(|ordinal| Some((ordinal, *facts.voters.get(&ordinal)?)));
        let voters = || facts.voters.keys().map(|ordinal| desired.pod(*ordinal)).collect::<Vec<_>>().join(", ");
        voter.ok_or_else(|| {
            Rejection(RequestReason::NoSuchMember, format!("{pod} is not among the voting members {}", voters()))
        })
    }

    fn move_leader(&self, to: Option<&str>) -> Result<Progress, Rejection> {
        let Context { desired, observed, facts, .. } = self.context;
        let Some(leader) = facts.leader else { return Ok(Progress::Waits("the cluster has no leader".to_owned())) };
        let can_lead = |ordinal: u32| {
            facts.healthy.contains(&ordinal) && !is_full(observed, ordinal) && !is_slow(observed, ordinal)
        };
        let Some(to) = self.before().or(to) else {
            let others = facts.voters.iter().filter(|(_, id)| **id != leader);
            let successor = others
                .map(|(ordinal, _)| *ordinal)
                .filter(|ordinal| can_lead(*ordinal))
                .min_by_key(|ordinal| successor_rank(observed, *ordinal));
            let none = || {
                Rejection(
                    RequestReason::QuorumAtRisk,
                    "no other member is healthy, fast and has free disk space".to_owned(),
                )
            };
            return Ok(Progress::Begins(desired.pod(successor.ok_or_else(none)?)));
        };
        let (ordinal, id) = self.voter(to)?;
        if id == leader {
            return Ok(Progress::Complete(format!("{to} is the leader")));
        }
        if !can_lead(ordinal) {
            return self.wait_or_fail_for_quorum(format!("{to} is slow or not healthy, or its disk is full"));
        }
        match self.before() {
            None => Ok(Progress::Begins(to.to_owned())),
            Some(_) => {
                let step = Step::act(Action::HandOver { to: id }, "a QuorateOperation requested it");
                self.within(QUICK_TASK_TIMEOUT, Progress::Does(step), "see the logs of the members")
            }
        }
    }

    fn restart(&self, member: &str) -> Result<Progress, Rejection> {
        let context = self.context;
        let (ordinal, id) = self.voter(member)?;
        let pod = context.observed.pods.get(&ordinal).filter(|pod| !pod.deleting);
        let Some(before) = self.before() else {
            let Some(pod) = pod else { return Ok(Progress::Waits(format!("{member} is already being recreated"))) };
            if let Some(hindrance) = self.check_restart(member, ordinal, pod)? {
                return Ok(hindrance);
            }
            return match self.backup_of(pod) {
                None => Ok(Progress::Begins(pod.uid.clone())),
                Some(Step::Wait { message, .. }) => Ok(Progress::Waits(message)),
                Some(Step::Stall(stall)) => Err(Rejection(RequestReason::BackupFailed, stall.message)),
                Some(step) => Ok(Progress::Does(step)),
            };
        };
        match pod {
            Some(pod) if pod.uid == before => match (self.check_restart(member, ordinal, pod)?, self.update_of(pod)) {
                (Some(progress), _) => Ok(progress),
                (None, Some(revision)) if self.backup_of(pod).is_none() => {
                    let action = self.begin(ordinal, Work::Update { edition: revision }, "a member is being updated");
                    Ok(Progress::Does(Step::act(action, "a QuorateOperation requested its restart")))
                }
                (None, _) => self.leave(
                    ordinal,
                    id,
                    pod,
                    Action::delete_pod(ordinal, pod),
                    "a QuorateOperation requested its restart",
                ),
            },
            Some(_) if is_whole(context, ordinal) => Ok(Progress::Complete(format!("{member} serves again"))),
            _ => {
                let remedy = format!("see `kubectl describe pod {member}` and the pod's log for the cause");
                self.within(RETURN_MAX, Progress::Goes(format!("{member} is restarting")), &remedy)
            }
        }
    }

    /// Records a new operation on a member.
    fn begin(&self, ordinal: u32, work: Work, what: &'static str) -> Action {
        let mut record = self.record.clone();
        stuck::postpone(self.context, &mut record);
        operation::write(&record, self.resource_version, Some(operation::begin(self.context, ordinal, work)), what)
    }

    /// The template revision that a restart applies to this pod under the `Manual` update strategy.
    fn update_of(&self, pod: &ObservedPod) -> Option<u32> {
        let desired = self.context.desired;
        let is_manual = desired.strategy == UpdateStrategy::Manual && !desired.update_paused;
        let wanted =
            self.record.template_revision(&desired.template).filter(|wanted| is_manual && *wanted != pod.edition)?;
        let has_failed = self.record.other_template_revision(wanted).is_some_and(|revision| revision.failure.is_some());
        (!has_failed).then_some(wanted)
    }

    /// The backup that must complete first if the restart changes this pod's version.
    fn backup_of(&self, pod: &ObservedPod) -> Option<Step> {
        backup_first::of_update(self.context, self.record, self.update_of(pod)?)
    }

    /// What must happen before this pod may be deleted; an error if it must not be deleted.
    fn check_restart(&self, member: &str, ordinal: u32, pod: &ObservedPod) -> Result<Option<Progress>, Rejection> {
        let Context { desired, observed, facts, .. } = self.context;
        // During another pod's replacement, or before the StatefulSet controller has seen the current template, the pod
        // would be recreated from the wrong template.
        let is_settled =
            self.record.editions.turn.is_none() && observed.statefulset.as_ref().is_some_and(|set| set.settled);
        match may_go(self.context, ordinal, pod) {
            Ok(()) if !is_settled => Ok(Some(Progress::Waits(
                "the StatefulSet controller has not yet seen the current pod template".to_owned(),
            ))),
            Ok(()) => Ok(defragmenting(observed, facts).map(|other| {
                Progress::Waits(format!("{member} is not restarted until {} has been defragmented", desired.pod(other)))
            })),
            Err(Obstacle::Passing(_)) => self
                .wait_or_fail_for_quorum(format!("cannot restart {member} while another member does not respond"))
                .map(Some),
            Err(Obstacle::Lasting(why)) => {
                Err(Rejection(RequestReason::QuorumAtRisk, format!("cannot restart {member}: {why}")))
            }
        }
    }

    /// Moves clients and leadership to other members, if there are any, and then performs `last`.
    fn leave(
        &self,
        ordinal: u32,
        id: Id,
        pod: &ObservedPod,
        last: Action,
        why: &'static str,
    ) -> Result<Progress, Rejection> {
        let context = self.context;
        let started_at = self.seen.status.as_ref().and_then(|status| status.started_at).unwrap_or(context.now);
        let work = Work::Update { edition: pod.edition };
        let departure = Operation { id: None, ordinal, started_at, deadline: None, attempt: 1, work };
        let others = context.facts.voters.len() > 1;
        let step = others.then(|| depart::next(context, &departure, id, why)).flatten();
        match step {
            Some(Step::Stall(stall)) => Err(Rejection(RequestReason::QuorumAtRisk, stall.message)),
            Some(step) => Ok(Progress::Does(step)),
            None => Ok(Progress::Does(Step::act(last, why))),
        }
    }

    fn replace(&self, member: &str, id: Id) -> Result<Progress, Rejection> {
        let Context { desired, facts, .. } = self.context;
        if self.before().is_none() {
            let (ordinal, now) = self.voter(member)?;
            if now != id {
                let message = format!("{member} is now member {now}, not {id}: no member is replaced");
                return Err(Rejection(RequestReason::AnotherMember, message));
            }
            return Ok(self.spare(member, ordinal)?.unwrap_or_else(|| Progress::Begins(id.to_string())));
        }
        let ordinal = desired.ordinal(member).unwrap_or_default();
        match facts.voters.get(&ordinal) {
            Some(now) if *now == id => {
                if let Some(progress) = self.spare(member, ordinal)? {
                    return Ok(progress);
                }
                let unknown = || Rejection(RequestReason::NoSuchMember, format!("the record has no disk for {member}"));
                let disk = self.record.member(ordinal).ok_or_else(unknown)?.disk.clone();
                let work = Work::Remove { disk, reason: RemovalReason::Asked };
                let action = self.begin(ordinal, work, "a member is being replaced");
                Ok(Progress::Does(Step::act(action, "a QuorateOperation requested it")))
            }
            // The new member is a voter, so it has all data. The request does not wait indefinitely for its pod to
            // become ready.
            Some(now) if is_whole(self.context, ordinal) || self.age() >= RETURN_MAX => {
                Ok(Progress::Complete(format!("{member} was replaced by member {now}")))
            }
            None if ordinal >= desired.replicas => {
                Ok(Progress::Complete(format!("{member} was removed, and the spec now requests fewer members")))
            }
            // The new pod may wait indefinitely for a node, which must not delay other repairs.
            None => Ok(Progress::Waits(format!("the replacement of {member} has not joined yet"))),
            Some(_) => Ok(Progress::Goes(format!("the replacement of {member} is starting to serve"))),
        }
    }

    /// What must happen before this member may be removed or fenced: the other members must have all data, and form a
    /// quorum without it.
    fn spare(&self, member: &str, ordinal: u32) -> Result<Option<Progress>, Rejection> {
        match dispensable(self.context, ordinal) {
            Ok(()) => Ok(None),
            Err(Needed::Because(why)) => {
                Err(Rejection(RequestReason::QuorumAtRisk, format!("the cluster still needs {member}: {why}")))
            }
            Err(Needed::Until(other)) => {
                let other = self.context.desired.pod(other);
                self.wait_or_fail_for_quorum(format!("the cluster needs {member} until {other} has caught up"))
                    .map(Some)
            }
        }
    }

    fn defragment(&self, member: Option<&str>) -> Result<Progress, Rejection> {
        let Context { desired, observed, facts, .. } = self.context;
        let only = member.map(|member| self.voter(member)).transpose()?.map(|(ordinal, _)| ordinal);
        let members: Vec<u32> =
            facts.voters.keys().rev().copied().filter(|ordinal| only.is_none_or(|only| only == *ordinal)).collect();
        let remedy = "raise spec.version, or use etcdctl defrag --command-timeout=10m";
        members.iter().try_for_each(|ordinal| self.require_support(*ordinal, remedy))?;
        if self.before().is_none() {
            return Ok(Progress::Begins(String::new()));
        }
        // A crash may have been caused by the defragmentation, and the new process does not know about it.
        let started_at = self.seen.status.as_ref().and_then(|status| status.started_at);
        let has_crashed = |ordinal: &&u32| {
            let crashed_at = observed.pods.get(*ordinal).and_then(|pod| pod.crashed_at);
            crashed_at.zip(started_at).is_some_and(|(crashed_at, started_at)| crashed_at > started_at)
        };
        if let Some(ordinal) = members.iter().find(has_crashed) {
            let message = format!("{} crashed during the operation: see its log", desired.pod(*ordinal));
            return Err(Rejection(RequestReason::DefragmentationFailed, message));
        }
        let ended = |ordinal: u32| state(observed, ordinal).and_then(|state| self.ended_since(state));
        for ordinal in &members {
            if let Some(last) = ended(*ordinal).filter(|last| !last.failure.is_empty()) {
                return Err(Rejection(
                    RequestReason::DefragmentationFailed,
                    format!("{}: {}", desired.pod(*ordinal), last.failure),
                ));
            }
        }
        let open: Vec<u32> = members.iter().copied().filter(|ordinal| ended(*ordinal).is_none()).collect();
        let all = members.len();
        let waits = |ordinal: u32, what: &str| {
            let (pod, done) = (desired.pod(ordinal), all - open.len());
            Ok(Progress::Waits(format!("{done} of {all} members are done, and {pod} {what}")))
        };
        if let Some(running) = defragmenting(observed, facts) {
            return waits(running, "is being defragmented");
        }
        let Some(ordinal) = open.iter().copied().min_by_key(|ordinal| facts.leads(*ordinal)) else {
            return Ok(Progress::Complete(format!("{all} members were defragmented")));
        };
        let lacks = |other: u32| !is_whole(self.context, other) || is_full(observed, other);
        if let Some(other) = facts.voters.keys().find(|other| lacks(**other)) {
            return waits(*other, "must first serve and have free disk space");
        }
        Ok(Progress::Does(Step::act(Action::Defragment { ordinal }, "a QuorateOperation requested it")))
    }

    /// The member's last defragmentation, if it ended after this request started.
    fn ended_since<'a>(&self, state: &'a MemberState) -> Option<&'a EndedDefragmentation> {
        let last = state.defragmentation.last.as_ref()?;
        let seconds = i64::try_from(last.seconds_ago).ok()?;
        (SignedDuration::from_secs(seconds) <= self.age()).then_some(last)
    }

    fn compact(&self, revision: Option<i64>) -> Result<Progress, Rejection> {
        let Context { observed, facts, .. } = self.context;
        let leader = facts.voters.iter().find(|(_, id)| Some(**id) == facts.leader);
        let Some((ordinal, leader)) = leader.and_then(|(ordinal, _)| Some((*ordinal, state(observed, *ordinal)?)))
        else {
            return Ok(Progress::Waits("the cluster has no leader".to_owned()));
        };
        self.require_support(ordinal, "raise spec.version, or use etcdctl compact")?;
        if leader.standby.phase != StandbyPhase::Primary {
            let message = "the cluster is a standby, which repeats the compactions of its source: compact the source";
            return Err(Rejection(RequestReason::NotSupported, message.to_owned()));
        }
        let begun = self.before().and_then(|before| before.parse().ok());
        let revision = begun.or(revision).unwrap_or(leader.revision);
        if revision > leader.revision || revision < 1 {
            let message = format!("revision {revision} does not exist: the valid range is 1 to {}", leader.revision);
            return Err(Rejection(RequestReason::NoSuchRevision, message));
        }
        if revision <= leader.compact_revision {
            return Ok(Progress::Complete(format!("the history before revision {revision} is compacted")));
        }
        match begun {
            None => Ok(Progress::Begins(revision.to_string())),
            Some(_) => {
                let step = Step::act(Action::Compact { revision }, "a QuorateOperation requested it");
                self.within(QUICK_TASK_TIMEOUT, Progress::Does(step), "see the logs of the members")
            }
        }
    }

    fn finalize(&self, version: &str) -> Result<Progress, Rejection> {
        let Context { desired, observed, facts, .. } = self.context;
        let now = &desired.template.version;
        if now != version {
            let message = format!("spec.version is now {now}, not {version}: nothing is finalized");
            return Err(Rejection(RequestReason::AnotherVersion, message));
        }
        if let Some(ordinal) = finalize::unready(self.context, self.record) {
            return Ok(Progress::Waits(format!("{} does not serve with {version} yet", desired.pod(ordinal))));
        }
        Ok(match awaited_feature_level(observed, facts) {
            None => Progress::Complete(format!("the members use all features of {version}")),
            // `finalize` does the rest.
            Some(level) if finalize::is_decided(self.record, level) => {
                Progress::Waits(format!("the features of {version} are being enabled"))
            }
            Some(level) => Progress::Does(finalize::decide(
                self.record,
                self.resource_version,
                level,
                "a QuorateOperation requested it",
            )),
        })
    }
}

#[cfg(test)]
mod tests;
