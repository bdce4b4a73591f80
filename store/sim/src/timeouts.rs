//! Request timeouts: a request lives as long as its client waits. The server's `waiters.rs` tells the node the same.

use quorate_core::command;
use quorate_core::log::{Entry, EntryKind};
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::Role;

use crate::clients::{Asked, Operation};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::event::What;
use crate::host::Process;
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

/// The timeout that is passed to the node.
pub(crate) fn patience_ms(env: &Env, micros: u64) -> Option<u32> {
    Some(if env.has(Bug::NeverExpire) { FOR_EVER_MS } else { milliseconds(micros) })
}

/// Handles a client's timeout. Its member is either notified or relies on the deadline.
pub(crate) fn give_up(env: &mut Env, asked: &Asked) {
    let Asked::Write { id, .. } = asked else { return };
    env.world.timeouts.given_up(env.now, *id);
    if !env.has(Bug::NeverExpire) && env.chance.percent(NOTICED_PERCENT) {
        let at = env.now + env.chance.between(50, 3_000);
        env.at(at, What::Withdraw { command: *id });
    }
}

impl Process {
    /// Drops the proposals that no client waits for, and updates the timeouts of the rest. Called before proposals are
    /// forwarded and when they are returned.
    pub(crate) fn keep_wanted(&self, cluster: &Cluster, mut proposals: Vec<Proposal>) -> Vec<Proposal> {
        if cluster.env.has(Bug::NeverExpire) {
            return proposals;
        }
        proposals.retain_mut(|proposal| {
            if proposal.id.member != self.id || proposal.id.boot != self.boot {
                return proposal.id.member != self.id;
            }
            // The member's own proposals are kept.
            let Some(operation) = self.waiting.get(&proposal.id.counter) else { return true };
            let left_ms =
                cluster.clients.operations.get(operation).map_or(0, |operation| operation.left_ms(cluster.env.now));
            proposal.patience_ms = Some(left_ms);
            left_ms > 0
        });
        proposals
    }

    /// Tells the node how much time passed without ticks. Called before the first event after a pause.
    pub(crate) fn note_pause(&mut self, now: u64, tick_micros: u64) {
        let late = now.saturating_sub(self.tick_due + tick_micros);
        if late > 0 && self.tick_due > 0 {
            self.events.push(Event::Paused { ms: late / 1_000 });
            self.tick_due = now;
        }
    }

    /// Reports to the timeout checker the entries of its own term that a leader appends.
    pub(crate) fn judge_proposed(&self, env: &mut Env, entries: &[Entry]) {
        if env.world.timeouts.is_idle() {
            return;
        }
        let status = self.node.status();
        let is_new = |entry: &&Entry| entry.term == status.term && entry.kind == EntryKind::Normal;
        for entry in entries.iter().filter(|_| status.role == Role::Leader).filter(is_new) {
            // A decoding error is reported when the entry is applied.
            let commands = command::decode(entry.data.clone()).unwrap_or_default();
            for command in commands.iter().filter(|command| !command.is_stamp()) {
                env.world.timeouts.proposed(env.now, self.id, command.id);
            }
        }
    }
}
