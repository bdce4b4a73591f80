//! Runs Quorate and etcd servers as child processes, which stop when the test ends.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::flags::single_member_flags;
use crate::paths::{etcd_path, quorate_path};
use crate::ports::{Port, free_port};
use crate::process::{Process, READY, TIMEOUT};

/// Capacity of the queue of log lines; more than any test makes a server write.
const LINES_MAX: usize = 1_000_000;

/// A single member with its own temporary directory.
pub struct Server {
    child: Process,
    dir: TempDir,
    port: Port,
    lines: mpsc::Receiver<String>,
    log: Vec<String>,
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
        servers.iter_mut().for_each(|server| server.wait_for(READY));
        servers
    }

    fn spawn(command: Command, scheme: &str, flags: &[&str], dir: TempDir) -> Server {
        let mut server = Server::launch(command, scheme, flags, dir);
        server.wait_for(READY);
        server
    }

    fn launch(mut command: Command, scheme: &str, flags: &[&str], dir: TempDir) -> Server {
        let port = Port::reserve();
        let client = format!("{scheme}://{}", port.address());
        command.args(single_member_flags(&dir.path().join("data"), &client)).arg("--socket-reuse-port").args(flags);
        let mut child = Process::spawn(command.env_clear().stdout(Stdio::null()).stderr(Stdio::piped()));
        let stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let (sender, lines) = mpsc::sync_channel(LINES_MAX);
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Server { child, dir, port, lines, log: Vec::new() }
    }

    fn wait_for(&mut self, text: &str) {
        loop {
            match self.lines.recv_timeout(TIMEOUT) {
                Ok(line) => self.log.push(line),
                Err(error) => panic!("no line with {text:?}: {error}\n{}", self.log.join("\n")),
            }
            if self.log.last().is_some_and(|line| line.contains(text)) {
                return;
            }
        }
    }

    pub fn address(&self) -> String {
        self.port.address()
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Stops the process gracefully, and returns its exit code and its whole log.
    pub fn stop(mut self) -> (Option<i32>, String) {
        self.end()
    }

    /// Stops the process gracefully, and returns its directory.
    pub fn stop_and_keep(mut self) -> TempDir {
        self.end();
        std::mem::replace(&mut self.dir, new_dir())
    }

    fn end(&mut self) -> (Option<i32>, String) {
        self.child.signal(Signal::SIGTERM);
        let code = self.child.exit_code();
        let mut log = std::mem::take(&mut self.log);
        log.extend(self.lines.iter());
        (code, log.join("\n"))
    }
}

fn new_dir() -> TempDir {
    tempfile::tempdir().expect("the temporary directory is writable")
}
