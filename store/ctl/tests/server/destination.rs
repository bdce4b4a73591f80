//! A backup destination for tests, with helpers that run `backup` commands on it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_backup::{Access, Archive};
use quorate_testkit::PEER;
use serde_json::Value;
use tempfile::TempDir;

use super::s3::{BUCKET, S3};
use super::side::{Side, new_dir};

/// Timeout for events that should happen soon, even on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// The URL of a destination, and the environment variables for it.
pub struct TestDestination {
    pub url: String,
    pub variables: Vec<(&'static str, String)>,
    /// The directory of the backups, unless they are in a bucket.
    pub dir: TempDir,
}

impl TestDestination {
    pub fn dir() -> TestDestination {
        let dir = tempfile::tempdir().unwrap();
        TestDestination { url: format!("file://{}", dir.path().display()), variables: Vec::new(), dir }
    }

    /// A bucket on a server.
    pub fn at(url: &str, variables: Vec<(&'static str, String)>) -> TestDestination {
        TestDestination { url: url.to_owned(), variables, dir: tempfile::tempdir().unwrap() }
    }

    pub fn bucket(s3: &S3) -> TestDestination {
        TestDestination::at(&format!("s3://{BUCKET}/some/prefix"), s3.variables("secret"))
    }

    pub fn run(&self, server: &Side, arguments: &[&str]) -> Output {
        let (command, more) = arguments.split_first().unwrap();
        let words = [&["backup", command, &self.url][..], more].concat();
        server.command(&words).envs(self.variables.clone()).output().unwrap()
    }

    /// The output of a command that must succeed.
    pub fn done(&self, server: &Side, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.run(server, arguments);
        assert!(status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }

    /// The error of a command that must fail.
    pub fn error_of(&self, server: &Side, arguments: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.run(server, arguments);
        assert!(!status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&stdout));
        String::from_utf8(stderr).unwrap()
    }

    pub fn make(&self, server: &Side, more: &[&str]) -> Value {
        let made = self.done(server, &[&["create", "-w=json"][..], more].concat());
        serde_json::from_str(made.lines().next().unwrap()).unwrap()
    }

    /// Creates the first backup of a new timeline, with the flag that the error names.
    pub fn take_over(&self, server: &Side, more: &[&str]) -> Value {
        let error = self.error_of(server, &["create"]);
        let flag = error.split([' ', '`']).find(|word| word.starts_with("--take-over=")).expect(&error);
        self.make(server, &[&[flag], more].concat())
    }

    pub fn list(&self, server: &Side) -> Vec<String> {
        self.done(server, &["list"]).lines().map(str::to_owned).collect()
    }

    /// Tries to restore into a new directory.
    pub fn try_restore(&self, server: &Side, more: &[&str]) -> Result<PathBuf, String> {
        let dir = new_dir("restored");
        let data = format!("--data-dir={}", dir.display());
        let (cluster, peer) = (format!("--initial-cluster=a={PEER}"), format!("--initial-advertise-peer-urls={PEER}"));
        let member = ["--name=a", &cluster, &peer, &data];
        let Output { status, stderr, .. } = self.run(server, &[&["restore"][..], more, &member].concat());
        if status.success() { Ok(dir) } else { Err(String::from_utf8(stderr).unwrap()) }
    }

    /// Restores, and starts a member on the result.
    pub fn restore(&self, server: &Side, more: &[&str]) -> Side {
        Side::quorate_on(self.try_restore(server, more).unwrap())
    }

    /// Restores and starts a member as soon as that is possible.
    pub fn restore_soon(&self, server: &Side, more: &[&str]) -> Side {
        Side::quorate_on(self.restored_soon(server, more))
    }

    /// Restores as soon as that is possible, and returns the data directory.
    pub fn restored_soon(&self, server: &Side, more: &[&str]) -> PathBuf {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.try_restore(server, more) {
                Ok(dir) => return dir,
                Err(error) => assert!(Instant::now() < deadline, "{more:?}: {error}"),
            }
        }
    }

    /// The files of all parts.
    pub fn parts(&self) -> Vec<PathBuf> {
        self.objects("parts")
    }

    /// The files below the directories with this name.
    pub fn objects(&self, dir: &str) -> Vec<PathBuf> {
        let mut objects = Vec::new();
        files(self.dir.path(), &mut objects);
        objects.retain(|path| path.components().any(|part| part.as_os_str() == dir));
        objects
    }

    /// The file of the part with the oldest keys of a backup.
    pub fn first_keys(&self, name: &str) -> PathBuf {
        let access =
            Access { environment: BTreeMap::new(), instance_credentials: false, patience: TIMEOUT, tell: |_| {} };
        let destination = Arc::new(quorate_backup::Destination::open(&self.url, &access).unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let manifest = runtime.block_on(async {
            let archive = Archive::all(&destination, None).await.unwrap().remove(0);
            archive.manifest(name).await.unwrap()
        });
        let id = manifest.parts.into_iter().find(|part| part.bucket == "key").unwrap().id;
        self.parts().into_iter().find(|path| path.ends_with(&id)).unwrap()
    }
}

fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files(&path, found) } else { found.push(path) }
    }
}

/// Asserts that both have the same content, whatever their addresses and ids are.
pub fn assert_same(ours: &mut Side, theirs: &mut Side) {
    for arguments in [&["endpoint", "hashkv"][..], &["get", "", "--prefix"], &["lease", "list"], &["user", "list"]] {
        assert_eq!(ours.run(arguments, ""), theirs.run(arguments, ""), "{arguments:?}");
    }
}

/// The current revision of a server.
pub fn revision(server: &Side) -> String {
    let found: Value = serde_json::from_str(&server.output(&["get", "x", "-w=json"])).unwrap();
    found["header"]["revision"].to_string()
}
