//! A child process other than a member, such as an API server or a backup command.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_harness::tie;

use crate::error::{Error, Result};
use crate::server::log_tail;

const POLL: Duration = Duration::from_millis(20);

/// Dropping it kills the process.
pub(crate) struct Tool {
    name: &'static str,
    child: Child,
    log: PathBuf,
}

impl Tool {
    /// Starts it. Its output goes to a file in `dir`, which is also its home directory.
    pub fn spawn(name: &'static str, program: &Path, arguments: &[String], dir: &Path) -> Result<Self> {
        let log = dir.join(format!("{name}.log"));
        let file = std::fs::File::create(&log).map_err(Error::file(&log))?;
        let child = tie(&mut Command::new(program))
            .args(arguments)
            // The user's variables are about other clusters.
            .env_clear()
            .env("HOME", dir)
            .stdin(Stdio::null())
            .stdout(file.try_clone().map_err(Error::file(&log))?)
            .stderr(file)
            .spawn()
            .map_err(Error::file(program))?;
        Ok(Self { name, child, log })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Fails if it has exited.
    pub fn check(&mut self) -> Result<()> {
        self.child.try_wait()?.map_or(Ok(()), |_| Err(self.failure()))
    }

    /// Waits for its successful exit, but no longer than `limit`.
    pub async fn succeeds(mut self, limit: Duration) -> Result<()> {
        let exit = async {
            loop {
                match self.child.try_wait()? {
                    Some(status) if status.success() => return Ok(()),
                    Some(_) => return Err(self.failure()),
                    None => tokio::time::sleep(POLL).await,
                }
            }
        };
        tokio::time::timeout(limit, exit).await.map_err(|_| Error::NoAnswer { seconds: limit.as_secs() })?
    }

    fn failure(&self) -> Error {
        Error::Ended { server: self.name, log: log_tail(&self.log) }
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        // It may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
