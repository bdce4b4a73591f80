//! Continuous backup (`spec.backup.continuous`): decides when its pod runs, and reports the lag and the cause of a high
//! lag.
//!
//! Continuous backup starts after the first full backup, which fails if another cluster owns the destination.

pub use crate::compat::in_backup_continuous::*;

use jiff::SignedDuration;
use quorate_api::backup::FailureReason;
use serde_json::Value;

use crate::crd::QuorateClusterStatus;
use crate::crd::destination::DestinationSpec;
use crate::crd::status::ContinuousBackupStatus;
use crate::desired::Desired;
use crate::observed::{Failure, FollowReport, NORMAL_LAG, Observed};
use crate::reason::BackupReason;
use crate::render::{self, job};

use super::{Act, Backups, Cluster};

/// A higher lag is reported as a failure. Elections, rolling updates and a slow bucket cause less.
const BEHIND_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Plans the creation, update or deletion of the continuous backup Deployment.
pub(super) fn next(cluster: &Cluster<'_>, seen: &Backups) -> Option<(Act, String)> {
    let (desired, live) = (cluster.desired, seen.continuous.as_ref());
    let is_deleted = |live: &Value| !live["metadata"]["deletionTimestamp"].is_null();
    if live.is_some_and(|live| is_deleted(live) || !render::is_ours(desired, live)) {
        return None;
    }
    let Some(backup) = desired.backup.as_ref().filter(|backup| backup.continuous && !cluster.sleeps) else {
        let uid = live?["metadata"]["uid"].as_str()?.to_owned();
        let why = if cluster.sleeps {
            "the cluster is hibernated or being restored"
        } else {
            "spec.backup.continuous is not true"
        };
        let why = format!("stopping continuous backup: {why}");
        return Some((Act::StopShipping { name: job::continuous::name(desired), uid }, why));
    };
    let location = backup.destination.location();
    // After the destination or the key changes, the old settings stay in use until a full backup with the new ones
    // exists.
    let stored = seen.made.iter().filter(|one| one.is_of(desired) && one.is_stored_in(&location));
    // A running pod records new members itself, so it is not restarted for another archive.
    let archive =
        live.map_or_else(|| stored.clone().find_map(|one| one.status.archive.as_deref()), job::continuous::archive);
    let stored: Vec<Option<&DestinationSpec>> = stored.map(|one| one.spec.destination.as_ref()).collect();
    // A backup without `spec.destination` does not record which key it used.
    let mut known = stored.iter().flatten().peekable();
    if stored.is_empty() || (known.peek().is_some() && !known.any(|there| backup.destination.continues(there))) {
        return None;
    }
    let mut document = job::continuous::deployment(desired, &cluster.template, &backup.destination);
    if let Some(archive) = archive {
        job::set_archive(&mut document, archive);
    }
    let why = match live {
        None => format!("starting continuous backup to {location}"),
        Some(live) => {
            let path = render::holds(live, &document).err()?;
            format!("updating the Deployment for continuous backup to {location}: {path} differs")
        }
    };
    Some((Act::Ship { document: Box::new(document) }, why))
}

/// Whether the lag is normal.
pub fn keeps_up(observed: &Observed) -> bool {
    observed.continuous.as_ref().is_some_and(|seen| seen.behind <= NORMAL_LAG)
}

/// The failure to report if the lag is too high. Without a quorum there are no writes, and another condition reports
/// that.
pub fn problem(observed: &Observed) -> Option<Failure> {
    let seen = observed.continuous.as_ref().filter(|seen| seen.behind > BEHIND_MAX)?;
    observed.configuration.as_ref()?;
    let Failure { reason, message } = match &seen.report {
        Some(FollowReport { reason, message, .. }) if !reason.is_empty() => {
            Failure { reason: reason.clone(), message: message.clone() }
        }
        Some(FollowReport { behind_seconds: None, .. }) => {
            Failure::new(BackupReason::Behind, "its pod has not caught up since it started: see the pod's log")
        }
        Some(_) => Failure::new(
            BackupReason::Behind,
            "the cluster is written to faster than the changes can be stored, or the destination is slow",
        ),
        None => seen
            .trouble
            .clone()
            .unwrap_or_else(|| Failure::new(FailureReason::NoAnswer, "the continuous backup pod does not respond")),
    };
    let seconds = coarse(seen.behind.as_secs());
    Some(Failure { reason, message: format!("continuous backup lags by up to {seconds} s: {message}") })
}

/// Computes `status.continuousBackup`. `before` is its current value.
pub fn shown(observed: &Observed, before: Option<&ContinuousBackupStatus>) -> Option<ContinuousBackupStatus> {
    let seen = observed.continuous.as_ref()?;
    let is_usual = seen.behind <= NORMAL_LAG;
    let beyond_usual = |value: i64| if is_usual { 0 } else { coarse(value) };
    let reported = seen.report.as_ref().map(|report| beyond_usual(report.behind_revisions));
    // A busy pod occasionally misses a query. Keep the previous value while the lag is normal.
    let known = || before.and_then(|before| before.behind_revisions).filter(|revisions| is_usual && *revisions == 0);
    Some(ContinuousBackupStatus {
        behind_seconds: beyond_usual(seen.behind.as_secs()),
        behind_revisions: reported.or_else(known),
    })
}

/// The lag of a cluster that was hibernated while continuous backup was failing. It lasts until the cluster resumes.
pub(crate) fn hibernated_lag(
    desired: &Desired,
    previous: Option<&QuorateClusterStatus>,
) -> Option<ContinuousBackupStatus> {
    desired.backup.as_ref().filter(|backup| desired.hibernated && backup.continuous && !backup.before_hibernation)?;
    previous?.continuous_backup.clone().filter(|lag| lag.behind_seconds > BEHIND_MAX.as_secs())
}

/// Rounds up to a power of two, because every change of the status costs a write.
fn coarse(value: i64) -> i64 {
    if value <= 0 { 0 } else { i64::try_from(value.unsigned_abs().next_power_of_two()).unwrap_or(i64::MAX) }
}

#[cfg(test)]
mod tests;
