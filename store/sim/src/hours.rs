//! The log of simulated hours: one line for each run of a suite, and their totals.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

use crate::suite::{Suite, Summary};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{operation} of {} failed: {source}", .path.display())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    #[error("line {line} of {} is not a valid record of simulated hours: {text:?}; remove it", .path.display())]
    Line { path: PathBuf, line: usize, text: String },
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { operation, path: path.to_owned(), source }
}

/// One line of the log.
#[derive(Debug, Clone, PartialEq)]
pub struct Line {
    /// Day of the run in UTC, as 2026-01-31.
    pub day: String,
    pub commit: String,
    pub first_seed: u64,
    pub seeds: u64,
    pub members: u64,
    pub fault_seconds: u64,
    pub simulated_hours: f64,
    pub violations: u64,
}

impl Line {
    pub fn of(suite: &Suite, summary: &Summary, commit: &str) -> Line {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Line {
            day: day(since_epoch.as_secs() / 86_400),
            commit: commit.to_owned(),
            first_seed: suite.first_seed,
            seeds: summary.seeds,
            members: suite.options.members,
            fault_seconds: suite.options.fault_micros / 1_000_000,
            simulated_hours: summary.simulated_micros as f64 / 3.6e9,
            violations: summary.failures.len() as u64,
        }
    }

    fn encode(&self) -> String {
        let Line { day, commit, first_seed, seeds, members, fault_seconds, simulated_hours, violations } = self;
        format!(
            "{day}\t{commit}\t{first_seed}\t{seeds}\t{members}\t{fault_seconds}\t{simulated_hours:.4}\t{violations}\n"
        )
    }

    fn decode(text: &str) -> Option<Line> {
        let fields: Vec<&str> = text.split('\t').collect();
        let [day, commit, first_seed, seeds, members, fault_seconds, hours, violations] = fields.try_into().ok()?;
        Some(Line {
            day: day.to_owned(),
            commit: commit.to_owned(),
            first_seed: first_seed.parse().ok()?,
            seeds: seeds.parse().ok()?,
            members: members.parse().ok()?,
            fault_seconds: fault_seconds.parse().ok()?,
            simulated_hours: hours.parse().ok()?,
            violations: violations.parse().ok()?,
        })
    }
}

/// The date of a day counted from 1970-01-01, as 2026-01-31.
fn day(days: u64) -> String {
    let at = i64::try_from(days.saturating_mul(86_400)).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    at.unwrap_or(Timestamp::MAX).strftime("%Y-%m-%d").to_string()
}

/// Adds a line, creating the log when there is none.
///
/// # Errors
/// The file cannot be written.
pub fn append(path: &Path, line: &Line) -> Result<(), Error> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).map_err(io_error("creation", parent))?;
    }
    let opened = std::fs::OpenOptions::new().create(true).append(true).open(path);
    opened.and_then(|mut file| file.write_all(line.encode().as_bytes())).map_err(io_error("writing", path))
}

/// All lines, oldest first.
///
/// # Errors
/// The file cannot be read, or a line is malformed.
pub fn read(path: &Path) -> Result<Vec<Line>, Error> {
    let text = std::fs::read_to_string(path).map_err(io_error("reading", path))?;
    let decode = |(number, text): (usize, &str)| {
        let bad = || Error::Line { path: path.to_owned(), line: number + 1, text: text.to_owned() };
        Line::decode(text).ok_or_else(bad)
    };
    text.lines().enumerate().map(decode).collect()
}

/// The totals of all runs in a log.
pub fn totals(lines: &[Line]) -> String {
    let seeds: u64 = lines.iter().map(|line| line.seeds).sum();
    let hours: f64 = lines.iter().map(|line| line.simulated_hours).sum();
    let violations: u64 = lines.iter().map(|line| line.violations).sum();
    format!("{seeds} seeds, {hours:.1} simulated hours, {violations} failed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(commit: &str, seeds: u64) -> Line {
        let (day, commit) = ("2026-02-28".to_owned(), commit.to_owned());
        let violations = u64::from(seeds == 2);
        Line { day, commit, first_seed: 1, seeds, members: 3, fault_seconds: 30, simulated_hours: 1.5, violations }
    }

    #[test]
    fn days_are_counted_over_leap_years() {
        assert_eq!((day(0), day(59), day(789)), ("1970-01-01".into(), "1970-03-01".into(), "1972-02-29".into()));
        assert_eq!((day(20_453), day(20_818)), ("2025-12-31".into(), "2026-12-31".into()));
    }

    #[test]
    fn a_log_keeps_every_run_and_sums_them_up() {
        let dir = std::env::temp_dir().join(format!("quorate-sim-hours-{}", std::process::id()));
        let log = dir.join("hours.tsv");
        let runs = [line("a", 1), line("b", 2), line("a", 3)];
        for run in &runs {
            append(&log, run).unwrap();
        }
        let lines = read(&log).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        assert_eq!(lines, runs);
        assert_eq!(totals(&lines), "6 seeds, 4.5 simulated hours, 1 failed");
    }
}
