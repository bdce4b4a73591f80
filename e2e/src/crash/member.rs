//! One real `quorate` process with its addresses, its disk and its log. Tests start and kill it.

pub use crate::compat::in_crash_member::*;

use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{DefragmentRequest, RangeRequest, RangeResponse};
use quorate_harness::member_flags;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use super::Error;
use super::disk::Disk;
use super::process::{Process, server_binary, tail};

/// Time limit of one request by the harness. It is longer than an election on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// A started member must serve a linearizable read within this time. Most of it is for elections on a busy machine.
pub const READY_TIMEOUT: Duration = Duration::from_secs(180);

/// Time between two requests to a member that does not respond yet.
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// The lowest port of a member, above those that tests choose by number.
const PORT_MIN: u16 = 20_000;

/// The highest port, below the kernel's ephemeral range.
const PORT_MAX: u16 = 32_000;

/// The next port. The kernel may give the same free port twice before a member listens there, so they are counted.
static NEXT_PORT: AtomicU16 = AtomicU16::new(PORT_MIN);

/// A member's name and URLs. They never change.
#[derive(Debug, Clone)]
pub struct Address {
    pub name: String,
    pub client_url: String,
    pub peer_url: String,
}

impl Address {
    /// Chooses two free ports of the given loopback address. Each run has its own address, so no other process takes the ports before the
    /// member starts.
    pub fn take(name: String, host: IpAddr) -> Result<Address, Error> {
        let free = || free_port(host).map(|port| format!("http://{host}:{port}"));
        let (client_url, peer_url) =
            free().and_then(|client| Ok((client, free()?))).map_err(Error::io("bind a port of", host.to_string()))?;
        Ok(Address { name, client_url, peer_url })
    }

    /// The flags for this name, these URLs and a data directory.
    pub fn flags(&self, data_dir: &Path) -> Vec<String> {
        member_flags(&self.name, data_dir, &self.client_url, &self.peer_url, &self.peer_url)
    }
}

/// A port that this process has not chosen yet. Other processes may listen on a port at all addresses.
fn free_port(host: IpAddr) -> std::io::Result<u16> {
    loop {
        let port = NEXT_PORT.fetch_add(1, Ordering::Relaxed);
        match TcpListener::bind((host, port)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && port < PORT_MAX => {}
            bound => return bound.map(|_| port),
        }
    }
}

/// The settings of a member.
#[derive(Debug, Clone)]
pub struct Settings {
    /// All members, in the form of `--initial-cluster`.
    pub initial_cluster: String,
    pub token: String,
    /// If this is false, the member runs with `--unsafe-no-fsync`.
    pub fsync: bool,
    /// How long members wait without a leader before they elect one.
    pub election: Duration,
}

pub struct Member {
    pub address: Address,
    pub disk: Disk,
    settings: Settings,
    /// The member's log file. It is on the machine's disk, so a simulated power cut does not corrupt it.
    log: PathBuf,
    process: Option<Process>,
    channel: Channel,
}

impl Member {
    /// Creates a member without starting it.
    pub fn new(address: Address, disk: Disk, settings: Settings, log: PathBuf) -> Member {
        let endpoint = Endpoint::from_shared(address.client_url.clone()).expect("the URL was made of a socket address");
        let channel = endpoint.connect_timeout(Duration::from_millis(500)).timeout(REQUEST_TIMEOUT).connect_lazy();
        Member { address, disk, settings, log, process: None, channel }
    }

    pub fn name(&self) -> &str {
        &self.address.name
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX)
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    /// Asks this member to flush and compact its database, so that crashes also hit this work. The response is not
    /// awaited, because the member may be killed before it sends one.
    pub fn defragment(&self) {
        let mut client = self.maintenance();
        tokio::spawn(async move { client.defragment(DefragmentRequest {}).await });
    }

    pub fn start(&mut self) -> Result<(), Error> {
        assert!(self.process.is_none(), "member {} runs already", self.address.name);
        let binary = server_binary()?;
        let mut command = self.disk.command(&binary);
        command
            .args(self.address.flags(&self.disk.path().join("data")))
            .arg(format!("--initial-cluster={}", self.settings.initial_cluster))
            .arg(format!("--initial-cluster-token={}", self.settings.token))
            .arg(format!("--election-timeout={}", self.settings.election.as_millis()))
            // So low that a member keeps almost no log entries for stopped members when it cuts its log.
            .arg("--enable-v2")
            .arg("--snapshot-catchup-entries=20")
            .arg("--wal-keep-bytes=1");
        if !self.settings.fsync {
            command.arg("--unsafe-no-fsync=true");
        }
        self.process = Some(Process::start(&self.address.name, command, &self.log)?);
        Ok(())
    }

    /// Sends SIGKILL and waits until the process is gone.
    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }

    /// Pauses the process.
    pub async fn freeze(&self) -> Result<(), Error> {
        match &self.process {
            Some(process) => process.freeze().await,
            None => Ok(()),
        }
    }

    /// Waits until this member serves a linearizable read. The error holds the end of its log.
    pub async fn ready(&mut self) -> Result<(), MemberFailure> {
        let started = Instant::now();
        while started.elapsed() < READY_TIMEOUT {
            if let Some(status) = self.process.as_mut().and_then(Process::ended) {
                self.process = None;
                return Err(self.failure(format!("the process ended with {status}")));
            }
            if self.kv().range(RangeRequest { key: "ready".into(), ..Default::default() }).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Err(self.failure(format!("no linearizable read was answered within {READY_TIMEOUT:?}")))
    }

    /// Waits until the process exits because its disk failed. It is an error if it does not exit or does not give this reason.
    pub async fn ends_for_its_disk(&mut self) -> Result<(), MemberFailure> {
        let started = Instant::now();
        let status = loop {
            match self.process.as_mut().and_then(Process::ended) {
                Some(status) => break status,
                None if started.elapsed() > READY_TIMEOUT => {
                    return Err(self.failure(format!("the process is still there after {READY_TIMEOUT:?}")));
                }
                None => tokio::time::sleep(LOOK_EVERY).await,
            }
        };
        self.process = None;
        let log = tail(&self.log);
        let last = log.lines().rfind(|line| line.contains("the member failed")).unwrap_or_default();
        let disk = self.disk.path().display().to_string();
        // A sync that was running when the file system failed gets another error code than later ones.
        let mentions = |cause, remedy| last.contains(cause) && last.contains(remedy);
        let is_explained = last.contains(&disk)
            && (mentions("ead-only file system", "ount it")
                || mentions("Input/output error", "recovers from what is on disk")
                || mentions("Input/output error", "check the disk"));
        match status.code() {
            Some(1) if is_explained => Ok(()),
            Some(1) => Err(self.failure("it does not say for which file, what cause, or with what remedy".to_owned())),
            _ => Err(self.failure(format!("the process ended with {status}"))),
        }
    }

    /// Retries a read until it gets a response.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        self.call("range", async || self.kv().range(request.clone()).await).await
    }

    /// Retries a request until it gets a response, because an election may be in progress. The request must be
    /// idempotent.
    pub async fn call<T>(
        &self,
        what: &'static str,
        ask: impl AsyncFn() -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let started = Instant::now();
        loop {
            match ask().await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) if started.elapsed() >= READY_TIMEOUT => {
                    return Err(Error::Rpc {
                        what,
                        member: self.address.name.clone(),
                        waited: READY_TIMEOUT,
                        source: Box::new(status),
                    });
                }
                Err(_) => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    fn failure(&self, reason: String) -> MemberFailure {
        MemberFailure { member: self.address.name.clone(), reason, log: tail(&self.log) }
    }
}

/// A member that does not serve after its restart.
#[derive(Debug)]
pub struct MemberFailure {
    pub member: String,
    pub reason: String,
    /// The last lines of its log.
    pub log: String,
}
