//! The results of a run, in a file format that can be read back.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::machine::Machine;
use crate::measurement::Measurement;
use crate::server::Kind;
use crate::summary::{Summary, summarize};

/// Everything about a run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Heading of its results.
    #[serde(default)]
    pub title: String,
    /// Where and when.
    pub machine: Machine,
    /// The versions of the other server and of Quorate.
    pub versions: Vec<String>,
    /// The command that repeats the run.
    #[serde(default)]
    pub command: String,
    /// A row for each cell.
    #[serde(skip_deserializing)]
    pub summary: Vec<Summary>,
    /// The inputs of the summary.
    pub measurements: Vec<Measurement>,
    /// Measurements that failed, and why.
    #[serde(default)]
    pub failures: Vec<String>,
}

impl Report {
    /// Reads a file that `run --output FILE.json` wrote.
    ///
    /// # Errors
    /// It cannot be read, or is another kind of file.
    pub fn read(file: &Path) -> Result<Self> {
        let text = fs::read_to_string(file).map_err(Error::file(file))?;
        let read = serde_json::from_str::<Self>(&text).map_err(|source| Error::Results { path: file.into(), source });
        let mut report = read?;
        report.summary = summarize(&report.measurements);
        Ok(report)
    }

    /// Reads the files of one page.
    ///
    /// # Errors
    /// As [`Report::read`], or one table would have ratios to etcd and to another build.
    pub fn read_all(files: &[PathBuf]) -> Result<Vec<Self>> {
        let reports = files.iter().map(|file| Self::read(file)).collect::<Result<Vec<_>>>()?;
        let has_baseline = |report: &Self| report.measurements.iter().any(|done| done.server == Kind::Baseline);
        let is_mixed =
            |pair: &[Self]| pair[0].title == pair[1].title && has_baseline(&pair[0]) != has_baseline(&pair[1]);
        match reports.windows(2).position(is_mixed) {
            Some(at) => Err(Error::Options(format!(
                "of {} and {} only one was measured beside etcd: give each a page of its own",
                files[at].display(),
                files[at + 1].display()
            ))),
            None => Ok(reports),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::machine::tests::machine;
    use crate::summary::tests::three_rounds;

    pub(crate) fn report() -> Report {
        let measurements = three_rounds();
        Report {
            title: "Requests".into(),
            machine: machine(),
            versions: vec!["etcd 3".into(), "quorate 0".into()],
            command: "quorate-bench run --suite quick".into(),
            summary: summarize(&measurements),
            measurements,
            failures: Vec::new(),
        }
    }

    #[test]
    fn a_written_report_is_read_back() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("results.json");
        let written = serde_json::to_string(&report())?;
        fs::write(&file, &written)?;
        assert_eq!(serde_json::to_string(&Report::read(&file)?)?, written);
        let against = dir.path().join("against.json");
        fs::write(&against, written.replace(r#""server":"etcd""#, r#""server":"baseline""#))?;
        assert_eq!(Report::read_all(&[file.clone(), file.clone()])?.len(), 2);
        assert!(Report::read_all(&[file.clone(), against]).unwrap_err().to_string().contains("only one was measured"));
        fs::write(&file, "{}")?;
        assert!(Report::read(&file).unwrap_err().to_string().contains("holds no results"));
        Ok(())
    }
}
