//! The messages in etcd's WAL and snapshot files that `quorate_api` lacks, with only the fields that Quorate uses.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quorate_core::log::MemberId;
use quorate_core::membership::Member;
use serde::{Deserialize, Serialize};

/// `walpb.Record`. Its checksum covers the data of all records so far.
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

impl Record {
    pub const METADATA: i64 = 1;
    pub const ENTRY: i64 = 2;
    pub const STATE: i64 = 3;
    /// Starts a segment, with the checksum at the end of the previous one.
    pub const CRC: i64 = 4;
    pub const SNAPSHOT: i64 = 5;
}

/// `etcdserverpb.Metadata`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Metadata {
    #[prost(uint64, tag = "1")]
    pub member_id: u64,
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
}

/// `raftpb.Entry`.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

impl Entry {
    pub const NORMAL: i32 = 0;
    pub const CONF_CHANGE: i32 = 1;
}

/// `raftpb.HardState`.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub vote: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// `walpb.Snapshot`: the position of a Raft snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Position {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Since etcd 3.5.
    #[prost(message, optional, tag = "3")]
    pub conf_state: Option<ConfState>,
}

/// `raftpb.ConfState`. etcd uses no joint configurations.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub learners: Vec<u64>,
}

/// `snappb.Snapshot`, the content of a `.snap` file.
#[derive(Clone, PartialEq, Message)]
pub struct SnapFile {
    #[prost(uint32, tag = "1")]
    pub crc: u32,
    /// A [`RaftSnapshot`].
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

/// `raftpb.Snapshot`.
#[derive(Clone, PartialEq, Message)]
pub struct RaftSnapshot {
    /// A [`V2Tree`] as JSON.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<SnapshotMetadata>,
}

/// `raftpb.SnapshotMetadata`.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub conf_state: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
}

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Message)]
pub struct ConfChange {
    /// The request ID of the client that waits for the change.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member_id: u64,
    /// A [`MemberJson`], except for a removal.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

impl ConfChange {
    pub const ADD: i32 = 0;
    pub const REMOVE: i32 = 1;
    pub const UPDATE: i32 = 2;
    pub const ADD_LEARNER: i32 = 3;
}

/// The fields that show what a normal entry holds, without decoding all of it.
#[derive(Clone, PartialEq, Message)]
pub struct Envelope {
    /// The method if the entry is a [`V2Request`], or such a request inside an `InternalRaftRequest`.
    #[prost(bytes = "bytes", tag = "2")]
    pub v2: Bytes,
    /// Present in a `ClusterMemberAttrSetRequest`.
    #[prost(bytes = "bytes", tag = "1301")]
    pub attributes: Bytes,
}

/// `etcdserverpb.Request`, a request to the v2 store.
#[derive(Clone, PartialEq, Message)]
pub struct V2Request {
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
    #[prost(bool, tag = "5")]
    pub is_dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    pub prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub prev_exist: Option<bool>,
    /// Nanoseconds since 1970; 0 without a TTL.
    #[prost(int64, tag = "9")]
    pub expiration: i64,
    #[prost(bool, tag = "12")]
    pub recursive: bool,
    /// For the method `SYNC`, the time up to which nodes expire.
    #[prost(int64, tag = "15")]
    pub time: i64,
    #[prost(bool, tag = "17")]
    pub refresh: bool,
}

/// The saved v2 store.
#[derive(Debug, Deserialize)]
pub struct V2Tree {
    #[serde(rename = "Root")]
    pub root: V2Node,
    #[serde(rename = "CurrentIndex", default)]
    pub index: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct V2Node {
    pub path: String,
    pub value: String,
    pub created_index: i64,
    pub modified_index: i64,
    /// In the year 1 without a TTL.
    pub expire_time: jiff::Timestamp,
    /// `None` for a key.
    pub children: Option<BTreeMap<String, V2Node>>,
}

/// A member, or some of its attributes. Go writes an empty list as `null`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberJson {
    pub id: MemberId,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Option<Vec<String>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(rename = "clientURLs", skip_serializing_if = "Option::is_none")]
    pub client_urls: Option<Vec<String>>,
    /// Only in a [`ConfChange`]: the change promotes a learner.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_promote: bool,
}

impl From<&Member> for MemberJson {
    fn from(member: &Member) -> MemberJson {
        let Member { id, name, peer_urls, client_urls, learner: is_learner, disk_id: _ } = member.clone();
        let client_urls = Some(client_urls).filter(|urls| !urls.is_empty());
        MemberJson { id, peer_urls: Some(peer_urls), is_learner, name, client_urls, is_promote: false }
    }
}

impl From<MemberJson> for Member {
    fn from(json: MemberJson) -> Member {
        let MemberJson { id, peer_urls, is_learner: learner, name, client_urls, is_promote: _ } = json;
        let (peer_urls, client_urls) = (peer_urls.unwrap_or_default(), client_urls.unwrap_or_default());
        Member { id, name, peer_urls, client_urls, learner, disk_id: String::new() }
    }
}

/// The row `downgrade` of the bucket `cluster`.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct DowngradeJson {
    pub target_version: String,
    pub enabled: bool,
}

/// Parses a member id in etcd's notation.
pub fn member_id(hex: &str) -> Option<MemberId> {
    MemberId::from_str_radix(hex, 16).ok()
}
