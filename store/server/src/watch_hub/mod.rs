//! The watches of this member: the ring of recent events, the index of watched keys, and a task for each client stream
//! (`docs/design/services.md`, "Watch"). What decides, from publishing to the order of messages, is `quorate_core::watch`.
//!
//! The storage thread publishes. If that is quick, it also finds the streams that want an event and wakes them; else a dispatcher task does. Each
//! stream's task takes what it wants out of the ring, as fast as its client reads. A stream that falls out of the ring reads the log.
//!
//! Invariant: a revision is published before anybody who waits for it is answered, so a watcher made after an answer
//! starts above it.

mod copies;
mod dispatch;
mod guard;
mod history;
mod lull;
mod notices;
mod outbox;
mod seldom;
mod shares;
mod source;
mod task;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::mvcc;
use quorate_core::watch::{Feed, IntervalIndex, Limits, Published, Recent, encode};
use slab::Slab;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::memory::{Budget, Charge, Part};
use crate::metrics::SendLoop;
use crate::places::{Apart, Places};

pub use outbox::Responses;
pub use shares::Held;
pub use source::Source;

use copies::Copies;
use dispatch::{Index, Wake};
use history::History;
use shares::Shares;

/// Reads of the log by streams that catch up at one time: they share the disk with everybody else, and each takes milliseconds.
const CATCH_UPS_MAX: usize = 2;
/// The default of `Settings::previous_at_once`. So many take about a millisecond, in which the thread serves nobody else. More are looked up on a
/// thread for blocking work, such as those of the keys of an expired lease.
const PREVIOUS_AT_ONCE: usize = 64;
/// Streams that look up more at one time.
const LOOK_UPS_MAX: usize = 2;
/// Up to so many events times watchers, whoever publishes also dispatches. Writers wait for as many steps only if every watcher wants every event.
/// Mostly few do, and the dispatcher's thread need not be woken.
const DISPATCHED_AT_ONCE_MAX: usize = 4_096;
/// The ring's part of the memory budget, at most.
const RING_PART: usize = 4;
/// The default of `Settings::recent_bytes_max`, and its part of the memory budget, at most. A large Kubernetes cluster writes 30 000 objects of 1 KB
/// again and again. They take 38 MB. The rest is for what is written once, such as events, and would otherwise drive them out.
const RECENT_BYTES_MAX: usize = 64 << 20;
const RECENT_PART: usize = 4;

/// What a member's watches are set to.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Between two progress messages of a quiet watcher that asked for them; up to a tenth is added at random.
    pub progress_interval: Duration,
    /// From this size on a message is split for watchers that asked for fragments.
    pub fragment_bytes: usize,
    /// A stream that needs more previous values than this at once does not look them up on the thread of its connection.
    pub previous_at_once: usize,
    pub ring: Limits,
    /// Memory for the newest versions of keys, in which changes find their previous values.
    pub recent_bytes_max: usize,
}

impl Settings {
    /// The shortest progress interval, as in etcd.
    pub const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
    /// etcd's default progress interval.
    pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
    /// What a message may have beyond the largest request.
    pub const FRAGMENT_SLACK_BYTES: usize = 512 << 10;

    /// etcd's settings for a server that takes requests of `request_bytes_max`; an interval of zero is the default one. With little
    /// memory the ring is smaller, and streams that fall out of it read the log.
    pub fn new(progress_interval: Duration, request_bytes_max: usize, memory_bytes_max: usize) -> Settings {
        let progress_interval =
            if progress_interval.is_zero() { Settings::PROGRESS_INTERVAL } else { progress_interval };
        Settings {
            progress_interval: progress_interval.max(Settings::PROGRESS_INTERVAL_MIN),
            fragment_bytes: request_bytes_max + Settings::FRAGMENT_SLACK_BYTES,
            previous_at_once: PREVIOUS_AT_ONCE,
            ring: Limits { bytes: Limits::DEFAULT.bytes.min(memory_bytes_max / RING_PART), ..Limits::DEFAULT },
            recent_bytes_max: RECENT_BYTES_MAX.min(memory_bytes_max / RECENT_PART),
        }
    }
}

/// What the metrics show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    pub streams: usize,
    pub watchers: usize,
    /// Watchers that do not follow the ring, or whose client has to read before they get more.
    pub slow_watchers: usize,
    /// Events queued for clients.
    pub pending_events: usize,
    /// Events sent since the start.
    pub events_total: u64,
}

/// See the module. Clones share it.
#[derive(Clone)]
pub struct WatchHub(Arc<Hub>);

struct Hub {
    settings: Settings,
    /// Streams lock it all the time, and only read the fields beside it.
    feed: Apart<Mutex<Feed>>,
    /// Where events find their previous values. Empty while nobody wants those. It has a lock of its own, because streams wait for that of `feed`.
    recent: Mutex<Recent>,
    recent_charge: Charge,
    copies: Copies,
    history: History,
    index: Mutex<Index>,
    /// The newest revision whose events are in the ring (or were, or nobody watched).
    published: AtomicI64,
    compacted: AtomicI64,
    /// Streams were woken for all events up to here, or there were none. Changed under the lock of `index`, or by the first stream under that of `feed`.
    dispatched: AtomicI64,
    work: Notify,
    catch_ups: Arc<Semaphore>,
    look_ups: Arc<Semaphore>,
    stopped: CancellationToken,
    /// Ends the streams that are open now.
    streams: Mutex<CancellationToken>,
    counters: Arc<Counters>,
    shares: Arc<Shares>,
    send_loop: SendLoop,
    budget: Arc<Budget>,
}

#[derive(Default)]
struct Counters {
    watchers: AtomicI64,
    slow_watchers: AtomicI64,
    /// Watchers that want previous values.
    with_previous: AtomicI64,
    events: Places<Events>,
}

/// Events for clients, counted in one place.
#[derive(Default)]
struct Events {
    queued: AtomicU64,
    sent: AtomicU64,
    dropped: AtomicU64,
}

impl WatchHub {
    /// A hub over a store that stands at `revision`, with its dispatcher. Call it inside a tokio runtime.
    pub fn start(
        revision: i64,
        compact_revision: i64,
        settings: Settings,
        budget: Arc<Budget>,
        send_loop: SendLoop,
    ) -> WatchHub {
        let stopped = CancellationToken::new();
        let hub = Hub {
            settings,
            feed: Apart(Mutex::new(Feed::new(revision, settings.ring))),
            recent: Mutex::new(Recent::new(settings.recent_bytes_max)),
            recent_charge: budget.charge(Part::Versions, 0),
            copies: Copies::default(),
            history: History::new(Arc::clone(&budget)),
            index: Mutex::new(Index { ranges: IntervalIndex::default(), streams: Slab::new() }),
            published: AtomicI64::new(revision),
            compacted: AtomicI64::new(compact_revision),
            dispatched: AtomicI64::new(revision),
            work: Notify::new(),
            catch_ups: Arc::new(Semaphore::new(CATCH_UPS_MAX)),
            look_ups: Arc::new(Semaphore::new(LOOK_UPS_MAX)),
            streams: Mutex::new(stopped.child_token()),
            stopped,
            counters: Arc::default(),
            shares: Arc::new(Shares::new(&budget)),
            send_loop,
            budget,
        };
        let hub = Arc::new(hub);
        tokio::spawn(dispatch::run(Arc::clone(&hub)));
        let tended = Arc::clone(&hub);
        tokio::spawn(async move { tended.stopped.run_until_cancelled(tended.history.tend()).await });
        WatchHub(hub)
    }

    /// The storage thread's: the store is at `revision` now, through these events, in order, and those of the revisions that are `left_out`. Quick, and
    /// never waits for a client.
    pub fn publish(&self, revision: i64, compact_revision: i64, events: Vec<mvcc::Event>, left_out: &[mvcc::LeftOut]) {
        let hub = &self.0;
        hub.compacted.fetch_max(compact_revision, Ordering::AcqRel);
        if events.is_empty() && left_out.is_empty() {
            assert!(revision <= hub.published.load(Ordering::Acquire), "revision {revision} has events");
            return;
        }
        // Encoding happens outside of the lock, and not at all when nobody watches.
        let watched = hub.feed().streams() > 0;
        let watchers = gauge(&hub.counters.watchers);
        let is_quick = left_out.is_empty() && events.len().saturating_mul(watchers.max(1)) <= DISPATCHED_AT_ONCE_MAX;
        let encoded = watched.then(|| encode(events));
        if let Some(encoded) = &encoded {
            hub.follow(encoded);
        }
        let mut feed = hub.feed();
        feed.publish(revision, encoded, left_out);
        let before = hub.published.swap(revision, Ordering::AcqRel);
        if feed.streams() == 0 {
            return;
        }
        drop(feed);
        // If the dispatcher is behind, there would be more to do than these events.
        if is_quick
            && hub.dispatched.load(Ordering::Acquire) >= before
            && let Ok(index) = hub.index.try_lock()
        {
            hub.dispatch(index);
        }
        if hub.dispatched.load(Ordering::Acquire) < revision {
            hub.work.notify_one();
        }
    }

    /// The storage thread's: a snapshot at `revision` is about to replace the store. If the former data were wrong, they may have had more revisions.
    /// Then streams end, because they have told of changes that never happened, and none may look for those in the new rows.
    pub fn prepare_reset(&self, revision: i64, compact_revision: i64) {
        let hub = &self.0;
        if revision < hub.published.load(Ordering::Acquire) {
            hub.compacted.store(compact_revision, Ordering::Release);
            // The token stays in its place, so that streams end, too, that open before `reset`.
            lock(&hub.streams).cancel();
        }
    }

    /// The storage thread's: the store was replaced by a snapshot at `revision`. Streams read what they missed from its log, unless it went back.
    pub fn reset(&self, revision: i64, compact_revision: i64) {
        let hub = &self.0;
        // It may be lower than before: wrong data may have been compacted at a revision that is yet to come.
        hub.compacted.store(compact_revision, Ordering::Release);
        hub.forget_recent();
        let goes_back = revision < hub.published.load(Ordering::Acquire);
        let index = goes_back.then(|| lock(&hub.index));
        let mut feed = hub.feed();
        let before = feed.reset(revision);
        hub.published.store(revision, Ordering::Release);
        if goes_back {
            hub.dispatched.store(revision, Ordering::Release);
            // A stream that opens takes its token first, so it ends, too, unless it begins at this revision.
            std::mem::replace(&mut *lock(&hub.streams), hub.stopped.child_token()).cancel();
        }
        drop(feed);
        drop(index);
        drop(before);
        hub.copies.forget();
        hub.work.notify_one();
    }

    /// Ends every stream and refuses new ones, as when the server stops.
    pub fn stop(&self) {
        self.0.stopped.cancel();
    }

    pub fn counts(&self) -> Counts {
        let Counters { watchers, slow_watchers, events, .. } = &*self.0.counters;
        let sum = |of: fn(&Events) -> &AtomicU64| events.all().map(|one| of(one).load(Ordering::Relaxed)).sum::<u64>();
        let (sent, dropped) = (sum(|events| &events.sent), sum(|events| &events.dropped));
        let pending = sum(|events| &events.queued).saturating_sub(sent + dropped);
        Counts {
            streams: self.0.feed().streams(),
            watchers: gauge(watchers),
            slow_watchers: gauge(slow_watchers),
            pending_events: usize::try_from(pending).unwrap_or(usize::MAX),
            events_total: sent,
        }
    }
}

impl Hub {
    fn feed(&self) -> MutexGuard<'_, Feed> {
        lock(&self.feed.0)
    }

    fn wants_previous(&self) -> bool {
        self.counters.with_previous.load(Ordering::Relaxed) > 0
    }

    /// Gives events their previous values before they are published, as far as those are in memory.
    fn follow(&self, published: &Published) {
        let mut recent = lock(&self.recent);
        // Asked under the lock: whoever leaves as the last one takes the lock afterwards, and finds everything that is to be forgotten.
        if self.wants_previous() {
            recent.follow(published);
            self.recent_charge.set(recent.bytes());
        }
    }

    fn forget_recent(&self) {
        let mut recent = lock(&self.recent);
        let forgotten = std::mem::replace(&mut *recent, Recent::new(self.settings.recent_bytes_max));
        self.recent_charge.set(0);
        drop(recent);
        // Freeing tens of thousands of versions takes milliseconds, in which nobody should wait for the lock.
        drop(forgotten);
    }

    /// Opens a stream, not yet woken for anything: its place in the index, and how it is woken.
    fn open(&self) -> (usize, Arc<Wake>) {
        let mut feed = self.feed();
        if let Some(head) = feed.open() {
            // Before the next stream can open, which would miss the events that are passed over here.
            self.dispatched.fetch_max(head, Ordering::AcqRel);
        }
        // Waking thousands of streams holds the index for long, and whoever publishes would wait for the feed meanwhile.
        drop(feed);
        let wake = Arc::new(Wake::here());
        (lock(&self.index).streams.insert(Arc::clone(&wake)), wake)
    }

    fn close(&self, stream: usize) {
        // This is freed without the lock.
        let events = self.feed().close();
        drop(events);
        lock(&self.index).streams.remove(stream);
    }
}

fn gauge(count: &AtomicI64) -> usize {
    usize::try_from(count.load(Ordering::Relaxed)).unwrap_or(0)
}

/// A panic ends the process; until then what the lock holds is as good as it was.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
