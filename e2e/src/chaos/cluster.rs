//! The members of a run with their network and disks, and functions that wait for a state of the cluster.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{env, fmt, fs};

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_api::etcdserverpb::{
    AlarmRequest, HashKvRequest, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    RangeRequest, StatusRequest, StatusResponse,
};

use super::Error;
use super::endpoints::{CLIENT_PORT, Endpoints, client_url, peer_url};
use super::longlived::{self, LongLived};
use super::member::{Member, Settings};
use super::plan::Plan;
use super::slow_disk::SlowDisk;
use super::switch::{Link, Switch, address};
use super::tls::Tls;
use crate::crash::command::run;
use crate::crash::disk::Disk;
use crate::crash::namespace::Namespace;
use crate::crash::process::server_binary;
use crate::crash::workspace::Workspace;
use crate::history::Violation;

/// After the last fault, every member must serve a linearizable read within this time, also on a busy machine. An
/// election takes one or two seconds; a snapshot and the replay of a log take a few more.
pub const BACK_WITHIN: Duration = Duration::from_secs(120);

/// Time between two checks of a state that is waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time limit of one call by the harness.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The network and the disks that the members get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Network {
    /// Each member has its own network namespace and its own disk. A switch between them can lose and delay packets.
    Switched,
    /// All members are in the clients' namespace, and each has a directory on the machine's disk. There is no switch,
    /// because it costs CPU time.
    Shared,
    /// Like `Shared`, but each member has its own disk, which can stall or be slow.
    SharedWithDisks,
}

/// A running cluster. The fields are dropped in this order: members, network, directory.
pub struct Cluster {
    pub members: Vec<Member>,
    /// None where the network is shared.
    pub switch: Option<Switch>,
    pub endpoints: Endpoints,
    /// From the start of each replaced member until its promotion.
    pub learning: Vec<Range<SystemTime>>,
    /// Added to each round trip between members.
    distance: Duration,
    _clients: Namespace,
    tls: bool,
    /// The certificate of clients that run as separate processes.
    certificate: Option<longlived::Certificate>,
    workspace: Workspace,
}

impl Cluster {
    /// Creates namespaces, network, disks and certificates, and starts every member, without waiting until they serve. The calling
    /// runtime's threads must be in the namespace `clients`. `more` holds further flags for every member.
    pub fn start(plan: &Plan, clients: Namespace, network: Network, more: &[String]) -> Result<Cluster, Error> {
        Cluster::start_server(&server_binary()?, plan, clients, network, more)
    }

    /// Like `start`, with this binary of Quorate or etcd.
    pub(super) fn start_server(
        binary: &Path,
        plan: &Plan,
        clients: Namespace,
        network: Network,
        more: &[String],
    ) -> Result<Cluster, Error> {
        let workspace = Workspace::create()?;
        let tls = if plan.tls { Some(Tls::make(workspace.path().join("pki"), plan.members)?) } else { None };
        let initial: Vec<String> =
            (0..plan.members).map(|index| format!("m{}={}", index + 1, peer_url(index, plan.tls))).collect();
        let tag = workspace.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
        let mut members = Vec::new();
        let mut holders = Vec::new();
        for index in 0..plan.members {
            let name = format!("m{}", index + 1);
            let namespace = Arc::new(match network {
                Network::Switched => Namespace::create_with_network()?,
                Network::Shared | Network::SharedWithDisks => Namespace::create()?,
            });
            holders.push(namespace.holder());
            let dir = workspace.path().join(&name);
            let disk = match network {
                Network::Switched | Network::SharedWithDisks => Disk::ext4(dir, Arc::clone(&namespace))?,
                Network::Shared => Disk::dir(dir)?,
            };
            let mut flags = vec![
                format!("--initial-cluster={}", initial.join(",")),
                format!("--initial-cluster-token=chaos-{:x}", plan.seed),
                format!("--listen-client-urls={}", client_url(index, plan.tls)),
                format!("--advertise-client-urls={}", client_url(index, plan.tls)),
                format!("--listen-peer-urls={}", peer_url(index, plan.tls)),
                format!("--initial-advertise-peer-urls={}", peer_url(index, plan.tls)),
            ];
            flags.extend_from_slice(more);
            flags.extend(tls.iter().flat_map(|tls| tls.flags(&name)));
            let log = workspace.path().join(format!("{name}.log"));
            let group = if SlowDisk::supported() { Some(SlowDisk::create(&tag, &name)?) } else { None };
            members.push(Member::new(Settings { name, flags }, disk, namespace, log, group));
        }
        holders.push(clients.holder());
        let switch = match network {
            Network::Switched => Some(Switch::start(&holders, plan.seed)?),
            Network::Shared | Network::SharedWithDisks => {
                for index in 0..plan.members {
                    let own = format!("{}/32", address(index));
                    run(clients.command("ip").args(["addr", "add", &own, "dev", "lo"]))?;
                }
                None
            }
        };
        for member in &mut members {
            member.set_binary(binary);
            member.has_short_log = network == Network::Switched;
            member.start()?;
        }
        let endpoints = Endpoints::new(plan.members, tls.as_ref().map(|tls| &tls.clients))?;
        let certificate = tls.map(|tls| tls.certificate);
        Ok(Cluster {
            members,
            switch,
            endpoints,
            learning: Vec::new(),
            distance: Duration::ZERO,
            _clients: clients,
            tls: plan.tls,
            certificate,
            workspace,
        })
    }

    /// Starts the long-lived clients. The calling thread must be in the clients' network; the clients end when it ends.
    pub fn long_lived(&self) -> Result<LongLived, Error> {
        let members: Vec<String> =
            (0..self.members.len()).map(|index| format!("{}:{CLIENT_PORT}", address(index))).collect();
        LongLived::start(&members, self.certificate.as_ref())
    }

    /// Changes every link between two members, each direction on its own. If `cuts` is set, the links between members and clients stay as
    /// they are. The clients' node has the number after the last member.
    pub fn change_links(&self, cuts: bool, mut change: impl FnMut(usize, usize, &mut Link)) {
        let clients = self.members.len();
        if let Some(switch) = &self.switch {
            switch.change(|from, to, link| {
                if !cuts || (from != clients && to != clients) {
                    change(from, to, link);
                }
            });
        }
    }

    pub fn mend_links(&self) {
        self.change_links(false, |_, _, link| *link = Link::default());
        self.change_links(true, |_, _, link| link.delay = self.distance / 2);
    }

    pub(super) fn set_distance(&mut self, distance: Duration) {
        self.distance = distance;
        self.mend_links();
    }

    /// Whether this kernel can limit the speed of a disk.
    pub fn can_slow_disks(&self) -> bool {
        SlowDisk::supported()
    }

    pub fn dir(&self) -> PathBuf {
        self.workspace.path().to_owned()
    }

    /// Copies the members' logs to a directory that outlives the run, and returns its path.
    pub fn keep_logs(&self) -> Result<PathBuf, Error> {
        let run = self.workspace.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
        let dir = env::temp_dir().join(format!("logs-of-{run}"));
        fs::create_dir_all(&dir).map_err(crate::crash::Error::io("create", &dir))?;
        for member in &self.members {
            let kept = dir.join(member.name()).with_extension("log");
            fs::copy(member.log(), &kept).map_err(crate::crash::Error::io("copy the log to", &kept))?;
        }
        Ok(dir)
    }

    /// Waits until every member serves a linearizable read and there is no alarm. Returns how long that took.
    pub async fn all_back(&mut self) -> Result<Duration, Violation> {
        let started = Instant::now();
        for index in 0..self.members.len() {
            self.back(index, started).await?;
        }
        self.without_alarm(started).await?;
        Ok(started.elapsed())
    }

    /// Waits until there is no alarm. The alarm of a full disk clears when the disk has free space again. Alarms belong
    /// to the whole cluster, so any member can report them. The members are asked in turn, because with a third of all
    /// packets lost, the connection to a single one may take longer than the whole time limit.
    async fn without_alarm(&self, started: Instant) -> Result<(), Violation> {
        let mut last = "nothing was asked".to_owned();
        for index in (0..self.members.len()).cycle().take_while(|_| started.elapsed() < BACK_WITHIN) {
            let mut client = self.endpoints.maintenance(index);
            let alarms = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
            match within(client.alarm(alarms)).await {
                Ok(response) if response.alarms.is_empty() => return Ok(()),
                Ok(response) => last = format!("{:?}", response.alarms),
                Err(why) => last = why,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let reason = format!("an alarm stays for {BACK_WITHIN:?}: {last};\n{}", self.stands().await);
        Err(Violation::NotBack { member: "the cluster".to_owned(), reason })
    }

    async fn back(&mut self, index: usize, started: Instant) -> Result<(), Violation> {
        let mut last = "nothing was asked".to_owned();
        while started.elapsed() < BACK_WITHIN {
            self.alive(index)?;
            match read(&self.endpoints, index, false).await {
                Ok(()) => return Ok(()),
                Err(why) => last = why,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let member = &self.members[index];
        let stands = self.stands().await;
        let reason = format!("no linearizable read within {BACK_WITHIN:?} ({last});\n{stands}{}", log_end(member));
        Err(Violation::NotBack { member: member.name().to_owned(), reason })
    }

    /// The status of each member, one line each. It shows which member hangs, or that only the connection to it does. New connections are
    /// used, because a connection that hangs looks like a member that hangs.
    async fn stands(&self) -> String {
        let anew = match self.endpoints.anew() {
            Ok(anew) => anew,
            Err(error) => return format!("no new connections: {error}\n"),
        };
        let mut text = String::new();
        for (index, member) in self.members.iter().enumerate() {
            let asked = within(anew.maintenance(index).status(StatusRequest {})).await;
            let stands = asked.map(|status| {
                let StatusResponse { leader, raft_term, raft_index, raft_applied_index, errors, .. } = status;
                let id = status.header.map_or(0, |header| header.member_id);
                format!(
                    "{id:x} follows {leader:x} in term {raft_term}, committed {raft_index}, applied {raft_applied_index}, {errors:?}"
                )
            });
            let outcome = |read: Result<(), String>| read.err().unwrap_or_else(|| "answered".to_owned());
            let serializable = outcome(read(&anew, index, true).await);
            let linearizable = outcome(read(&anew, index, false).await);
            text += &format!(
                "{} by a new connection: {}; serializable read: {serializable}; linearizable read: {linearizable}\n",
                member.name(),
                stands.unwrap_or_else(|why| why),
            );
        }
        text
    }

    /// A violation if this member's process has exited unexpectedly.
    pub fn alive(&mut self, index: usize) -> Result<(), Violation> {
        let member = &mut self.members[index];
        let Some(status) = member.ended() else { return Ok(()) };
        let reason = format!("the process exited unexpectedly with {status}; {}", log_end(member));
        Err(Violation::NotBack { member: member.name().to_owned(), reason })
    }

    /// Removes a member, wipes its disk, and adds it as a learner. Promotes it when it has caught up, which may take at most `limit`.
    pub async fn replace(&mut self, index: usize, limit: Duration) -> Result<(), Error> {
        let url = peer_url(index, self.tls);
        let helper = (index + 1) % self.members.len();
        let list = self.retry("listing the members", |cluster| {
            let mut client = cluster.endpoints.cluster(helper);
            async move { within(client.member_list(MemberListRequest { linearizable: true })).await }
        });
        let id =
            list.await?.members.into_iter().find(|member| member.peer_ur_ls.contains(&url)).map(|member| member.id);
        if let Some(id) = id {
            self.retry("the removal of a member", |cluster| {
                let mut client = cluster.endpoints.cluster(helper);
                async move { gone(within(client.member_remove(MemberRemoveRequest { id })).await) }
            })
            .await?;
        }
        self.members[index].kill();
        self.members[index].wipe()?;
        let added = self.retry("the addition of a learner", |cluster| {
            let mut client = cluster.endpoints.cluster(helper);
            let url = url.clone();
            async move {
                // An earlier attempt may have succeeded although its response was lost.
                let list = within(client.member_list(MemberListRequest { linearizable: true })).await?;
                if let Some(member) = list.members.iter().find(|member| member.peer_ur_ls.contains(&url)) {
                    return Ok(member.id);
                }
                let request = MemberAddRequest { peer_ur_ls: vec![url], is_learner: true };
                within(client.member_add(request)).await.map(|added| added.member.unwrap_or_default().id)
            }
        });
        let (id, began) = (added.await?, SystemTime::now());
        if self.members[index].is_etcd() {
            // A joining etcd exits unless the member that it asks lists it.
            for other in (0..self.members.len()).filter(|other| *other != index) {
                self.retry("a read", |cluster| {
                    let endpoints = cluster.endpoints.clone();
                    async move { read(&endpoints, other, false).await }
                })
                .await?;
            }
        }
        self.members[index].start()?;
        self.retry_for(limit, "the promotion of a learner", |cluster| {
            let mut client = cluster.endpoints.cluster(helper);
            async move { promoted(within(client.member_promote(MemberPromoteRequest { id })).await) }
        })
        .await?;
        self.learning.push(began..SystemTime::now());
        Ok(())
    }

    /// Repeats a request until it succeeds, for at most `BACK_WITHIN`.
    async fn retry<T, F>(&self, what: &str, ask: impl Fn(&Cluster) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, String>>,
    {
        self.retry_for(BACK_WITHIN, what, ask).await
    }

    async fn retry_for<T, F>(&self, limit: Duration, what: &str, ask: impl Fn(&Cluster) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, String>>,
    {
        let started = Instant::now();
        loop {
            match ask(self).await {
                Ok(done) => return Ok(done),
                Err(why) if started.elapsed() > limit => {
                    return Err(self.late(format!("{what} ({why})"), limit));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// The error for something that did not happen in time.
    pub(super) fn late(&self, what: impl fmt::Display, waited: Duration) -> Error {
        let logs = self.keep_logs().unwrap_or_else(|_| self.dir());
        Error::Late { what: what.to_string(), waited, logs: logs.display().to_string() }
    }

    /// The index of the leader, once there is one. A busy machine can cause an election at any time.
    pub async fn leader(&self) -> Result<usize, Error> {
        let started = Instant::now();
        while started.elapsed() < BACK_WITHIN {
            if let Some(leader) = self.leader_now().await {
                return Ok(leader);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(self.late("an election", BACK_WITHIN))
    }

    /// The index of the member that reports itself as the leader.
    async fn leader_now(&self) -> Option<usize> {
        for index in 0..self.members.len() {
            let status = within(self.endpoints.maintenance(index).status(StatusRequest {})).await;
            if status.is_ok_and(|status| status.leader == status.header.map_or(0, |header| header.member_id)) {
                return Some(index);
            }
        }
        None
    }

    /// The index of the leader according to `member`; `None` if that member does not respond or knows no leader.
    pub async fn leads(&self, member: usize) -> Option<usize> {
        let status = within(self.endpoints.maintenance(member).status(StatusRequest {})).await.ok()?;
        let mut client = self.endpoints.cluster(member);
        let list = within(client.member_list(MemberListRequest { linearizable: false })).await.ok()?;
        let leader = list.members.into_iter().find(|member| member.id == status.leader)?;
        (0..self.members.len()).find(|index| leader.peer_ur_ls.contains(&peer_url(*index, self.tls)))
    }

    /// The HashKV responses of all members at one revision.
    pub async fn hashes(&self, revision: i64) -> Result<Vec<(String, u32, i64)>, Error> {
        let mut hashes = Vec::new();
        for (index, member) in self.members.iter().enumerate() {
            let hash = self.retry("HashKV", |cluster| {
                let mut client = cluster.endpoints.maintenance(index);
                async move { within(client.hash_kv(HashKvRequest { revision })).await }
            });
            let hash = hash.await?;
            hashes.push((member.name().to_owned(), hash.hash, hash.compact_revision));
        }
        Ok(hashes)
    }

    /// Whether there is no key from `from` to below `end`.
    pub async fn is_empty(&self, from: &'static str, end: &'static str) -> Result<bool, Error> {
        self.retry("a count of keys", |cluster| {
            let mut kv = cluster.endpoints.kv(0);
            let request =
                RangeRequest { key: from.into(), range_end: end.into(), count_only: true, ..RangeRequest::default() };
            async move { within(kv.range(request)).await }
        })
        .await
        .map(|range| range.count == 0)
    }

    /// The newest revision, by a linearizable read.
    pub async fn revision(&self) -> Result<i64, Error> {
        self.retry("a read of the newest revision", |cluster| {
            let mut kv = cluster.endpoints.kv(0);
            async move { within(kv.range(RangeRequest { key: "back".into(), ..Default::default() })).await }
        })
        .await
        .map(|range| range.header.unwrap_or_default().revision)
    }
}

fn log_end(member: &Member) -> String {
    format!("the end of its log:\n{}", member.log_tail())
}

/// If the member to remove does not exist, an earlier attempt has removed it, whose response was lost.
fn gone<T>(response: Result<T, String>) -> Result<(), String> {
    match response {
        Err(why) if why.ends_with("member not found") => Ok(()),
        response => response.map(|_| ()),
    }
}

/// If the member to promote is not a learner, an earlier attempt has promoted it.
fn promoted<T>(response: Result<T, String>) -> Result<(), String> {
    match response {
        Err(why) if why.ends_with("can only promote a learner member") => Ok(()),
        response => response.map(|_| ()),
    }
}

/// Whether a member serves a read.
async fn read(endpoints: &Endpoints, index: usize, serializable: bool) -> Result<(), String> {
    let request = RangeRequest { key: "back".into(), serializable, ..Default::default() };
    within(endpoints.kv(index).range(request)).await.map(|_| ())
}

async fn within<T>(call: impl Future<Output = tonic::Result<tonic::Response<T>>>) -> Result<T, String> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(format!("{:?}: {}", status.code(), status.message())),
        Err(_) => Err(format!("no answer within {CALL_TIMEOUT:?}")),
    }
}
