//! Serves a single-key read directly from the stored bytes, as `list` does for ranges.

use bytes::BytesMut;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;

use super::list::{KVS, List};
use super::{Error, State, read};
use crate::backend::View;

/// Whether [`point`] can serve a request: an unfiltered read of the newest version of a single key, with its value.
pub fn is_point(request: &pb::RangeRequest) -> bool {
    let is_whole = !request.count_only && !request.keys_only && !read::has_filters(request);
    is_whole && request.range_end.is_empty() && request.revision <= 0
}

/// Like [`range`](super::range), for a request that [`is_point`].
///
/// # Errors
/// A store error, or not enough memory for the response (`View::admits`).
pub fn point(view: &dyn View, state: &State, request: &pb::RangeRequest) -> Result<List, Error> {
    assert!(is_point(request), "other requests must be served by `range`");
    let mut kvs = Vec::new();
    if let Some(row) = read::lookup(view, &request.key)? {
        if !view.admits(size_of::<KeyValue>() + row.row_bytes as usize) {
            return Err(Error::NoRoom);
        }
        let kv = read::stored(view, &request.key, &row)?;
        let length = kv.len() as u64;
        let mut head = BytesMut::with_capacity(key_len(KVS) + encoded_len_varint(length));
        encode_key(KVS, WireType::LengthDelimited, &mut head);
        encode_varint(length, &mut head);
        kvs = vec![head.freeze(), kv];
    }
    Ok(List { more: false, count: i64::from(!kvs.is_empty()), kvs, revision: state.revision })
}
