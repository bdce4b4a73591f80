//! In-memory state of continuous backup between reconciles: the time up to which all changes are stored, and why
//! Kubernetes rejects its Deployment.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use jiff::{SignedDuration, Timestamp};

use crate::crd::status::ContinuousBackupStatus;
use crate::desired::Desired;
use crate::observed::{Failure, Observed};

/// By namespace and name of the cluster. A cluster without an entry has not been reconciled by this process.
#[derive(Default)]
pub(super) struct BackupLag(Mutex<HashMap<String, Memory>>);

#[derive(Default)]
struct Memory {
    /// All changes before this time were reported as stored.
    until: Option<Timestamp>,
    rejection: Option<Failure>,
}

impl BackupLag {
    /// Sets or clears the reason for which Kubernetes rejects the Deployment.
    pub(super) fn note(&self, cluster: &str, rejection: Option<Failure>) {
        let mut all = self.all();
        match rejection {
            Some(_) => all.entry(cluster.to_owned()).or_default().rejection = rejection,
            None => drop(all.get_mut(cluster).and_then(|memory| memory.rejection.take())),
        }
    }

    /// Adds the in-memory state to an observation. `shown` is the current `status.continuousBackup`.
    pub(super) fn complete(
        &self,
        desired: &Desired,
        observed: &mut Observed,
        shown: Option<&ContinuousBackupStatus>,
        now: Timestamp,
    ) {
        let (mut all, cluster) = (self.all(), desired.owner_name());
        let ago = |seconds| now.saturating_sub(SignedDuration::from_secs(seconds)).unwrap_or(now);
        // The lag that the previous process reported. It was rounded up to a power of two, so half of it is a lower
        // bound.
        let before = shown.filter(|_| !all.contains_key(&cluster)).map(|shown| ago(shown.behind_seconds / 2));
        if !desired.ships_changes() {
            all.insert(cluster, Memory::default());
            observed.continuous = None;
            return;
        }
        let rejected = all.get(&cluster).and_then(|memory| memory.rejection.clone());
        if rejected.is_some() {
            observed.continuous.get_or_insert_default().trouble = rejected;
        }
        let Some(seen) = &mut observed.continuous else {
            all.insert(cluster, Memory::default());
            return;
        };
        let memory = all.entry(cluster).or_default();
        let reported = seen.report.as_ref().and_then(|report| report.behind_seconds).map(ago);
        // If the operator cannot reach the pod, rely on the kubelet's readiness probe.
        let until = reported.or_else(|| seen.is_ready.then_some(now)).or(memory.until).or(before).unwrap_or(now);
        memory.until = Some(until);
        seen.behind = now.duration_since(until);
    }

    /// Drops the state of a deleted cluster.
    pub(super) fn forget(&self, cluster: &str) {
        self.all().remove(cluster);
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Memory>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::backup;
    use crate::backup::fixture::{asks, complete, time};
    use crate::observed::{FollowReport, ObservedContinuousBackup};
    use crate::plan::fixture;

    #[test]
    fn new_operator_resumes_from_the_lag_in_the_status() {
        let desired = Desired { backup: Some(asks("0 0 * * *")), ..fixture::desired(3) };
        let now = time(2) + SignedDuration::from_hours(1);
        let behind = |shipping: &BackupLag, shown: Option<i64>, seen: Option<ObservedContinuousBackup>| {
            let mut observed =
                Observed { continuous: seen, backups: vec![complete("good", 2)], ..fixture::running(&desired, 3) };
            let shown = shown.map(|behind_seconds| ContinuousBackupStatus { behind_seconds, behind_revisions: None });
            shipping.complete(&desired, &mut observed, shown.as_ref(), now);
            let reported = backup::health(&desired, &observed, now).unwrap();
            (observed.continuous.map(|seen| seen.behind.as_secs()), reported.is_good)
        };
        let (reason, message) = ("PlaceFull".to_owned(), "no room is left".to_owned());
        let report =
            Some(FollowReport { behind_revisions: 32, behind_seconds: None, reason, message, ..Default::default() });
        let full = || Some(ObservedContinuousBackup { report: report.clone(), ..ObservedContinuousBackup::default() });
        assert_eq!(behind(&BackupLag::default(), Some(4_096), full()), (Some(2_048), false));
        let ready = Some(ObservedContinuousBackup { is_ready: true, ..ObservedContinuousBackup::default() });
        assert_eq!(behind(&BackupLag::default(), Some(4_096), ready), (Some(0), true));
        let silent = || Some(ObservedContinuousBackup::default());
        for (shown, seconds) in [(None, 0), (Some(0), 0), (Some(64), 32)] {
            let reported = behind(&BackupLag::default(), shown, silent());
            assert_eq!(reported, (Some(seconds), true), "its pod is restarted, too");
        }
        let begins = BackupLag::default();
        assert_eq!(behind(&begins, None, None), (None, true));
        assert_eq!(behind(&begins, Some(4_096), silent()), (Some(0), true), "this process knows better");
    }

    #[test]
    fn lag_grows_while_the_pod_does_not_report_it() {
        let shipping = BackupLag::default();
        let mut desired = Desired { backup: Some(asks("0 0 * * *")), ..fixture::desired(3) };
        let behind_of = |desired: &Desired, second: i64, seen: Option<ObservedContinuousBackup>| {
            let mut observed = Observed { continuous: seen, ..fixture::nothing() };
            shipping.complete(desired, &mut observed, None, Timestamp::from_second(second).unwrap());
            observed.continuous.map(|seen| seen.behind.as_secs())
        };
        let behind = |second, seen| behind_of(&desired, second, seen);
        let reported = |seconds| {
            let (reason, message) = (String::new(), String::new());
            let report =
                FollowReport { behind_revisions: 0, behind_seconds: seconds, reason, message, ..Default::default() };
            Some(ObservedContinuousBackup { report: Some(report), ..ObservedContinuousBackup::default() })
        };
        let silent = || Some(ObservedContinuousBackup::default());
        assert_eq!(behind(1_000, silent()), Some(0), "nothing is known yet");
        assert_eq!(behind(1_100, silent()), Some(100));
        assert_eq!(behind(1_200, reported(Some(3))), Some(3));
        assert_eq!(behind(1_260, silent()), Some(63));
        assert_eq!(behind(1_270, reported(None)), Some(73), "it was started again, and has not caught up");
        let reached_by_its_kubelet =
            Some(ObservedContinuousBackup { is_ready: true, ..ObservedContinuousBackup::default() });
        assert_eq!(behind(1_300, reached_by_its_kubelet), Some(0));
        assert_eq!((behind(1_400, None), behind(1_500, silent())), (None, Some(0)), "it has restarted");
        let rejection = Failure { reason: "Refused".to_owned(), message: "it is forbidden".to_owned() };
        shipping.note("team/main", Some(rejection));
        assert_eq!((behind(1_600, None), behind(1_700, None)), (Some(100), Some(200)));
        shipping.note("team/main", None);
        assert_eq!(behind(1_800, None), None);
        shipping.note("team/main", Some(Failure { reason: "Refused".to_owned(), message: String::new() }));
        desired.hibernated = true;
        assert_eq!(behind_of(&desired, 1_900, silent()), None, "nothing is written");
        desired.hibernated = false;
        assert_eq!(behind_of(&desired, 2_000, None), None, "it is tried again");
    }
}
