//! What waits for the driver's thread: a queue that anyone fills and the driver drains whole, with a wait until the next tick.
//!
//! Bounded in items and in bytes, clients and peers each on an account of their own, so that neither keeps the other out: a proposal
//! that finds no room waits for a bounded time, a peer's connection waits, and so holds the peer back. The driver takes everything at once, into
//! `node`'s own bounds. What this member's threads report is never refused: each has one thing under way. Reads are a number and
//! not items, and take no lock.
//!
//! A wake-up is a system call, even if nobody sleeps. So the driver leaves a waker when it goes to sleep, and the first one who finds it wakes it.
//! That entries are applied wakes it only if something waits for that (`Awaited`).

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

use crate::backend::Troubles;
use crate::store::Timers;

/// Who fills the inbox from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Clients,
    Peers,
}

/// What one source may have waiting. Something larger than `bytes` waits only alone.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub items: usize,
    pub bytes: usize,
}

/// A quarter of the items and half of the bytes that `node`'s queue of proposals holds: what may come while the driver is in one turn.
const CLIENTS_MAX: Bounds = Bounds { items: 16_384, bytes: 64 << 20 };
/// As many bytes as a member keeps for one of its peers (`peer/queue`); the rest waits there.
const PEERS_MAX: Bounds = Bounds { items: 16_384, bytes: 64 << 20 };
/// How long a proposal waits for room. This is less than clients wait by default, so that they receive the reason.
const ROOM_PATIENCE: Duration = Duration::from_secs(3);
/// Time between two tries of a proposal that waits.
const ROOM_AGAIN: Duration = Duration::from_millis(1);

/// One thing for the driver.
pub enum Input {
    Event(Event),
    /// A membership change was applied; whoever asked for it is answered when raft hears of it.
    ChangeApplied {
        index: Index,
        outcome: ChangeOutcome,
    },
    /// The snapshot of this persist is the state from here on, in a database with these troubles.
    Installed {
        number: u64,
        troubles: Troubles,
    },
    /// The database is durable up to this index.
    Flushed {
        applied: Index,
    },
    /// The log cannot preallocate its next segments; `None` = it can again.
    LogFull(Option<LogShortage>),
    /// The log or the database failed: the process ends.
    Failed(String),
    /// Asks for what only the driver knows.
    Inspect(oneshot::Sender<Inspection>),
    /// Sweep until nothing that is compacted up to this revision is left; a caller that went away stops it.
    SweepTo {
        revision: i64,
        done: oneshot::Sender<()>,
    },
    /// The database was rewritten without what was compacted before.
    Defragmented(oneshot::Sender<()>),
    /// Raft's timers change.
    SetTimers {
        timers: Timers,
        done: oneshot::Sender<()>,
    },
    /// Keep this member out of raft, or let it in again; answers whether it was leaderless (`Node::is_leaderless`).
    Fence {
        fenced: bool,
        done: oneshot::Sender<bool>,
    },
    /// Replace this member's state by its leader's.
    Rebuild(oneshot::Sender<Rebuilt>),
    /// Shut down: hand leadership over if possible, flush, stop.
    Stop,
}

/// What the log lacks room for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogShortage {
    pub reason: String,
    /// The segments that were ready are used up: what is to be written waits.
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

/// What became of an event that was offered.
#[derive(Debug)]
pub enum Offered {
    Taken,
    /// There is no room now; it is given back.
    Full(Event),
    /// The driver has stopped.
    Closed,
}

/// What one source has waiting.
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

    /// Counts it, or says no.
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
    /// `Awaited::applied`, as the driver said it last.
    awaits_applied: bool,
    closed: bool,
}

impl State {
    /// Whether the driver must not sleep any longer. This looks at two items at most, because one batch is applied at a time.
    fn is_due(&self) -> bool {
        let is_due = |input: &Input| self.awaits_applied || !matches!(input, Input::Event(Event::Applied { .. }));
        self.items.iter().any(is_due)
    }
}

/// What the driver waits for, beside items.
#[derive(Debug, Clone, Copy)]
pub struct Awaited {
    /// The last token of a read that it has taken.
    pub read_after: u64,
    /// Whether it has to hear at once that entries are applied. If not, it takes that with whatever comes next, and before it.
    pub applied: bool,
}

/// Wakes a thread that is in no runtime.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// See the module. Shared by all threads.
pub struct Inbox {
    state: Mutex<State>,
    /// The highest token of a requested linearizable read.
    read_token: AtomicU64,
    /// Set while the driver sleeps or is about to, and nobody has woken it yet.
    driver: AtomicWaker,
    /// Held by the one proposal that found no room and tries again. The others wait behind it, in order.
    tries_again: tokio::sync::Mutex<()>,
}

impl Default for Inbox {
    fn default() -> Inbox {
        Inbox::bounded(CLIENTS_MAX, PEERS_MAX)
    }
}

/// What the driver got.
pub struct Drained {
    pub items: Vec<Input>,
    pub read_token: u64,
}

impl Inbox {
    pub(crate) fn bounded(clients: Bounds, peers: Bounds) -> Inbox {
        let (clients, peers) = (Account::new(clients), Account::new(peers));
        let state = State { items: Vec::new(), clients, peers, awaits_applied: true, closed: false };
        let (driver, tries_again) = (AtomicWaker::new(), tokio::sync::Mutex::default());
        Inbox { state: Mutex::new(state), read_token: AtomicU64::new(0), driver, tries_again }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic anywhere ends the process, so a poisoned lock is never seen by a healthy one.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes what this member itself reports or asks. Returns false when the driver has stopped.
    pub fn push(&self, input: Input) -> bool {
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        state.items.push(input);
        self.wake_after(state);
        true
    }

    /// Takes what came from outside and holds about so many bytes, if its source has room.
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

    /// Takes a proposal of a client. If there is no room, it waits for one of the driver's next turns. A hundred clients that write a megabyte each at
    /// once fill the inbox while the driver writes the first of them, and etcd refuses none of them either.
    pub async fn propose(&self, proposal: Proposal) -> Offered {
        let (bytes, patience_ms) = (proposal.bytes(), proposal.patience_ms);
        match self.offer(Source::Clients, Event::Propose(proposal), bytes) {
            // Boxed, because it happens seldom, and every call would have to hold it.
            Offered::Full(event) => Box::pin(self.propose_later(event, bytes, patience_ms)).await,
            offered => offered,
        }
    }

    async fn propose_later(&self, mut event: Event, bytes: usize, patience_ms: Option<u32>) -> Offered {
        let began = tokio::time::Instant::now();
        let Ok(_turn) = tokio::time::timeout_at(began + ROOM_PATIENCE, self.tries_again.lock()).await else {
            return Offered::Full(event);
        };
        loop {
            let waited = began.elapsed();
            if let Event::Propose(proposal) = &mut event {
                let waited_ms = u32::try_from(waited.as_millis()).unwrap_or(u32::MAX);
                proposal.patience_ms = patience_ms.map(|patience_ms| patience_ms.saturating_sub(waited_ms));
            }
            match self.offer(Source::Clients, event, bytes) {
                Offered::Full(back) if waited < ROOM_PATIENCE => event = back,
                offered => return offered,
            }
            tokio::time::sleep(ROOM_AGAIN).await;
        }
    }

    /// Wakes the driver for something that was added under this lock.
    fn wake_after(&self, state: MutexGuard<'_, State>) {
        let is_due = state.is_due();
        // Otherwise the driver would wake up only to wait for the lock.
        drop(state);
        if is_due {
            self.driver.wake();
        }
    }

    /// Asks for a linearizable read point for `token` and all below.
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
        // Invariant: whoever adds an item later finds the waker, because it is left under the lock.
        self.driver.register(context.waker());
        // Reads take no lock, so they are checked again: whoever asked before did not find the waker, and whoever asks later does.
        if has_reads() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// For a thread in no runtime: takes everything, waiting until `deadline` for something to come. `seen_read` is the last token that was taken.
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

    /// Nothing is taken any more. What still stands here is dropped, so that nobody waits for its outcome.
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
    fn what_is_larger_than_the_bound_waits_alone() {
        let inbox = Inbox::bounded(FEW, FEW);
        assert!(offer(&inbox, Source::Peers, 1_000) && !offer(&inbox, Source::Peers, 1));
        assert_eq!(drain(&inbox), 1);
        assert!(offer(&inbox, Source::Peers, 1) && !offer(&inbox, Source::Peers, 1_000));
    }

    #[test]
    fn a_driver_that_sleeps_hears_of_each_item_and_of_each_read() {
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
    fn no_wake_up_is_lost_among_many_who_wait_for_what_they_asked() {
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
    async fn proposals_that_find_no_room_wait_for_the_next_turns_of_the_driver_in_order() {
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
    fn applied_entries_wake_only_a_driver_that_awaits_them_and_keep_their_place() {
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
    fn a_closed_inbox_takes_nothing_and_keeps_nobody_waiting() {
        let inbox = Inbox::default();
        let (done, mut asked) = oneshot::channel();
        assert!(inbox.push(Input::Fence { fenced: true, done }));
        inbox.close();
        assert!(matches!(asked.try_recv(), Err(oneshot::error::TryRecvError::Closed)));
        assert!(!inbox.push(Input::Stop));
        assert!(matches!(inbox.offer(Source::Clients, Event::Tick, 1), Offered::Closed));
    }
}
