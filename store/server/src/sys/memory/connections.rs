//! Tracks the memory of open client connections, and closes stalled connections when other requests wait for memory.
//!
//! Invariant: a connection is closed only while a request needs memory, and only if the member waits for that connection's client.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use slab::Slab;

use super::share::{Counter, GUARANTEED_BYTES, Share};
use super::{Budget, Part};

/// A connection is stalled if it has transferred less than `PROGRESS_BYTES` in this time. Clients usually wait 5 s for a response.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(2);
const PROGRESS_BYTES: usize = 32 << 10;
/// The timeout for requests while other connections upload `BUSY_BYTES` in each `STALL_TIMEOUT`. On a congested link, TCP backs off for
/// many seconds, and a client cannot retry a write whose connection was closed.
pub(super) const BUSY_STALL_TIMEOUT: Duration = Duration::from_secs(30);
const BUSY_BYTES: usize = 1 << 20;
/// The shortest time between two searches for stalled connections.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// Stalled connections may keep this fraction of a pool, so that a paused snapshot download survives the load of other clients.
const TOLERATED_PART: usize = 16;
/// The number of connections that the log names.
const LARGEST: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Connections {
    state: Mutex<State>,
    evictions: AtomicU64,
    pub streams: AtomicUsize,
    pub watchers: AtomicUsize,
    pub reserved_calls: AtomicUsize,
    pub watch_key_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    open: Slab<Connection>,
    /// The time of the last scan, by part.
    scanned: [Option<Instant>; Part::ALL.len()],
    /// When uploads last added up to `BUSY_BYTES`, and their bytes since then.
    busy_at: Option<Instant>,
    uploaded_bytes: usize,
}

impl State {
    fn stall_timeout(&mut self, part: Part, now: Instant) -> Duration {
        if part != Part::Requests {
            return STALL_TIMEOUT;
        }
        self.uploaded_bytes += self.open.iter_mut().map(|(_, open)| open.take_uploaded_bytes()).sum::<usize>();
        if self.uploaded_bytes >= BUSY_BYTES {
            (self.busy_at, self.uploaded_bytes) = (Some(now), 0);
        }
        if self.busy_at.is_some_and(|at| now - at < STALL_TIMEOUT) { BUSY_STALL_TIMEOUT } else { STALL_TIMEOUT }
    }
}

#[derive(Debug)]
struct Connection {
    share: Arc<Share>,
    /// While the member waits for the client: the transferred bytes at its last progress, and the time of that.
    progress: Option<(usize, Instant)>,
    /// The transferred bytes at the last scan of requests.
    scanned_bytes: usize,
}

impl Connection {
    /// The bytes transferred since the last call, if its requests hold shared memory. Other connections make progress even while stalled ones
    /// hold the whole budget.
    fn take_uploaded_bytes(&mut self) -> usize {
        let transferred = self.share.get(Counter::TransferredBytes);
        let before = std::mem::replace(&mut self.scanned_bytes, transferred);
        if self.share.get(Counter::RequestBytes) > GUARANTEED_BYTES { transferred.wrapping_sub(before) } else { 0 }
    }

    /// The bytes of this part that the connection has blocked for `timeout`.
    fn stalled_bytes(&mut self, part: Part, timeout: Duration, now: Instant) -> usize {
        let [unsent, unreceived, transferred] =
            [Counter::UnsentBytes, Counter::UnreceivedBytes, Counter::TransferredBytes]
                .map(|counter| self.share.get(counter));
        let unsent = unsent + self.share.get(Counter::UnsentLargeBytes);
        let unchanged = self.progress.filter(|(before, _)| transferred.wrapping_sub(*before) < PROGRESS_BYTES);
        self.progress = (unsent + unreceived > 0).then(|| unchanged.unwrap_or((transferred, now)));
        let is_stalled = self.progress.is_some_and(|(_, since)| now - since >= timeout);
        match part {
            _ if !is_stalled || self.share.evicted.is_cancelled() => 0,
            Part::Requests => unreceived,
            _ if unsent > 0 => self.share.get(Counter::ResponseBytes),
            _ => 0,
        }
    }
}

/// Keeps a connection in the list until it is dropped.
pub(crate) struct Registration {
    pub share: Arc<Share>,
    key: usize,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.share.budget.connections.state().open.remove(self.key);
    }
}

impl Budget {
    /// Registers a new connection and creates its share.
    pub(crate) fn connect(self: &Arc<Self>, remote: Arc<str>) -> Registration {
        let share = Arc::new(Share::new(self.clone(), remote));
        let key =
            self.connections.state().open.insert(Connection { share: share.clone(), progress: None, scanned_bytes: 0 });
        Registration { share, key }
    }

    /// The bytes of the connection that holds the most.
    pub(crate) fn largest_connection_bytes(&self) -> usize {
        self.connections.largest().first().map_or(0, |(bytes, _)| *bytes)
    }

    /// Large requests that wait to be read or proposed.
    pub(crate) fn waiting_uploads(&self) -> usize {
        self.connections
            .state()
            .open
            .iter()
            .map(|(_, open)| open.share.get(Counter::WaitingUploads) + open.share.get(Counter::WaitingProposals))
            .sum()
    }

    /// Connections that were closed to free memory.
    pub(crate) fn evictions(&self) -> u64 {
        self.connections.evictions.load(Ordering::Relaxed)
    }
}

impl Connections {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of open connections, but at least 1.
    pub fn count(&self) -> usize {
        self.state().open.len().max(1)
    }

    fn largest(&self) -> Vec<(usize, Arc<str>)> {
        let held = |(_, open): (usize, &Connection)| (open.share.held_bytes(), open.share.remote.clone());
        let mut largest: Vec<_> = self.state().open.iter().map(held).filter(|(bytes, _)| *bytes > 0).collect();
        largest.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        largest.truncate(LARGEST);
        largest
    }

    pub fn describe_largest(&self) -> String {
        self.largest()
            .iter()
            .map(|(bytes, remote)| format!("{remote} holds {bytes} bytes"))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// Closes stalled connections, the largest first. Called repeatedly by requests that lack memory from a pool of this size.
    pub fn relieve(&self, parts: &[Part], pool_bytes: usize) {
        parts.iter().for_each(|part| self.relieve_at(*part, pool_bytes, Instant::now()));
    }

    pub fn relieve_at(&self, part: Part, pool_bytes: usize, now: Instant) {
        let mut state = self.state();
        let scanned = &mut state.scanned[part as usize];
        if scanned.is_some_and(|at| now - at < SCAN_INTERVAL) {
            return;
        }
        *scanned = Some(now);
        let timeout = state.stall_timeout(part, now);
        let stalled = state.open.iter_mut().map(|(_, open)| (open.stalled_bytes(part, timeout, now), &open.share));
        let mut stalled: Vec<_> =
            stalled.filter(|(bytes, _)| *bytes > 0).map(|(bytes, share)| (bytes, share.clone())).collect();
        drop(state);
        stalled.sort_unstable_by_key(|(bytes, _)| *bytes);
        let mut total: usize = stalled.iter().map(|(bytes, _)| bytes).sum();
        while total > pool_bytes / TOLERATED_PART
            && let Some((held_bytes, share)) = stalled.pop()
        {
            total -= held_bytes;
            self.evictions.fetch_add(1, Ordering::Relaxed);
            share.evicted.cancel();
            let (remote, part) = (&*share.remote, part.label());
            if crate::sys::rate_limit::allows_client(remote, part) {
                tracing::warn!(
                    remote,
                    held_bytes,
                    part,
                    "closed a stalled connection because other requests need its memory"
                );
            }
        }
    }
}
