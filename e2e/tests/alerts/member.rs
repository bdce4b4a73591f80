//! Real members of small clusters, with the flags and points of failure that a trouble needs, and clients that write to them.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_api::admin::standby_client::StandbyClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{CompactionRequest, PutRequest};
use quorate_e2e::crash::member::Address;
use quorate_e2e::crash::process::{Process, server_binary, tail};
use quorate_e2e::crash::workspace::Workspace;
use quorate_testkit::member_flags;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};

/// Time limit on a busy machine for startup plus an election, and for any response.
const TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(25);

pub struct Member {
    pub address: Address,
    /// Where it listens for the others, if that is not where they look for it.
    pub peers_at: String,
    pub data: PathBuf,
    flags: Vec<String>,
    log: PathBuf,
    process: Option<Process>,
    channel: Channel,
}

/// Free addresses for members of these names.
pub fn addresses(workspace: &Workspace, names: &[&str]) -> Vec<Address> {
    let take = |name: &&str| Address::take((*name).to_owned(), workspace.host()).unwrap();
    names.iter().map(take).collect()
}

impl Member {
    /// The members of one cluster, each with these additional flags; not started yet.
    pub fn cluster(workspace: &Workspace, addresses: Vec<Address>, flags: &[String]) -> Vec<Member> {
        let list: Vec<String> = addresses.iter().map(|one| format!("{}={}", one.name, one.peer_url)).collect();
        let mut all_flags = vec![format!("--initial-cluster={}", list.join(","))];
        all_flags.extend_from_slice(flags);
        let member = |address: Address| {
            let endpoint = Endpoint::from_shared(address.client_url.clone()).unwrap();
            Member {
                peers_at: address.peer_url.clone(),
                data: workspace.path().join(&address.name),
                flags: all_flags.clone(),
                log: workspace.path().join(format!("{}.log", address.name)),
                process: None,
                channel: endpoint.timeout(TIMEOUT).connect_lazy(),
                address,
            }
        };
        addresses.into_iter().map(member).collect()
    }

    pub fn start(&mut self) {
        self.run(Command::new(server_binary().unwrap()));
    }

    /// Starts the build that has points of failure, with these points as the variable FAILPOINTS takes them.
    pub fn start_with_points(&mut self, points: &str) {
        let binary = server_binary().unwrap().with_file_name("quorate-failpoints");
        assert!(binary.is_file(), "{} is missing: scripts/failpoints.sh builds it", binary.display());
        let mut command = Command::new(binary);
        command.env("FAILPOINTS", points);
        self.run(command);
    }

    fn run(&mut self, mut command: Command) {
        let Address { name, client_url, peer_url } = &self.address;
        assert!(self.process.is_none(), "{name} runs already");
        command.args(member_flags(name, &self.data, client_url, &self.peers_at, peer_url)).args(&self.flags);
        self.process = Some(Process::start(name, command, &self.log).unwrap());
    }

    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }

    pub fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }

    pub fn standby(&self) -> StandbyClient<Channel> {
        StandbyClient::new(self.channel.clone())
    }

    pub fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    /// Puts a value as soon as the member serves. Returns the revision.
    pub async fn put(&self, key: &str, value: Vec<u8>) -> i64 {
        let since = Instant::now();
        let request = PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() };
        loop {
            match self.kv().put(request.clone()).await {
                Ok(response) => return response.into_inner().header.unwrap().revision,
                Err(status) => assert!(since.elapsed() < TIMEOUT, "{status}: {}", tail(&self.log)),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub async fn compact(&self, revision: i64) {
        self.kv().compact(CompactionRequest { revision, physical: false }).await.unwrap();
    }

    /// A client that puts one value after the other, whatever becomes of them.
    pub fn writer(&self, value_bytes: usize, pause: Duration) -> Writer {
        let mut client = self.kv();
        Writer(tokio::spawn(async move {
            for number in 0_u64.. {
                let (key, value) = (format!("written/{number}"), noise(number, value_bytes));
                let _ = client.put(PutRequest { key: key.into(), value: value.into(), ..Default::default() }).await;
                tokio::time::sleep(pause).await;
            }
        }))
    }
}

/// Writes until it is dropped.
pub struct Writer(JoinHandle<()>);

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Bytes that cannot be compressed.
pub fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed + 1;
    let mut noise = Vec::with_capacity(bytes + 8);
    while noise.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend_from_slice(&state.to_le_bytes());
    }
    noise.truncate(bytes);
    noise
}
