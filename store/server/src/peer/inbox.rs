//! The driver's input queue. Any thread adds to it; the driver drains it completely, or waits until the next tick.
//!
//! The queue is bounded in items and bytes, separately for clients and peers, so that neither starves the other. When
//! it is full, a proposal waits for a bounded time, and a peer connection blocks, which applies backpressure to the
//! peer. The driver moves everything into `node`, which has its own bounds. Reports from this member's threads are
//! never rejected: each thread has one operation in flight. Reads are a counter rather than items, and take no lock.
//!
//! A wake-up is a system call even if no thread is asleep. So the driver registers a waker before it sleeps, and only
//! the first producer to find the waker uses it. A report of applied entries wakes the driver only if something waits
//! for it (`Awaited`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use futures::task::AtomicWaker;
use quorate_core::apply::ChangeOutcome;
use quorate_core::integrity::Report;
use quorate_core::log::{Index, MemberId, Term};
use quorate_core::membership::Membership;
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Progress;
use tokio::sync::oneshot;

use crate::config::Timers;
use crate::storage::rocksdb::BackgroundErrors;

/// An external producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Clients,
    Peers,
}

/// How much one source may have queued. An item larger than `bytes` is accepted only if the source has nothing else
/// queued.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub items: usize,
    pub bytes: usize,
}

/// How much may arrive during one driver iteration: a quarter of the items and half of the bytes of `node`'s proposal
/// queue.
const CLIENTS_MAX: Bounds = Bounds { items: 16_384, bytes: 64 << 20 };
/// As many bytes as a member queues for one peer (`peer/queue`); the rest waits in that queue.
const PEERS_MAX: Bounds = Bounds { items: 16_384, bytes: 64 << 20 };
/// How long a proposal waits for space. This is shorter than the default client timeout, so that clients receive the
/// error.
const SPACE_TIMEOUT: Duration = Duration::from_secs(3);
/// Retry interval of a waiting proposal.
const SPACE_RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// An input for the driver.
pub enum Input {
    Event(Event),
    /// A membership change was applied. Its proposer gets the response once raft has seen the change.
    ChangeApplied {
        index: Index,
        outcome: ChangeOutcome,
    },
    /// The snapshot of this persist operation is now the state. `troubles` are the background errors of the new
    /// database.
    Installed {
        number: u64,
        troubles: BackgroundErrors,
    },
    /// The database is durable up to this index.
    Flushed {
        applied: Index,
    },
    /// The WAL cannot preallocate its next segments; `None` means that it can again.
    LogFull(Option<LogShortage>),
    /// This database is corrupt. Ignored if it has been replaced.
    Corrupt {
        database: std::path::PathBuf,
        reason: String,
    },
    /// The WAL or the database failed, so the process exits.
    Failed(String),
    /// A peer with this cluster's id has connected, but is not in the configuration.
    UnknownPeer(quorate_core::log::MemberId),
    /// Queries the driver's state.
    Inspect(oneshot::Sender<Inspection>),
    /// Sweeps until all history compacted up to this revision is deleted. The sweep stops if the caller goes away.
    SweepTo {
        revision: i64,
        done: oneshot::Sender<()>,
    },
    /// The database was rewritten without previously compacted history.
    Defragmented(oneshot::Sender<()>),
    /// Deletes all current files of the WAL. The sender is dropped if there is no space for a new segment.
    PurgeLog(oneshot::Sender<()>),
    /// Changes the raft timers.
    SetTimers {
        timers: Timers,
        done: oneshot::Sender<()>,
    },
    /// Fences this member off from raft, or lifts the fence. Responds with whether it was leaderless
    /// (`Node::is_leaderless`).
    Fence {
        fenced: bool,
        done: oneshot::Sender<bool>,
    },
    /// Replaces this member's state with the leader's.
    Rebuild(oneshot::Sender<Rebuilt>),
    /// Shuts down: transfers leadership if possible, flushes, and stops.
    Stop,
}

/// Describes the WAL's lack of disk space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogShortage {
    pub reason: String,
    /// The preallocated segments are used up, so writes are blocked.
    pub is_held: bool,
}

/// The driver's view at one instant.
#[derive(Debug, Clone)]
pub struct Inspection {
    pub membership: Membership,
    pub progress: Vec<Progress>,
    /// `Node::hears`.
    pub hears: BTreeSet<MemberId>,
    pub last_index: Index,
    pub last_term: Term,
    /// `Node::is_leaderless`.
    pub leaderless: bool,
    pub integrity: Report,
}

/// The state that replaced this member's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rebuilt {
    pub index: Index,
    pub revision: i64,
}

/// The result of offering an event.
#[derive(Debug)]
pub enum Offered {
    Taken,
    /// The inbox is full; the event is returned.
    Full(Event),
    /// The driver has stopped.
    Closed,
}

/// The queued items and bytes of one source.
#[derive(Debug, Clone, Copy)]
struct Account {
    max: Bounds,
    items: usize,
    bytes: usize,
}

impl Account {
    fn new(max: Bounds) -> Account {
        Account { max, items: 0, bytes: 0 }
    }

    /// Counts an item if it fits, and returns whether it did.
    fn admit(&mut self, bytes: usize) -> bool {
        let fits = self.items < self.max.items && self.bytes.saturating_add(bytes) <= self.max.bytes;
        let admitted = fits || self.items == 0;
        if admitted {
            self.items += 1;
            self.bytes += bytes;
        }
        admitted
    }
}

struct State {
    items: Vec<Input>,
    clients: Account,
    peers: Account,
    /// The driver's most recent `Awaited::applied`.
    awaits_applied: bool,
    closed: bool,
}

impl State {
    /// Whether the driver must wake up. This inspects at most two items, because one batch is applied at a time.
    fn is_due(&self) -> bool {
        let is_due = |input: &Input| self.awaits_applied || !matches!(input, Input::Event(Event::Applied { .. }));
        self.items.iter().any(is_due)
    }
}

/// What the driver waits for in addition to items.
#[derive(Debug, Clone, Copy)]
pub struct Awaited {
    /// The last read token that the driver has taken.
    pub read_after: u64,
    /// Whether the driver must learn of applied entries immediately. If not, it receives the report together with, and
    /// ahead of, the next input.
    pub applied: bool,
}

/// Wakes a thread that runs outside an async runtime.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The driver's input queue, shared by all threads.
pub struct Inbox {
    state: Mutex<State>,
    /// The highest token of a requested linearizable read.
    read_token: AtomicU64,
    /// Set while the driver is asleep or about to sleep, and has not been woken yet.
    driver: AtomicWaker,
    /// Held by the one proposal that is retrying because the inbox was full. The others wait behind it in FIFO order.
    retry_lock: tokio::sync::Mutex<()>,
}

impl Default for Inbox {
    fn default() -> Inbox {
        Inbox::bounded(CLIENTS_MAX, PEERS_MAX)
    }
}

/// The contents of a drained inbox.
pub struct Drained {
    pub items: Vec<Input>,
    pub read_token: u64,
}

impl Inbox {
    pub(crate) fn bounded(clients: Bounds, peers: Bounds) -> Inbox {
        let (clients, peers) = (Account::new(clients), Account::new(peers));
        let state = State { items: Vec::new(), clients, peers, awaits_applied: true, closed: false };
        let (driver, retry_lock) = (AtomicWaker::new(), tokio::sync::Mutex::default());
        Inbox { state: Mutex::new(state), read_token: AtomicU64::new(0), driver, retry_lock }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Any panic exits the process, so a healthy process never sees a poisoned lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a report or request from this member itself. Returns false if the driver has stopped.
    pub fn push(&self, input: Input) -> bool {
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        state.items.push(input);
        self.wake_after(state);
        true
    }

    /// Adds an external event of about `bytes` bytes, if its source is within its bounds.
    pub fn offer(&self, source: Source, event: Event, bytes: usize) -> Offered {
        let mut state = self.lock();
        if state.closed {
            return Offered::Closed;
        }
        let account = match source {
            Source::Clients => &mut state.clients,
            Source::Peers => &mut state.peers,
        };
        if !account.admit(bytes) {
            return Offered::Full(event);
        }
        state.items.push(Input::Event(event));
        self.wake_after(state);
        Offered::Taken
    }

    /// Adds a client proposal. If the inbox is full, waits for the driver to drain it. A hundred clients that
    /// concurrently write a megabyte each fill the inbox while the driver writes the first proposal, and etcd rejects
    /// none of them either.
    pub async fn propose(&self, proposal: Proposal) -> Offered {
        let (bytes, patience_ms) = (proposal.bytes(), proposal.patience_ms);
        match self.offer(Source::Clients, Event::Propose(proposal), bytes) {
            // Boxed because this is rare, and the future of every call would otherwise include it.
            Offered::Full(event) => Box::pin(self.propose_later(event, bytes, patience_ms)).await,
            offered => offered,
        }
    }

    async fn propose_later(&self, mut event: Event, bytes: usize, patience_ms: Option<u32>) -> Offered {
        let started = tokio::time::Instant::now();
        let Ok(_turn) = tokio::time::timeout_at(started + SPACE_TIMEOUT, self.retry_lock.lock()).await else {
            return Offered::Full(event);
        };
        loop {
            let waited = started.elapsed();
            if let Event::Propose(proposal) = &mut event {
                let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
                proposal.patience_ms = patience_ms.map(|patience_ms| patience_ms.saturating_sub(waited_ms));
            }
            match self.offer(Source::Clients, event, bytes) {
                Offered::Full(back) if waited < SPACE_TIMEOUT => event = back,
                offered => return offered,
            }
            tokio::time::sleep(SPACE_RETRY_INTERVAL).await;
        }
    }

    /// Wakes the driver, if necessary, for an item that was added under this lock.
    fn wake_after(&self, state: MutexGuard<'_, State>) {
        let is_due = state.is_due();
        // Otherwise the driver would wake up only to wait for the lock.
        drop(state);
        if is_due {
            self.driver.wake();
        }
    }

    /// Requests a linearizable read index for `token` and all lower tokens.
    pub fn request_read(&self, token: u64) {
        self.read_token.fetch_max(token, Ordering::SeqCst);
        self.driver.wake();
    }

    /// Ready when there is something to `take`. Only the driver waits here.
    pub fn poll_filled(&self, context: &mut Context<'_>, awaited: Awaited) -> Poll<()> {
        let has_reads = || self.read_token.load(Ordering::SeqCst) != awaited.read_after;
        let mut state = self.lock();
        state.awaits_applied = awaited.applied;
        if state.is_due() || has_reads() {
            return Poll::Ready(());
        }
        // Invariant: a later producer finds the waker, because it is registered under the lock.
        self.driver.register(context.waker());
        // Reads take no lock, so check again: an earlier read missed the waker, and a later one finds it.
        if has_reads() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Takes everything, blocking until `deadline` for input. For threads outside an async runtime. `seen_read` is the
    /// last read token taken.
    pub fn drain(&self, deadline: Instant, seen_read: u64) -> Drained {
        let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
        let awaited = Awaited { read_after: seen_read, applied: true };
        while self.poll_filled(&mut Context::from_waker(&waker), awaited).is_pending()
            && let Some(left) = deadline.checked_duration_since(Instant::now())
        {
            std::thread::park_timeout(left);
        }
        self.take()
    }

    /// Takes everything.
    pub fn take(&self) -> Drained {
        let mut state = self.lock();
        let items = std::mem::take(&mut state.items);
        (state.clients, state.peers) = (Account::new(state.clients.max), Account::new(state.peers.max));
        Drained { items, read_token: self.read_token.load(Ordering::SeqCst) }
    }

    /// Whether the driver has stopped.
    pub fn is_closed(&self) -> bool {
        self.lock().closed
    }

    /// Rejects further input and drops the queued items, so that no caller keeps waiting for their outcome.
    pub fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        let items = std::mem::take(&mut state.items);
        drop(state);
        drop(items);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use quorate_core::node::Payload;

    use super::*;

    const FEW: Bounds = Bounds { items: 3, bytes: 100 };

    fn offer(inbox: &Inbox, source: Source, bytes: usize) -> bool {
        match inbox.offer(source, Event::Tick, bytes) {
            Offered::Taken => true,
            Offered::Full(event) => {
                assert!(matches!(event, Event::Tick), "it is given back");
                false
            }
            Offered::Closed => panic!("the inbox is open"),
        }
    }

    fn drain(inbox: &Inbox) -> usize {
        inbox.drain(Instant::now(), 0).items.len()
    }

    #[test]
    fn each_source_has_its_own_bounds_in_items_and_in_bytes_until_the_driver_takes_all() {
        for source in [Source::Clients, Source::Peers] {
            let inbox = Inbox::bounded(FEW, FEW);
            let other = if source == Source::Clients { Source::Peers } else { Source::Clients };
            assert!(offer(&inbox, source, 60) && offer(&inbox, source, 40), "100 bytes fit");
            assert!(!offer(&inbox, source, 1), "not one byte more");
            assert!(offer(&inbox, source, 0) && !offer(&inbox, source, 0), "nor a fourth item");
            assert!(offer(&inbox, other, 100), "the other is not kept out");
            assert!(inbox.push(Input::Stop), "and what this member reports is always taken");
            assert_eq!(drain(&inbox), 5);
            assert!(offer(&inbox, source, 100) && offer(&inbox, other, 100), "there is room again");
        }
    }

    #[test]
    fn an_item_larger_than_the_bound_is_queued_alone() {
        let inbox = Inbox::bounded(FEW, FEW);
        assert!(offer(&inbox, Source::Peers, 1_000) && !offer(&inbox, Source::Peers, 1));
        assert_eq!(drain(&inbox), 1);
        assert!(offer(&inbox, Source::Peers, 1) && !offer(&inbox, Source::Peers, 1_000));
    }

    #[test]
    fn a_sleeping_driver_receives_every_item_and_read() {
        const EACH: u64 = 2_000;
        let inbox = Inbox::default();
        let deadline = Instant::now() + Duration::from_secs(60);
        std::thread::scope(|scope| {
            for asker in 0..2 {
                let inbox = &inbox;
                scope.spawn(move || {
                    for number in 1..=EACH {
                        inbox.request_read(2 * number + asker);
                        assert!(inbox.push(Input::Event(Event::Tick)));
                    }
                });
            }
            let (mut items, mut read) = (0, 0);
            while items < 2 * EACH || read < 2 * EACH + 1 {
                let drained = inbox.drain(deadline, read);
                assert!(Instant::now() < deadline, "{items} items and read {read}: it was not woken");
                assert!(drained.read_token >= read);
                items += drained.items.len() as u64;
                read = drained.read_token;
            }
        });
    }

    #[test]
    fn no_wake_up_is_lost_with_many_waiting_producers() {
        const ASKERS: u64 = 4;
        const EACH: u64 = 4_000;
        let inbox = Inbox::default();
        let deadline = Instant::now() + Duration::from_secs(60);
        // For each asker, the last number that the driver has received.
        let taken: [AtomicU64; ASKERS as usize] = Default::default();
        std::thread::scope(|scope| {
            for (asker, taken) in (0..).zip(&taken) {
                let inbox = &inbox;
                scope.spawn(move || {
                    for number in 1..=EACH {
                        assert!(inbox.push(Input::Flushed { applied: number * ASKERS + asker }));
                        while taken.load(Ordering::SeqCst) < number && Instant::now() < deadline {
                            std::thread::yield_now();
                        }
                    }
                });
            }
            let mut left = ASKERS * EACH;
            while left > 0 {
                let drained = inbox.drain(deadline, 0);
                assert!(!drained.items.is_empty(), "{left} were still to come: it was not woken");
                for item in drained.items {
                    let Input::Flushed { applied } = item else { panic!("something else came") };
                    taken[(applied % ASKERS) as usize].store(applied / ASKERS, Ordering::SeqCst);
                    left -= 1;
                }
            }
        });
    }

    #[tokio::test]
    async fn proposals_wait_in_order_while_the_inbox_is_full() {
        let inbox = Inbox::bounded(FEW, FEW);
        let propose = |bytes: usize| {
            let payload = Payload::Command(vec![0; bytes].into());
            inbox.propose(Proposal { id: Default::default(), payload, patience_ms: Some(60_000) })
        };
        assert!(matches!(propose(90).await, Offered::Taken));
        let mut second = pin!(propose(91));
        let mut third = pin!(propose(92));
        for _ in 0..2 {
            assert!(futures::poll!(&mut second).is_pending() && futures::poll!(&mut third).is_pending());
        }
        assert_eq!(drain(&inbox), 1);
        assert!(matches!(second.await, Offered::Taken));
        assert!(futures::poll!(&mut third).is_pending());
        assert_eq!(drain(&inbox), 1);
        assert!(matches!(third.await, Offered::Taken));
        let Some(Input::Event(Event::Propose(last))) = inbox.drain(Instant::now(), 0).items.pop() else {
            panic!("it is not there");
        };
        assert!((50_000..=60_000).contains(&last.patience_ms.unwrap()) && last.bytes() == 92, "{last:?}");
    }

    #[test]
    fn applied_entries_wake_only_a_driver_that_awaits_them_and_keep_their_order() {
        #[derive(Default)]
        struct Count(AtomicU64);
        impl Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::SeqCst);
            }
        }
        let (inbox, count) = (Inbox::default(), Arc::new(Count::default()));
        let waker = Waker::from(count.clone());
        let is_filled = |applied| {
            inbox.poll_filled(&mut Context::from_waker(&waker), Awaited { read_after: 0, applied }).is_ready()
        };
        let woken_by = |event| {
            assert!(inbox.push(Input::Event(event)));
            count.0.swap(0, Ordering::SeqCst)
        };
        assert!(!is_filled(true));
        assert_eq!(woken_by(Event::Applied { index: 1 }), 1);
        assert_eq!(inbox.take().items.len(), 1);

        assert!(!is_filled(false));
        assert_eq!(woken_by(Event::Applied { index: 2 }), 0);
        assert!(is_filled(true), "more was committed in the turn during which it came");
        assert!(!is_filled(false));
        assert_eq!(woken_by(Event::Tick), 1);
        let items = inbox.take().items;
        assert!(matches!(items[..], [Input::Event(Event::Applied { index: 2 }), Input::Event(Event::Tick)]));
    }

    #[test]
    fn a_closed_inbox_rejects_input_and_releases_waiters() {
        let inbox = Inbox::default();
        let (done, mut asked) = oneshot::channel();
        assert!(inbox.push(Input::Fence { fenced: true, done }));
        inbox.close();
        assert!(matches!(asked.try_recv(), Err(oneshot::error::TryRecvError::Closed)));
        assert!(!inbox.push(Input::Stop));
        assert!(matches!(inbox.offer(Source::Clients, Event::Tick, 1), Offered::Closed));
    }
}
