//! The answers of a watch stream as bytes. Those that are not compressed get a buffer of their own length, and the stream keeps none; tonic's would stay
//! as large as the largest answer for as long as the stream lives.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use futures::StreamExt as _;
use http::HeaderMap;
use hyper::body::{Body, Frame};
use prometheus::IntCounter;
use quorate_api::codec;
use quorate_core::watch::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, EncodeBuf, Encoder};

use super::BUFFER_BYTES;
use crate::rpc::direct::{PREFIX_BYTES, prefix};
use crate::watch_hub::Responses;

/// The largest answer: clients in Go take no larger one, and etcd's server sends none.
const ANSWER_BYTES_MAX: usize = i32::MAX as usize;

pub(super) struct MessageEncoder {
    pub failures: IntCounter,
}

impl MessageEncoder {
    /// Refuses an answer of so many bytes if it is too large: a transaction's events, with what the keys held before, are one message
    /// for a watcher that did not ask for fragments.
    fn fits(&self, bytes: usize) -> Result<(), Status> {
        if bytes <= ANSWER_BYTES_MAX {
            return Ok(());
        }
        self.failures.inc();
        let text = format!("trying to send message larger than max ({bytes} vs. {ANSWER_BYTES_MAX})");
        tracing::warn!(error = text, "failed to send watch response to gRPC stream");
        Err(Status::resource_exhausted(text))
    }

    /// Adds a message with its prefix.
    fn append(&self, message: &Message, data: &mut Vec<u8>) -> Result<(), Status> {
        let bytes = message.encoded_len();
        self.fits(bytes)?;
        data.reserve(PREFIX_BYTES + bytes);
        data.put_slice(&prefix(bytes)?);
        message.encode(data);
        Ok(())
    }
}

impl Encoder for MessageEncoder {
    type Item = Message;
    type Error = Status;

    fn encode(&mut self, message: Message, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let bytes = message.encoded_len();
        self.fits(bytes)?;
        buffer.reserve(bytes);
        message.encode(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::settings_from(BUFFER_BYTES)
    }
}

/// The body of a stream whose answers are not compressed.
pub(super) struct Answers<R = Responses> {
    responses: R,
    encoder: MessageEncoder,
    state: State,
}

enum State {
    Open,
    /// This follows the messages.
    Ending(Status),
    Ended,
}

impl<R> Answers<R> {
    pub fn new(responses: R, encoder: MessageEncoder) -> Answers<R> {
        Answers { responses, encoder, state: State::Open }
    }
}

impl<R: futures::Stream<Item = Result<Message, Status>> + Unpin> Body for Answers<R> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let (this, mut data) = (self.get_mut(), Vec::new());
        while matches!(this.state, State::Open)
            && data.len() < codec::TOGETHER_BYTES
            && let Poll::Ready(next) = this.responses.poll_next_unpin(context)
        {
            let next = next.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = next.and_then(|message| this.encoder.append(&message, &mut data)) {
                this.state = State::Ending(status);
            }
        }
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        if matches!(this.state, State::Open) {
            return Poll::Pending;
        }
        let State::Ending(status) = std::mem::replace(&mut this.state, State::Ended) else { return Poll::Ready(None) };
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
    use tonic::codec::{EncodeBody, SingleMessageCompressionOverride};

    use super::*;

    fn encoder() -> MessageEncoder {
        MessageEncoder { failures: IntCounter::new("failures", "Of the test.").unwrap() }
    }

    #[test]
    fn an_answer_that_no_client_takes_is_refused_and_counted_as_a_failed_send() {
        let encoder = encoder();
        encoder.fits(2_147_483_647).unwrap();
        assert_eq!(encoder.failures.get(), 0);
        let refused = encoder.fits(2_147_483_648).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert_eq!(refused.message(), "trying to send message larger than max (2147483648 vs. 2147483647)");
        assert_eq!(encoder.failures.get(), 1);
    }

    #[tokio::test]
    async fn messages_and_the_end_behind_them_are_sent_as_tonic_sends_them() {
        let message = |bytes| {
            let events = vec![Picked { body: vec![7; bytes].into(), previous: None }];
            Ok(Message { events, ..Message::default() })
        };
        for sizes in [&[][..], &[1], &[300, codec::TOGETHER_BYTES, 0, 300]] {
            for end in [None, Some(Status::unavailable("it stops: 100 %"))] {
                let all = || tokio_stream::iter(sizes.iter().copied().map(message).chain(end.clone().map(Err)));
                let ours = Answers::new(all(), encoder()).collect().await.unwrap();
                let inherit = SingleMessageCompressionOverride::default();
                let tonics = EncodeBody::new_server(encoder(), all(), None, inherit, None).collect().await.unwrap();
                assert_eq!(ours.trailers(), tonics.trailers());
                assert!(ours.trailers().is_some() && ours.to_bytes() == tonics.to_bytes(), "{sizes:?}");
            }
        }
    }
}
