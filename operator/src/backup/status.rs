//! Plans the status writes of a `QuorateBackup`.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::crd::backup::{BackupPhase, QuorateBackupStatus};
use crate::crd::progress::Progress;
use crate::crd::whole_seconds;
use crate::observed::ObservedBackup;

use super::Act;

/// Prefix of the message while the pod cannot run. It is matched in stored statuses, so it must not change.
pub(super) const STUCK: &str = "its pod does not run: ";

/// The condition of a backup while its pod cannot run.
pub(super) const POD_BLOCKED: &str = "PodBlocked";

/// Longest message in a status.
const MESSAGE_CHARS_MAX: usize = 1_024;

/// Plans a status write, unless the status is unchanged.
pub(super) fn write_status(
    backup: &ObservedBackup,
    phase: BackupPhase,
    reason: &str,
    message: String,
    now: Timestamp,
    change: impl FnOnce(&mut QuorateBackupStatus),
) -> Option<(Act, String)> {
    let now = whole_seconds(now);
    let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
    let mut status =
        QuorateBackupStatus { phase, reason: reason.to_owned(), message: message.clone(), ..backup.status.clone() };
    change(&mut status);
    if phase.is_over() {
        status.finished_at.get_or_insert(now.clone());
    }
    let kind = if phase.is_over() { Some(phase.as_str()) } else { message.starts_with(STUCK).then_some(POD_BLOCKED) };
    let condition = kind.map(|kind| Condition {
        type_: kind.to_owned(),
        status: "True".to_owned(),
        reason: reason.to_owned(),
        message: message.clone(),
        observed_generation: None,
        last_transition_time: since(backup, kind).map_or(now.clone(), whole_seconds),
    });
    let progress = match phase {
        BackupPhase::Complete => Some(Progress::Ready),
        BackupPhase::Failed => Some(Progress::Stalled),
        // Retention is not a failure.
        BackupPhase::Deleted => None,
        _ => Some(Progress::Reconciling),
    };
    let standard = progress.map(|progress| progress.conditions(reason, &message, &backup.status.conditions, &now));
    status.conditions = condition.into_iter().chain(standard.into_iter().flatten()).collect();
    (status != backup.status).then(|| (Act::WriteStatus { backup: backup.key(), status: Box::new(status) }, message))
}

pub(super) fn since(backup: &ObservedBackup, condition: &str) -> Option<Timestamp> {
    backup.status.conditions.iter().find(|one| one.type_ == condition).map(|one| one.last_transition_time.0)
}
