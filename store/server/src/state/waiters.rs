//! Registries of waiting callers: for proposals by command counter, and for linearizable reads by token.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::apply::{Outcome, Response};
use quorate_core::command::CommandId;
use quorate_core::log::Term;
use quorate_core::membership::Refused;
use quorate_core::node::{Event, Proposal};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::peer::inbox::{Inbox, Input};
use crate::state::wake_ups::WakeUps;

/// The result of a proposal.
pub type Answer = Result<Response, ApiError>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The runtime of the caller.
fn current_runtime() -> Option<Handle> {
    Handle::try_current().ok()
}

/// Responds to a caller, which may have gone away.
fn send<T>((response, value): (oneshot::Sender<T>, T)) {
    let _ = response.send(value);
}

/// Callers that wait for their command to be applied. A caller that goes away is removed, and its command is no longer
/// proposed.
#[derive(Default)]
pub struct Proposals {
    waiting: Mutex<HashMap<u64, Waiter<Answer>>>,
    changes: Mutex<HashMap<u64, Waiter<Result<(), Refused>>>>,
    /// No more waiters are accepted. Read under the locks.
    closed: AtomicBool,
}

struct Waiter<T> {
    sender: oneshot::Sender<T>,
    runtime: Option<Handle>,
    until: Instant,
}

/// Removes the waiter when the caller stops waiting, and withdraws the proposal if it has no result yet.
pub struct Waiting<'a> {
    proposals: &'a Proposals,
    inbox: &'a Inbox,
    id: CommandId,
    until: Instant,
}

impl Waiting<'_> {
    /// Consumes the guard once the caller has its result, when nothing has to be removed or withdrawn.
    pub fn settled(self) {
        // Dropping it would search for the caller, under locks that other callers need.
        std::mem::forget(self);
    }

    /// The caller's remaining timeout.
    pub fn timeout_ms(&self) -> u32 {
        left_ms(self.until)
    }
}

fn left_ms(until: Instant) -> u32 {
    u32::try_from(until.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u32::MAX)
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let proposals = self.proposals;
        let pending = lock(&proposals.waiting).remove(&self.id.counter).is_some()
            || lock(&proposals.changes).remove(&self.id.counter).is_some();
        if pending {
            self.inbox.push(Input::Event(Event::Withdraw(self.id)));
        }
    }
}

impl Proposals {
    /// Registers a caller that waits until `until`.
    pub fn wait<'a>(
        &'a self,
        inbox: &'a Inbox,
        id: CommandId,
        until: Instant,
    ) -> (Waiting<'a>, oneshot::Receiver<Answer>) {
        let (response, receiver) = oneshot::channel();
        self.enter(&self.waiting, id, Waiter { sender: response, runtime: current_runtime(), until });
        (Waiting { proposals: self, inbox, id, until }, receiver)
    }

    /// Like `wait`, for a membership change.
    pub fn wait_change<'a>(
        &'a self,
        inbox: &'a Inbox,
        id: CommandId,
        until: Instant,
    ) -> (Waiting<'a>, oneshot::Receiver<Result<(), Refused>>) {
        let (response, receiver) = oneshot::channel();
        self.enter(&self.changes, id, Waiter { sender: response, runtime: current_runtime(), until });
        (Waiting { proposals: self, inbox, id, until }, receiver)
    }

    fn enter<T>(&self, callers: &Mutex<HashMap<u64, Waiter<T>>>, id: CommandId, waiter: Waiter<T>) {
        let mut callers = lock(callers);
        // After closing, the waiter is dropped, which the caller sees as a closed channel.
        if !self.closed.load(Ordering::SeqCst) {
            callers.insert(id.counter, waiter);
        }
    }

    /// Drops this member's proposals that no longer have a waiter, and sets the remaining timeout of the rest. The node
    /// knows timeouts only to within a tick, and not at all for proposals that a leader returned. Other members'
    /// proposals are left unchanged.
    pub fn keep_wanted(&self, member: u64, boot: u64, proposals: &mut Vec<Proposal>) {
        let (waiting, changes) = (lock(&self.waiting), lock(&self.changes));
        proposals.retain_mut(|proposal| {
            if proposal.id.member != member {
                return true;
            }
            if proposal.id.boot != boot {
                // The proposal was made by the previous process, and the counter has restarted since.
                return false;
            }
            let counter = &proposal.id.counter;
            let until = waiting.get(counter).map(|one| one.until);
            let until = until.or_else(|| changes.get(counter).map(|one| one.until));
            let left_ms = until.map_or(0, left_ms);
            proposal.patience_ms = Some(left_ms);
            left_ms > 0
        });
    }

    /// The number of waiting commands.
    pub fn pending(&self) -> usize {
        lock(&self.waiting).len()
    }

    /// Delivers the outcomes of the commands that this process proposed.
    pub fn respond(&self, member: u64, boot: u64, outcomes: Vec<Outcome>) {
        let mut responses = WakeUps::new(send);
        let mut waiting = lock(&self.waiting);
        for Outcome { id, result, .. } in outcomes {
            if id.member == member
                && id.boot == boot
                && let Some(waiter) = waiting.remove(&id.counter)
            {
                responses.add(waiter.runtime, (waiter.sender, result));
            }
        }
        drop(waiting);
        responses.run();
    }

    /// Fails all waiters with this error, because this member will not learn the outcome of their commands.
    pub fn give_up(&self, error: &ApiError) {
        let waiting = std::mem::take(&mut *lock(&self.waiting));
        for waiter in waiting.into_values() {
            let _ = waiter.sender.send(Err(error.clone()));
        }
        let changes = std::mem::take(&mut *lock(&self.changes));
        for waiter in changes.into_values() {
            let _ = waiter.sender.send(Err(Refused::Api(error.clone())));
        }
    }

    /// Fails all current and future waiters, because this member is stopping.
    pub fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.give_up(&ApiError::Stopped);
    }

    pub fn respond_to_change(&self, counter: u64, result: Result<(), Refused>) {
        if let Some(waiter) = lock(&self.changes).remove(&counter) {
            let _ = waiter.sender.send(result);
        }
    }

    /// Fails a command that was not passed to raft, or whose outcome this member will not learn.
    pub fn reject(&self, counter: u64, error: ApiError) {
        if let Some(waiter) = lock(&self.waiting).remove(&counter) {
            let _ = waiter.sender.send(Err(error.clone()));
        }
        if let Some(waiter) = lock(&self.changes).remove(&counter) {
            let _ = waiter.sender.send(Err(Refused::Api(error)));
        }
    }
}

/// A confirmed read index.
#[derive(Debug, Clone, Copy)]
pub struct Confirmed {
    pub term: Term,
    /// This member itself leads `term`, confirmed after the read arrived.
    pub leads: bool,
}

/// Callers that wait for a confirmed read index and then, if they want to read, for that index to be applied.
#[derive(Default)]
pub struct ReadWaiters {
    state: Mutex<ReadState>,
    /// The node's `Status::alone`.
    alone: AtomicU64,
}

struct Reader {
    token: u64,
    /// Whether it also waits until the index is applied.
    until_applied: bool,
    sender: oneshot::Sender<Confirmed>,
    runtime: Option<Handle>,
}

#[derive(Default)]
struct ReadState {
    next_token: u64,
    /// Ascending by token.
    unconfirmed: VecDeque<Reader>,
    /// Since when callers have waited without any confirmation, including callers that have left.
    blocked_since: Option<Instant>,
    /// Keyed by the index that must be applied.
    unapplied: BTreeMap<u64, Vec<(Reader, Confirmed)>>,
    /// The highest commit index that a quorum has confirmed; 0 if there is none.
    heard: u64,
    applied: u64,
    closed: bool,
}

impl ReadState {
    /// Removes cancelled callers, up to the first one that still waits. None waits longer than the request timeout.
    /// Without this they would accumulate while there is no quorum or nothing is applied.
    fn forget_gone(&mut self) {
        while self.unconfirmed.front().is_some_and(|reader| reader.sender.is_closed()) {
            self.unconfirmed.pop_front();
        }
        while let Some(first) = self.unapplied.first_entry()
            && first.get().iter().all(|(reader, _)| reader.sender.is_closed())
        {
            first.remove();
        }
    }
}

impl ReadWaiters {
    /// The confirmation for a single-member cluster, which needs no ReadIndex round.
    pub fn confirmed_alone(&self) -> Option<Confirmed> {
        let term = self.alone.load(Ordering::SeqCst);
        (term > 0).then_some(Confirmed { term, leads: true })
    }

    /// Called by the driver at the end of an iteration, with the node's `Status::alone`.
    pub fn set_alone(&self, term: Term) {
        self.alone.store(term, Ordering::SeqCst);
    }

    /// Called by the driver before an iteration sends anything. Unless the node is still alone in the same term,
    /// callers need a ReadIndex round again.
    pub fn withdraw_alone(&self, term: Term) {
        if self.alone.load(Ordering::SeqCst) != term {
            self.alone.store(0, Ordering::SeqCst);
        }
    }

    /// Registers a caller, which must then request the returned token from the inbox.
    pub fn wait(&self, until_applied: bool) -> (u64, oneshot::Receiver<Confirmed>) {
        let ((response, receiver), runtime) = (oneshot::channel(), current_runtime());
        let mut state = lock(&self.state);
        state.forget_gone();
        state.next_token += 1;
        let token = state.next_token;
        if !state.closed {
            state.blocked_since.get_or_insert_with(Instant::now);
            state.unconfirmed.push_back(Reader { token, until_applied, sender: response, runtime });
        }
        (token, receiver)
    }

    /// How long callers have waited without any confirmation.
    pub(crate) fn blocked_for(&self) -> Duration {
        lock(&self.state).blocked_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// A round confirmed all tokens up to `token` at `index`.
    pub fn confirm(&self, token: u64, index: u64, confirmed: Confirmed) {
        let mut responses = WakeUps::new(send);
        let mut state = lock(&self.state);
        state.heard = state.heard.max(index);
        while state.unconfirmed.front().is_some_and(|reader| reader.token <= token) {
            let Some(reader) = state.unconfirmed.pop_front() else { break };
            if reader.until_applied && index > state.applied {
                state.unapplied.entry(index).or_default().push((reader, confirmed));
            } else {
                responses.add(reader.runtime, (reader.sender, confirmed));
            }
        }
        state.blocked_since = (token < state.next_token).then(Instant::now);
        drop(state);
        responses.run();
    }

    /// Drops, without a response, all callers that wait for an index to be applied.
    pub fn give_up(&self) {
        let mut state = lock(&self.state);
        state.unconfirmed.retain(|reader| !reader.until_applied);
        state.unapplied.clear();
    }

    /// Drops all current and future callers without a response, because this member is stopping.
    pub fn close(&self) {
        let mut state = lock(&self.state);
        state.closed = true;
        state.unconfirmed.clear();
        state.unapplied.clear();
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.state).closed
    }

    /// The highest commit index that a quorum has confirmed since this process started.
    pub fn heard(&self) -> Option<u64> {
        Some(lock(&self.state).heard).filter(|heard| *heard > 0)
    }

    /// Records that everything up to `applied` is readable, and wakes the callers that waited for it.
    pub fn applied(&self, applied: u64) {
        let mut responses = WakeUps::new(send);
        let mut state = lock(&self.state);
        state.applied = state.applied.max(applied);
        while let Some(entry) = state.unapplied.first_entry() {
            if *entry.key() > applied {
                break;
            }
            for (reader, confirmed) in entry.remove() {
                responses.add(reader.runtime, (reader.sender, confirmed));
            }
        }
        drop(state);
        responses.run();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_core::node::Payload;
    use tokio::sync::oneshot::error::TryRecvError;

    fn id(member: u64, counter: u64) -> CommandId {
        CommandId { member, boot: 1, counter }
    }

    fn withdrawn(inbox: &Inbox) -> Vec<CommandId> {
        let items = inbox.drain(std::time::Instant::now(), 0).items;
        let withdrawn = |item| match item {
            Input::Event(Event::Withdraw(id)) => id,
            _ => panic!("something else came"),
        };
        items.into_iter().map(withdrawn).collect()
    }

    #[test]
    fn a_cancelled_caller_withdraws_its_proposal() {
        let (proposals, inbox) = (Proposals::default(), Inbox::default());
        let until = Instant::now() + Duration::from_secs(60);
        drop(proposals.wait(&inbox, id(1, 1), until));
        drop(proposals.wait_change(&inbox, id(1, 2), until));
        let responded = proposals.wait(&inbox, id(1, 3), until);
        proposals.reject(3, ApiError::Stopped);
        drop(responded);
        let (waiting, _response) = proposals.wait(&inbox, id(1, 4), until);
        proposals.reject(4, ApiError::Stopped);
        waiting.settled();
        assert_eq!(proposals.pending(), 0);
        assert_eq!(withdrawn(&inbox), [id(1, 1), id(1, 2)]);
    }

    #[test]
    fn a_member_keeps_only_those_of_its_own_proposals_that_have_a_waiter() {
        let (proposals, inbox) = (Proposals::default(), Inbox::default());
        let (now, minute) = (Instant::now(), Duration::from_secs(60));
        let _late = proposals.wait(&inbox, id(1, 1), now);
        let _waits = proposals.wait(&inbox, id(1, 2), now + minute);
        let of = |id| Proposal { id, payload: Payload::Command(Bytes::new()), patience_ms: None };
        let of_earlier_boot = of(CommandId { boot: 0, ..id(1, 2) });
        let mut all = vec![of(id(1, 1)), of(id(1, 2)), of(id(1, 3)), of_earlier_boot, of(id(2, 9))];
        proposals.keep_wanted(1, 1, &mut all);
        assert_eq!(all.iter().map(|one| one.id).collect::<Vec<_>>(), [id(1, 2), id(2, 9)]);
        let patience_ms = all[0].patience_ms.unwrap();
        assert!((50_000..=60_000).contains(&patience_ms), "{patience_ms}");
        assert_eq!(all[1].patience_ms, None, "another member's");
    }

    fn waiting(read_waiters: &ReadWaiters) -> (usize, usize) {
        let state = lock(&read_waiters.state);
        (state.unconfirmed.len(), state.unapplied.len())
    }

    #[test]
    fn a_single_member_confirms_immediately_and_only_in_its_term() {
        let read_waiters = ReadWaiters::default();
        assert!(read_waiters.confirmed_alone().is_none());
        read_waiters.withdraw_alone(4);
        assert!(read_waiters.confirmed_alone().is_none(), "only the end of a turn gives the word");
        read_waiters.set_alone(4);
        read_waiters.withdraw_alone(4);
        assert!(read_waiters.confirmed_alone().is_some_and(|confirmed| confirmed.leads && confirmed.term == 4));
        read_waiters.withdraw_alone(5);
        assert!(read_waiters.confirmed_alone().is_none(), "another term");
    }

    #[test]
    fn giving_up_fails_apply_waiters_and_keeps_read_index_waiters() {
        let (proposals, inbox) = (Proposals::default(), Inbox::default());
        let (_waiting, mut response) = proposals.wait(&inbox, id(1, 1), Instant::now() + Duration::from_secs(60));
        proposals.give_up(&ApiError::TimeoutDueToConnectionLost);
        assert!(matches!(response.try_recv(), Ok(Err(ApiError::TimeoutDueToConnectionLost))));
        assert_eq!(proposals.pending(), 0);

        let read_waiters = ReadWaiters::default();
        let (token, mut unapplied) = read_waiters.wait(true);
        read_waiters.confirm(token, 7, Confirmed { term: 1, leads: false });
        let ((_, mut unconfirmed), (token, mut asks)) = (read_waiters.wait(true), read_waiters.wait(false));
        read_waiters.give_up();
        assert_eq!(waiting(&read_waiters), (1, 0));
        read_waiters.confirm(token, 8, Confirmed { term: 1, leads: false });
        assert!(asks.try_recv().is_ok() && unapplied.try_recv().is_err() && unconfirmed.try_recv().is_err());
    }

    #[test]
    fn closing_fails_current_and_future_waiters() {
        let (proposals, inbox) = (Proposals::default(), Inbox::default());
        let until = Instant::now() + Duration::from_secs(60);
        let (_waiting, mut before) = proposals.wait(&inbox, id(1, 1), until);
        let (_waiting, mut change) = proposals.wait_change(&inbox, id(1, 2), until);
        proposals.close();
        let (_waiting, mut after) = proposals.wait(&inbox, id(1, 3), until);
        assert!(matches!(before.try_recv(), Ok(Err(ApiError::Stopped))));
        assert!(matches!(change.try_recv(), Ok(Err(Refused::Api(ApiError::Stopped)))));
        assert_eq!((after.try_recv().unwrap_err(), proposals.pending()), (TryRecvError::Closed, 0));

        let read_waiters = ReadWaiters::default();
        let (_, mut before) = read_waiters.wait(true);
        read_waiters.close();
        let (_, mut after) = read_waiters.wait(false);
        assert!(
            [&mut before, &mut after]
                .into_iter()
                .all(|response| matches!(response.try_recv(), Err(TryRecvError::Closed)))
        );
        assert_eq!(waiting(&read_waiters), (0, 0));
    }

    #[test]
    fn callers_that_gave_up_are_forgotten() {
        let read_waiters = ReadWaiters::default();
        for _ in 0..100 {
            let (_, response) = read_waiters.wait(true);
            drop(response);
        }
        let (token, response) = read_waiters.wait(true);
        assert_eq!(waiting(&read_waiters), (1, 0), "without a quorum");
        read_waiters.applied(6);
        read_waiters.confirm(token, 7, Confirmed { term: 1, leads: false });
        assert_eq!(waiting(&read_waiters), (0, 1));
        drop(response);
        let (token, mut response) = read_waiters.wait(true);
        assert_eq!(waiting(&read_waiters), (1, 0), "and while nothing is applied");
        read_waiters.confirm(token, 8, Confirmed { term: 1, leads: false });
        assert!(response.try_recv().is_err());
        read_waiters.applied(8);
        assert!(response.try_recv().is_ok());
        assert_eq!((waiting(&read_waiters), read_waiters.heard()), ((0, 0), Some(8)));
    }
}
