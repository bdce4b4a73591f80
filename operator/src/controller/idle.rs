//! Reduces the API server load of idle clusters. A cluster is idle ("at rest") if it is steady, paused, hibernated, or
//! waiting for an external event or an administrator. The operator then polls only its members.
//!
//! It reads all objects again when a watch reports a change or fails, when the members report something new, and
//! periodically at a growing interval. After a few minutes, most periodic reads cover only what is not watched (the
//! record and the Secrets), followed by a full read if these have changed. Actions are never planned on cached reads.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use tokio::time::Instant;

use crate::crd::{QuorateCluster, QuorateClusterStatus};
use crate::desired::Desired;
use crate::plan::{self, Decision, Step};
use crate::{observe, status};

use super::probe::Known;
use super::report::{Decided, status_of};
use super::{STEADY, Shared, Trigger, name_of};

/// The interval between reads is the time since the last change divided by this.
const IDLE_DIVISOR: u32 = 4;
/// The divisor for a waiting cluster, whose interval is also reduced by `STEADY`. The awaited event usually comes soon,
/// and may not show in a watch.
const WAITING_DIVISOR: u32 = 10;
/// Longest interval between reads. A full read takes about fifteen requests, and a read of the unwatched objects eight.
pub(super) const READ_EVERY: Duration = Duration::from_secs(120);
/// After this idle time the last change has no more effects, so reading the unwatched objects is enough between full
/// reads.
const SETTLED: Duration = Duration::from_secs(240);
/// Longest interval between full reads.
const ALL_EVERY: Duration = Duration::from_secs(600);
/// Longest interval between full reads while a watch is failing.
const DOUBT_EVERY: Duration = Duration::from_secs(30);

/// The idle state of each cluster, by namespace and name.
#[derive(Default)]
pub(super) struct IdleClusters(Mutex<HashMap<String, Rest>>);

#[derive(Default)]
struct Rest {
    /// The number of changes that watches have reported.
    changes: u64,
    quiet: Option<Quiet>,
    /// When a watch last failed.
    doubted: Option<Instant>,
    /// The last seen value of the StatefulSet's `retried-at` annotation.
    retried_at: Option<String>,
}

/// A cluster that needed no action and has not changed since.
struct Quiet {
    /// Resource version of the object.
    version: String,
    /// Whether it is waiting for an external event or an administrator.
    awaits: bool,
    since: Instant,
    /// Time of the last read.
    read: Instant,
    /// Time of the last full read. `None` if a watch failed since or shortly before, and may have missed a change.
    all_read: Option<Instant>,
}

impl Rest {
    fn end(&mut self) {
        self.changes += 1;
        self.quiet = None;
    }
}

impl IdleClusters {
    /// Called before a full read. Returns the number of known changes.
    pub(super) fn begin(&self, cluster: &str) -> u64 {
        self.all().entry(cluster.to_owned()).or_default().changes
    }

    /// Called after the full read that followed `begin`, if there is nothing to do or report.
    pub(super) fn note(&self, cluster: &str, changes: u64, version: &str, awaits: bool, now: Instant) {
        let mut all = self.all();
        let Some(rest) = all.get_mut(cluster).filter(|rest| rest.changes == changes) else { return };
        let since = rest.quiet.as_ref().filter(|quiet| quiet.version == version).map_or(now, |quiet| quiet.since);
        let is_certain = rest.doubted.is_none_or(|at| now.duration_since(at) >= READ_EVERY);
        let all_read = is_certain.then_some(now);
        rest.quiet = Some(Quiet { version: version.to_owned(), awaits, since, read: now, all_read });
    }

    /// Records the new resource version after the operator's own insignificant status update.
    fn renew(&self, cluster: &str, version: String) {
        if let Some(quiet) = self.all().get_mut(cluster).and_then(|rest| rest.quiet.as_mut()) {
            quiet.version = version;
        }
    }

    /// Called when the unwatched objects were read and are unchanged.
    fn note_unwatched(&self, cluster: &str, now: Instant) {
        if let Some(quiet) = self.all().get_mut(cluster).and_then(|rest| rest.quiet.as_mut()) {
            quiet.read = now;
        }
    }

    /// Called when a watch reports a change, or when an action was needed.
    pub(super) fn end(&self, cluster: &str) {
        if let Some(rest) = self.all().get_mut(cluster) {
            rest.end();
        }
    }

    /// Called when a watch reports a change of the StatefulSet. A new `retried_at` is the operator's own write and is
    /// ignored; its effects arrive as other changes.
    pub(super) fn end_by_set(&self, cluster: &str, retried_at: Option<&str>) {
        let mut all = self.all();
        let Some(rest) = all.get_mut(cluster) else { return };
        let is_own = rest.retried_at.as_deref().zip(retried_at).is_some_and(|(before, now)| before != now);
        rest.retried_at = retried_at.map(str::to_owned);
        if !is_own {
            rest.end();
        }
    }

    /// Called when a watch of this namespace, or of all namespaces, has restarted and may have missed deletions.
    pub(super) fn end_all(&self, scope: Option<&str>) {
        let mut all = self.all();
        all.iter_mut().filter(|(cluster, _)| is_in(scope, cluster)).for_each(|(_, rest)| rest.end());
    }

    /// Called when a watch fails, because changes are not reported until it recovers.
    pub(super) fn doubt_all(&self, scope: Option<&str>, now: Instant) {
        let mut all = self.all();
        for (_, rest) in all.iter_mut().filter(|(cluster, _)| is_in(scope, cluster)) {
            rest.doubted = Some(now);
            let Some(quiet) = &mut rest.quiet else { continue };
            quiet.all_read = None;
            if now.duration_since(quiet.read) >= DOUBT_EVERY {
                // Forces a read.
                quiet.read = quiet.since;
            }
        }
    }

    /// Drops the state of a deleted object.
    pub(super) fn forget(&self, cluster: &str) {
        self.all().remove(cluster);
    }

    /// Whether polling the members is still enough.
    fn lasts(&self, cluster: &str, version: &str, now: Instant) -> bool {
        let all = self.all();
        let quiet = all.get(cluster).and_then(|rest| rest.quiet.as_ref()).filter(|quiet| quiet.version == version);
        quiet.is_some_and(|quiet| {
            let rested = now.duration_since(quiet.since);
            let pause =
                if quiet.awaits { (rested / WAITING_DIVISOR).saturating_sub(STEADY) } else { rested / IDLE_DIVISOR };
            now.duration_since(quiet.read) < pause.min(READ_EVERY)
        })
    }

    /// Whether a due read may be limited to the unwatched objects. Not for a waiting cluster, whose event may not show
    /// in a watch.
    fn is_watched(&self, cluster: &str, version: &str, now: Instant) -> bool {
        let all = self.all();
        let quiet = all.get(cluster).and_then(|rest| rest.quiet.as_ref()).filter(|quiet| quiet.version == version);
        quiet.is_some_and(|quiet| {
            let is_settled = !quiet.awaits && now.duration_since(quiet.since) >= SETTLED;
            is_settled && quiet.all_read.is_some_and(|at| now.duration_since(at) < ALL_EVERY)
        })
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Rest>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

fn is_in(scope: Option<&str>, cluster: &str) -> bool {
    scope.is_none_or(|scope| cluster.split_once('/').is_some_and(|(namespace, _)| namespace == scope))
}

/// Whether progress depends on an external event.
pub(super) fn waits(decision: &Decision) -> bool {
    matches!(decision.step, Step::Wait { .. }) || decision.step.stalled().is_some() && decision.waits()
}

/// Whether nothing can be done right now.
fn is_idle(step: &Step) -> bool {
    !matches!(step, Step::Act { .. } | Step::Gone)
}

/// After a reconcile with a full read since `changes`, records whether the cluster is idle: no action is possible and
/// the status has no significant change. `written` is the resource version after the status write.
pub(super) fn conclude(
    shared: &Shared,
    object: &QuorateCluster,
    (decision, status): (&Decision, &QuorateClusterStatus),
    written: Option<String>,
    changes: u64,
    at: Instant,
) {
    let cluster = name_of(object);
    let is_quiet = is_idle(&decision.step) && !status::is_significant_change(object.status.as_ref(), status);
    let Some(version) = object.resource_version().filter(|_| is_quiet) else { return shared.idle.end(&cluster) };
    let awaits = waits(decision) || decision.step.stalled().is_some();
    shared.idle.note(&cluster, changes, &version, awaits, at);
    if let Some(version) = written {
        renew(shared, object, status, version);
    }
}

/// Records an insignificant status update by the operator, and the resulting resource version.
fn renew(shared: &Shared, object: &QuorateCluster, status: &QuorateClusterStatus, version: String) {
    shared.idle.renew(&name_of(object), version);
    shared.clusters.show(&object.uid().unwrap_or_default(), status);
}

/// Reads the unwatched objects and writes the status, which has no significant change. `None` if anything changed or
/// failed.
async fn read_unwatched(shared: &Shared, known: &Known, status: &QuorateClusterStatus, at: Instant) -> Option<()> {
    let Known { object, desired, observation } = known;
    // The semaphore is closed at shutdown.
    let permit = shared.read_permits.acquire().await.ok()?;
    let is_unchanged = observe::is_unchanged(&shared.client, desired, observation).await.ok()?;
    drop(permit);
    if !is_unchanged || shared.check_lease().is_err() {
        return None;
    }
    if let Some(version) = status::write(&shared.client, object, object.status.as_ref(), status).await.ok()? {
        renew(shared, object, status, version);
    }
    shared.idle.note_unwatched(&name_of(object), at);
    Some(())
}

/// The resource version does not show every edit: the one that a status write returns also covers an edit since the object was read.
fn is_edited(read: &ObjectMeta, now: &ObjectMeta) -> bool {
    (read.generation, &read.annotations, &read.labels) != (now.generation, &now.annotations, &now.labels)
}

/// Polls the members of an idle cluster, and returns the delay until the next poll. `None` if a full read is needed,
/// because it is due or the members report something new.
pub(super) async fn poll_idle(shared: &Shared, trigger: &Trigger, cluster: &str, at: Instant) -> Option<Duration> {
    let version = trigger.resource_version().unwrap_or_default();
    let known = trigger.uid().and_then(|uid| shared.clusters.known(&uid))?;
    if is_edited(&known.object.metadata, &trigger.metadata) {
        return None;
    }
    let has_to_read = !shared.idle.lasts(cluster, &version, at);
    if has_to_read && !shared.idle.is_watched(cluster, &version, at) {
        return None;
    }
    let (Known { object, observation, .. }, now) = (&*known, Timestamp::now());
    let desired = match known.desired.invalid {
        Some(_) => known.desired.clone(),
        None => Desired { platform: shared.platform.clone(), ..Desired::parse(object).ok()? },
    };
    // A watch event for an operation ends the idle state, so here one can only have become due through time.
    let requests = &shared.open_requests;
    let is_due = requests.is_due(&desired.namespace, &desired.name, now) && !observation.has_orders;
    if is_due || !requests.is_complete(&desired.namespace) {
        return None;
    }
    let mut observed = observe::members_of(&desired, observation).await;
    shared.recall(object, &desired, &mut observed, now);
    let desired = shared.settle(desired, &observed, now);
    let decision = plan::plan(&desired, &observed, now, 0);
    let decided = Decided { decision: &decision, step: &decision.step, rejection: None };
    let status = status_of(&desired, &observed, &observation.secrets, &decided, object, now);
    let is_same = is_idle(&decision.step) && !status::is_significant_change(object.status.as_ref(), &status);
    if !is_same {
        return None;
    }
    if has_to_read {
        read_unwatched(shared, &known, &status, at).await?;
    }
    Some(if waits(&decision) { shared.waits.pause(&desired.uid, at) } else { STEADY })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use kube::Client;
    use serde_json::json;

    use super::*;
    use crate::controller::leader::OwnLease;
    use crate::kubernetes::platform::Platform;
    use crate::observe::Secrets;
    use crate::plan::fixture;

    #[test]
    fn read_interval_grows_while_nothing_changes() {
        let (rests, start) = (IdleClusters::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let changes = rests.begin("team/main");
        let mut reads = Vec::new();
        for second in (0..3_600).step_by(5) {
            if !rests.lasts("team/main", "7", at(second)) {
                rests.note("team/main", changes, "7", false, at(second));
                reads.push(second);
            }
        }
        assert_eq!(reads[..8], [0, 5, 10, 15, 20, 30, 40, 55]);
        assert_eq!(reads.iter().filter(|second| **second >= 1_800).count(), 15, "every two minutes");
    }

    #[test]
    fn waiting_cluster_is_read_at_every_poll_at_first() {
        let (rests, start) = (IdleClusters::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let changes = rests.begin("team/main");
        let mut reads = Vec::new();
        for second in (0..3_600).step_by(5) {
            if !rests.lasts("team/main", "7", at(second)) {
                rests.note("team/main", changes, "7", true, at(second));
                reads.push(second);
            }
        }
        assert!((0..=50).step_by(5).all(|second| reads.contains(&second)), "{reads:?}");
        assert_eq!(reads.iter().filter(|second| **second >= 1_800).count(), 15, "every two minutes");
    }

    #[test]
    fn long_idle_cluster_is_fully_read_every_ten_minutes_and_after_a_watch_failure() {
        let start = Instant::now();
        let reads = |awaits: bool, failed_at: Option<u64>| {
            let (rests, mut all, mut others) = (IdleClusters::default(), Vec::new(), 0);
            let changes = rests.begin("team/main");
            for second in (0..3_600).step_by(5) {
                let now = start + Duration::from_secs(second);
                if failed_at == Some(second) {
                    rests.doubt_all(None, now);
                }
                if rests.lasts("team/main", "7", now) {
                    continue;
                }
                if rests.is_watched("team/main", "7", now) {
                    rests.note_unwatched("team/main", now);
                    others += 1;
                } else {
                    rests.note("team/main", changes, "7", awaits, now);
                    all.push(second);
                }
            }
            (all, others)
        };
        let (all, others) = reads(false, None);
        assert_eq!(all, [0, 5, 10, 15, 20, 30, 40, 55, 75, 100, 135, 180, 790, 1_390, 1_990, 2_590, 3_190]);
        assert!(others > 20, "{others} of what no watch covers");
        assert_eq!(reads(false, Some(600)).0[12..14], [600, 720], "it may have missed a change");
        assert_eq!(reads(true, None).1, 0, "what is waited for may show in no watch");
    }

    #[tokio::test]
    async fn varying_round_trip_times_are_written_but_keep_the_cluster_idle() {
        let client = Client::new(Router::<()>::new(), "team");
        let shared = Shared::new(client, Platform::default(), Arc::default(), "resting", OwnLease::unlimited());
        let (desired, start) = (fixture::desired(3), Instant::now());
        let mut object: QuorateCluster = serde_json::from_value(json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
            "metadata": {"name": "main", "namespace": "team", "uid": "uid-1", "generation": 1, "resourceVersion": "7"},
            "spec": {"replicas": 3, "version": "0.1.0", "storage": {"size": "1Gi"}},
        }))
        .unwrap();
        // Returns the status after a reconcile that observed this round-trip time.
        let round = |object: &QuorateCluster, microseconds: u64, written: Option<&str>, second: u64| {
            let mut observed = fixture::running(&desired, 3);
            for progress in &mut fixture::state_of(&mut observed, 0).progress {
                progress.round_trip_microseconds = microseconds;
            }
            let decision = plan::plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7);
            let decided = Decided { decision: &decision, step: &decision.step, rejection: None };
            let secrets = Secrets::default();
            let status = status_of(&desired, &observed, &secrets, &decided, object, Timestamp::UNIX_EPOCH);
            let (changes, at) = (shared.idle.begin("team/main"), start + Duration::from_secs(second));
            conclude(&shared, object, (&decision, &status), written.map(str::to_owned), changes, at);
            status
        };
        let lasts = |version: &str| shared.idle.lasts("team/main", version, start + Duration::from_secs(210));
        object.status = Some(round(&object, 900, Some("7"), 0));
        assert!(!lasts("7"), "a new status is news");
        for second in [0, 200] {
            round(&object, 900, None, second);
        }
        assert!(lasts("7"));
        let slower = round(&object, 90_000, Some("8"), 205);
        assert_ne!(object.status, Some(slower));
        assert!(lasts("8") && !lasts("7"), "the object has another version since it was written");
    }

    #[test]
    fn cluster_is_fully_read_twice_a_minute_while_a_watch_of_its_namespace_fails() {
        let start = Instant::now();
        let reads = |scope| {
            let (rests, mut reads) = (IdleClusters::default(), 0);
            let changes = rests.begin("team/main");
            for second in (0..3_600).step_by(5) {
                let now = start + Duration::from_secs(second);
                rests.doubt_all(Some(scope), now);
                if !rests.lasts("team/main", "7", now) {
                    rests.note("team/main", changes, "7", false, now);
                    reads += u32::from(second >= 1_800);
                }
            }
            reads
        };
        assert_eq!([reads("team"), reads("other")], [60, 15]);
    }

    #[test]
    fn retrying_rejected_pods_keeps_the_cluster_idle() {
        let (rests, start) = (IdleClusters::default(), Instant::now());
        for (retried_at, lasts) in
            [(None, false), (Some("1"), false), (Some("2"), true), (Some("2"), false), (Some("3"), true), (None, false)]
        {
            let changes = rests.begin("team/main");
            for second in [0, 200] {
                rests.note("team/main", changes, "7", false, start + Duration::from_secs(second));
            }
            rests.end_by_set("team/main", retried_at);
            assert_eq!(rests.lasts("team/main", "7", start + Duration::from_secs(201)), lasts, "{retried_at:?}");
        }
    }

    #[test]
    fn change_ends_the_idle_state_even_during_a_full_read() {
        let (rests, start) = (IdleClusters::default(), Instant::now());
        let lasts = |version: &str| rests.lasts("team/main", version, start + Duration::from_secs(201));
        let rest = |changes| {
            for second in [0, 200] {
                rests.note("team/main", changes, "7", false, start + Duration::from_secs(second));
            }
        };
        let before = rests.begin("team/main");
        rest(before);
        assert!(lasts("7") && !lasts("8"), "another version of the object");
        rests.end("team/main");
        assert!(!lasts("7"));
        rest(before);
        assert!(!lasts("7"), "nobody knows whether it was read before or after the change");
        rest(rests.begin("team/main"));
        assert!(lasts("7"));
        rests.end_all(Some("other"));
        assert!(lasts("7"), "that of another namespace");
        rests.end_all(None);
        assert!(!lasts("7"), "something may have been deleted");
        rest(rests.begin("team/main"));
        assert!(lasts("7"));
        rests.forget("team/main");
        assert!(!lasts("7"));
    }
}
