//! The part of the budget that one client connection holds.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::command::Origin;
use tokio::sync::{Mutex, Semaphore};
use tokio_util::sync::CancellationToken;

use super::{Budget, Charge, Part};

/// A connection may always hold this much, so that no client can lock out another.
pub(super) const GUARANTEED_BYTES: usize = 64 << 10;
/// A connection may open a stream for each 16 KiB of the budget, and at least 16,384. An idle watch stream takes about 6 KiB.
const BYTES_PER_STREAM: usize = 16 << 10;
const STREAMS_MIN: usize = 16_384;
/// The same for watchers, which take less than 1 KiB.
const WATCHERS_PER_STREAM: usize = 8;

/// The size of a watcher includes this many bytes of its key and range end.
const WATCH_KEY_BYTES: usize = 512;
/// Once all connections together have twice the limit of one, each gets an equal part of that limit, and at least this.
const GUARANTEED_STREAMS: usize = 16;

/// What is counted for each connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Counter {
    RequestBytes,
    ResponseBytes,
    /// The bytes of responses that wait for the client to read them, in pieces of a small read and in larger ones.
    UnsentBytes,
    UnsentLargeBytes,
    /// The expected bytes of requests that wait for the client to send them.
    UnreceivedBytes,
    /// Bytes that were read from the connection or written to it.
    TransferredBytes,
    /// Events that were read from the history and wait for the client.
    HistoryBytes,
    WaitingUploads,
    WaitingProposals,
    /// Calls with one request that the budget never rejects.
    ReservedCalls,
    /// The bytes of watched keys beyond [`WATCH_KEY_BYTES`] for each watcher.
    WatchKeyBytes,
    Streams,
    Watchers,
}

impl Counter {
    /// Other parts are shared between connections.
    pub(super) fn of(part: Part) -> Option<Counter> {
        match part {
            Part::Requests => Some(Counter::RequestBytes),
            Part::Answers | Part::Promised => Some(Counter::ResponseBytes),
            _ => None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "etcdserver: this connection has reached its limit of {limit} {what}{cause}: close unused watches, or raise --memory-budget-bytes"
)]
pub(crate) struct LimitReached {
    what: &'static str,
    limit: usize,
    cause: &'static str,
}

pub(crate) struct Share {
    pub(super) budget: Arc<Budget>,
    pub remote: Arc<str>,
    /// The round trip to the client, when it connected.
    round_trip: OnceLock<Duration>,
    /// The origin of the connection's writes.
    origin: OnceLock<Origin>,
    counters: [AtomicUsize; Counter::Watchers as usize + 1],
    has_user: AtomicBool,
    pub(super) is_anonymous: AtomicBool,
    /// The bytes that its large requests may reserve.
    pub(super) uploads: Arc<Semaphore>,
    /// The queues of its reads that wait for memory.
    pub(super) large_reads: Arc<Mutex<()>>,
    pub(super) small_reads: Mutex<()>,
    /// The queue of its large proposals.
    pub(super) proposals: Mutex<()>,
    /// The queue of its postponed calls, and how many more may be released without a pause.
    pub(super) postponed: Mutex<usize>,
    pub(super) evicted: CancellationToken,
}

impl std::fmt::Debug for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Share").field("remote", &self.remote).field("counters", &self.counters).finish_non_exhaustive()
    }
}

impl Share {
    pub(super) fn new(budget: Arc<Budget>, remote: Arc<str>) -> Share {
        Share {
            uploads: budget.uploads.for_connection(),
            budget,
            remote,
            round_trip: OnceLock::new(),
            origin: OnceLock::new(),
            counters: Default::default(),
            has_user: AtomicBool::new(false),
            is_anonymous: AtomicBool::new(false),
            large_reads: Arc::default(),
            small_reads: Mutex::default(),
            proposals: Mutex::default(),
            postponed: Mutex::default(),
            evicted: CancellationToken::new(),
        }
    }

    /// Call it before the first request.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.round_trip.get_or_init(|| round_trip);
    }

    /// What the client may send on a stream before it is read.
    pub fn stream_window_bytes(&self) -> usize {
        self.budget.stream_window_bytes(self.round_trip.get().copied().unwrap_or_default())
    }

    /// Records the common name in the client's certificate, or an empty one.
    pub fn identify(&self, common_name: &str) {
        let address = self.remote.parse().ok().map(|remote: SocketAddr| remote.ip());
        self.origin.get_or_init(|| Origin::new(address, common_name));
    }

    /// The origin of the connection's writes.
    pub fn origin(&self) -> Origin {
        self.origin.get().cloned().unwrap_or_default()
    }

    /// The client's address without the port.
    pub fn host(&self) -> &str {
        self.remote.rsplit_once(':').map_or(&self.remote, |(host, _)| host.trim_matches(['[', ']']))
    }

    /// Completes when the connection must be closed to free its memory.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// While authentication is enabled, a connection is anonymous until one of its calls has identified a user.
    pub fn authenticate(&self, is_enabled: bool, names_user: impl FnOnce() -> bool) {
        if is_enabled && !self.has_user.load(Ordering::Relaxed) {
            self.has_user.store(names_user(), Ordering::Relaxed);
        }
        self.is_anonymous.store(is_enabled && !self.has_user.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    pub(super) fn get(&self, counter: Counter) -> usize {
        self.counters[counter as usize].load(Ordering::Relaxed)
    }

    pub fn change(&self, counter: Counter, before: usize, now: usize) {
        self.counters[counter as usize].fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        if let Some(total) = self.total(counter) {
            total.fetch_add(now.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// The sum over all connections, for the counters that have one.
    fn total(&self, counter: Counter) -> Option<&AtomicUsize> {
        match counter {
            Counter::Streams => Some(&self.budget.connections.streams),
            Counter::Watchers => Some(&self.budget.connections.watchers),
            Counter::ReservedCalls => Some(&self.budget.connections.reserved_calls),
            Counter::WatchKeyBytes => Some(&self.budget.connections.watch_key_bytes),
            _ => None,
        }
    }

    pub fn tally(self: Arc<Self>, counter: Counter, amount: usize) -> Tally {
        self.change(counter, 0, amount);
        Tally { share: self, counter, amount }
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.get(Counter::RequestBytes).saturating_add(self.get(Counter::ResponseBytes))
    }

    /// Whether a new request is accepted. Requests of one connection never take the last quarter of the budget, and
    /// anonymous requests never take the second half.
    pub(super) fn admits(&self) -> bool {
        if self.held_bytes() <= GUARANTEED_BYTES || !self.budget.is_short() {
            return true;
        }
        let available = self.budget.available();
        if self.is_anonymous.load(Ordering::Relaxed) {
            self.budget.connections.relieve(&[Part::Requests], available);
            return false;
        }
        if self.budget.is_full() {
            self.budget.connections.relieve(&[Part::Requests, Part::Answers], available);
            // Light connections may together exceed the budget by a quarter, instead of failing because of a heavy one.
            return self.held_bytes() <= available / 4 / self.budget.connections.count();
        }
        self.get(Counter::RequestBytes) < available - available / 4
    }

    /// Counts a watch, keep-alive or other stream.
    pub fn open_stream(self: Arc<Self>) -> Result<Tally, LimitReached> {
        self.check(Counter::Streams, "streams", self.streams_max())?;
        Ok(self.tally(Counter::Streams, 1))
    }

    /// Counts a call such as Status separately, so that it works on a connection that has reached its stream limit.
    pub fn open_reserved_call(self: Arc<Self>) -> Result<Tally, LimitReached> {
        self.check(Counter::ReservedCalls, "status, login and membership calls", self.streams_max())?;
        Ok(self.tally(Counter::ReservedCalls, 1))
    }

    /// Checks that the connection may create another watcher, whose key and range end have this length.
    pub fn check_watchers(&self, key_bytes: usize) -> Result<(), LimitReached> {
        if key_bytes > WATCH_KEY_BYTES {
            let limit = self.budget.bytes_max.max(super::DEFAULT_BYTES_MIN) / 8;
            self.check_more(Counter::WatchKeyBytes, key_bytes, "bytes of long watch keys", limit)?;
        }
        self.check(Counter::Watchers, "watchers", self.streams_max() * WATCHERS_PER_STREAM)
    }

    /// Checks that a watcher of the connection may read more of the history.
    pub fn check_history(&self) -> Result<(), LimitReached> {
        if !self.budget.is_full_for(Part::Watches) {
            return Ok(());
        }
        self.check(
            Counter::HistoryBytes,
            "bytes of unread watch events",
            self.budget.bytes_max.max(super::DEFAULT_BYTES_MIN) / 2,
        )
    }

    fn streams_max(&self) -> usize {
        (self.budget.bytes_max / BYTES_PER_STREAM).max(STREAMS_MIN)
    }

    fn check(&self, counter: Counter, what: &'static str, limit: usize) -> Result<(), LimitReached> {
        self.check_more(counter, 1, what, limit)
    }

    fn check_more(&self, counter: Counter, more: usize, what: &'static str, limit: usize) -> Result<(), LimitReached> {
        let is_crowded = self.total(counter).is_some_and(|total| total.load(Ordering::Relaxed) >= 2 * limit);
        let (limit, cause) = match is_crowded {
            true => (
                (limit / self.budget.connections.count()).max(GUARANTEED_STREAMS),
                ", which is reduced because other connections have many",
            ),
            false => (limit, ""),
        };
        if self.get(counter) + more <= limit {
            return Ok(());
        }
        self.log_rejection(&format!("the connection has reached its limit of {what}{cause}"));
        Err(LimitReached { what, limit, cause })
    }

    pub(super) fn log_rejection(&self, reason: &str) {
        if crate::sys::rate_limit::allows_client(&self.remote, reason) {
            let (remote, largest) = (&*self.remote, self.budget.connections.describe_largest());
            tracing::warn!(remote, reason, held_bytes = self.held_bytes(), largest, "rejected request");
        }
    }
}

/// An amount that a counter of a connection includes until this is dropped.
#[derive(Debug)]
pub(crate) struct Tally {
    share: Arc<Share>,
    counter: Counter,
    amount: usize,
}

impl Tally {
    pub fn set(&mut self, amount: usize) {
        if amount != self.amount {
            self.share.change(self.counter, std::mem::replace(&mut self.amount, amount), amount);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The watchers of one stream, as its connection and the budget count them.
#[derive(Debug)]
pub(crate) struct Watchers {
    count: Tally,
    long_keys: Option<Box<(Tally, Charge)>>,
}

impl Watchers {
    pub fn new(share: Arc<Share>) -> Watchers {
        Watchers { count: share.tally(Counter::Watchers, 0), long_keys: None }
    }

    pub fn share(&self) -> &Share {
        &self.count.share
    }

    pub fn set(&mut self, count: usize, key_bytes: usize) {
        self.count.set(count);
        let (share, excess) = (&self.count.share, key_bytes.saturating_sub(count * WATCH_KEY_BYTES));
        self.long_keys = (excess > 0).then(|| {
            Box::new((share.clone().tally(Counter::WatchKeyBytes, excess), share.budget.charge(Part::Watches, excess)))
        });
    }
}
