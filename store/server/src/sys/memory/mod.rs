//! A single budget for the memory that clients and peers make this member hold: requests in flight, responses being
//! built and sent, events queued for slow watchers, and frames queued for peers.
//!
//! Each client connection has a `share`. Large requests (`uploads`) and reads (`reads`) wait for memory, and stalled
//! `connections` are closed to free it. A request is rejected only if its own connection holds too much. Watch streams
//! take no more events while the budget is full (`watch_hub`), and read them from the log later. Requests always have a
//! quarter of the budget, however much is held for watchers.
//!
//! Memory that is bounded separately and does not grow with clients is not counted: RocksDB and the cache of recent
//! values, the tail of the log, and the ring of recent events. The index for counts and the versions for watchers are
//! also bounded, but they are counted, because they grow with the keys.

mod accounts;
mod connections;
mod limit;
mod reads;
mod share;
mod uploads;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

pub(crate) use accounts::Account;
use accounts::Accounts;
use connections::Connections;
pub(crate) use limit::DEFAULT_BYTES_MIN;
pub use limit::default_part_bytes;
pub(crate) use share::{Counter, Share, Tally, Watchers};
use uploads::Pools;
pub(crate) use uploads::{Reservation, Upload};

/// The memory of a call apart from its messages: its task, its HTTP/2 stream and its headers.
pub(crate) const CALL_BYTES: usize = 4 << 10;

/// The reads for the responses of one apply turn may use this fraction even when the budget is full, because their
/// calls were already admitted.
const RESPONSES_PART: usize = 4;

/// Watchers leave this fraction of the budget to other users.
const KEPT_FROM_WATCHERS_PART: usize = 4;

/// The component that memory is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Requests,
    Answers,
    /// Memory reserved for what a write will read for its response, until that is read.
    Promised,
    Watches,
    Peers,
    /// The index by which keys are counted.
    Counts,
    /// The newest versions of keys, for watchers that want previous values.
    Versions,
    /// Chunks of the log, for watchers that are behind.
    History,
}

impl Part {
    pub const ALL: [Part; 8] = [
        Part::Requests,
        Part::Answers,
        Part::Promised,
        Part::Watches,
        Part::Peers,
        Part::Counts,
        Part::Versions,
        Part::History,
    ];

    fn is_for_watchers(self) -> bool {
        matches!(self, Part::Watches | Part::Versions | Part::History)
    }

    /// Its label in metrics.
    pub fn label(self) -> &'static str {
        match self {
            Part::Requests => "requests",
            Part::Answers => "answers",
            Part::Promised => "promised",
            Part::Watches => "watches",
            Part::Peers => "peers",
            Part::Counts => "counts",
            Part::Versions => "versions",
            Part::History => "history",
        }
    }
}

/// The memory budget of a member.
#[derive(Debug)]
pub struct Budget {
    bytes_max: usize,
    accounts: Accounts,
    rejected: AtomicU64,
    connections: Connections,
    uploads: Pools,
    /// The KiB that the responses of writes may take at worst before they are measured.
    unmeasured: tokio::sync::Semaphore,
    /// The queue of connections whose large reads wait for memory that others hold.
    large_reads: Arc<tokio::sync::Mutex<()>>,
    /// The queue of writes with large responses that wait for earlier ones to be applied.
    promises: tokio::sync::Mutex<()>,
}

impl Budget {
    /// A `bytes_max` of 0 selects the default for this machine.
    pub fn new(bytes_max: usize) -> Arc<Budget> {
        let bytes_max = if bytes_max == 0 { default_part_bytes() } else { bytes_max };
        Arc::new(Budget {
            bytes_max,
            accounts: Accounts::new(bytes_max),
            rejected: AtomicU64::new(0),
            connections: Connections::default(),
            uploads: Pools::new(bytes_max),
            unmeasured: tokio::sync::Semaphore::new((bytes_max / RESPONSES_PART / HELD_TIMES) >> 10),
            large_reads: Arc::default(),
            promises: tokio::sync::Mutex::default(),
        })
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Bytes that a part holds now.
    pub fn charged(&self, part: Part) -> usize {
        self.accounts.charged(part)
    }

    /// Bytes that can still be charged before the budget is full.
    pub fn left(&self) -> usize {
        self.available().saturating_sub(self.charged_for(false))
    }

    /// The part of the budget that watchers leave to others.
    pub(crate) fn available(&self) -> usize {
        self.bytes_max.saturating_sub(self.charged_for(true)).max(self.bytes_max / KEPT_FROM_WATCHERS_PART)
    }

    fn charged_for(&self, watchers: bool) -> usize {
        Part::ALL.into_iter().filter(|part| part.is_for_watchers() == watchers).map(|part| self.charged(part)).sum()
    }

    /// Like `is_full`, but for a watcher part, all memory held for watchers counts.
    fn is_full_for(&self, part: Part) -> bool {
        self.is_full() || part.is_for_watchers() && self.charged_for(true) + self.charged_for(false) >= self.bytes_max
    }

    /// Bytes that one apply turn may read for its responses. Memory promised to them is available regardless of what
    /// others hold.
    pub fn left_for_responses(&self) -> usize {
        let promised = self.charged(Part::Promised) / HELD_TIMES;
        self.left().max(self.bytes_max / RESPONSES_PART).saturating_add(promised)
    }

    pub fn is_full(&self) -> bool {
        self.reaches(self.bytes_max)
    }

    /// Whether half of the budget is used. From then on watch streams buffer little, so that clients that do not read
    /// leave the rest to requests.
    pub fn is_short(&self) -> bool {
        self.reaches(self.bytes_max.div_ceil(2))
    }

    /// Whether at least `bytes` are charged. Far below that, it reads no counter that other threads write often.
    fn reaches(&self, bytes: usize) -> bool {
        self.accounts.charged_at_most() >= bytes && self.bytes_max - self.left() >= bytes
    }

    /// Whether a new request of this connection is accepted. A rejection is counted and logged.
    pub(crate) fn admit(&self, share: Option<&Arc<Share>>) -> Result<(), quorate_api::Error> {
        if share.map_or_else(|| !self.is_full(), |share| share.admits()) { Ok(()) } else { Err(self.reject(share)) }
    }

    fn reject(&self, share: Option<&Arc<Share>>) -> quorate_api::Error {
        self.note_rejection(share, "the connection has used up its share of --memory-budget-bytes");
        quorate_api::Error::RequestTooManyRequests
    }

    pub(crate) fn note_rejection(&self, share: Option<&Arc<Share>>, reason: &str) {
        self.rejected.fetch_add(1, Ordering::Relaxed);
        share.inspect(|share| share.log_rejection(reason));
    }

    /// Number of requests rejected since startup.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
    }

    /// Charges these bytes until the returned value is dropped.
    pub fn charge(self: &Arc<Self>, part: Part, bytes: usize) -> Charge {
        self.charge_for(None, part, bytes)
    }

    /// Like `charge`, for memory that a client's connection holds.
    pub(crate) fn charge_for(&self, share: Option<&Arc<Share>>, part: Part, bytes: usize) -> Charge {
        Charge::to(self.account(), share, part, bytes)
    }

    /// The account of the calling thread. Unlike the budget, it can be cloned without writing to a counter that all
    /// threads share.
    pub(crate) fn account(&self) -> &Arc<Account> {
        self.accounts.here()
    }
}

/// Bytes charged to the budget until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Arc<Account>,
    share: Option<Arc<Share>>,
    part: Part,
    bytes: AtomicUsize,
}

impl Charge {
    pub(crate) fn to(account: &Arc<Account>, share: Option<&Arc<Share>>, part: Part, bytes: usize) -> Charge {
        let share = Counter::of(part).and(share).cloned();
        let charge = Charge { account: Arc::clone(account), share, part, bytes: AtomicUsize::new(bytes) };
        charge.change(0, bytes);
        charge
    }

    fn change(&self, before: usize, now: usize) {
        self.account.change(self.part, before, now);
        if let Some((share, counter)) = self.share.as_ref().zip(Counter::of(self.part)) {
            share.change(counter, before, now);
        }
    }

    /// The connection that holds these bytes.
    pub(crate) fn share(&self) -> Option<&Arc<Share>> {
        self.share.as_ref()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Marks these bytes as waiting for the client to read them.
    pub(crate) fn unsent(&self) -> Option<Tally> {
        let counter =
            if self.bytes() > 2 * ALLOWANCE_STEP_BYTES { Counter::UnsentLargeBytes } else { Counter::UnsentBytes };
        self.share.clone().map(|share| share.tally(counter, self.bytes()))
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.change(0, bytes);
    }

    /// Releases bytes that were added.
    pub fn take(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.change(bytes, 0);
    }

    /// Replaces the charged amount.
    pub fn set(&self, bytes: usize) {
        let before = self.bytes.swap(bytes, Ordering::Relaxed);
        self.change(before, bytes);
    }

    /// Converts memory promised to a response into memory held by the response.
    pub fn kept(self) -> Charge {
        Charge::to(&self.account, self.share(), Part::Answers, self.bytes())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.change(self.bytes(), 0);
    }
}

/// The memory allowance of one reader, charged before the reader allocates.
///
/// An admitted reader may always hold `ROOM_BYTES_MIN`, so that small reads succeed regardless of what others hold.
/// Above that, the read fails when the budget is full: unlike other work in flight, a response grows as much as its
/// request asks for.
#[derive(Debug)]
pub struct ReadAllowance {
    budget: Arc<Budget>,
    held: AtomicUsize,
    /// Created when the reader exceeds its first step.
    charge: OnceLock<Charge>,
    part: Part,
    share: Option<Arc<Share>>,
    is_deferrable: AtomicBool,
    is_deferred: AtomicBool,
}

/// More than a single key and value take with the default limits.
const ALLOWANCE_BYTES_MIN: usize = 4 << 20;
/// A reader is charged in steps of this size, because the counters are shared.
const ALLOWANCE_STEP_BYTES: usize = 64 << 10;
/// Requests, watches and peers always hold some memory. So a reader that has used all of the budget except this fraction would not fit without
/// other readers, either.
const OTHERS_PART: usize = 16;
/// Data that is read is held a second time while it is encoded.
pub const HELD_TIMES: usize = 2;

impl ReadAllowance {
    pub fn new(budget: &Arc<Budget>) -> ReadAllowance {
        ReadAllowance::of(budget, None)
    }

    /// The allowance of a read for a client's connection.
    pub(crate) fn of(budget: &Arc<Budget>, share: Option<&Arc<Share>>) -> ReadAllowance {
        ReadAllowance {
            budget: budget.clone(),
            held: AtomicUsize::new(0),
            charge: OnceLock::new(),
            part: Part::Answers,
            share: share.cloned(),
            is_deferrable: AtomicBool::new(false),
            is_deferred: AtomicBool::new(false),
        }
    }

    /// Creates another reader on the same budget.
    pub(crate) fn fork(&self) -> ReadAllowance {
        ReadAllowance::new(&self.budget)
    }

    /// Makes the read fail at its first step if large reads of its connection must wait. The caller retries it when its
    /// turn comes.
    pub(crate) fn allow_deferral(&self) {
        self.is_deferrable.store(true, Ordering::Relaxed);
    }

    /// If the read was deferred, the connection in whose queue it must wait.
    pub(crate) fn deferred_by(&self) -> Option<Arc<Share>> {
        self.share.clone().filter(|_| self.is_deferred.load(Ordering::Relaxed))
    }

    fn charge(&self, part: Part, bytes: usize) -> Charge {
        self.budget.charge_for(self.share.as_ref(), part, bytes)
    }

    /// Excludes the part of the budget that is reserved for requests.
    pub fn for_watchers(self) -> ReadAllowance {
        ReadAllowance { part: Part::Watches, ..self }
    }

    /// The most that one reader may hold when the budget is otherwise unused.
    pub fn bytes_max(budget: &Budget) -> usize {
        budget.bytes_max.max(ALLOWANCE_BYTES_MIN) / HELD_TIMES
    }

    /// Charges bytes that are about to be held. Returns false if they do not fit.
    pub fn admits(&self, bytes: usize) -> bool {
        let bytes = bytes.saturating_mul(HELD_TIMES);
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let held = before.saturating_add(bytes);
        if held / ALLOWANCE_STEP_BYTES == before / ALLOWANCE_STEP_BYTES {
            return true;
        }
        if self.is_deferrable.swap(false, Ordering::Relaxed)
            && self.share.as_ref().is_some_and(|share| share.defers_large_reads())
        {
            self.is_deferred.store(true, Ordering::Relaxed);
            return false;
        }
        self.charge.get_or_init(|| self.charge(self.part, 0)).set(held);
        held <= ALLOWANCE_BYTES_MIN || !self.budget.is_full_for(self.part)
    }

    /// After a rejection: the free bytes that the budget needs before a retry of the read can get further. `None` if
    /// the budget is too small even for this reader alone.
    pub fn needed(&self) -> Option<usize> {
        let held = self.held.load(Ordering::Relaxed);
        (held < self.budget.bytes_max - self.budget.bytes_max / OTHERS_PART).then_some(held)
    }

    /// Returns the charge of what was read, which counts until it is dropped. `None` if the reader held little.
    pub fn into_charge(self) -> Option<Charge> {
        self.charge.into_inner()
    }

    /// Reserves the measured amount for a write that will read as much, until the charge is dropped.
    pub fn promise(&self) -> Charge {
        self.charge(Part::Promised, self.held.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests;
