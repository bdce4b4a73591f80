//! One server process with its own data directory: etcd or Quorate, started with the same flags.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

pub use crate::compat::in_server::*;
use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::RangeRequest;
pub use quorate_harness::cache_dir;
use quorate_harness::{Process, tie};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::grpc::{Channel, Endpoint, frame};
use crate::workload::Workload;

/// A server that was never seen to need more than 2 s without data gets this long, because etcd reads all keys of a large database first.
const START_LIMIT: Duration = Duration::from_secs(300);
const STOP_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);

/// Which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The peer.
    Etcd,
    /// Another build of Quorate, instead of etcd.
    Baseline,
    /// Ours.
    Quorate,
    /// This binary as the baseline server ([`crate::floor`]).
    Floor,
}

impl Kind {
    /// As in tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Baseline => "baseline",
            Self::Quorate => "quorate",
            Self::Floor => "floor",
        }
    }

    /// The server's binary: the path from the arguments, or else the project's build output.
    pub fn program(self, given: Option<&PathBuf>) -> Result<PathBuf> {
        let (usual, remedy) = match self {
            Self::Etcd => (cache_dir().join("tools/bin/etcd"), "run `make setup` or pass --etcd PATH"),
            Self::Baseline => (target_dir().join("release/quorate"), "pass another build of it as --against PATH"),
            Self::Quorate => {
                let remedy = "run `scripts/cargo build --release -p quorate` or pass --quorate PATH";
                (target_dir().join("release/quorate"), remedy)
            }
            Self::Floor => {
                (std::env::current_exe().map_err(Error::file("/proc/self/exe"))?, "start this program again")
            }
        };
        let path = given.cloned().unwrap_or(usual);
        if path.is_file() { Ok(path) } else { Err(Error::ProgramMissing { server: self.name(), path, remedy }) }
    }
}

/// The `quoratectl` in the same directory as this `quorate`.
pub fn client_beside(quorate: &Path) -> Result<PathBuf> {
    let path = quorate.with_file_name("quoratectl");
    let remedy = "run `scripts/cargo build --release -p quoratectl`, or put it beside the program of --quorate";
    if path.is_file() { Ok(path) } else { Err(Error::ProgramMissing { server: "quoratectl", path, remedy }) }
}

/// A program that `scripts/tools.sh` has built, by its path in its module's directory.
pub(crate) fn cached_tool(server: &'static str, remedy: &'static str) -> Result<PathBuf> {
    let path = cache_dir().join("tools/bin").join(server);
    path.canonicalize().map_err(|_| Error::ProgramMissing { server, path, remedy })
}

fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| cache_dir().join("target"), PathBuf::from)
}

/// The version that `PROGRAM --version` prints.
pub fn version(kind: Kind, program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output().map_err(Error::file(program))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(format!("{} {}", kind.name(), stated_version(kind, &text).unwrap_or("of an unknown version")))
}

/// Quorate states etcd's version, too, whose surface it has.
fn stated_version(kind: Kind, text: &str) -> Option<&str> {
    let label = match kind {
        Kind::Etcd => "etcd Version:",
        Kind::Baseline | Kind::Quorate => "Quorate Version:",
        Kind::Floor => "quorate-bench",
    };
    text.lines().find_map(|line| line.strip_prefix(label)).map(str::trim)
}

/// The flags of one member of a cluster, with its URLs for clients and for peers.
pub fn member_flags(name: &str, data: &str, (client, peer): (&str, &str), cluster: &str) -> Vec<String> {
    let mut flags = quorate_harness::member_flags(name, Path::new(data), client, peer, peer);
    flags.extend([format!("--initial-cluster={cluster}"), "--log-level=warn".to_owned()]);
    flags
}

/// The arguments that start a member of the baseline server, after this binary's name.
pub fn floor_flags(
    data: &str,
    client: SocketAddr,
    leader: SocketAddr,
    (number, members): (usize, usize),
) -> Vec<String> {
    let options = format!("floor --client={client} --leader={leader} --members={members} --number={number}");
    options.split(' ').map(String::from).chain([format!("--data={data}")]).collect()
}

/// A running server. Dropping it kills it and removes its data; it also ends with the thread that started it, which is the load generator's only one.
#[derive(Debug)]
pub struct Server {
    kind: Kind,
    process: Process,
    dir: PathBuf,
    /// Where clients connect.
    pub address: SocketAddr,
    is_secure: bool,
}

impl Server {
    /// Starts one on an empty directory. The flags name its data ([`data_of`]) and where it listens for clients. It may not serve yet.
    pub fn spawn(
        kind: Kind,
        program: &Path,
        dir: &Path,
        Endpoint { address, is_secure }: Endpoint,
        flags: Vec<String>,
    ) -> Result<Self> {
        fs::create_dir_all(dir).map_err(Error::file(dir))?;
        let mut command = Command::new(program);
        tie(&mut command).args(flags);
        let process = Process::start(command, &dir.join("log"))?;
        Ok(Self { kind, process, dir: dir.into(), address, is_secure })
    }

    /// Starts it on its data after [`Server::end`]. It may not serve yet.
    pub fn start_again(&mut self) -> Result<()> {
        Ok(self.process.restart()?)
    }

    /// Where and how clients connect.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint { address: self.address, is_secure: self.is_secure }
    }

    /// Its process.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Ends it as an init system would. Its data stay.
    pub async fn end(&mut self) -> Result<()> {
        // It may be exiting right now; then there is nothing to signal.
        if self.process.exit_status().is_none() && self.process.signal(Signal::SIGTERM).is_ok() {
            self.process.exit_within(STOP_LIMIT).await;
        }
        self.process.kill();
        Ok(())
    }

    /// The directory of its data.
    pub fn data(&self) -> PathBuf {
        data_of(&self.dir)
    }

    /// Fails with the tail of its log if it has exited.
    pub fn check(&mut self) -> Result<()> {
        match self.process.exit_status() {
            None => Ok(()),
            Some(_) => Err(Error::Ended { server: self.kind.name(), log: self.process.log_tail() }),
        }
    }

    /// Waits until it serves a linearizable read.
    pub async fn wait_until_serving(&mut self) -> Result<()> {
        self.wait_for(START_LIMIT).await
    }

    /// The same, for so long at most.
    pub async fn wait_for(&mut self, limit: Duration) -> Result<()> {
        let began = Instant::now();
        while let Some(left) = limit.checked_sub(began.elapsed()) {
            if self.process.exit_status().is_some() {
                break;
            }
            if matches!(timeout(left, responds(self.endpoint())).await, Ok(Ok(()))) {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        Err(Error::NotServing {
            server: self.kind.name(),
            seconds: began.elapsed().as_secs(),
            log: self.process.log_tail(),
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        // A failure cannot be handled here.
        drop(fs::remove_dir_all(&self.dir));
    }
}

async fn responds(endpoint: Endpoint) -> Result<()> {
    let mut channel = Channel::open(endpoint).await?;
    let method = channel.method(Workload::Get.path());
    channel.call(&method, frame(&RangeRequest { key: "any".into(), ..Default::default() })).await.map(drop)
}

/// The data directory of a server in this directory. Its log is next to it.
pub fn data_of(dir: &Path) -> PathBuf {
    dir.join("data")
}

/// Free loopback ports. They are on an address unique to this process, so no other
/// process takes them before the servers do.
pub fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ok(quorate_harness::free_addresses(Ipv4Addr::new(127, 32, high, low.max(1)), count)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_is_shown_with_its_own_version() {
        let text = "etcd Version: 3.7.4\nQuorate Version: 0.1.0\nRust Version: 1.95\n";
        assert_eq!(stated_version(Kind::Quorate, text), Some("0.1.0"));
        assert_eq!(stated_version(Kind::Etcd, text), Some("3.7.4"));
        assert_eq!(stated_version(Kind::Quorate, "etcd Version: 3.7.4\n"), None);
    }
}
