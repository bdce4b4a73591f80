//! In-place restore: replaces the data of a cluster with a backup, under the same name, Services and CAs.
//!
//! PVC names are fixed, so the backup is restored to a spare ordinal above the members, while the old cluster runs. The StatefulSet is
//! then narrowed to that ordinal, which stops the old members and keeps their volumes. These are deleted once the restored member has
//! served a linearizable read. Ordinary scaling then moves the data to the ordinals of the spec (`size::first_ordinal`).
//!
//! Deleting the request aborts the restore until the restored member may have accepted a write. From then until the old volumes are
//! deleted, only the deletion of the spare PVC aborts it. No stage needs the old cluster's quorum.

use crate::crd::operation::Restore;
use crate::crd::{id, whole_seconds};
use crate::desired::claim::Claim;
use crate::desired::restore::{destination_of, restore_name};
use crate::observed::{
    Child, JobState, MemberPhase, MemberState, NORMAL_LAG, Observed, ObservedRecord, ObservedVolume, OperationRequest,
    Restored, StandbyPhase, Task, failure,
};
use crate::plan::facts::{is_switching, responding, state};
use crate::plan::guard::{Guard, is_removed};
use crate::plan::open_requests::is_running;
use crate::plan::{Action, Context, Step, annotations, bootstrap, children, delete, health, remove, settings};
use crate::reason::{RequestReason, StallReason, WaitReason};
use crate::record::{InPlaceRestore, Phase, Record, RecordedMember, RestoreStage, Work};

use super::rejoin::GROUP_CALLS_LEVEL;
use super::{OperationPhase, Progress, Rejection, Request, open};

/// The normal lag of continuous backup. Its pod stores the rest while the old members stop.
const LAG_SECONDS_MAX: i64 = NORMAL_LAG.as_secs();

/// The next step of the stages that run next to other work.
pub(in crate::plan) fn next(context: Context<'_>) -> Option<Step> {
    let requested = || open(context, |task| matches!(task, Task::Restore(_)));
    match Restoring::of(context) {
        Some(restoring) => restoring.next().or_else(requested),
        None => requested(),
    }
}

/// The next step while the StatefulSet has other pods than the record's members. No other concern may act on these.
pub(in crate::plan) fn exclusive(context: Context<'_>) -> Option<Step> {
    let restoring = Restoring::of(context)?;
    let InPlaceRestore { ordinal, stage, .. } = restoring.restore;
    let is_returning = *stage == RestoreStage::Aborting && context.observed.pods.contains_key(ordinal);
    if !is_switching(context.observed) && !is_returning {
        return None;
    }
    if context.desired.paused {
        let message = "the cluster is paused in the middle of an in-place restore, and may serve no clients: remove the annotation quorate.io/paused";
        let stall = Step::stall(StallReason::RestoreFailed, message);
        return restoring.report(OperationPhase::Running, RequestReason::Going, message.to_owned()).or(Some(stall));
    }
    children::secrets(context).or_else(|| children::services(context)).or_else(|| restoring.next())
}

/// Whether the old members have exited, and the restored cluster is not recorded yet.
pub(crate) fn has_stopped_old_cluster(observed: &Observed) -> bool {
    observed.record.record().and_then(|record| record.restore.as_ref()).is_some_and(|restore| {
        restore.is_replacing_members() && observed.pods.keys().all(|ordinal| *ordinal == restore.ordinal)
    })
}

/// Why the restore would create a second primary, or could not be promoted.
fn not_primary(context: Context<'_>, record: &Record) -> Option<&'static str> {
    let has_source = context.desired.template.standby.is_some() || record.template.standby.is_some();
    match context.observed.leader() {
        Some(leader) if !leader.standby.is_writable() => {
            Some("the cluster is a standby or is fenced: restore its primary instead")
        }
        Some(leader) if has_source && (leader.feature_level < GROUP_CALLS_LEVEL || leader.standby.epoch.detached) => {
            Some("the cluster is detached, or its version cannot be restored with a source: remove spec.standby first")
        }
        None if context.desired.template.standby.is_some() => Some(
            "the cluster has no leader, so its standby may have replaced it: promote that standby, or remove spec.standby",
        ),
        _ => None,
    }
}

/// What a restore does to other clusters.
fn effect_on_standbys(context: Context<'_>) -> String {
    match &context.desired.siblings().cloned().collect::<Vec<_>>()[..] {
        [] => "Any standby of this cluster stops until it rejoins".to_owned(),
        names => format!("Its standbys ({}) stop until you run `kubectl quorate rejoin` for each", names.join(", ")),
    }
}

impl Request<'_> {
    /// Checks the request, and records the restore.
    pub(super) fn restore(&self, restore: &Restore) -> Result<Progress, Rejection> {
        let Context { desired, observed, .. } = self.context;
        let cluster = self.record.cluster_id;
        if restore.cluster_id.parse().ok() != Some(cluster) {
            let message = format!("the cluster's ID is now {cluster}, not {}: nothing is restored", restore.cluster_id);
            return Err(Rejection(RequestReason::AnotherCluster, message));
        }
        if let Some(why) = not_primary(self.context, self.record) {
            return Err(Rejection(RequestReason::NotSupported, why.to_owned()));
        }
        if let Some(allowed) = desired.unwatched_namespaces().next() {
            let message = format!(
                "the restore could bring back revoked users of the namespace {}, which the operator does not watch: add it to \
                 watchNamespaces, or remove it from spec.auth.allowedNamespaces",
                allowed.name
            );
            return Err(Rejection(RequestReason::NotSupported, message));
        }
        if destination_of(desired, &restore.source()).is_none() {
            let message =
                "the restore has no destination, and the cluster has no spec.backup to take one from: set one of them";
            return Err(Rejection(RequestReason::RestoreFailed, message.to_owned()));
        }
        if self.record.phase != Phase::Founded {
            return Ok(Progress::Waits("the cluster is not bootstrapped yet".to_owned()));
        }
        if self.before().is_none() {
            return Ok(Progress::Begins(cluster.to_string()));
        }
        let operations = self.record.operation.iter().chain(&self.record.postponed).map(|operation| operation.ordinal);
        let used = self
            .record
            .members
            .iter()
            .map(|member| member.ordinal)
            .chain(operations)
            .chain(observed.pods.keys().copied());
        let lowest = used.map(|ordinal| ordinal + 1).fold(desired.replicas, u32::max);
        let retained = observed.claims().map(|(_, ordinal, _)| ordinal + 1);
        let (request_uid, ordinal) = (self.seen.uid.clone(), retained.fold(lowest, u32::max));
        let restore = InPlaceRestore { request_uid, ordinal, stage: RestoreStage::Staging, outcome: String::new() };
        let record = Record { restore: Some(restore), ..self.record.clone() };
        let action = Action::write_record(record, self.resource_version, "an in-place restore starts");
        Ok(Progress::Does(Step::act(action, "a QuorateOperation requested it")))
    }
}

/// A restore that is in the record.
struct Restoring<'a> {
    context: Context<'a>,
    record: &'a Record,
    resource_version: &'a str,
    restore: &'a InPlaceRestore,
    /// `None` if the request was deleted or cannot be read.
    request: Option<&'a OperationRequest>,
}

impl<'a> Restoring<'a> {
    fn of(context: Context<'a>) -> Option<Self> {
        let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
        let restore = record.restore.as_ref().filter(|_| record.owner_uid == context.desired.uid)?;
        let request = context.observed.orders.iter().find(|request| request.uid == restore.request_uid);
        Some(Self { context, record, resource_version, restore, request })
    }

    /// `None` only while scaling moves the data.
    fn next(&self) -> Option<Step> {
        let step = match self.restore.stage {
            RestoreStage::Staging => self.abort_if_deleted().unwrap_or_else(|| self.stage()),
            RestoreStage::Switching => {
                self.abort_if_deleted().or_else(|| self.narrow()).unwrap_or_else(|| self.switch())
            }
            RestoreStage::Adopting => self.narrow().unwrap_or_else(|| self.adopt()),
            RestoreStage::Cleanup => self.clean_up(),
            RestoreStage::Moving => return self.finish(),
            RestoreStage::Aborting => self.roll_back(),
        };
        let message = match &step {
            Step::Wait { message, .. } => message.clone(),
            Step::Stall(stall) => stall.message.clone(),
            _ => return Some(step),
        };
        self.report(OperationPhase::Running, RequestReason::Going, message).or(Some(step))
    }

    /// Writes the status of the request, unless it is unchanged or final.
    fn report(&self, phase: OperationPhase, reason: RequestReason, message: String) -> Option<Step> {
        let seen = self.request.filter(|request| is_running(request))?;
        let Self { context, record, resource_version, .. } = *self;
        Request { context, record, resource_version, seen }.write_status(phase, reason, message, None)
    }

    /// Writes `record`, with the restore at another stage.
    fn advance(&self, mut record: Record, stage: RestoreStage, outcome: &str, what: &'static str) -> Step {
        record.restore = Some(InPlaceRestore { stage, outcome: outcome.to_owned(), ..self.restore.clone() });
        Step::act(Action::write_record(record, self.resource_version, what), outcome)
    }

    fn abort(&self, why: &str) -> Step {
        self.advance(self.record.clone(), RestoreStage::Aborting, why, "the in-place restore is aborted")
    }

    fn abort_if_deleted(&self) -> Option<Step> {
        let is_deleted = self.request.is_none() && !self.context.observed.has_hidden_orders;
        is_deleted.then(|| self.abort("its QuorateOperation was deleted"))
    }

    fn end(&self, why: &str) -> Step {
        let record = Record { restore: None, ..self.record.clone() };
        Step::act(Action::write_record(record, self.resource_version, "the in-place restore ends"), why)
    }

    fn pod(&self) -> String {
        self.context.desired.pod(self.restore.ordinal)
    }

    /// Runs the Job, which fails unless the restored data has the hash that the backup recorded.
    fn stage(&self) -> Step {
        let Context { desired, observed, .. } = self.context;
        let InPlaceRestore { request_uid, ordinal, .. } = self.restore;
        let name = restore_name(desired);
        if let Some(step) = self.delete_job(|made_of| made_of != request_uid) {
            return step;
        }
        let Some(job) = &observed.restoration else {
            let Some(Task::Restore(restore)) = self.request.map(|request| &request.task) else {
                return Step::wait(
                    WaitReason::AwaitRestore,
                    "the operator cannot read the QuorateOperation of the restore",
                );
            };
            if destination_of(desired, &restore.source()).is_none() {
                return self.abort("spec.backup was removed, and the restore has no destination of its own");
            }
            let seen_revision = responding(observed).map(|(_, state)| state.revision).max().unwrap_or(0);
            let action = Action::RestoreInPlace {
                ordinal: *ordinal,
                request_uid: request_uid.clone(),
                restore: restore.clone(),
                seen_revision,
            };
            return Step::act(action, "a QuorateOperation requested it");
        };
        match &job.state {
            JobState::Running { trouble: problem } if problem.is_empty() => Step::wait(
                WaitReason::AwaitRestore,
                format!(
                    "the spare volume of {} is being restored, and the old members are not stopped yet; see `kubectl logs job/{name}`. {}",
                    self.pod(),
                    effect_on_standbys(self.context)
                ),
            ),
            JobState::Running { trouble: problem } => {
                Step::wait(WaitReason::AwaitRestore, format!("Job {name}: {problem}"))
            }
            JobState::Failed { said: output, why } => self.abort(&failure(output.as_deref(), why).message),
            JobState::Complete { .. } if let Some(why) = not_primary(self.context, self.record) => {
                match observed.leader() {
                    Some(_) => self.abort(why),
                    None => Step::wait(WaitReason::AwaitRestore, why),
                }
            }
            JobState::Complete { .. } if let Some(pod) = self.unstoppable_pod() => Step::wait(
                WaitReason::AwaitRestore,
                format!(
                    "the old members keep serving, because {pod} does not respond and its node may be unable to stop it. If the node is \
                     off, delete the Node or run `kubectl delete pod {pod} --force`"
                ),
            ),
            JobState::Complete { .. } if self.has_unshipped_writes() => Step::wait(
                WaitReason::AwaitBackup,
                "waiting until continuous backup has stored the current data, so that this restore can be undone. To continue without that, \
                 set spec.backup.continuous to false",
            ),
            JobState::Complete { said: output } => {
                let restored =
                    Restored::read(output.as_deref()).map_or_else(|| "the backup".to_owned(), |report| report.words());
                // The restored member gets the last known good template, and a rolling update resumes afterwards.
                let mut record = self.record.clone();
                record.editions.turn = None;
                record.operation.take_if(|operation| matches!(operation.work, Work::Update { .. }));
                self.advance(record, RestoreStage::Switching, &restored, "the old members stop for the restored data")
            }
        }
    }

    /// A pod that would stall the switch of a cluster that serves. A pod whose kubelet reports why it does not run can be stopped.
    fn unstoppable_pod(&self) -> Option<String> {
        let Context { desired, observed, .. } = self.context;
        observed.configuration.as_ref().filter(|_| !is_removed(Guard::Stoppable))?;
        let mut silent = observed.pods.iter().filter(|(ordinal, _)| state(observed, **ordinal).is_none());
        let (ordinal, _) = silent.find(|(_, pod)| pod.node.is_some() && (pod.deleting || pod.trouble.is_empty()))?;
        Some(desired.pod(*ordinal))
    }

    /// Whether the old cluster has writes that continuous backup could store, but has not.
    fn has_unshipped_writes(&self) -> bool {
        let Context { desired, observed, .. } = self.context;
        let lag = observed.continuous.as_ref().and_then(|pod| pod.report.as_ref()?.behind_seconds);
        desired.backup.as_ref().is_some_and(|backup| backup.continuous)
            && observed.configuration.is_some()
            && lag.is_none_or(|lag| lag > LAG_SECONDS_MAX)
    }

    /// Deletes the restore Job if its inputs match, and waits until it is gone.
    fn delete_job(&self, is_to_go: impl Fn(&str) -> bool) -> Option<Step> {
        let (job, name) = (self.context.observed.restoration.as_ref()?, restore_name(self.context.desired));
        if job.deleting {
            return Some(Step::wait(WaitReason::AwaitRestore, format!("Job {name} is being deleted")));
        }
        is_to_go(&job.made_of)
            .then(|| Step::act(Action::DeleteRestoration { name, uid: job.uid.clone() }, "the Job is no longer needed"))
    }

    /// Applies the StatefulSet, unless the restored volume is gone.
    fn narrow(&self) -> Option<Step> {
        let Context { desired, observed, .. } = self.context;
        let is_gone = |claim: &Claim| {
            observed.claim(*claim, self.restore.ordinal).is_none_or(|volume| volume.deleting || volume.lost)
        };
        match Claim::ALL.into_iter().filter(|claim| desired.storage.of(*claim).is_some()).find(is_gone) {
            Some(claim) => {
                Some(self.abort(&format!("PVC {} was deleted or lost", desired.claim(claim, self.restore.ordinal))))
            }
            None => self.apply_statefulset(),
        }
    }

    fn apply_statefulset(&self) -> Option<Step> {
        children::differing(self.context, |child| *child == Child::StatefulSet)
    }

    /// The restored member, once it has opened its data directory; otherwise the step to take instead.
    fn member(&self) -> Result<&'a MemberState, Box<Step>> {
        let Context { desired, observed, .. } = self.context;
        let (ordinal, pod) = (self.restore.ordinal, self.pod());
        let expected = id::bootstrap_member_id(&desired.peer_url(ordinal), &self.restore.request_uid);
        let way_back = format!(
            "the old volumes are kept, and deleting PVC {} returns to them",
            desired.claim(Claim::Data, ordinal)
        );
        let problem = match state(observed, ordinal) {
            Some(state) if state.phase == MemberPhase::Refused => format!("{pod}: {}", state.refusal),
            Some(state) if state.member_id == Some(expected) => return Ok(state),
            Some(state) if state.phase != MemberPhase::Starting => format!("{pod} does not have the restored data"),
            _ => {
                return Err(Box::new(match bootstrap::await_pod(self.context, ordinal) {
                    Step::Wait { message, .. } => {
                        Step::wait(WaitReason::AwaitRestore, format!("{message}; {way_back}"))
                    }
                    step => step,
                }));
            }
        };
        Err(Box::new(match self.restore.stage {
            RestoreStage::Switching => self.abort(&problem),
            _ => Step::stall(StallReason::RestoreFailed, format!("{problem}; {way_back}")),
        }))
    }

    /// Waits until nothing of the old cluster runs.
    fn switch(&self) -> Step {
        let Context { desired, observed, .. } = self.context;
        let old = || observed.pods.keys().copied().filter(|ordinal| *ordinal != self.restore.ordinal);
        if let Some(ordinal) = old().find(|ordinal| remove::is_stuck_terminating(self.context, *ordinal)) {
            let pod = desired.pod(ordinal);
            let message = format!(
                "the node of {pod} has not confirmed that the old member stopped. Make sure that the node is off, and then delete the \
                 Node or run `kubectl delete pod {pod} --force`"
            );
            return Step::stall(StallReason::RestoreFailed, message);
        }
        // Until it has seen the new range, the StatefulSet controller may recreate an old pod.
        if old().next().is_some() || !observed.statefulset.as_ref().is_some_and(|set| set.settled) {
            return Step::wait(WaitReason::AwaitRestore, "the old members are stopping");
        }
        if observed.continuous.is_some() {
            return Step::wait(WaitReason::AwaitRestore, "the continuous backup of the old cluster is stopping");
        }
        match self.member() {
            Ok(_) => self.advance(
                self.record.clone(),
                RestoreStage::Adopting,
                &self.restore.outcome,
                "the restored member takes over",
            ),
            Err(step) => *step,
        }
    }

    /// Starts the restored member, and records it as the only member of the new cluster.
    fn adopt(&self) -> Step {
        let (ordinal, state) = match self.member() {
            Ok(state) => (self.restore.ordinal, state),
            Err(step) => return *step,
        };
        let starting =
            || Step::wait(WaitReason::AwaitRestore, format!("{} is starting on the restored data", self.pod()));
        let Some((cluster_id, member_id)) = state.cluster_id.zip(state.member_id) else { return starting() };
        if state.phase == MemberPhase::AwaitingAdoption {
            return Step::act(Action::Adopt { ordinal, cluster_id }, "the old members have stopped");
        }
        if state.leads() && state.standby.is_restored {
            let claim = self.context.desired.claim(Claim::Data, ordinal);
            let why =
                format!("the restored cluster becomes the primary; deleting PVC {claim} returns to the old volumes");
            return Step::act(Action::PromoteRestored { cluster_id }, why);
        }
        if !state.leads() || state.standby.phase != StandbyPhase::Primary {
            return starting();
        }
        let disk = match bootstrap::disk(self.context, ordinal, member_id, state.disk_id.clone()) {
            Ok(disk) => disk,
            Err(step) => return *step,
        };
        let record = Record {
            cluster_id,
            founder: disk.clone(),
            copied: false,
            members: vec![RecordedMember { ordinal, disk, voter: true }],
            operation: None,
            postponed: Vec::new(),
            homeless: Vec::new(),
            rebalance: None,
            restored_at: Some(whole_seconds(self.context.now).0),
            ..self.record.clone()
        };
        self.advance(record, RestoreStage::Cleanup, &self.restore.outcome, "the restored cluster is recorded")
    }

    /// Deletes the old volumes. The configuration comes from a linearizable read of the restored cluster.
    fn clean_up(&self) -> Step {
        let (context, ordinal) = (self.context, self.restore.ordinal);
        if let Some(step) =
            self.apply_statefulset().or_else(|| annotations::next(context)).or_else(|| settings::auth(context))
        {
            return step;
        }
        if context.observed.configuration.is_none()
            || !health::is_ready(context, ordinal)
            || !context.facts.corrupt.is_empty()
        {
            return Step::wait(
                WaitReason::AwaitRestore,
                format!("the old volumes are kept until {} serves the restored data", self.pod()),
            );
        }
        let message = format!(
            "restored {}. The cluster serves as {}, and its other members are joining. {}",
            self.restore.outcome,
            self.record.cluster_id,
            effect_on_standbys(context)
        );
        self.delete_volumes(|other, _| other != ordinal, "the restored member serves")
            .or_else(|| self.delete_job(|_| true))
            .or_else(|| self.report(OperationPhase::Complete, RequestReason::Done, message))
            .unwrap_or_else(|| {
                self.advance(
                    self.record.clone(),
                    RestoreStage::Moving,
                    &self.restore.outcome,
                    "the old volumes are deleted",
                )
            })
    }

    /// Deletes the matching PVCs, and waits until they are gone.
    fn delete_volumes(&self, is_to_go: impl Fn(u32, &ObservedVolume) -> bool, why: &str) -> Option<Step> {
        let Context { desired, observed, .. } = self.context;
        let found = observed.claims().filter(|(_, ordinal, volume)| is_to_go(*ordinal, volume));
        let (claim, ordinal, volume) = found.min_by_key(|(.., volume)| volume.deleting)?;
        Some(match volume.deleting {
            true => {
                Step::wait(WaitReason::AwaitVolume, format!("PVC {} is being deleted", desired.claim(claim, ordinal)))
            }
            false => delete::delete_claim((claim, ordinal, volume), why),
        })
    }

    /// Ends the restore once the spare member has left, or if the spec now includes its ordinal.
    fn finish(&self) -> Option<Step> {
        let (replicas, ordinal) = (self.context.desired.replicas, self.restore.ordinal);
        if ordinal < replicas {
            return Some(self.end("the restored member is within spec.replicas"));
        }
        let has_surplus = self.record.members.iter().any(|member| member.ordinal >= replicas);
        if has_surplus || self.record.operation.is_some() || !self.record.postponed.is_empty() {
            return None;
        }
        // The StatefulSet also created the ordinals between the spec's and the spare one.
        let is_unused =
            |other: u32, volume: &ObservedVolume| other >= replicas && volume.marked.is_none() && !volume.deleting;
        self.delete_volumes(is_unused, "it never held a member").or_else(|| Some(self.end("the spare member has left")))
    }

    /// Returns to the old cluster.
    fn roll_back(&self) -> Step {
        let (ordinal, why) = (self.restore.ordinal, &self.restore.outcome);
        let is_settled = self.context.observed.statefulset.as_ref().is_none_or(|set| set.settled);
        let is_stopping = self.context.observed.pods.contains_key(&ordinal) || !is_settled;
        let message = format!("the restore failed, and the cluster keeps its old data: {why}");
        self.apply_statefulset()
            .or_else(|| self.delete_job(|_| true))
            .or_else(|| {
                is_stopping
                    .then(|| Step::wait(WaitReason::AwaitRestore, format!("{message}; {} is stopping", self.pod())))
            })
            .or_else(|| self.delete_volumes(|other, _| other == ordinal, "the restore is aborted"))
            .or_else(|| self.report(OperationPhase::Failed, RequestReason::RestoreFailed, message))
            .unwrap_or_else(|| self.end(why))
    }
}

#[cfg(test)]
mod tests;
