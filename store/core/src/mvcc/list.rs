//! Serves list requests directly from the stored bytes. A row of `values` is already the KeyValue of the response, so
//! nothing is decoded or re-encoded. For keys-only requests, keys are encoded as they are visited.

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_api::etcdserverpb::{self as pb, range_request::SortTarget};
use quorate_api::mvccpb::KeyValue;

use super::walk::{walk_bare, walk_newest, walk_values};
use super::{Error, Interval, State, keys, read};
use crate::backend::{Family, View};

/// The number of the field `kvs` in a RangeResponse.
pub(super) const KVS: u32 = 2;
/// Each piece is twice as long as the previous one, within these bounds, so short lists need little memory and long
/// ones few pieces.
const PIECE_BYTES_MIN: usize = 4 << 10;
const PIECE_BYTES_MAX: usize = 256 << 10;

/// The response to a range request, except for its header.
#[derive(Debug)]
pub struct List {
    /// The `kvs` fields of a RangeResponse in wire format, split at arbitrary points.
    pub kvs: Vec<Bytes>,
    pub more: bool,
    pub count: i64,
    /// The newest revision, for the header.
    pub revision: i64,
}

/// Whether [`list`] can serve a request: an unfiltered range of keys in key order.
pub fn is_list(request: &pb::RangeRequest) -> bool {
    let has_keys = !request.range_end.is_empty() && !request.count_only;
    has_keys && request.sort_target == SortTarget::Key as i32 && !read::reads_all(request)
}

/// Like [`range`](super::range), for a request that [`is_list`].
///
/// # Errors
/// Same as `range`.
pub fn list(view: &dyn View, state: &State, request: &pb::RangeRequest) -> Result<List, Error> {
    list_head(view, state, request, usize::MAX..=usize::MAX).map(|(list, _)| list)
}

/// Like [`list`], but `kvs` ends when its length reaches the end of `bytes`, or earlier in that range if memory runs out. The remaining keys
/// are only measured, so that the length of the response is known. `more` and `count` describe the whole response.
///
/// # Errors
/// Same as `range`.
pub fn list_head(
    view: &dyn View,
    state: &State,
    request: &pb::RangeRequest,
    bytes: RangeInclusive<usize>,
) -> Result<(List, Option<ListTail>), Error> {
    assert!(is_list(request), "other requests must be served by `range`");
    let (revision, keys_only) = (state.readable(request.revision)?, request.keys_only);
    let rows = Rows { interval: Interval::new(&request.key, &request.range_end), revision, keys_only };
    let keys_max = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let (mut pieces, mut tail) = (Pieces::default(), None::<ListTail>);
    let (mut keys, mut last, mut more) = (0, Vec::new(), false);
    rows.walk(view, state, |row, key| {
        if keys == keys_max {
            more = true;
            return Ok(false);
        }
        match &mut tail {
            Some(tail) => tail.bytes += field_bytes(row),
            None if pieces.bytes < *bytes.end() && view.admits(size_of::<KeyValue>() + row.len()) => pieces.push(row),
            None if pieces.bytes < *bytes.start() => return Err(Error::NoRoom),
            None => tail = Some(ListTail { rows: rows.starting_at(key()?), bytes: field_bytes(row) }),
        }
        keys += 1;
        if keys == keys_max {
            last = key()?;
        }
        Ok(true)
    })?;
    let behind = if more { read::count(view, state, &rows.interval.after(&last), revision)? } else { 0 };
    Ok((List { kvs: pieces.into_bytes(), more, count: read::to_count(keys + behind), revision: state.revision }, tail))
}

/// The keys of a list that were measured and have yet to be read.
#[derive(Debug)]
pub struct ListTail {
    rows: Rows,
    bytes: usize,
}

impl ListTail {
    /// Their length in wire format; 0 when all have been read.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reads the next keys, at least one, up to about `bytes_max` bytes. The view must be the snapshot that the head
    /// was read from.
    ///
    /// # Errors
    /// A store error.
    pub fn read(&mut self, view: &dyn View, state: &State, bytes_max: usize) -> Result<Bytes, Error> {
        let bytes_max = bytes_max.min(self.bytes);
        let (mut piece, mut next) = (BytesMut::with_capacity(bytes_max), None);
        self.rows.walk(view, state, |row, key| {
            put_field(row, &mut piece);
            if piece.len() >= bytes_max {
                next = Some(self.rows.interval.after(&key()?));
            }
            Ok(next.is_none())
        })?;
        let changed = || Error::malformed(Family::Values, &[], "two reads of one snapshot differ");
        (self.rows.interval, self.bytes) = next.zip(self.bytes.checked_sub(piece.len())).ok_or_else(changed)?;
        Ok(piece.freeze())
    }
}

/// The rows that a list selects.
#[derive(Debug)]
struct Rows {
    interval: Interval,
    revision: i64,
    keys_only: bool,
}

/// Returns the key of a row, which is rarely needed.
type LazyKey<'a> = &'a dyn Fn() -> Result<Vec<u8>, Error>;

impl Rows {
    fn starting_at(&self, key: Vec<u8>) -> Rows {
        Rows { interval: self.interval.starting_at(key), ..*self }
    }

    /// Visits each KeyValue in wire format, until `visit` returns false.
    fn walk(
        &self,
        view: &dyn View,
        state: &State,
        mut visit: impl FnMut(&[u8], LazyKey<'_>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut whole =
            |row_key: &[u8], row: &[u8]| visit(row, &|| Ok(keys::user_key(keys::split_values_key(row_key)?.0)));
        let mut bare = Bare::default();
        match (self.revision == state.revision, self.keys_only) {
            (true, false) => walk_newest(view, &self.interval, &mut whole),
            (false, false) => walk_values(view, &self.interval, self.revision, &mut whole),
            (_, true) => walk_bare(view, state, &self.interval, self.revision, |key, kv| {
                visit(bare.encode(key, &kv), &|| Ok(key.to_vec()))
            }),
        }
    }
}

/// The length of a row as a field `kvs`.
fn field_bytes(row: &[u8]) -> usize {
    key_len(KVS) + encoded_len_varint(row.len() as u64) + row.len()
}

fn put_field(row: &[u8], piece: &mut BytesMut) {
    encode_key(KVS, WireType::LengthDelimited, piece);
    encode_varint(row.len() as u64, piece);
    piece.put_slice(row);
}

/// A reusable buffer for encoding keys without their values.
#[derive(Default)]
struct Bare(Vec<u8>);

impl Bare {
    fn encode(&mut self, key: &[u8], rest: &KeyValue) -> &[u8] {
        /// The number of the `key` field in a KeyValue. The field is encoded manually, because the message would need a
        /// copy of the key.
        const KEY: u32 = 1;
        self.0.clear();
        encode_key(KEY, WireType::LengthDelimited, &mut self.0);
        encode_varint(key.len() as u64, &mut self.0);
        self.0.extend_from_slice(key);
        rest.encode_raw(&mut self.0);
        &self.0
    }
}

/// The `kvs` fields written so far.
#[derive(Default)]
struct Pieces {
    full: Vec<Bytes>,
    last: BytesMut,
    bytes: usize,
}

impl Pieces {
    /// Appends a KeyValue in its stored form.
    fn push(&mut self, row: &[u8]) {
        let bytes = field_bytes(row);
        self.bytes += bytes;
        if self.last.capacity() - self.last.len() < bytes {
            let next_bytes = (2 * self.last.len()).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX).max(bytes);
            let full = std::mem::replace(&mut self.last, BytesMut::with_capacity(next_bytes));
            self.full.extend(Some(full.freeze()).filter(|full| !full.is_empty()));
        }
        put_field(row, &mut self.last);
    }

    fn into_bytes(mut self) -> Vec<Bytes> {
        self.full.extend(Some(self.last.freeze()).filter(|last| !last.is_empty()));
        self.full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_never_split_and_pieces_grow_with_the_list() {
        let kv = |length: usize| KeyValue { key: "k".into(), value: vec![7; length].into(), ..Default::default() };
        let all: Vec<KeyValue> = (0..2_000).map(|number| kv(number * 7 % 1_500)).chain([kv(1 << 20), kv(0)]).collect();
        let mut pieces = Pieces::default();
        all.iter().for_each(|kv| pieces.push(&kv.encode_to_vec()));
        let pieces = pieces.into_bytes();
        let sizes: Vec<usize> = pieces.iter().map(Bytes::len).collect();
        assert!(sizes[0] <= PIECE_BYTES_MIN && sizes.len() < 20, "{sizes:?}");
        let read = pieces.into_iter().flat_map(|piece| pb::RangeResponse::decode(piece).unwrap().kvs);
        assert!(read.eq(all));
        assert_eq!(Pieces::default().into_bytes(), Vec::<Bytes>::new());
    }
}
