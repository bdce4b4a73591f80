//! Handles the deletion of a `QuorateCluster`. This needs no quorum and only deletes objects; garbage collection
//! removes the owned ones.
//!
//! With continuous backup, the members run until the writes before the deletion are stored, and the backup pod runs until the members have
//! exited. Both waits are bounded.

use jiff::SignedDuration;

use crate::crd::VolumePolicy;
use crate::desired::claim::Claim;
use crate::observed::{Observed, ObservedRecord, ObservedVolume};
use crate::reason::WaitReason;
use crate::record::{Disk, Operation, Record};

use super::{Action, Context, Step};

/// How long after the request the members keep running for continuous backup. A longer lag counts as a failure of the backups.
const SHIPPING_MAX: SignedDuration = SignedDuration::from_secs(60);
/// The bound of both waits together. Members exit within 20 s.
const DELAY_MAX: SignedDuration = SignedDuration::from_secs(90);
/// The deletion timestamp and the reported lag are both truncated to seconds.
const TRUNCATED_SECONDS: i64 = 2;
/// The event with this text is a warning.
pub(crate) const DELETED_WITH_LAG: &str =
    "the QuorateCluster is deleted; continuous backup has not confirmed the last writes, so a restore may lack them";

pub(super) fn next(context: Context<'_>) -> Step {
    let Context { desired, observed, .. } = context;
    if !observed.finalizer {
        return Step::Gone;
    }
    if let Some(set) = observed.statefulset.as_ref().filter(|set| set.ours && !set.deleting) {
        let why = match is_shipped(context) {
            Some(false) if is_within(context, SHIPPING_MAX) && !context.facts.healthy.is_empty() => {
                return await_backup();
            }
            Some(false) => DELETED_WITH_LAG,
            Some(true) | None => "the QuorateCluster is deleted",
        };
        return Step::act(Action::DeleteStatefulSet { uid: set.uid.clone() }, why);
    }
    let report = observed.continuous.as_ref().and_then(|pod| pod.report.as_ref());
    let is_shipping = !observed.pods.is_empty() || report.is_some_and(|report| report.behind_revisions > 0);
    if observed.continuous.is_some() && is_shipping && is_within(context, DELAY_MAX) {
        return await_backup();
    }
    let record = observed.record.record();
    // If the record is foreign or unreadable, the volumes may belong to another cluster.
    let foreign = match &observed.record {
        ObservedRecord::Unusable { .. } => true,
        ObservedRecord::Absent => false,
        ObservedRecord::Present { record, .. } => record.owner_uid != desired.uid,
    };
    if foreign {
        return Step::act(Action::RemoveFinalizer, "the volumes belong to another cluster and are retained");
    }
    if desired.storage.when_deleted == VolumePolicy::Retain && record.is_some() {
        return Step::act(Action::RemoveFinalizer, "the volumes, the record and the CAs are retained");
    }
    let volume = (desired.storage.when_deleted == VolumePolicy::Delete).then(|| delete_volume(observed, record));
    if let Some(step) = volume.flatten().or_else(|| delete_empty(observed, record)) {
        return step;
    }
    if let ObservedRecord::Present { resource_version, .. } = &observed.record {
        let action = Action::DeleteRecord { resource_version: resource_version.clone() };
        return Step::act(action, "the volumes are deleted");
    }
    if record.is_none() && observed.claims().any(|(.., volume)| volume.marked.is_some() && !volume.deleting) {
        return Step::act(Action::RemoveFinalizer, "the record is lost, so the volumes and the CAs are retained");
    }
    if let Some(authority) =
        observed.authorities.iter().find(|authority| authority.owner_uid.as_deref() == Some(desired.uid.as_str()))
    {
        let action = Action::DeleteAuthority { name: authority.name.clone(), uid: authority.uid.clone() };
        return Step::act(action, "no volume needs this CA any more");
    }
    Step::act(Action::RemoveFinalizer, "cleanup is complete")
}

/// Whether all writes from before the deletion are in the destination; `None` without continuous backup.
fn is_shipped(context: Context<'_>) -> Option<bool> {
    let pod = context.observed.continuous.as_ref()?;
    let elapsed = pod.asked_at.duration_since(context.desired.deleted_at?).as_secs();
    let lag = pod.report.as_ref().and_then(|report| report.behind_seconds);
    Some(lag.is_some_and(|lag| lag <= elapsed - TRUNCATED_SECONDS))
}

fn is_within(context: Context<'_>, limit: SignedDuration) -> bool {
    context.desired.deleted_at.is_some_and(|at| context.now.duration_since(at) < limit)
}

fn await_backup() -> Step {
    let seconds = DELAY_MAX.as_secs();
    Step::wait(
        WaitReason::AwaitBackup,
        format!("the deletion waits up to {seconds} s for continuous backup to store the last writes"),
    )
}

/// Deletes the next PVC that belongs to this cluster by its annotations or the record, or that has no annotations and
/// so never held a member.
fn delete_volume(observed: &Observed, record: Option<&Record>) -> Option<Step> {
    // After a recovery, PVCs may still be annotated with the previous cluster id.
    let ours = |volume: &ObservedVolume| match (record, &volume.marked) {
        (Some(record), _) if recorded(record).any(|uid| uid == volume.uid) => true,
        (Some(record), Some(mark)) => mark.cluster_id == record.cluster_id,
        (None, Some(mark)) => observed.status_cluster_id == Some(mark.cluster_id),
        (_, None) => true,
    };
    let found = observed.claims().find(|(_, _, volume)| !volume.deleting && ours(volume))?;
    Some(delete_claim(found, "storage.retention.whenDeleted is Delete"))
}

/// Deletes the unprovisioned PVCs of a cluster that was never bootstrapped. If their requests cannot be met, they would
/// block the next cluster of this name.
fn delete_empty(observed: &Observed, record: Option<&Record>) -> Option<Step> {
    let mut claims = observed.claims().filter(|(.., volume)| record.is_none() && volume.is_empty() && !volume.deleting);
    Some(delete_claim(claims.next()?, "the PVC was never provisioned"))
}

pub(super) fn delete_claim((claim, ordinal, volume): (Claim, u32, &ObservedVolume), why: &str) -> Step {
    let (uid, resource_version) = (volume.uid.clone(), volume.resource_version.clone());
    Step::act(Action::DeleteVolume { claim, ordinal, uid, resource_version }, why)
}

fn recorded(record: &Record) -> impl Iterator<Item = &str> {
    let operation = record.operation.iter().chain(&record.postponed).filter_map(Operation::disk);
    record
        .members
        .iter()
        .map(|member| &member.disk)
        .chain(operation)
        .chain([&record.founder])
        .flat_map(Disk::claims)
        .map(|(_, uid)| uid)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{FollowReport, ObservedContinuousBackup};
    use crate::plan::{fixture, plan};

    #[test]
    fn volume_of_a_pod_that_never_joined_is_deleted_too() {
        let mut desired = Desired { deleting: true, ..fixture::desired(3) };
        desired.storage.when_deleted = VolumePolicy::Delete;
        let mut observed = Observed { statefulset: None, ..fixture::running(&desired, 1) };
        observed.volumes = [(1, ObservedVolume { marked: None, ..fixture::volume(1) })].into();
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Act { action: Action::DeleteVolume { ordinal: 1, .. }, .. }), "{step:?}");
    }

    #[test]
    fn unprovisioned_pvc_of_a_cluster_that_never_bootstrapped_is_deleted_despite_retention() {
        let desired = Desired { deleting: true, ..fixture::desired(1) };
        assert_eq!(desired.storage.when_deleted, VolumePolicy::Retain);
        let running = fixture::running(&desired, 1);
        let mut observed = Observed { statefulset: None, record: ObservedRecord::Absent, ..running };
        observed.volumes = [(0, ObservedVolume { marked: None, capacity: None, ..fixture::volume(0) })].into();
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Act { action: Action::DeleteVolume { ordinal: 0, .. }, .. }), "{step:?}");
        observed.volumes = [(0, ObservedVolume { marked: None, ..fixture::volume(0) })].into();
        let step = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(
            !matches!(step, Step::Act { action: Action::DeleteVolume { .. }, .. }),
            "it may hold something: {step:?}"
        );
    }

    #[test]
    fn deletion_waits_a_bounded_time_for_the_last_writes() {
        let desired = Desired { deleting: true, deleted_at: Some(Timestamp::UNIX_EPOCH), ..fixture::desired(3) };
        let waits = |observed: &Observed, second, behind_seconds, behind_revisions| {
            let asked_at = Timestamp::from_second(second).unwrap();
            let report = Some(FollowReport { behind_seconds, behind_revisions, ..FollowReport::default() });
            let continuous = Some(ObservedContinuousBackup { asked_at, report, ..ObservedContinuousBackup::default() });
            matches!(plan(&desired, &Observed { continuous, ..observed.clone() }, asked_at, 7).step, Step::Wait { .. })
        };
        let mut observed = fixture::running(&desired, 3);
        assert!(waits(&observed, 1, Some(0), 0) && waits(&observed, 9, Some(9), 5) && waits(&observed, 59, None, 5));
        assert!(!waits(&observed, 9, Some(4), 5), "clients that keep writing do not delay it");
        assert!(!waits(&observed, 60, None, 5));
        observed.statefulset = None;
        assert!(waits(&observed, 10, Some(0), 0), "terminating members still accept writes");
        observed.pods.clear();
        assert!(waits(&observed, 89, None, 5) && !waits(&observed, 90, None, 5) && !waits(&observed, 12, Some(2), 0));
    }
}
