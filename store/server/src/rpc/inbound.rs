//! The body of a request: counts its messages, charges them, and stops reading while a large one waits for memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tonic::Status;

use super::held::{Held, Received, keeps_reservation};
use super::observe::{Messages, Observation, Requests};
use crate::memory::Upload;
use crate::metrics::{Kind, Method};

/// The body of a request; the messages of a stream are counted as they arrive. A connection's fails only because its client ended the call
/// or the connection, whatever hyper calls it; tonic takes that for the end of the requests.
pub struct Inbound {
    body: Requests,
    counting: Option<Arc<Method>>,
    messages: Messages,
    upload: Upload,
    keeps_reservation: bool,
    /// Of a call with one request, which is held until the call has ended.
    received: Option<Arc<Received>>,
    unpacked_bytes_max: Option<usize>,
    /// The end of a compressed request that waits for memory, and its unpacked length.
    packed: Option<(Bytes, usize)>,
}

impl Inbound {
    pub fn new(body: Requests, observation: Option<&Observation>, held: Option<&Held>) -> Inbound {
        let method = observation.map(|observation| &observation.method);
        let counting = method.filter(|method| method.kind() != Kind::Unary);
        Inbound {
            body,
            counting: counting.cloned(),
            messages: Messages::default(),
            upload: Upload::new(),
            keeps_reservation: method.is_some_and(|method| keeps_reservation(method.path())),
            received: held.and_then(Held::received),
            unpacked_bytes_max: None,
            packed: None,
        }
    }

    /// Notes that the messages are compressed, and may have this many bytes when they are unpacked.
    pub fn compressed(self, unpacked_bytes_max: usize) -> Inbound {
        Inbound { unpacked_bytes_max: Some(unpacked_bytes_max), ..self }
    }

    pub fn is_compressed(&self) -> bool {
        self.unpacked_bytes_max.is_some()
    }

    fn arrived(&mut self, data: &[u8]) {
        let ends_message = (1..=data.len()).contains(&self.messages.rest);
        let count = self.messages.count(data);
        self.received.as_ref().inspect(|received| received.arrived(data));
        self.counting.as_ref().inspect(|method| method.received(count));
        if ends_message && self.unpacked_bytes(data).is_none() {
            self.finish_upload();
        }
    }

    fn finish_upload(&mut self) {
        let reservation = self.upload.finish().filter(|_| self.keeps_reservation);
        self.received.as_ref().inspect(|received| received.set_reservation(reservation));
    }

    /// If `last` has completed the compressed request of a unary call: the unpacked length, with which gzip ends.
    fn unpacked_bytes(&self, last: &[u8]) -> Option<usize> {
        let max = self
            .unpacked_bytes_max
            .filter(|_| self.received.is_some() && self.messages.rest == 0 && !last.is_empty())?;
        Some(last.last_chunk().map_or(max, |length| max.min(u32::from_le_bytes(*length) as usize)))
    }

    /// Returns `last` when there is memory to unpack the request.
    fn poll_unpack(&mut self, cx: &mut Context<'_>, last: Bytes, bytes: usize) -> Poll<Result<Frame<Bytes>, Status>> {
        if self.upload.poll_ready(cx, bytes, bytes)?.is_pending() {
            self.packed = Some((last, bytes));
            return Poll::Pending;
        }
        self.finish_upload();
        self.received.as_ref().inspect(|received| received.add(bytes));
        Poll::Ready(Ok(Frame::data(last)))
    }
}

impl Body for Inbound {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some((last, bytes)) = this.packed.take() {
            return this.poll_unpack(cx, last, bytes).map(Some);
        }
        if this.messages.rest > 0 {
            ready!(this.upload.poll_ready(cx, this.messages.length, this.messages.length))?;
        }
        let frame = match &mut this.body {
            Requests::Connection(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                frame.map(|frame| frame.map_err(|error| Status::cancelled(error.to_string())))
            }
            Requests::Gateway(body) => ready!(Pin::new(body).poll_frame(cx)),
        };
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    this.arrived(data);
                    if let Some(bytes) = this.unpacked_bytes(data) {
                        return this.poll_unpack(cx, data.clone(), bytes).map(Some);
                    }
                }
            }
            _ => drop(this.upload.finish()),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match &self.body {
            _ if self.packed.is_some() => false,
            Requests::Connection(body) => body.is_end_stream(),
            Requests::Gateway(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            Requests::Connection(body) => body.size_hint(),
            Requests::Gateway(body) => body.size_hint(),
        }
    }
}
