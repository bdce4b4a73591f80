//! A continuous backup that runs concurrently with the clients, using `quoratectl backup`: a full backup, and then
//! every change.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_harness::tie;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr};

use crate::error::{Error, Result};
use crate::grpc::Endpoint;
use crate::scratch_dir::ScratchDir;

/// The line that `backup follow` prints once it knows its start revision.
const BEGUN: &str = "Following cluster";

/// A running backup. Dropping it kills its process and removes its data. That takes a moment, so drop it after the
/// window.
pub struct Backup {
    following: Quoratectl,
    _dir: ScratchDir,
}

impl Backup {
    /// Makes a backup in a new directory, and returns when every later change follows.
    ///
    /// # Errors
    /// The directory is there already, or `quoratectl` fails.
    pub async fn begin(program: &Path, endpoint: Endpoint, dir: PathBuf) -> Result<Self> {
        let dir = ScratchDir::new(dir)?;
        let path = dir.0.canonicalize().map_err(Error::file(&dir.0))?;
        let destination = format!("file://{}", path.display());
        Quoratectl::start(program, "create", endpoint, &destination)?.succeeds().await?;
        let mut following = Quoratectl::start(program, "follow", endpoint, &destination)?;
        following.await_output(BEGUN).await?;
        Ok(Self { following, _dir: dir })
    }

    /// Continues for this long, and returns when everything written by then is stored.
    ///
    /// # Errors
    /// Some changes are not stored.
    pub async fn follow(&mut self, length: Duration) -> Result<()> {
        tokio::time::sleep(length).await;
        self.following.terminate();
        self.following.succeeds().await
    }
}

/// One `quoratectl backup`. It is killed with this value.
struct Quoratectl {
    process: Child,
    stderr: BufReader<ChildStderr>,
    /// The output read so far.
    output: String,
}

impl Quoratectl {
    fn start(program: &Path, action: &str, endpoint: Endpoint, destination: &str) -> Result<Self> {
        let mut command = std::process::Command::new(program);
        tie(&mut command)
            .args(["backup", action, destination, &format!("--endpoints={}", endpoint.url())])
            // Members with TLS have made their certificates themselves.
            .arg("--insecure-skip-tls-verify")
            // The user's variables are about other clusters.
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut command = tokio::process::Command::from(command);
        let mut process = command.kill_on_drop(true).spawn().map_err(Error::file(program))?;
        let stderr = BufReader::new(process.stderr.take().expect("it is piped"));
        Ok(Self { process, stderr, output: String::new() })
    }

    /// Waits until it has printed this text.
    async fn await_output(&mut self, text: &str) -> Result<()> {
        while !self.output.contains(text) {
            if self.stderr.read_line(&mut self.output).await? == 0 {
                return Err(self.failure());
            }
        }
        Ok(())
    }

    /// Asks it to end.
    fn terminate(&self) {
        if let Some(id) = self.process.id() {
            // It may have exited already, which its status shows.
            let _ = kill(Pid::from_raw(id.cast_signed()), Signal::SIGTERM);
        }
    }

    /// Waits for its end.
    async fn succeeds(&mut self) -> Result<()> {
        self.stderr.read_to_string(&mut self.output).await?;
        if self.process.wait().await?.success() { Ok(()) } else { Err(self.failure()) }
    }

    fn failure(&mut self) -> Error {
        Error::Backup { said: std::mem::take(&mut self.output) }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use super::*;

    #[tokio::test]
    async fn a_failed_backup_reports_why_and_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("backup");
        let endpoint = SocketAddr::from((Ipv4Addr::LOCALHOST, 1)).into();
        // The shell treats the first argument as a script, which does not exist. It opens no connection.
        let begun = Backup::begin(Path::new("/bin/sh"), endpoint, dir.clone()).await;
        let error = begun.map(drop).unwrap_err().to_string();
        assert!(error.contains("No such file"), "{error}");
        assert!(!dir.exists());
    }
}
