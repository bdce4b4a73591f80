//! Runs Quorate and etcd servers as child processes, which stop when the test ends.

use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use quorate_harness::Process;
use tempfile::{NamedTempFile, TempDir};

use crate::flags::single_member_flags;
use crate::paths::{etcd_path, quorate_path};
use crate::ports::{Port, free_port};
use crate::process::{await_ready, start_member};

/// A single member with its own temporary directory.
pub struct Server {
    process: Process,
    dir: TempDir,
    port: Port,
    _log: NamedTempFile,
}

impl Server {
    pub fn quorate(flags: &[&str]) -> Server {
        Server::start(&quorate_path(), "http", flags, new_dir())
    }

    pub fn quorate_tls(flags: &[&str]) -> Server {
        Server::start(&quorate_path(), "https", flags, new_dir())
    }

    /// Starts on the existing data directory `data` inside this directory.
    pub fn quorate_on(dir: TempDir) -> Server {
        Server::start(&quorate_path(), "http", &[], dir)
    }

    /// As `quorate_on`.
    pub fn etcd_on(dir: TempDir) -> Server {
        Server::start(&etcd_path(), "http", &[], dir)
    }

    /// The etcd that `make setup` builds.
    pub fn etcd(flags: &[&str]) -> Server {
        Server::start(&etcd_path(), "http", flags, new_dir())
    }

    pub fn etcd_tls(flags: &[&str]) -> Server {
        Server::start(&etcd_path(), "https", flags, new_dir())
    }

    /// Starts with these soft and hard limits on open files.
    pub fn quorate_with_files(soft: u64, hard: u64) -> Server {
        let mut command = Command::new("prlimit");
        command.arg(format!("--nofile={soft}:{hard}")).arg(quorate_path());
        Server::spawn(command, "http", &[], new_dir())
    }

    /// Starts with `NOTIFY_SOCKET` set to this socket.
    pub fn quorate_for_manager(socket: &Path) -> Server {
        let mut command = Command::new("env");
        command.arg(format!("NOTIFY_SOCKET={}", socket.display())).arg(quorate_path());
        Server::spawn(command, "http", &[], new_dir())
    }

    fn start(program: &Path, scheme: &str, flags: &[&str], dir: TempDir) -> Server {
        Server::spawn(Command::new(program), scheme, flags, dir)
    }

    /// Two members of a cluster of two, of Quorate or etcd. Their requests time out after 6 s.
    pub fn two(program: &Path) -> [Server; 2] {
        let peers = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let cluster = format!("--initial-cluster=a={},b={}", peers[0], peers[1]);
        let mut servers = [("--name=a", &peers[0]), ("--name=b", &peers[1])].map(|(name, peer)| {
            let (listen, advertise) =
                (format!("--listen-peer-urls={peer}"), format!("--initial-advertise-peer-urls={peer}"));
            let timers = ["--heartbeat-interval=50", "--election-timeout=500"];
            let flags = [&[name, &listen, &advertise, &cluster][..], &timers].concat();
            Server::launch(Command::new(program), "http", &flags, new_dir())
        });
        servers.iter_mut().for_each(|server| await_ready(&mut server.process));
        servers
    }

    fn spawn(command: Command, scheme: &str, flags: &[&str], dir: TempDir) -> Server {
        let mut server = Server::launch(command, scheme, flags, dir);
        await_ready(&mut server.process);
        server
    }

    fn launch(mut command: Command, scheme: &str, flags: &[&str], dir: TempDir) -> Server {
        let port = Port::reserve();
        let client = format!("{scheme}://{}", port.address());
        command.args(single_member_flags(&dir.path().join("data"), &client)).arg("--socket-reuse-port").args(flags);
        command.env_clear();
        let log = NamedTempFile::new().expect("the temporary directory is writable");
        Server { process: start_member(command, log.path()), dir, port, _log: log }
    }

    pub fn address(&self) -> String {
        self.port.address()
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Stops the process gracefully, and returns its exit code and its whole log.
    pub fn stop(mut self) -> (Option<i32>, String) {
        self.end()
    }

    /// Stops the process gracefully, and returns its directory.
    pub fn stop_and_keep(mut self) -> TempDir {
        self.end();
        self.dir
    }

    fn end(&mut self) -> (Option<i32>, String) {
        self.process.signal(Signal::SIGTERM).expect("the process takes the signal");
        let code = self.process.wait().expect("a child can be awaited").code();
        (code, self.process.output().trim_end_matches('\n').to_owned())
    }
}

fn new_dir() -> TempDir {
    tempfile::tempdir().expect("the temporary directory is writable")
}
