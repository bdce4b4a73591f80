//! `spec.bootstrap`: a Job restores the first member before any pod exists. The member id is derived as for a
//! bootstrap, and the cluster id also depends on the restored state. The StatefulSet is created only afterwards, so
//! that no member starts on the volume during the restore. The record is then created in phase `Founded`, the member is
//! adopted like one on a retained volume, and the others join it.
//!
//! The restore applies only if there is no evidence of an existing cluster, and never overwrites data. If volumes of an
//! earlier cluster appear during the restore, such as adopted copies, they take precedence (`lost_record`, `copies`),
//! and the Job is deleted before a pod is created.

use crate::crd::id;
use crate::desired::restore;
use crate::observed::report::is_empty_destination;
use crate::observed::{JobState, MemberPhase, ObservedRecord, Restored, failure};
use crate::reason::{StallReason, WaitReason};
use crate::record::{Phase, Record, RecordedMember};

use super::facts::state;
use super::{Action, Context, Step, bootstrap};

/// The ordinal of the member that is restored.
pub(super) const FIRST: u32 = 0;
/// Fragments of the errors by which the restore and the operating system report a volume that is too small.
const NO_SPACE: [&str; 2] = ["no space for the restored state", "No space left on device"];

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    desired.bootstrap.as_ref().filter(|_| observed.statefulset.is_none())?;
    if !matches!(observed.record, ObservedRecord::Absent) {
        return abort(context);
    }
    if desired.template.standby.is_some() {
        let message = "a restored cluster is a primary, and a standby is seeded from its source: remove spec.standby, or create the \
            cluster again without spec.bootstrap";
        return Some(Step::stall(StallReason::RestoreFailed, message));
    }
    if restore::source(desired).is_none() {
        let message =
            "spec.bootstrap has no destination, and there is no spec.backup to take one from: set one of them";
        return Some(Step::stall(StallReason::RestoreFailed, message));
    }
    let name = restore::restore_name(desired);
    let Some(seen) = &observed.restoration else {
        if observed.pods.contains_key(&FIRST) {
            return Some(Step::wait(
                WaitReason::AwaitPod,
                format!("the restore waits for {} to terminate", desired.pod(FIRST)),
            ));
        }
        return Some(Step::act(Action::Restore, "spec.bootstrap requests a restore"));
    };
    if seen.deleting || seen.owner_uid != desired.uid {
        return Some(Step::wait(WaitReason::AwaitRestore, format!("an earlier Job {name} is being deleted")));
    }
    let is_outdated = seen.made_of != restore::restore_made_of(desired);
    match &seen.state {
        // A restored volume stays. An empty destination says nothing about the destination of another spec.
        JobState::Complete { said: report } if !(is_outdated && is_empty_destination(report.as_deref())) => None,
        JobState::Complete { .. } => {
            Some(Step::act(Action::DeleteRestoration { name, uid: seen.uid.clone() }, "the spec was changed"))
        }
        _ if is_outdated => {
            let action = Action::DeleteRestoration { name, uid: seen.uid.clone() };
            Some(Step::act(action, "the spec was changed"))
        }
        JobState::Running { trouble: problem } if problem.is_empty() => Some(Step::wait(
            WaitReason::AwaitRestore,
            format!("{} is being restored; see `kubectl logs job/{name}`", desired.pod(FIRST)),
        )),
        JobState::Running { trouble: problem } => {
            Some(Step::wait(WaitReason::AwaitRestore, format!("Job {name}: {problem}")))
        }
        JobState::Failed { said: report, why } => {
            let message = failure(report.as_deref(), why).message;
            let is_too_small = NO_SPACE.iter().any(|text| message.contains(text));
            let first = if is_too_small { "raise spec.storage.size to expand the volume; " } else { "" };
            let remedy = format!(
                "{first}the restore is retried after ten minutes, or immediately after a change of \
                 spec.bootstrap or `kubectl delete job {name}`"
            );
            Some(Step::stall(StallReason::RestoreFailed, format!("the restore failed: {message}; {remedy}")))
        }
    }
}

/// Aborts the restore because a cluster already exists. No pod may start on a volume while the Job writes to it.
fn abort(context: Context<'_>) -> Option<Step> {
    let (seen, name) = (context.observed.restoration.as_ref()?, restore::restore_name(context.desired));
    match seen.state {
        _ if seen.deleting => Some(Step::wait(WaitReason::AwaitRestore, format!("Job {name} is being deleted"))),
        JobState::Running { .. } => {
            let action = Action::DeleteRestoration { name, uid: seen.uid.clone() };
            Some(Step::act(action, "the volumes of an earlier cluster exist and take precedence"))
        }
        JobState::Complete { .. } | JobState::Failed { .. } => None,
    }
}

/// The record for a first member that was restored for this `QuorateCluster` and has never run. There must be no other
/// evidence of a cluster.
pub(super) fn record(context: Context<'_>) -> Option<Record> {
    let Context { desired, observed, .. } = context;
    let restored = state(observed, FIRST).filter(|state| state.phase == MemberPhase::AwaitingAdoption)?;
    let member_id = id::bootstrap_member_id(&desired.peer_url(FIRST), &desired.uid);
    let is_its_own = restored.owner_uid.is_empty() && restored.member_id == Some(member_id);
    let is_marked = observed.claims().any(|(.., volume)| volume.marked.is_some());
    // Only the member knows the cluster id, which depends on the restored state.
    let cluster_id = restored.cluster_id?;
    if !is_its_own || is_marked || observed.status_cluster_id.is_some_and(|shown| shown != cluster_id) {
        return None;
    }
    let bootstrap_disk = bootstrap::disk(context, FIRST, member_id, restored.disk_id.clone()).ok()?;
    let members = vec![RecordedMember { ordinal: FIRST, disk: bootstrap_disk.clone(), voter: true }];
    Some(Record { cluster_id, phase: Phase::Founded, members, ..bootstrap::record(context, bootstrap_disk) })
}

/// The reason for creating the record, including what was restored if the Job still reports it.
pub(super) fn why(context: Context<'_>) -> String {
    let Context { desired, observed, .. } = context;
    let own = observed.restoration.as_ref().filter(|seen| seen.owner_uid == desired.uid);
    let report = own
        .and_then(|seen| if let JobState::Complete { said: report } = &seen.state { report.as_deref() } else { None });
    match Restored::read(report) {
        Some(restored) => restored.words(),
        None => "it was restored for this QuorateCluster".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::backup::fixture::asks;
    use crate::desired::Desired;
    use crate::observed::{Child, Drift, MemberState, Observed, ObservedJob, ObservedVolume};
    use crate::plan::{fixture, plan};

    fn desired() -> Desired {
        let mut desired = fixture::desired(3);
        desired.backup = Some(asks("0 0 * * *"));
        desired.bootstrap = Some(serde_json::from_value(json!({"backup": {}})).unwrap());
        desired
    }

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    fn with_job(desired: &Desired, state: JobState) -> Observed {
        let (uid, owner_uid, made_of) = ("job".to_owned(), desired.uid.clone(), restore::restore_made_of(desired));
        let restoration = Some(ObservedJob { uid, owner_uid, deleting: false, made_of, state });
        Observed { restoration, ..fixture::nothing() }
    }

    /// The cluster id that the server derives from the member id and the restored state.
    const RESTORED: id::Id = id::Id(0xc7);

    /// The first pod on a disk that was restored.
    fn restored(desired: &Desired) -> Observed {
        let member_id = id::bootstrap_member_id(&desired.peer_url(0), &desired.uid);
        let whole = fixture::running(desired, 1);
        let state = MemberState {
            phase: MemberPhase::AwaitingAdoption,
            member_id: Some(member_id),
            cluster_id: Some(RESTORED),
            owner_uid: String::new(),
            leader_id: None,
            ..fixture::state(desired, 0, 1)
        };
        Observed {
            statefulset: whole.statefulset,
            pods: whole.pods,
            volumes: [(0, ObservedVolume { marked: None, ..fixture::volume(0) })].into(),
            members: [(0, fixture::responding(state))].into(),
            ..fixture::nothing()
        }
    }

    #[test]
    fn disk_is_restored_before_there_is_a_pod() {
        let desired = desired();
        assert!(matches!(step(&desired, &fixture::nothing()), Step::Act { action: Action::Restore, .. }));
        let running = |problem: &str| with_job(&desired, JobState::Running { trouble: problem.to_owned() });
        for (observed, expected) in [(running(""), "main-0 is being restored"), (running("no node"), "no node")] {
            let Step::Wait { reason: "AwaitRestore", message } = step(&desired, &observed) else { panic!("it waits") };
            assert!(message.contains(expected), "{message}");
        }
        let report = Some("{\"reason\":\"PlaceRefuses\",\"message\":\"the bucket refuses\"}".to_owned());
        let failed = with_job(&desired, JobState::Failed { said: report, why: String::new() });
        let Step::Stall(stall) = step(&desired, &failed) else { panic!("a person has to look") };
        assert!(stall.reason == "RestoreFailed" && stall.message.contains("the bucket refuses"), "{stall:?}");
        let mut changed = desired.clone();
        changed.bootstrap = Some(serde_json::from_value(json!({"backup": {"revision": 7}})).unwrap());
        assert!(matches!(step(&changed, &failed), Step::Act { action: Action::DeleteRestoration { .. }, .. }));
        let complete = with_job(&desired, JobState::Complete { said: None });
        assert_eq!(next_of(&desired, &complete).map(|step| format!("{step:?}")), None);
    }

    fn next_of(desired: &Desired, observed: &Observed) -> Option<Step> {
        let facts = crate::plan::Facts::new(desired, observed);
        next(Context { desired, observed, facts: &facts, now: Timestamp::UNIX_EPOCH, entropy: 7 })
    }

    #[test]
    fn restored_member_is_recorded_and_adopted() {
        let desired = desired();
        let report = Some(r#"{"name":"b","revision":9,"missingRevision":30}"#.to_owned());
        let Observed { restoration, .. } = with_job(&desired, JobState::Complete { said: report });
        let mut observed = Observed { restoration, ..restored(&desired) };
        let Step::Act { action: Action::CreateRecord(record), why } = step(&desired, &observed) else {
            panic!("{:?}", step(&desired, &observed))
        };
        assert!(why.starts_with("b up to revision 9; the later changes up to revision 30 are missing"), "{why}");
        assert_eq!((record.phase, record.members.len(), record.cluster_id), (Phase::Founded, 1, RESTORED));
        observed.record = ObservedRecord::Present { record, resource_version: "1".to_owned() };
        let Step::Act { action, .. } = step(&desired, &observed) else { panic!("{:?}", step(&desired, &observed)) };
        assert_eq!(action, Action::Adopt { ordinal: 0, cluster_id: RESTORED });
    }

    #[test]
    fn adopted_copies_take_precedence_and_abort_the_restore_before_a_pod_exists() {
        let desired = desired();
        let mut observed = with_job(&desired, JobState::Running { trouble: String::new() });
        let ObservedRecord::Present { mut record, resource_version } = fixture::running(&desired, 3).record else {
            panic!("no record")
        };
        record.copied = true;
        observed.record = ObservedRecord::Present { record, resource_version };
        observed.drift =
            vec![Drift { child: Child::StatefulSet, reason: "it does not exist".to_owned(), conflict: None }];
        assert!(matches!(step(&desired, &observed), Step::Act { action: Action::DeleteRestoration { .. }, .. }));
        observed.restoration.as_mut().unwrap().deleting = true;
        assert!(!matches!(step(&desired, &observed), Step::Act { .. }), "{:?}", step(&desired, &observed));
        observed.restoration = None;
        let apply = Action::Apply(Child::StatefulSet);
        assert!(matches!(step(&desired, &observed), Step::Act { action, .. } if action == apply));
    }

    #[test]
    fn restored_disk_of_another_object_is_not_taken() {
        let mut desired = desired();
        let observed = restored(&desired);
        desired.uid = "uid-2".to_owned();
        assert!(!matches!(step(&desired, &observed), Step::Act { action: Action::CreateRecord(_), .. }));
    }

    #[test]
    fn cluster_that_requests_a_restore_never_starts_empty() {
        let desired = desired();
        let mut observed = restored(&desired);
        observed.members.insert(0, fixture::awaiting(&desired, 0, "disk-0"));
        assert_eq!(step(&desired, &observed).stalled().map(|stall| stall.reason), Some("NotRestored"));
        let empty = Desired { bootstrap: None, ..desired };
        assert!(matches!(step(&empty, &observed), Step::Act { action: Action::CreateRecord(_), .. }));
    }
}
