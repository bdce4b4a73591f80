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
        let programs = [data.hold(kinds[0].name(), &programs[0])?, data.hold(kinds[1].name(), &programs[1])?];
        let machine = Machine::observe(&data.0)?;
        let versions = vec![version(kinds[0], &programs[0])?, version(kinds[1], &programs[1])?];
        eprintln!("{}: {command}", versions.join(" beside "));
        Ok(Self { programs, data, machine, versions })
    }
}
