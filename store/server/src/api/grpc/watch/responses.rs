//! Encodes the responses of a watch stream. A long response is encoded piece by piece, as its client reads. Otherwise
//! each stream would hold a copy of the events that all streams share.

use std::collections::VecDeque;
use std::io::Write as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::HeaderMap;
use hyper::body::{Body, Frame};
use prometheus::IntCounter;
use prost::Message as _;
use quorate_core::watch::Message;
use tonic::Status;

use crate::api::grpc::memory::COMPRESSED_BYTES_MAX;
use crate::api::grpc::wire::{PREFIX_BYTES, prefix};
use crate::state::watch::{Held, Responses};

/// Maximum response size: Go clients accept no larger message, and etcd sends none.
const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// Size of a piece passed to the connection: one HTTP/2 frame. A client that reads nothing holds two such pieces.
const PIECE_BYTES: usize = 16 << 10;

/// The body of a stream.
pub(super) struct ResponseBody {
    responses: Responses,
    /// Whether the client accepts gzip.
    compresses: bool,
    /// Counts responses that cannot be sent.
    failures: IntCounter,
    state: State,
    /// Delays the final status. It is first polled after the last message.
    before_end: Option<BoxFuture<'static, ()>>,
}

enum State {
    BetweenMessages,
    Within(Box<Long>),
    /// The status to send after the messages.
    Ending(Box<Status>),
    Ended,
}

/// A partly encoded message.
struct Long {
    message: Held,
    /// Index of the first event whose encoding has not started.
    next: usize,
    /// The remaining parts of the previous event.
    rest: VecDeque<Bytes>,
}

impl Long {
    /// Appends bytes until `data` is a full piece. Returns whether any may remain.
    fn fill(&mut self, data: &mut Vec<u8>) -> bool {
        while let Some(allowance) = PIECE_BYTES.checked_sub(data.len()).filter(|allowance| *allowance > 0) {
            if let Some(mut part) = self.rest.pop_front() {
                if part.len() > allowance {
                    self.rest.push_front(part.split_off(allowance));
                }
                data.put_slice(&part);
                continue;
            }
            let Some(event) = self.message.events.get(self.next) else { return false };
            self.next += 1;
            match event.wire_bytes() <= allowance {
                true => event.encode(data),
                false => self.rest.extend(event.parts()),
            }
        }
        true
    }
}

/// Rejects a response that is too large. For a watcher without fragmentation, all events of a transaction, with their
/// previous values, form one message.
fn fits(bytes: usize, failures: &IntCounter) -> Result<(), Status> {
    if bytes <= RESPONSE_BYTES_MAX {
        return Ok(());
    }
    failures.inc();
    let text = format!("trying to send message larger than max ({bytes} vs. {RESPONSE_BYTES_MAX})");
    tracing::warn!(error = text, "failed to send watch response to gRPC stream");
    Err(Status::resource_exhausted(text))
}

/// Appends a compressed message with its prefix. `bytes` is its uncompressed length.
fn compress(message: &Message, bytes: usize, data: &mut Vec<u8>) -> Result<(), Status> {
    let mut plain = Vec::with_capacity(bytes);
    message.encode(&mut plain);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let compressed = encoder.write_all(&plain).and_then(|()| encoder.finish())?;
    let [_, length @ ..] = prefix(compressed.len())?;
    data.extend([&[1][..], &length, &compressed].concat());
    Ok(())
}

impl ResponseBody {
    pub fn new(responses: Responses, compresses: bool, failures: IntCounter) -> ResponseBody {
        ResponseBody { responses, compresses, failures, state: State::BetweenMessages, before_end: None }
    }

    pub fn ending_after(self, before_end: Option<BoxFuture<'static, ()>>) -> ResponseBody {
        ResponseBody { before_end, ..self }
    }

    /// Appends a message with its prefix, or the start of a long one.
    fn begin(&self, message: Message, data: &mut Vec<u8>) -> Result<State, Status> {
        let bytes = message.encoded_len();
        fits(bytes, &self.failures)?;
        if self.compresses && bytes <= COMPRESSED_BYTES_MAX {
            return compress(&message, bytes, data).map(|()| State::BetweenMessages);
        }
        data.reserve(PREFIX_BYTES + bytes.min(PIECE_BYTES));
        data.put_slice(&prefix(bytes)?);
        if bytes <= PIECE_BYTES {
            message.encode(data);
            return Ok(State::BetweenMessages);
        }
        message.head.encode_raw(data);
        Ok(State::Within(Box::new(Long { message: self.responses.hold(message), next: 0, rest: VecDeque::new() })))
    }

    /// The next piece; empty if nothing is ready.
    fn piece(&mut self, context: &mut Context<'_>) -> Vec<u8> {
        let mut data = Vec::new();
        while data.len() < PIECE_BYTES {
            self.state = match &mut self.state {
                State::BetweenMessages => {
                    let Poll::Ready(next) = self.responses.poll_next_unpin(context) else { break };
                    let next = next.unwrap_or_else(|| Err(Status::ok("")));
                    next.and_then(|message| self.begin(message, &mut data))
                        .unwrap_or_else(|end| State::Ending(end.into()))
                }
                State::Within(long) => {
                    data.reserve(PIECE_BYTES - data.len());
                    if long.fill(&mut data) {
                        break;
                    }
                    State::BetweenMessages
                }
                State::Ending(_) | State::Ended => break,
            };
        }
        data
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let data = self.piece(context);
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        if matches!(self.state, State::BetweenMessages) {
            return Poll::Pending;
        }
        if let Some(before_end) = &mut self.before_end {
            ready!(before_end.as_mut().poll(context));
            self.before_end = None;
        }
        let State::Ending(status) = std::mem::replace(&mut self.state, State::Ended) else { return Poll::Ready(None) };
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.state, State::Ended)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use quorate_core::watch::Picked;

    use super::*;
    use crate::sys::memory::{Budget, Part};

    fn failures() -> IntCounter {
        IntCounter::new("failures", "Of the test.").unwrap()
    }

    #[test]
    fn an_oversized_response_is_rejected_and_counted_as_a_failed_send() {
        let failures = failures();
        fits(2_147_483_647, &failures).unwrap();
        assert_eq!(failures.get(), 0);
        let error = fits(2_147_483_648, &failures).unwrap_err();
        assert_eq!(error.code(), tonic::Code::ResourceExhausted);
        assert_eq!(error.message(), "trying to send message larger than max (2147483648 vs. 2147483647)");
        assert_eq!(failures.get(), 1);
    }

    /// Every other event has a previous value of the same size.
    fn message(sizes: &[usize]) -> Message {
        let bytes = |length: usize| (0..length).map(|at| (at % 251) as u8).collect::<Bytes>();
        let event =
            |(at, size): (usize, &usize)| Picked { body: bytes(*size), previous: (at % 2 == 1).then(|| bytes(*size)) };
        let head = quorate_api::etcdserverpb::WatchResponse { watch_id: 7, ..Default::default() };
        Message { head, events: sizes.iter().enumerate().map(event).collect() }
    }

    #[tokio::test]
    async fn messages_of_any_length_arrive_intact_in_small_pieces_before_the_trailers() {
        let around_a_piece = (PIECE_BYTES - 20..PIECE_BYTES + 5).map(|size| message(&[size]));
        let others = [&[][..], &[1], &[100_000, 100_000, 0, 1], &[300; 500], &[1]].map(message);
        for messages in [vec![], around_a_piece.chain(others).collect()] {
            let mut expected = Vec::new();
            for message in &messages {
                expected.extend(prefix(message.encoded_len()).unwrap());
                message.encode(&mut expected);
            }
            let budget = Budget::new(0);
            let responses = Responses::of(messages, Status::unavailable("it stops: 100 %"), &budget);
            let (mut replies, mut received) = (ResponseBody::new(responses, false, failures()), Vec::new());
            let trailers = loop {
                match replies.frame().await.unwrap().unwrap().into_data() {
                    Ok(piece) if piece.len() < 2 * PIECE_BYTES + PREFIX_BYTES => received.extend(piece),
                    Ok(piece) => panic!("{} bytes at once", piece.len()),
                    Err(last) => break last.into_trailers().unwrap(),
                }
                let left = expected.len() - received.len();
                assert!(budget.charged(Part::Watches) >= left, "{left} bytes are still held");
            };
            assert!(received == expected && replies.frame().await.is_none());
            assert_eq!(Status::from_header_map(&trailers).unwrap().message(), "it stops: 100 %");
            assert_eq!(budget.charged(Part::Watches), 0);
        }
    }
}
