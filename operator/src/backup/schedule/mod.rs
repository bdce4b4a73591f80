//! Runs a cluster's schedules: `spec.backup` and each `QuorateBackupSchedule`. Creates a `QuorateBackup` when one is
//! due, and reports the next run or an overdue one in the schedule's status. A backup starts only after the schedule's
//! previous one has finished.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::crd::backup::{BackupPhase, OF_CLUSTER, QuorateBackupSpec};
use crate::crd::schedule::{QuorateBackupScheduleSpec, QuorateBackupScheduleStatus};
use crate::crd::whole_seconds;
use crate::desired::{Desired, InvalidTimes, Times};
use crate::observed::{ObjectKey, ObservedBackup, ObservedSchedule};
use crate::reason::BackupReason;

use super::due::{due, last, overdue};
use super::{Act, Backups, Cluster, run};

/// Initial backoff after the first backup to a destination fails. It doubles with each further failed backup that still
/// exists.
const RETRY_PAUSE: SignedDuration = SignedDuration::from_mins(10);

/// A schedule and the backups that it created.
struct Schedule<'a> {
    /// The `spec.schedule` of its backups.
    key: &'a str,
    /// The name prefix of its backups.
    prefix: &'a str,
    times: Result<Times, InvalidTimes>,
    spec: QuorateBackupScheduleSpec,
    /// The scheduled time of the most recently started backup.
    last: Option<Timestamp>,
    /// The unfinished backup.
    open: Option<&'a ObservedBackup>,
    /// The most recently finished backup.
    ended: Option<&'a ObservedBackup>,
    /// When to retry a failed backup ahead of the schedule, because there is no successful one yet.
    retry_at: Option<Timestamp>,
    /// Whether the spec requests hibernation. The data does not change during it, and a missed run is caught up
    /// afterwards.
    is_hibernated: bool,
    object: Option<&'a ObservedSchedule>,
}

/// Creates the next backup that is due, or writes the next status.
pub(super) fn next(cluster: &Cluster<'_>, seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    let schedules = || schedules(cluster.desired, seen, now);
    schedules()
        .find_map(|schedule| schedule.ask(now))
        .or_else(|| schedules().find_map(|schedule| schedule.update_status(now)))
}

/// Reports in a schedule's status that its cluster does not exist.
pub(super) fn without_cluster(seen: &Backups, now: Timestamp) -> Option<(Act, String)> {
    seen.schedules.iter().find_map(|object| {
        let message = format!(
            "there is no QuorateCluster {} in this namespace: backups start when it is created",
            object.spec.cluster
        );
        let last = object.status.last_run_at.as_ref().map(|at| at.0);
        write(object, (false, BackupReason::NoSuchCluster, message), last, None, now)
    })
}

/// When the next backup of any schedule is due.
pub(super) fn wakes(cluster: &Cluster<'_>, seen: &Backups, now: Timestamp) -> Option<Timestamp> {
    schedules(cluster.desired, seen, now).filter_map(|schedule| schedule.next_run(now)).min()
}

/// Why the next backup of `spec.backup` is overdue, if it is.
pub(super) fn late(desired: &Desired, made: &[ObservedBackup], now: Timestamp) -> Option<String> {
    of_cluster(desired, made, now)?.late(now)
}

/// Why the schedule in `spec.backup` is invalid, if it is.
pub(super) fn problem(desired: &Desired) -> Option<String> {
    let backup = desired.backup.as_ref()?;
    let error = Times::parse(backup.schedule.as_ref()?, &backup.time_zone).err()?;
    Some(format!("no backups are scheduled: spec.backup.{error}"))
}

fn schedules<'a>(desired: &'a Desired, seen: &'a Backups, now: Timestamp) -> impl Iterator<Item = Schedule<'a>> {
    let objects = seen.schedules.iter().map(move |object| {
        let schedule = Schedule::new(&object.name, &object.name, object.spec.clone(), (desired, &seen.made), now);
        // Its backups may have been deleted.
        let recorded = object.status.last_run_at.as_ref().map(|at| at.0);
        Schedule { last: last(schedule.last.into_iter().chain(recorded), now), object: Some(object), ..schedule }
    });
    of_cluster(desired, &seen.made, now).into_iter().chain(objects)
}

fn of_cluster<'a>(desired: &'a Desired, made: &'a [ObservedBackup], now: Timestamp) -> Option<Schedule<'a>> {
    let backup = desired.backup.as_ref()?;
    let spec = QuorateBackupScheduleSpec {
        cluster: desired.name.clone(),
        schedule: backup.schedule.clone()?,
        time_zone: backup.time_zone.clone(),
        suspend: false,
        verification: None,
        destination: Some(backup.destination.clone()),
        retention: backup.retention.clone(),
        etcd_snapshot: backup.etcd_snapshot,
    };
    Some(Schedule::new(OF_CLUSTER, &desired.name, spec, (desired, made), now))
}

impl<'a> Schedule<'a> {
    fn new(
        key: &'a str,
        prefix: &'a str,
        spec: QuorateBackupScheduleSpec,
        (desired, made): (&Desired, &'a [ObservedBackup]),
        now: Timestamp,
    ) -> Self {
        let is_own = |backup: &ObservedBackup| backup.spec.schedule.as_deref() == Some(key) && backup.is_of(desired);
        let own: Vec<&ObservedBackup> = made.iter().filter(|backup| is_own(backup)).collect();
        // Backups to another destination or with another key do not count, so the first backup after such a change
        // starts immediately.
        let is_here = |backup: &&&ObservedBackup| match (&spec.destination, &backup.spec.destination) {
            (Some(here), Some(there)) => here.continues(there),
            (_, there) => there.is_none(),
        };
        let here: Vec<&ObservedBackup> = own.iter().copied().filter(|backup| is_here(&backup)).collect();
        let begun = here.iter().filter_map(|backup| Some(backup.spec.scheduled_at.as_ref()?.0));
        let last = last(begun, now);
        let failed = || here.iter().filter(|backup| backup.status.phase == BackupPhase::Failed);
        let pause = |last: Timestamp| {
            let doublings = u32::try_from(failed().count()).unwrap_or(u32::MAX).saturating_sub(1).min(4);
            last.saturating_add(RETRY_PAUSE * 2_i32.pow(doublings)).ok()
        };
        let has_failed = failed().count() == here.len();
        let retry_at = failed().filter_map(|backup| backup.finished_at()).max().filter(|_| has_failed).and_then(pause);
        Self {
            key,
            prefix,
            times: Times::parse(&spec.schedule, &spec.time_zone),
            spec,
            last,
            open: own.iter().copied().find(|backup| !backup.status.phase.is_over()),
            ended: own
                .iter()
                .copied()
                .filter(|backup| backup.status.phase.is_over())
                .max_by_key(|one| one.finished_at()),
            retry_at,
            is_hibernated: desired.hibernated,
            object: None,
        }
    }

    /// The run times, unless the schedule is invalid or suspended, or the cluster is hibernated.
    fn times(&self) -> Option<&Times> {
        self.times.as_ref().ok().filter(|_| !self.spec.suspend && !self.is_hibernated)
    }

    /// Whether its last backup has disappeared, or failed with a destination that was edited since.
    fn is_last_run_void(&self) -> bool {
        let last = self.ended.filter(|ended| ended.spec.scheduled_at.as_ref().map(|at| at.0) == self.last);
        last.is_some_and(|last| {
            let is_edited = last.spec.destination != self.spec.destination
                || last.status.reason == BackupReason::DestinationChanged;
            last.is_missing() || last.status.phase == BackupPhase::Failed && is_edited
        })
    }

    fn ask(&self, now: Timestamp) -> Option<(Act, String)> {
        let times = self.times().filter(|_| self.open.is_none())?;
        let is_retried = self.retry_at.is_some_and(|at| at <= now) || self.is_last_run_void();
        let at = due(times, self.last, now).or(is_retried.then_some(now))?;
        let QuorateBackupScheduleSpec { cluster, destination, retention, etcd_snapshot, .. } = self.spec.clone();
        let spec = QuorateBackupSpec {
            cluster,
            destination,
            retention,
            etcd_snapshot,
            verification: None,
            schedule: Some(self.key.to_owned()),
            scheduled_at: Some(whole_seconds(at)),
        };
        // A schedule may have the same name as any cluster. Adding seconds keeps the names of their backups distinct.
        let format = if self.object.is_some() { "%Y%m%d%H%M%S" } else { "%Y%m%d%H%M" };
        let name = format!("{}-{}", self.prefix, at.strftime(format));
        Some((Act::Ask { name, spec: Box::new(spec) }, format!("due since {}", whole_seconds(at).0)))
    }

    /// When the next backup is due.
    fn next_run(&self, now: Timestamp) -> Option<Timestamp> {
        let next = self.times()?.next(now);
        self.retry_at.filter(|at| *at > now).into_iter().chain(next).min()
    }

    /// Why the next backup is overdue, if it is.
    fn late(&self, now: Timestamp) -> Option<String> {
        let (times, open) = (self.times()?, self.open?);
        let since = overdue(times, self.last, now)?;
        Some(format!("the backup scheduled for {since} is waiting for {} to finish{}", open.name, run::stuck(open)))
    }

    /// The last backup, if it failed. The object of a later successful one may already have been deleted by another
    /// schedule's retention.
    fn failed(&self) -> Option<&ObservedBackup> {
        let failed = self.ended.filter(|ended| ended.status.phase == BackupPhase::Failed)?;
        let is_last = failed.spec.scheduled_at.as_ref().map(|at| at.0) == self.last;
        (is_last || self.open.is_some()).then_some(failed)
    }

    /// Plans a write of the schedule's status, unless it is unchanged.
    fn update_status(&self, now: Timestamp) -> Option<(Act, String)> {
        write(self.object?, self.readiness(now), self.last, self.next_run(now), now)
    }

    /// The status, reason and message of the Ready condition.
    fn readiness(&self, now: Timestamp) -> (bool, BackupReason, String) {
        if let Err(error) = &self.times {
            return (false, BackupReason::InvalidSchedule, format!("no backups are scheduled: spec.{error}"));
        }
        if self.spec.suspend {
            return (true, BackupReason::Suspended, "no backups are taken while spec.suspend is true".to_owned());
        }
        if self.is_hibernated {
            return (true, BackupReason::Hibernated, "no backups are taken while the cluster is hibernated".to_owned());
        }
        if let Some(failed) = self.failed() {
            return (false, BackupReason::BackupFailed, format!("{} failed: {}", failed.name, failed.status.message));
        }
        match self.late(now) {
            Some(why) => (false, BackupReason::RunLate, why),
            None => (true, BackupReason::Scheduled, "backups are taken on schedule".to_owned()),
        }
    }
}

/// Plans a write of a schedule's status, unless it is unchanged: the Ready condition and the times of the last and next
/// run.
fn write(
    object: &ObservedSchedule,
    (is_ready, reason, message): (bool, BackupReason, String),
    last: Option<Timestamp>,
    next: Option<Timestamp>,
    now: Timestamp,
) -> Option<(Act, String)> {
    let status = if is_ready { "True" } else { "False" };
    let before = object.status.conditions.iter().find(|one| one.type_ == "Ready" && one.status == status);
    let condition = Condition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message: message.clone(),
        observed_generation: object.generation,
        last_transition_time: before.map_or(whole_seconds(now), |before| before.last_transition_time.clone()),
    };
    let status = QuorateBackupScheduleStatus {
        observed_generation: object.generation,
        last_run_at: last.map(whole_seconds),
        next_run_at: next.map(whole_seconds),
        conditions: vec![condition],
    };
    let ObservedSchedule { name, uid, resource_version, .. } = object;
    let schedule = ObjectKey { name: name.clone(), uid: uid.clone(), resource_version: resource_version.clone() };
    (status != object.status).then(|| (Act::WriteScheduleStatus { schedule, status: Box::new(status) }, message))
}

#[cfg(test)]
mod tests;
