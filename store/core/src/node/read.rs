//! Linearizable reads. One ReadIndex round confirms all reads that had arrived when it started (Raft thesis 6.4).
//! A follower confirms the term itself if it can (`replica/direct_read.rs`).
//!
//! A round's context consists of member, boot and a counter, and is never reused, because reuse could cause a stale
//! read. When the term, the leader or this member's role changes, pending rounds are abandoned, and a new round with a
//! new context serves their reads.
//!
//! If a round is late, another one starts, because its message may have been lost. A late response is still accepted.
//! Otherwise no round would succeed on a network slower than this limit, such as one with 200 ms in each direction.
//!
//! A new leader drops requests until the first entry of its term is committed. A follower therefore repeats its round as
//! soon as it learns of that commit. It does not wait for the commit, because a lagging follower may not learn of it for long.

use std::collections::{BTreeSet, VecDeque};

use super::{Effect, Node};
use crate::log::{Index, MemberId, Term};
use crate::replica::{ReadReady, ReadResponse, Role};

/// A new round starts if the last one has no response after this many ticks. A request to a leader that has just failed
/// is lost silently.
const ROUND_TICKS_MAX: u64 = 5;
/// Maximum number of pending rounds: more than can start within one request's timeout.
const ROUNDS_MAX: usize = 32;

#[derive(Debug)]
struct Round {
    context: Vec<u8>,
    /// Confirms all tokens up to this one.
    token: u64,
    began_at_tick: u64,
    /// The leader was known to have committed an entry of its term.
    is_after_commit: bool,
    term: Term,
    leader: MemberId,
    /// The leader's commit index, once it has responded.
    index: Option<Index>,
    /// A follower may have committed the entries up to this one, and acknowledged them (`replica/early_commit.rs`).
    announced: Index,
    /// How many other voters must confirm the term, and those that have.
    needed: usize,
    confirmed_by: BTreeSet<MemberId>,
}

impl Round {
    /// The index at which its reads can be served. It is never an uncommitted one, which the next leader's log might not reach.
    fn result(&self, commit: Index) -> Option<Index> {
        let index = self.index.filter(|_| self.confirmed_by.len() >= self.needed)?;
        (self.announced <= index.max(commit)).then_some(index.max(self.announced))
    }
}

#[derive(Debug)]
pub(super) struct Rounds {
    member: MemberId,
    boot: u64,
    counter: u64,
    requested: u64,
    confirmed: u64,
    /// Pending rounds, oldest first. Invariant: all have the same term and leader; contexts and tokens increase.
    pending: VecDeque<Round>,
}

impl Rounds {
    pub fn new(member: MemberId, boot: u64) -> Rounds {
        Rounds { member, boot, counter: 0, requested: 0, confirmed: 0, pending: VecDeque::new() }
    }

    pub fn request(&mut self, token: u64) {
        self.requested = self.requested.max(token);
    }

    /// Abandons the pending rounds. A new round will serve their reads.
    pub fn abandon(&mut self) {
        self.pending.clear();
    }

    fn find(&mut self, context: &[u8]) -> Option<&mut Round> {
        self.pending.iter_mut().find(|round| round.context == context)
    }

    pub(super) fn next_context(&mut self) -> Vec<u8> {
        self.counter += 1;
        [self.member, self.boot, self.counter].iter().flat_map(|part| part.to_be_bytes()).collect()
    }
}

impl Node {
    pub(super) fn start_read_round(&mut self) {
        let (term, leader) = (self.replica.term(), self.replica.leader());
        self.reads.pending.retain(|round| round.term == term && round.leader == leader);
        let may_be_lost = |round: &Round| {
            self.ticks >= round.began_at_tick + ROUND_TICKS_MAX
                || (!round.is_after_commit && self.replica.has_commit_in_term())
        };
        if self.reads.pending.back().is_some_and(|newest| !may_be_lost(newest)) {
            return;
        }
        if self.reads.requested == self.reads.confirmed || leader == 0 {
            return;
        }
        if self.replica.role() == Role::Leader && !self.replica.leads_with_commit() {
            // The new leader does not know the commit index until the first entry of its term is committed.
            return;
        }
        let context = self.reads.next_context();
        if self.reads.pending.len() == ROUNDS_MAX {
            self.reads.pending.pop_front();
        }
        // After a late round, the leader may reach voters that this member does not.
        let is_first = self.reads.pending.is_empty();
        let needed = self.replica.start_read(context.clone(), |id| is_first && self.health.is_worth_asking(id, leader));
        self.reads.pending.push_back(Round {
            context,
            token: self.reads.requested,
            began_at_tick: self.ticks,
            is_after_commit: self.replica.has_commit_in_term(),
            term,
            leader,
            index: None,
            announced: self.replica.announced(term),
            needed,
            confirmed_by: BTreeSet::new(),
        });
    }

    /// Records raft's results and the other responses, and ends the newest round that is complete.
    pub(super) fn take_reads(&mut self, reads: Vec<ReadReady>, effects: &mut Vec<Effect>) {
        let (term, leader, commit) = (self.replica.term(), self.replica.leader(), self.replica.commit());
        self.reads.pending.retain(|round| round.term == term && round.leader == leader);
        for ReadReady { context, index } in reads {
            if let Some(round) = self.reads.find(&context) {
                (round.index, round.needed) = (Some(index), 0);
            }
        }
        for ReadResponse { context, from, index, announced, has_quorum } in self.replica.take_read_responses() {
            let Some(round) = self.reads.find(&context) else { continue };
            if index.is_some() {
                (round.index, round.announced) = (index, announced);
            } else if from != leader {
                round.confirmed_by.insert(from);
            }
            if has_quorum {
                round.needed = 0;
            }
        }
        let mut results = self.reads.pending.iter().enumerate().rev();
        let Some((at, token, index)) = results.find_map(|(at, round)| Some((at, round.token, round.result(commit)?)))
        else {
            return;
        };
        // Earlier rounds confirm nothing more than this one.
        self.reads.pending.drain(..=at);
        self.reads.confirmed = token;
        effects.push(Effect::ReadReady { token, index, term, leads: self.replica.role() == Role::Leader });
        // Reads that arrived during the round need a new round.
        self.start_read_round();
    }
}
