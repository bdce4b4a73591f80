//! Proposals in a mixed cluster: each is one of etcd's entries, and followers forward them as Raft messages.
//!
//! This member's commands are translated only when they leave the queue, so those that still wait when the cluster is finalized take the
//! usual way. A forwarded entry may be appended in any later term, so it is never proposed again.

use std::collections::VecDeque;

use super::propose::{ENTRY_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_ITEMS_MAX};
use super::{Effect, Node, Payload};
use crate::command::{self, Request, etcd};
use crate::log::{Entry, EntryKind};
use crate::replica::{Message, Role};

/// The entries that other members have forwarded, each with its deadline on the queue's clock.
#[derive(Debug, Default)]
pub(super) struct Forwarded {
    entries: VecDeque<(u64, Entry)>,
    bytes: usize,
}

impl Forwarded {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn pop_if(&mut self, is_taken: impl Fn(u64, &Entry) -> bool) -> Option<Entry> {
        let (_, entry) = self.entries.pop_front_if(|(until_ms, entry)| is_taken(*until_ms, entry))?;
        self.bytes -= entry.data.len();
        Some(entry)
    }
}

impl Node {
    /// Sets whether the next turns speak etcd's peer protocol. Call it before `set_clock`.
    pub fn set_mixed(&mut self, is_mixed: bool) {
        self.replica.set_mixed(is_mixed);
    }

    /// Queues the entries of a proposal. Their proposer cannot be notified, so those that do not fit are dropped.
    pub(super) fn take_entries(&mut self, message: Message) {
        let (until_ms, queue) = (self.deadline_ms(None), &mut self.forwarded);
        for entry in message.into_entries() {
            if queue.entries.len() < QUEUE_ITEMS_MAX && queue.bytes + entry.data.len() <= QUEUE_BYTES_MAX {
                queue.bytes += entry.data.len();
                queue.entries.push_back((until_ms, entry));
            }
        }
    }

    /// Appends or forwards the waiting entries, and in a mixed cluster this member's proposals too.
    pub(super) fn propose_entries(&mut self, effects: &mut Vec<Effect>) {
        while self.forwarded.pop_if(|until_ms, _| until_ms <= self.proposals.now_ms).is_some() {}
        while self.replica.role() != Role::Leader || self.may_append() {
            // Separate batches keep either kind from starving the other.
            let forwarded = self.propose_entry_batch(|node| {
                let Node { forwarded, replica, .. } = node;
                forwarded.pop_if(|_, entry| replica.accepts(entry.kind))
            });
            let own = self.replica.is_mixed() && self.propose_entry_batch(|node| node.next_own_entry(effects));
            if !forwarded && !own {
                return;
            }
            self.pump(effects);
        }
    }

    /// Returns whether there was an entry. A membership change ends the batch, because only one may be pending.
    fn propose_entry_batch(&mut self, mut next: impl FnMut(&mut Node) -> Option<Entry>) -> bool {
        let (mut entries, mut bytes) = (Vec::<Entry>::new(), 0);
        while bytes < ENTRY_BYTES_MAX
            && entries.last().is_none_or(|last| last.kind == EntryKind::Normal)
            && let Some(entry) = next(self)
        {
            bytes += entry.data.len();
            entries.push(entry);
        }
        if !entries.is_empty() {
            self.replica.propose_entries(&entries);
        }
        !entries.is_empty()
    }

    fn next_own_entry(&mut self, effects: &mut Vec<Effect>) -> Option<Entry> {
        loop {
            let is_change = matches!(self.proposals.first_wanted()?.payload, Payload::Change(_));
            if !self.replica.accepts(if is_change { EntryKind::Membership } else { EntryKind::Normal }) {
                return None;
            }
            let proposal = self.take_tracked()?;
            let command = match proposal.payload {
                Payload::Change(proposed) => return Some(self.replica.change_entry(&proposed)),
                Payload::Command(mut data) => command::decode_command(&mut data).ok(),
            };
            // etcd's revocation is unconditional, and a later leader may have renewed the lease.
            let leads = (self.replica.role() == Role::Leader).then(|| self.replica.term());
            let is_stale = |request: &Request| matches!(request, Request::LeaseRevoke { expiry: Some(expiry), .. } if Some(expiry.term) != leads);
            match command.filter(|command| !is_stale(&command.request)).and_then(etcd::encode) {
                Some(data) => return Some(Entry { index: 0, term: 0, kind: EntryKind::Normal, data }),
                None => {
                    self.in_flight.remove(proposal.id);
                    effects.push(Effect::OutcomeUnknown(proposal.id));
                }
            }
        }
    }
}
