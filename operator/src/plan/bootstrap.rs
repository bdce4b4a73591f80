//! Bootstraps a cluster: waits for the pod of ordinal 0, creates the record, calls `Found`, and then records the
//! success.

use crate::crd::id;
use crate::desired::TEMPLATE_EPOCH;
use crate::desired::claim::Claim;
use crate::desired::restore::restore_made_of;
use crate::observed::report::is_empty_destination;
use crate::observed::{JobState, MemberPhase, ObservedJob, ObservedMember, ObservedRecord, VolumeAnnotations};
use crate::reason::{StallReason, WaitReason};
use crate::record::{Disk, FORMAT, Phase, Record, RecordedMember, TemplateRevisions, Tuning};

use super::facts::{has_its_claims, state};
use super::guard::{Guard, guard};
use super::{Action, Context, Step};

pub(super) const FIRST_MEMBER: u32 = 0;

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    match &context.observed.record {
        ObservedRecord::Unusable { .. } => None,
        ObservedRecord::Absent => Some(create_record(context)),
        ObservedRecord::Present { record, resource_version } if record.phase == Phase::Founding => {
            Some(bootstrap(context, record, resource_version))
        }
        ObservedRecord::Present { .. } => None,
    }
}

fn create_record(context: Context<'_>) -> Step {
    let Context { desired, observed, .. } = context;
    // No template is known to be good before bootstrap. An outdated pod is recreated, so that a corrected spec takes
    // effect.
    if let (Some(pod), Some(set)) = (observed.pods.get(&FIRST_MEMBER), &observed.statefulset) {
        if !set.settled {
            let message =
                format!("the StatefulSet controller has not yet seen the template for {}", desired.pod(FIRST_MEMBER));
            return Step::wait(WaitReason::AwaitTemplate, message);
        }
        let outdated = !set.update_revision.is_empty() && pod.revision != set.update_revision;
        if outdated && !pod.deleting {
            let action = Action::delete_pod(FIRST_MEMBER, pod);
            return Step::act(action, "the first pod has an outdated template");
        }
    }
    let member_id = id::bootstrap_member_id(&desired.peer_url(FIRST_MEMBER), &desired.uid);
    let bootstrap_disk = match awaiting(context).and_then(|disk_id| disk(context, FIRST_MEMBER, member_id, disk_id)) {
        Ok(bootstrap_disk) => bootstrap_disk,
        Err(step) => return *step,
    };
    if let Some(step) = recheck_destination(context).or_else(|| forbids_bootstrap(context)) {
        return step;
    }
    Step::act(
        Action::CreateRecord(Box::new(record(context, bootstrap_disk))),
        "the first pod is waiting on an empty disk",
    )
}

/// The record of a cluster that is about to be bootstrapped.
pub(super) fn record(context: Context<'_>, bootstrap_disk: Disk) -> Record {
    let desired = context.desired;
    Record {
        format: FORMAT,
        cluster_id: id::bootstrap_cluster_id(bootstrap_disk.member_id),
        owner_uid: desired.uid.clone(),
        adopted_from: None,
        phase: Phase::Founding,
        founder: bootstrap_disk,
        copied: false,
        members: Vec::new(),
        template_epoch: TEMPLATE_EPOCH,
        template: desired.template.clone(),
        operation: None,
        postponed: Vec::new(),
        homeless: Vec::new(),
        rebalance: None,
        restore: None,
        restored_at: None,
        bound_volumes: Default::default(),
        editions: TemplateRevisions::default(),
        tuning: Tuning::at_bootstrap(desired.timers, desired.limits),
    }
}

/// Disk id of the first pod, once it awaits admission on an empty disk.
fn awaiting(context: Context<'_>) -> Result<String, Box<Step>> {
    let observed = context.observed;
    let pod = context.desired.pod(FIRST_MEMBER);
    let Some(state) = state(observed, FIRST_MEMBER) else { return Err(Box::new(await_pod(context, FIRST_MEMBER))) };
    match state.phase {
        MemberPhase::AwaitingAdmission => Ok(state.disk_id.clone()),
        MemberPhase::Refused => {
            Err(Box::new(Step::stall(StallReason::DirectoryRefused, format!("{pod}: {}", state.refusal))))
        }
        _ => Err(Box::new(Step::wait(WaitReason::AwaitPod, format!("{pod} is starting")))),
    }
}

/// The disk of a waiting pod, with the UIDs of its PVCs; or a wait for these PVCs.
pub(super) fn disk(context: Context<'_>, ordinal: u32, member_id: id::Id, disk_id: String) -> Result<Disk, Box<Step>> {
    let Context { desired, observed, .. } = context;
    let uid = |claim| {
        let volume = observed.claim(claim, ordinal).filter(|volume| !volume.deleting);
        let wait = || {
            let name = desired.claim(claim, ordinal);
            Box::new(Step::wait(WaitReason::AwaitVolume, format!("PVC {name} does not exist or is being deleted")))
        };
        volume.map(|volume| volume.uid.clone()).ok_or_else(wait)
    };
    let wal_pvc_uid = desired.storage.wal.is_some().then(|| uid(Claim::Wal)).transpose()?;
    Ok(Disk { member_id, disk_id, pvc_uid: uid(Claim::Data)?, wal_pvc_uid })
}

fn bootstrap(context: Context<'_>, record: &Record, resource_version: &str) -> Step {
    let Context { desired, observed, .. } = context;
    let bootstrap_disk = &record.founder;
    let Some(state) = state(observed, FIRST_MEMBER) else { return await_pod(context, FIRST_MEMBER) };
    // A rejected data directory may have no disk id. The PVCs then show whether it is the same disk.
    let same_id = state.phase == MemberPhase::Refused || state.disk_id == bootstrap_disk.disk_id;
    let same = same_id && has_its_claims(observed, FIRST_MEMBER, bootstrap_disk);
    match state.phase {
        MemberPhase::Running if state.cluster_id == Some(record.cluster_id) => {
            let mut bootstrapped = record.clone();
            bootstrapped.phase = Phase::Founded;
            bootstrapped.members =
                vec![RecordedMember { ordinal: FIRST_MEMBER, disk: bootstrap_disk.clone(), voter: true }];
            let action = Action::write_record(bootstrapped, resource_version, "the cluster is bootstrapped");
            Step::act(action, "the first member is running")
        }
        MemberPhase::AwaitingAdmission | MemberPhase::AwaitingAdoption | MemberPhase::Refused
            if !guard(Guard::FoundSameDisk, same) =>
        {
            Step::stall(
                StallReason::FoundingDiskLost,
                format!(
                    "the cluster may have been bootstrapped on a volume that {} no longer has, and is never \
                     bootstrapped twice. Delete this QuorateCluster and create it again, or restore the original \
                     volume",
                    desired.pod(FIRST_MEMBER)
                ),
            )
        }
        MemberPhase::AwaitingAdmission => {
            if let Some(step) = rederive_ids(context, record, resource_version) {
                return step;
            }
            if let Some(step) = mark(context, record.cluster_id, FIRST_MEMBER, bootstrap_disk) {
                return step;
            }
            let action =
                Action::Found { ordinal: FIRST_MEMBER, disk_id: state.disk_id.clone(), cluster_id: record.cluster_id };
            Step::act(action, "the record is written and names this disk")
        }
        MemberPhase::Refused => {
            Step::stall(StallReason::DirectoryRefused, format!("{}: {}", desired.pod(FIRST_MEMBER), state.refusal))
        }
        _ => Step::wait(WaitReason::AwaitPod, format!("{} is starting", desired.pod(FIRST_MEMBER))),
    }
}

/// Derives new ids for a record that was adopted before bootstrap, because the ids depend on the owner and the server
/// checks them. The disk is still empty and only the current owner's pod runs on it, so the earlier owner's request can
/// no longer succeed.
fn rederive_ids(context: Context<'_>, record: &Record, resource_version: &str) -> Option<Step> {
    let member_id = id::bootstrap_member_id(&context.desired.peer_url(FIRST_MEMBER), &context.desired.uid);
    if record.founder.member_id == member_id {
        return None;
    }
    let mut record = record.clone();
    record.founder.member_id = member_id;
    record.cluster_id = id::bootstrap_cluster_id(member_id);
    let action = Action::write_record(record, resource_version, "the cluster will be bootstrapped for its new owner");
    Some(Step::act(action, "the adopted disk is still empty"))
}

/// Annotates a member's PVCs before their disk is admitted. The new resource version also invalidates a deletion that
/// another operator planned earlier.
pub(super) fn mark(context: Context<'_>, cluster_id: id::Id, ordinal: u32, disk: &Disk) -> Option<Step> {
    let wanted = VolumeAnnotations { cluster_id, member_id: disk.member_id, disk_id: disk.disk_id.clone() };
    let unmarked = |(claim, _)| {
        let volume = context.observed.claim(claim, ordinal)?;
        let is_marked = volume.marked.as_ref() == Some(&wanted) && volume.names_claim && volume.copy_of.is_none();
        (!is_marked).then_some((claim, volume))
    };
    let (claim, volume) = disk.claims().find_map(unmarked)?;
    let action = Action::MarkVolume {
        claim,
        ordinal,
        uid: volume.uid.clone(),
        resource_version: volume.resource_version.clone(),
        mark: wanted,
    };
    Some(Step::act(action, "the PVC is not yet annotated with its member"))
}

/// Waits for a pod, with a message that explains the delay.
pub(super) fn await_pod(context: Context<'_>, ordinal: u32) -> Step {
    let pod = context.desired.pod(ordinal);
    let message = match (context.observed.pods.get(&ordinal), context.observed.members.get(&ordinal)) {
        (None, _) => match context.observed.refused_pods.get(&ordinal) {
            Some(rejected) => format!("{pod} cannot be created: {}", rejected.why),
            None => format!("{pod} does not exist yet"),
        },
        (Some(seen), _) if !seen.trouble.is_empty() => format!("{pod}: {}", seen.trouble),
        (Some(_), Some(ObservedMember::Silent { reason })) => format!("{pod} does not respond: {reason}"),
        (Some(_), _) => format!("{pod} is starting"),
    };
    Step::wait(WaitReason::AwaitPod, message)
}

fn may_start_empty(context: Context<'_>) -> bool {
    context.desired.bootstrap.as_ref().and_then(|bootstrap| bootstrap.backup.as_ref()?.if_exists) == Some(true)
}

/// The report of the completed restore Job, if it belongs to the current spec.
fn own_report(context: Context<'_>) -> Option<&str> {
    let (desired, job) = (context.desired, context.observed.restoration.as_ref()?);
    let JobState::Complete { said: report } = &job.state else { return None };
    report.as_deref().filter(|_| job.owner_uid == desired.uid && job.made_of == restore_made_of(desired))
}

/// Runs the restore again if its report has expired or is outdated, as when the first pod was slow to start. `restore` needs the pod stopped.
fn recheck_destination(context: Context<'_>) -> Option<Step> {
    let is_stale = |job: &ObservedJob| {
        let is_empty =
            matches!(&job.state, JobState::Complete { said: report } if is_empty_destination(report.as_deref()));
        is_empty && own_report(context).is_none()
    };
    let is_due = may_start_empty(context) && context.observed.restoration.as_ref().is_none_or(is_stale);
    let set = context.observed.statefulset.as_ref().filter(|_| is_due)?;
    Some(Step::act(Action::DeleteStatefulSet { uid: set.uid.clone() }, "the backup destination must be checked again"))
}

/// Stalls if the first pod waits on an empty disk although the spec requests a restore.
fn forbids_bootstrap(context: Context<'_>) -> Option<Step> {
    let desired = context.desired;
    desired.bootstrap.as_ref()?;
    if may_start_empty(context) && is_empty_destination(own_report(context)) {
        return None;
    }
    let (pod, claims) = (desired.pod(FIRST_MEMBER), desired.claims(FIRST_MEMBER).join(" "));
    let message = format!(
        "{pod} has an empty volume, but spec.bootstrap requests a restore. Delete this QuorateCluster, run \
         `kubectl delete pvc {claims}`, and create it again; or remove spec.bootstrap to start empty"
    );
    Some(Step::stall(StallReason::NotRestored, message))
}
