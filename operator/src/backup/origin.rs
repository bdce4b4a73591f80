//! The spec of a `QuorateBackup` is immutable. One that the operator created follows its origin instead: `spec.backup` of the cluster, or its
//! `QuorateBackupSchedule`.

use crate::crd::backup::{BackupPhase, OF_CLUSTER, OF_HIBERNATION, OF_UPDATE};
use crate::desired::Desired;
use crate::observed::ObservedBackup;

use super::{Act, Backups};

/// The backup with the destination and the verification settings that apply now.
pub(super) fn current(desired: &Desired, seen: &Backups, backup: &ObservedBackup) -> ObservedBackup {
    let (origin, of_cluster) = (backup.spec.schedule.as_deref(), desired.backup.as_ref());
    let schedule = seen.schedules.iter().find(|one| Some(one.name.as_str()) == origin).map(|one| &one.spec);
    let mut current = backup.clone();
    let spec = &mut current.spec;
    if let Some(schedule) = schedule {
        spec.destination.clone_from(&schedule.destination);
    } else if let (Some(OF_CLUSTER | OF_UPDATE | OF_HIBERNATION), Some(of_cluster)) = (origin, of_cluster) {
        spec.destination = Some(of_cluster.destination.clone());
    }
    let inherited = schedule.and_then(|one| one.verification.as_ref()).or_else(|| of_cluster?.verification.as_ref());
    spec.verification = spec.verification.take().or_else(|| inherited.cloned());
    current
}

/// Deletes a failed backup that blocks an update or a hibernation once the destination was edited. The planner then creates another.
pub(super) fn retry(desired: &Desired, seen: &Backups) -> Option<(Act, String)> {
    let destination = &desired.backup.as_ref()?.destination;
    let outdated = seen.made.iter().find(|one| {
        matches!(one.spec.schedule.as_deref(), Some(OF_UPDATE | OF_HIBERNATION))
            && one.status.phase == BackupPhase::Failed
            && one.spec.destination.as_ref() != Some(destination)
    })?;
    Some((
        Act::DeleteBackup { backup: outdated.key() },
        "it failed, and spec.backup.destination has changed since".to_owned(),
    ))
}
