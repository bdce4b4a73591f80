//! A child process other than a member, such as an API server or a backup command.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_harness::{Process, tie};

use crate::error::{Error, Result};

/// Dropping it kills the process.
pub(crate) struct Tool {
    name: &'static str,
    process: Process,
}

impl Tool {
    /// Starts it. Its output goes to a file in `dir`, which is also its home directory.
    pub fn spawn(name: &'static str, program: &Path, arguments: &[String], dir: &Path) -> Result<Self> {
        let mut command = Command::new(program);
        // The user's variables are about other clusters.
        tie(&mut command).args(arguments).env_clear().env("HOME", dir);
        Ok(Self { name, process: Process::start(command, &dir.join(format!("{name}.log")))? })
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Fails if it has exited.
    pub fn check(&mut self) -> Result<()> {
        self.process.exit_status().map_or(Ok(()), |_| Err(self.failure()))
    }

    /// Waits for its successful exit, but no longer than `limit`.
    pub async fn succeeds(mut self, limit: Duration) -> Result<()> {
        let status = self.process.exit_within(limit).await.ok_or(Error::NoAnswer { seconds: limit.as_secs() })?;
        if status.success() { Ok(()) } else { Err(self.failure()) }
    }

    fn failure(&self) -> Error {
        Error::Ended { server: self.name, log: self.process.log_tail() }
    }
}
