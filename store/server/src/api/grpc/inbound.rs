//! The body of a request: counts its messages, charges them, and stops reading while a large one waits for memory.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tonic::Status;

use super::gzip::{Compressed, Step};
use super::memory::{Held, Received};
use super::observe::{Messages, Observation, Requests};
use crate::methods::Memory;
use crate::sys::memory::Upload;
use crate::telemetry::metrics::{Kind, Method};

/// The body of a request. The messages of a stream are counted as they arrive. A connection's body fails only if the
/// client cancels the call or disconnects, so every hyper error becomes Cancelled, which tonic treats as the end of the
/// requests.
pub struct Inbound {
    body: Requests,
    counting: Option<Arc<Method>>,
    messages: Messages,
    upload: Upload,
    keeps_reservation: bool,
    /// The charge of a single request, which is held until the call ends.
    received: Option<Arc<Received>>,
    is_compressed: bool,
    /// The compressed request of a unary call, until it is passed on.
    gzip: Option<Box<Compressed>>,
}

impl Inbound {
    pub fn new(body: Requests, observation: Option<&Observation>, held: Option<&Held>) -> Inbound {
        let method = observation.map(|observation| &observation.method);
        let counting = method.filter(|method| method.kind() != Kind::Unary);
        Inbound {
            body,
            counting: counting.cloned(),
            messages: Messages::default(),
            upload: Upload::new(held.and_then(|held| held.share.as_ref())),
            keeps_reservation: held.is_some_and(|held| held.method.memory == Memory::Bulk),
            received: held.and_then(Held::received),
            is_compressed: false,
            gzip: None,
        }
    }

    /// Marks the messages as gzip-compressed, with this limit on their decompressed size.
    pub fn compressed(self, unpacked_bytes_max: usize) -> Inbound {
        let gzip = self.received.as_ref().map(|_| Box::new(Compressed::new(unpacked_bytes_max)));
        Inbound { gzip, ..self.encoded() }
    }

    /// Marks the messages as encoded; the service handles or rejects the encoding.
    pub(super) fn encoded(self) -> Inbound {
        Inbound { is_compressed: true, ..self }
    }

    pub fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Whether the service will read an uncompressed request.
    pub(super) fn is_plain(&self) -> bool {
        !self.is_compressed || self.gzip.is_some()
    }

    pub(super) fn is_from_gateway(&self) -> bool {
        matches!(self.body, Requests::Gateway(_))
    }

    fn arrived(&mut self, data: &[u8]) {
        let ends_message = (1..=data.len()).contains(&self.messages.rest);
        let count = self.messages.count(data);
        self.received.as_ref().inspect(|received| received.arrived(data));
        self.counting.as_ref().inspect(|method| method.received(count));
        if ends_message && self.gzip.is_none() {
            self.finish_upload();
        }
    }

    fn finish_upload(&mut self) {
        let reservation = self.upload.finish().filter(|_| self.keeps_reservation);
        self.received.as_ref().inspect(|received| received.set_reservation(reservation));
    }

    /// The next frame as the client has sent it.
    fn poll_received(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.messages.rest > 0
            && let Err(error) = ready!(self.upload.poll_rest(cx, self.messages.length, self.messages.rest))
        {
            self.received.as_ref().inspect(|received| received.is_rejected.store(true, Ordering::Relaxed));
            return Poll::Ready(Some(Err(error.into())));
        }
        let frame = match &mut self.body {
            Requests::Connection(body) => {
                let frame = ready!(Pin::new(body).poll_frame(cx));
                frame.map(|frame| frame.map_err(|error| Status::cancelled(error.to_string())))
            }
            Requests::Gateway(body) => ready!(Pin::new(body).poll_frame(cx)),
        };
        match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
            Some(data) => self.arrived(data),
            None => drop(self.upload.finish()),
        }
        Poll::Ready(frame)
    }
}

impl Body for Inbound {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let data = loop {
            let Some(gzip) = &mut this.gzip else { return this.poll_received(cx) };
            match gzip.step()? {
                Step::Pass => break gzip.take(),
                Step::Decompress(bytes) => {
                    ready!(this.upload.poll_ready(cx, bytes, bytes))?;
                    let message = gzip.decompress(bytes)?;
                    this.received.as_ref().inspect(|received| received.add(bytes));
                    this.finish_upload();
                    break message;
                }
                Step::Receive => {
                    match (ready!(this.poll_received(cx)).transpose()?.map(Frame::into_data), &mut this.gzip) {
                        (Some(Ok(data)), Some(gzip)) => gzip.add(&data),
                        _ => return Poll::Ready(Some(Err(Status::internal("Unexpected EOF decoding stream.")))),
                    }
                }
            }
        };
        this.gzip = None;
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.body {
            _ if self.gzip.is_some() => false,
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
