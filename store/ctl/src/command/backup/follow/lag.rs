//! How far the place is behind the cluster.

use std::collections::VecDeque;

use jiff::Timestamp;

use crate::command::backup::inventory::Inventory;
use crate::go::json::Object;

/// Moments that are remembered until everything is in the place that the cluster had then. While there are so many, later ones are left out.
const MOMENTS_MAX: usize = 64;
/// Beyond this something is wrong: it is several times what an interval and a slow place take.
const SECONDS_MAX: i64 = 60;
/// Of the names of all metrics.
const PREFIX: &str = "quorate_backup_";
/// Longest text of a trouble.
const TEXT_CHARS_MAX: usize = 500;

/// See the module.
#[derive(Debug, Default)]
pub struct Lag {
    /// Everything that was written by then can be restored. `None` until this is known of any moment.
    until: Option<Timestamp>,
    /// The newest revision in the log, and the newest one of the cluster.
    shipped: i64,
    newest: i64,
    /// The newest revision that can be restored. The log has to have a backup to begin with.
    restorable: i64,
    /// Which revision the cluster had when, the oldest first, as far as that is not in the place.
    moments: VecDeque<(Timestamp, i64)>,
    /// Whether there is a backup with which the log begins.
    is_backed_up: bool,
    /// Why it does not go on: a word that never changes, and a text.
    trouble: Option<(&'static str, String)>,
    /// The last listing of the destination.
    pub(super) inventory: Option<Inventory>,
}

impl Lag {
    /// Changes after this revision are shipped from now on.
    pub fn begin(&mut self, after: i64, is_backed_up: bool) {
        (self.shipped, self.newest, self.is_backed_up) = (after, after, is_backed_up);
        self.moments.clear();
        if self.restorable > after {
            // That was another cluster.
            self.restorable = 0;
        }
        self.settle();
    }

    /// The cluster has this revision. It is not known yet what of it is in the place.
    pub fn found(&mut self, revision: i64) {
        self.newest = self.newest.max(revision);
    }

    /// The log has a backup to begin with.
    pub fn backed_up(&mut self) {
        self.is_backed_up = true;
        self.settle();
    }

    /// The cluster had this revision at this time, or a newer one.
    pub fn saw(&mut self, at: Timestamp, revision: i64) {
        self.newest = self.newest.max(revision);
        if self.moments.len() < MOMENTS_MAX {
            self.moments.push_back((at, revision));
        }
        self.settle();
    }

    /// Every change up to this revision is in the log.
    pub fn shipped(&mut self, revision: i64) {
        (self.shipped, self.trouble) = (self.shipped.max(revision), None);
        self.newest = self.newest.max(revision);
        self.settle();
    }

    /// Every change up to this revision was stored.
    pub fn stored(&self) -> i64 {
        self.shipped
    }

    /// Some of what was stored is gone. What can be restored is not known until it begins anew.
    pub fn lost(&mut self) {
        (self.until, self.restorable, self.is_backed_up) = (None, 0, false);
    }

    /// Something keeps it from going on.
    pub fn failed(&mut self, reason: &'static str, text: &str) {
        self.trouble = Some((reason, text.chars().take(TEXT_CHARS_MAX).collect()));
    }

    fn settle(&mut self) {
        if !self.is_backed_up {
            return;
        }
        self.restorable = self.shipped;
        while let Some((at, revision)) = self.moments.front().copied() {
            if revision > self.shipped {
                return;
            }
            (self.until, self.trouble) = (Some(at), None);
            self.moments.pop_front();
        }
    }

    /// How old the oldest change may be that is not in the place.
    fn seconds(&self, now: Timestamp) -> Option<i64> {
        self.until.map(|until| now.duration_since(until).as_secs().max(0))
    }

    /// Whether no more is missing than the last changes.
    pub fn is_small(&self, now: Timestamp) -> bool {
        self.seconds(now).is_some_and(|seconds| seconds <= SECONDS_MAX)
    }

    /// The numbers for Prometheus, in its text format.
    pub fn metrics(&self, now: Timestamp) -> String {
        let behind = (self.newest - self.restorable).max(0);
        let gauges = [
            ("restorable_revision", "The newest revision that can be restored.", Some(self.restorable)),
            ("behind_revisions", "Revisions of the cluster that are not in the backups yet.", Some(behind)),
            ("behind_seconds", "Age of the oldest change that may not be in the backups.", self.seconds(now)),
        ];
        let known =
            gauges.into_iter().filter_map(|(name, help, value)| Some((format!("{PREFIX}{name}"), help, value?)));
        known
            .map(|(name, help, value)| format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n"))
            .collect()
    }

    /// All of it as JSON.
    pub fn json(&self, now: Timestamp) -> String {
        let (reason, text) = self.trouble.as_ref().map_or(("", ""), |(reason, text)| (*reason, text.as_str()));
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

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).unwrap()
    }

    #[test]
    fn what_is_missing_is_as_old_as_the_last_moment_of_which_everything_is_there() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        assert_eq!(lag.json(at(0)), r#"{"revision":5,"behindRevisions":0}"#, "nobody has looked at the cluster yet");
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
        assert!(!Lag::default().metrics(at(65)).contains("seconds"), "nobody knows yet");
    }

    #[test]
    fn log_without_a_backup_to_begin_with_restores_nothing() {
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
    fn what_the_place_has_lost_is_missing_until_it_is_stored_again() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        lag.saw(at(0), 9);
        lag.shipped(9);
        assert!(lag.is_small(at(1)) && lag.stored() == 9);
        lag.lost();
        lag.failed("LogDamaged", "changes are missing");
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
        assert_eq!((lag.moments.len(), lag.seconds(at(9_999))), (MOMENTS_MAX, Some(9_999)));
        lag.shipped(9_999);
        lag.saw(at(10_000), 9_999);
        assert_eq!(lag.seconds(at(10_000)), Some(0));
    }

    #[test]
    fn trouble_is_told_until_it_goes_on() {
        let mut lag = Lag::default();
        lag.begin(5, true);
        lag.saw(at(0), 6);
        lag.failed("PlaceFails", "no answer");
        lag.saw(at(1), 6);
        assert!(lag.json(at(1)).ends_with(r#","reason":"PlaceFails","message":"no answer"}"#), "{}", lag.json(at(1)));
        lag.shipped(6);
        assert!(!lag.json(at(1)).contains("reason"));
    }
}
