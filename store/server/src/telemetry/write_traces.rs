//! The spans of traced writes, from the proposal to the applied entry (`docs/monitoring.md`, "Tracing").
//!
//! Log entries carry no trace context. Instead, an announcement with a traced command's id and context precedes the command
//! on its way from the proposing member through the leader to the followers, and each member looks for announced ids in the
//! entries that it appends. Tracing is best effort: if an announcement is lost, that member's spans are missing.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::command::{self, CommandId};
use quorate_core::log::{Entry, EntryKind, Index, MemberId};
use quorate_core::node::Proposal;
use quorate_trace::TraceContext;
use tracing::field::Empty;
use tracing::{Span, info_span};

use super::traces::{CallSpans, Tracer};

/// The most writes that are traced concurrently, because every client can ask for a trace. It is half of the exporter's
/// queue, which drops further spans anyway.
const WRITES_MAX: usize = 1_024;
/// When an unfinished trace is closed, for example because a follower is down. Longer than the default request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The traced writes that are in flight on this member.
pub(crate) struct WriteTraces {
    tracer: Tracer,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Commands that are not in this member's log yet.
    announced: HashMap<CommandId, Announced>,
    appended: Vec<Appended>,
}

struct Announced {
    parent: TraceContext,
    since: Instant,
    /// The `queue` or `forward` span, on the proposing member.
    waiting: Option<Step>,
}

struct Appended {
    parent: TraceContext,
    since: Instant,
    index: Index,
    /// The `wal_sync` span, and the number of the write that ends it.
    syncing: Option<(u64, Step)>,
    /// The leader's `replicate` span for each follower.
    replicating: Vec<(MemberId, Step)>,
    apply: Apply,
}

enum Apply {
    Pending,
    /// The entry is committed, but earlier entries are still being applied.
    Queued(Step),
    Running(Step),
    Done,
}

/// An open span. It has the status `error` if it is dropped before it is finished.
struct Step(Option<Span>);

impl Step {
    fn finish(&mut self) {
        self.0 = None;
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        if let Some(span) = &self.0 {
            span.record("otel.status_description", "timed out, canceled, or overwritten by a new leader");
        }
    }
}

macro_rules! step {
    ($traces:expr, $parent:expr, $name:literal $(, $($fields:tt)*)?) => {{
        let create = || info_span!(parent: None, $name, otel.status_description = Empty $(, $($fields)*)?);
        Step(Some($traces.tracer.child(Some($parent), create)))
    }};
}

/// The `propose` span of a command. Dropping it starts the call's `respond` span.
pub(crate) struct TracedWrite {
    traces: Arc<WriteTraces>,
    id: CommandId,
    call: Arc<CallSpans>,
    context: TraceContext,
    _span: Span,
}

impl TracedWrite {
    /// The parent of the write's spans on all members.
    pub fn context(&self) -> &TraceContext {
        &self.context
    }
}

impl Drop for TracedWrite {
    fn drop(&mut self) {
        self.traces.state().announced.remove(&self.id);
        self.call.respond(&self.traces.tracer);
    }
}

impl WriteTraces {
    pub fn new(tracer: Tracer) -> WriteTraces {
        WriteTraces { tracer, state: Mutex::default() }
    }

    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts tracing a command of a traced call.
    pub fn propose(self: &Arc<Self>, call: Arc<CallSpans>, id: CommandId) -> Option<Box<TracedWrite>> {
        let span = self.tracer.child(Some(&call.context), || info_span!(parent: None, "propose"));
        let context = TraceContext::of(&span)?;
        self.expect(id, context.clone(), |parent| Some(step!(self, parent, "queue")));
        Some(Box::new(TracedWrite { traces: self.clone(), id, call, context, _span: span }))
    }

    /// Starts tracing a command that a peer has announced.
    pub fn announced(&self, id: CommandId, parent: TraceContext) {
        self.expect(id, parent, |_| None);
    }

    /// The trace context of an announced command that is not in the log yet.
    pub fn parent_of(&self, id: CommandId) -> Option<TraceContext> {
        self.state().announced.get(&id).map(|write| write.parent.clone())
    }

    fn expect(&self, id: CommandId, parent: TraceContext, waiting: impl FnOnce(&TraceContext) -> Option<Step>) {
        let mut state = self.state();
        if state.announced.len() + state.appended.len() < WRITES_MAX {
            state.announced.insert(id, Announced { waiting: waiting(&parent), parent, since: Instant::now() });
        }
    }

    /// These proposals are being sent to the leader.
    pub fn forwarding(&self, leader: MemberId, proposals: &[Proposal]) {
        let mut state = self.state();
        for proposal in proposals {
            if let Some(Announced { parent, waiting: Some(step), .. }) = state.announced.get_mut(&proposal.id) {
                step.finish();
                *step = step!(self, &*parent, "forward", raft.leader = format!("{leader:x}"));
            }
        }
    }

    /// These entries are being written to the WAL, in the write with this number, and sent to `followers`.
    pub fn appending(&self, number: u64, entries: &[Entry], followers: impl Fn() -> Vec<MemberId>) {
        let mut state = self.state();
        if let Some(first) = entries.first() {
            // A new leader has overwritten these.
            state.appended.retain(|write| write.index < first.index);
        }
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Normal) {
            if state.announced.is_empty() {
                return;
            }
            // The storage thread reports an entry that cannot be decoded.
            for command in command::decode(entry.data.clone()).unwrap_or_default() {
                let Some(Announced { parent, since, mut waiting }) = state.announced.remove(&command.id) else {
                    continue;
                };
                waiting.iter_mut().for_each(Step::finish);
                let index = entry.index;
                let syncing = Some((number, step!(self, &parent, "wal_sync", raft.index = index.cast_signed())));
                let replicate = |to| (to, step!(self, &parent, "replicate", raft.follower = format!("{to:x}")));
                let replicating = followers().into_iter().map(replicate).collect();
                state.appended.push(Appended { parent, since, index, syncing, replicating, apply: Apply::Pending });
            }
        }
    }

    /// The WAL's writes up to this number are durable.
    pub fn synced(&self, number: u64) {
        self.update(|write| {
            if let Some((_, mut step)) = write.syncing.take_if(|(own, _)| *own <= number) {
                step.finish();
            }
        });
    }

    /// A follower has acknowledged the entries up to `matched`.
    pub fn replicated(&self, follower: MemberId, matched: Index) {
        self.update(|write| {
            let acknowledged = write.replicating.extract_if(.., |(to, _)| *to == follower && write.index <= matched);
            acknowledged.for_each(|(_, mut step)| step.finish());
        });
    }

    /// The entries up to this index are committed. CallSpans it after [`WriteTraces::applying`], so that only a write that
    /// has to wait gets a span.
    pub fn committed(&self, index: Index) {
        self.update(|write| {
            if write.index <= index && matches!(write.apply, Apply::Pending) {
                write.apply = Apply::Queued(step!(self, &write.parent, "await_apply"));
            }
        });
    }

    /// The entries up to this index are committed, and are being applied.
    pub fn applying(&self, index: Index) {
        self.update(|write| {
            if write.index <= index && matches!(write.apply, Apply::Pending | Apply::Queued(_)) {
                if let Apply::Queued(step) = &mut write.apply {
                    step.finish();
                }
                write.apply = Apply::Running(step!(self, &write.parent, "apply"));
            }
        });
    }

    /// The entries up to this index are applied.
    pub fn applied(&self, index: Index) {
        self.update(|write| {
            if write.index <= index
                && let Apply::Running(mut step) = std::mem::replace(&mut write.apply, Apply::Done)
            {
                step.finish();
            }
        });
    }

    /// Changes each appended write, and forgets those that have no steps left.
    fn update(&self, change: impl Fn(&mut Appended)) {
        self.state().appended.retain_mut(|write| {
            change(write);
            write.syncing.is_some() || !write.replicating.is_empty() || !matches!(write.apply, Apply::Done)
        });
    }

    /// Closes the traces that are older than [`TIMEOUT`].
    pub fn expire(&self, now: Instant) {
        let mut state = self.state();
        state.announced.retain(|_, write| now < write.since + TIMEOUT);
        state.appended.retain(|write| now < write.since + TIMEOUT);
    }

    pub fn is_replicating(&self) -> bool {
        self.state().appended.iter().any(|write| !write.replicating.is_empty())
    }

    pub fn is_applying(&self) -> bool {
        self.state().appended.iter().any(|write| matches!(write.apply, Apply::Running(_)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Traces;

    fn write_traces() -> WriteTraces {
        let (address, service_name) = ("127.0.0.1:1".to_owned(), "etcd".to_owned());
        let settings = Traces { address, service_name, instance_id: String::new(), sampled_per_million: 0 };
        WriteTraces::new(Tracer::start(&settings))
    }

    fn parent() -> TraceContext {
        TraceContext::parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01").unwrap()
    }

    #[tokio::test]
    async fn announcements_of_commands_that_never_arrive_are_bounded_and_expire() {
        let traces = write_traces();
        for counter in 0..2 * WRITES_MAX as u64 {
            traces.announced(CommandId { member: 1, boot: 1, counter }, parent());
        }
        assert_eq!(traces.state().announced.len(), WRITES_MAX);
        traces.expire(Instant::now() + TIMEOUT);
        assert!(traces.state().announced.is_empty());
    }

    #[tokio::test]
    async fn a_committed_write_has_a_span_until_its_batch_is_applied() {
        let traces = write_traces();
        for index in 1..=3 {
            let (parent, since, replicating) = (parent(), Instant::now(), Vec::new());
            let write = Appended { parent, since, index, syncing: None, replicating, apply: Apply::Pending };
            traces.state().appended.push(write);
        }
        traces.applying(1);
        traces.committed(2);
        assert!(matches!(traces.state().appended[1].apply, Apply::Queued(_)));
        assert!(matches!(traces.state().appended[2].apply, Apply::Pending));
        traces.applied(1);
        traces.applying(2);
        assert!(matches!(traces.state().appended[0].apply, Apply::Running(_)));
    }
}
