//! The log of all chaos runs on this machine: one line for each run, and the totals.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use jiff::Timestamp;

use super::{Error, Report};

const HEADING: &str = "date\tcommit\tmembers\tseconds\toperations\tfaults\tviolations\n";

/// The path of the log.
pub fn log_path() -> PathBuf {
    crate::kubernetes::cache_dir().join("logs/chaos-hours.tsv")
}

/// Adds a run to the log. Creates the log if there is none.
pub fn append(log: &Path, report: &Report) -> Result<(), Error> {
    let io = |doing: &'static str| move |source| crate::crash::Error::Io { doing, path: log.to_owned(), source };
    if let Some(dir) = log.parent() {
        fs::create_dir_all(dir).map_err(io("create the directory of"))?;
    }
    let fresh = !log.exists();
    let line = format!(
        "{}\t{}\t{}\t{}\t{}\t{}\t{}\n",
        date(SystemTime::now()),
        quorate_harness::built_commit().as_deref().unwrap_or("unknown"),
        report.plan.members,
        report.struck_for.as_secs(),
        report.operations(),
        report.fault_count(),
        report.violations.len(),
    );
    let text = if fresh { format!("{HEADING}{line}") } else { line };
    // A single write, so that concurrent runs do not mix their lines.
    let mut file = fs::File::options().create(true).append(true).open(log).map_err(io("open"))?;
    file.write_all(text.as_bytes()).map_err(io("write"))?;
    Ok(())
}

/// The totals of all runs in a log.
pub fn totals(log: &Path) -> Result<String, Error> {
    let text = fs::read_to_string(log).map_err(crate::crash::Error::io("read", log))?;
    let (mut runs, mut sums) = (0, [0_u64; 4]);
    for (number, line) in text.lines().enumerate().skip(1) {
        let numbers: Result<Vec<u64>, _> = line.split('\t').skip(2).map(str::parse).collect();
        let Ok(&[_members, seconds, operations, faults, violations]) = numbers.as_deref() else {
            return Err(Error::Hours { path: log.display().to_string(), line: number + 1 });
        };
        runs += 1;
        for (sum, of_run) in sums.iter_mut().zip([seconds, operations, faults, violations]) {
            *sum += of_run;
        }
    }
    let [seconds, operations, faults, violations] = sums;
    let hours = seconds as f64 / 3_600.0;
    Ok(format!("{runs} runs, {hours:.1} hours, {operations} operations, {faults} faults, {violations} violations"))
}

/// Year, month and day in UTC, as 2026-01-31.
fn date(now: SystemTime) -> String {
    Timestamp::try_from(now).unwrap_or(Timestamp::MAX).strftime("%Y-%m-%d").to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        let at = |seconds| date(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(0), "1970-01-01");
        assert_eq!(at(951_782_400), "2000-02-29");
        assert_eq!(at(1_709_164_799), "2024-02-28");
        assert_eq!(at(1_767_225_600), "2026-01-01");
    }

    #[test]
    fn the_runs_of_a_log_are_summed_up() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("hours.tsv");
        let runs = "2026-01-01\taaa\t3\t1800\t10\t2\t0\n2026-01-02\tbbb\t5\t5400\t7\t1\t1\n";
        fs::write(&log, format!("{HEADING}{runs}")).unwrap();
        assert_eq!(totals(&log).unwrap(), "2 runs, 2.0 hours, 17 operations, 3 faults, 1 violations");

        for bad in ["three", "3\t1800\t10\t2", "3\t1800\t10\t2\t0\t0"] {
            fs::write(&log, format!("{HEADING}2026-01-01\taaa\t{bad}\n")).unwrap();
            assert!(totals(&log).unwrap_err().to_string().contains("line 2"), "{bad}");
        }
    }
}
