//! The task for one watch stream: reads its requests, and produces messages as fast as the client consumes them. The
//! logic is in `quorate_core::watch::Session`.

use std::future::{self, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::Error;
use quorate_api::etcdserverpb as pb;
use quorate_core::watch::{Handled, Message, Next, Port, Session, take_back_parts};
use tokio::sync::{AcquireError, OwnedSemaphorePermit};
use tokio::time::{Instant, Sleep};
use tokio_stream::Stream;
use tonic::Status;

use super::debounce::Debounce;
use super::dispatch::Wake;
use super::guard::{self, Guard};
use super::notices::Notices;
use super::outbox::{Outbox, Responses, outbox};
use super::poll_on_wake::PollOnWake;
use super::source::{Failed, Member};
use super::{Hub, Source, WatchHub, lock};
use crate::sys::memory::{Part, Share, Watchers};
use crate::telemetry::activity::{Counts, Sample};

/// Delay before retrying a log read for which the memory budget had no headroom.
const MEMORY_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The jitter added to the progress interval is at most the interval divided by this.
const JITTER_DIVISOR: u32 = 10;

impl WatchHub {
    /// Serves one stream: takes the client's `requests`, and returns the response stream. `lost` completes when the
    /// stream must end for an external reason, such as a lost leader. Must be called inside a tokio runtime.
    pub(crate) fn serve_for<S, R, L>(
        &self,
        share: Option<&Arc<Share>>,
        source: S,
        mut requests: R,
        lost: L,
    ) -> Responses
    where
        S: Source,
        R: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static,
        L: Future<Output = Status> + Send + 'static,
    {
        let (outbox, responses) =
            outbox(Arc::clone(&self.0.counters), Arc::clone(&self.0.shares), &self.0.budget, share);
        // Take the token before the stream can be woken. Otherwise it could be woken for revisions that the store then
        // rolls back, and would not end.
        let ends = lock(&self.0.streams).clone();
        let (slot, wake) = self.0.open();
        let guard = Guard::new(source.permissions());
        let notices = Notices::new(ends.clone(), lost, source.permissions());
        let member = Member { hub: Arc::clone(&self.0), source, slot, ends };
        let session = Session::new(member.dispatched());
        let mut task = Task {
            member,
            wake,
            outbox,
            session,
            guard,
            others: Others { notices, progress: Box::pin(tokio::time::sleep_until(next_tick(&self.0))) },
            seldom: PollOnWake::new(),
            counted: Counted::default(),
            read_due: None,
            watchers: share.cloned().map(Watchers::new),
            lull: Debounce::default(),
            turn: None,
        };
        // An async function's future stores its arguments twice, so this one only borrows them.
        tokio::spawn(async move {
            if let End::With(status) = task.serve(&mut requests).await {
                if task.member.went_back() {
                    task.outbox.push(task.session.recall(&task.member));
                }
                task.outbox.fail(status);
            }
        });
        responses
    }
}

fn next_tick(hub: &Hub) -> Instant {
    let interval = hub.settings.progress_interval;
    let jitter = interval.mul_f64(rand::random::<f64>() / f64::from(JITTER_DIVISOR));
    Instant::now() + interval + jitter
}

/// A stream's position in the queue for a permit. A granted permit is held until this is awaited or dropped.
type Turn = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

/// Waits until a stream may read the log. If this is cancelled, the stream keeps its position in the queue. After a
/// request, or a read that found no memory, it first waits until `read_due`.
async fn turn_to_read(
    hub: &Hub,
    read_due: Option<Instant>,
    turn: &mut Option<Turn>,
) -> Result<OwnedSemaphorePermit, End> {
    if let Some(due) = read_due {
        Box::pin(tokio::time::sleep_until(due)).await;
    }
    let permit = turn.get_or_insert_with(|| Box::pin(Arc::clone(&hub.catch_ups).acquire_owned())).await;
    *turn = None;
    permit.map_err(|_| Error::Stopped.into())
}

/// Waits until a stream may look up many previous values, unless the stream ends first.
async fn turn_to_look_up(hub: &Hub, outbox: &Outbox, notices: &mut Notices) -> Result<OwnedSemaphorePermit, End> {
    let mut turn = pin!(Arc::clone(&hub.look_ups).acquire_owned());
    while !outbox.is_abandoned() {
        tokio::select! {
            status = notices.next() => {
                if let Some(status) = status {
                    return Err(End::With(status));
                }
            }
            turn = &mut turn => return turn.map_err(|_| Error::Stopped.into()),
            // The client has read something, or is gone.
            () = poll_fn(|context| outbox.poll_drained(context)) => {}
        }
    }
    Err(End::ClientGone)
}

/// The watcher counts of a stream.
#[derive(Clone, Copy, Default)]
struct Counted {
    watchers: usize,
    slow: usize,
    /// Those that want previous values.
    with_previous: usize,
}

struct Task<S: Source> {
    member: Member<S>,
    wake: Arc<Wake>,
    outbox: Outbox,
    session: Session,
    guard: Guard,
    others: Others,
    /// Skips polling `others`, the outbox and the requests unless they woke the task.
    seldom: PollOnWake,
    /// This stream's current contribution to the hub's counters.
    counted: Counted,
    /// This stream's contribution to its connection's watcher count.
    watchers: Option<Watchers>,
    /// The log is not read before this time.
    read_due: Option<Instant>,
    lull: Debounce,
    /// Set while the stream waits to read the log.
    turn: Option<Turn>,
}

/// What a stream waits for in addition to events and its client.
struct Others {
    notices: Notices,
    progress: Pin<Box<Sleep>>,
}

/// A reason to wake up, other than an event.
enum Wakeup {
    /// Permissions have changed, or the client has freed space or is gone.
    Change,
    Tick,
    Request(Box<pb::WatchRequest>),
    LastRequest,
    End(Box<Status>),
}

impl Others {
    /// Polls requests last, because only they are unbounded in number.
    fn poll<R>(&mut self, context: &mut Context<'_>, outbox: &Outbox, requests: Option<&mut R>) -> Poll<Wakeup>
    where
        R: Stream<Item = Result<pb::WatchRequest, Status>> + Unpin,
    {
        if let Poll::Ready(status) = self.notices.poll_next(context) {
            return Poll::Ready(status.map_or(Wakeup::Change, |status| Wakeup::End(status.into())));
        }
        if self.progress.as_mut().poll(context).is_ready() {
            return Poll::Ready(Wakeup::Tick);
        }
        if outbox.poll_drained(context).is_ready() {
            return Poll::Ready(Wakeup::Change);
        }
        let Some(requests) = requests.filter(|_| outbox.takes_requests()) else { return Poll::Pending };
        Pin::new(requests).poll_next(context).map(|request| match request {
            Some(Ok(request)) => Wakeup::Request(request.into()),
            Some(Err(status)) => Wakeup::End(status.into()),
            None => Wakeup::LastRequest,
        })
    }
}

/// Why a stream ends.
enum End {
    ClientGone,
    With(Status),
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        End::With(error.into())
    }
}

impl<S: Source> Drop for Task<S> {
    fn drop(&mut self) {
        self.session.close(&self.member);
        self.member.hub.close(self.member.slot);
        self.count(true);
    }
}

impl<S: Source> Task<S> {
    /// Adds the changes since the last call to the hub's counters. If the outbox is full, all watchers count as slow,
    /// as in etcd.
    fn count(&mut self, has_capacity: bool) {
        let stream = self.session.watchers();
        let (watchers, with_previous) = (stream.len(), stream.with_previous_len());
        let slow = if has_capacity { stream.lagging_len() } else { watchers };
        let now = Counted { watchers, slow, with_previous };
        let before = std::mem::replace(&mut self.counted, now);
        let change = |counter: &AtomicI64, before: usize, now: usize| {
            // All streams share the counters, and this is called for each message.
            if now != before {
                let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
                counter.fetch_add(signed(now) - signed(before), Ordering::Relaxed);
            }
        };
        if let Some(tally) = self.watchers.as_mut().filter(|_| before.watchers != watchers) {
            tally.set(watchers, stream.key_bytes());
        }
        let hub = &self.member.hub;
        change(&hub.counters.watchers, before.watchers, now.watchers);
        change(&hub.counters.slow_watchers, before.slow, now.slow);
        change(&hub.counters.with_previous, before.with_previous, now.with_previous);
        if now.with_previous < before.with_previous && !hub.wants_previous() {
            hub.forget_recent();
        }
    }
}

impl<S: Source> Task<S> {
    /// This future is as large as everything that it awaits, and lives as long as the stream, so rare operations are
    /// boxed.
    async fn serve<R>(&mut self, requests: &mut R) -> End
    where
        R: Stream<Item = Result<pb::WatchRequest, Status>> + Unpin,
    {
        // A client that has half-closed the stream may keep receiving.
        let mut half_closed = false;
        let mut needs_log = false;
        loop {
            let Some(has_capacity) = self.outbox.has_capacity() else { return End::ClientGone };
            let next = if has_capacity {
                match self.deliver().await {
                    Ok(next) => next,
                    Err(end) => return end,
                }
            } else {
                // Watchers of deleted users are canceled even while the client reads nothing, and their waiting events are dropped.
                self.send(Vec::new());
                Next::default()
            };
            self.count(has_capacity);
            // Every second pass serves only the live watchers. If the others no longer need the log, release the queue
            // position for another stream.
            let needed_log = std::mem::replace(&mut needs_log, next.read_log);
            if !(next.read_log || needed_log && next.more) {
                self.turn = None;
            }
            // Without live watchers, new events do not matter before the log was read.
            let only_reads = next.read_log && self.session.watchers().are_all_lagging();
            let mut hear = |context: &mut Context<'_>| {
                self.others.poll(context, &self.outbox, (!half_closed).then_some(&mut *requests))
            };
            let done = tokio::select! {
                wakeup = poll_fn(|context| self.seldom.poll(context, &mut hear)) => match wakeup {
                    // Changed permissions are checked before the next messages are sent.
                    Wakeup::Change => Ok(()),
                    Wakeup::Tick => {
                        self.tick();
                        Ok(())
                    }
                    Wakeup::Request(request) => {
                        Box::pin(self.handle(*request)).await;
                        Ok(())
                    }
                    Wakeup::LastRequest => {
                        half_closed = true;
                        Ok(())
                    }
                    Wakeup::End(status) => Err(End::With(*status)),
                },
                // This branch follows the requests, and `select!` starts at a random branch. So a waiting request is
                // usually handled first, but many requests cannot starve log reads.
                turn = turn_to_read(&self.member.hub, self.read_due, &mut self.turn), if next.read_log => match turn {
                    Ok(turn) => Box::pin(self.catch_up(turn)).await,
                    Err(end) => Err(end),
                },
                () = poll_fn(|context| self.wake.poll(context)), if has_capacity && !next.more && !only_reads => Ok(()),
                samples = poll_fn(|context| self.wake.poll_samples(context)) => {
                    self.add_to(&samples);
                    Ok(())
                }
                () = future::ready(()), if next.more => {
                    tokio::task::consume_budget().await;
                    Ok(())
                }
            };
            if let Err(end) = done {
                return end;
            }
        }
    }

    fn add_to(&self, samples: &[Weak<Sample>]) {
        let client = self.member.source.client_name();
        for sample in samples.iter().filter_map(Weak::upgrade) {
            for range in self.session.watchers().ranges() {
                sample.add(&client, Some(range.start()), Counts { watchers: 1, ..Counts::default() });
            }
        }
    }

    fn tick(&mut self) {
        let _timer = self.member.hub.send_loop.progress.start_timer();
        self.session.tick(&self.member);
        self.others.progress.as_mut().reset(next_tick(&self.member.hub));
    }

    /// Makes at most one chunk of messages.
    async fn deliver(&mut self) -> Result<Next, End> {
        let started = Instant::now();
        // The order matters: `Session::deliver` requires `dispatched` to be read before the wanted revisions are taken.
        let dispatched = self.member.dispatched();
        let made = self.session.deliver(&self.member, dispatched, self.wake.take());
        let (messages, next) = made.map_err(|failed| self.end_of(failed))?;
        if next.look_up {
            return Box::pin(self.look_up()).await;
        }
        self.send_timed(messages, started);
        Ok(next)
    }

    /// Finishes a chunk that needs many previous values.
    async fn look_up(&mut self) -> Result<Next, End> {
        self.turn = None;
        // The chunk may leave the ring while it waits for a permit, and is not in the outbox yet.
        let held = self.member.hub.budget.charge(Part::Watches, self.session.unfinished_bytes());
        let turn = turn_to_look_up(&self.member.hub, &self.outbox, &mut self.others.notices).await?;
        self.seldom.look_again();
        let started = Instant::now();
        let made = self.read_blocking(move |session, member| {
            let made = session.look_up(member);
            drop(turn);
            made
        });
        let (messages, next) = made.await?;
        drop(held);
        self.send_timed(messages, started);
        Ok(next)
    }

    /// Lets the session read the database on a blocking thread.
    async fn read_blocking<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&mut Session, &Member<S>) -> Result<T, Failed> + Send + 'static,
    ) -> Result<T, End> {
        let member = self.member.clone();
        let mut session = std::mem::replace(&mut self.session, Session::new(0));
        let reading = tokio::task::spawn_blocking(move || {
            let read = read(&mut session, &member);
            (session, read)
        });
        let (session, read) = match reading.await {
            Ok(done) => done,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(Error::Stopped.into()),
            },
        };
        self.session = session;
        read.map_err(|failed| self.end_of(failed))
    }

    /// Ends the stream with `Unavailable`, because another member may be able to read the data. Any other code makes Go
    /// clients abandon their watches.
    fn end_of(&self, failed: Failed) -> End {
        let error = match failed {
            Failed::Client(error) => error,
            // Events from before the rollback refer to versions that the current data never had, which is not
            // corruption.
            Failed::Read(_) if self.member.went_back() => Error::Stopped,
            Failed::Read(error) => self.member.source.told(error),
        };
        End::With(Status::unavailable(error.message()))
    }

    /// Like `send`, and records the time since `started` in the metrics.
    fn send_timed(&mut self, messages: Vec<Message>, started: Instant) {
        let events = messages.iter().map(|message| message.events.len()).sum();
        self.send(messages);
        self.member.hub.send_loop.sent(started.elapsed(), events);
    }

    /// Sends events, and cancels the watchers whose user may not read the next event or was deleted.
    fn send(&mut self, mut messages: Vec<Message>) {
        let gone = self.guard.take_lost(&self.member.source, self.session.watchers());
        let mut rejected = Vec::new();
        messages.retain(|message| {
            let watch_id = message.head.watch_id;
            if gone.contains(&watch_id) || rejected.contains(&watch_id) {
                return false;
            }
            let is_permitted = self.guard.permits(&self.member.source, message);
            if !is_permitted {
                rejected.push(watch_id);
            }
            is_permitted
        });
        rejected.iter().for_each(|watch_id| take_back_parts(&mut messages, *watch_id));
        self.push(messages);
        let reason = || guard::reason(&Error::PermissionDenied);
        for watch_id in gone {
            let handled = self.session.end(&self.member, watch_id, reason());
            self.send_result(handled);
        }
        for watch_id in rejected {
            // Keep the events that are already queued, because they were written before the change.
            let handled = self.session.end(&self.member, watch_id, reason());
            self.send_result(Handled { purge: None, ..handled });
        }
    }

    /// Reads a chunk of the log.
    async fn catch_up(&mut self, permit: OwnedSemaphorePermit) -> Result<(), End> {
        let started = Instant::now();
        if let Some(Err(limit)) = self.watchers.as_ref().map(|tally| tally.share().check_history()) {
            // This code makes clients resume their watches. Waiting could block a client that reads its streams one at
            // a time.
            return Err(End::With(Status::unavailable(limit.to_string())));
        }
        self.lull.read();
        let read = self.read_blocking(move |session, member| {
            let read = session.catch_up(member);
            drop(permit);
            read
        });
        let messages = read.await?;
        self.read_due = self.session.lacks_memory().then(|| Instant::now() + MEMORY_RETRY_INTERVAL);
        self.outbox.count_history(&messages);
        self.send_timed(messages, started);
        Ok(())
    }

    async fn handle(&mut self, request: pb::WatchRequest) {
        let authorized = {
            let mut authorization = pin!(guard::authorize(&self.member.source, &request));
            let first_poll = futures::poll!(authorization.as_mut());
            match first_poll {
                Poll::Ready(authorized) => authorized,
                Poll::Pending => {
                    // Authorization may take seconds, so let other streams read the log.
                    self.turn = None;
                    authorization.await
                }
            }
        };
        let timer = self.member.hub.send_loop.control.start_timer();
        let limit = match (&request.request_union, &self.watchers) {
            (Some(pb::watch_request::RequestUnion::CreateRequest(create)), Some(watchers)) => {
                watchers.share().check_watchers(create.key.len() + create.range_end.len()).err()
            }
            _ => None,
        };
        let handled = match limit.map_or(authorized, |limit| Err(Error::Unmapped(limit.to_string()))) {
            Ok(user) => {
                let handled = self.session.handle(&self.member, request);
                self.guard.note(user, &handled);
                handled
            }
            Err(error) => self.session.reject(&self.member, guard::reason(&error)),
        };
        self.send_result(handled);
        // Do not delay a stream that is already queued for a permit, because it would block the streams behind it.
        if self.turn.is_none() && self.session.is_resuming() {
            self.read_due = self.read_due.max(self.lull.after_request(Instant::now()));
        }
        timer.observe_duration();
    }

    /// Sends the result of a request.
    fn send_result(&self, handled: Handled) {
        if let Some(watch_id) = handled.purge {
            self.outbox.purge(watch_id);
        }
        self.push(handled.messages);
    }

    /// A stream is told to end before its data is replaced, and may notice that only after it has read the new data. Its
    /// events and progress would then belong to another history, or follow a gap.
    fn push(&self, mut messages: Vec<Message>) {
        if !messages.is_empty() && self.member.ends.is_cancelled() {
            messages.retain(|message| message.head.created || message.head.canceled);
        }
        self.outbox.push(messages);
    }
}
