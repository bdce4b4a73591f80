//! The queue between a stream's task and its client, in which each side can wait for the other. It wraps
//! `quorate_core::watch::Queue`.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use quorate_core::watch::{Message, Queue};
use tokio_stream::Stream;
use tonic::Status;

use super::shares::{Held, Shares};
use super::{Counters, Events, lock};
use crate::sys::memory::{Budget, Charge, Counter, Part, Share, Tally};

/// The task's end.
pub(super) struct Outbox(Arc<Shared>);

/// The client's end, which the RPC returns as its response stream. Dropping it stops the task.
pub struct Responses(Arc<Shared>);

struct Shared {
    ends: Mutex<Ends>,
    counters: Arc<Counters>,
    budget: Arc<Budget>,
    shares: Arc<Shares>,
    /// The charge for the queued messages, except for the bytes that `shares` charges.
    charge: Charge,
}

#[derive(Default)]
struct Ends {
    queue: Queue,
    /// The part of the queue's bytes that `shares` charges.
    shared_bytes: usize,
    /// The bytes that the last log read queued, counted until the client has taken all of them.
    from_log: Option<Tally>,
    /// The client is gone.
    abandoned: bool,
    task: TaskState,
    reader: Option<Waker>,
    /// The task found the queue full, and waits for space.
    starved: bool,
    /// The task has not yet seen that there is space, or that the client is gone.
    is_drained: bool,
    writer: Option<Waker>,
}

/// Wakes the task because there is space, or the client is gone.
fn notify_drained(mut ends: MutexGuard<'_, Ends>) {
    ends.is_drained = true;
    let writer = ends.writer.take();
    drop(ends);
    writer.into_iter().for_each(Waker::wake);
}

/// The state of the stream's task.
#[derive(Default)]
enum TaskState {
    #[default]
    Runs,
    /// The stream ends after the queued messages, without a status.
    Ended,
    /// The status is sent once, after the queued messages.
    Failed(Status),
}

pub(super) fn outbox(
    counters: Arc<Counters>,
    shares: Arc<Shares>,
    budget: &Arc<Budget>,
    share: Option<&Arc<Share>>,
) -> (Outbox, Responses) {
    let (budget, charge) = (Arc::clone(budget), budget.charge(Part::Watches, 0));
    let from_log = share.cloned().map(|share| share.tally(Counter::HistoryBytes, 0));
    let shared =
        Arc::new(Shared { ends: Mutex::new(Ends { from_log, ..Ends::default() }), counters, budget, shares, charge });
    (Outbox(Arc::clone(&shared)), Responses(shared))
}

impl Shared {
    /// While memory is short, a stream gets more events only after its client has read all queued ones. Until then it
    /// falls behind, and later reads what it missed from the log.
    fn has_capacity(&self, ends: &Ends) -> bool {
        ends.queue.has_capacity() && (ends.queue.is_empty() || !self.budget.is_short())
    }

    fn count(&self, counter: fn(&Events) -> &AtomicU64, events: usize) {
        counter(self.counters.events.here()).fetch_add(events as u64, Ordering::Relaxed);
    }
}

impl Outbox {
    /// Adds messages, in this order.
    pub fn push(&self, messages: Vec<Message>) {
        if messages.is_empty() {
            return;
        }
        let mut ends = lock(&self.0.ends);
        if ends.abandoned {
            return;
        }
        self.0.count(|events| &events.queued, messages.iter().map(|message| message.events.len()).sum());
        for mut message in messages {
            self.0.shares.deduplicate(&mut message);
            ends.shared_bytes += self.0.shares.add(&message);
            ends.queue.push(message);
        }
        self.0.charge.set(ends.queue.bytes() - ends.shared_bytes);
        if let Some(reader) = ends.reader.take() {
            drop(ends);
            reader.wake();
        }
    }

    /// Counts messages from the log towards the connection, because other streams may share none of them. They must be pushed next.
    pub fn count_history(&self, messages: &[Message]) {
        if let Some(tally) = lock(&self.0.ends).from_log.as_mut().filter(|_| !messages.is_empty()) {
            tally.set(messages.iter().map(Message::charge).sum());
        }
    }

    /// Drops the queued events of a canceled watcher.
    pub fn purge(&self, watch_id: i64) {
        let mut ends = lock(&self.0.ends);
        let Ends { queue, shared_bytes, .. } = &mut *ends;
        let dropped = queue.purge_each(watch_id, |message| *shared_bytes -= self.0.shares.remove(message));
        self.0.charge.set(ends.queue.bytes() - ends.shared_bytes);
        drop(ends);
        self.0.count(|events| &events.dropped, dropped);
    }

    /// Whether the queue accepts more events. `None` if the client is gone.
    pub fn has_capacity(&self) -> Option<bool> {
        let mut ends = lock(&self.0.ends);
        let has_capacity = self.0.has_capacity(&ends);
        ends.starved = !has_capacity;
        (!ends.abandoned).then_some(has_capacity)
    }

    pub fn takes_requests(&self) -> bool {
        lock(&self.0.ends).queue.takes_requests()
    }

    pub fn is_abandoned(&self) -> bool {
        lock(&self.0.ends).abandoned
    }

    /// Ready if the client has freed space since the last call, or is gone.
    pub fn poll_drained(&self, context: &Context<'_>) -> Poll<()> {
        let mut ends = lock(&self.0.ends);
        if std::mem::take(&mut ends.is_drained) {
            return Poll::Ready(());
        }
        ends.writer = Some(context.waker().clone());
        Poll::Pending
    }

    /// Ends the stream with this status.
    pub fn fail(&self, status: Status) {
        self.end(TaskState::Failed(status));
    }

    /// Only the first call sets the state.
    fn end(&self, state: TaskState) {
        let mut ends = lock(&self.0.ends);
        if matches!(ends.task, TaskState::Runs) {
            ends.task = state;
        }
        if let Some(reader) = ends.reader.take() {
            reader.wake();
        }
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.end(TaskState::Ended);
    }
}

impl Responses {
    /// Keeps charging a dequeued message to the budget, for a caller that sends it slowly.
    pub fn hold(&self, message: Message) -> Held {
        self.0.shares.hold(message)
    }

    /// The responses of a stream that has already ended.
    #[cfg(test)]
    pub(crate) fn of(messages: Vec<Message>, end: Status, budget: &Arc<Budget>) -> Responses {
        let (outbox, responses) = outbox(Arc::default(), Arc::new(Shares::new(budget)), budget, None);
        outbox.push(messages);
        outbox.fail(end);
        responses
    }
}

impl Stream for Responses {
    type Item = Result<Message, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut ends = lock(&self.0.ends);
        let took_requests = ends.queue.takes_requests();
        if let Some(message) = ends.queue.pop() {
            ends.shared_bytes -= self.0.shares.remove(&message);
            self.0.charge.set(ends.queue.bytes() - ends.shared_bytes);
            let has_capacity = ends.starved && self.0.has_capacity(&ends);
            ends.starved &= !has_capacity;
            let requests = !took_requests && ends.queue.takes_requests();
            self.0.count(|events| &events.sent, message.events.len());
            if has_capacity || requests {
                notify_drained(ends);
            }
            return Poll::Ready(Some(Ok(message)));
        }
        if let Some(tally) = &mut ends.from_log {
            tally.set(0);
        }
        if matches!(ends.task, TaskState::Runs) {
            if !ends.reader.as_ref().is_some_and(|reader| reader.will_wake(context.waker())) {
                ends.reader = Some(context.waker().clone());
            }
            return Poll::Pending;
        }
        match std::mem::replace(&mut ends.task, TaskState::Ended) {
            TaskState::Failed(status) => Poll::Ready(Some(Err(status))),
            TaskState::Runs | TaskState::Ended => Poll::Ready(None),
        }
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        let mut ends = lock(&self.0.ends);
        ends.abandoned = true;
        ends.shared_bytes -= ends.queue.messages().map(|message| self.0.shares.remove(message)).sum::<usize>();
        let dropped = ends.queue.clear();
        self.0.charge.set(0);
        self.0.count(|events| &events.dropped, dropped);
        notify_drained(ends);
    }
}
