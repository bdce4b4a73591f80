//! The watch hub: the ring buffer of recent events, the index of watched keys, and a task for each client stream
//! (`docs/design/services.md`, "Watch"). The logic, from publishing to message order, is in `quorate_core::watch`.
//!
//! The storage thread publishes events. If it is cheap, the same thread also finds and wakes the interested streams;
//! otherwise a dispatcher task does. Each stream's task takes its events from the ring as fast as its client reads. A
//! stream that falls behind the ring reads the change log.
//!
//! Invariant: a revision is published before any request that waits for it gets its response, so a watcher created
//! after that response starts above the revision.

mod copies;
mod debounce;
mod dispatch;
mod guard;
mod history;
mod notices;
mod outbox;
mod poll_on_wake;
mod shares;
mod source;
mod task;
#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::mvcc;
use quorate_core::watch::{Feed, IntervalIndex, Limits, Published, Recent, encode};
use slab::Slab;
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::sys::memory::{Budget, Charge, Part};
use crate::sys::per_thread::{CachePadded, PerThread};
use crate::telemetry::metrics::SendLoop;

pub use outbox::Responses;
pub use shares::Held;
pub use source::Source;

use copies::Copies;
use dispatch::{Index, Wake};
use history::History;
use shares::Shares;

/// Maximum number of concurrent log reads by streams that are catching up. They share the disk with everything else,
/// and each takes milliseconds.
const CATCH_UPS_MAX: usize = 2;
/// The default of `Settings::previous_at_once`. This many lookups block the thread for about a millisecond. Larger
/// batches, such as the keys of an expired lease, are looked up on a blocking thread.
const PREVIOUS_AT_ONCE: usize = 64;
/// Maximum number of streams that concurrently look up such larger batches.
const LOOK_UPS_MAX: usize = 2;
/// The publisher dispatches inline while events times watchers is at most this. Writes wait for that many steps only if
/// every watcher matches every event. Usually few do, and waking the dispatcher's thread is avoided.
const INLINE_DISPATCH_MAX: usize = 4_096;
/// The ring takes at most the memory budget divided by this.
const RING_PART: usize = 4;
/// The default of `Settings::recent_bytes_max`, which is also limited to the memory budget divided by `RECENT_PART`. A
/// large Kubernetes cluster repeatedly rewrites 30 000 objects of 1 KB, which take 38 MB. The rest is for objects that
/// are written once, such as events, which would otherwise evict them.
const RECENT_BYTES_MAX: usize = 64 << 20;
const RECENT_PART: usize = 4;

/// The watch settings of a member.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Interval between progress notifications to an idle watcher that requested them. Up to a tenth is added as
    /// jitter.
    pub progress_interval: Duration,
    /// From this size on a message is split for watchers that asked for fragments.
    pub fragment_bytes: usize,
    /// A stream that needs more previous values than this in one batch looks them up on a blocking thread.
    pub previous_at_once: usize,
    pub ring: Limits,
    /// Memory for caching the newest versions of keys, which provide the previous values for events.
    pub recent_bytes_max: usize,
}

impl Settings {
    /// The shortest progress interval, as in etcd.
    pub const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
    /// etcd's default progress interval.
    pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(600);
    /// How much larger than the largest request a message may be.
    pub const FRAGMENT_SLACK_BYTES: usize = 512 << 10;

    /// etcd's settings for a server that accepts requests of up to `request_bytes_max`. An interval of zero selects the
    /// default. With little memory the ring is smaller, and streams that fall behind it read the log.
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

/// The values of the watch metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    pub streams: usize,
    pub watchers: usize,
    /// Watchers that are behind the ring, or whose client must read before they get more events.
    pub slow_watchers: usize,
    /// Events queued for clients.
    pub pending_events: usize,
    /// Events sent since the start.
    pub events_total: u64,
}

/// A handle to the member's watches. Clones share the same state.
#[derive(Clone)]
pub struct WatchHub(Arc<Hub>);

struct Hub {
    settings: Settings,
    /// On a separate cache line, because streams lock it constantly but only read the neighboring fields.
    feed: CachePadded<Mutex<Feed>>,
    /// The cache of previous values. Empty while no watcher requests them. It has a separate lock, because streams
    /// contend for that of `feed`.
    recent: Mutex<Recent>,
    recent_charge: Charge,
    copies: Copies,
    history: History,
    index: Mutex<Index>,
    /// The newest published revision. Its events are or were in the ring, unless there were no streams.
    published: AtomicI64,
    compacted: AtomicI64,
    /// Streams were woken for all events up to here, or there were none. Changed under the lock of `index`, or by the first stream under that of `feed`.
    dispatched: AtomicI64,
    work: Notify,
    catch_ups: Arc<Semaphore>,
    look_ups: Arc<Semaphore>,
    stopped: CancellationToken,
    /// Cancels the currently open streams.
    streams: Mutex<CancellationToken>,
    /// Set while streams are closed although the store did not roll back, so that their clients may resume.
    is_closed: AtomicBool,
    /// The hub was closed because its history was deleted.
    is_discarded: AtomicBool,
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
    events: PerThread<Events>,
}

/// One thread's counters of events for clients.
#[derive(Default)]
struct Events {
    queued: AtomicU64,
    sent: AtomicU64,
    dropped: AtomicU64,
}

impl WatchHub {
    /// Creates a hub for a store at `revision`, and spawns its dispatcher. Must be called inside a tokio runtime.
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
            feed: CachePadded(Mutex::new(Feed::new(revision, settings.ring))),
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
            is_closed: AtomicBool::new(false),
            is_discarded: AtomicBool::new(false),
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

    /// Called by the storage thread: the store has advanced to `revision` through these events, in order, and those of
    /// the `left_out` revisions. Fast, and never waits for a client.
    pub fn publish(&self, revision: i64, compact_revision: i64, events: Vec<mvcc::Event>, left_out: &[mvcc::LeftOut]) {
        let hub = &self.0;
        hub.compacted.fetch_max(compact_revision, Ordering::AcqRel);
        if events.is_empty() && left_out.is_empty() {
            assert!(revision <= hub.published.load(Ordering::Acquire), "revision {revision} has events");
            return;
        }
        // Encode outside the lock, and only if there are streams.
        let watched = hub.feed().streams() > 0;
        let watchers = gauge(&hub.counters.watchers);
        let is_quick = left_out.is_empty() && events.len().saturating_mul(watchers.max(1)) <= INLINE_DISPATCH_MAX;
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
        // If the dispatcher is behind, dispatching inline would cover more than these events.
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

    /// Called by the storage thread before a snapshot at `revision` replaces the store. Corrupt data may have had a
    /// higher revision. In that case all streams are closed, because they have reported changes that never happened,
    /// and must not look for them in the new data.
    pub fn prepare_reset(&self, revision: i64, compact_revision: i64) {
        let hub = &self.0;
        if revision < hub.published.load(Ordering::Acquire) {
            hub.compacted.store(compact_revision, Ordering::Release);
            // Keep the cancelled token, so that streams that open before `reset` are closed too.
            lock(&hub.streams).cancel();
        }
    }

    /// Called by the storage thread after a snapshot at `revision` replaced the store. Streams read what they missed
    /// from its log, unless the revision went back.
    pub fn reset(&self, revision: i64, compact_revision: i64) {
        let hub = &self.0;
        // The compact revision may decrease: corrupt data may have been compacted at a revision that does not exist
        // yet.
        hub.compacted.store(compact_revision, Ordering::Release);
        hub.forget_recent();
        let goes_back = revision < hub.published.load(Ordering::Acquire);
        let index = goes_back.then(|| lock(&hub.index));
        let mut feed = hub.feed();
        let before = feed.reset(revision);
        hub.published.store(revision, Ordering::Release);
        if goes_back {
            hub.dispatched.store(revision, Ordering::Release);
            // An opening stream takes its token first, so it is closed too, unless it starts at this revision.
            std::mem::replace(&mut *lock(&hub.streams), hub.stopped.child_token()).cancel();
        }
        drop(feed);
        drop(index);
        drop(before);
        hub.copies.forget();
        hub.work.notify_one();
    }

    /// Closes all streams, and those that open before [`WatchHub::reopen`]. Called before a standby writes a history with gaps.
    pub(crate) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Release);
        lock(&self.0.streams).cancel();
    }

    /// Like [`WatchHub::close`], but cancels the watchers as compacted. Called before a rejoin deletes their history.
    pub(crate) fn discard(&self) {
        self.0.is_discarded.store(true, Ordering::Release);
        self.close();
    }

    /// Accepts streams again after [`WatchHub::close`].
    pub(crate) fn reopen(&self) {
        let mut streams = lock(&self.0.streams);
        if streams.is_cancelled() {
            *streams = self.0.stopped.child_token();
        }
        self.0.is_closed.store(false, Ordering::Release);
        self.0.is_discarded.store(false, Ordering::Release);
    }

    /// Closes every stream and rejects new ones, for example on shutdown.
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

    /// Attaches cached previous values to events before they are published.
    fn follow(&self, published: &Published) {
        let mut recent = lock(&self.recent);
        // Checked under the lock: the last such watcher to leave takes the lock afterwards, and so clears everything
        // added here.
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
        // Freeing tens of thousands of versions takes milliseconds, so it happens outside the lock.
        drop(forgotten);
    }

    /// Opens a stream with no subscriptions yet. Returns its slot in the index, and its `Wake`.
    fn open(&self) -> (usize, Arc<Wake>) {
        let mut feed = self.feed();
        if let Some(head) = feed.open() {
            // Must happen before the next stream can open, which would otherwise miss the events that are skipped here.
            self.dispatched.fetch_max(head, Ordering::AcqRel);
        }
        // Waking thousands of streams holds the index for a long time, during which the publisher would wait for the
        // feed.
        drop(feed);
        let wake = Arc::new(Wake::here());
        (lock(&self.index).streams.insert(Arc::clone(&wake)), wake)
    }

    fn close(&self, stream: usize) {
        // Free the events outside the lock.
        let events = self.feed().close();
        drop(events);
        lock(&self.index).streams.remove(stream);
    }
}

fn gauge(count: &AtomicI64) -> usize {
    usize::try_from(count.load(Ordering::Relaxed)).unwrap_or(0)
}

/// Ignores poisoning: a panic exits the process, and until then the guarded state remains usable.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
