//! Schedules the passes over each cluster's backups or users, which run separately from the cluster's reconciles.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

/// Interval at which the queue is checked for due clusters.
const EVERY: Duration = Duration::from_millis(500);
/// Number of clusters that are processed concurrently.
const CONCURRENCY: usize = 8;
/// Longer than any process runs. During a pass, a cluster becomes due only when something changes.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

/// When each cluster's next pass is due, by namespace and name. `S` is the cluster state whose change starts a pass, and `R` is what
/// a pass reports to the cluster's status.
pub(super) struct WorkQueue<S, R>(Mutex<HashMap<String, Item<S, R>>>);

impl<S, R> Default for WorkQueue<S, R> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

struct Item<S, R> {
    due: Instant,
    is_busy: bool,
    seen: Option<S>,
    report: Option<R>,
}

impl<S: PartialEq, R: Clone> WorkQueue<S, R> {
    /// Makes a cluster due because one of its objects changed.
    pub(super) fn wake(&self, cluster: &str) {
        let now = Instant::now();
        let mut all = self.all();
        let new = || Item { due: now, is_busy: false, seen: None, report: None };
        let item = all.entry(cluster.to_owned()).or_insert_with(new);
        item.due = item.due.min(now);
    }

    /// Makes all clusters due after a watch restarts, because deletions may have been missed.
    pub(super) fn wake_all(&self) {
        let now = Instant::now();
        self.all().values_mut().for_each(|item| item.due = item.due.min(now));
    }

    /// Records the state that a reconcile observed. `asks` is whether the spec needs a pass. Returns whether one is due now.
    pub(super) fn note(&self, cluster: &str, seen: S, asks: bool) -> bool {
        if self.all().get(cluster).map_or(!asks, |item| item.seen.as_ref() == Some(&seen)) {
            return false;
        }
        self.wake(cluster);
        if let Some(item) = self.all().get_mut(cluster) {
            item.seen = Some(seen);
        }
        true
    }

    pub(super) fn set_report(&self, cluster: &str, report: Option<R>) {
        if let Some(item) = self.all().get_mut(cluster) {
            item.report = report;
        }
    }

    pub(super) fn report(&self, cluster: &str) -> Option<R> {
        self.all().get(cluster).and_then(|item| item.report.clone())
    }

    /// Claims up to `capacity` clusters that are due and not already being processed.
    pub(super) fn take(&self, capacity: usize, now: Instant) -> Vec<String> {
        let mut all = self.all();
        let due = all.iter_mut().filter(|(_, item)| !item.is_busy && item.due <= now).take(capacity);
        due.map(|(cluster, item)| {
            (item.is_busy, item.due) = (true, now + NEVER);
            cluster.clone()
        })
        .collect()
    }

    /// Finishes a pass. No `pause` means that the cluster needs no further pass. A change during the pass makes it due
    /// immediately.
    pub(super) fn end(&self, cluster: &str, pause: Option<Duration>, now: Instant) {
        let mut all = self.all();
        let Some(item) = all.get_mut(cluster) else { return };
        item.is_busy = false;
        match pause {
            Some(pause) => item.due = item.due.min(now + pause),
            None if item.due > now => drop(all.remove(cluster)),
            None => {}
        }
    }

    /// Runs the passes of due clusters indefinitely. Dropping it cancels the running passes, whose work the next leader resumes.
    pub(super) async fn run<F: Future<Output = Option<Duration>> + Send + 'static>(&self, pass: impl Fn(String) -> F) {
        let (mut passes, mut ticks) = (JoinSet::new(), tokio::time::interval(EVERY));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            while let Some(ended) = passes.try_join_next() {
                ended.into_iter().for_each(|(cluster, pause): (String, _)| self.end(&cluster, pause, Instant::now()));
            }
            for cluster in self.take(CONCURRENCY.saturating_sub(passes.len()), Instant::now()) {
                let pass = pass(cluster.clone());
                passes.spawn(async move { (cluster, pass.await) });
            }
        }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<String, Item<S, R>>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}
