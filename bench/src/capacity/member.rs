//! One member of the capacity benchmark, with its memory limit and the calls that the steps need.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use prost::Message;
use quorate_api::etcdserverpb::{HashKvRequest, HashKvResponse};

use super::cgroup::Cgroup;
use crate::error::Result;
use crate::grpc::{Channel, frame};
use crate::process::Usage;
use crate::server::{Kind, Server, data_of, free_addresses, member_flags};
use crate::soak::cluster::{Members, Shape, own_flags};
use crate::soak::connection::read;

/// The limit for any one step.
pub(super) const STEP_LIMIT: Duration = Duration::from_secs(4 * 3_600);

/// The settings that all members of one run share.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub kind: Kind,
    pub program: &'a Path,
    pub dir: &'a Path,
    pub quota_bytes: u64,
    pub memory_bytes: Option<u64>,
}

impl Setup<'_> {
    /// Applies the memory limit, if there is one, to a process that has just started.
    pub fn confine(&self, pid: u32) -> Result<Option<Cgroup>> {
        self.memory_bytes.map(|bytes| Cgroup::limit(pid, bytes)).transpose()
    }
}

/// The name and the addresses of a member.
pub(super) struct Identity {
    pub name: &'static str,
    client: SocketAddr,
    pub peer_url: String,
}

impl Identity {
    pub fn new(name: &'static str) -> Result<Self> {
        let addresses = free_addresses(2)?;
        Ok(Self { name, client: addresses[0], peer_url: format!("http://{}", addresses[1]) })
    }

    /// Its part of `--initial-cluster`.
    pub fn in_cluster(&self) -> String {
        format!("{}={}", self.name, self.peer_url)
    }

    pub fn data_dir(&self, setup: &Setup<'_>) -> String {
        data_of(&setup.dir.join(self.name)).display().to_string()
    }
}

/// Dropping it kills the member and deletes its data.
pub(super) struct Member {
    pub identity: Identity,
    pub server: Server,
    /// Invariant: declared after `server`, so that the cgroup is empty when it is removed.
    cgroup: Option<Cgroup>,
}

impl Member {
    /// Starts a member, alone or as a new member of the cluster of `joins`. It may not serve yet.
    pub fn start(setup: &Setup<'_>, identity: Identity, joins: Option<&Identity>) -> Result<Self> {
        let cluster: Vec<String> = joins.into_iter().chain([&identity]).map(Identity::in_cluster).collect();
        let urls = (&*format!("http://{}", identity.client), &*identity.peer_url);
        let mut flags = member_flags(identity.name, &identity.data_dir(setup), urls, &cluster.join(","));
        flags.extend(own_flags(setup.kind, Shape { members: 1, is_secure: false, quota_bytes: setup.quota_bytes }));
        flags.extend(joins.map(|_| "--initial-cluster-state=existing".to_owned()));
        // The default budget is a part of the memory limit, but the process may start before it is in its cgroup.
        flags.extend(setup.memory_bytes.map(|bytes| format!("--memory-budget-bytes={}", bytes / 4)));
        let dir = setup.dir.join(identity.name);
        let server = Server::spawn(setup.kind, setup.program, &dir, identity.client.into(), flags)?;
        Ok(Self { identity, cgroup: setup.confine(server.pid())?, server })
    }

    /// Starts the stopped member again, and waits until it serves.
    pub async fn start_again(&mut self, setup: &Setup<'_>) -> Result<()> {
        self.server.start_again()?;
        self.cgroup = setup.confine(self.server.pid())?;
        self.server.wait_for(STEP_LIMIT).await
    }

    pub fn usage(&self) -> Result<Usage> {
        Usage::of(self.server.pid())
    }

    /// This member as the only target of a load.
    pub fn alone(&self) -> Members {
        Members { endpoints: vec![self.server.endpoint()], pids: vec![self.server.pid()] }
    }

    pub async fn call<T: Message + Default>(&self, path: &'static str, request: &impl Message) -> Result<T> {
        let mut channel = Channel::open(self.server.endpoint()).await?;
        let method = channel.method(path);
        read(channel.call_until_taken(&method, frame(request), || ()).await?)
    }

    /// The hash of all keys and values with their revisions.
    pub async fn hash(&self) -> Result<u32> {
        let hash: HashKvResponse = self.call("/etcdserverpb.Maintenance/HashKV", &HashKvRequest::default()).await?;
        Ok(hash.hash)
    }
}
