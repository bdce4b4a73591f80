//! Answers lists with the bytes of the stored rows. A row of `values` is what an answer has for its key, so nothing is decoded and encoded.
//! Keys without values are encoded as they are visited.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_api::etcdserverpb::{self as pb, range_request::SortTarget};
use quorate_api::mvccpb::KeyValue;

use super::walk::{walk_bare, walk_newest, walk_values};
use super::{Error, Interval, State, keys, read};
use crate::backend::View;

/// The number of the field `kvs` in a RangeResponse.
pub(super) const KVS: u32 = 2;
/// Each piece is twice as long as the one before it, within these bounds. So short lists need little memory, and long ones few pieces.
const PIECE_BYTES_MIN: usize = 4 << 10;
const PIECE_BYTES_MAX: usize = 256 << 10;

/// The answer to a range request, except for its header.
#[derive(Debug)]
pub struct List {
    /// The fields `kvs` of a RangeResponse in wire format, cut anywhere.
    pub kvs: Vec<Bytes>,
    pub more: bool,
    pub count: i64,
    /// The newest revision, for the header.
    pub revision: i64,
}

/// Whether [`list`] can answer a request: it wants a range of keys, unfiltered and in key order.
pub fn is_list(request: &pb::RangeRequest) -> bool {
    let has_keys = !request.range_end.is_empty() && !request.count_only;
    has_keys && request.sort_target == SortTarget::Key as i32 && !read::reads_all(request)
}

/// Like [`range`](super::range), for a request that [`is_list`].
///
/// # Errors
/// As `range`.
pub fn list(view: &dyn View, state: &State, request: &pb::RangeRequest) -> Result<List, Error> {
    assert!(is_list(request), "the caller answers everything else by `range`");
    let revision = state.readable(request.revision)?;
    let interval = Interval::new(&request.key, &request.range_end);
    let keys_max = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let mut taken = Taken { view, keys_max, pieces: Pieces::default(), keys: 0, last: Vec::new(), more: false };
    let mut whole =
        |row_key: &[u8], row: &[u8]| taken.take(row, || Ok(keys::user_key(keys::split_values_key(row_key)?.0)));
    let mut bare = Bare::default();
    match (revision == state.revision, request.keys_only) {
        (true, false) => walk_newest(view, &interval, &mut whole)?,
        (false, false) => walk_values(view, &interval, revision, &mut whole)?,
        (_, true) => walk_bare(view, state, &interval, revision, |key, kv| {
            taken.take(bare.encode(key, &kv), || Ok(key.to_vec()))
        })?,
    }
    let Taken { pieces, keys, last, more, .. } = taken;
    let behind = if more { read::count(view, state, &interval.after(&last), revision)? } else { 0 };
    Ok(List { kvs: pieces.into_bytes(), more, count: read::to_count(keys + behind), revision: state.revision })
}

/// The keys of an answer so far.
struct Taken<'v> {
    view: &'v dyn View,
    keys_max: usize,
    pieces: Pieces,
    keys: usize,
    /// The last key that is wanted, once it is taken.
    last: Vec<u8>,
    /// Whether there is one behind it.
    more: bool,
}

impl Taken<'_> {
    /// Takes a KeyValue in wire format, unless there are enough. Returns whether to go on.
    fn take(&mut self, encoded: &[u8], key: impl FnOnce() -> Result<Vec<u8>, Error>) -> Result<bool, Error> {
        if self.keys == self.keys_max {
            self.more = true;
            return Ok(false);
        }
        if !self.view.admits(size_of::<KeyValue>() + encoded.len()) {
            return Err(Error::NoRoom);
        }
        self.pieces.push(encoded);
        self.keys += 1;
        if self.keys == self.keys_max {
            self.last = key()?;
        }
        Ok(true)
    }
}

/// Memory in which one key after the other is encoded without value and lease.
#[derive(Default)]
struct Bare(Vec<u8>);

impl Bare {
    fn encode(&mut self, key: &[u8], rest: &KeyValue) -> &[u8] {
        /// The number of the field `key` in a KeyValue. It is written by hand, because the message would own a copy of it.
        const KEY: u32 = 1;
        self.0.clear();
        encode_key(KEY, WireType::LengthDelimited, &mut self.0);
        encode_varint(key.len() as u64, &mut self.0);
        self.0.extend_from_slice(key);
        rest.encode_raw(&mut self.0);
        &self.0
    }
}

/// The fields `kvs`, as far as they are written.
#[derive(Default)]
struct Pieces {
    full: Vec<Bytes>,
    last: BytesMut,
}

impl Pieces {
    /// Appends a key, given as it is stored.
    fn push(&mut self, row: &[u8]) {
        let length = row.len() as u64;
        let bytes = key_len(KVS) + encoded_len_varint(length) + row.len();
        if self.last.capacity() - self.last.len() < bytes {
            let next_bytes = (2 * self.last.len()).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX).max(bytes);
            let full = std::mem::replace(&mut self.last, BytesMut::with_capacity(next_bytes));
            self.full.extend(Some(full.freeze()).filter(|full| !full.is_empty()));
        }
        encode_key(KVS, WireType::LengthDelimited, &mut self.last);
        encode_varint(length, &mut self.last);
        self.last.put_slice(row);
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
    fn keys_are_never_cut_and_pieces_grow_with_the_list() {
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
