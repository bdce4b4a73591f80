//! The results of a run as a file, which can be read again.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::machine::Machine;
use crate::measurement::Measurement;
use crate::summary::{Summary, summarize};

/// Everything about a run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// Heading of its results.
    #[serde(default)]
    pub title: String,
    /// Where and when.
    pub machine: Machine,
    /// Of the other server and of Quorate.
    pub versions: Vec<String>,
    /// What does it again.
    #[serde(default)]
    pub command: String,
    /// A row for each cell.
    #[serde(skip_deserializing)]
    pub summary: Vec<Summary>,
    /// All that the summary is made of.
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
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("results.json");
        let written = serde_json::to_string(&report())?;
        fs::write(&file, &written)?;
        assert_eq!(serde_json::to_string(&Report::read(&file)?)?, written);
        fs::write(&file, "{}")?;
        assert!(Report::read(&file).unwrap_err().to_string().contains("holds no results"));
        Ok(())
    }
}
