//! Sends a list in the pieces in which it was read (`quorate_core::mvcc::list`): they are neither joined nor copied.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use bytes::{BufMut, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use quorate_api::Error;
use quorate_api::etcdserverpb::{RangeResponse, ResponseHeader};
use quorate_core::mvcc::List;
use tonic::Status;
use tonic::body::Body;

use super::list_tail::Tail;
use super::memory::Read;
use super::wire::{PREFIX_BYTES, failure, prefix, success};
use crate::sys::memory::Charge;

/// Shorter responses are joined, because one HTTP/2 frame per piece would cost more. This includes all reads that are
/// too small to have a charge, so that the connection counts them as a whole.
const JOINED_BYTES_MAX: usize = 80 << 10;

/// The response with a list as a RangeResponse.
///
/// # Errors
/// The list exceeds the maximum size of a gRPC message.
pub(super) fn respond(header: ResponseHeader, list: Read<(List, Option<Tail>)>) -> Result<Response<Body>, Status> {
    let ((List { kvs, more, count, revision: _ }, tail), charge) = list.into_parts();
    // Protobuf allows a message to be encoded as a concatenation of parts.
    let head = RangeResponse { header: Some(header), ..Default::default() };
    let end = RangeResponse { more, count, ..Default::default() };
    let bytes = head.encoded_len() + kvs.iter().map(Bytes::len).sum::<usize>() + end.encoded_len();
    let is_joined = bytes <= JOINED_BYTES_MAX && tail.is_none();
    let mut first = BytesMut::with_capacity(PREFIX_BYTES + if is_joined { bytes } else { head.encoded_len() });
    first.put_slice(&prefix(bytes + tail.as_ref().map_or(0, |tail| tail.bytes))?);
    head.encode_raw(&mut first);
    let pieces = if is_joined {
        kvs.iter().for_each(|piece| first.put_slice(piece));
        end.encode_raw(&mut first);
        vec![first.freeze()]
    } else {
        [first.freeze()].into_iter().chain(kvs).chain([end.encode_to_vec().into()]).collect()
    };
    let pieces = Pieces { pieces: pieces.into_iter(), left: PREFIX_BYTES + bytes, charge, tail, is_over: false };
    let mut response = Response::new(Body::new(pieces));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    Ok(response)
}

/// The body of the response.
struct Pieces {
    pieces: vec::IntoIter<Bytes>,
    /// Bytes in `pieces`.
    left: usize,
    /// The charge for the data read, if the read was large.
    charge: Option<Charge>,
    /// The keys that precede the last of `pieces`.
    tail: Option<Tail>,
    is_over: bool,
}

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        // The connection charges a piece as soon as it receives it, so the piece is never uncharged.
        if let Some(charge) = &this.charge {
            charge.set(this.left);
        }
        if let Some(tail) = this.tail.as_mut().filter(|tail| tail.bytes > 0 && this.pieces.len() == 1) {
            let frame = match ready!(tail.pieces.poll_recv(context)).unwrap_or(Err(Error::Timeout)) {
                Ok(piece) => {
                    tail.bytes -= piece.value.len();
                    Frame::data(piece.value)
                }
                Err(error) => {
                    (this.pieces, this.is_over) = (vec::IntoIter::default(), true);
                    Frame::trailers(failure(&error.into()))
                }
            };
            return Poll::Ready(Some(Ok(frame)));
        }
        if let Some(piece) = this.pieces.next() {
            this.left -= piece.len();
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        let is_over = std::mem::replace(&mut this.is_over, true);
        Poll::Ready((!is_over).then(|| Ok(Frame::trailers(success()))))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use quorate_api::mvccpb::KeyValue;

    use super::*;
    use crate::sys::memory::{Budget, Part, ReadAllowance};

    fn kvs(count: usize, value_bytes: usize) -> Vec<KeyValue> {
        vec![KeyValue { key: "k".into(), value: vec![7; value_bytes].into(), ..Default::default() }; count]
    }

    /// A list as `quorate_core::mvcc::list` returns it, with `keys` keys per piece.
    fn read(kvs: &[KeyValue], keys: usize, charge: Option<Charge>) -> Read<(List, Option<Tail>)> {
        let piece = |kvs: &[KeyValue]| RangeResponse { kvs: kvs.to_vec(), ..Default::default() }.encode_to_vec().into();
        let list = List { kvs: kvs.chunks(keys).map(piece).collect(), more: true, count: 9_000, revision: 5 };
        Read::new((list, None), charge)
    }

    #[tokio::test]
    async fn a_list_is_sent_as_the_same_bytes_as_an_encoded_response() {
        let header = ResponseHeader { cluster_id: 1, member_id: 2, revision: 5, raft_term: 3 };
        for kvs in [kvs(0, 0), kvs(3, 10), kvs(100, 1_000)] {
            let response = respond(header, read(&kvs, 7, None)).unwrap();
            let body = response.into_body().collect().await.unwrap();
            assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
            let expected = RangeResponse { header: Some(header), kvs, more: true, count: 9_000 }.encode_to_vec();
            let framed = [&prefix(expected.len()).unwrap()[..], &expected].concat();
            assert!(body.to_bytes() == framed);
        }
    }

    #[tokio::test]
    async fn unsent_pieces_stay_charged() {
        let budget = Budget::new(64 << 20);
        let charged = || budget.charged(Part::Answers);
        let allowance = ReadAllowance::new(&budget);
        assert!(allowance.admits(1 << 20));
        let response = respond(ResponseHeader::default(), read(&kvs(10, 100_000), 1, allowance.into_charge())).unwrap();
        let mut body = response.into_body();
        assert_eq!(charged(), 2 << 20, "the body has not been polled yet");
        let (mut pieces, mut before) = (0, usize::MAX);
        while let Some(frame) = body.frame().await {
            assert!(charged() < before);
            before = charged();
            pieces += usize::from(frame.unwrap().is_data());
        }
        assert_eq!((pieces, charged()), (12, 0));
    }
}
