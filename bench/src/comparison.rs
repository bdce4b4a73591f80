//! The setup of every comparison: both server binaries, a directory for their data, and facts about the machine.

use std::path::PathBuf;

use crate::arguments::Servers;
use crate::error::Result;
use crate::machine::Machine;
use crate::scratch_dir::ScratchDir;
use crate::server::{Kind, cache_dir, version};

/// Two servers that are about to be compared.
pub struct Comparison {
    /// In the order in which they run.
    pub programs: [PathBuf; 2],
    /// Where they write.
    pub data: ScratchDir,
    /// Where they run.
    pub machine: Machine,
    /// In the same order as `programs`.
    pub versions: Vec<String>,
}

impl Comparison {
    /// Finds both binaries, and reports their versions and the command that compares them.
    ///
    /// # Errors A binary is missing, or the directory for the data cannot be created.
    pub fn prepare(servers: &Servers, kinds: [Kind; 2], command: &str) -> Result<Self> {
        let [first, second] = kinds.map(|kind| {
            kind.program(if kind == Kind::Etcd { servers.etcd.as_ref() } else { servers.quorate.as_ref() })
        });
        Self::of(kinds, [first?, second?], servers.data.clone(), command)
    }

    /// The same with these binaries.
    ///
    /// # Errors The directory for the data cannot be created.
    pub fn of(kinds: [Kind; 2], programs: [PathBuf; 2], data: Option<PathBuf>, command: &str) -> Result<Self> {
        let data = ScratchDir::new(data.unwrap_or_else(|| cache_dir().join("bench-data")))?;
        let is_release_build = Kind::Quorate.program(None).is_ok_and(|built| programs.contains(&built));
        let commit = quorate_harness::built_commit().filter(|_| is_release_build);
        let programs = [data.hold(kinds[0].name(), &programs[0])?, data.hold(kinds[1].name(), &programs[1])?];
        let machine = Machine::observe(&data.0)?;
        let label = |at: usize| {
            version(kinds[at], &programs[at]).map(|version| with_commit(kinds[at], version, commit.as_deref()))
        };
        let versions = vec![label(0)?, label(1)?];
        eprintln!("{}: {command}", versions.join(" beside "));
        Ok(Self { programs, data, machine, versions })
    }
}

/// `make generate` reads the commit from a page in this form.
fn with_commit(kind: Kind, version: String, commit: Option<&str>) -> String {
    match (kind, commit) {
        (Kind::Quorate, Some(commit)) => format!("{version} ({commit})"),
        _ => version,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_build_under_test_is_labelled_with_the_commit() {
        let labels =
            [Kind::Quorate, Kind::Baseline, Kind::Etcd].map(|kind| with_commit(kind, "1.0".into(), Some("ab")));
        assert_eq!(labels, ["1.0 (ab)", "1.0", "1.0"]);
        assert_eq!(with_commit(Kind::Quorate, "1.0".into(), None), "1.0");
    }
}
