//! Wakes the streams that watch an event's key. Above `INLINE_DISPATCH_MAX` a separate task does this, so that it does
//! not delay applying entries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Context, Poll, Waker};

use quorate_core::watch::{DispatchBatch, IntervalIndex, KeyRange, Wanted, Woken};
use slab::Slab;
use tokio::runtime::Handle;

use super::{Hub, WatchHub, lock};
use crate::state::wake_ups::WakeUps;
use crate::telemetry::activity::Sample;

/// Maps watched key ranges to streams.
pub(super) struct Index {
    /// Each range appears once per stream, however many of the stream's watchers use it.
    pub ranges: IntervalIndex<usize>,
    pub streams: Slab<Arc<Wake>>,
}

/// Notifies a stream's task of new events.
pub(super) struct Wake {
    waiting: Mutex<Waiting>,
    /// The runtime of the task.
    runtime: Option<Handle>,
    /// Whether `Waiting::samples` has any. The task is woken for them even while it does not wait for events.
    is_sampled: AtomicBool,
    task: OnceLock<Waker>,
}

#[derive(Default)]
struct Waiting {
    wanted: Wanted,
    task: Option<Waker>,
    /// The samples to which the stream must add its watchers.
    samples: Vec<Weak<Sample>>,
}

impl Wake {
    /// For a task of the current runtime.
    pub fn here() -> Wake {
        Wake {
            waiting: Mutex::default(),
            runtime: Handle::try_current().ok(),
            is_sampled: AtomicBool::new(false),
            task: OnceLock::new(),
        }
    }

    pub fn take(&self) -> Option<(i64, i64)> {
        lock(&self.waiting).wanted.take()
    }

    /// Ready with the samples that wait for this stream's watchers. Only the stream's task may poll this.
    pub fn poll_samples(&self, context: &Context<'_>) -> Poll<Vec<Weak<Sample>>> {
        self.task.get_or_init(|| context.waker().clone());
        if !self.is_sampled.load(Ordering::SeqCst) {
            return Poll::Pending;
        }
        self.is_sampled.store(false, Ordering::SeqCst);
        Poll::Ready(std::mem::take(&mut lock(&self.waiting).samples))
    }

    /// Ready while there is something to `take`.
    pub fn poll(&self, context: &Context<'_>) -> Poll<()> {
        let mut waiting = lock(&self.waiting);
        if !waiting.wanted.is_empty() {
            return Poll::Ready(());
        }
        waiting.task.get_or_insert_with(|| context.waker().clone());
        Poll::Pending
    }
}

impl WatchHub {
    /// Makes every stream add its watchers to a sample soon.
    pub(crate) fn count_watchers(&self, sample: &Arc<Sample>) {
        let streams: Vec<Arc<Wake>> = lock(&self.0.index).streams.iter().map(|(_, wake)| wake.clone()).collect();
        for wake in streams {
            let mut waiting = lock(&wake.waiting);
            waiting.samples.retain(|sample| sample.strong_count() > 0);
            waiting.samples.push(Arc::downgrade(sample));
            drop(waiting);
            wake.is_sampled.store(true, Ordering::SeqCst);
            wake.task.get().inspect(|task| task.wake_by_ref());
        }
    }
}

/// Runs until the hub stops.
pub(super) async fn run(hub: Arc<Hub>) {
    loop {
        tokio::select! {
            () = hub.stopped.cancelled() => return,
            () = hub.work.notified() => {}
        }
        while hub.dispatch(lock(&hub.index)) {
            // Lets the woken streams run on this thread, too.
            tokio::task::yield_now().await;
        }
    }
}

impl Hub {
    /// Dispatches the next published revisions, and returns whether there were any. The index is locked first, so that
    /// the store cannot roll back to an earlier revision during the dispatch.
    pub(super) fn dispatch(&self, index: MutexGuard<'_, Index>) -> bool {
        let mut wake_ups = WakeUps::new(Waker::wake);
        let look = DispatchBatch::after(self.dispatched.load(Ordering::Acquire), self.feed().ring());
        let mut want = |wake: &Wake, first, last| {
            let mut waiting = lock(&wake.waiting);
            waiting.wanted.add(first, last);
            if let Some(task) = waiting.task.take() {
                wake_ups.add_in(wake.runtime.as_ref(), task);
            }
        };
        let through = look.wake(&index.ranges, |who, first, last| match who {
            Woken::Stream(stream) => want(&index.streams[stream], first, last),
            Woken::Everyone => index.streams.iter().for_each(|(_, wake)| want(wake, first, last)),
        });
        let Some(through) = through else { return false };
        self.dispatched.fetch_max(through, Ordering::AcqRel);
        drop(index);
        wake_ups.run();
        true
    }

    /// Subscribes the stream to this range. Returns the revision up to which events were already dispatched.
    pub(super) fn watch(&self, stream: usize, range: &KeyRange) -> i64 {
        let mut index = lock(&self.index);
        index.ranges.insert(range, stream);
        self.dispatched.load(Ordering::Acquire)
    }

    pub(super) fn unwatch(&self, stream: usize, range: &KeyRange) {
        lock(&self.index).ranges.remove(range, stream);
    }
}
