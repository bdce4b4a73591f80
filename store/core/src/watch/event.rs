//! An event in wire format. It is encoded once, when it is published or read from the log, and all streams share it.

use std::ops::Range;
use std::sync::OnceLock;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::encoded_len_varint;
use quorate_api::mvccpb;

use super::range::KeyRange;
use crate::mvcc::Superseded;

/// Memory overhead of the allocations for an event and its previous value.
const ALLOCATED_BYTES: usize = 128;

/// All events of one revision, in order.
#[derive(Debug)]
pub struct Block {
    pub revision: i64,
    /// Empty if the events are left out.
    pub events: Box<[Encoded]>,
    /// If the events are left out and exist only in the log: a range that contains all changed keys.
    pub left_out: Option<KeyRange>,
    /// See `bytes`.
    bytes: usize,
}

impl Block {
    pub fn new(revision: i64, events: Vec<Encoded>) -> Block {
        let bytes = events.iter().map(Encoded::bytes).sum();
        Block { revision, events: events.into(), left_out: None, bytes }
    }

    /// A deep copy, unless the events and their previous values may exceed `bytes_max`.
    pub fn copy_within(&self, bytes_max: usize) -> Option<Block> {
        let Block { revision, events, left_out, bytes } = self;
        let events = (*bytes <= bytes_max).then(|| events.iter().map(Encoded::copy).collect())?;
        Some(Block { revision: *revision, events, left_out: left_out.clone(), bytes: *bytes })
    }

    /// The same revision with its events left out.
    pub(super) fn outline(&self) -> Block {
        let keys = || self.events.iter().map(Encoded::key);
        let (first, last) = (keys().min().unwrap_or_default(), keys().max().unwrap_or_default());
        Block::without_events(self.revision, first, last)
    }

    /// A revision with too many events, whose changed keys range from `first` to `last`.
    pub(super) fn without_events(revision: i64, first: &[u8], last: &[u8]) -> Block {
        let left_out = Some(KeyRange::around(first, last));
        Block { revision, events: Box::default(), left_out, bytes: first.len() + last.len() }
    }

    /// The largest possible size of its events, with their previous values.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of events to charge against a limit: at least one, because a block without events uses memory too.
    pub(super) fn count(&self) -> usize {
        self.events.len().max(1)
    }

    /// The largest memory that it can use.
    pub(super) fn charge(&self) -> usize {
        self.bytes + self.count() * (ALLOCATED_BYTES + size_of::<Encoded>())
    }
}

/// One event: its wire bytes without the previous value, and the data needed to find its watchers.
#[derive(Debug)]
pub struct Encoded {
    delete: bool,
    /// The event created the key, so there is no previous value.
    create: bool,
    body: Bytes,
    key: Range<usize>,
    /// The version of the key that this change replaced.
    replaced: Option<Superseded>,
    /// The key's row before this revision in wire format, once it is known. `Some(None)` = the key had no row.
    previous: OnceLock<Option<Bytes>>,
}

impl Encoded {
    /// `kv` is the row after the event: for a delete only its key and mod revision. `replaced` is the version before it.
    pub fn new(delete: bool, kv: mvccpb::KeyValue, replaced: Option<Superseded>) -> Encoded {
        assert!(!kv.key.is_empty(), "an event has a key: empty keys are rejected before they are proposed");
        let create = !delete && kv.create_revision == kv.mod_revision;
        let (key_bytes, kv_bytes) = (kv.key.len(), kv.encoded_len());
        let kind = if delete { mvccpb::event::EventType::Delete } else { mvccpb::event::EventType::Put };
        let event = mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv: None };
        // Fields are written in the order of their numbers: the type unless it is 0, then the row, whose first field is the key.
        let start = usize::from(delete) * 2 + 1 + varint_bytes(kv_bytes) + 1 + varint_bytes(key_bytes);
        let body = Bytes::from(event.encode_to_vec());
        Encoded { delete, create, body, key: start..start + key_bytes, replaced, previous: OnceLock::new() }
    }

    fn copy(&self) -> Encoded {
        let previous = self.previous.get().map(|previous| previous.as_deref().map(Bytes::copy_from_slice));
        let previous = previous.map_or_else(OnceLock::new, OnceLock::from);
        Encoded { body: Bytes::copy_from_slice(&self.body), key: self.key.clone(), previous, ..*self }
    }

    pub fn is_delete(&self) -> bool {
        self.delete
    }

    /// Whether the key had no row before this event, so that no previous value needs to be looked for.
    pub fn is_create(&self) -> bool {
        self.create
    }

    pub fn key(&self) -> &[u8] {
        &self.body[self.key.clone()]
    }

    /// The event's wire bytes without a previous value.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The key's row after a put, in wire format: a part of the event's bytes. `None` for a delete.
    pub(super) fn row(&self) -> Option<Bytes> {
        (!self.delete).then(|| self.body.slice(self.row_start()..))
    }

    /// Whether an encoded row starts with this event's key.
    pub(super) fn has_key_of(&self, row: &[u8]) -> bool {
        row.starts_with(&self.body[self.row_start()..self.key.end])
    }

    /// The offset of the row, which starts with the key's tag and length.
    fn row_start(&self) -> usize {
        self.key.start - 1 - varint_bytes(self.key.len())
    }

    /// Its largest possible size, with the previous value.
    pub fn bytes(&self) -> usize {
        self.body.len() + self.previous_bytes()
    }

    /// The version of the key that this change replaced; `None` = there was none.
    pub fn replaced(&self) -> Option<Superseded> {
        self.replaced
    }

    fn previous_bytes(&self) -> usize {
        self.replaced.map_or(0, |replaced| replaced.row_bytes as usize)
    }

    /// The previous value, if it was known when the event was published (`recent`) or a stream has since looked it up.
    pub fn previous(&self) -> Option<&Option<Bytes>> {
        self.previous.get()
    }

    /// Keeps the previous value for the next stream that needs it, unless it is larger than the size that the ring has counted for it. The
    /// ring counts the row that this change replaced, which may be another one of the same revision.
    pub fn keep_previous(&self, previous: &Option<Bytes>) {
        if previous.as_ref().is_none_or(|bytes| bytes.len() <= self.previous_bytes()) {
            // Two streams may look it up at the same time. Both find the same row, so it does not matter which one is kept.
            let _ = self.previous.set(previous.clone());
        }
    }
}

fn varint_bytes(length: usize) -> usize {
    encoded_len_varint(length as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::Revision;

    fn replaced(row_bytes: u32) -> Option<Superseded> {
        Some(Superseded { revision: Revision::new(4, 0), row_bytes })
    }

    fn kv(key: Vec<u8>, value: Vec<u8>, create_revision: i64, mod_revision: i64) -> mvccpb::KeyValue {
        mvccpb::KeyValue { key: key.into(), value: value.into(), create_revision, mod_revision, version: 1, lease: 0 }
    }

    #[test]
    fn the_key_is_found_in_the_wire_bytes_whatever_the_lengths() {
        for (key_bytes, value_bytes) in [(1, 0), (127, 1), (128, 16_000), (16_383, 20_000), (16_384, 3_000_000)] {
            for delete in [false, true] {
                let row = kv(vec![7; key_bytes], vec![9; value_bytes], 3, 5);
                let event = Encoded::new(delete, row.clone(), None);
                assert_eq!(event.key(), &row.key[..], "{key_bytes} {value_bytes} {delete}");
                assert_eq!(event.row(), (!delete).then(|| Bytes::from(row.encode_to_vec())));
                assert!(event.has_key_of(&row.encode_to_vec()));
                let decoded = mvccpb::Event::decode(event.body().clone()).unwrap();
                assert_eq!(decoded.kv, Some(row));
                assert_eq!(decoded.r#type, i32::from(delete));
            }
        }
    }

    #[test]
    fn only_a_put_that_creates_a_key_is_known_to_have_no_previous_value() {
        assert!(Encoded::new(false, kv(b"k".to_vec(), vec![], 5, 5), None).is_create());
        assert!(!Encoded::new(false, kv(b"k".to_vec(), vec![], 4, 5), replaced(9)).is_create());
        assert!(!Encoded::new(true, kv(b"k".to_vec(), vec![], 0, 5), replaced(9)).is_create());
    }

    #[test]
    fn a_previous_value_is_kept_unless_it_outgrows_what_the_ring_charges() {
        let event = Encoded::new(true, kv(b"k".to_vec(), vec![], 0, 5), replaced(10_000));
        assert!(event.bytes() > 10_000, "it may be asked for at any time");
        event.keep_previous(&Some(Bytes::from(vec![0; 10_001])));
        assert_eq!(event.previous(), None);
        let known = Some(Bytes::from(vec![0; 10_000]));
        event.keep_previous(&known);
        assert_eq!(event.previous(), Some(&known));
    }
}
