//! The bounded proposal queue. Each turn packs waiting proposals into one entry. A follower forwards them to the leader
//! over Quorate's peer protocol.
//!
//! A forwarded proposal is appended in the term that it was sent to, or returned. `in_flight` relies on that to propose lost commands
//! again. Raft's built-in forwarding is not used, because it drops proposals silently.
//!
//! A proposal lives only as long as its client waits. If the client times out before there is a leader, the proposal is
//! dropped, so that it cannot overwrite the client's later writes. A proposal that raft or a leader has already
//! received may still take effect, which is why the outcome of a request that timed out is unknown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::in_flight::{Attempt, Fate};
use super::{Effect, Node};
use crate::command::{BatchBuilder, Command, CommandId, STAMP_BYTES};
use crate::log::{MemberId, Term};
use crate::membership::{Change, Proposed};
use crate::replica::{Dropped, Role};

/// Limits on queued proposals. Above either one, new proposals are rejected with etcd's "too many requests".
pub(super) const QUEUE_ITEMS_MAX: usize = 65_536;
pub(super) const QUEUE_BYTES_MAX: usize = 128 << 20;
/// Commands are packed into one entry up to this many bytes; a larger command gets a separate entry.
pub(super) const ENTRY_BYTES_MAX: usize = 1 << 20;
/// While this many persists are outstanding on the leader and not committed, new proposals accumulate for the next entry.
const PERSISTS_OUTSTANDING_MAX: usize = 2;
/// The default request timeout is this plus two election timeouts. It applies to proposals that carry no timeout.
const REQUEST_TIMEOUT_MS_BASE: u64 = 5_000;
/// After a pause of an election timeout or more, a leader rejects forwarded proposals for this many ticks. They may
/// have waited in the connection for the whole pause, and only the sender knows which clients are still waiting.
const REJECT_AFTER_PAUSE_TICKS: u64 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// `command::encode` of the command.
    Command(Bytes),
    /// A membership change, which gets a separate entry.
    Change(Proposed),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub id: CommandId,
    pub payload: Payload,
    /// The client's remaining timeout, in milliseconds. `None` if unknown, because older members do not send it.
    pub patience_ms: Option<u32>,
}

impl Proposal {
    /// Its approximate size in memory.
    pub fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Command(data) => data.len(),
            Payload::Change(_) => 512,
        }
    }
}

/// A proposal and its client's deadline on the queue's clock.
#[derive(Debug)]
struct Waiting {
    until_ms: u64,
    /// See `Attempt::is_repeated`.
    is_repeated: bool,
    proposal: Proposal,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// Queued proposals whose clients have stopped waiting. They are skipped when they reach the head.
    withdrawn: BTreeSet<CommandId>,
    /// The queue's clock: milliseconds of all ticks and pauses.
    pub now_ms: u64,
    /// Sequence of the last message in which this member forwarded proposals.
    forwarded: u64,
    /// The leader and the term of that message.
    forwarded_to: (MemberId, Term),
    /// The leader and term that rejected that message, and the tick of the rejection.
    rejected_by: Option<((MemberId, Term), u64)>,
    /// The term in which the queued proposals of other members were accepted; `None` if there are none.
    accepted_in: Option<Term>,
    /// Forwarded proposals are rejected until this tick.
    rejects_until: u64,
    /// Boot and sequence of the last message from each member. A message that arrives twice is dropped.
    taken: BTreeMap<MemberId, (u64, u64)>,
}

impl Queue {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn has_capacity_for(&self, proposal: &Proposal) -> bool {
        self.waiting.len() < QUEUE_ITEMS_MAX && self.bytes + proposal.bytes() <= QUEUE_BYTES_MAX
    }

    fn is_abandoned(&self, Waiting { until_ms, proposal, .. }: &Waiting) -> bool {
        *until_ms <= self.now_ms || !self.withdrawn.is_empty() && self.withdrawn.contains(&proposal.id)
    }

    /// Drops abandoned proposals from the head of the queue. Others are dropped when they reach the head.
    fn drop_abandoned(&mut self) {
        while self.waiting.front().is_some_and(|first| self.is_abandoned(first)) {
            self.pop();
        }
    }

    /// The first proposal whose client still waits.
    pub fn first_wanted(&mut self) -> Option<&Proposal> {
        self.drop_abandoned();
        self.waiting.front().map(|first| &first.proposal)
    }

    /// Takes all proposals whose clients still wait.
    pub fn take_all(&mut self) -> Vec<Proposal> {
        std::iter::from_fn(|| self.pop_wanted()).map(|waiting| waiting.proposal).collect()
    }

    /// Takes the first proposal whose client still waits, with its remaining timeout.
    fn pop_wanted(&mut self) -> Option<Waiting> {
        self.drop_abandoned();
        let mut first = self.pop()?;
        first.proposal.patience_ms = Some(u32::try_from(first.until_ms - self.now_ms).unwrap_or(u32::MAX));
        Some(first)
    }

    fn pop(&mut self) -> Option<Waiting> {
        let first = self.waiting.pop_front()?;
        self.bytes -= first.proposal.bytes();
        if self.waiting.is_empty() {
            self.withdrawn.clear();
        } else if !self.withdrawn.is_empty() {
            self.withdrawn.remove(&first.proposal.id);
        }
        Some(first)
    }

    fn push_back(&mut self, waiting: Waiting) {
        self.bytes += waiting.proposal.bytes();
        self.waiting.push_back(waiting);
    }

    fn push_front(&mut self, waiting: Waiting) {
        self.bytes += waiting.proposal.bytes();
        self.waiting.push_front(waiting);
    }
}

impl Node {
    pub(super) fn enqueue(&mut self, proposal: Proposal, effects: &mut Vec<Effect>) {
        if !self.proposals.has_capacity_for(&proposal) {
            effects.push(Effect::Overloaded(proposal.id));
            return;
        }
        self.proposals.push_back(self.waiting(proposal));
    }

    /// The client stopped waiting for this proposal, which may have left the queue long ago.
    pub(super) fn withdraw(&mut self, id: CommandId) {
        self.in_flight.remove(id);
        // If this set is full, the proposal is dropped at its deadline instead.
        if !self.proposals.waiting.is_empty() && self.proposals.withdrawn.len() < QUEUE_ITEMS_MAX {
            self.proposals.withdrawn.insert(id);
        }
    }

    pub(super) fn age_proposals(&mut self, ms: u64) {
        self.proposals.now_ms += ms;
        self.proposals.drop_abandoned();
        self.in_flight.expire(self.proposals.now_ms);
    }

    /// The process was paused.
    pub(super) fn paused(&mut self, ms: u64) {
        self.age_proposals(ms);
        if ms >= self.replica.election_ticks() as u64 * self.tick_ms {
            self.proposals.rejects_until = self.ticks + REJECT_AFTER_PAUSE_TICKS;
        }
    }

    fn waiting(&self, proposal: Proposal) -> Waiting {
        Waiting { until_ms: self.deadline_ms(proposal.patience_ms), is_repeated: false, proposal }
    }

    /// The deadline of a proposal on the queue's clock. One tick is added so that it is never dropped early, because the
    /// next tick may come immediately and still count in full.
    pub(super) fn deadline_ms(&self, timeout_ms: Option<u32>) -> u64 {
        let usual_ms = || REQUEST_TIMEOUT_MS_BASE + 2 * self.replica.election_ticks() as u64 * self.tick_ms;
        let timeout_ms = timeout_ms.map_or_else(usual_ms, u64::from);
        self.proposals.now_ms.saturating_add(timeout_ms).saturating_add(self.tick_ms)
    }

    /// Takes the first proposal whose client still waits, for sending it to the leader.
    pub(super) fn take_tracked(&mut self) -> Option<Proposal> {
        let waiting = self.proposals.pop_wanted()?;
        self.track(&waiting);
        Some(waiting.proposal)
    }

    /// Starts to track a proposal that has left the queue, if it is a command of this member.
    fn track(&mut self, Waiting { until_ms, is_repeated, proposal }: &Waiting) {
        if let Payload::Command(data) = &proposal.payload
            && proposal.id.member == self.replica.id()
        {
            let (leader, term) = (self.replica.leader(), self.replica.term());
            let attempt = Attempt { leader, term, until_ms: *until_ms, is_repeated: *is_repeated };
            self.in_flight.insert(proposal.id, data, attempt);
        }
    }

    /// Queues the commands again that former leaders have lost, and fails those whose outcome is unknown.
    pub(super) fn settle_ended_terms(&mut self, effects: &mut Vec<Effect>) {
        for (id, fate) in self.in_flight.take_ended(self.apply.applied()).into_iter().rev() {
            match fate {
                Fate::Lost { data, until_ms } => {
                    let proposal = Proposal { id, payload: Payload::Command(data), patience_ms: None };
                    self.proposals.push_front(Waiting { until_ms, is_repeated: true, proposal });
                }
                Fate::Unknown => effects.push(Effect::OutcomeUnknown(id)),
            }
        }
    }

    /// Returns the queued proposals of other members, if this member no longer leads the term that they were sent to.
    fn return_forwarded(&mut self, effects: &mut Vec<Effect>) {
        let leads = (self.replica.role() == Role::Leader).then(|| self.replica.term());
        if self.proposals.accepted_in.take_if(|term| Some(*term) != leads).is_none() {
            return;
        }
        let all = std::iter::from_fn(|| self.proposals.pop_wanted());
        let (own, of_others): (Vec<_>, Vec<_>) =
            all.partition(|waiting| waiting.proposal.id.member == self.replica.id());
        own.into_iter().for_each(|waiting| self.proposals.push_back(waiting));
        self.reject_proposals(of_others.into_iter().map(|waiting| waiting.proposal).collect(), effects);
    }

    /// Puts rejected or unsent proposals back at the head of the queue, in order. They are not resent to the same
    /// leader before the next tick, because it would reject them again.
    ///
    /// Other members' proposals are returned to them, because only they know how much of the timeout is left.
    pub(super) fn take_back(&mut self, proposals: Vec<Proposal>, effects: &mut Vec<Effect>) {
        let (own, of_others): (Vec<_>, _) =
            proposals.into_iter().partition(|proposal| proposal.id.member == self.replica.id());
        self.reject_proposals(of_others, effects);
        for proposal in own.into_iter().rev() {
            let rejected_by = match proposal.payload {
                Payload::Command(_) => self.in_flight.reject(proposal.id).map(|attempt| (attempt.leader, attempt.term)),
                Payload::Change(_) => Some(self.proposals.forwarded_to),
            };
            if let Some(leader) = rejected_by {
                self.proposals.rejected_by = Some((leader, self.ticks));
                self.proposals.push_front(self.waiting(proposal));
            }
        }
    }

    /// Accepts as many forwarded proposals as fit in the queue, if this member is the leader of the term that they
    /// address. Duplicate messages are dropped. All other proposals are rejected, so the sender knows that they have
    /// had no effect.
    pub(super) fn take_forwarded(
        &mut self,
        from: MemberId,
        boot: u64,
        sequence: u64,
        term: Term,
        proposals: Vec<Proposal>,
        effects: &mut Vec<Effect>,
    ) {
        let taken = self.proposals.taken.entry(from).or_default();
        // A different boot counter means another process, even if it is lower: an old copy of the member's directory may have been
        // restored.
        if boot == taken.0 && sequence <= taken.1 {
            return;
        }
        *taken = (boot, sequence);
        let may_be_old = self.ticks < self.proposals.rejects_until;
        if self.replica.role() != Role::Leader || self.replica.term() != term || may_be_old {
            effects.push(Effect::Refuse { to: from, proposals });
            return;
        }
        self.return_forwarded(effects);
        self.proposals.accepted_in = Some(term);
        // Accept a prefix, because a busy leader may never have space for all of them.
        let mut proposals = proposals.into_iter().peekable();
        while let Some(proposal) = proposals.next_if(|proposal| self.proposals.has_capacity_for(proposal)) {
            self.proposals.push_back(self.waiting(proposal));
        }
        let proposals: Vec<Proposal> = proposals.collect();
        if !proposals.is_empty() {
            effects.push(Effect::Refuse { to: from, proposals });
        }
    }

    /// Drains the queue into raft if this member is the leader, or forwards it to the leader. Without a leader the
    /// proposals wait.
    pub(super) fn propose_waiting(&mut self, effects: &mut Vec<Effect>) {
        self.return_forwarded(effects);
        if self.replica.is_mixed() || !self.forwarded.is_empty() {
            self.propose_entries(effects);
        }
        if self.replica.is_mixed() || self.proposals.waiting.is_empty() {
            return;
        }
        if self.replica.role() == Role::Leader {
            self.propose_as_leader(effects);
        } else if self.replica.leader() != 0 {
            self.forward(effects);
        }
    }

    fn forward(&mut self, effects: &mut Vec<Effect>) {
        let to = (self.replica.leader(), self.replica.term());
        if self.proposals.rejected_by == Some((to, self.ticks)) {
            return;
        }
        let proposals: Vec<Proposal> = std::iter::from_fn(|| self.take_tracked()).collect();
        if proposals.is_empty() {
            return;
        }
        self.proposals.forwarded_to = to;
        self.proposals.forwarded += 1;
        effects.push(Effect::Forward { to: to.0, sequence: self.proposals.forwarded, term: to.1, proposals });
    }

    /// Whether this leader's log and database keep up with its proposals.
    pub(super) fn may_append(&self) -> bool {
        self.persists.outstanding_above(self.replica.commit()) < PERSISTS_OUTSTANDING_MAX
            && self.log_has_capacity()
            && self.keeps_up()
    }

    fn propose_as_leader(&mut self, effects: &mut Vec<Effect>) {
        if self.replica.transferring_to().is_some() {
            return;
        }
        while self.may_append() {
            self.proposals.drop_abandoned();
            let Some(first) = self.proposals.waiting.front() else { return };
            let proposed = match &first.proposal.payload {
                Payload::Change(proposed) => {
                    let proposed = proposed.clone();
                    self.propose_change(&proposed)
                }
                Payload::Command(_) => self.propose_batch(),
            };
            if proposed.is_err() {
                // Raft did not accept the proposal, so it stays at the head.
                return;
            }
            self.pump(effects);
        }
    }

    fn propose_change(&mut self, proposed: &Proposed) -> Result<(), Dropped> {
        self.replica.propose_change(&proposed.change, proposed.encode())?;
        self.proposals.pop();
        Ok(())
    }

    /// Leaves a joint configuration: every leader that knows the commit index proposes this until it succeeds. Raft's
    /// auto-leave can be lost together with the leader that entered the configuration.
    pub(super) fn leave_joint(&mut self) {
        if !self.replica.leads_with_commit() || !self.replica.is_joint() || self.replica.needs_outgoing_voters() {
            return;
        }
        let leave = Proposed { id: CommandId::default(), change: Change::Leave, expected_index: None, learners_max: 0 };
        // This fails while another change is pending or leadership is being transferred; the next turn tries again.
        let _ = self.replica.propose_change(&leave.change, leave.encode());
    }

    fn propose_batch(&mut self) -> Result<(), Dropped> {
        let queue = &self.proposals;
        // The number of waiting proposals that are taken or skipped, and the bytes of those that are taken.
        let (mut passed, mut bytes) = (0, self.commit_time_ms.map_or(0, |_| STAMP_BYTES));
        let mut commands = Vec::new();
        for waiting in &queue.waiting {
            if !queue.is_abandoned(waiting) {
                let Payload::Command(data) = &waiting.proposal.payload else { break };
                if !commands.is_empty() && 1 + bytes + data.len() > ENTRY_BYTES_MAX {
                    break;
                }
                bytes += data.len();
                commands.push(data);
            }
            passed += 1;
        }
        let mut batch = BatchBuilder::with_capacity(bytes);
        match self.commit_time_ms {
            Some(unix_ms) => {
                batch.push(&Command::stamp(unix_ms));
                commands.into_iter().for_each(|data| batch.push_encoded(data));
            }
            // A follower that has not applied a downgrade yet still sends origins.
            None => commands.into_iter().for_each(|data| batch.push_without_origin(data)),
        }
        self.replica.propose(batch.finish())?;
        // A sole voter commits whatever it appends.
        let may_be_lost = !self.replica.is_sole_voter();
        for _ in 0..passed {
            let was_taken = self.proposals.waiting.front().is_some_and(|first| !self.proposals.is_abandoned(first));
            if let Some(waiting) = self.proposals.pop().filter(|_| was_taken && may_be_lost) {
                self.track(&waiting);
            }
        }
        Ok(())
    }
}
