//! Charges a call's memory to the budget: the request until the call ends, and the response while it is built, encoded
//! and sent.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::Response;

use super::slow_log::RequestHead;
use crate::methods::{Kind, Memory, Method};
use crate::sys::memory::{Account, Budget, CALL_BYTES, Charge, HELD_TIMES, Part, Reservation, Share, Tally};

/// Smaller responses are charged only once they are encoded, which happens right after they are built.
const BUILT_BYTES_MIN: usize = 64 << 10;
/// Longer responses are never compressed. That would take 10 ms or more, during which the connection's thread could
/// serve no other request.
pub(super) const COMPRESSED_BYTES_MAX: usize = 256 << 10;

/// The budget part that this method's responses are charged to.
pub(crate) fn part_of(method: &Method) -> Part {
    match method.memory {
        Memory::Events | Memory::ReservedEvents => Part::Watches,
        Memory::Normal | Memory::Bulk | Memory::Reserved => Part::Answers,
    }
}

/// The charges of one call.
pub struct Held {
    account: Arc<Account>,
    pub(super) share: Option<Arc<Share>>,
    pub(super) method: &'static Method,
    /// `None` for a stream of requests, which are not held.
    received: Option<Arc<Received>>,
    /// Counts the call among those of its connection.
    _tally: Option<Tally>,
}

/// The received requests of a call.
pub struct Received {
    charge: Charge,
    begin: OnceLock<RequestHead>,
    reservation: Mutex<Option<Reservation>>,
    /// The budget has rejected the request before it was complete.
    pub(super) is_rejected: AtomicBool,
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
    pub value: T,
    charge: Option<Charge>,
}

impl<T> Read<T> {
    pub fn new(value: T, charge: Option<Charge>) -> Read<T> {
        Read { value, charge }
    }

    pub fn map<U>(self, make: impl FnOnce(T) -> U) -> Read<U> {
        Read { value: make(self.value), charge: self.charge }
    }

    pub fn into_parts(self) -> (T, Option<Charge>) {
        (self.value, self.charge)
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
    pub(super) fn new(
        budget: &Budget,
        share: Option<&Arc<Share>>,
        method: &'static Method,
        tally: Option<Tally>,
    ) -> Held {
        let received = (method.kind != Kind::BidiStream).then(|| {
            let charge = budget.charge_for(share, Part::Requests, CALL_BYTES);
            Arc::new(Received {
                charge,
                begin: OnceLock::new(),
                reservation: Mutex::default(),
                is_rejected: AtomicBool::new(false),
            })
        });
        Held { account: Arc::clone(budget.account()), share: share.cloned(), method, received, _tally: tally }
    }

    /// Releases the request's reservation, because the request has been processed.
    pub(super) fn responds(&self) {
        self.received.as_ref().inspect(|received| received.set_reservation(None));
    }

    /// Whether the budget has rejected the request before it was complete.
    pub(super) fn is_rejected(&self) -> bool {
        self.received.as_ref().is_some_and(|received| received.is_rejected.load(Ordering::Relaxed))
    }

    /// The handle that charges the request's bytes as they arrive.
    pub fn received(&self) -> Option<Arc<Received>> {
        self.received.clone()
    }

    /// Charges a chunk of the response that is passed to the connection.
    pub fn sends(&self, bytes: Bytes) -> Sent {
        Sent::from(bytes).charged_to(&self.account, self.share.as_ref(), part_of(self.method))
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
    pub(crate) fn charged_to(self, account: &Arc<Account>, share: Option<&Arc<Share>>, part: Part) -> Sent {
        let charge = Charge::to(account, share, part, self.bytes.len());
        Sent { bytes: self.bytes, _unsent: charge.unsent(), _charge: Some(charge) }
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
pub fn respond<T: Message>(
    budget: &Budget,
    share: Option<&Arc<Share>>,
    Read { value, charge }: Read<T>,
) -> Response<T> {
    let bytes = value.encoded_len();
    let mut response = Response::new(value);
    if bytes > COMPRESSED_BYTES_MAX {
        response.disable_compression();
    }
    if bytes >= BUILT_BYTES_MIN {
        let charge = charge.unwrap_or_else(|| budget.charge_for(share, Part::Answers, 0));
        charge.set(bytes.saturating_mul(HELD_TIMES));
        response.extensions_mut().insert(Built(Arc::new(charge)));
    }
    response
}
