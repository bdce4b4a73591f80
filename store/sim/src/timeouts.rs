//! Request timeouts: a request lives as long as its client waits. The server's `waiters.rs` tells the node the same.

use quorate_core::command;
use quorate_core::log::{Entry, EntryKind};
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Role;

use crate::clients::{Asked, Operation};
use crate::cluster::{Cluster, What};
use crate::host::Host;
use crate::options::Bug;

/// Share of timed-out clients whose disconnect the member notices. For the others it only knows the deadline.
const NOTICED_PERCENT: u64 = 50;
/// For the planted bug.
const FOR_EVER_MS: u32 = 1 << 30;

fn milliseconds(micros: u64) -> u32 {
    u32::try_from(micros / 1_000).unwrap_or(u32::MAX)
}

impl Operation {
    /// The time left until the client's deadline.
    fn left_ms(&self, now: u64) -> u32 {
        milliseconds((self.began + self.timeout_micros).saturating_sub(now))
    }
}

impl Cluster {
    /// The timeout that is passed to the node.
    pub(crate) fn patience_ms(&self, micros: u64) -> Option<u32> {
        Some(if self.options.bug == Some(Bug::NeverExpire) { FOR_EVER_MS } else { milliseconds(micros) })
    }

    /// Handles a client's timeout. Its member is either notified or relies on the deadline.
    pub(crate) fn give_up(&mut self, asked: &Asked) {
        let Asked::Write { id, .. } = asked else { return };
        self.world.timeouts.given_up(self.now, *id);
        if self.options.bug != Some(Bug::NeverExpire) && self.chance.percent(NOTICED_PERCENT) {
            let at = self.now + self.chance.between(50, 3_000);
            self.at(at, What::Withdraw { command: *id });
        }
    }

    /// Drops the proposals that no client waits for, and updates the timeouts of the rest. Called before proposals are
    /// forwarded and when they are returned.
    pub(crate) fn keep_wanted(&self, host: &Host, mut proposals: Vec<Proposal>) -> Vec<Proposal> {
        let Some(process) = host.process.as_ref().filter(|_| self.options.bug != Some(Bug::NeverExpire)) else {
            return proposals;
        };
        proposals.retain_mut(|proposal| {
            if proposal.id.member != host.id || proposal.id.boot != host.boot {
                return proposal.id.member != host.id;
            }
            // The member's own proposals are kept.
            let Some(operation) = process.waiting.get(&proposal.id.counter) else { return true };
            let left_ms = self.operations.get(operation).map_or(0, |operation| operation.left_ms(self.now));
            proposal.patience_ms = Some(left_ms);
            left_ms > 0
        });
        proposals
    }

    /// Tells the node how much time passed without ticks. Called before the first event after a pause.
    pub(crate) fn note_pause(&mut self, host: &mut Host) {
        let (now, tick_micros) = (self.now, host.tick_micros);
        let Some(process) = &mut host.process else { return };
        let late = now.saturating_sub(process.tick_due + tick_micros);
        if late > 0 && process.tick_due > 0 {
            process.events.push(Event::Paused { ms: late / 1_000 });
            process.tick_due = now;
        }
    }

    /// Reports to the timeout checker the entries of its own term that a leader appends.
    pub(crate) fn judge_proposed(&mut self, host: &Host, entries: &[Entry]) {
        let Some(process) = host.process.as_ref().filter(|_| !self.world.timeouts.is_idle()) else { return };
        let status = process.node.status();
        let is_new = |entry: &&Entry| entry.term == status.term && entry.kind == EntryKind::Normal;
        for entry in entries.iter().filter(|_| status.role == Role::Leader).filter(is_new) {
            // A decoding error is reported when the entry is applied.
            let commands = command::decode(entry.data.clone()).unwrap_or_default();
            for command in commands.iter().filter(|command| !command.is_stamp()) {
                self.world.timeouts.proposed(self.now, command.id);
            }
        }
    }
}
