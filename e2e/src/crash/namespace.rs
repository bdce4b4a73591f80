//! Mount namespaces for the disks of a run, and network namespaces for members that need one.
//!
//! Disks are not mounted in the machine's own mount namespace. If another process (a container runtime, for example)
//! copies the mounts at the wrong moment, it keeps a disk's old file system alive after a simulated power cut. Mounting
//! the image again would then give back that old file system with its cached data.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::Error;
use super::command::run;

/// A namespace that exists as long as this value, also when the test is killed: its holder process ends when its input is closed. The
/// mounts disappear with it.
pub struct Namespace {
    holder: Child,
    with_network: bool,
}

impl Namespace {
    /// Creates a mount namespace.
    pub fn create() -> Result<Namespace, Error> {
        Namespace::make(false)
    }

    /// Creates a mount namespace and a network namespace. In the latter only the loopback interface is up.
    pub fn create_with_network() -> Result<Namespace, Error> {
        Namespace::make(true)
    }

    fn make(with_network: bool) -> Result<Namespace, Error> {
        if !nix::unistd::geteuid().is_root() {
            return Err(Error::NotRoot);
        }
        let mut holder = Command::new("unshare")
            .args(["--mount", "--propagation", "private"])
            .args(with_network.then_some("--net"))
            .args(["sh", "-c", "echo made; exec cat"])
            // Ctrl-C in a terminal must only reach the harness, because the harness needs its namespaces until the members have ended.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(Error::io("run", "unshare"))?;
        let output = holder.stdout.as_mut().expect("the output is piped");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).map_err(Error::io("read from", "unshare"))?;
        if line.trim() != "made" {
            return Err(Error::Command { command: "unshare --mount".to_owned(), output: line });
        }
        let namespace = Namespace { holder, with_network };
        if with_network {
            run(namespace.command("ip").args(["link", "set", "lo", "up"]))?;
        }
        Ok(namespace)
    }

    /// A command that runs inside the namespace. `spawn` gives its real process ID.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--mount=/proc/{}/ns/mnt", self.holder.id()));
        if self.with_network {
            command.arg(format!("--net=/proc/{}/ns/net", self.holder.id()));
        }
        command.arg("--").arg(program);
        command
    }

    /// The ID of a process that is in the namespace as long as this value exists.
    pub fn holder(&self) -> u32 {
        self.holder.id()
    }

    /// The path that this process, which is outside, must use for the file `path` inside.
    pub fn seen(&self, path: &Path) -> PathBuf {
        let inside = path.strip_prefix("/").expect("a workspace has an absolute path");
        PathBuf::from(format!("/proc/{}/root", self.holder.id())).join(inside)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
