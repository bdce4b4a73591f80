//! Flow control for requests. A request that exceeds the stream window reserves its length before more of it is read, so a burst of large
//! requests waits in the clients instead of in this member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_api::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::connections::{SCAN_INTERVAL, STALL_TIMEOUT};
use super::share::{Counter, Share, Tally};
use super::{Budget, CALL_BYTES, Charge, Part};

/// Shorter requests are not tracked while they arrive.
const TRACKED_BYTES_MIN: usize = 4 << 10;
/// Large requests get this fraction of the budget, because a write is copied several times on its way to the database.
const POOL_PART: usize = 8;
/// The upper end is half of the proposal queue, which would reject what exceeds it.
const POOL_BYTES: (usize, usize) = (8 << 20, 64 << 20);
/// After this wait a request bypasses the pool if half of the budget is free. By then the rest of its burst has been charged.
const BORROW_DELAY: Duration = Duration::from_millis(50);
/// Shorter proposals reach the queue's limit on their number before they matter in bytes.
const PROPOSAL_BYTES_MIN: usize = 4 << 10;
/// Postponed calls may take this fraction of the budget.
const POSTPONED_PART: usize = 4;
/// A postponed call then competes with new ones again. etcd's Go client makes 100 attempts.
const POSTPONED_MAX: Duration = Duration::from_secs(10);
/// A connection's postponed calls are released in groups, because their requests arrive only later.
const RELEASES_MAX: usize = 256;
/// From HTTP/2's default to most of the largest request.
const STREAM_WINDOW_BYTES: (usize, usize) = (64 << 10, 1 << 20);
/// Each window of a request takes a round trip, so a client at least this far away gets a larger one. With 1 MiB, a burst of
/// 500 of the largest requests exceeds a budget of 256 MiB, and their retries fill the link.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(10);
const DISTANT_WINDOW_BYTES: usize = 256 << 10;
/// The stream window grows with the budget once a burst of this many requests takes half of the budget.
const BURST_REQUESTS: usize = 2_048;
/// The connection window has space for many stream windows, so that blocked streams do not block their connection. The upper end is
/// just below HTTP/2's maximum.
const CONNECTION_WINDOW_BYTES: (usize, usize) = (64 << 20, 2_047 << 20);
/// Reading one frame does not yet reopen a stream's window.
const FRAME_BYTES: usize = 16 << 10;
/// Invariant: waiting requests leave this many stream windows to those that are being read.
const FREE_WINDOWS: usize = 24;

/// The pools from which large requests reserve their length. A connection gets half of `all`, and all anonymous ones together a quarter.
#[derive(Debug)]
pub(super) struct Pools {
    bytes: usize,
    all: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
    /// Only for requests that have started to wait recently, so that they overtake a long queue of slow or stalled ones.
    spare: Arc<Semaphore>,
    /// For complete requests, from their proposal until they are applied.
    proposals: Semaphore,
    /// One permit for each postponed call.
    postponed: Arc<Semaphore>,
}

impl Pools {
    pub fn new(budget_bytes: usize) -> Pools {
        let bytes = (budget_bytes / POOL_PART).clamp(POOL_BYTES.0, POOL_BYTES.1);
        Pools {
            bytes,
            all: Arc::new(Semaphore::new(bytes)),
            anonymous: Arc::new(Semaphore::new(bytes / 4)),
            spare: Arc::new(Semaphore::new(bytes / 2)),
            proposals: Semaphore::new(bytes),
            postponed: Arc::new(Semaphore::new(budget_bytes / POSTPONED_PART / CALL_BYTES)),
        }
    }

    pub fn for_connection(&self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(self.bytes / 2))
    }
}

impl Budget {
    /// What a client at this distance may send on a stream before it is read.
    pub(super) fn stream_window_bytes(&self, round_trip: Duration) -> usize {
        let least = if round_trip >= DISTANT_ROUND_TRIP { DISTANT_WINDOW_BYTES } else { STREAM_WINDOW_BYTES.0 };
        (self.bytes_max / 2 / BURST_REQUESTS).clamp(least, STREAM_WINDOW_BYTES.1)
    }

    /// As much as the requests of one connection may hold (`Share::admits`).
    pub(crate) fn connection_window_bytes(&self) -> usize {
        (self.bytes_max - self.bytes_max / 4).clamp(CONNECTION_WINDOW_BYTES.0, CONNECTION_WINDOW_BYTES.1)
    }

    /// Waits until a client's command of this length may be proposed. Connections take turns.
    pub(crate) async fn proposal_turn(&self, share: Option<&Arc<Share>>, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let share = share.filter(|_| bytes >= PROPOSAL_BYTES_MIN)?;
        let (pool, count) = (&self.uploads.proposals, permits(bytes.min(self.uploads.bytes)));
        if let Ok(permit) = pool.try_acquire_many(count) {
            return Some(permit);
        }
        // Boxed, so that it does not enlarge the future of every write.
        Box::pin(async {
            let _waiting = share.clone().tally(Counter::WaitingProposals, 1);
            let _head = share.proposals.lock().await;
            pool.acquire_many(count).await.ok()
        })
        .await
    }
}

impl Share {
    /// For a request that the budget has rejected, and that its client can send again: a future that completes when that is worthwhile.
    /// The request's bytes stay in the client until then. `None` if it must fail instead.
    pub fn postpone(self: Arc<Self>) -> Option<impl Future<Output = ()> + Send> {
        let permit = self.budget.uploads.postponed.clone().try_acquire_owned().ok();
        let permit = permit.filter(|_| !self.is_anonymous.load(Ordering::Relaxed))?;
        let charge = self.budget.charge_for(Some(&self), Part::Requests, CALL_BYTES);
        Some(async move {
            let drained = async {
                let mut releases = self.postponed.lock().await;
                while *releases == 0 || self.get(Counter::WaitingUploads) >= RELEASES_MAX || !self.admits() {
                    tokio::time::sleep(SCAN_INTERVAL).await;
                    *releases = RELEASES_MAX;
                }
                *releases -= 1;
            };
            let _ = tokio::time::timeout(POSTPONED_MAX, drained).await;
            drop((permit, charge));
        })
    }
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a pool is far smaller than 4 GiB")
}

/// The permits of one large request.
#[derive(Debug)]
pub(crate) struct Reservation {
    _permits: Vec<OwnedSemaphorePermit>,
    /// The length of a request that has bypassed the pool, until it has arrived.
    borrowed: Option<Charge>,
}

async fn reserve(share: Arc<Share>, bytes: usize) -> Reservation {
    let _waiting = share.clone().tally(Counter::WaitingUploads, 1);
    let (budget, pools) = (&share.budget, &share.budget.uploads);
    // Every request fits into the smallest pool.
    let count = permits(bytes.min(pools.bytes / 4));
    let acquire = |pool: &Arc<Semaphore>| pool.clone().acquire_many_owned(count);
    let mut permits = vec![acquire(&share.uploads).await];
    let shared = async {
        if share.is_anonymous.load(Ordering::Relaxed) {
            permits.push(acquire(&pools.anonymous).await);
        }
        // Slow or distant clients can fill the pool while the budget is nearly unused.
        let borrow = async {
            tokio::time::sleep(BORROW_DELAY).await;
            while budget.is_short() {
                tokio::time::sleep(SCAN_INTERVAL).await;
            }
        };
        let spare = async {
            tokio::time::sleep(SCAN_INTERVAL).await;
            tokio::time::timeout(STALL_TIMEOUT - SCAN_INTERVAL, acquire(&pools.spare)).await
        };
        permits.push(tokio::select! {
            biased;
            permit = acquire(&pools.all) => permit,
            () = borrow => return Some(budget.charge_for(Some(&share), Part::Requests, count as usize)),
            Ok(permit) = spare => permit,
        });
        None
    };
    let relief = async {
        loop {
            tokio::time::sleep(SCAN_INTERVAL).await;
            budget.connections.relieve(&[Part::Requests], pools.bytes);
        }
    };
    let borrowed = tokio::select! {
        biased;
        borrowed = shared => borrowed,
        never = relief => never,
    };
    let _permits = permits.into_iter().map(|permit| permit.expect("a pool is never closed")).collect();
    Reservation { _permits, borrowed }
}

/// The request that is arriving on a stream.
pub(crate) struct Upload {
    share: Option<Arc<Share>>,
    current: Option<Box<Current>>,
}

struct Current {
    /// Charge for the bytes of the request that the connection may have buffered.
    window: Charge,
    unreceived: Tally,
    waiting: Option<BoxFuture<'static, Reservation>>,
    reservation: Option<Reservation>,
}

impl Upload {
    /// For a stream of this connection.
    pub fn new(share: Option<&Arc<Share>>) -> Upload {
        Upload { share: share.cloned(), current: None }
    }

    /// Ready when more may be read of an incomplete request whose length is in this range.
    ///
    /// # Errors
    /// The connection holds too much memory for the request even to wait.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>, at_least: usize, at_most: usize) -> Poll<Result<(), Error>> {
        let Some(share) = self.share.as_ref().filter(|_| at_least >= TRACKED_BYTES_MIN) else {
            return Poll::Ready(Ok(()));
        };
        let window = share.stream_window_bytes();
        if self.current.is_none() && !share.admits() {
            return Poll::Ready(Err(share.budget.reject(Some(share))));
        }
        let current = self.current.get_or_insert_with(|| {
            Box::new(Current {
                window: share.budget.charge_for(Some(share), Part::Requests, at_most.min(window)),
                unreceived: share.clone().tally(Counter::UnreceivedBytes, at_most.min(window)),
                waiting: None,
                reservation: None,
            })
        });
        if at_least > window && current.reservation.is_none() {
            if current.waiting.is_none()
                && share.get(Counter::WaitingUploads) >= share.budget.connection_window_bytes() / window - FREE_WINDOWS
            {
                return Poll::Ready(Err(share.budget.reject(Some(share))));
            }
            // The client is not stalled while this member makes it wait.
            current.unreceived.set(0);
            let waiting = current.waiting.get_or_insert_with(|| Box::pin(reserve(share.clone(), at_most)));
            current.reservation = Some(ready!(waiting.as_mut().poll(cx)));
            current.unreceived.set(at_most);
        }
        Poll::Ready(Ok(()))
    }

    /// Like [`Upload::poll_ready`], for a request of which the caller has read and charged all but `rest`.
    pub fn poll_rest(&mut self, cx: &mut Context<'_>, length: usize, rest: usize) -> Poll<Result<(), Error>> {
        let is_new = self.current.is_none();
        let ready = self.poll_ready(cx, length, length);
        if let Some(Current { window, .. }) = self.current.as_deref().filter(|_| is_new) {
            window.take((length - rest).min(FRAME_BYTES).min(window.bytes()));
        }
        ready
    }

    /// Like [`Upload::poll_ready`].
    pub async fn ready(&mut self, at_least: usize, at_most: usize) -> Result<(), Error> {
        std::future::poll_fn(|cx| self.poll_ready(cx, at_least, at_most)).await
    }

    /// The request is complete. The caller may keep the reservation while the request is processed.
    pub fn finish(&mut self) -> Option<Reservation> {
        let mut reservation = self.current.take()?.reservation?;
        reservation.borrowed.take();
        Some(reservation)
    }
}
