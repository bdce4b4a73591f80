//! Counts and times a call from its start to its trailers, and rewrites tonic's errors for oversized messages to match
//! etcd's.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::StreamBody;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Sleep;
use tonic::{Code, Status};

use super::memory::{Built, Held, Received, Sent};
use super::meter::Meter;
use super::postpone;
use super::slow_log::RequestHead;
use crate::telemetry::metrics::{Kind, Method};
use crate::telemetry::traces::Span;

/// The metrics of one call. A call that is dropped before it ends counts as canceled.
pub struct Observation {
    pub(super) method: Arc<Method>,
    at: Instant,
    warning: Duration,
    /// The client's address and its request, for the log.
    remote: Option<Arc<str>>,
    received: Option<Arc<Received>>,
    /// Counts the messages sent on a stream.
    sent: Messages,
    pub(super) meter: Option<Box<Meter>>,
    ended: bool,
}

impl Observation {
    pub fn start(method: Arc<Method>, warning_unary: Duration) -> Observation {
        method.started();
        let at = Instant::now();
        Observation {
            method,
            at,
            warning: warning_unary,
            remote: None,
            received: None,
            sent: Messages::default(),
            meter: None,
            ended: false,
        }
    }

    /// Adds the client's address and its request, which are logged if the call is slow.
    pub fn of(mut self, remote: Option<Arc<str>>, held: Option<&Held>) -> Observation {
        self.remote = remote;
        self.received = held.and_then(Held::received);
        self
    }

    fn request_head(&self) -> Option<&RequestHead> {
        self.received.as_ref()?.begin()
    }

    /// Counts a part of the response.
    fn sends(&mut self, data: &Bytes) {
        let mut messages = 0;
        if self.method.kind() != Kind::Unary {
            messages = self.sent.count(data);
            self.method.sent(messages);
        }
        self.meter.as_ref().inspect(|meter| meter.sent(&self.method, self.request_head(), data.len(), messages));
    }

    fn end(&mut self, code: i32) {
        if self.ended {
            return;
        }
        self.ended = true;
        let took = self.at.elapsed();
        self.method.handled(code, took.as_secs_f64());
        self.meter.as_ref().inspect(|meter| meter.ended(&self.method, self.request_head()));
        if self.method.kind() != Kind::Unary {
            return;
        }
        self.method.received(1);
        self.method.sent(u64::from(code == Code::Ok as i32));
        if took > self.warning && !self.warning.is_zero() {
            let (took, limit) = (format!("{took:?}"), format!("{:?}", self.warning));
            let (method, remote) = (self.method.path(), self.remote.as_deref());
            let request = self.request_head().and_then(|head| head.show(method));
            tracing::warn!(method, request, remote, took, expected_duration = limit, code, "request took too long");
        }
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        self.end(Code::Cancelled as i32);
    }
}

/// The future of a call's response.
pub struct PendingResponse {
    state: State,
    observation: Option<Observation>,
    /// The span of a traced call, until the call ends.
    span: Option<Span>,
    held: Option<Held>,
    deadline: Option<Deadline>,
    may_postpone: bool,
}

/// The deadline of a stream. Unary calls have theirs enforced in `router`.
type Deadline = Pin<Box<Sleep>>;

enum State {
    Accepted(BoxFuture<'static, Result<Response<tonic::body::Body>, Infallible>>),
    Rejected {
        /// `None` after the response has been returned.
        response: Option<Response<tonic::body::Body>>,
        /// The request body that the client may still be sending; `None` if the response does not wait for it.
        unread: Option<Box<Requests>>,
    },
}

impl PendingResponse {
    pub fn accepted(
        future: BoxFuture<'static, Result<Response<tonic::body::Body>, Infallible>>,
        observation: Option<Observation>,
        held: Option<Held>,
    ) -> PendingResponse {
        PendingResponse {
            state: State::Accepted(future),
            observation,
            span: None,
            held,
            deadline: None,
            may_postpone: false,
        }
    }

    /// Ends a stream when its client's timeout has passed.
    pub fn within(mut self, timeout: Option<Duration>) -> PendingResponse {
        let streams = self.observation.as_ref().is_some_and(|observation| observation.method.kind() != Kind::Unary);
        self.deadline = timeout.filter(|_| streams).map(|timeout| Box::pin(tokio::time::sleep(timeout)));
        self
    }

    /// Ends this span with the call's status.
    pub(super) fn traced(self, span: Option<Span>) -> PendingResponse {
        PendingResponse { span, ..self }
    }

    /// Sets whether the call is postponed if the budget rejects its request.
    pub(super) fn postponable(self, may_postpone: bool) -> PendingResponse {
        PendingResponse { may_postpone, ..self }
    }

    /// A call that fails without reaching its service.
    pub fn rejected(observation: Option<Observation>, status: &Status) -> PendingResponse {
        let state = State::Rejected { response: Some(status.clone().into_http()), unread: None };
        PendingResponse { state, observation, span: None, held: None, deadline: None, may_postpone: false }
    }

    /// Delays the response to a rejected call until its request has ended, as for any other call. Otherwise the stream
    /// would be reset while the client is sending, and some clients would report the reset instead of the error.
    pub fn after(mut self, requests: Requests) -> PendingResponse {
        if let State::Rejected { unread, .. } = &mut self.state {
            *unread = Some(Box::new(requests));
        }
        self
    }
}

impl Future for PendingResponse {
    type Output = Response<Outbound>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response<Outbound>> {
        let this = self.get_mut();
        let mut response = match &mut this.state {
            State::Accepted(future) => match ready!(future.as_mut().poll(cx)) {
                Ok(response) => response,
                Err(never) => match never {},
            },
            State::Rejected { response, unread } => {
                if let Some(requests) = unread {
                    ready!(requests.poll_end(cx));
                }
                response.take().expect("a future is not polled after completion")
            }
        };
        let rejected = this.held.as_ref().filter(|held| this.may_postpone && held.is_rejected());
        if let Some(later) = rejected.and_then(|held| postpone::response(held.share.as_ref())) {
            (this.state, this.held) = (State::Accepted(later), None);
            this.observation.iter_mut().for_each(|observation| observation.received = None);
            return Pin::new(this).poll(cx);
        }
        let mut observation = this.observation.take();
        if let Some(code) = code(response.headers()) {
            let code = rewrite_size_error(code, response.headers_mut());
            if let Some(observation) = &mut observation {
                observation.end(code);
            }
            if let Some(span) = this.span.take() {
                span.end(code);
            }
        }
        this.held.as_ref().inspect(|held| held.responds());
        let built = response.extensions_mut().remove::<Built>();
        let (span, held, deadline) = (this.span.take(), this.held.take(), this.deadline.take());
        Poll::Ready(response.map(|body| Outbound { body, observation, span, held, deadline, built }))
    }
}

fn code(headers: &HeaderMap) -> Option<i32> {
    headers.get(Status::GRPC_STATUS)?.to_str().ok()?.parse().ok()
}

/// Rewrites tonic's error for an oversized request to grpc-go's code and text.
fn rewrite_size_error(code: i32, headers: &mut HeaderMap) -> i32 {
    const TOO_LARGE: &str = "Error,%20decoded%20message%20length%20too%20large:";
    if code != Code::OutOfRange as i32 {
        return code;
    }
    let Some(text) = headers.get(Status::GRPC_MESSAGE).and_then(|text| text.to_str().ok()) else { return code };
    let Some(rest) = text.strip_prefix(TOO_LARGE) else { return code };
    let rest = rest.replace("%20", " ");
    let mut numbers = rest.split(|c: char| !c.is_ascii_digit()).filter(|number| !number.is_empty());
    let (found, limit) = (numbers.next().unwrap_or("?"), numbers.next().unwrap_or("?"));
    let text = format!("grpc:%20received%20message%20larger%20than%20max%20({found}%20vs.%20{limit})");
    let text = HeaderValue::try_from(text).expect("digits and plain ASCII are a valid header value");
    let code = Code::ResourceExhausted as i32;
    headers.insert(Status::GRPC_MESSAGE, text);
    headers.insert(Status::GRPC_STATUS, code.into());
    code
}

/// The body of a response. Its trailers end the observation.
pub struct Outbound {
    body: tonic::body::Body,
    observation: Option<Observation>,
    /// The span of a traced call, until the call ends.
    span: Option<Span>,
    held: Option<Held>,
    deadline: Option<Deadline>,
    /// The charge for a large response, until it is encoded.
    built: Option<Built>,
}

impl Body for Outbound {
    type Data = Sent;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Sent>, Status>>> {
        let this = self.get_mut();
        if let Some(deadline) = &mut this.deadline
            && deadline.as_mut().poll(cx).is_ready()
        {
            this.deadline = None;
            // Replacing the body drops the service's stream.
            this.body = late();
        }
        let mut frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        // A stream has already sent its headers when it receives an oversized request, so the error is in the trailers.
        if let Some(Ok(frame)) = &mut frame
            && let Some(trailers) = frame.trailers_mut()
            && let Some(code) = code(trailers)
        {
            rewrite_size_error(code, trailers);
        }
        let status = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().map(|trailers| code(trailers).unwrap_or(Code::Unknown as i32)),
            Some(Err(status)) => Some(status.code() as i32),
            None => None,
        };
        if let Some(observation) = &mut this.observation {
            if let Some(code) = status {
                observation.end(code);
            } else if let Some(Ok(frame)) = &frame
                && let Some(data) = frame.data_ref()
            {
                observation.sends(data);
            }
        }
        if let Some(code) = status
            && let Some(span) = this.span.take()
        {
            span.end(code);
        }
        let held = this.held.as_ref();
        let sent = |data: Bytes| match held {
            Some(held) => held.sends(data),
            None => Sent::from(data),
        };
        let frame = frame.map(|frame| frame.map(|frame| frame.map_data(sent)));
        if let Some(Ok(frame)) = &frame
            && frame.is_data()
        {
            // The response is now encoded, in one piece, and charged in that form.
            this.built = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body that ends a stream whose deadline has passed.
fn late() -> tonic::body::Body {
    let trailers = super::wire::failure(&super::wire::late());
    let last: Result<Frame<Bytes>, Status> = Ok(Frame::trailers(trailers));
    tonic::body::Body::new(StreamBody::new(tokio_stream::once(last)))
}

/// The source of a call's request messages, in gRPC framing.
pub enum Requests {
    Connection(Incoming),
    /// Transcoded from JSON by the gateway.
    Gateway(tonic::body::Body),
}

impl Requests {
    /// Discards frames until the body ends.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let has_more = match self {
                Requests::Connection(body) => matches!(ready!(Pin::new(body).poll_frame(cx)), Some(Ok(_))),
                Requests::Gateway(body) => matches!(ready!(Pin::new(body).poll_frame(cx)), Some(Ok(_))),
            };
            if !has_more {
                return Poll::Ready(());
            }
        }
    }
}

impl From<Incoming> for Requests {
    fn from(body: Incoming) -> Requests {
        Requests::Connection(body)
    }
}

impl From<tonic::body::Body> for Requests {
    fn from(body: tonic::body::Body) -> Requests {
        Requests::Gateway(body)
    }
}

/// Counts the messages of a byte stream by their prefixes (a flag and a four-byte length), for any chunking.
#[derive(Debug, Default)]
pub(super) struct Messages {
    prefix: [u8; Self::PREFIX],
    prefix_read: usize,
    /// The length of the current message.
    pub length: usize,
    /// Bytes of the current message that are still to come.
    pub rest: usize,
}

impl Messages {
    const PREFIX: usize = 5;

    /// Returns the number of message prefixes that these bytes complete.
    pub fn count(&mut self, mut data: &[u8]) -> u64 {
        let mut count = 0;
        while !data.is_empty() {
            if self.rest > 0 {
                let skipped = self.rest.min(data.len());
                data.advance(skipped);
                self.rest -= skipped;
                continue;
            }
            self.prefix[self.prefix_read] = data[0];
            self.prefix_read += 1;
            data.advance(1);
            if self.prefix_read == Self::PREFIX {
                let [_, a, b, c, d] = self.prefix;
                self.length = u32::from_be_bytes([a, b, c, d]) as usize;
                self.rest = self.length;
                self.prefix_read = 0;
                count += 1;
            }
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_counted_for_any_chunking() {
        let mut stream = Vec::new();
        for length in [0u32, 1, 300, 7, 0] {
            stream.push(0);
            stream.extend(length.to_be_bytes());
            stream.extend(vec![9; length as usize]);
        }
        for size in 1..stream.len() {
            let mut messages = Messages::default();
            let count: u64 = stream.chunks(size).map(|chunk| messages.count(chunk)).sum();
            assert_eq!(count, 5, "in chunks of {size}");
        }
    }
}
