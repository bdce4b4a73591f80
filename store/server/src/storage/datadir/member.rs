//! `member.json`: state that belongs to this member and its data directory alone, and so is never part of a snapshot.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Error;

/// The newest file format. Each format is written only if the file has a field that the previous one lacks, so that an earlier
/// version rejects only files that it cannot preserve.
pub(super) const FORMAT: u32 = 4;
const FORMAT_WITH_LOG_RECOVERY: u32 = 3;
const FORMAT_WITH_RECOVERY: u32 = 2;
const FORMAT_WITHOUT_RECOVERY: u32 = 1;

/// Contents of `member.json`. Ids are written in hexadecimal, as etcd's tools show them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub format: u32,
    /// The identity of the data directory: 16 random bytes in hex, generated when it was created.
    pub disk_id: String,
    pub born_unix_seconds: u64,
    /// Increased at each start (`quorate_core::command::next_boot`). Part of command ids and read contexts, which must
    /// never repeat.
    pub boot: u64,
    /// `None` until the member is bootstrapped or admitted.
    pub identity: Option<Identity>,
    /// The configuration at bootstrap or admission. It provides the log's first entries and the initial peers.
    pub admission: Option<Admission>,
    /// The custom resource that owns the member; `None` outside Kubernetes.
    pub owner: Option<Owner>,
    /// Whether the first group of the log has been made durable.
    pub log_begun: bool,
    pub tombstone: Option<Tombstone>,
    /// Whether the operator keeps the member out of Raft.
    pub fence: Option<Setting<bool>>,
    pub timers: Option<Setting<Timers>>,
    pub limits: Option<Setting<Limits>>,
    pub log_level: Option<Setting<String>>,
    /// Whether the member had been without a leader for an election timeout when it was fenced. Since format 2; absent
    /// when false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced_leaderless: bool,
    /// The last recovery from quorum loss, pending or done. Since format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    /// The WAL may lack what the member has acknowledged, so it must not vote. Since format 3; absent when false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recovering_log: bool,
    /// Set from the time that the member has met a running etcd until its cluster is finalized. Since format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mixed: Option<Mixed>,
}

/// A member that speaks etcd's peer protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mixed {
    /// The release of etcd that it reports to its peers.
    pub release: semver::Version,
    /// It may no longer be reverted to etcd, because the cluster may be finalized.
    pub has_promised: bool,
    /// The disk IDs of the other members when it promised. These leave the mixed cluster only if it is finalized.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_disks: Vec<String>,
}

impl Mixed {
    pub(crate) fn new(release: semver::Version) -> Mixed {
        Mixed { release, has_promised: false, peer_disks: Vec::new() }
    }
}

/// A recovery (`member/recovery/mod.rs`). It is persisted so that a crash does not change its outcome and a repeated
/// request gets the same response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    /// The operator's identifier for the decision to recover.
    pub incident: String,
    /// The cluster that lost its quorum.
    #[serde(with = "hex_id")]
    pub from_cluster_id: u64,
    /// The id of the recovered cluster.
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    /// False until the member belongs to the new cluster.
    pub done: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    #[serde(with = "hex_id")]
    pub member_id: u64,
    pub name: String,
    /// Only in a cluster whose members were swapped from etcd. It is here because earlier versions accept no other unknown field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fork: Option<Fork>,
}

impl Identity {
    pub fn new(cluster_id: u64, member_id: u64, name: impl Into<String>) -> Identity {
        Identity { cluster_id, member_id, name: name.into(), fork: None }
    }
}

/// Where a converted member's timeline has left etcd's log. If etcd is started again, it commits entries in a later term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    /// The term of the last entry that this member's etcd knew to be committed.
    pub committed_term: u64,
    /// No entry of a later term was committed when the cluster left etcd. `None` if no peer could report it.
    pub last_term: Option<u64>,
}

impl Fork {
    /// What two members of one timeline know together.
    pub(crate) fn merge(self, other: Fork) -> Fork {
        Fork {
            committed_term: self.committed_term.max(other.committed_term),
            last_term: self.last_term.max(other.last_term),
        }
    }

    /// Whether this timeline lacks the entries that etcd has committed in `term`.
    pub(crate) fn lacks(self, term: u64) -> bool {
        self.last_term.is_some_and(|last| last < term)
    }
}

/// How the member entered its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// It bootstrapped the cluster with the listed members, and writes them as the log's first entries.
    Founded,
    /// It joined; its log starts empty.
    Admitted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    pub origin: Origin,
    pub members: Vec<Seed>,
}

/// A member of the configuration at bootstrap or admission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    #[serde(with = "hex_id")]
    pub id: u64,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub learner: bool,
    pub disk_id: String,
}

impl From<quorate_api::admin::Member> for Seed {
    fn from(member: quorate_api::admin::Member) -> Seed {
        let quorate_api::admin::Member { id, name, peer_urls, client_urls: _, learner, disk_id } = member;
        Seed { id, name, peer_urls, learner, disk_id }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub uid: String,
    /// "namespace/name".
    pub name: String,
}

/// Proof that this member was removed from its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    #[serde(with = "hex_id")]
    pub cluster_id: u64,
    #[serde(with = "hex_id")]
    pub member_id: u64,
    /// Raft index of the removal; 0 if a peer reported it.
    pub index: u64,
    pub unix_seconds: u64,
}

/// A value pushed by the operator. It applies until a higher generation replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting<T> {
    pub generation: u64,
    pub value: T,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timers {
    pub heartbeat_milliseconds: u64,
    pub election_milliseconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// 0 = the default, negative = no quota, as etcd's flag.
    pub quota_bytes: i64,
    pub request_bytes_max: u64,
    pub txn_ops_max: u64,
}

impl<T: PartialEq> Setting<T> {
    /// Applies a pushed value. Repeating the same value with the same generation changes nothing.
    ///
    /// # Errors
    /// `Stale` if the generation is not above the current one.
    pub fn push(slot: &mut Option<Setting<T>>, generation: u64, value: T) -> Result<(), Error> {
        if let Some(current) = slot {
            let is_same = current.generation == generation && current.value == value;
            if generation <= current.generation && !is_same {
                return Err(Error::Stale { given: generation, current: current.generation });
            }
        }
        *slot = Some(Setting { generation, value });
        Ok(())
    }
}

impl Member {
    pub(crate) fn born(disk_id: [u8; 16], unix_seconds: u64) -> Member {
        Member {
            format: FORMAT_WITHOUT_RECOVERY,
            disk_id: hex::encode(disk_id),
            born_unix_seconds: unix_seconds,
            boot: 0,
            identity: None,
            admission: None,
            owner: None,
            log_begun: false,
            tombstone: None,
            fence: None,
            timers: None,
            limits: None,
            log_level: None,
            fenced_leaderless: false,
            recovery: None,
            recovering_log: false,
            mixed: None,
        }
    }

    /// The oldest format that can represent this content.
    pub(super) fn needed_format(&self) -> u32 {
        match self.fenced_leaderless || self.recovery.is_some() {
            _ if self.mixed.is_some() => FORMAT,
            _ if self.recovering_log => FORMAT_WITH_LOG_RECOVERY,
            true => FORMAT_WITH_RECOVERY,
            false => FORMAT_WITHOUT_RECOVERY,
        }
    }

    /// The recovery that was requested and is not done yet.
    pub fn pending_recovery(&self) -> Option<&Recovery> {
        self.recovery.as_ref().filter(|recovery| !recovery.done)
    }

    /// Sets or lifts the fence.
    ///
    /// # Errors
    /// `Stale`, or `Recovering` for a fence that is lifted too early.
    pub fn set_fence(&mut self, generation: u64, fenced: bool) -> Result<(), Error> {
        if let Some(recovery) = self.pending_recovery().filter(|_| !fenced) {
            return Err(Error::Recovering { cluster_id: recovery.cluster_id, incident: recovery.incident.clone() });
        }
        Setting::push(&mut self.fence, generation, fenced)?;
        self.fenced_leaderless &= fenced;
        Ok(())
    }

    /// Makes `survivor`, which is this member, the only entry of the admission. If a recovery is pending, also switches
    /// to the new cluster id and lifts the fence.
    pub fn finish_recovery(&mut self, survivor: Seed) {
        self.recovering_log = false;
        self.admission = Some(Admission { origin: Origin::Admitted, members: vec![survivor] });
        let Some(recovery) = self.recovery.as_mut().filter(|recovery| !recovery.done) else { return };
        recovery.done = true;
        if let Some(identity) = &mut self.identity {
            identity.cluster_id = recovery.cluster_id;
        }
        if let Some(fence) = &mut self.fence {
            fence.value = false;
        }
        self.fenced_leaderless = false;
    }

    /// Whether raft must not run because the operator fenced it.
    pub fn is_fenced(&self) -> bool {
        self.fence.as_ref().is_some_and(|fence| fence.value)
    }

    /// # Errors
    /// `Removed`, `OtherCluster` or `OtherMember`.
    pub(super) fn reject_other(&self, path: &Path, cluster_id: u64, member_id: Option<u64>) -> Result<(), Error> {
        let path = path.to_owned();
        if let Some(Tombstone { cluster_id, member_id, .. }) = self.tombstone {
            return Err(Error::Removed { path, cluster_id, member_id });
        }
        let Some(identity) = &self.identity else { return Ok(()) };
        if identity.cluster_id != cluster_id {
            return Err(Error::OtherCluster { path, expected: cluster_id, found: identity.cluster_id });
        }
        match member_id {
            Some(expected) if expected != identity.member_id => {
                Err(Error::OtherMember { path, expected, found: identity.member_id })
            }
            _ => Ok(()),
        }
    }
}

/// A u64 as 16 hexadecimal digits: a JSON number of this size loses digits in most tools.
mod hex_id {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{id:016x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        u64::from_str_radix(&text, 16).map_err(|error| de::Error::custom(format!("id {text:?}: {error}")))
    }
}
