//! Writes the files that etcd needs next to its database: a Raft snapshot with the v2 store, and a WAL.

use std::io::{self, Write};

use bytes::Bytes;
use prost::Message;
use quorate_core::membership::Membership;
use serde_json::{Map, Value, json};

use crate::formats::{
    ConfState, Entry, HardState, MemberJson, Metadata, Position, RaftSnapshot, Record, SnapFile, SnapshotMetadata,
};

/// The name of a WAL's first segment.
pub const FIRST_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// The v2 store of a cluster without v2 keys. etcd 3.6 still keeps a copy of the members and of the cluster version there.
pub fn v2_store(membership: &Membership, cluster_version: &str) -> Bytes {
    let mut root = json!({"Path": "/", "Children": {}});
    for directory in ["/0", "/1"] {
        node_at(&mut root, directory)["Children"] = Map::new().into();
    }
    let mut set = |path: String, value: String| node_at(&mut root, &path)["Value"] = value.into();
    for MemberJson { id, peer_urls, is_learner, name, client_urls, .. } in membership.members().map(MemberJson::from) {
        let raft_attributes = json!({"peerURLs": peer_urls, "isLearner": is_learner});
        set(format!("/0/members/{id:x}/raftAttributes"), raft_attributes.to_string());
        set(format!("/0/members/{id:x}/attributes"), json!({"name": name, "clientURLs": client_urls}).to_string());
    }
    membership.removed().for_each(|id| set(format!("/0/removed_members/{id:x}"), String::new()));
    if !cluster_version.is_empty() {
        set("/0/version".to_owned(), cluster_version.to_owned());
    }
    json!({"Root": root, "CurrentVersion": 2}).to_string().into()
}

/// Creates the node at a path, and its parents.
fn node_at<'t>(root: &'t mut Value, path: &str) -> &'t mut Value {
    let mut end = 0;
    path.split('/').skip(1).fold(root, |parent, name| {
        end += 1 + name.len();
        let node = &mut parent["Children"][name];
        node["Path"] = path[..end].into();
        node
    })
}

/// The name and the content of the `.snap` file at a position.
pub fn snapshot_file(Position { index, term, conf_state }: Position, v2_store: Bytes) -> (String, Vec<u8>) {
    let data =
        RaftSnapshot { data: v2_store, metadata: Some(SnapshotMetadata { conf_state, index, term }) }.encode_to_vec();
    let file = SnapFile { crc: crc32c::crc32c(&data), data: data.into() };
    (format!("{term:016x}-{index:016x}.snap"), file.encode_to_vec())
}

/// Writes the only segment of a WAL.
pub struct WalWriter<W> {
    out: W,
    crc: u32,
}

impl<W: Write> WalWriter<W> {
    /// Starts a log that continues after `snapshot`.
    ///
    /// # Errors
    /// A write fails, here and in the other methods.
    pub fn start(out: W, ids: Metadata, snapshot: &Position) -> io::Result<WalWriter<W>> {
        let mut wal = WalWriter { out, crc: 0 };
        wal.record(Record::CRC, &())?;
        wal.record(Record::METADATA, &ids)?;
        wal.record(Record::SNAPSHOT, &Position::default())?;
        wal.record(Record::SNAPSHOT, snapshot)?;
        Ok(wal)
    }

    /// # Errors
    /// See `start`.
    pub fn append(&mut self, entry: &Entry) -> io::Result<()> {
        self.record(Record::ENTRY, entry)
    }

    /// # Errors
    /// See `start`.
    pub fn finish(mut self, state: HardState) -> io::Result<()> {
        self.record(Record::STATE, &state)?;
        self.out.flush()
    }

    fn record(&mut self, kind: i64, message: &impl Message) -> io::Result<()> {
        let data = message.encode_to_vec();
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let mut record = Record { kind, crc: self.crc, data: data.into() }.encode_to_vec();
        // The top byte of the length gives the padding to a multiple of eight bytes.
        let padding = record.len().next_multiple_of(8) - record.len();
        let length = record.len() as u64 | if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
        record.resize(record.len() + padding, 0);
        self.out.write_all(&length.to_le_bytes())?;
        self.out.write_all(&record)
    }
}

impl From<&Membership> for ConfState {
    fn from(membership: &Membership) -> ConfState {
        let state = membership.conf_state();
        ConfState { voters: state.voters, learners: state.learners }
    }
}
