//! What was seen of a cluster at one instant: plain values, gathered by `observe`, judged by `plan`.
//!
//! Everything here comes from live reads, never from a watch's cache.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use crate::backup::{BackupSeen, ContinuousSeen, Failure, JobSeen, Unread};
use crate::claim::Claim;
use crate::crd::operation::OperationPhase;
use crate::desired::{Limits, Timers, quantity_bytes};
use crate::id::Id;
use crate::record::Record;
use crate::render::Drift;

/// Bytes of one.
pub const MEBIBYTE: i64 = 1 << 20;

/// All that decisions are made of.
#[derive(Clone, Debug)]
pub struct Observed {
    /// Whether the object carries our finalizer.
    pub finalizer: bool,
    /// Cluster id in the status: a view, but one more trace of a cluster that exists.
    pub status_cluster_id: Option<Id>,
    pub record: RecordSeen,
    pub statefulset: Option<StatefulSetSeen>,
    pub budget: ObservedBudget,
    /// By ordinal, as are the maps below.
    pub pods: BTreeMap<u32, PodSeen>,
    /// Pods that could not be made; read only while one is missing.
    pub refused_pods: BTreeMap<u32, RefusedPod>,
    /// The claims of the members' data.
    pub volumes: BTreeMap<u32, VolumeSeen>,
    /// Those of their logs, where these have volumes of their own.
    pub wal_volumes: BTreeMap<u32, VolumeSeen>,
    pub members: BTreeMap<u32, MemberSeen>,
    /// Pods that carry the cluster's label and are not the StatefulSet's.
    pub strangers: Vec<StrangerSeen>,
    /// Read linearizably, or `None` when no member could answer.
    pub configuration: Option<Configuration>,
    /// Children that are not as they shall be, in the order in which they are put right.
    pub drift: Vec<Drift>,
    /// What outlives the object and carries a label of GitOps tools.
    pub tracked: Vec<Tracked>,
    /// Secrets with a certificate authority that exist, with the UID of the `QuorateCluster` they were made for.
    pub authorities: Vec<AuthoritySeen>,
    pub trust: TrustSeen,
    /// Deleted nodes, by the ordinals of the members whose volumes can only be used there.
    pub deleted_nodes: BTreeMap<u32, String>,
    /// Members whose pod is to be made anew, and whose node takes no pods, with that node.
    pub cordoned_nodes: BTreeMap<u32, String>,
    /// The orders of people, the oldest first.
    pub orders: Vec<OrderSeen>,
    /// Whether there may be others for a fence or a recovery, because the operator may not read them, or does not understand one. So neither ends
    /// because its order is not among these.
    pub has_hidden_orders: bool,
    /// The backups, the oldest first, if the spec asks for some.
    pub backups: Vec<BackupSeen>,
    /// Why these are not known, and none is there.
    pub unread_backups: Option<Unread>,
    /// Why Kubernetes refuses to create the next one. The controller remembers that.
    pub refused_backup: Option<Failure>,
    /// What ships every change to the place of the backups, once there is such a thing.
    pub continuous: Option<ContinuousSeen>,
    /// The Job that restores the first member, if the spec asks for that and there is no StatefulSet.
    pub restoration: Option<JobSeen>,
}

impl Observed {
    /// A volume claim of an ordinal.
    pub fn claim(&self, claim: Claim, ordinal: u32) -> Option<&VolumeSeen> {
        match claim {
            Claim::Data => self.volumes.get(&ordinal),
            Claim::Wal => self.wal_volumes.get(&ordinal),
        }
    }

    /// All volume claims, with whose they are by their names.
    pub fn claims(&self) -> impl Iterator<Item = (Claim, u32, &VolumeSeen)> {
        let of = |claim| move |(ordinal, volume): (&u32, _)| (claim, *ordinal, volume);
        self.volumes.iter().map(of(Claim::Data)).chain(self.wal_volumes.iter().map(of(Claim::Wal)))
    }

    /// Microseconds from a leader to the member that is farthest away; `None` while there is no other.
    pub fn longest_round_trip(&self) -> Option<u64> {
        let states = self.members.values().filter_map(MemberSeen::state);
        states.filter_map(MemberState::longest_round_trip).max()
    }
}

/// The record and the version of the ConfigMap that it was read from.
#[derive(Clone, Debug)]
pub enum RecordSeen {
    Absent,
    Unusable { reason: String },
    Present { record: Box<Record>, resource_version: String },
}

impl RecordSeen {
    /// The record, when there is one that can be read.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Present { record, .. } => Some(record),
            Self::Absent | Self::Unusable { .. } => None,
        }
    }
}

/// The StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatefulSetSeen {
    pub uid: String,
    pub resource_version: String,
    pub replicas: u32,
    /// Sizes in its templates of claims, which cannot be changed.
    pub claim_sizes: BTreeMap<Claim, String>,
    /// Whether its controller is this very `QuorateCluster`.
    pub ours: bool,
    /// Whether anything owns it: it goes with its owner.
    pub owned: bool,
    pub deleting: bool,
    /// Whether its template has the spec's rules between pods as wishes only.
    pub lenient: bool,
    /// Revision that a new pod gets; empty until the StatefulSet controller has looked.
    pub update_revision: String,
    /// Whether its controller has seen its newest template.
    pub settled: bool,
    /// Number of the edition that it makes pods of, and the fingerprint of that; `None` where an earlier operator made it.
    pub made_of: Option<(u32, String)>,
    /// When its controller was last asked to try again to make pods that were refused.
    pub retried_at: Option<Timestamp>,
}

/// The PodDisruptionBudget; the default if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObservedBudget {
    /// Whether it denies all evictions.
    pub closed: bool,
    /// Whether the disruption controller has yet to see the spec, or the deletion of an evicted pod.
    pub unsettled: bool,
}

/// A pod of the StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodSeen {
    pub uid: String,
    pub resource_version: String,
    pub deleting: bool,
    /// When the grace period of its deletion ends; `None` if it is not terminating, or was force-deleted.
    pub grace_ends_at: Option<Timestamp>,
    pub ready: bool,
    /// The scheduler finds no node for it.
    pub unschedulable: bool,
    /// The node it was given.
    pub node: Option<String>,
    /// Whether it carries the label that client Service and disruption budget select.
    pub serving: bool,
    /// Since when it is ready, or is not: the last transition of its condition Ready, or its creation.
    pub readiness_since: Option<Timestamp>,
    /// When its process last ended with an error; `None` if it never did.
    pub crashed_at: Option<Timestamp>,
    /// Where it can be reached, once it has an address.
    pub address: Option<String>,
    pub revision: String,
    /// Number of the edition of the template that it was made of.
    pub edition: u32,
    /// Whether that had the spec's rules between pods as wishes only.
    pub lenient: bool,
    /// Why it does not run, in words; empty when it does.
    pub trouble: String,
    /// Whether that is a volume which its node does not have yet.
    pub awaits_volume: bool,
}

/// How the scheduler says that a volume is on another node, in different releases.
const VOLUME_ELSEWHERE: [&str; 2] = ["volume node affinity conflict", "PersistentVolume's node affinity"];

impl PodSeen {
    /// Whether it finds no node because of where its volume is. With a new volume it would find one; where memory or processors are short, or rules
    /// on nodes forbid them all, a good disk would be given up for nothing.
    pub fn lacks_its_volume(&self) -> bool {
        let says = |words: &str| self.trouble.contains(words);
        VOLUME_ELSEWHERE.into_iter().any(says) && !says("Insufficient")
    }
}

/// What the StatefulSet's controller said last of a pod that it could not make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedPod {
    pub why: String,
    /// When it said so first, and last.
    pub since: Timestamp,
    pub at: Timestamp,
}

/// A pod with the cluster's label that the StatefulSet did not make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrangerSeen {
    pub name: String,
    pub uid: String,
    pub serving: bool,
}

/// A volume claim of the StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSeen {
    pub uid: String,
    pub resource_version: String,
    pub deleting: bool,
    /// The volume behind the claim is gone.
    pub lost: bool,
    /// The size that was asked for.
    pub request: String,
    /// The storage class that was asked for, or that Kubernetes has chosen.
    pub class: Option<String>,
    /// Whether a provisioner creates the volume on demand.
    pub dynamic: bool,
    /// What the volume holds, as its provisioner says; `None` while there is no volume.
    pub capacity: Option<String>,
    /// What it waits for while it has less than that, in words.
    pub growth: String,
    /// When the operator last requested another size.
    pub resized_at: Option<Timestamp>,
    /// What the annotations say that lives on it.
    pub marked: Option<VolumeMark>,
    /// Whether the annotations name the claim that was marked. Earlier operators did not write that.
    pub names_claim: bool,
    /// UID of the claim that was marked, if this one was made with its annotations.
    pub copy_of: Option<String>,
}

impl VolumeSeen {
    /// Whether it never had a volume, so that nothing can be on it.
    pub fn is_empty(&self) -> bool {
        self.capacity.is_none() && self.marked.is_none() && !self.lost
    }

    /// Whether it does not yet have the size that it was asked for. What cannot be read is not waited for, and neither is what is left of a
    /// request that was taken back.
    pub fn is_resizing(&self) -> bool {
        self.least_request_mebibytes()
            .zip(self.request_bytes())
            .is_some_and(|(least, request)| least.saturating_mul(MEBIBYTE) < request)
    }

    /// The smallest size, in MiB, that it can be asked for instead of one that it did not get: the API server takes only more than it has. A
    /// driver may count in MiB, and would never give a part of one.
    pub fn least_request_mebibytes(&self) -> Option<i64> {
        Some(self.capacity_bytes()? / MEBIBYTE + 1)
    }

    /// `None` when it cannot be read.
    pub fn request_bytes(&self) -> Option<i64> {
        quantity_bytes(&self.request).ok()
    }

    /// `None` when it cannot be read, or is not known yet.
    pub fn capacity_bytes(&self) -> Option<i64> {
        self.capacity.as_deref().and_then(|capacity| quantity_bytes(capacity).ok())
    }
}

/// The part of the record that a volume claim carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeMark {
    pub cluster_id: Id,
    pub member_id: Id,
    pub disk_id: String,
}

/// An object that must survive its `QuorateCluster` and that a GitOps tool would take for its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tracked {
    Record,
    Authority { name: String, uid: String },
    Volume { name: String, uid: String },
}

/// A Secret with a certificate authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthoritySeen {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub owner_uid: Option<String>,
}

/// Whom the Secrets of a cluster tell its members and clients to trust.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustSeen {
    /// What members have in force once they have the files; empty where nobody is told.
    pub bundles: Bundles,
    /// When the authority of the clients' port took the place of another one, while certificates from before may be valid.
    pub replaced_at: Option<Timestamp>,
}

/// An order: what a person asked for once, with a `QuorateOperation`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderSeen {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub created_at: Option<Timestamp>,
    /// Whether it has an owner, with which it is deleted.
    pub is_owned: bool,
    pub task: Task,
    /// How long it is kept after its end; `None`: until a person deletes it.
    pub kept: Option<SignedDuration>,
    /// Its status; `None` until the operator has written one.
    pub status: Option<OrderStatus>,
}

/// The task of an order. Members are given by the names of their pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    MoveLeader { to: Option<String> },
    Restart { member: String },
    Replace { member: String, id: Id },
    Defragment { member: Option<String> },
    Compact { revision: Option<i64> },
    Finalize { version: String },
    Fence { member: String },
    RecoverQuorum { lost: Vec<LostMember> },
}

/// A member that will never come back, as a person says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostMember {
    pub member: String,
    pub id: Id,
}

/// The progress of an order, as its status stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderStatus {
    pub phase: OperationPhase,
    pub reason: String,
    pub message: String,
    /// What was there when it began: the UID of a pod, the id of a member, or a revision.
    pub before: Option<String>,
    pub started_at: Option<Timestamp>,
    pub finished_at: Option<Timestamp>,
}

/// What a member said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberSeen {
    /// It did not answer; absence alone is never a reason to remove a member.
    Silent {
        reason: String,
    },
    Answered(Box<MemberState>),
}

impl MemberSeen {
    /// What it said, if it did.
    pub fn state(&self) -> Option<&MemberState> {
        match self {
            Self::Answered(state) => Some(state),
            Self::Silent { .. } => None,
        }
    }
}

/// The facts about a member that decisions need (`Admin.MemberState`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    pub phase: MemberPhase,
    pub role: Role,
    pub cluster_id: Option<Id>,
    pub member_id: Option<Id>,
    pub name: String,
    pub disk_id: String,
    /// UID of the `QuorateCluster` that the disk belongs to; empty on an empty disk.
    pub owner_uid: String,
    pub leader_id: Option<Id>,
    /// Whether it heard of no leader for an election timeout. Of a fenced member: whether it was so at the fence.
    pub leaderless: bool,
    /// Term and index of the last entry of its log; zeros when unknown.
    pub log_end: (u64, u64),
    /// Generation of the fence that was pushed last; 0 when none was.
    pub fence_generation: u64,
    /// Whether a fence stands, also while another owner has to adopt the member first.
    pub fenced: bool,
    pub committed_index: u64,
    pub applied_index: u64,
    pub lag_entries: u64,
    /// The newest revision, and the revision of the last compaction.
    pub revision: i64,
    pub compact_revision: i64,
    pub db_size_bytes: i64,
    pub db_in_use_bytes: i64,
    pub defragmentation: Defragmentation,
    /// Whether the operator can ask its release to defragment, to compact and to disarm NOSPACE; false until the member runs.
    pub supports_maintenance: bool,
    pub version: String,
    /// Features that the members may use, as far as this one has applied; 0 when unknown.
    pub feature_level: u32,
    /// The highest feature level that it can use; 0 when unknown.
    pub known_feature_level: u32,
    /// The oldest release that can take its place on its disk; empty when unknown.
    pub oldest_release: String,
    /// Whether it asks clients to go to other members, and how many of their connections are open.
    pub draining: bool,
    pub client_connections: u64,
    pub timers: Timers,
    /// Generation of the timers that were pushed last; 0 when none were.
    pub timers_generation: u64,
    pub limits: Limits,
    pub bundles: Bundles,
    /// Members with the alarm CORRUPT, as this member knows them.
    pub corrupt: Vec<Id>,
    /// Members with the alarm NOSPACE.
    pub no_space: Vec<Id>,
    /// It cannot store more data, or cannot even start.
    pub disk_full: bool,
    /// The full disk is the one of its log.
    pub log_disk_full: bool,
    /// For that reason it does not follow the others, who go on.
    pub left_behind: bool,
    /// Why the directory is refused.
    pub refusal: String,
    /// How far the leader has brought the others; empty on the others.
    pub progress: Vec<Progress>,
    /// The configuration as this member has applied it, which may be an old one.
    pub configuration: Option<Configuration>,
}

impl MemberState {
    /// Whether it leads, by its own account.
    pub fn leads(&self) -> bool {
        self.phase == MemberPhase::Running && self.leader_id.is_some() && self.leader_id == self.member_id
    }

    /// How far it is behind at most, in powers of two: the status is written whenever it changes, and each time the next round begins at once.
    pub fn lag_entries_at_most(&self) -> u64 {
        self.lag_entries.checked_next_power_of_two().unwrap_or(u64::MAX)
    }

    /// The same for people.
    pub fn behind(&self) -> String {
        match self.lag_entries {
            0 => "not yet brought up to date by the leader".to_owned(),
            _ => format!("up to {} entries behind", self.lag_entries_at_most()),
        }
    }

    /// Whether it runs a release that cannot be asked to defragment, to compact or to disarm NOSPACE.
    pub fn lacks_maintenance(&self) -> bool {
        self.phase == MemberPhase::Running && !self.supports_maintenance
    }

    /// Whether it says where its log ends; an earlier release does not.
    pub fn tells_its_log(&self) -> bool {
        self.log_end != (0, 0)
    }

    /// Bytes that a defragmentation would free.
    pub fn reclaimable_bytes(&self) -> i64 {
        self.db_size_bytes.saturating_sub(self.db_in_use_bytes)
    }

    /// Microseconds to the member that is farthest away; `None` when it leads no other.
    pub fn longest_round_trip(&self) -> Option<u64> {
        self.progress.iter().map(|progress| progress.round_trip_microseconds).max().filter(|longest| *longest > 0)
    }
}

/// What a member reports about its defragmentations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defragmentation {
    /// Whether one is running, whoever asked for it.
    pub running: bool,
    /// The last one that the operator asked for; `None` if there was none since the member started.
    pub last: Option<EndedDefragmentation>,
}

/// A finished defragmentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedDefragmentation {
    pub seconds_ago: u64,
    /// Why it failed; empty if it succeeded.
    pub failure: String,
}

/// The CA bundles that a member has in force: the sha256 of each file in lower-case hex, empty on a plane without one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundles {
    pub peers: String,
    pub clients: String,
}

/// Where a member is on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberPhase {
    Starting,
    AwaitingAdmission,
    AwaitingAdoption,
    Running,
    Removed,
    Refused,
    Fenced,
}

/// What a running member is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Unknown,
    Follower,
    Candidate,
    Leader,
    Learner,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub member_id: Id,
    pub match_index: u64,
    pub recently_active: bool,
    /// Smoothed; 0 when unknown.
    pub round_trip_microseconds: u64,
}

/// The members as the raft log has them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Configuration {
    pub cluster_id: Id,
    /// Raft index of the last change, which the next one is conditional on.
    pub index: u64,
    pub members: Vec<ConfiguredMember>,
}

/// One member of the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ConfiguredMember {
    pub id: Id,
    /// Name of its pod; empty on a member that something else added.
    pub name: String,
    pub learner: bool,
    pub disk_id: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
}

impl Configuration {
    /// Members with a vote.
    pub fn voters(&self) -> impl Iterator<Item = &ConfiguredMember> {
        self.members.iter().filter(|member| !member.learner)
    }

    /// The one learner: there is never a second.
    pub fn learner(&self) -> Option<&ConfiguredMember> {
        self.members.iter().find(|member| member.learner)
    }
}
