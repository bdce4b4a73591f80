//! The metrics of one interval of a soak: a minute, in a one-hour run.

pub use crate::compat::in_soak_row::*;

use std::time::Duration;

use serde::Serialize;

use super::load::Meter;
use super::reading::Reading;
use crate::server::Kind;
use crate::statistics::float;

/// The measurements between two readings of all members.
#[derive(Debug)]
pub struct Interval<'a> {
    /// Its end, since the end of the warm-up: 0 for the warm-up itself.
    pub end: Duration,
    /// Its length.
    pub length: Duration,
    /// The clients' responses.
    pub meter: &'a Meter,
    /// Number of new terms.
    pub elections: u64,
    /// Rows that compactions had made obsolete by its end.
    pub given_up: u64,
    /// CPU steal time on a virtual machine.
    pub stolen_percent: Option<f64>,
}

/// One row. Where members differ it has the largest; none where a member shows nothing of the kind.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[allow(missing_docs)]
pub struct Row {
    /// Since the end of the warm-up: 0 for the warm-up itself.
    pub end_seconds: f64,
    pub operations_per_second: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub slowest_ms: f64,
    pub elections: u64,
    /// Sum over all members.
    pub late_heartbeats: Option<f64>,
    pub resident_bytes: f64,
    pub disk_bytes: f64,
    /// Files other than the log, as a multiple of the size in use.
    pub disk_over_use: Option<f64>,
    /// By one member on average.
    pub written_bytes_per_put: Option<f64>,
    /// Rows that a compaction made obsolete and that a member still has.
    pub rows_to_sweep: Option<f64>,
    /// Sum over all members.
    pub cpu_us_per_operation: Option<f64>,
    /// Together with the previous field, this distinguishes a slower server from a slower machine.
    pub stolen_percent: Option<f64>,
}

impl Row {
    /// Computes a row from the same members' readings before and after the interval.
    pub fn of(stretch: &Interval<'_>, before: &[Reading], after: &[Reading]) -> Self {
        let sum = |readings: &[Reading]| readings.iter().map(|member| member.late_heartbeats).sum::<Option<f64>>();
        let each = |count: u64, figure: fn(&Reading) -> u64| {
            let grown = after.iter().map(figure).sum::<u64>() - before.iter().map(figure).sum::<u64>();
            (count > 0).then(|| float(grown) / float(count))
        };
        let most = |figure: fn(&Reading) -> u64| float(after.iter().map(figure).max().unwrap_or(0));
        let over_use =
            |member: &Reading| Some(float(member.disk.rest) / member.in_use_bytes.filter(|size| *size > 0.0)?);
        let to_sweep = |member: &Reading| Some((float(stretch.given_up) - member.swept?).max(0.0));
        let latencies = &stretch.meter.latencies;
        let writes = stretch.meter.writes * after.len() as u64;
        Self {
            end_seconds: stretch.end.as_secs_f64(),
            operations_per_second: float(latencies.len()) / stretch.length.as_secs_f64(),
            p50_ms: milliseconds(latencies.value_at_quantile(0.5)),
            p99_ms: milliseconds(latencies.value_at_quantile(0.99)),
            slowest_ms: milliseconds(latencies.max()),
            elections: stretch.elections,
            late_heartbeats: sum(after).zip(sum(before)).map(|(after, before)| after - before),
            resident_bytes: most(|member| member.resident_bytes),
            disk_bytes: most(|member| member.disk.log + member.disk.rest),
            disk_over_use: largest(after.iter().map(over_use)),
            written_bytes_per_put: each(writes, |member| member.written_bytes),
            rows_to_sweep: largest(after.iter().map(to_sweep)),
            cpu_us_per_operation: each(latencies.len(), |member| member.cpu_us),
            stolen_percent: stretch.stolen_percent,
        }
    }

    /// As in the table, below [`HEADING`].
    pub fn cells(&self, server: Kind) -> Vec<String> {
        let known = |figure: Option<f64>| figure.map_or_else(|| "-".into(), |figure| format!("{figure:.0}"));
        let mebibytes = |bytes: f64| format!("{:.0}", bytes / f64::from(1 << 20));
        let end = self.end_seconds.round() as u64;
        vec![
            if self.end_seconds > 0.0 { format!("{}:{:02}", end / 60, end % 60) } else { "warm-up".into() },
            server.name().into(),
            format!("{:.0}", self.operations_per_second),
            format!("{:.2}", self.p50_ms),
            format!("{:.2}", self.p99_ms),
            format!("{:.1}", self.slowest_ms),
            self.elections.to_string(),
            known(self.late_heartbeats),
            mebibytes(self.resident_bytes),
            mebibytes(self.disk_bytes),
            known(self.written_bytes_per_put),
            known(self.rows_to_sweep),
            known(self.cpu_us_per_operation),
            known(self.stolen_percent),
        ]
    }
}

/// The columns.
pub const HEADING: [&str; 14] = [
    "until",
    "server",
    "op/s",
    "p50 ms",
    "p99 ms",
    "slowest ms",
    "elections",
    "late heartbeats",
    "RSS MiB",
    "disk MiB",
    "written B/put",
    "rows to sweep",
    "CPU µs/op",
    "stolen %",
];

/// One line for a terminal, where the rows come one by one.
pub fn line(cells: &[String]) -> String {
    let cells = cells
        .iter()
        .zip(HEADING)
        .map(|(cell, heading)| format!("{cell:>width$}", width = heading.chars().count().max(7)));
    cells.collect::<Vec<_>>().join("  ")
}

/// Converts nanoseconds to milliseconds.
pub fn milliseconds(nanoseconds: u64) -> f64 {
    float(nanoseconds) / 1e6
}

/// None if one is unknown.
fn largest(figures: impl Iterator<Item = Option<f64>>) -> Option<f64> {
    figures.collect::<Option<Vec<_>>>()?.into_iter().reduce(f64::max)
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::reading::Disk;
    use super::*;
    use crate::window::histogram;

    pub fn row() -> Row {
        let mut meter = Meter { latencies: histogram(), writes: 100 };
        (1..=200).for_each(|latency| meter.latencies.saturating_record(latency * 1_000_000));
        let before = Reading { written_bytes: 1000, late_heartbeats: Some(1.0), ..Reading::default() };
        let after = Reading {
            resident_bytes: 5 << 20,
            cpu_us: 30_000,
            written_bytes: 201_000,
            disk: Disk { log: 8 << 20, rest: 2 << 20 },
            in_use_bytes: Some(f64::from(1 << 20)),
            late_heartbeats: Some(3.0),
            swept: Some(40.0),
        };
        let smaller = Reading { swept: Some(70.0), resident_bytes: 1, ..after };
        let (end, length) = (Duration::from_secs(90), Duration::from_secs(10));
        let stretch = Interval { end, length, meter: &meter, elections: 1, given_up: 60, stolen_percent: Some(7.0) };
        Row::of(&stretch, &[before, before], &[after, smaller])
    }

    #[test]
    fn a_row_has_the_worst_of_the_members_and_the_difference_of_counts() {
        let cells = row().cells(Kind::Quorate);
        assert_eq!(cells.len(), HEADING.len());
        assert_eq!(cells[..3], ["1:30", "quorate", "20"]);
        assert_eq!(cells[6..], ["1", "4", "5", "10", "2000", "20", "300", "7"]);
        // The histogram keeps three digits.
        assert_eq!(row().disk_over_use, Some(2.0));
        assert!((row().p50_ms - 100.0).abs() < 0.2 && (row().slowest_ms - 200.0).abs() < 0.2, "{:?}", row());
    }

    #[test]
    fn the_warm_up_does_not_count_as_measured_time() {
        assert_eq!(Row { end_seconds: 0.0, ..row() }.cells(Kind::Quorate)[..2], ["warm-up", "quorate"]);
    }

    #[test]
    fn values_that_a_member_does_not_expose_are_omitted() {
        let stretch_meter = Meter { latencies: histogram(), writes: 0 };
        let (end, length) = (Duration::from_secs(1), Duration::from_secs(1));
        let stretch = Interval { end, length, meter: &stretch_meter, elections: 0, given_up: 0, stolen_percent: None };
        let row = Row::of(&stretch, &[Reading::default()], &[Reading::default()]);
        assert_eq!(row.cells(Kind::Etcd)[7..], ["-", "0", "0", "-", "-", "-", "-"]);
        assert_eq!(row.disk_over_use, None);
    }
}
