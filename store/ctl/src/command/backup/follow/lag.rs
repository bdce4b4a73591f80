//! Tracks how far continuous backup lags behind the cluster.

use std::collections::VecDeque;

use jiff::Timestamp;
use quorate_api::backup::FailureReason;

use crate::command::backup::inventory::Inventory;
use crate::go::json::Object;

/// Limit on the revision samples that wait for the destination to catch up. Later samples are dropped while the queue
/// is full.
const SAMPLES_MAX: usize = 64;
/// A larger lag indicates a problem: this is several times the batching interval plus a slow upload.
const SECONDS_MAX: i64 = 60;
/// The prefix of all metric names.
const PREFIX: &str = "quorate_backup_";
/// Maximum length of an error message.
const TEXT_CHARS_MAX: usize = 500;

/// The progress of `follow`, in revisions and in time.
#[derive(Debug, Default)]
pub struct Lag {
    /// Everything written by this time can be restored. `None` until such a time is known.
    until: Option<Timestamp>,
    /// Since when `until` is unknown.
    unknown_since: Option<Timestamp>,
    /// The newest revision in the log, and the newest one of the cluster.
    shipped: i64,
    newest: i64,
    /// The newest revision that can be restored. It advances only if the log has a backup to start from.
    restorable: i64,
    /// Samples of the cluster's revision that are not in the destination yet, oldest first.
    samples: VecDeque<(Timestamp, i64)>,
    /// Whether the log has a backup to start from.
    is_backed_up: bool,
    /// Why shipping is stalled: a stable reason code, and a message.
    failure: Option<(FailureReason, String)>,
    /// The last listing of the destination.
    pub(super) inventory: Option<Inventory>,
}

impl Lag {
    /// Changes after this revision are shipped from now on.
    pub fn begin(&mut self, after: i64, is_backed_up: bool) {
        (self.shipped, self.newest, self.is_backed_up) = (after, after, is_backed_up);
        self.samples.clear();
        if self.restorable > after {
            // The old value belongs to another cluster.
            self.restorable = 0;
        }
        self.settle();
    }

    /// Records the cluster's revision, before it is known how much of it is in the destination.
    pub fn found(&mut self, revision: i64) {
        self.newest = self.newest.max(revision);
    }

    /// Records that the log has a backup to start from.
    pub fn backed_up(&mut self) {
        self.is_backed_up = true;
        self.settle();
    }

    /// Records that the cluster had at most this revision at this time.
    pub fn saw(&mut self, at: Timestamp, revision: i64) {
        self.newest = self.newest.max(revision);
        if self.samples.len() < SAMPLES_MAX {
            self.samples.push_back((at, revision));
        }
        self.settle();
    }

    /// Records that every change up to this revision is in the log.
    pub fn shipped(&mut self, revision: i64) {
        (self.shipped, self.failure) = (self.shipped.max(revision), None);
        self.newest = self.newest.max(revision);
        self.settle();
    }

    /// The revision up to which every change was stored.
    pub fn stored(&self) -> i64 {
        self.shipped
    }

    /// Records that stored objects have disappeared, or were not found yet. The restorable revision is unknown until shipping restarts.
    pub fn lost(&mut self) {
        self.unknown_since = self.until.or(self.unknown_since).or_else(|| Some(Timestamp::now()));
        (self.until, self.restorable, self.is_backed_up) = (None, 0, false);
    }

    /// Records why shipping is stalled.
    pub fn failed(&mut self, reason: FailureReason, text: &str) {
        self.failure = Some((reason, text.chars().take(TEXT_CHARS_MAX).collect()));
    }

    fn settle(&mut self) {
        if !self.is_backed_up {
            return;
        }
        self.restorable = self.shipped;
        while let Some((at, revision)) = self.samples.front().copied() {
            if revision > self.shipped {
                return;
            }
            (self.until, self.failure) = (Some(at), None);
            self.samples.pop_front();
        }
    }

    /// An upper bound on the age of the oldest change that is not in the destination.
    fn seconds(&self, now: Timestamp) -> Option<i64> {
        self.until.map(|until| now.duration_since(until).as_secs().max(0))
    }

    /// Whether the lag is within the normal range.
    pub fn is_small(&self, now: Timestamp) -> bool {
        self.seconds(now).is_some_and(|seconds| seconds <= SECONDS_MAX)
    }

    /// The metrics, in the Prometheus text format.
    pub fn metrics(&self, now: Timestamp) -> String {
        let behind = (self.newest - self.restorable).max(0);
        let is_taken = self.inventory.as_ref().map(|inventory| inventory.taken_by.is_some().into());
        // An alert on an absent metric would not fire.
        let seconds = self.seconds(now).or(self.unknown_since.map(|since| now.duration_since(since).as_secs().max(0)));
        let gauges = [
            ("destination_taken", "1 if another cluster has taken the destination over.", is_taken),
            ("restorable_revision", "The newest revision that can be restored.", Some(self.restorable)),
            ("behind_revisions", "Revisions of the cluster that are not in the backups yet.", Some(behind)),
            ("behind_seconds", "Age of the oldest change that may not be in the backups.", seconds),
        ];
        let known =
            gauges.into_iter().filter_map(|(name, help, value)| Some((format!("{PREFIX}{name}"), help, value?)));
        known
            .map(|(name, help, value)| format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n"))
            .collect()
    }

    /// The whole status as JSON.
    pub fn json(&self, now: Timestamp) -> String {
        let (reason, text) = self.failure.as_ref().map_or(("", ""), |(reason, text)| (reason.as_str(), text.as_str()));
        Object::new()
            .always("revision", self.restorable)
            .always("behindRevisions", (self.newest - self.restorable).max(0))
            .optional("behindSeconds", self.seconds(now))
            .text("reason", reason)
            .text("message", text)
            .optional("inventory", self.inventory.as_ref().map(Inventory::json))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metric_of_the_lag_keeps_growing_after_a_loss() {
        let mut lag = Lag::default();
        lag.begin(1, true);
        lag.saw(Timestamp::UNIX_EPOCH, 1);
        (0..2).for_each(|_| lag.lost());
        assert!(lag.metrics(Timestamp::constant(90, 0)).contains("quorate_backup_behind_seconds 90\n"));
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    #[test]
    fn the_lag_is_the_age_of_the_last_fully_shipped_sample() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        assert_eq!(lag.json(at(0)), r#"{"revision":5,"behindRevisions":0}"#, "the cluster has not been polled yet");
        assert!(!lag.is_small(at(0)));
        lag.saw(at(0), 5);
        lag.saw(at(1), 7);
        assert_eq!(lag.json(at(3)), r#"{"revision":5,"behindRevisions":2,"behindSeconds":3}"#);
        lag.shipped(6);
        assert_eq!(lag.json(at(3)), r#"{"revision":6,"behindRevisions":1,"behindSeconds":3}"#);
        lag.shipped(7);
        assert_eq!(lag.json(at(3)), r#"{"revision":7,"behindRevisions":0,"behindSeconds":2}"#);
        lag.saw(at(4), 7);
        assert_eq!(lag.seconds(at(4)), Some(0), "nothing was written since");
        assert!(lag.is_small(at(64)) && !lag.is_small(at(65)));
        assert!(lag.metrics(at(65)).ends_with(" gauge\nquorate_backup_behind_seconds 61\n"), "{}", lag.metrics(at(65)));
        assert!(!Lag::default().metrics(at(65)).contains("seconds"), "the lag is not known yet");
    }

    #[test]
    fn a_log_without_a_backup_restores_nothing() {
        let mut lag = Lag::default();
        lag.found(4);
        assert_eq!(lag.json(at(0)), r#"{"revision":0,"behindRevisions":4}"#);
        lag.begin(5, false);
        lag.saw(at(0), 5);
        lag.shipped(9);
        assert_eq!(lag.json(at(9)), r#"{"revision":0,"behindRevisions":9}"#);
        lag.backed_up();
        assert_eq!(lag.json(at(9)), r#"{"revision":9,"behindRevisions":0,"behindSeconds":9}"#);
        // Changes were compacted before they could be read, so there has to be another backup.
        lag.begin(20, false);
        lag.saw(at(10), 21);
        assert_eq!(lag.json(at(10)), r#"{"revision":9,"behindRevisions":12,"behindSeconds":10}"#);
        lag.begin(4, false);
        assert!(lag.json(at(10)).starts_with(r#"{"revision":0,"behindRevisions":4,"#), "it is another cluster");
    }

    #[test]
    fn lost_objects_count_as_lag_until_they_are_stored_again() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        lag.saw(at(0), 9);
        lag.shipped(9);
        assert!(lag.is_small(at(1)) && lag.stored() == 9);
        lag.lost();
        lag.failed(FailureReason::LogDamaged, "changes are missing");
        assert!(lag.json(at(1)).starts_with(r#"{"revision":0,"behindRevisions":9,"reason":"LogDamaged""#));
        lag.begin(7, true);
        lag.found(9);
        lag.saw(at(2), 9);
        assert!(lag.json(at(2)).starts_with(r#"{"revision":7,"behindRevisions":2,"reason":"LogDamaged""#));
        assert!(!lag.is_small(at(2)));
        lag.shipped(9);
        assert_eq!(lag.json(at(2)), r#"{"revision":9,"behindRevisions":0,"behindSeconds":0}"#);
    }

    #[test]
    fn long_outage_is_remembered_in_bounded_memory_and_ends_with_the_last_change() {
        let mut lag = Lag::default();
        lag.begin(0, true);
        lag.saw(at(0), 0);
        for second in 1..10_000 {
            lag.saw(at(second), second);
        }
        assert_eq!((lag.samples.len(), lag.seconds(at(9_999))), (SAMPLES_MAX, Some(9_999)));
        lag.shipped(9_999);
        lag.saw(at(10_000), 9_999);
        assert_eq!(lag.seconds(at(10_000)), Some(0));
    }

    #[test]
    fn an_error_is_reported_until_shipping_resumes() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        lag.saw(at(0), 6);
        lag.failed(FailureReason::PlaceFails, "no answer");
        lag.saw(at(1), 6);
        assert!(lag.json(at(1)).ends_with(r#","reason":"PlaceFails","message":"no answer"}"#), "{}", lag.json(at(1)));
        lag.shipped(6);
        assert!(!lag.json(at(1)).contains("reason"));
    }
}
