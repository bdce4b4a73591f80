//! Decides what long-lived clients may notice: only what etcd 3.7 also shows them under the same faults. To see what etcd shows, run
//! `QUORATE_BIN=…/etcd quorate-chaos run`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Deserialize;

use crate::history::Violation;

/// How much earlier than expected a session may expire: the client sent its last renewal a moment before the response
/// arrived.
const RENEWAL_SECONDS: f64 = 1.0;

/// Errors that a single request may return while members stop and start. Waiting for a lock and campaigning start with
/// such a request, and the client must not retry it automatically.
const REQUEST_FAILED: [&str; 12] = [
    // A write while there is no leader.
    "code = DeadlineExceeded desc = context deadline exceeded",
    "etcdserver: request timed out",
    "etcdserver: leader changed",
    "etcdserver: no leader",
    "etcdserver: server stopped",
    // Only an etcd member sends it, while it stops.
    "raft: stopped",
    "etcdserver: too many requests",
    "code = Unavailable desc = error reading from server",
    "code = Unavailable desc = connection error",
    "code = Unavailable desc = closing transport",
    "code = Unavailable desc = keepalive ping failed",
    // A write to a member that was left behind because its disk is full.
    "there is no connection available",
];

/// The error of a write while a member's disk is full.
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// The error of a watch whose start revision was compacted before it started.
const COMPACTED: &str = "required revision has been compacted";

/// The error of a learner for nearly every call, as in etcd.
const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// How much later than the others a learner may learn of its promotion, on a lossy network.
const PROMOTION_SECONDS: f64 = 5.0;

/// The only message that an observer of an election gets when its channel closes.
const OBSERVER_CLOSED: &str = "observing: the channel was closed";

/// How the test disrupts the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// Any fault, even of a majority simultaneously. Compactions go up to just below the newest revision.
    Faults,
    /// One member at a time is restarted, and all serve before the next restart.
    Restarts,
}

/// One line of the clients' output.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Line {
    /// Seconds since 1970.
    pub at: f64,
    pub client: String,
    /// What the client saw: `end`, `gap`, `repeat`, `reorder`, `old`, `twice` or `silence`. `started` and `summary` are about the program
    /// itself.
    pub saw: String,
    pub why: String,
    /// For a session: seconds since its last renewal, and its TTL in seconds.
    pub quiet: f64,
    pub ttl: f64,
    #[serde(flatten)]
    pub summary: Summary,
}

impl Line {
    /// Reads one line. Text that cannot be read as a line counts as a fault of the clients and is reported.
    pub fn read(text: &str) -> Line {
        serde_json::from_str(text).unwrap_or_else(|_| Line {
            saw: "unreadable".into(),
            why: text.into(),
            ..Line::default()
        })
    }

    /// Whether the client was rejected by a learner at a time when there was one. At any other time, a voter would have
    /// mistaken itself for a learner.
    pub fn is_rejection_by_learner(&self, learning: &[Range<SystemTime>]) -> bool {
        let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let was_then =
            |time: &Range<SystemTime>| (seconds(time.start)..seconds(time.end) + PROMOTION_SECONDS).contains(&self.at);
        self.saw == "end" && self.why.contains(LEARNER) && learning.iter().any(was_then)
    }

    /// Whether etcd shows this too.
    fn is_known(&self, treatment: Treatment) -> bool {
        let (faults, why) = (treatment == Treatment::Faults, self.why.as_str());
        match self.saw.as_str() {
            "started" | "summary" => true,
            "end" if self.ttl > 0.0 => faults && self.quiet + RENEWAL_SECONDS >= self.ttl,
            "end" if why.contains(COMPACTED) => faults,
            // etcd's library ends the observer when its member cannot respond for some seconds, or when revisions that
            // it missed are compacted.
            "end" if why == OBSERVER_CLOSED => faults,
            // This client asked the server to end its watch when there is no leader.
            "end" if self.client.starts_with("leader-requiring watch") => why == "etcdserver: no leader",
            "end" if self.client.starts_with("watch") => false,
            "end" if why.contains(NO_SPACE) => faults,
            "end" => REQUEST_FAILED.iter().any(|known| why.contains(known)),
            _ => false,
        }
    }
}

/// Totals of all clients.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub counts: BTreeMap<String, u64>,
    /// The longest time without a successful write, in seconds.
    pub pause: f64,
    /// The longest time from a write to its event, by watcher, in seconds.
    pub late: BTreeMap<String, f64>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts: Vec<String> = self.counts.iter().map(|(what, count)| format!("{count} {what}")).collect();
        let late = self.late.values().copied().fold(0.0, f64::max);
        write!(
            f,
            "{}; writes paused for {:.1} s at most, events came {late:.1} s late at most",
            counts.join(", "),
            self.pause
        )
    }
}

/// Returns the clients' totals, and a violation for everything that they would not have seen with etcd.
pub fn judge(lines: &[Line], treatment: Treatment) -> (Summary, Vec<Violation>) {
    let unknown = lines.iter().filter(|line| !line.is_known(treatment));
    let mut violations: Vec<Violation> = unknown
        .map(|Line { at, client, saw, why, quiet, .. }| {
            let since = if *quiet > 0.0 { format!(", {quiet:.1} s after its last renewal") } else { String::new() };
            Violation::ClientSaw { client: client.clone(), what: format!("{saw}: {why}{since} (at {at:.3})") }
        })
        .collect();
    let summary = lines.last().filter(|line| line.saw == "summary").map(|line| line.summary.clone());
    if summary.is_none() {
        let what = "they did not end, or not by themselves".to_owned();
        violations.push(Violation::ClientSaw { client: "all".into(), what });
    }
    (summary.unwrap_or_default(), violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUMMARY: &str =
        r#"{"at":9.0,"client":"all","saw":"summary","counts":{"writes":12},"pause":0.25,"late":{"watch at all":1.5}}"#;

    /// The lines that count as faults of the server.
    fn held(lines: &[&str], treatment: Treatment) -> Vec<String> {
        let lines: Vec<Line> = lines.iter().copied().chain([SUMMARY]).map(Line::read).collect();
        let (summary, violations) = judge(&lines, treatment);
        assert_eq!(summary.counts["writes"], 12);
        violations.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_a_member_that_is_being_replaced_may_reject_requests_as_a_learner() {
        let time = |seconds| UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        let is_excused = |at, why: &str| {
            let line = Line { at, saw: "end".into(), why: why.into(), ..Line::default() };
            line.is_rejection_by_learner(&[time(100)..time(110), time(200)..time(210)])
        };
        assert_eq!(
            [99.0, 105.0, 112.0, 150.0, 205.0].map(|at| is_excused(at, LEARNER)),
            [false, true, true, false, true]
        );
        assert!(!is_excused(105.0, "etcdserver: no leader"));
    }

    #[test]
    fn errors_that_etcd_also_shows_are_not_violations() {
        let both = [
            r#"{"at":1.5,"client":"all","saw":"started"}"#,
            r#"{"at":1.5,"client":"leader-requiring watch at all","saw":"end","why":"etcdserver: no leader"}"#,
            r#"{"at":1.5,"client":"locker 1","saw":"end","why":"waiting for the lock: etcdserver: request timed out"}"#,
        ];
        assert!(held(&both, Treatment::Restarts).is_empty());
        assert!(held(&both, Treatment::Faults).is_empty());
        let faults = [
            r#"{"at":1.5,"client":"locker 1","saw":"end","why":"the session ended","quiet":15.2,"ttl":15}"#,
            r#"{"at":1.5,"client":"locker 1","saw":"end","why":"waiting for the lock: etcdserver: mvcc: database space exceeded"}"#,
            r#"{"at":1.5,"client":"observer at all","saw":"end","why":"observing: the channel was closed"}"#,
            r#"{"at":1.5,"client":"watch at all","saw":"end","why":"etcdserver: mvcc: required revision has been compacted"}"#,
        ];
        assert!(held(&faults, Treatment::Faults).is_empty());
        assert_eq!(held(&faults, Treatment::Restarts).len(), faults.len());
    }

    #[test]
    fn errors_that_etcd_never_shows_are_violations() {
        let never = [
            r#"{"at":1.5,"client":"watch at all","saw":"end","why":"etcdserver: no leader"}"#,
            r#"{"at":1.5,"client":"leader-requiring watch at all","saw":"end","why":"the channel was closed without a reason"}"#,
            r#"{"at":1.5,"client":"locker 1","saw":"end","why":"waiting for the lock: lost watcher waiting for delete"}"#,
            r#"{"at":1.5,"client":"locker 1","saw":"end","why":"the session ended","quiet":4.0,"ttl":15}"#,
            r#"{"at":1.5,"client":"watch at all","saw":"gap","why":"version 7 after 5"}"#,
            "panic: runtime error",
        ];
        assert_eq!(held(&never, Treatment::Faults).len(), never.len());
    }

    #[test]
    fn clients_that_do_not_exit_are_a_violation() {
        let (_, violations) = judge(&[Line::read(r#"{"saw":"started"}"#)], Treatment::Faults);
        assert_eq!(violations.len(), 1);
    }
}
