//! The model that the planner acts in: Kubernetes, disks and a Raft configuration, in as much detail as decisions need.
//!
//! Every action is checked when it happens. A broken invariant is returned as a `Violation`, even if a server would
//! have rejected the action.

mod acts;
mod api_server;
mod disruptions;
mod environment;
mod event;
mod members;
mod observation;
mod requests;
mod restore;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use crate::crd::VolumePolicy;
use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::claim::Claim;
use crate::desired::{Desired, Limits};
use crate::observed::{Child, Configuration, ConfiguredMember, Observed, OperationRequest, Task};
use crate::plan::guard::quorum;
use crate::plan::{
    Action, budget, first_ordinal, fixture, in_force, is_lenient, must_await_users, statefulset_replicas,
};
use crate::record::{Operation, Record};
use disruptions::BudgetStatus;

pub use disruptions::Node;
pub use event::Event;

/// The server versions in this world: the initial one, one that fails, and one that works.
pub static VERSIONS: [&str; 3] = ["0.1.0", FAILING, "0.2.1"];
pub const FAILING: &str = "0.2.0";
/// The feature level of a new cluster.
const LEVEL: u32 = 2;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(pub String);

fn violation<T>(text: impl Into<String>) -> Result<T, Violation> {
    Err(Violation(text.into()))
}

/// The incarnation of the object named `main`: 1 for the first, 2 for one that is created after the first was deleted.
pub type Owner = u32;

/// What a disk holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Content {
    Empty,
    /// A member and the object that its disk belongs to.
    Member(Id, Owner),
    /// The disk of a removed member, which still belongs to an object.
    Tombstone(Owner),
    /// The directory is renamed, but a process that opened it earlier still runs.
    SetAside(Owner),
    /// A restored member that is not adopted yet.
    Restored(Id),
}

/// A PVC.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimObject {
    pub uid: u32,
    pub version: u32,
    pub deleting: bool,
    /// The node that its volume is bound to.
    pub node: Node,
    pub mark: Option<(Id, Id, String)>,
    /// The PVC that was annotated.
    pub marked: u32,
    /// The requested size and the capacity, in Gi.
    pub size: (u8, u8),
}

impl ClaimObject {
    fn new(uid: u32) -> Self {
        Self { uid, version: 1, deleting: false, node: Node::Up, mark: None, marked: uid, size: (1, 1) }
    }
}

/// A separate WAL volume.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Log {
    pub claim: ClaimObject,
    /// The disk id of the data directory that created the WAL.
    pub of: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Volume {
    pub claim: ClaimObject,
    /// Identifies the data directory; a copy has the same value as its original.
    pub disk: u32,
    pub content: Content,
    /// Its member's settings and the generation of the last push, which survive restarts.
    pub timers: (Option<u64>, Timers),
    pub limits: (Option<u64>, Limits),
}

impl Volume {
    /// A data directory's id. Every new volume gets a different one.
    fn disk_id(&self) -> String {
        format!("disk-{}", self.disk)
    }
}

/// A pod template.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Made {
    pub revision: u32,
    /// One of `VERSIONS`.
    pub version: &'static str,
    /// Whether required scheduling rules are only preferences.
    pub lenient: bool,
}

impl Made {
    /// Whether it cannot run.
    fn fails(self) -> bool {
        self.version == FAILING
    }

    /// The highest feature level that it supports. The later versions add one.
    fn level(self) -> u32 {
        if self.version == VERSIONS[0] { LEVEL } else { LEVEL + 1 }
    }
}

/// The StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Set {
    pub made: Made,
    pub first: u32,
    pub replicas: u32,
    pub version: u32,
    pub owner: Owner,
}

/// A pod of this owner's StatefulSet. It runs as soon as its volume exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pod {
    pub uid: u32,
    pub version: u32,
    pub made: Made,
    pub owner: Owner,
    pub serving: bool,
    pub draining: bool,
    pub awaits_users: bool,
    pub deleting: bool,
    pub node: Node,
}

/// A member's fence, which is stored on its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Fence {
    pub generation: u64,
    pub stands: bool,
    /// Whether there was no leader when it was set.
    pub leaderless: bool,
}

/// The Job of an in-place restore.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Job {
    request_uid: String,
    ordinal: u32,
    /// `None` while it runs.
    succeeded: Option<bool>,
}

/// The complete state of the model.
#[derive(Clone)]
pub struct World {
    /// The object's spec. Its UID identifies the incarnation.
    pub desired: Desired,
    pub owner: Owner,
    /// Whether the object exists, and whether it has our finalizer.
    pub exists: bool,
    pub finalizer: bool,
    pub record: Option<(Record, u32)>,
    /// How many times the object was created.
    pub records: u32,
    pub set: Option<Set>,
    /// Pods that an eviction must leave.
    pub budget: Option<(u32, Owner)>,
    /// `None` in scenarios without evictions and graceful termination.
    pub budget_status: Option<BudgetStatus>,
    /// Secrets and Services.
    pub children: BTreeMap<Child, Owner>,
    /// A peer certificate is about to expire.
    pub expires: bool,
    pub status: Option<Id>,
    pub pods: BTreeMap<u32, Pod>,
    pub volumes: BTreeMap<u32, Volume>,
    /// Empty if the WAL is on the data volume.
    pub logs: BTreeMap<u32, Log>,
    pub raft: Option<Configuration>,
    pub leader: Option<Id>,
    /// The feature level that the members use.
    pub level: u32,
    /// Members of a cluster that was recovered without them, with its id.
    pub former: BTreeMap<Id, Id>,
    pub fences: BTreeMap<u32, Fence>,
    /// Whether the volumes are copies, which may be of different moments.
    pub copied: bool,
    /// The `QuorateOperation`s.
    pub requests: Vec<OperationRequest>,
    /// How many volumes and pods were created.
    pub next_uid: u32,
    pub pods_made: u32,
    /// The smallest size that was ever requested. Members above it may be removed at any time.
    pub replicas_min: u32,
    pub job: Option<Job>,
    /// Whether the data has users that were revoked while it was in a backup, or had no pods.
    pub has_stale_users: bool,
}

impl Hash for World {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { desired, owner, exists, finalizer, record, set, budget, children, status, .. } = self;
        let Self { pods, volumes, logs, raft, leader, replicas_min, .. } = self;
        (desired.replicas, desired.deleting, desired.adopt, desired.timers, desired.limits).hash(state);
        (owner, exists, finalizer, desired.storage.when_deleted).hash(state);
        if let Some((record, version)) = record {
            let (members, operation): (_, &Option<Operation>) = (&record.members, &record.operation);
            (record.phase, &record.founder, members, operation, version, &record.tuning, &record.owner_uid).hash(state);
            (record.copied, &record.postponed, &record.homeless, record.rebalance).hash(state);
            let others = record.editions.others.iter();
            let others = others.map(|one| (one.number, one.template.version.clone(), one.failure.is_some()));
            (&record.template.version, record.editions.proven, record.editions.turn, others.collect::<Vec<_>>())
                .hash(state);
            (&record.editions.finalized, &record.restore).hash(state);
        }
        // The next uid does not distinguish states, because it is always new.
        (set, budget, children, status, pods, volumes, raft, leader, replicas_min).hash(state);
        (logs, self.records, self.expires, &desired.storage.size, &desired.template.version, self.level).hash(state);
        (&self.former, &self.fences, self.copied, desired.hibernated, desired.paused, &self.budget_status).hash(state);
        (&self.job, self.has_stale_users).hash(state);
        self.requests.iter().for_each(|request| format!("{request:?}").hash(state));
    }
}

/// An action with the state that it was planned on.
#[derive(Clone, Debug)]
pub struct Planned {
    pub action: Action,
    owner: Owner,
    set: Option<Set>,
    replicas: u32,
    first: u32,
    awaits_users: bool,
    made: Made,
    /// Whether a pod replacement is in progress.
    is_turn: bool,
    budget: Option<u32>,
}

/// The StatefulSet's pod template.
fn made(desired: &Desired, observed: &Observed) -> Made {
    let (revision, template) = in_force(desired, observed);
    let version = VERSIONS.into_iter().find(|version| *version == template.version);
    Made { revision, version: version.expect("this world has no other"), lenient: is_lenient(observed) }
}

impl World {
    /// A world that contains only the object.
    pub fn new(replicas: u32) -> Self {
        Self {
            desired: Desired { finalized_by_hand: true, ..fixture::desired(replicas) },
            owner: 1,
            exists: true,
            finalizer: false,
            record: None,
            records: 0,
            set: None,
            budget: None,
            budget_status: None,
            children: BTreeMap::new(),
            expires: false,
            status: None,
            pods: BTreeMap::new(),
            volumes: BTreeMap::new(),
            logs: BTreeMap::new(),
            raft: None,
            leader: None,
            level: LEVEL,
            former: BTreeMap::new(),
            fences: BTreeMap::new(),
            copied: false,
            requests: Vec::new(),
            next_uid: 1,
            pods_made: 0,
            replicas_min: replicas,
            job: None,
            has_stale_users: false,
        }
    }

    /// The same world, with separate WAL volumes.
    pub fn with_logs(replicas: u32) -> Self {
        Self {
            desired: Desired { finalized_by_hand: true, ..fixture::desired_with_wal(replicas) },
            ..Self::new(replicas)
        }
    }

    /// Pairs the action with the state that it was planned on.
    pub fn planned(&self, action: Action, observed: &Observed) -> Planned {
        Planned {
            action,
            owner: self.owner,
            set: self.set,
            replicas: statefulset_replicas(&self.desired, observed),
            made: made(&self.desired, observed),
            first: first_ordinal(&self.desired, observed),
            awaits_users: must_await_users(&self.desired, observed),
            is_turn: observed.record.record().is_some_and(|record| record.editions.turn.is_some()),
            budget: budget(&self.desired, observed),
        }
    }

    /// The same world for an operator without a stale plan. Resource versions and pod uids only detect intervening
    /// changes, so without them many paths lead to a known state.
    pub fn without_history(mut self) -> Self {
        self.records = 0;
        if let Some((_, version)) = &mut self.record {
            *version = 1;
        }
        if let Some(set) = &mut self.set {
            set.version = 1;
        }
        // A restart refers to its pod by uid.
        let restarts = self.requests.iter_mut().filter(|request| matches!(request.task, Task::Restart { .. }));
        for before in restarts.filter_map(|request| request.status.as_mut()?.before.as_mut()) {
            let position = self.pods.values().position(|pod| pod.uid.to_string() == *before);
            *before = position.map_or(0, |position| position + 1).to_string();
        }
        self.pods_made = 0;
        for pod in self.pods.values_mut() {
            self.pods_made += 1;
            (pod.uid, pod.version) = (self.pods_made, 1);
        }
        self.volumes.values_mut().for_each(|volume| volume.claim.version = 1);
        self.logs.values_mut().for_each(|log| log.claim.version = 1);
        self.requests.iter_mut().for_each(|request| request.resource_version = "1".to_owned());
        self
    }

    fn uid(&mut self) -> u32 {
        self.next_uid += 1;
        self.next_uid
    }

    /// Whether an ordinal has this volume.
    pub fn has_claim(&self, claim: Claim, ordinal: u32) -> bool {
        self.claims().any(|(kind, of, _)| (kind, of) == (claim, ordinal))
    }

    fn claim_mut(&mut self, claim: Claim, ordinal: u32) -> Option<&mut ClaimObject> {
        match claim {
            Claim::Data => self.volumes.get_mut(&ordinal).map(|volume| &mut volume.claim),
            Claim::Wal => self.logs.get_mut(&ordinal).map(|log| &mut log.claim),
        }
    }

    /// Checks that every pod that is created now can read its disk.
    fn check_readable(&self) -> Result<(), Violation> {
        match self.set.filter(|set| set.made.level() < self.level) {
            Some(set) => violation(format!("pods are made of {} below level {}", set.made.version, self.level)),
            None => Ok(()),
        }
    }

    fn configured(&self, disk_id: &str) -> Option<&ConfiguredMember> {
        self.raft.as_ref()?.members.iter().find(|member| member.disk_id == disk_id)
    }

    /// The member that currently runs on an ordinal's disk. There is none if the disk belongs to another object, lacks
    /// its WAL, or is fenced.
    fn running(&self, ordinal: u32) -> Option<Id> {
        let pod = self.pods.get(&ordinal).filter(|pod| pod.node == Node::Up && !self.fence(ordinal).stands)?;
        let volume = self.volumes.get(&ordinal).filter(|_| !pod.made.fails())?;
        match volume.content {
            Content::Member(id, owner) if owner == pod.owner && self.has_its_log(ordinal, volume) => Some(id),
            _ => None,
        }
    }

    fn fence(&self, ordinal: u32) -> Fence {
        self.fences.get(&ordinal).copied().unwrap_or_default()
    }

    /// Whether the member's own WAL exists.
    fn has_its_log(&self, ordinal: u32, volume: &Volume) -> bool {
        let begun = || self.logs.get(&ordinal).and_then(|log| log.of.clone());
        self.desired.storage.wal.is_none() || begun() == Some(volume.disk_id())
    }

    /// Whether an empty disk is rejected because of another member's WAL.
    fn has_a_foreign_log(&self, ordinal: u32) -> bool {
        self.logs.get(&ordinal).is_some_and(|log| log.of.is_some())
    }

    fn alive(&self) -> Vec<Id> {
        self.pods.keys().filter_map(|ordinal| self.running(*ordinal)).collect()
    }

    fn voters(&self) -> Vec<Id> {
        self.raft.iter().flat_map(Configuration::voters).map(|member| member.id).collect()
    }

    /// Whether a majority of these voters is running.
    fn has_quorum(&self, voters: &[Id]) -> bool {
        let alive = self.alive();
        voters.iter().filter(|id| alive.contains(id)).count() >= quorum(voters.len())
    }

    /// Whether the cluster matches the spec.
    pub fn is_whole(&self) -> bool {
        if self.desired.hibernated {
            return self.pods.is_empty();
        }
        let voters = self.voters();
        let tuned = self.volumes.values().filter(|volume| matches!(volume.content, Content::Member(..)));
        voters.len() == self.desired.replicas as usize
            && voters.iter().all(|id| self.alive().contains(id))
            && self.pods.values().all(|pod| pod.serving && !pod.draining && !pod.awaits_users)
            && tuned.into_iter().all(|one| (one.timers.1, one.limits.1) == (self.desired.timers, self.desired.limits))
            && self.pods.values().all(|pod| pod.made.version == self.desired.template.version)
            && self.is_looked_after()
    }

    /// The smallest number of voters that was ever requested.
    pub fn voters_min(&self) -> u32 {
        self.replicas_min
    }

    /// Whether the cluster has a quorum.
    pub fn decides(&self) -> bool {
        self.has_quorum(&self.voters())
    }

    /// Whether all work that needs no quorum is done.
    pub fn is_looked_after(&self) -> bool {
        let mut recorded = self.record.iter().flat_map(|(record, _)| &record.members).map(|member| member.ordinal);
        let grows = self.desired.storage.size != "1Gi";
        let is_small = |ordinal| self.volumes.get(&ordinal).is_some_and(|one| one.claim.size.1 == 1);
        let is_limited = |ordinal: &u32| self.volumes[ordinal].limits.1 == self.desired.limits;
        !self.expires
            && !recorded.any(|ordinal| grows && is_small(ordinal))
            && self.pods.keys().filter(|ordinal| self.running(**ordinal).is_some()).all(is_limited)
    }

    /// Whether the object is deleted, and left behind what its retention policy specifies.
    pub fn is_gone(&self) -> bool {
        let has_no_child = self.set.is_none() && self.budget.is_none() && self.pods.is_empty();
        let is_retained = |child: &Child| matches!(child, Child::Secret(kind) if kind.is_retained());
        let left = match self.desired.storage.when_deleted {
            VolumePolicy::Delete => {
                let volumes = self.volumes.len() + self.logs.len();
                self.children.is_empty() && self.record.is_none() && volumes == 0
            }
            VolumePolicy::Retain => self.children.keys().all(is_retained),
        };
        !self.exists && has_no_child && left
    }

    /// Elects the lowest running voter whenever the leader is down.
    fn elect(&mut self) {
        let voters = self.voters();
        let alive = self.alive();
        let keeps = self.leader.is_some_and(|leader| voters.contains(&leader) && alive.contains(&leader));
        if !self.has_quorum(&voters) {
            self.leader = None;
        } else if !keeps {
            self.leader = voters.into_iter().find(|id| alive.contains(id));
        }
    }
}
