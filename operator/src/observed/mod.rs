//! The observed state of a cluster at one instant: plain values that `observe` gathers and `plan` evaluates.
//!
//! Everything here comes from live reads, never from a watch cache.

mod backups;
mod certificates;
mod child;
pub(crate) mod report;
mod request;
mod standby;

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::claim::Claim;
use crate::desired::{Limits, quantity_bytes};
use crate::record::{BoundVolumes, Record};

pub use crate::compat::in_observed::*;
pub(crate) use backups::NORMAL_LAG;
pub use backups::{
    BackupListError, FollowReport, JobState, ObjectKey, ObservedBackup, ObservedContinuousBackup, ObservedJob,
    ObservedSchedule,
};
pub use certificates::{ObservedCa, ObservedTrust, SourceProblem};
pub use child::{Child, Drift};
pub use report::{Failure, Inventory, Restored, failure};
pub use request::{LostMember, OperationRequest, OperationRequestStatus, Task};
pub use standby::{Standby, StandbyPhase};

/// Bytes in a mebibyte.
pub const MEBIBYTE: i64 = 1 << 20;

/// The observed input of the planner.
#[derive(Clone, Debug)]
pub struct Observed {
    /// Whether the object carries our finalizer.
    pub finalizer: bool,
    /// Cluster id in the status. It is not authoritative, but it is evidence that a cluster exists.
    pub status_cluster_id: Option<Id>,
    pub record: ObservedRecord,
    pub statefulset: Option<ObservedStatefulSet>,
    pub budget: ObservedBudget,
    /// By ordinal, as are the maps below.
    pub pods: BTreeMap<u32, ObservedPod>,
    /// Pods that could not be created; read only while a pod is missing.
    pub refused_pods: BTreeMap<u32, RejectedPod>,
    /// The members' data PVCs.
    pub volumes: BTreeMap<u32, ObservedVolume>,
    /// The members' WAL PVCs, if the WAL has a separate volume.
    pub wal_volumes: BTreeMap<u32, ObservedVolume>,
    /// The PersistentVolumes of those PVCs of members that the record does not know yet.
    pub bound_volumes: BoundVolumes,
    pub members: BTreeMap<u32, ObservedMember>,
    /// Pods that have the cluster's label but do not belong to the StatefulSet.
    pub strangers: Vec<ObservedForeignPod>,
    /// From a linearizable read; `None` if no member could serve it.
    pub configuration: Option<Configuration>,
    /// Child objects that differ from the desired state, in the order in which they are corrected.
    pub drift: Vec<Drift>,
    /// Objects that outlive the `QuorateCluster` and carry a GitOps tracking label.
    pub tracked: Vec<Tracked>,
    /// Existing CA Secrets, with the UID of the `QuorateCluster` that they were created for.
    pub authorities: Vec<ObservedCa>,
    pub trust: ObservedTrust,
    /// Deleted nodes, by the ordinals of the members whose volumes can only be used there.
    pub deleted_nodes: BTreeMap<u32, String>,
    /// Cordoned nodes, by the ordinals of the members whose pods are due to be recreated there.
    pub cordoned_nodes: BTreeMap<u32, String>,
    /// The zone of each pod's node, if the spec has a leader preference.
    pub zones: BTreeMap<u32, String>,
    /// The `QuorateOperation`s, oldest first.
    pub orders: Vec<OperationRequest>,
    /// Whether a `QuorateOperation` for a fence, a recovery or a restore may be missing from `orders`, because the operator cannot
    /// read or parse it. If so, its absence ends none of these.
    pub has_hidden_orders: bool,
    /// The backups, oldest first, if the spec enables backups.
    pub backups: Vec<ObservedBackup>,
    /// Why the backups could not be read. `backups` is then empty.
    pub unread_backups: Option<BackupListError>,
    /// Why Kubernetes rejected the creation of the next backup, as remembered by the controller.
    pub refused_backup: Option<Failure>,
    /// `None` until this process has reconciled the `QuorateUser`s.
    pub users: Option<UsersReport>,
    /// Whether `Child::AwaitUsers` exists.
    pub has_await_users: bool,
    /// The state of continuous backup, once its workload exists.
    pub continuous: Option<ObservedContinuousBackup>,
    /// The Job that restores the first member, during a restore by `spec.bootstrap` or in place.
    pub restoration: Option<ObservedJob>,
}

/// The result of the last reconcile of a cluster's users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersReport {
    pub problems: Vec<String>,
    /// What applications would lose if this standby were promoted.
    pub promotion_obstacles: Vec<String>,
    /// The UIDs of the requested promotions that are older than that check.
    pub checked_promotions: Vec<String>,
    /// The hash of the checked users, if another site may change them without this operator's knowledge.
    pub users_hash: Option<u64>,
}

impl Observed {
    /// The state of the member that reports itself as the leader.
    pub(crate) fn leader(&self) -> Option<&MemberState> {
        self.members.values().filter_map(ObservedMember::state).find(|state| state.leads())
    }

    /// The given PVC of an ordinal.
    pub fn claim(&self, claim: Claim, ordinal: u32) -> Option<&ObservedVolume> {
        match claim {
            Claim::Data => self.volumes.get(&ordinal),
            Claim::Wal => self.wal_volumes.get(&ordinal),
        }
    }

    /// All PVCs, each with the kind and ordinal that its name implies.
    pub fn claims(&self) -> impl Iterator<Item = (Claim, u32, &ObservedVolume)> {
        let of = |claim| move |(ordinal, volume): (&u32, _)| (claim, *ordinal, volume);
        self.volumes.iter().map(of(Claim::Data)).chain(self.wal_volumes.iter().map(of(Claim::Wal)))
    }

    /// The leader's longest round-trip time to another member, in microseconds; `None` if there is no other member.
    pub fn longest_round_trip(&self) -> Option<u64> {
        let states = self.members.values().filter_map(ObservedMember::state);
        states.filter_map(MemberState::longest_round_trip).max()
    }
}

/// The record and the version of the ConfigMap that it was read from.
#[derive(Clone, Debug)]
pub enum ObservedRecord {
    Absent,
    Unusable { reason: String },
    Present { record: Box<Record>, resource_version: String },
}

impl ObservedRecord {
    /// The record, if it exists and is readable.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Present { record, .. } => Some(record),
            Self::Absent | Self::Unusable { .. } => None,
        }
    }
}

/// The StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedStatefulSet {
    pub uid: String,
    pub resource_version: String,
    /// One more than its highest ordinal.
    pub replicas: u32,
    /// Its lowest ordinal, which is 0 except during an in-place restore.
    pub first_ordinal: u32,
    /// Sizes in its volume claim templates, which are immutable.
    pub claim_sizes: BTreeMap<Claim, String>,
    /// Whether this `QuorateCluster` is its controller.
    pub ours: bool,
    /// Whether it has any owner, and is therefore garbage-collected with that owner.
    pub owned: bool,
    pub deleting: bool,
    /// Whether its template relaxes the spec's inter-pod scheduling rules to preferences.
    pub lenient: bool,
    /// Revision that a new pod gets; empty until the StatefulSet controller has processed the object.
    pub update_revision: String,
    /// Whether its controller has seen its newest template.
    pub settled: bool,
    /// Number and fingerprint of its template revision; `None` if an earlier operator version wrote it.
    pub made_of: Option<(u32, String)>,
    /// When its controller was last prompted to retry the creation of rejected pods.
    pub retried_at: Option<Timestamp>,
    /// Whether its volume claim templates have another class or other metadata than the spec, or a larger size.
    pub has_outdated_claims: bool,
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
pub struct ObservedPod {
    pub uid: String,
    pub resource_version: String,
    pub deleting: bool,
    /// When the grace period of its deletion ends; `None` if it is not terminating, or was force-deleted.
    pub grace_ends_at: Option<Timestamp>,
    pub ready: bool,
    /// Whether the scheduler finds no node for it.
    pub unschedulable: bool,
    /// The node that it is scheduled on.
    pub node: Option<String>,
    /// Whether it carries the label that client Service and disruption budget select.
    pub serving: bool,
    /// The last transition of its Ready condition, or its creation time.
    pub readiness_since: Option<Timestamp>,
    /// When its process last exited with an error; `None` if it never did.
    pub crashed_at: Option<Timestamp>,
    /// Its network address, once it has one.
    pub address: Option<String>,
    pub revision: String,
    /// Number of the template revision that it was created from.
    pub edition: u32,
    /// Whether that template relaxed the spec's inter-pod scheduling rules to preferences.
    pub lenient: bool,
    /// Why it is not running, as text; empty if it is running.
    pub trouble: String,
    /// Whether it is waiting for a volume to become available on its node.
    pub awaits_volume: bool,
}

/// The scheduler's messages, across releases, for a volume that is bound to another node.
const VOLUME_ELSEWHERE: [&str; 2] = ["volume node affinity conflict", "PersistentVolume's node affinity"];

impl ObservedPod {
    /// Whether its volume's node affinity keeps it from being scheduled, so that a new volume would help. If memory or
    /// CPU is short, or node rules exclude every node, replacing the volume would discard a good disk for nothing.
    pub fn lacks_its_volume(&self) -> bool {
        let mentions = |words: &str| self.trouble.contains(words);
        VOLUME_ELSEWHERE.into_iter().any(mentions) && !mentions("Insufficient")
    }
}

/// The StatefulSet controller's latest event about a pod that it could not create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedPod {
    pub why: String,
    /// First and last occurrence of the event.
    pub since: Timestamp,
    pub at: Timestamp,
}

/// A pod with the cluster's label that the StatefulSet did not create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedForeignPod {
    pub name: String,
    pub uid: String,
    pub serving: bool,
}

/// A PVC of the StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedVolume {
    pub uid: String,
    pub resource_version: String,
    pub deleting: bool,
    /// Whether the PVC's volume no longer exists.
    pub lost: bool,
    /// The requested size.
    pub request: String,
    /// The storage class, as requested or as chosen by Kubernetes.
    pub class: Option<String>,
    /// Whether a provisioner creates the volume on demand.
    pub dynamic: bool,
    /// The capacity that the provisioner reports; `None` while there is no volume.
    pub capacity: Option<String>,
    /// What a pending expansion is waiting for, as text.
    pub growth: String,
    /// When the operator last requested another size.
    pub resized_at: Option<Timestamp>,
    /// The member that the annotations assign to this PVC.
    pub marked: Option<VolumeAnnotations>,
    /// Whether the annotations include the UID of the annotated PVC. Earlier operator versions did not write it.
    pub names_claim: bool,
    /// UID of the original PVC, if this one was created with a copy of its annotations.
    pub copy_of: Option<String>,
    /// The part of its labels and annotations that came from the spec, as JSON.
    pub metadata: Option<String>,
}

impl ObservedVolume {
    /// Whether it never had a volume, and so cannot hold data.
    pub fn is_empty(&self) -> bool {
        self.capacity.is_none() && self.marked.is_none() && !self.lost
    }

    /// Whether its capacity is still below its request. An unparsable size does not count, and neither does the
    /// remainder of a reverted request.
    pub fn is_resizing(&self) -> bool {
        self.least_request_mebibytes()
            .zip(self.request_bytes())
            .is_some_and(|(least, request)| least.saturating_mul(MEBIBYTE) < request)
    }

    /// The smallest size, in MiB, to which a failed expansion can be reverted: the API server accepts only requests
    /// above the current capacity. It is a whole number because a driver may allocate in MiB.
    pub fn least_request_mebibytes(&self) -> Option<i64> {
        Some(self.capacity_bytes()? / MEBIBYTE + 1)
    }

    /// `None` if the request is unparsable.
    pub fn request_bytes(&self) -> Option<i64> {
        quantity_bytes(&self.request).ok()
    }

    /// `None` if the capacity is unparsable or not yet known.
    pub fn capacity_bytes(&self) -> Option<i64> {
        self.capacity.as_deref().and_then(|capacity| quantity_bytes(capacity).ok())
    }
}

/// The part of the record that is stored in a PVC's annotations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeAnnotations {
    pub cluster_id: Id,
    pub member_id: Id,
    pub disk_id: String,
}

/// An object that must outlive its `QuorateCluster`, but that a GitOps tool would treat as its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tracked {
    Record,
    Authority { name: String, uid: String },
    Volume { name: String, uid: String },
}

/// The result of querying a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObservedMember {
    /// The member did not respond. That alone is never a reason to remove it.
    Silent {
        reason: String,
    },
    Answered(Box<MemberState>),
}

impl ObservedMember {
    /// The reported state, if the member responded.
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
    /// Whether it has had no leader for an election timeout. For a fenced member, this is the value at the time of
    /// fencing.
    pub leaderless: bool,
    /// Term and index of the last entry of its log; zeros when unknown.
    pub log_end: (u64, u64),
    /// Generation of the fence that was pushed last; 0 when none was.
    pub fence_generation: u64,
    /// Whether it is fenced, even if a new owner must adopt it first.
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
    /// Whether its release lets the operator defragment, compact and disarm NOSPACE; false until the member runs.
    pub supports_maintenance: bool,
    pub version: String,
    /// The cluster's feature level, as far as this member has applied the log; 0 when unknown.
    pub feature_level: u32,
    /// The highest feature level that it can use; 0 when unknown.
    pub known_feature_level: u32,
    /// The oldest release that can open its data directory; empty when unknown.
    pub oldest_release: String,
    /// Whether it is draining its clients. The next field counts their open connections.
    pub draining: bool,
    pub client_connections: u64,
    pub timers: Timers,
    /// Generation of the timers that were pushed last; 0 when none were.
    pub timers_generation: u64,
    pub limits: Limits,
    pub bundles: Bundles,
    /// Generation and value of the log level that was pushed last; `None` if its release does not report it.
    pub log_level: Option<(u64, String)>,
    pub auth_enabled: bool,
    /// Members with the alarm CORRUPT, as this member knows them.
    pub corrupt: Vec<Id>,
    /// What its unfinished self-repair is doing or waiting for.
    pub repair: Option<String>,
    pub last_repair: Option<Timestamp>,
    /// Why it has recently rejected a Raft snapshot.
    pub snapshot_rejection: Option<String>,
    /// Whether it serves no clients until the operator has applied the users.
    pub awaits_users: bool,
    /// The DNS names in its server certificate; empty without TLS, and in earlier releases.
    pub server_names: Vec<String>,
    /// Members with the alarm NOSPACE.
    pub no_space: Vec<Id>,
    /// It cannot store more data, or cannot even start.
    pub disk_full: bool,
    /// Whether the full disk is the WAL disk.
    pub log_disk_full: bool,
    /// Whether the full disk keeps it from following the leader while the others continue.
    pub left_behind: bool,
    /// Whether it sends its clients elsewhere, because it cannot keep up with the others.
    pub stalled: bool,
    /// Why it is clearly slower than another voter.
    pub slow: Option<String>,
    /// `None` in releases without a preference.
    pub leader_preference: Option<String>,
    pub standby: Standby,
    /// Why the member rejects its data directory.
    pub refusal: String,
    /// The leader's replication progress for the other members; empty on followers.
    pub progress: Vec<Progress>,
    /// The configuration that this member has applied, which may be stale.
    pub configuration: Option<Configuration>,
}

impl MemberState {
    /// Whether it reports itself as the leader.
    pub fn leads(&self) -> bool {
        self.phase == MemberPhase::Running && self.leader_id.is_some() && self.leader_id == self.member_id
    }

    /// Its lag, rounded up to a power of two. Every change causes a status write, and every status write triggers
    /// another reconcile.
    pub fn lag_entries_at_most(&self) -> u64 {
        self.lag_entries.checked_next_power_of_two().unwrap_or(u64::MAX)
    }

    /// Its lag, as text for messages.
    pub fn behind(&self) -> String {
        if let Some(why) = &self.snapshot_rejection {
            return format!("unable to catch up, because {why}: raise spec.storage.size");
        }
        match self.lag_entries {
            0 => "not yet brought up to date by the leader".to_owned(),
            _ => format!("up to {} entries behind", self.lag_entries_at_most()),
        }
    }

    /// Whether its release does not let the operator defragment, compact or disarm NOSPACE.
    pub fn lacks_maintenance(&self) -> bool {
        self.phase == MemberPhase::Running && !self.supports_maintenance
    }

    /// Whether it reports its last log entry, which earlier releases do not.
    pub fn reports_log_end(&self) -> bool {
        self.log_end != (0, 0)
    }

    /// Bytes that a defragmentation would free.
    pub fn reclaimable_bytes(&self) -> i64 {
        self.db_size_bytes.saturating_sub(self.db_in_use_bytes)
    }

    /// Its longest round-trip time to another member, in microseconds; `None` unless it leads other members.
    pub fn longest_round_trip(&self) -> Option<u64> {
        self.progress.iter().map(|progress| progress.round_trip_microseconds).max().filter(|longest| *longest > 0)
    }
}

/// What a member reports about its defragmentations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defragmentation {
    /// Whether a defragmentation is running, regardless of who requested it.
    pub running: bool,
    /// The last one that the operator requested; `None` if there was none since the member started.
    pub last: Option<EndedDefragmentation>,
}

/// A finished defragmentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedDefragmentation {
    pub seconds_ago: u64,
    /// Why it failed; empty if it succeeded.
    pub failure: String,
}

/// The CA bundles that a member uses: the sha256 of each file in lower-case hex, empty for a plane without a bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bundles {
    pub peers: String,
    pub clients: String,
}

/// The lifecycle phase of a member.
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

/// The Raft role of a running member.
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

/// The membership according to the Raft log.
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
    /// Name of its pod; empty if the operator did not add the member.
    pub name: String,
    pub learner: bool,
    pub disk_id: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
}

impl Configuration {
    /// The voting members.
    pub fn voters(&self) -> impl Iterator<Item = &ConfiguredMember> {
        self.members.iter().filter(|member| !member.learner)
    }

    /// The learner. There is at most one.
    pub fn learner(&self) -> Option<&ConfiguredMember> {
        self.members.iter().find(|member| member.learner)
    }
}
