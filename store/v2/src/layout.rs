//! How v2 data is stored as v3 keys. All start with [`PREFIX`], and continue with:
//!
//! | Key | Value |
//! |---|---|
//! | `n`, the path, `/` | the node's [`Record`]. The keys of a directory's contents start with its own key |
//! | `q`, the path, `/` | the number of the directory's last in-order key |
//! | `e`, the time, the path | empty: an entry of the expiry queue. It may outlive its node's TTL |
//! | `d` | the path of the last deleted node, and its record without the value, because a v3 deletion has no attributes |
//!
//! Numbers take eight bytes, big-endian.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use quorate_api::mvccpb::KeyValue;

use crate::error::{Code, Error};
use crate::node::{Action, Node};
use crate::path::Path;

/// Sorts after every key that a v3 client plausibly uses.
pub const PREFIX: &[u8] = b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xffv2/";

/// The gRPC metadata with which a standby asks its source not to [`exclude`] the v2 data.
pub const ALL_KEYS: &str = "quorate-all-keys";

/// The first byte of a record. A later format uses higher ones.
const KEY: u8 = 1;
const DIR: u8 = 2;
/// The type, four numbers and the action.
const HEAD_BYTES: usize = 34;

/// Ends a v3 range before the v2 data if it starts before that data.
pub fn exclude(key: &[u8], range_end: &mut Bytes) {
    if (range_end[..] == [0] || range_end[..] > *PREFIX) && key < PREFIX {
        *range_end = Bytes::from_static(PREFIX);
    }
}

fn key(parts: &[&[u8]]) -> Bytes {
    PREFIX.iter().chain(parts.iter().copied().flatten()).copied().collect()
}

/// The key of a node, and the end of its contents. `0` is the character after `/`.
pub(crate) fn nodes(path: &Path) -> Range<Bytes> {
    key(&[b"n", path.as_bytes(), b"/"])..key(&[b"n", path.as_bytes(), b"0"])
}

/// The common start of the keys of all nodes whose paths start with this text.
pub fn node_prefix(path_prefix: &[u8]) -> Bytes {
    key(&[b"n", path_prefix])
}

/// Decodes a key with a [`node_prefix`].
///
/// # Errors
/// The record is malformed.
pub fn decode_node(kv: &KeyValue) -> Result<Node, Error> {
    Record::decode(kv).map(|record| record.node)
}

/// The keys of a directory's contents.
pub(crate) fn contents(path: &Path) -> Range<Bytes> {
    key(&[b"n", path.as_bytes(), b"/\0"])..nodes(path).end
}

/// The key of a directory's sequence, and the end of those of its subdirectories.
pub(crate) fn sequences(path: &Path) -> Range<Bytes> {
    key(&[b"q", path.as_bytes(), b"/"])..key(&[b"q", path.as_bytes(), b"0"])
}

pub(crate) fn number(number: i64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

pub(crate) fn decode_sequence(kv: &KeyValue) -> Result<i64, Error> {
    kv.value[..].try_into().map(i64::from_be_bytes).map_err(|_| malformed(kv))
}

/// `None` for a node without a TTL.
pub(crate) fn expiry(node: &Node) -> Option<Bytes> {
    node.expires_ns.map(|expires_ns| key(&[b"e", &number(expires_ns), node.path.as_bytes()]))
}

/// The entries of the expiry queue up to this time.
pub(crate) fn expiries_until(now_ns: i64) -> Range<Bytes> {
    key(&[b"e"])..key(&[b"e", &number(now_ns.saturating_add(1))])
}

/// The time and the path in an entry of the expiry queue.
pub(crate) fn decode_expiry(kv: &KeyValue) -> Option<(i64, Path)> {
    let (time, path) = kv.key.get(PREFIX.len() + 1..)?.split_first_chunk()?;
    Some((i64::from_be_bytes(*time), Path::new(path)))
}

pub(crate) fn last_deletion() -> Bytes {
    key(&[b"d"])
}

/// The values of all records of keys that have this `created`, or any.
pub(crate) fn key_records(created: Option<i64>) -> Range<Bytes> {
    let with = |created| [&[KEY][..], &number(created)].concat().into();
    created.map_or_else(|| vec![KEY].into()..vec![DIR].into(), |created| with(created)..with(created.saturating_add(1)))
}

pub(crate) fn malformed(kv: &KeyValue) -> Error {
    let key = kv.key.get(PREFIX.len()..).unwrap_or_default().escape_ascii();
    Code::RaftInternal.because(format!("the v2 record \"{key}\" is malformed; a v3 client may have overwritten it"))
}

/// A node, and the change that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub node: Node,
    /// `None` if watchers are not notified: for a refresh, or a directory that was created as a parent.
    pub action: Option<Action>,
    pub time_ns: i64,
}

impl Record {
    fn encode_with(&self, tail: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + tail.len());
        bytes.put_u8(if self.node.is_dir() { DIR } else { KEY });
        for number in [self.node.created, self.node.modified, self.node.expires_ns.unwrap_or(0), self.time_ns] {
            bytes.put_i64(number);
        }
        bytes.put_u8(self.action.map_or(0, |action| action as u8));
        bytes.put_slice(tail);
        bytes.into()
    }

    pub fn encode(&self) -> Bytes {
        self.encode_with(self.node.value.as_deref().unwrap_or_default())
    }

    pub fn encode_deletion(&self) -> Bytes {
        self.encode_with(self.node.path.as_bytes())
    }

    fn decode_at(kv: &KeyValue, path: &[u8]) -> Result<Record, Error> {
        let mut value = kv.value.clone();
        if value.len() < HEAD_BYTES || ![KEY, DIR].contains(&value[0]) {
            return Err(malformed(kv));
        }
        let is_key = value.get_u8() == KEY;
        let [created, modified, expires_ns, time_ns] = std::array::from_fn(|_| value.get_i64());
        let number = value.get_u8();
        let action = Action::ALL.into_iter().find(|action| *action as u8 == number);
        let expires_ns = Some(expires_ns).filter(|expires_ns| *expires_ns != 0);
        let node = Node { path: Path::new(path), value: is_key.then_some(value), created, modified, expires_ns };
        Ok(Record { node: node.at(kv.mod_revision), action, time_ns })
    }

    pub fn decode(kv: &KeyValue) -> Result<Record, Error> {
        Record::decode_at(kv, kv.key.get(PREFIX.len() + 1..).unwrap_or_default())
    }

    /// The value of a deleted key is meaningless.
    pub fn decode_deletion(kv: &KeyValue) -> Result<Record, Error> {
        Record::decode_at(kv, kv.value.get(HEAD_BYTES..).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_format_1_keeps_its_bytes() {
        let kv = KeyValue {
            key: [PREFIX, b"n/a/b/"].concat().into(),
            value: [&[1][..], &number(5), &number(0), &number(1_000), &number(900), &[3], b"value"].concat().into(),
            mod_revision: 7,
            ..KeyValue::default()
        };
        let node = Node {
            path: Path::new("/a/b"),
            value: Some("value".into()),
            created: 5,
            modified: 0,
            expires_ns: Some(1_000),
        };
        let record = Record { node: node.clone(), action: Some(Action::Update), time_ns: 900 };
        assert_eq!((nodes(&node.path).start, record.encode()), (kv.key.clone(), kv.value.clone()));
        assert_eq!(expiry(&node).unwrap(), [PREFIX, b"e\0\0\0\0\0\0\x03\xe8/a/b"].concat());
        assert_eq!(Record::decode(&kv).unwrap(), Record { node: Node { modified: 7, ..node }, ..record });
    }
}
