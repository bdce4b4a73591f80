//! Reads etcd's `.snap` files. As in etcd, a missing or corrupt file is skipped, and the WAL must then continue from an older one.

use std::io;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use quorate_core::log::Index;
use quorate_etcd::formats::{ConfState, Position, RaftSnapshot, SnapFile, V2Tree};

use super::error::Error;
use super::v2::V2Store;
use crate::sys::pinned_dir::UserPath;

/// A Raft snapshot. The default is the state before the first entry.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    pub index: Index,
    pub conf_state: ConfState,
    pub store: V2Store,
}

/// The last of these snapshots whose file in etcd's `snap` directory is intact.
///
/// # Errors
/// A file is unreadable, or has a valid checksum and an unknown content.
pub(super) fn newest(snap: &Path, positions: &[Position]) -> Result<Snapshot, Error> {
    for at in positions.iter().rev() {
        let path = snap.join(format!("{:016x}-{:016x}.snap", at.term, at.index));
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => Bytes::from(read.map_err(Error::reading(&path))?),
        };
        let Some((conf_state, json)) = decode(bytes) else {
            tracing::warn!(file = %path.user_path(), "skipping an empty or corrupt Raft snapshot of etcd");
            continue;
        };
        let store = match json.is_empty() {
            true => V2Store::default(),
            false => serde_json::from_slice::<V2Tree>(&json).map_err(|error| Error::corrupt(&path, error))?.into(),
        };
        return Ok(Snapshot { index: at.index, conf_state, store });
    }
    Ok(Snapshot::default())
}

/// An empty file has a valid checksum, but no configuration.
fn decode(bytes: Bytes) -> Option<(ConfState, Bytes)> {
    let file = SnapFile::decode(bytes).ok().filter(|file| crc32c::crc32c(&file.data) == file.crc)?;
    let RaftSnapshot { data, metadata } = RaftSnapshot::decode(file.data).ok()?;
    Some((metadata?.conf_state?, data))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_etcd::formats::SnapshotMetadata;

    #[test]
    fn an_empty_truncated_or_missing_file_falls_back_to_the_previous_one() {
        let metadata = Some(SnapshotMetadata {
            conf_state: Some(ConfState { voters: vec![7], learners: vec![] }),
            ..Default::default()
        });
        let data = RaftSnapshot { data: Bytes::new(), metadata }.encode_to_vec();
        let file = SnapFile { crc: crc32c::crc32c(&data), data: data.into() }.encode_to_vec();
        let dir = tempfile::tempdir().unwrap();
        for (index, bytes) in [(1, &file[..]), (2, &file[..]), (3, &file[..file.len() - 1]), (4, &[])] {
            std::fs::write(dir.path().join(format!("{:016x}-{index:016x}.snap", 1)), bytes).unwrap();
        }
        let positions: Vec<_> = (1..=5).map(|index| Position { index, term: 1, conf_state: None }).collect();
        let found = newest(dir.path(), &positions).unwrap();
        assert_eq!((found.index, found.conf_state.voters), (2, vec![7]));
        assert_eq!(newest(dir.path(), &positions[2..]).unwrap().index, 0);
    }
}
