//! The findings, their output, and the support bundle.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::json;

use crate::render::table::escape_controls;

/// The most severe comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Requests fail, or a member is out of service.
    Error,
    /// The cluster works, but is at risk or slow.
    Warning,
    Note,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub severity: Severity,
    /// A stable name for scripts.
    pub check: &'static str,
    pub message: String,
    pub remedy: String,
}

/// The findings, and the files of the support bundle.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// By severity.
    pub findings: Vec<Finding>,
    files: Vec<(String, String)>,
}

impl Report {
    /// Adds a finding, unless another member has already reported it.
    pub(crate) fn add(
        &mut self,
        severity: Severity,
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let finding = Finding { severity, check, message: message.into(), remedy: remedy.into() };
        if !self.findings.contains(&finding) {
            self.findings.insert(self.findings.partition_point(|other| other.severity <= severity), finding);
        }
    }

    /// Adds a file to the support bundle. It must hold no values and no secrets.
    pub(crate) fn attach(&mut self, name: impl Into<String>, text: impl Into<String>) {
        self.files.push((name.into(), text.into()));
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.count(Severity::Error) > 0
    }

    fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    pub(crate) fn text(&self) -> String {
        let describe = |Finding { severity, check, message, remedy }: &Finding| {
            format!("{severity:?} ({check}): {}\n  Remedy: {}\n", escape_controls(message), escape_controls(remedy))
        };
        let summary = match (self.count(Severity::Error), self.count(Severity::Warning)) {
            (0, 0) => "No problems found.\n".to_owned(),
            (errors, warnings) => format!("Errors: {errors}, warnings: {warnings}\n"),
        };
        self.findings.iter().map(describe).chain([summary]).collect()
    }

    pub(crate) fn json(&self) -> String {
        format!("{}\n", json!({"findings": self.findings}))
    }

    /// Writes a gzipped tar archive. An existing file is never overwritten.
    pub(crate) fn write_bundle(&self, path: &Path) -> io::Result<()> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let now = jiff::Timestamp::now();
        let findings =
            ("findings.txt".to_owned(), format!("Version {} at {now:.0}\n{}", env!("CARGO_PKG_VERSION"), self.text()));
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        let appended = self.files.iter().chain([&findings]).try_for_each(|(name, text)| {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_mtime(now.as_second().unsigned_abs());
            archive.append_data(&mut header, format!("quorate-support/{name}"), text.as_bytes())
        });
        let written = appended.and_then(|()| archive.into_inner()?.finish().map(drop));
        // The write's error is the one to report.
        written.inspect_err(|_| drop(std::fs::remove_file(path)))
    }
}
