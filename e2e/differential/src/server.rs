//! The server processes: one etcd, and one or three `quorate`, each with its own ports and directory. They are killed
//! when the value is dropped, or when the thread that started them, which blocks on the comparison, exits.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_harness::{Process, ReservedPort, cache_dir, free_addresses, member_flags, server_path, tie};
use rand::RngExt;
use tempfile::TempDir;

use crate::Error;

/// A start takes well under a second; a machine that is busy with other tests may need longer.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The two binaries that are compared.
#[derive(Debug, Clone)]
pub struct Programs {
    pub quorate: PathBuf,
    pub etcd: PathBuf,
    /// The cluster that replaces Quorate's.
    pub(crate) mix: Option<Mix>,
}

/// A cluster of three members, and how it is used.
#[derive(Debug, Clone)]
pub struct Mix {
    /// The binary of the members that run etcd.
    pub etcd: PathBuf,
    /// 1 or 2.
    pub etcd_members: usize,
    /// Whether etcd leads until the first restart.
    pub is_etcd_leader: bool,
    /// Whether the clients call the etcd members, and not the Quorate members.
    pub calls_etcd: bool,
}

impl Programs {
    /// Compares this cluster with the release of etcd as which its called members respond.
    #[must_use]
    pub fn with_mix(self, mix: Mix) -> Programs {
        Programs { etcd: if mix.calls_etcd { mix.etcd.clone() } else { self.etcd }, mix: Some(mix), ..self }
    }

    /// `quorate` next to the running binary (or `$QUORATE_BIN`), etcd from the cache of `make setup`.
    ///
    /// # Errors Either is missing.
    pub fn find() -> Result<Programs, Error> {
        let (quorate, etcd) = (server_path(), cache_dir().join("tools/bin/etcd"));
        for (path, remedy) in [
            (&quorate, "build it with `scripts/cargo build -p quorate --bins`, or set QUORATE_BIN"),
            (&etcd, "run `make setup`"),
        ] {
            if !path.is_file() {
                return Err(Error::NoProgram(path.clone(), remedy));
            }
        }
        Ok(Programs { quorate, etcd, mix: None })
    }
}

/// How the servers are started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// Flags for both.
    pub flags: Vec<String>,
    /// Flags for Quorate alone: only to show that a difference is found.
    pub quorate_flags: Vec<String>,
    /// Members of Quorate, 1 or 3; etcd always has one.
    pub members: usize,
}

impl Default for Setting {
    fn default() -> Setting {
        Setting { flags: Vec::new(), quorate_flags: Vec::new(), members: 1 }
    }
}

/// For each member, the peer URL on which it listens and the one that it advertises.
fn peer_urls(members: usize) -> Result<Vec<(String, String)>, Error> {
    if members == 1 {
        // A single member is never dialled. A fixed URL gives both servers the same ids.
        return Ok(vec![("http://127.0.0.1:0".to_owned(), "http://127.0.0.1:1".to_owned())]);
    }
    let mut rng = rand::rng();
    let host = Ipv4Addr::new(127, rng.random_range(64..128), rng.random_range(1..255), rng.random_range(1..255));
    let addresses = free_addresses(host, members).map_err(Error::io("take ports of", host.to_string()))?;
    Ok(addresses.iter().map(|address| (format!("http://{address}"), format!("http://{address}"))).collect())
}

fn spawn(program: &Path, flags: &[String], log: &Path) -> Result<Process, Error> {
    let mut command = Command::new(program);
    tie(&mut command).env_clear().args(flags);
    Ok(Process::start(command, log)?)
}

/// One process.
pub struct Server {
    program: PathBuf,
    flags: Vec<String>,
    log: PathBuf,
    process: Process,
    port: ReservedPort,
}

impl Server {
    /// Starts the members of a cluster with these flags on each; a single one has the same ids with either binary.
    ///
    /// # Errors A server does not start or is not ready in time.
    pub async fn start_all(
        program: &Path,
        members: usize,
        flags: &[String],
        dir: &TempDir,
    ) -> Result<Vec<Server>, Error> {
        let peers = peer_urls(members)?;
        let all: Vec<String> = peers.iter().enumerate().map(|(n, (_, peer))| format!("m{n}={peer}")).collect();
        let mut servers = Vec::new();
        for (n, (listen_peer, peer)) in peers.iter().enumerate() {
            let port = ReservedPort::new().map_err(Error::io("reserve a port of", "127.0.0.1"))?;
            let (name, data_dir) = (format!("m{n}"), dir.path().join(format!("m{n}")));
            let own = member_flags(&name, &data_dir, &format!("http://{}", port.address), listen_peer, peer);
            let common =
                [&format!("--initial-cluster={}", all.join(",")), "--socket-reuse-port=true", "--unsafe-no-fsync=true"];
            let flags: Vec<String> = own.into_iter().chain(common.map(str::to_owned)).chain(flags.to_vec()).collect();
            let log = data_dir.with_extension("log");
            let process = spawn(program, &flags, &log)?;
            servers.push(Server { program: program.to_owned(), flags, log, process, port });
        }
        for server in &mut servers {
            server.await_ready().await?;
        }
        Ok(servers)
    }

    async fn await_ready(&mut self) -> Result<(), Error> {
        let started = Instant::now();
        while self.process.readiness().is_none() && started.elapsed() < READY_TIMEOUT {
            tokio::time::sleep(Process::POLL_INTERVAL).await;
        }
        match self.process.readiness() {
            Some(true) => Ok(()),
            _ => Err(Error::NotReady { program: self.program.clone(), waited: READY_TIMEOUT, log: self.log_tail() }),
        }
    }

    pub(crate) async fn await_cluster_version(&self) -> Result<(), Error> {
        let started = Instant::now();
        while !quorate_harness::has_cluster_version(&self.process.output()) {
            if started.elapsed() > READY_TIMEOUT {
                return Err(Error::NotReady {
                    program: self.program.clone(),
                    waited: READY_TIMEOUT,
                    log: self.log_tail(),
                });
            }
            tokio::time::sleep(Process::POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Kills the process, and starts another binary with its flags.
    pub(crate) async fn restart_with(&mut self, program: &Path) -> Result<(), Error> {
        self.process.kill();
        (self.process, self.program) = (spawn(program, &self.flags, &self.log)?, program.to_owned());
        self.await_ready().await
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.port.address)
    }

    /// Whether the process has exited.
    pub fn has_ended(&mut self) -> bool {
        self.process.exit_status().is_some()
    }

    /// The last lines of its log.
    pub fn log_tail(&self) -> String {
        self.process.log_tail() + "\n"
    }

    /// Kills the process and starts it again on the same directory and ports.
    ///
    /// # Errors
    /// It does not come back in time.
    pub async fn restart(&mut self) -> Result<(), Error> {
        self.process.restart()?;
        self.await_ready().await
    }
}
