//! An S3 server for tests, with one bucket in a temporary directory.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::Signal;
use quorate_testkit::{Process, free_address, tool_path};
use tempfile::TempDir;

pub const BUCKET: &str = "backups";

pub struct S3 {
    server: Process,
    pub address: String,
    dir: TempDir,
}

impl S3 {
    pub fn start() -> S3 {
        let dir = tempfile::tempdir().unwrap();
        // Attributes are stored in a directory, because not every file system supports them.
        std::fs::create_dir_all(dir.path().join("buckets").join(BUCKET)).unwrap();
        std::fs::create_dir(dir.path().join("attributes")).unwrap();
        let address = free_address();
        let server = S3::serve(&address, dir.path(), "secret");
        S3 { server, address, dir }
    }

    /// Starts it again, at the same address and with the same objects, but with another secret.
    pub fn restart(&mut self, secret: &str) {
        self.server.kill();
        self.server = S3::serve(&self.address, self.dir.path(), secret);
    }

    fn serve(address: &str, dir: &Path, secret: &str) -> Process {
        let mut command = Command::new(tool_path("versitygw"));
        command
            .args(["--access=somebody", &format!("--secret={secret}"), "--quiet", "--port", address, "posix"])
            .arg("--sidecar")
            .arg(dir.join("attributes"))
            .arg(dir.join("buckets"));
        Process::listening(command.env_clear().stdout(Stdio::null()).stderr(Stdio::null()), address)
    }

    /// The environment variables for a client.
    pub fn variables(&self, secret: &str) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("AWS_ACCESS_KEY_ID", "somebody".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
        ]
    }

    /// The directory with the objects of the bucket.
    pub fn objects(&self) -> PathBuf {
        self.dir.path().join("buckets").join(BUCKET)
    }

    /// Sends a signal, for example SIGSTOP and SIGCONT to make it slow.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal);
    }
}
