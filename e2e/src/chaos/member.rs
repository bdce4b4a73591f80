//! One member: a real `quorate` process in its own network namespace and on its own disk, and the faults that can be applied to it.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::signal::Signal;

use super::slow_disk::SlowDisk;
use crate::crash::Error;
use crate::crash::command::run;
use crate::crash::disk::Disk;
use crate::crash::namespace::Namespace;
use crate::crash::process::{Process, server_binary, tail};

/// Time limit after a SIGTERM: the member transfers leadership, ends its streams and flushes its database.
const TERMINATE_WITHIN: Duration = Duration::from_secs(60);

/// The member's data directory, relative to its disk.
const DATA: &str = "data";

/// The file that fills the disk.
const FILLER: &str = "filler";

/// The filler grows in pieces of the first size until one does not fit, then in pieces of the next size, down to one block.
const FILLER_PIECES: [i64; 4] = [256 << 20, 4 << 20, 64 << 10, 4 << 10];

/// Whether `$QUORATE_BIN` is a real etcd, judged by its file name. The run then shows how etcd behaves under the same faults. etcd does not
/// get the flags that only Quorate has.
pub fn server_is_etcd() -> bool {
    server_binary().is_ok_and(|binary| is_etcd(&binary))
}

/// The flags with which this binary keeps so little of its log that a member which was stopped or cut off sometimes needs a snapshot.
fn short_log_flags(binary: &Path) -> [&'static str; 2] {
    let is_3_5 = || {
        Command::new(binary).arg("--version").output().is_ok_and(|run| run.stdout.starts_with(b"etcd Version: 3.5."))
    };
    match is_etcd(binary) {
        false => ["--snapshot-catchup-entries=50", "--wal-keep-bytes=1"],
        true if is_3_5() => ["--experimental-snapshot-catchup-entries=50", "--snapshot-count=500"],
        true => ["--snapshot-catchup-entries=50", "--snapshot-count=500"],
    }
}

fn is_etcd(binary: &Path) -> bool {
    binary.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"etcd"))
}

/// The settings of a member, except its directory.
#[derive(Debug, Clone)]
pub struct Settings {
    pub name: String,
    /// These flags never change: URLs, initial cluster, certificates.
    pub flags: Vec<String>,
}

pub struct Member {
    settings: Settings,
    disk: Disk,
    namespace: Arc<Namespace>,
    /// The member's log file. It is on the machine's disk, so a simulated power cut does not corrupt it.
    log: PathBuf,
    process: Option<Process>,
    group: Option<SlowDisk>,
    /// The member's monotonic clock and its clock since boot are this many seconds ahead of the machine's clocks.
    clock_offset: i64,
    /// It was added to an existing cluster.
    joins: bool,
    /// The CPU that only this member uses, if it has one.
    processor: Option<usize>,
    binary: Option<PathBuf>,
    pub(super) has_short_log: bool,
}

impl Member {
    /// Creates a member without starting it. `group` is the cgroup that limits the speed of its disk.
    pub fn new(
        settings: Settings,
        disk: Disk,
        namespace: Arc<Namespace>,
        log: PathBuf,
        group: Option<SlowDisk>,
    ) -> Member {
        let (clock_offset, joins, processor) = (0, false, None);
        Member {
            settings,
            disk,
            namespace,
            log,
            process: None,
            group,
            clock_offset,
            joins,
            processor,
            binary: None,
            has_short_log: false,
        }
    }

    pub fn name(&self) -> &str {
        &self.settings.name
    }

    /// The process ID; `None` while it does not run.
    pub fn process_id(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        tail(&self.log)
    }

    pub fn log(&self) -> &Path {
        &self.log
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(super) fn is_etcd(&self) -> bool {
        self.binary.as_deref().map_or_else(server_is_etcd, is_etcd)
    }

    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// The exit status if the process has exited on its own. After that the member counts as stopped.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut().and_then(Process::ended)?;
        self.process = None;
        Some(status)
    }

    pub fn start(&mut self) -> Result<(), Error> {
        assert!(self.process.is_none(), "member {} runs already", self.settings.name);
        let binary = self.binary.clone().map_or_else(server_binary, Ok)?;
        let mut around: Vec<String> = Vec::new();
        if self.clock_offset != 0 {
            let offset = self.clock_offset.to_string();
            around
                .extend(["unshare", "--time", "--monotonic", &offset, "--boottime", &offset, "--"].map(str::to_owned));
        }
        if let Some(processor) = self.processor {
            around.extend(["taskset", "--cpu-list", &processor.to_string()].map(str::to_owned));
        }
        around.push(binary.display().to_string());
        let mut command = self.disk.command(&around[0]);
        command.args(&around[1..]);
        let state = if self.joins { "existing" } else { "new" };
        command
            .arg(format!("--name={}", self.settings.name))
            .arg(format!("--data-dir={}", self.disk.path().join(DATA).display()))
            .arg(format!("--initial-cluster-state={state}"))
            .args(self.has_short_log.then(|| short_log_flags(&binary)).into_iter().flatten())
            .args(&self.settings.flags);
        let process = Process::start(&self.settings.name, command, &self.log)?;
        if let Some(group) = &self.group {
            group.enter(process.id())?;
        }
        self.process = Some(process);
        Ok(())
    }

    /// Sends SIGKILL and waits until the process is gone. A stalled disk is resumed first, because a process that waits for it cannot die,
    /// and because its mount could never be removed.
    pub fn kill(&mut self) {
        self.disk.resume();
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }

    /// Sends SIGTERM and returns the exit status. If the process does not end in time, kills it and returns `None`.
    pub async fn terminate(&mut self) -> Option<ExitStatus> {
        let mut process = self.process.take()?;
        let status = process.terminate(TERMINATE_WITHIN).await?;
        // etcd closes everything and then lets the signal end the process.
        let as_etcd = self.is_etcd() && status.signal() == Some(Signal::SIGTERM as i32);
        Some(if as_etcd { ExitStatus::default() } else { status })
    }

    /// SIGSTOP.
    pub async fn pause(&self) -> Result<(), Error> {
        match &self.process {
            Some(process) => process.freeze().await,
            None => Ok(()),
        }
    }

    /// SIGCONT.
    pub fn resume(&self) {
        if let Some(process) = &self.process {
            process.thaw();
        }
    }

    /// Limits the writes of the process to its disk; 0 removes the limit.
    pub fn slow_disk(&self, writes_per_second: u32) -> Result<(), Error> {
        match (&self.group, self.disk.device()?) {
            (Some(group), Some(device)) => group.limit(&device, writes_per_second),
            _ => Err(Error::io("slow-disk needs the io or blkio controller in", "/sys/fs/cgroup")(
                std::io::ErrorKind::Unsupported.into(),
            )),
        }
    }

    pub(super) fn limit_cpu(&self, millicores: Option<u32>) -> Result<(), Error> {
        match (&self.group, self.process_id()) {
            (Some(group), Some(process)) => group.limit_cpu(process, millicores),
            (Some(_), None) => Ok(()),
            (None, _) => Err(Error::io("cpu-limit needs the io or blkio controller in", "/sys/fs/cgroup")(
                std::io::ErrorKind::Unsupported.into(),
            )),
        }
    }

    /// Replaces the binary of `server_binary` from its next start on.
    pub(super) fn set_binary(&mut self, binary: &Path) {
        self.binary = Some(binary.to_owned());
    }

    /// From its next start on, its clocks are this many seconds ahead.
    pub fn set_clock_offset(&mut self, seconds: i64) {
        self.clock_offset = seconds;
    }

    /// From its next start on, it runs on this CPU only.
    pub fn set_processor(&mut self, processor: usize) {
        self.processor = Some(processor);
    }

    /// Deletes its data. At its next start it joins the existing cluster.
    pub fn wipe(&mut self) -> Result<(), Error> {
        assert!(self.process.is_none(), "member {} still runs", self.settings.name);
        let data = self.namespace.seen(self.disk.path()).join(DATA);
        fs::remove_dir_all(&data).map_err(Error::io("remove", &data))?;
        self.joins = true;
        Ok(())
    }

    /// Fills the disk completely, including the part that is reserved for root.
    pub fn fill_disk(&self) -> Result<(), Error> {
        let path = self.namespace.seen(self.disk.path()).join(FILLER);
        let file = File::create(&path).map_err(Error::io("create", &path))?;
        let mut length = 0;
        for piece in FILLER_PIECES {
            while fallocate(&file, FallocateFlags::empty(), length, piece).is_ok() {
                length += piece;
            }
        }
        Ok(())
    }

    /// Frees the space again, durably: a later power cut must not bring the filler back.
    pub fn empty_disk(&self) -> Result<(), Error> {
        run(self.disk.command("rm").arg("-f").arg(self.disk.path().join(FILLER)))?;
        run(self.disk.command("sync").arg("-f").arg(self.disk.path()))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}
