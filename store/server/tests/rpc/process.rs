//! Runs Quorate and etcd servers as child processes, which stop when the test ends.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpSocket;

use crate::ports::free_port;
pub use crate::tools::tool_path;

/// A start takes well under a second; a machine that is busy with other tests may need longer.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// Capacity of the queue of log lines; more than any test makes a server write.
const LINES_MAX: usize = 1_000_000;
const READY: &str = "ready to serve client requests";

/// A single member with its own temporary directory.
pub struct Server {
    child: Child,
    folder: TempDir,
    port: Port,
    lines: mpsc::Receiver<String>,
    log: Vec<String>,
}

/// A reserved port that only servers started with `--socket-reuse-port` can bind.
pub struct Port {
    number: u16,
    _reserved: TcpSocket,
}

impl Port {
    pub fn reserve() -> Port {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Port { number: socket.local_addr().unwrap().port(), _reserved: socket }
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}

impl Server {
    pub fn quorate(flags: &[&str]) -> Server {
        Server::start(&quorate_path(), "http", flags, new_dir())
    }

    pub fn quorate_tls(flags: &[&str]) -> Server {
        Server::start(&quorate_path(), "https", flags, new_dir())
    }

    /// Starts on the existing data directory `data` inside this directory.
    pub fn quorate_on(folder: TempDir) -> Server {
        Server::start(&quorate_path(), "http", &[], folder)
    }

    /// As `quorate_on`.
    pub fn etcd_on(folder: TempDir) -> Server {
        Server::start(&tool_path("etcd"), "http", &[], folder)
    }

    /// The etcd that `make setup` builds.
    pub fn etcd(flags: &[&str]) -> Server {
        Server::start(&tool_path("etcd"), "http", flags, new_dir())
    }

    pub fn etcd_tls(flags: &[&str]) -> Server {
        Server::start(&tool_path("etcd"), "https", flags, new_dir())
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

    fn start(program: &Path, scheme: &str, flags: &[&str], folder: TempDir) -> Server {
        Server::spawn(Command::new(program), scheme, flags, folder)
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

    fn spawn(command: Command, scheme: &str, flags: &[&str], folder: TempDir) -> Server {
        let mut server = Server::launch(command, scheme, flags, folder);
        server.wait_for(READY);
        server
    }

    fn launch(mut command: Command, scheme: &str, flags: &[&str], folder: TempDir) -> Server {
        let port = Port::reserve();
        let client = format!("{scheme}://{}", port.address());
        // No other member joins, so any ephemeral port will do.
        let (listen_peer, peer) = ("http://127.0.0.1:0", "http://127.0.0.1:1");
        let mut child = command
            .args(["--name=a", "--data-dir"])
            .arg(folder.path().join("data"))
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", listen_peer, "--initial-advertise-peer-urls", peer])
            .args(["--initial-cluster", &format!("a={peer}"), "--socket-reuse-port"])
            .args(flags)
            .env_clear()
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (sender, lines) = mpsc::sync_channel(LINES_MAX);
        std::thread::spawn(move || stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Server { child, folder, port, lines, log: Vec::new() }
    }

    fn wait_for(&mut self, text: &str) {
        loop {
            match self.lines.recv_timeout(READY_TIMEOUT) {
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

    pub fn folder(&self) -> &Path {
        self.folder.path()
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
        std::mem::replace(&mut self.folder, new_dir())
    }

    fn end(&mut self) -> (Option<i32>, String) {
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
        let status = self.child.wait().unwrap();
        let mut log = std::mem::take(&mut self.log);
        log.extend(self.lines.iter());
        (status.code(), log.join("\n"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn quorate_path() -> PathBuf {
    env!("CARGO_BIN_EXE_quorate").into()
}

fn new_dir() -> TempDir {
    tempfile::tempdir().unwrap()
}

pub fn etcd_path() -> PathBuf {
    tool_path("etcd")
}
