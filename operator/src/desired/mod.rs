//! Parses the spec into a validated type. Every rule of the schema is checked again, because an object may have been
//! stored under an older schema or with validation disabled.

pub mod certificates;
pub mod claim;
mod hash;
mod invalid;
mod maintenance;
mod pods;
pub mod restore;
mod schedule;
mod standby;
mod times;
mod traces;
pub mod version;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use serde::{Deserialize, Serialize};

use serde_json::json;

use crate::crd::auth::AuthSpec;
use crate::crd::backup::ClusterBackupSpec;
use crate::crd::bootstrap::BootstrapSpec;
use crate::crd::embedded::Metadata;
use crate::crd::id::{Id, InvalidId};
use crate::crd::network::{NetworkPolicySpec, ServiceSpec};
use crate::crd::quantity;
use crate::crd::server::LogLevel;
use crate::crd::standby::{ReplicationGroupSpec, StandbySpec};
use crate::crd::{
    ANNOTATION_ADOPT, ANNOTATION_PAUSED, ANNOTATION_PLAINTEXT_PEERS, Finalize, ImageSpec, PodsSpec, QuorateCluster,
    RaftProfile, RaftSpec, TlsMode, TracingSpec, UpdateStrategy, VolumePolicy,
};
use crate::desired::certificates::Certificates;
use crate::desired::claim::Claim;
use crate::kubernetes::platform::{Platform, parse_domain};

// Public because earlier releases had this path.
pub(crate) use crate::crd::quantity::compare as compare_quantities;
pub use crate::crd::quantity::{InvalidQuantity, bytes as quantity_bytes, is_same as is_same_quantity};
pub use crate::crd::raft::Timers;
pub(crate) use hash::hash;
pub use maintenance::Maintenance;
pub use schedule::InvalidSchedule;
pub use times::{InvalidTimes, Times};
pub(crate) use traces::is_host_and_port;

/// Version of the pod renderer (`render`). An operator rejects a record with a higher one, so it rises only if earlier
/// operators cannot manage the pods.
pub const TEMPLATE_EPOCH: u32 = 2;

/// Longest allowed soak time.
const SOAK_SECONDS_MAX: i64 = 3_600;
/// From the time that a re-registering node may be missing, up to a week.
const LOST_NODE_SECONDS: RangeInclusive<i64> = 10..=604_800;

/// The desired state of a cluster. Invariant: `replicas` is 1, 3, 5, 7 or 9, or the current number of voters while the
/// spec is invalid.
#[derive(Clone, Debug, PartialEq)]
pub struct Desired {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub generation: i64,
    /// When the object was created. After an in-place restore the controller sets it to the time of that restore.
    pub created_at: Option<Timestamp>,
    /// Whether the data comes from an in-place restore.
    pub is_restored_in_place: bool,
    pub deleting: bool,
    /// When the deletion was requested.
    pub deleted_at: Option<Timestamp>,
    /// Why the spec is invalid. If set, the other fields describe the current state.
    pub invalid: Option<String>,
    pub paused: bool,
    /// Whether all pods should be stopped.
    pub hibernated: bool,
    /// ID of the cluster whose retained volumes should be adopted.
    pub adopt: Option<Id>,
    pub replicas: u32,
    pub template: Template,
    pub profile: RaftProfile,
    pub timers: Timers,
    pub limits: Limits,
    pub storage: Storage,
    pub tls: Tls,
    /// Additional names in the server certificate, for external clients.
    pub server_names: Vec<String>,
    pub certificates: Certificates,
    /// `None` leaves authentication and users as they are.
    pub auth: Option<AuthSpec>,
    pub group: Option<ReplicationGroupSpec>,
    pub service: ServiceSpec,
    pub network_policy: Option<NetworkPolicySpec>,
    /// Overrides the level of the members' flags.
    pub log_level: Option<LogLevel>,
    /// The value of `--leader-preference` for the members in each zone that the spec names.
    pub leader_preferences: BTreeMap<String, &'static str>,
    pub backup: Option<ClusterBackupSpec>,
    /// The initial data; `None` for an empty cluster.
    pub bootstrap: Option<BootstrapSpec>,
    /// How long a member has to serve after its update before the next one follows.
    pub soak: SignedDuration,
    /// Which members are updated without a further request.
    pub strategy: UpdateStrategy,
    /// Whether updates are paused.
    pub update_paused: bool,
    /// Whether upgrades are finalized manually.
    pub finalized_by_hand: bool,
    pub maintenance: Maintenance,
    /// Delay before replacing a member whose node was deleted; `None` disables this.
    pub lost_node: Option<SignedDuration>,
    /// Whether deletion protection is requested.
    pub is_protected: bool,
    /// Whether the admission policy enforces it. Set by the controller once the operator has tried to create the
    /// policy.
    pub has_policy: Option<bool>,
    /// Properties of the Kubernetes cluster. Set by the controller.
    pub platform: Platform,
}

/// The inputs of the pod template. The record keeps the last known good one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Template {
    pub version: String,
    pub image: ImageSpec,
    pub pods: PodsSpec,
    pub snapshot_entries: i64,
    #[serde(default = "pre_vote_default")]
    pub pre_vote: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracing: Option<TracingSpec>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbySpec>,
    /// Initial values for an empty data directory. Later changes are pushed to running members.
    pub timers: Timers,
    pub limits: Limits,
}

impl Template {
    /// Whether both templates yield equivalent pods. Timers and limits are ignored: they only initialize an empty data
    /// directory, and running members get new values without a restart.
    pub fn is_alike(&self, other: &Self) -> bool {
        let Self { version, image, pods, snapshot_entries, pre_vote, tracing, standby, timers: _, limits: _ } = self;
        (version, image, pods) == (&other.version, &other.image, &other.pods)
            && (*snapshot_entries, *pre_vote) == (other.snapshot_entries, other.pre_vote)
            && (tracing, standby) == (&other.tracing, &other.standby)
    }

    /// Whether both templates have the same scheduling constraints.
    pub fn is_placed_alike(&self, other: &Self) -> bool {
        let (own, other) = (&self.pods, &other.pods);
        (&own.resources, &own.node_selector, &own.tolerations)
            == (&other.resources, &other.node_selector, &other.tolerations)
            && (&own.priority_class_name, &own.runtime_class_name)
                == (&other.priority_class_name, &other.runtime_class_name)
            && (&own.affinity, &own.topology_spread_constraints, &own.metadata.labels)
                == (&other.affinity, &other.topology_spread_constraints, &other.metadata.labels)
    }

    /// A hash that is equal for equivalent templates, within one operator release.
    pub fn fingerprint(&self) -> String {
        let Self { version, image, pods, snapshot_entries, pre_vote, tracing, standby, timers: _, limits: _ } = self;
        let mut inputs = vec![json!(version), json!(image), json!(pods), json!(snapshot_entries), json!(pre_vote)];
        // Without these, the hash is that of earlier releases.
        inputs.extend(tracing.as_ref().map(|tracing| json!(tracing)));
        inputs.extend(standby.as_ref().map(|standby| json!(standby)));
        hash(&inputs.into())
    }
}

/// Pre-vote was always enabled in records written before this field existed.
fn pre_vote_default() -> bool {
    RaftSpec::default().pre_vote
}

/// The storage quota and request limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    pub quota_bytes: i64,
    pub request_bytes_max: u64,
    pub txn_ops_max: u64,
}

/// The volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Storage {
    pub size: String,
    /// Size in bytes up to which a full data volume is expanded.
    pub max_bytes: Option<i64>,
    pub class: Option<String>,
    /// The WAL volume, if it is separate.
    pub wal: Option<WalStorage>,
    pub when_deleted: VolumePolicy,
    pub when_scaled: VolumePolicy,
    /// Additional labels and annotations of the PVCs.
    pub metadata: Metadata,
    /// Whether members are replaced to get volumes of another class or a smaller size.
    pub replaces_volumes: bool,
}

impl Storage {
    /// The size and the class of this kind of volume, if members have one.
    pub(crate) fn of(&self, claim: Claim) -> Option<(&String, Option<&String>)> {
        match claim {
            Claim::Data => Some((&self.size, self.class.as_ref())),
            Claim::Wal => self.wal.as_ref().map(|wal| (&wal.size, wal.class.as_ref())),
        }
    }

    /// The annotation by which a PVC shows that it has `metadata`.
    pub(crate) fn metadata_annotation(&self) -> Option<String> {
        (!self.metadata.is_empty()).then(|| json!(self.metadata).to_string())
    }
}

/// The volumes of the write-ahead logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalStorage {
    pub size: String,
    pub class: Option<String>,
}

/// Which planes are encrypted. The admin plane follows the client plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tls {
    pub client: bool,
    pub require_client_certificates: bool,
    pub peer: bool,
}

/// Why a spec is invalid. Each message says what is allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the object lacks metadata.{field}, which the API server sets")]
    Metadata { field: &'static str },
    #[error("spec.replicas is {replicas}: 1, 3, 5, 7 or 9 are allowed")]
    Replicas { replicas: i32 },
    #[error("spec.version is {version:?}: a semantic version such as 1.4.2 is allowed")]
    Version { version: String },
    #[error("spec.image.digest is {digest:?}: sha256: and 64 lower-case hex digits are allowed")]
    Digest { digest: String },
    #[error("spec.{field}: {source}")]
    Quantity { field: &'static str, source: InvalidQuantity },
    #[error("spec.{field} is {value}: {allowed} is allowed")]
    Range { field: &'static str, value: i64, allowed: String },
    #[error(
        "spec.raft: profile Custom needs both timers, with an election timeout of at least 5 times the \
         heartbeat; the other profiles allow neither"
    )]
    Timers,
    #[error(
        "spec.pods.env contains {variable}, which the operator manages: remove it, and use the corresponding \
         spec field if there is one"
    )]
    Variable { variable: String },
    #[error("spec.maintenance.windows[{index}].schedule: {source}")]
    Schedule { index: usize, source: InvalidSchedule },
    #[error("spec.maintenance.windows[{index}].timeZone is {name:?}: use an IANA time zone name such as Europe/Berlin")]
    TimeZone { index: usize, name: String },
    #[error("spec.{field}: {reason}")]
    Embedded { field: &'static str, reason: String },
    #[error("annotation quorate.io/adopt: {0}")]
    Adopt(#[from] InvalidId),
    #[error(
        "spec.tls.peer.mode is Disabled: anyone who can reach the peer port could act as a member; set the \
         annotation {ANNOTATION_PLAINTEXT_PEERS}: \"true\" to accept that, or use mode Operator"
    )]
    PlaintextPeers,
    #[error("spec.tls.serverNames contains {name:?}: only lower-case DNS names and IP addresses are allowed")]
    ServerName { name: String },
    #[error(
        "spec.observability.tracing.address is {address:?}: use host:port with a port from 1 to 65535 and no scheme, such as \
         otel-collector.monitoring:4317"
    )]
    CollectorAddress { address: String },
    #[error(
        "spec.standby.endpoints contains {url:?}: use a URL with a scheme and a port, such as https://etcd-0.etcd:2379"
    )]
    StandbyEndpoint { url: String },
}

impl Desired {
    /// Parses the object.
    pub fn parse(object: &QuorateCluster) -> Result<Self, Error> {
        let metadata = &object.metadata;
        let required = |value: &Option<String>, field| value.clone().ok_or(Error::Metadata { field });
        let annotation = |key: &str| metadata.annotations.as_ref().and_then(|all| all.get(key)).map(String::as_str);
        let spec = &object.spec;
        let replicas = match spec.replicas {
            1 | 3 | 5 | 7 | 9 => spec.replicas.unsigned_abs(),
            replicas => return Err(Error::Replicas { replicas }),
        };
        semver::Version::parse(&spec.version).map_err(|_| Error::Version { version: spec.version.clone() })?;
        if let Some(digest) = spec.image.digest.as_ref().filter(|digest| !is_digest(digest)) {
            return Err(Error::Digest { digest: digest.clone() });
        }
        let wal = spec.storage.wal_storage.as_ref();
        let sizes = [("storage.size", Some(&spec.storage.size)), ("storage.walStorage.size", wal.map(|wal| &wal.size))];
        for (field, size) in sizes {
            size.map(|size| quantity::bytes(size)).transpose().map_err(|source| Error::Quantity { field, source })?;
        }
        let max_bytes = spec.storage.max_size.as_deref().map(quantity::bytes).transpose();
        let peer_tls = spec.tls.peer.mode == TlsMode::Operator;
        if !peer_tls && annotation(ANNOTATION_PLAINTEXT_PEERS) != Some("true") {
            return Err(Error::PlaintextPeers);
        }
        if let Some(name) = spec.tls.server_names.iter().find(|name| !is_server_name(name)) {
            return Err(Error::ServerName { name: name.clone() });
        }
        let (namespace, name) = (required(&metadata.namespace, "namespace")?, required(&metadata.name, "name")?);
        let pods = pods::parse(spec, &format!("{name}-0.{name}-peers.{namespace}.svc"))?;
        let mut network_policy = spec.network_policy.clone();
        if let Some(NetworkPolicySpec { clients, metrics }) = &mut network_policy {
            pods::normalize::<NetworkPolicyPeer>("networkPolicy", clients.iter_mut().flatten().chain(metrics))?;
        }
        let soak_seconds = within("update.soakSeconds", spec.update.soak_seconds, 0..=SOAK_SECONDS_MAX)?;
        let lost_node = spec.repair.lost_node_seconds;
        let lost_node = lost_node.map(|seconds| within("repair.lostNodeSeconds", seconds, LOST_NODE_SECONDS));
        let lost_node = lost_node.transpose()?;
        let timers = timers(&spec.raft).ok_or(Error::Timers)?;
        let limits = limits(object)?;
        Ok(Self {
            namespace,
            name,
            uid: required(&metadata.uid, "uid")?,
            generation: metadata.generation.unwrap_or(0),
            is_restored_in_place: false,
            created_at: metadata.creation_timestamp.as_ref().map(|at| at.0),
            deleting: metadata.deletion_timestamp.is_some(),
            deleted_at: metadata.deletion_timestamp.as_ref().map(|at| at.0),
            invalid: None,
            paused: annotation(ANNOTATION_PAUSED) == Some("true"),
            hibernated: spec.hibernated,
            adopt: annotation(ANNOTATION_ADOPT).map(str::parse).transpose()?,
            replicas,
            template: Template {
                version: spec.version.clone(),
                image: spec.image.clone(),
                pods,
                snapshot_entries: spec.raft.snapshot_entries,
                pre_vote: spec.raft.pre_vote,
                tracing: traces::parse(spec)?,
                standby: standby::parse(spec)?,
                timers,
                limits,
            },
            profile: spec.raft.profile,
            timers,
            limits,
            storage: Storage {
                size: spec.storage.size.clone(),
                max_bytes: max_bytes.map_err(|source| Error::Quantity { field: "storage.maxSize", source })?,
                class: spec.storage.storage_class_name.clone(),
                wal: wal.map(|wal| WalStorage { size: wal.size.clone(), class: wal.storage_class_name.clone() }),
                when_deleted: spec.storage.retention.when_deleted,
                when_scaled: spec.storage.retention.when_scaled,
                metadata: spec.storage.metadata.clone(),
                replaces_volumes: spec.storage.replace_volumes,
            },
            tls: Tls {
                client: spec.tls.client.mode == TlsMode::Operator,
                require_client_certificates: spec.tls.client.require_client_certificates,
                peer: peer_tls,
            },
            server_names: spec.tls.server_names.clone(),
            certificates: Certificates::of(&spec.tls),
            auth: spec.auth.clone(),
            group: spec.replication_group.clone(),
            service: spec.service.clone().unwrap_or_default(),
            network_policy,
            log_level: spec.log_level,
            leader_preferences: leader_preferences(&spec.raft),
            backup: spec.backup.clone(),
            bootstrap: spec.bootstrap.clone(),
            soak: SignedDuration::from_secs(soak_seconds),
            strategy: spec.update.strategy,
            update_paused: spec.update.paused,
            finalized_by_hand: spec.update.finalize == Finalize::Manual,
            maintenance: Maintenance::of(&spec.maintenance),
            lost_node: lost_node.map(SignedDuration::from_secs),
            is_protected: spec.deletion_protection,
            has_policy: None,
            platform: Platform::default(),
        })
    }

    /// Name of the pod, and of the member, of an ordinal.
    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Ordinal in the name of a pod or member of this cluster.
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        pod.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()
    }

    /// Name of a PVC of an ordinal.
    pub fn claim(&self, claim: Claim, ordinal: u32) -> String {
        format!("{}-{}", claim.name(), self.pod(ordinal))
    }

    /// Names of all PVCs that the member with this ordinal should have.
    pub fn claims(&self, ordinal: u32) -> Vec<String> {
        let is_wanted = |claim: &Claim| *claim == Claim::Data || self.storage.wal.is_some();
        Claim::ALL.into_iter().filter(is_wanted).map(|claim| self.claim(claim, ordinal)).collect()
    }

    /// Name of the headless Service that gives pods their DNS names.
    pub fn peers_service(&self) -> String {
        format!("{}-peers", self.name)
    }

    /// Name of the ConfigMap that holds the record.
    pub fn record_name(&self) -> String {
        format!("{}-latch", self.name)
    }

    /// Host name of a pod inside the Kubernetes cluster, without the cluster's domain.
    pub fn pod_host(&self, ordinal: u32) -> String {
        format!("{}.{}.{}.svc", self.pod(ordinal), self.peers_service(), self.namespace)
    }

    /// The advertised peer URL of an ordinal.
    pub fn peer_url(&self, ordinal: u32) -> String {
        format!("{}://{}:2380", scheme(self.tls.peer), self.pod_host(ordinal))
    }

    /// The advertised client URL of an ordinal.
    pub fn client_url(&self, ordinal: u32) -> String {
        format!("{}://{}:2379", scheme(self.tls.client), self.pod_host(ordinal))
    }

    /// Whether continuous backup lag is tracked: continuous backup is enabled, and the cluster is neither hibernated
    /// nor about to be.
    pub fn ships_changes(&self) -> bool {
        !self.hibernated && self.backup.as_ref().is_some_and(|backup| backup.continuous)
    }

    /// `namespace/name`, which a data directory stores as its owner's name.
    pub fn owner_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

/// `https` or `http`.
pub fn scheme(tls: bool) -> &'static str {
    if tls { "https" } else { "http" }
}

fn is_digest(text: &str) -> bool {
    let is_hex = |digit: u8| digit.is_ascii_digit() || (b'a'..=b'f').contains(&digit);
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(is_hex))
}

fn is_server_name(name: &str) -> bool {
    let domain = name.strip_prefix("*.").unwrap_or(name);
    name.parse::<IpAddr>().is_ok() || parse_domain(domain).is_ok_and(|parsed| !parsed.is_empty() && parsed == domain)
}

fn timers(raft: &RaftSpec) -> Option<Timers> {
    let custom = (raft.heartbeat_interval_milliseconds, raft.election_timeout_milliseconds);
    match (raft.profile, custom) {
        (RaftProfile::Custom, (Some(heartbeat @ 10..=5_000), Some(election @ 50..=50_000)))
            if election >= 5 * heartbeat =>
        {
            let (heartbeat_milliseconds, election_milliseconds) = (heartbeat.unsigned_abs(), election.unsigned_abs());
            Some(Timers { heartbeat_milliseconds, election_milliseconds })
        }
        // The initial timers of `Auto`.
        (RaftProfile::Auto, (None, None)) => RaftProfile::LowLatency.timers(),
        (profile, (None, None)) => profile.timers(),
        _ => None,
    }
}

fn leader_preferences(raft: &RaftSpec) -> BTreeMap<String, &'static str> {
    let last_resort = raft.last_resort_leader_zones.iter().map(|zone| (zone.clone(), "last-resort"));
    last_resort.chain(raft.preferred_leader_zones.iter().map(|zone| (zone.clone(), "preferred"))).collect()
}

fn limits(object: &QuorateCluster) -> Result<Limits, Error> {
    let limits = &object.spec.limits;
    let quota_bytes = quantity::bytes(&limits.quota_bytes)
        .map_err(|source| Error::Quantity { field: "limits.quotaBytes", source })?;
    let request_bytes_max = within("limits.maxRequestBytes", limits.max_request_bytes, 65_536..=67_108_864)?;
    let txn_ops_max = within("limits.maxTxnOps", limits.max_txn_ops, 1..=10_000)?;
    Ok(Limits {
        quota_bytes,
        request_bytes_max: request_bytes_max.unsigned_abs(),
        txn_ops_max: txn_ops_max.unsigned_abs(),
    })
}

/// Checks that a number in the spec is within its range.
fn within(field: &'static str, value: i64, range: RangeInclusive<i64>) -> Result<i64, Error> {
    let allowed = || format!("{} to {}", range.start(), range.end());
    if range.contains(&value) { Ok(value) } else { Err(Error::Range { field, value, allowed: allowed() }) }
}

#[cfg(test)]
mod tests;
