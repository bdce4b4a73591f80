//! Charges a call's memory to the budget: the request until the call ends, and the response while it is built, encoded
//! and sent.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::Response;

use super::slow_log::RequestHead;
use crate::sys::memory::{Account, Budget, Charge, HELD_TIMES, Part, Reservation, Tally};

/// The memory of a call apart from its messages: its task, its HTTP/2 stream and its headers.
const CALL_BYTES: usize = 4 << 10;
/// Smaller responses are charged only once they are encoded, which happens right after they are built.
const BUILT_BYTES_MIN: usize = 64 << 10;
/// Longer responses are never compressed. That would take 10 ms or more, during which the connection's thread could
/// serve no other request.
pub(super) const COMPRESSED_BYTES_MAX: usize = 256 << 10;

/// The budget part that this method's responses are charged to.
pub(crate) fn part_of(path: &str) -> Part {
    match path {
        "/etcdserverpb.Watch/Watch" | "/v3electionpb.Election/Observe" => Part::Watches,
        _ => Part::Answers,
    }
}

/// Whether a call keeps its reservation while it is processed. Other calls, such as Lock, may wait indefinitely.
pub(crate) fn keeps_reservation(path: &str) -> bool {
    path.starts_with("/etcdserverpb.KV/")
}

/// The charges of one call.
pub struct Held {
    account: Arc<Account>,
    /// The budget part of the call's responses.
    part: Part,
    /// `None` for a stream of requests, which are not held.
    received: Option<Arc<Received>>,
    _stream: Option<Tally>,
}

/// The received requests of a call.
pub struct Received {
    charge: Charge,
    begin: OnceLock<RequestHead>,
    reservation: Mutex<Option<Reservation>>,
}

impl Received {
    pub fn arrived(&self, data: &[u8]) {
        self.begin.get_or_init(|| RequestHead::of(data));
        self.add(data.len());
    }

    pub fn add(&self, bytes: usize) {
        self.charge.add(bytes);
    }

    /// Keeps the reservation of a large request until the response is ready.
    pub(super) fn set_reservation(&self, reservation: Option<Reservation>) {
        *self.reservation.lock().unwrap_or_else(PoisonError::into_inner) = reservation;
    }

    /// The first bytes of the first request; `None` if nothing has arrived.
    pub fn begin(&self) -> Option<&RequestHead> {
        self.begin.get()
    }
}

/// A response, with the charge for the data read for it. The charge lasts until the response itself is charged.
/// Otherwise many reads that finish at the same time would all be admitted.
pub struct Read<T> {
    pub answer: T,
    charge: Option<Charge>,
}

impl<T> Read<T> {
    pub fn new(answer: T, charge: Option<Charge>) -> Read<T> {
        Read { answer, charge }
    }

    pub fn map<U>(self, make: impl FnOnce(T) -> U) -> Read<U> {
        Read { answer: make(self.answer), charge: self.charge }
    }

    pub fn into_parts(self) -> (T, Option<Charge>) {
        (self.answer, self.charge)
    }
}

/// The charge for a built response and its encoding, until the encoding is passed to the connection. It is carried in
/// the response's extensions.
#[derive(Clone)]
pub struct Built(Arc<Charge>);

impl Built {
    /// Reduces the charge to the encoded size, because the response itself has been dropped.
    pub fn encoded(&self, bytes: usize) {
        self.0.set(bytes);
    }
}

impl Held {
    pub fn new(budget: &Arc<Budget>) -> Held {
        let received = Received {
            charge: budget.charge(Part::Requests, CALL_BYTES),
            begin: OnceLock::new(),
            reservation: Mutex::default(),
        };
        Held { received: Some(Arc::new(received)), ..Held::of_stream(budget) }
    }

    /// For a call with a stream of requests.
    pub fn of_stream(budget: &Arc<Budget>) -> Held {
        Held { account: Arc::clone(budget.account()), part: Part::Answers, received: None, _stream: None }
    }

    /// Counts the call among the streams of its connection.
    pub(super) fn with_stream(self, stream: Option<Tally>) -> Held {
        Held { _stream: stream, ..self }
    }

    /// Releases the request's reservation, because the request has been processed.
    pub(super) fn responds(&self) {
        self.received.as_ref().inspect(|received| received.set_reservation(None));
    }

    /// Charges the responses to the budget part of the method with this path.
    pub fn of_method(self, path: &str) -> Held {
        Held { part: part_of(path), ..self }
    }

    /// The handle that charges the request's bytes as they arrive.
    pub fn received(&self) -> Option<Arc<Received>> {
        self.received.clone()
    }

    /// Charges a chunk of the response that is passed to the connection.
    pub fn sends(&self, bytes: Bytes) -> Sent {
        Sent::charged_to(&self.account, self.part, bytes)
    }
}

/// Bytes that the connection holds until it has written them, however slowly its client reads.
pub struct Sent {
    bytes: Bytes,
    _charge: Option<Charge>,
    _unsent: Option<Tally>,
}

impl Sent {
    /// Charges the bytes until they are written.
    pub fn charged(budget: &Arc<Budget>, bytes: Bytes) -> Sent {
        Sent::charged_to(budget.account(), Part::Answers, bytes)
    }

    pub(crate) fn charged_to(account: &Arc<Account>, part: Part, bytes: Bytes) -> Sent {
        let charge = Charge::to(account, part, bytes.len());
        Sent { bytes, _unsent: charge.unsent(), _charge: Some(charge) }
    }
}

impl From<Bytes> for Sent {
    /// Not charged to any budget.
    fn from(bytes: Bytes) -> Sent {
        Sent { bytes, _charge: None, _unsent: None }
    }
}

impl Buf for Sent {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }

    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        self.bytes.copy_to_bytes(length)
    }
}

/// Builds and charges a response whose size cannot be predicted from its request.
pub fn answer<T: Message>(budget: &Arc<Budget>, Read { answer, charge }: Read<T>) -> Response<T> {
    let bytes = answer.encoded_len();
    let mut response = Response::new(answer);
    if bytes > COMPRESSED_BYTES_MAX {
        response.disable_compression();
    }
    if bytes >= BUILT_BYTES_MIN {
        let charge = charge.unwrap_or_else(|| budget.charge(Part::Answers, 0));
        charge.set(bytes.saturating_mul(HELD_TIMES));
        response.extensions_mut().insert(Built(Arc::new(charge)));
    }
    response
}
