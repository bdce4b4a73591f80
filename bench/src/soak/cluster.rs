//! A cluster of either server, on loopback and on one disk.

use std::net::SocketAddr;
use std::path::Path;

use prost::Message as _;
use quorate_api::etcdserverpb::{StatusRequest, StatusResponse};

use crate::error::Result;
use crate::grpc::{Channel, Endpoint, frame};
use crate::server::{Kind, Server, data_of, floor_flags, free_addresses, member_flags};

/// As most clusters have.
pub const MEMBERS: usize = 3;
/// The quota that large clusters give etcd. This load fills its default of 2 GiB within an hour.
pub const QUOTA_BYTES: u64 = 8 << 30;
/// Memory that a member may take, as `docs/kubernetes.md` gives it.
pub const MEMORY_BYTES: u64 = 1 << 30;

/// The parameters of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// The number of members.
    pub members: usize,
    /// Whether clients and members use TLS, with certificates that the members make themselves.
    pub is_secure: bool,
    /// How large a database may grow.
    pub quota_bytes: u64,
}

impl Default for Shape {
    fn default() -> Self {
        Self { members: MEMBERS, is_secure: false, quota_bytes: QUOTA_BYTES }
    }
}

/// The members of one cluster that are loaded and whose costs are counted.
#[derive(Debug, Clone)]
pub struct Members {
    /// Where they listen for clients, who use all equally.
    pub endpoints: Vec<Endpoint>,
    /// Their process ids.
    pub pids: Vec<u32>,
}

impl Members {
    /// Otherwise it would be chance whether the requests of a single client are forwarded.
    pub async fn put_leader_first(&mut self) -> Result<()> {
        for index in 1..self.endpoints.len() {
            let mut channel = Channel::open(self.endpoints[index]).await?;
            let method = channel.method("/etcdserverpb.Maintenance/Status");
            let status =
                StatusResponse::decode(channel.call_until_taken(&method, frame(&StatusRequest {}), || ()).await?);
            if status.is_ok_and(|status| status.header.is_some_and(|header| header.member_id == status.leader)) {
                self.endpoints.swap(0, index);
            }
        }
        Ok(())
    }

    /// Opens this many connections, round-robin over the members.
    pub async fn connect(&self, count: u16) -> Result<Vec<Channel>> {
        let mut channels = Vec::new();
        for endpoint in self.endpoints.iter().cycle().take(count.into()) {
            channels.push(Channel::open(*endpoint).await?);
        }
        Ok(channels)
    }
}

/// Ends with this value, and its data too.
pub struct Cluster {
    /// In the order of their names.
    pub members: Vec<Server>,
}

impl Cluster {
    /// Starts the usual one and waits until all serve.
    pub async fn start(kind: Kind, program: &Path, dir: &Path) -> Result<Self> {
        Self::of(Shape::default(), kind, program, dir).await
    }

    /// Starts one of this shape and waits until all serve.
    pub async fn of(shape: Shape, kind: Kind, program: &Path, dir: &Path) -> Result<Self> {
        Self::with_flags(shape, kind, program, dir, &[]).await
    }

    /// The same, with these additional flags for each member.
    pub(crate) async fn with_flags(
        shape: Shape,
        kind: Kind,
        program: &Path,
        dir: &Path,
        more: &[String],
    ) -> Result<Self> {
        let addresses = free_addresses(2 * shape.members)?;
        let (clients, peers) = addresses.split_at(shape.members);
        let names: Vec<String> = (1..=shape.members).map(|number| format!("m{number}")).collect();
        let url = |address: &SocketAddr| format!("{}://{address}", shape.scheme());
        let all: Vec<String> = names.iter().zip(peers).map(|(name, peer)| format!("{name}={}", url(peer))).collect();
        let mut members = Vec::new();
        for (number, ((name, client), peer)) in names.iter().zip(clients).zip(peers).enumerate() {
            let dir = dir.join(name);
            let data = data_of(&dir).display().to_string();
            let flags = match kind {
                Kind::Floor => floor_flags(&data, *client, peers[0], (number, shape.members)),
                _ => [
                    member_flags(name, &data, (&url(client), &url(peer)), &all.join(",")),
                    own_flags(kind, shape),
                    more.to_vec(),
                ]
                .concat(),
            };
            let endpoint = Endpoint { address: *client, is_secure: shape.is_secure };
            members.push(Server::spawn(kind, program, &dir, endpoint, flags)?);
        }
        let mut cluster = Self { members };
        cluster.wait_until_serving().await?;
        Ok(cluster)
    }

    /// The process ids of all members.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(Server::pid).collect()
    }

    /// Waits until each member serves a linearizable read.
    pub async fn wait_until_serving(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.wait_until_serving().await?;
        }
        Ok(())
    }

    /// Ends all members. Their data stay.
    pub async fn end(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.end().await?;
        }
        Ok(())
    }

    /// Starts all again on their data, and waits until they serve.
    pub async fn start_again(&mut self) -> Result<()> {
        self.members.iter_mut().try_for_each(Server::start_again)?;
        self.wait_until_serving().await
    }
}

impl Shape {
    fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// The flags other than those that name members and directories.
pub fn own_flags(kind: Kind, shape: Shape) -> Vec<String> {
    let mut flags = vec![format!("--quota-backend-bytes={}", shape.quota_bytes)];
    if shape.is_secure {
        flags.extend(["--auto-tls", "--peer-auto-tls"].map(String::from));
    }
    // A single member has all of the machine's memory.
    if kind != Kind::Etcd && shape.members > 1 {
        // The default budget on a machine with this much memory.
        flags.push(format!("--memory-budget-bytes={}", MEMORY_BYTES / 4));
    }
    flags
}
