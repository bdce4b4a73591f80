//! Checks the metrics of a whole soak against their limits, to decide whether a server sustained its performance.

use std::{fmt, iter};

use serde::Serialize;

use super::cluster::MEMORY_BYTES;
use super::ledger::Complaints;
use super::row::Row;
use crate::server::Kind;
use crate::statistics::float;

/// Rejected requests, responses that contradict acknowledged writes, and elections: none is tolerated.
const FAILURES_MAX: f64 = 0.0;
/// The p99 at the end, as a multiple of the one at the beginning.
const P99_GROWTH_MAX: f64 = 1.2;
/// Files other than the log, as a multiple of the size in use.
const DISK_OVER_USE_MAX: f64 = 2.5;

/// Everything about one server.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Soaked {
    /// Which.
    pub server: Kind,
    /// Until its history had its full size.
    pub warm_up: Row,
    /// The rows after that, in order.
    pub rows: Vec<Row>,
    /// p99 of all requests in the first sixth of the rows.
    pub first_p99_ms: f64,
    /// p99 of all requests in the last sixth of the rows.
    pub last_p99_ms: f64,
    /// Requests without a response, or with an error.
    pub refused: Complaints,
    /// Responses, watches and a state that contradict what was acknowledged.
    pub wrong: Complaints,
}

impl Soaked {
    /// The warm-up and all rows, in order.
    pub fn all_rows(&self) -> impl Iterator<Item = &Row> {
        iter::once(&self.warm_up).chain(&self.rows)
    }
}

/// A metric with its limit.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Verdict {
    /// The metric's name.
    pub figure: &'static str,
    /// None when the server does not show it, which does not pass.
    pub found: Option<f64>,
    /// The most that passes.
    pub limit: f64,
}

impl Verdict {
    /// Whether it passes.
    pub fn holds(&self) -> bool {
        self.found.is_some_and(|found| found <= self.limit)
    }

    /// The value, formatted for tables.
    pub fn shown(&self) -> String {
        self.found.map_or_else(|| "unknown".into(), number)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}, and the limit is {}", self.figure, self.shown(), number(self.limit))
    }
}

/// Formats whole numbers without decimals, and all others with two.
pub fn number(number: f64) -> String {
    if number.fract() == 0.0 { format!("{number}") } else { format!("{number:.2}") }
}

/// All metrics that have a limit, always in the same order. Events that must never happen also count during the
/// warm-up.
pub fn judge(soaked: &Soaked) -> Vec<Verdict> {
    let Soaked { first_p99_ms, last_p99_ms, refused: rejected, wrong, .. } = soaked;
    let largest = |figure: fn(&Row) -> f64| soaked.all_rows().map(figure).reduce(f64::max);
    // Rows without the metric are skipped. If no row has it, it is unknown.
    let disk_over_use = soaked.all_rows().filter_map(|row| row.disk_over_use).reduce(f64::max);
    let verdict = |figure, found, limit| Verdict { figure, found, limit };
    vec![
        verdict("requests refused", Some(float(rejected.count)), FAILURES_MAX),
        verdict("wrong answers, watches and states", Some(float(wrong.count)), FAILURES_MAX),
        verdict("elections", Some(float(soaked.all_rows().map(|row| row.elections).sum())), FAILURES_MAX),
        verdict(
            "p99 of the last sixth over that of the first",
            (*first_p99_ms > 0.0).then(|| last_p99_ms / first_p99_ms),
            P99_GROWTH_MAX,
        ),
        verdict("disk without the log over the size in use", disk_over_use, DISK_OVER_USE_MAX),
        verdict(
            "resident memory of a member in MiB",
            largest(|row| (row.resident_bytes / MIB).round()),
            float(MEMORY_BYTES) / MIB,
        ),
    ]
}

const MIB: f64 = 1_048_576.0;

#[cfg(test)]
pub(super) mod tests {
    use super::super::row::tests::row;
    use super::*;

    pub fn soaked() -> Soaked {
        let calm = Row { elections: 0, ..row() };
        Soaked {
            server: Kind::Quorate,
            warm_up: Row { end_seconds: 0.0, ..calm.clone() },
            rows: vec![calm; 3],
            first_p99_ms: 10.0,
            last_p99_ms: 12.0,
            refused: Complaints::default(),
            wrong: Complaints::default(),
        }
    }

    fn broken(soaked: &Soaked) -> Vec<String> {
        judge(soaked).iter().filter(|verdict| !verdict.holds()).map(Verdict::to_string).collect()
    }

    fn with_row(change: impl FnOnce(&mut Row)) -> Soaked {
        let mut soaked = soaked();
        change(&mut soaked.rows[1]);
        soaked
    }

    #[test]
    fn results_at_their_limits_pass() {
        let mut at_limits = with_row(|row| {
            row.disk_over_use = Some(2.5);
            row.resident_bytes = float(MEMORY_BYTES);
        });
        assert_eq!(broken(&at_limits), Vec::<String>::new());
        at_limits.last_p99_ms = 1.0;
        assert_eq!(broken(&at_limits), Vec::<String>::new(), "faster is never worse");
    }

    #[test]
    fn each_bound_is_broken_by_its_own_metric_which_is_named_with_its_limit() {
        let complaints = Complaints { count: 2, first: Vec::new() };
        for (soaked, expected) in [
            (Soaked { refused: complaints.clone(), ..soaked() }, "requests refused: 2, and the limit is 0"),
            (Soaked { wrong: complaints, ..soaked() }, "wrong answers, watches and states: 2, and the limit is 0"),
            (with_row(|row| row.elections = 1), "elections: 1, and the limit is 0"),
            (
                Soaked { last_p99_ms: 12.5, ..soaked() },
                "p99 of the last sixth over that of the first: 1.25, and the limit is 1.20",
            ),
            (
                with_row(|row| row.disk_over_use = Some(3.0)),
                "disk without the log over the size in use: 3, and the limit is 2.50",
            ),
            (
                with_row(|row| row.resident_bytes = float(1025 << 20)),
                "resident memory of a member in MiB: 1025, and the limit is 1024",
            ),
        ] {
            assert_eq!(broken(&soaked), [expected]);
        }
    }

    #[test]
    fn of_the_warm_up_all_counts_but_its_latencies() {
        let of = |warm_up: Row| broken(&Soaked { warm_up, ..soaked() });
        assert_eq!(of(Row { elections: 1, ..soaked().warm_up }), ["elections: 1, and the limit is 0"]);
        assert_eq!(of(Row { p99_ms: 1e3, slowest_ms: 1e4, ..soaked().warm_up }), Vec::<String>::new());
    }

    #[test]
    fn an_unknown_value_does_not_pass() {
        let mut unknown = Soaked { first_p99_ms: 0.0, ..soaked() };
        unknown.warm_up.disk_over_use = None;
        unknown.rows.iter_mut().for_each(|row| row.disk_over_use = None);
        assert_eq!(broken(&unknown).len(), 2);
    }
}
