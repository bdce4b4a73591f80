//! `spec.backup.continuous`: when the pod runs that ships every change between two backups, how far the place is behind, and what is wrong when
//! that is too far.
//!
//! It begins after the first backup, which is refused where another cluster has its own.

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::Value;

use crate::crd::QuorateClusterStatus;
use crate::crd::destination::DestinationSpec;
use crate::crd::status::ContinuousBackupStatus;
use crate::desired::Desired;
use crate::observed::Observed;
use crate::render::{self, job};

use super::Inventory;
use super::report::Failure;
use super::{Act, Backups, Cluster};

/// So much is missing at any time: changes are collected before they are written.
const USUAL: SignedDuration = SignedDuration::from_secs(10);
/// When more is missing a person has to know. Elections, updates and a slow bucket take less.
const BEHIND_MAX: SignedDuration = SignedDuration::from_secs(60);

/// What was seen of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContinuousSeen {
    /// Where its pod can be asked how far it is.
    pub address: Option<String>,
    /// Whether Kubernetes has asked it, and that is near enough.
    pub is_ready: bool,
    /// The destination that the pod writes to.
    pub destination: Option<String>,
    /// When the pod was last queried.
    pub asked_at: Timestamp,
    /// What it answered; `None`: nothing.
    pub report: Option<Shipped>,
    /// Why no pod runs, as far as anything says so.
    pub trouble: Option<Failure>,
    /// How old the oldest change may be that is not in the place. The controller remembers that while nobody answers.
    pub behind: SignedDuration,
}

/// What `quoratectl backup follow` tells at its status address.
#[derive(Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Shipped {
    pub behind_revisions: i64,
    /// `None` until it has caught up for the first time.
    pub behind_seconds: Option<i64>,
    /// Why it does not go on; empty while it does.
    #[serde(default)]
    pub reason: String,
    #[serde(default)]
    pub message: String,
    /// `None` until it has listed the destination, and from earlier releases.
    pub inventory: Option<Inventory>,
}

/// Creates, changes or deletes its Deployment.
pub(super) fn next(cluster: &Cluster<'_>, seen: &Backups) -> Option<(Act, String)> {
    let (desired, live) = (cluster.desired, seen.continuous.as_ref());
    let is_deleted = |live: &Value| !live["metadata"]["deletionTimestamp"].is_null();
    if live.is_some_and(|live| is_deleted(live) || !render::is_ours(desired, live)) {
        return None;
    }
    let Some(backup) = desired.backup.as_ref().filter(|backup| backup.continuous && !cluster.sleeps) else {
        let uid = live?["metadata"]["uid"].as_str()?.to_owned();
        let why = if cluster.sleeps { "the cluster is hibernated" } else { "spec.backup.continuous is not true" };
        let why = format!("changes are not sent to the backups any more: {why}");
        return Some((Act::StopShipping { name: job::continuous::name(desired), uid }, why));
    };
    let place = backup.destination.place();
    // After a change of the place or the key the log goes on as before until there is a backup with the new one.
    let stored = seen.made.iter().filter(|one| one.is_of(desired) && one.is_stored_in(&place));
    let stored: Vec<Option<&DestinationSpec>> = stored.map(|one| one.spec.destination.as_ref()).collect();
    // One without a destination of its own does not say with which key it was made.
    let mut known = stored.iter().flatten().peekable();
    if stored.is_empty() || (known.peek().is_some() && !known.any(|there| backup.destination.continues(there))) {
        return None;
    }
    let document = job::continuous::deployment(desired, &cluster.template, &backup.destination);
    let why = match live {
        None => format!("every change is sent to {place} from now on"),
        Some(live) => {
            let path = render::holds(live, &document).err()?;
            format!("the Deployment that sends every change to {place} is made as it shall be: {path} differs")
        }
    };
    Some((Act::Ship { document: Box::new(document) }, why))
}

/// Whether no more is missing than at any time.
pub fn keeps_up(observed: &Observed) -> bool {
    observed.continuous.as_ref().is_some_and(|seen| seen.behind <= USUAL)
}

/// What is wrong if too much is missing. Without a quorum nothing is written, and that is said elsewhere.
pub fn trouble(observed: &Observed) -> Option<Failure> {
    let seen = observed.continuous.as_ref().filter(|seen| seen.behind > BEHIND_MAX)?;
    observed.configuration.as_ref()?;
    let failure = |reason: &str, message: &str| Failure { reason: reason.to_owned(), message: message.to_owned() };
    let Failure { reason, message } = match &seen.report {
        Some(Shipped { reason, message, .. }) if !reason.is_empty() => failure(reason, message),
        Some(_) => failure("Behind", "they are written faster than they can be stored, or the place is slow"),
        None => seen.trouble.clone().unwrap_or_else(|| failure("NoAnswer", "the pod that sends them does not answer")),
    };
    let seconds = coarse(seen.behind.as_secs());
    Some(Failure { reason, message: format!("the changes of up to the last {seconds} s are not stored: {message}") })
}

/// What the status shows of it; `before` is what it shows.
pub fn shown(observed: &Observed, before: Option<&ContinuousBackupStatus>) -> Option<ContinuousBackupStatus> {
    let seen = observed.continuous.as_ref()?;
    let is_usual = seen.behind <= USUAL;
    let beyond_usual = |value: i64| if is_usual { 0 } else { coarse(value) };
    let reported = seen.report.as_ref().map(|report| beyond_usual(report.behind_revisions));
    // A pod that is busy misses a question now and then. That says nothing new until more may be missing.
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

/// In powers of two: each change of the status is a write of it.
fn coarse(value: i64) -> i64 {
    if value <= 0 { 0 } else { i64::try_from(value.unsigned_abs().next_power_of_two()).unwrap_or(i64::MAX) }
}

#[cfg(test)]
mod tests;
