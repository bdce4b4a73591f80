//! The API group `quorate.io/v1alpha1`: types, schema and validation rules of each kind.
//!
//! The operator never writes the spec. Defaults are in the schema, so `kubectl get` shows what the operator acts on.
//! `schema` renders the CRDs that `crdgen` writes to `crds/`.

pub mod auth;
pub mod backup;
pub mod bootstrap;
mod cel;
pub mod cluster;
pub mod destination;
pub mod embedded;
pub mod id;
pub mod maintenance;
pub mod network;
pub mod observability;
pub mod operation;
pub mod pods;
pub(crate) mod progress;
pub(crate) mod quantity;
pub mod raft;
pub mod repair;
pub mod schedule;
pub mod schema;
pub mod server;
mod spelling;
pub mod standby;
pub mod status;
pub mod storage;
pub mod stored;
pub mod tls;
pub mod update;
pub mod user;
pub mod verification;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub use cluster::{ImageSpec, LimitsSpec, PullPolicy, QuorateCluster, QuorateClusterSpec};
pub use maintenance::{DefragmentationSpec, MaintenanceSpec, WindowSpec};
pub use observability::{ObservabilitySpec, TracingSpec};
pub use pods::PodsSpec;
pub use raft::{RaftProfile, RaftSpec};
pub use repair::RepairSpec;
pub use status::{MemberStatus, OperationStatus, QuorateClusterStatus};
pub use storage::{StorageRetention, StorageSpec, VolumePolicy, WalStorageSpec};
pub use stored::Stored;
pub use tls::{TlsMode, TlsSpec};
pub use update::{Finalize, UpdateSpec, UpdateStrategy};

/// API group of every kind of this operator.
pub const GROUP: &str = "quorate.io";
/// Keeps a deleted cluster until its volumes, record and CAs have been deleted or retained.
pub const FINALIZER: &str = "quorate.io/cluster";
/// Label on every child: the name of its `QuorateCluster`.
pub const LABEL_CLUSTER: &str = "quorate.io/cluster";
/// Set by the user to the cluster ID of the retained volumes that this `QuorateCluster` should adopt.
pub const ANNOTATION_ADOPT: &str = "quorate.io/adopt";
/// Set by the user to `true` to stop every mutation; status is still refreshed.
pub const ANNOTATION_PAUSED: &str = "quorate.io/paused";
/// Set by the user to `true` to allow `tls.peer.mode: Disabled`.
pub const ANNOTATION_PLAINTEXT_PEERS: &str = "quorate.io/allow-plaintext-peers";
/// On a PVC: the cluster ID (16 hex digits) of the member whose data it holds.
pub const ANNOTATION_CLUSTER_ID: &str = "quorate.io/cluster-id";
/// On a PVC: the member ID (16 hex digits) that its data directory was added as.
pub const ANNOTATION_MEMBER_ID: &str = "quorate.io/member-id";
/// On a PVC: the disk ID that was generated when its data directory was created.
pub const ANNOTATION_DISK_ID: &str = "quorate.io/disk-id";
/// On a PVC: its own UID. A PVC that was restored with its annotations has the original's UID here.
pub const ANNOTATION_CLAIM_UID: &str = "quorate.io/claim-uid";
/// On a PVC: when the operator last requested a resize.
pub const ANNOTATION_RESIZED_AT: &str = "quorate.io/resized-at";
/// On a PVC: the labels and annotations of `spec.storage.metadata` that were applied to it, as JSON.
pub(crate) const ANNOTATION_METADATA: &str = "quorate.io/metadata";
/// On the StatefulSet: when the operator last made its controller retry rejected pods.
pub const ANNOTATION_RETRIED_AT: &str = "quorate.io/retried-at";

/// Truncates a time to seconds, as the API server does, so that a status compares equal after it is read back.
pub fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}
