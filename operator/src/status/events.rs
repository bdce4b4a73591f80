//! Builds the Kubernetes events that `kubectl describe qc` shows. Pure, like the rest of `status`.

use std::collections::BTreeMap;

use quorate_api::slow_member::advice;

// Public because earlier releases had this path.
pub use crate::reason::NewEvent;

use crate::crd::operation::OperationPhase;
use crate::crd::{MemberStatus, QuorateClusterStatus};
use crate::desired::Desired;
use crate::observed::ObservedRecord;
use crate::plan::{Action, MembershipChange};
use crate::reason::{BackupReason, EventReason};
use crate::record::{InPlaceRestore, Operation, Phase, Record, RestoreStage};
use crate::tls::{LeafKind, Plane, SecretKind};

use super::type_;

fn normal(reason: EventReason, subject: impl Into<String>, note: String) -> Option<NewEvent> {
    Some(NewEvent { warning: false, reason: reason.as_str(), subject: subject.into(), note })
}

/// The event for a completed action; `None` for preparatory actions.
pub fn of_action(desired: &Desired, record: &ObservedRecord, action: &Action, why: &str) -> Option<NewEvent> {
    let pod = |ordinal: &u32| desired.pod(*ordinal);
    match action {
        Action::AddFinalizer
        | Action::RemoveFinalizer
        | Action::Apply(_)
        | Action::MarkVolume { .. }
        | Action::Untrack(_)
        | Action::RetryPods { .. }
        | Action::SetLeaderPreference { .. }
        | Action::SetLogLevel { .. }
        | Action::RotateCa { .. }
        | Action::OrphanStatefulSet { .. }
        | Action::LabelVolume { .. }
        | Action::OwnOrder { .. }
        | Action::DeleteOrder { .. } => None,
        Action::WriteOrderStatus { status, .. } => {
            let warning = status.phase == OperationPhase::Failed;
            Some(NewEvent {
                warning,
                reason: phase(status.phase).as_str(),
                subject: status.reason.clone(),
                note: why.to_owned(),
            })
        }
        Action::WriteRecord { record: written, what, .. } => of_restore(desired, record.record(), written)
            .or_else(|| of_operation(desired, record.record(), written, what)),
        Action::ProposeTemplate { record: written, .. } => {
            let number = written.editions.others.last().map_or(0, |template_revision| template_revision.number);
            let note = format!("members will be updated one at a time to template revision {number}: {why}");
            normal(EventReason::UpdateAsked, number.to_string(), note)
        }
        Action::AskBackup { name, .. } => {
            normal(EventReason::BackupAsked, name, format!("QuorateBackup {name} was created: {why}"))
        }
        Action::SetAuth { enabled } => {
            let state = if *enabled { "enabled" } else { "disabled" };
            normal(EventReason::AuthChanged, state, format!("authentication was {state}: {why}"))
        }
        Action::Restore => {
            normal(EventReason::Restoring, "", format!("restoring the volume of {}: {why}", desired.pod(0)))
        }
        Action::RestoreInPlace { ordinal, request_uid, .. } => normal(
            EventReason::Restoring,
            request_uid,
            format!("restoring the spare volume of {}: {why}", pod(ordinal)),
        ),
        Action::DeleteRestoration { .. } if record.record().is_some_and(|record| record.restore.is_some()) => None,
        Action::DeleteRestoration { .. } => {
            normal(EventReason::RestoreStopped, "", format!("the restore starts over: {why}"))
        }
        Action::CreateRecord(record) if record.phase == Phase::Founded => {
            let (id, first_pod) = (record.cluster_id, desired.pod(0));
            normal(
                EventReason::Restored,
                id,
                format!("cluster {id} starts from the restored volume of {first_pod}: {why}"),
            )
        }
        Action::CreateRecord(record) => {
            let (id, first_pod) = (record.cluster_id, desired.pod(0));
            normal(EventReason::Founding, id, format!("bootstrapping cluster {id} on the volume of {first_pod}"))
        }
        Action::RestoreRecord(record) => {
            let (id, name) = (record.cluster_id, desired.record_name());
            normal(
                EventReason::RecordRestored,
                id,
                format!("the record of cluster {id}, ConfigMap {name}, was recreated: {why}"),
            )
        }
        Action::Found { ordinal, cluster_id: id, .. } => {
            normal(EventReason::Founded, *id, format!("{} bootstrapped cluster {id}", pod(ordinal)))
        }
        Action::Admit { ordinal, .. } => normal(
            EventReason::MemberAdmitted,
            pod(ordinal),
            format!("{} was admitted and is receiving the data", pod(ordinal)),
        ),
        Action::Adopt { ordinal, cluster_id } => {
            let note = format!("{} resumes with its volume of cluster {cluster_id}", pod(ordinal));
            normal(EventReason::DiskAdopted, pod(ordinal), note)
        }
        Action::SetAside { ordinal, .. } => {
            let pod = pod(ordinal);
            let note =
                format!("the data directory of a removed member on the volume of {pod} was renamed and is kept there");
            normal(EventReason::DiskSetAside, pod, note)
        }
        Action::ChangeMembership { change, .. } => of_change(desired, record.record(), change, why),
        Action::Drain { ordinal, draining } => {
            let (pod, asked) =
                (pod(ordinal), if *draining { "were asked to move" } else { "are no longer asked to move" });
            normal(
                EventReason::ClientsDrained,
                format!("{pod}:{draining}"),
                format!("clients of {pod} {asked} to other members: {why}"),
            )
        }
        Action::HandOver { to } => {
            let successor = name_of(desired, record.record(), *to);
            normal(EventReason::LeadershipMoved, *to, format!("leadership is being transferred to {successor}: {why}"))
        }
        Action::Fence { ordinal, fenced, .. } => {
            let (pod, turned) = (pod(ordinal), if *fenced { "was fenced" } else { "was unfenced" });
            normal(EventReason::MemberFenced, format!("{pod}:{fenced}"), format!("{pod} {turned}: {why}"))
        }
        Action::Recover { ordinal, cluster_id, .. } => Some(NewEvent {
            warning: true,
            reason: EventReason::QuorumRecovered.as_str(),
            subject: cluster_id.to_string(),
            note: format!("{} continues as the only member of cluster {cluster_id}: {why}", pod(ordinal)),
        }),
        Action::SetTimers { ordinal, timers, .. } => {
            let (pod, beat, election) = (pod(ordinal), timers.heartbeat_milliseconds, timers.election_milliseconds);
            let note = format!("{pod} now has a heartbeat of {beat} ms and an election timeout of {election} ms");
            normal(EventReason::TimersChanged, format!("{pod}:{beat}/{election}"), note)
        }
        Action::SetLimits { ordinal, limits, .. } => {
            let pod = pod(ordinal);
            let (quota, request, operations) = (limits.quota_bytes, limits.request_bytes_max, limits.txn_ops_max);
            let note = format!(
                "{pod} now has a quota of {quota} bytes, and allows {request} bytes per request and {operations} \
                 operations per transaction"
            );
            normal(EventReason::LimitsChanged, format!("{pod}:{quota}/{request}/{operations}"), note)
        }
        Action::Defragment { ordinal } => {
            normal(EventReason::Defragmenting, pod(ordinal), format!("defragmenting {}: {why}", pod(ordinal)))
        }
        Action::Compact { revision } => {
            let note = format!("the history before revision {revision} was compacted: {why}");
            normal(EventReason::HistoryCompacted, revision.to_string(), note)
        }
        Action::PromoteStandby { attempt, .. } => {
            normal(EventReason::Promoting, attempt.to_string(), format!("promoting the standby: {why}"))
        }
        Action::PromoteRestored { cluster_id } => normal(EventReason::Promoting, *cluster_id, why.to_owned()),
        Action::Rejoin(request) => {
            let note = format!("saving an export, and then following the current primary: {why}");
            normal(EventReason::Rejoining, request.id.clone(), note)
        }
        Action::Disarm { member } => normal(EventReason::AlarmDisarmed, *member, why.to_owned()),
        Action::RaiseFeatureLevel { level } => {
            let note = format!("all features of the members' version are now enabled (feature level {level}): {why}");
            normal(EventReason::UpgradeFinalized, level.to_string(), note)
        }
        Action::SetServing { pod, serving, .. } => {
            let (reason, turned) =
                if *serving { (EventReason::PodInService, "into") } else { (EventReason::PodOutOfService, "out of") };
            normal(reason, pod, format!("{pod} was taken {turned} service for clients: {why}"))
        }
        Action::ForceDeletePod { ordinal, .. } => {
            normal(EventReason::PodForceDeleted, pod(ordinal), format!("{} was force-deleted: {why}", pod(ordinal)))
        }
        Action::DeletePod { ordinal, .. } => {
            normal(EventReason::PodDeleted, pod(ordinal), format!("{} was deleted: {why}", pod(ordinal)))
        }
        Action::ResizeVolume { claim, ordinal, size, .. } => {
            let volume = desired.claim(*claim, *ordinal);
            normal(
                EventReason::VolumeResized,
                format!("{volume}:{size}"),
                format!("expansion of PVC {volume} to {size} was requested: {why}"),
            )
        }
        Action::DeleteVolume { claim, ordinal, .. } => {
            let volume = desired.claim(*claim, *ordinal);
            let note = format!("PVC {volume} was deleted: {why}");
            normal(EventReason::VolumeDeleted, volume, note)
        }
        Action::DeleteStatefulSet { .. } => {
            normal(EventReason::StatefulSetDeleted, "", format!("the pods are stopping: {why}"))
                .map(|event| NewEvent { warning: why == crate::plan::DELETED_WITH_LAG, ..event })
        }
        Action::DeleteRecord { .. } => {
            normal(EventReason::RecordDeleted, "", format!("ConfigMap {} was deleted: {why}", desired.record_name()))
        }
        Action::DeleteAuthority { name, .. } => {
            normal(EventReason::AuthorityDeleted, name, format!("Secret {name} was deleted: {why}"))
        }
    }
}

/// The event for the replacement of a CA that members and clients were using.
pub fn of_replaced(desired: &Desired, plane: Plane, why: &str) -> NewEvent {
    let files = SecretKind::Leaf(LeafKind::Client).name(desired);
    let (warning, remedy) = match plane {
        Plane::Clients => (true, format!("clients must reload the files of Secret {files}")),
        Plane::Peers | Plane::Admin => (false, "members load the new files automatically".to_owned()),
    };
    let note = format!("the CA was replaced, and {remedy}: {why}");
    NewEvent {
        warning,
        reason: EventReason::AuthorityReplaced.as_str(),
        subject: SecretKind::Authority(plane).name(desired),
        note,
    }
}

fn phase(phase: OperationPhase) -> EventReason {
    match phase {
        OperationPhase::Waiting => EventReason::Waiting,
        OperationPhase::Running => EventReason::Running,
        OperationPhase::Complete => EventReason::Complete,
        OperationPhase::Failed => EventReason::Failed,
    }
}

/// The event for the outcome of an in-place restore, whose `QuorateOperation` may have been deleted.
fn of_restore(desired: &Desired, before: Option<&Record>, written: &Record) -> Option<NewEvent> {
    let stage = before?.restore.as_ref()?.stage;
    let InPlaceRestore { request_uid, ordinal, stage, outcome } =
        written.restore.as_ref().filter(|now| now.stage != stage)?;
    match stage {
        RestoreStage::Cleanup => {
            let (id, pod) = (written.cluster_id, desired.pod(*ordinal));
            normal(
                EventReason::Restored,
                id,
                format!("cluster {id} starts from the restored volume of {pod}: {outcome}"),
            )
        }
        RestoreStage::Aborting => {
            let note = format!("the in-place restore is aborted, and the cluster keeps its old data: {outcome}");
            normal(EventReason::RestoreStopped, request_uid, note)
        }
        _ => None,
    }
}

/// The event for an operation that starts, possibly replacing another, or finishes.
fn of_operation(desired: &Desired, before: Option<&Record>, written: &Record, what: &str) -> Option<NewEvent> {
    let before = before.and_then(|record| record.operation.as_ref());
    let name = |operation: &Operation| {
        let id = operation.id.map(|id| id.to_string()).unwrap_or_default();
        (format!("{} of {}", operation.kind(), desired.pod(operation.ordinal)), id)
    };
    match (before, &written.operation) {
        (before, Some(now)) if !before.is_some_and(|before| before.is(now)) => {
            let (subject, id) = name(now);
            normal(EventReason::OperationStarted, id.clone(), format!("{subject} started as operation {id}: {what}"))
        }
        (Some(over), None) => {
            let (subject, id) = name(over);
            normal(EventReason::OperationEnded, id.clone(), format!("{subject}, operation {id}, has ended: {what}"))
        }
        _ => None,
    }
}

fn of_change(desired: &Desired, record: Option<&Record>, change: &MembershipChange, why: &str) -> Option<NewEvent> {
    match change {
        MembershipChange::AddLearner(member) => {
            let note = format!("{} was added as a learner with member ID {}", member.name, member.id);
            normal(EventReason::LearnerAdded, member.id, note)
        }
        MembershipChange::Promote(id) => normal(
            EventReason::MemberPromoted,
            *id,
            format!("{} was promoted to voter: {why}", name_of(desired, record, *id)),
        ),
        MembershipChange::Remove(id) => normal(
            EventReason::MemberRemoved,
            *id,
            format!("{} was removed from the cluster: {why}", name_of(desired, record, *id)),
        ),
    }
}

/// Pod name and ID of a member in the record or in its operation.
fn name_of(desired: &Desired, record: Option<&Record>, id: crate::crd::id::Id) -> String {
    let recorded = record.into_iter().flat_map(|record| &record.members).map(|one| (one.ordinal, one.disk.member_id));
    let operation = record.and_then(|record| record.operation.as_ref());
    let operation = operation.and_then(|operation| Some((operation.ordinal, operation.disk()?.member_id)));
    match recorded.chain(operation).find(|(_, member)| *member == id) {
        Some((ordinal, _)) => format!("{} (member {id})", desired.pod(ordinal)),
        None => format!("member {id}"),
    }
}

/// Events for the condition transitions that matter most to users.
pub fn of_transitions(before: Option<&QuorateClusterStatus>, now: &QuorateClusterStatus) -> Vec<NewEvent> {
    const WATCHED: [(&str, &str, bool, EventReason); 5] = [
        (type_::READY, "True", false, EventReason::Ready),
        (type_::DEGRADED, "True", true, EventReason::Degraded),
        (type_::QUORUM_LOST, "True", true, EventReason::QuorumLost),
        (type_::STORAGE_HEALTHY, "False", true, EventReason::StorageUnhealthy),
        (type_::BACKUP_HEALTHY, "False", true, EventReason::BackupUnhealthy),
    ];
    let find = |status: &QuorateClusterStatus, kind: &str| {
        status.conditions.iter().find(|one| one.type_ == kind).map(|one| (one.status.clone(), one.message.clone()))
    };
    let awaits_backup =
        |status: &QuorateClusterStatus| status.conditions.iter().any(|one| one.reason == BackupReason::NoBackup);
    let transitions = WATCHED.into_iter().filter_map(|(kind, wanted, warning, reason)| {
        let (status, message) = find(now, kind)?;
        let was = before.and_then(|before| find(before, kind)).map(|(status, _)| status);
        // No warnings before a cluster has members. Those of a restored cluster are known before they run.
        let is_of_members = [type_::DEGRADED, type_::QUORUM_LOST].contains(&kind);
        let had_members = before.is_some_and(|before| before.voters > 0);
        let is_known = !warning || (was.is_some() && (had_members || !is_of_members));
        let first_backup_failed =
            kind == type_::BACKUP_HEALTHY && before.is_some_and(awaits_backup) && !awaits_backup(now);
        let is_new = status == wanted && (was.as_deref() != Some(wanted) || first_backup_failed) && is_known;
        let subject = format!("{}of{}", now.quorum.as_ref().map_or(0, |quorum| quorum.healthy), now.voters);
        is_new.then_some(NewEvent { warning, reason: reason.as_str(), subject, note: message })
    });
    // Also for a new cluster, and for each further variable.
    let known = before.and_then(|before| find(before, type_::VARIABLES_RECOGNIZED));
    let unknown =
        find(now, type_::VARIABLES_RECOGNIZED).filter(|found| found.0 == "False" && Some(found) != known.as_ref());
    let subject = now.observed_generation.unwrap_or(0).to_string();
    transitions
        .chain(unknown.map(|(_, note)| NewEvent {
            warning: true,
            reason: EventReason::UnknownVariable.as_str(),
            subject,
            note,
        }))
        .chain(now.members.iter().filter_map(|member| of_repair(before?, member)))
        .chain(now.members.iter().filter_map(|member| of_slowness(before?, member)))
        .collect()
}

/// The warning about leader zones without a member, each time that the cluster becomes ready or its spec changes.
pub(crate) fn of_unused_zones(
    desired: &Desired,
    zones: &BTreeMap<u32, String>,
    before: Option<&QuorateClusterStatus>,
    now: &QuorateClusterStatus,
) -> Option<NewEvent> {
    let ready_at = |status: &QuorateClusterStatus| {
        let is_ready = status.conditions.iter().any(|one| one.type_ == type_::READY && one.status == "True");
        status.observed_generation.filter(|_| is_ready)
    };
    let generation = ready_at(now).filter(|generation| before.and_then(ready_at) != Some(*generation))?;
    let unused = desired.leader_preferences.keys().filter(|named| zones.values().all(|zone| zone != *named));
    let unused: Vec<&str> = unused.map(String::as_str).collect();
    (!unused.is_empty()).then(|| NewEvent {
        warning: true,
        reason: EventReason::UnusedLeaderZone.as_str(),
        subject: generation.to_string(),
        note: format!(
            "no member is known to run in the leader zones {}: check spec.raft, the nodes' label topology.kubernetes.io/zone, and that \
             the operator may list nodes",
            unused.join(", ")
        ),
    })
}

fn of_slowness(before: &QuorateClusterStatus, member: &MemberStatus) -> Option<NewEvent> {
    let (pod, cause) = (&member.name, member.slow.as_ref()?);
    let (problem, remedy) = advice(cause);
    (!before.members.iter().any(|one| one.name == *pod && one.slow == member.slow)).then(|| NewEvent {
        warning: true,
        reason: EventReason::MemberSlow.as_str(),
        subject: format!("{pod}:{cause}"),
        note: format!("{pod} is slower than the other members, with {problem}: {remedy}"),
    })
}

/// A repair is often over before the operator sees it, so the event follows from its time.
fn of_repair(before: &QuorateClusterStatus, member: &MemberStatus) -> Option<NewEvent> {
    let (pod, time) = (&member.name, member.last_repair_time.as_ref()?.0);
    let is_known = before.members.iter().any(|one| one.name == *pod && one.last_repair_time == member.last_repair_time);
    (!is_known).then(|| NewEvent {
        warning: true,
        reason: EventReason::MemberRepaired.as_str(),
        subject: format!("{pod}:{}", time.as_second()),
        note: format!(
            "{pod} found corrupt data on its volume, and replaced it from the other members at {time}: check its disk"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixture;
    use crate::record::Work;

    #[test]
    fn members_are_named_by_their_pods() {
        let desired = fixture::desired(3);
        let observed = fixture::running(&desired, 3);
        let remove =
            Action::ChangeMembership { expected_index: 1, change: MembershipChange::Remove(fixture::member(2)) };
        let event = of_action(&desired, &observed.record, &remove, "its disk is gone").unwrap();
        assert_eq!(
            (event.reason, event.note.as_str()),
            ("MemberRemoved", "main-2 (member 0000000000000102) was removed from the cluster: its disk is gone")
        );
        assert_eq!(of_action(&desired, &observed.record, &Action::AddFinalizer, ""), None);
    }

    #[test]
    fn client_ca_replacement_warns_clients_to_reload_their_files() {
        let event = |plane| of_replaced(&fixture::desired(3), plane, "Secret x: it does not exist");
        let clients = event(Plane::Clients);
        assert!(clients.warning && clients.note.contains("main-client-tls"), "{}", clients.note);
        assert_eq!(clients.subject, "main-client-ca");
        assert!(!event(Plane::Peers).warning);
    }

    #[test]
    fn operation_has_events_when_it_starts_and_ends() {
        let desired = fixture::desired(3);
        let observed = fixture::running(&desired, 2);
        let ObservedRecord::Present { record: idle, .. } = observed.record else { panic!("no record") };
        let operation = fixture::operation(2, Work::Join { disk: None });
        let busy = Box::new(Record { operation: Some(operation.clone()), ..(*idle).clone() });
        let event = |before: &Record, written: &Record| {
            let (before, written) = (Box::new(before.clone()), Box::new(written.clone()));
            let before = ObservedRecord::Present { record: before, resource_version: "1".to_owned() };
            let write = Action::WriteRecord { record: written, resource_version: "1".to_owned(), what: "it says so" };
            of_action(&desired, &before, &write, "").map(|event| (event.reason, event.note))
        };
        let id = operation.id.unwrap();
        let began = format!("ScaleOut of main-2 started as operation {id}: it says so");
        assert_eq!(event(&idle, &busy), Some(("OperationStarted", began)));
        let over = format!("ScaleOut of main-2, operation {id}, has ended: it says so");
        assert_eq!(event(&busy, &idle), Some(("OperationEnded", over)));
        let next = Operation { work: Work::Join { disk: Some(fixture::disk(2)) }, ..operation.clone() };
        assert_eq!(event(&busy, &Record { operation: Some(next), ..(*idle).clone() }), None, "the next stage");
        let unnamed = Record { operation: Some(Operation { id: None, ..operation }), ..(*idle).clone() };
        assert_eq!(event(&unnamed, &busy), None, "an id is given");
    }

    #[test]
    fn condition_is_an_event_when_it_changes_and_not_as_long_as_it_holds() {
        let condition = |kind: &str, status: &str| {
            serde_json::from_value(serde_json::json!({
                "type": kind, "status": status, "reason": "R", "message": "why", "lastTransitionTime": "2026-01-01T00:00:00Z",
            }))
            .unwrap()
        };
        let status = |ready: &str, degraded: &str| QuorateClusterStatus {
            conditions: vec![condition("Ready", ready), condition("Degraded", degraded)],
            voters: 3,
            ..QuorateClusterStatus::default()
        };
        let reasons = |before: Option<&QuorateClusterStatus>, now: &QuorateClusterStatus| -> Vec<&'static str> {
            of_transitions(before, now).iter().map(|event| event.reason).collect()
        };
        let (good, bad) = (status("True", "False"), status("False", "True"));
        assert_eq!(reasons(None, &good), ["Ready"]);
        assert_eq!(reasons(None, &bad), [""; 0]);
        assert_eq!(reasons(Some(&good), &good), [""; 0]);
        assert_eq!(reasons(Some(&good), &bad), ["Degraded"]);
        let restored = QuorateClusterStatus { voters: 0, ..status("False", "False") };
        assert_eq!(reasons(Some(&restored), &bad), [""; 0], "its first pod is not there yet");
        assert_eq!(reasons(Some(&bad), &good), ["Ready"]);
    }

    #[test]
    fn a_failed_first_backup_is_reported_once() {
        let status = |reason: &str| {
            let condition = serde_json::json!({"type": "BackupHealthy", "status": "False", "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            QuorateClusterStatus { conditions: vec![serde_json::from_value(condition).unwrap()], ..Default::default() }
        };
        let (waiting, failed) = (status("NoBackup"), status("PlaceRefuses"));
        assert_eq!(of_transitions(Some(&waiting), &failed)[0].reason, "BackupUnhealthy");
        assert!(of_transitions(Some(&failed), &failed).is_empty());
        assert!(of_transitions(Some(&waiting), &waiting).is_empty());
    }
}
