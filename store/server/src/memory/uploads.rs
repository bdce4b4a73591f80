//! Flow control for requests. A request that exceeds the stream window reserves its length before more of it is read, so a burst of large
//! requests waits in the clients instead of in this member.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use quorate_api::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::connections::{SCAN_INTERVAL, STALL_TIMEOUT};
use super::share::{Counter, Share, Tally};
use super::{Budget, Charge, Part};

/// Shorter requests are not tracked while they arrive.
const TRACKED_BYTES_MIN: usize = 4 << 10;
/// Large requests get this fraction of the budget, because a write is copied several times on its way to the database.
const POOL_PART: usize = 8;
/// The upper end is half of the proposal queue, which would reject what exceeds it.
const POOL_BYTES: (usize, usize) = (8 << 20, 64 << 20);
/// From HTTP/2's default to what fills a link of 1 Gbit/s at 2 ms.
const STREAM_WINDOW_BYTES: (usize, usize) = (64 << 10, 256 << 10);
/// The connection window has this many stream windows, so that blocked streams do not block their connection.
const STREAM_WINDOWS: usize = 1_024;
/// Invariant: waiting requests leave some of the connection window to those that are being read.
const WAITING_MAX: usize = 1_000;

/// The pools from which large requests reserve their length. A connection gets half of `all`, and all anonymous ones together a quarter.
#[derive(Debug)]
pub(super) struct Pools {
    bytes: usize,
    all: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
    /// Only for requests that have started to wait recently, so that they overtake a long queue of slow or stalled ones.
    spare: Arc<Semaphore>,
}

impl Pools {
    pub fn new(budget_bytes: usize) -> Pools {
        let bytes = (budget_bytes / POOL_PART).clamp(POOL_BYTES.0, POOL_BYTES.1);
        Pools {
            bytes,
            all: Arc::new(Semaphore::new(bytes)),
            anonymous: Arc::new(Semaphore::new(bytes / 4)),
            spare: Arc::new(Semaphore::new(bytes / 2)),
        }
    }

    pub fn for_connection(&self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new(self.bytes / 2))
    }
}

impl Budget {
    /// What a client may send on a stream before it is read. A full connection window takes about half of the budget at most.
    pub(crate) fn stream_window_bytes(&self) -> usize {
        (self.bytes_max / 2 / STREAM_WINDOWS).clamp(STREAM_WINDOW_BYTES.0, STREAM_WINDOW_BYTES.1)
    }

    pub(crate) fn connection_window_bytes(&self) -> usize {
        self.stream_window_bytes() * STREAM_WINDOWS
    }
}

/// The permits of one large request.
#[derive(Debug)]
pub(crate) struct Reservation {
    _permits: Vec<OwnedSemaphorePermit>,
}

async fn reserve(share: Arc<Share>, bytes: usize) -> Reservation {
    let _waiting = share.clone().tally(Counter::WaitingUploads, 1);
    let (budget, pools) = (&share.budget, &share.budget.uploads);
    // Every request fits into the smallest pool.
    let count = u32::try_from(bytes.min(pools.bytes / 4)).expect("a pool is far smaller than 4 GiB");
    let acquire = |pool: &Arc<Semaphore>| pool.clone().acquire_many_owned(count);
    let mut permits = vec![acquire(&share.uploads).await];
    let shared = async {
        if share.is_anonymous.load(Ordering::Relaxed) {
            permits.push(acquire(&pools.anonymous).await);
        }
        let spare = async {
            tokio::time::sleep(SCAN_INTERVAL).await;
            tokio::time::timeout(STALL_TIMEOUT - SCAN_INTERVAL, acquire(&pools.spare)).await
        };
        permits.push(tokio::select! {
            biased;
            permit = acquire(&pools.all) => permit,
            Ok(permit) = spare => permit,
        });
    };
    let relief = async {
        loop {
            tokio::time::sleep(SCAN_INTERVAL).await;
            budget.connections.relieve(&[Part::Requests], pools.bytes);
        }
    };
    tokio::select! {
        biased;
        () = shared => {}
        () = relief => {}
    }
    Reservation { _permits: permits.into_iter().map(|permit| permit.expect("a pool is never closed")).collect() }
}

/// The request that is arriving on a stream.
pub(crate) struct Upload {
    share: Option<Arc<Share>>,
    current: Option<Box<Current>>,
}

struct Current {
    /// What the connection may have buffered of it.
    _window: Charge,
    unreceived: Tally,
    waiting: Option<BoxFuture<'static, Reservation>>,
    reservation: Option<Reservation>,
}

impl Upload {
    /// For a stream of the current connection.
    pub fn new() -> Upload {
        Upload { share: Share::current(), current: None }
    }

    /// Ready when more may be read of an incomplete request whose length is in this range.
    ///
    /// # Errors
    /// The connection holds too much memory for the request even to wait.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>, at_least: usize, at_most: usize) -> Poll<Result<(), Error>> {
        let Some(share) = self.share.as_ref().filter(|_| at_least >= TRACKED_BYTES_MIN) else {
            return Poll::Ready(Ok(()));
        };
        let window = share.budget.stream_window_bytes();
        if self.current.is_none() && !share.admits() {
            return Poll::Ready(Err(share.budget.reject(Some(share))));
        }
        let current = self.current.get_or_insert_with(|| {
            Box::new(Current {
                _window: Charge::of(Some(share.clone()), share.budget.account(), Part::Requests, at_most.min(window)),
                unreceived: share.clone().tally(Counter::UnreceivedBytes, at_most.min(window)),
                waiting: None,
                reservation: None,
            })
        });
        if at_least > window && current.reservation.is_none() {
            if current.waiting.is_none() && share.get(Counter::WaitingUploads) >= WAITING_MAX {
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

    /// Like [`Upload::poll_ready`].
    pub async fn ready(&mut self, at_least: usize, at_most: usize) -> Result<(), Error> {
        std::future::poll_fn(|cx| self.poll_ready(cx, at_least, at_most)).await
    }

    /// The request is complete. The caller may keep the reservation while the request is processed.
    pub fn finish(&mut self) -> Option<Reservation> {
        self.current.take()?.reservation
    }
}
