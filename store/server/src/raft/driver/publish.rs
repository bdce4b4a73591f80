//! Publishes raft's state (role, leader, term, commit) for other threads, and reacts when role or leader change. The storage thread publishes
//! what is applied.

use std::time::Instant;

use quorate_core::lease::Duty;
use quorate_core::node::Status as NodeStatus;

use super::{Fatal, Loop};

impl Loop {
    /// Publishes role, leader and term. This happens before entries are applied, so that a client that has its response
    /// sees the term of that response. It also happens before anything is sent: a member that is no longer the sole
    /// voter must stop confirming reads locally before other members see the result of the turn.
    pub(super) fn publish_term(&mut self) {
        let now = self.driver.node.status();
        self.store.read_waiters().withdraw_alone(now.alone);
        let known = |before: NodeStatus| (before.role, before.leader, before.term);
        if self.published.map(known) != Some(known(now)) {
            self.driver.snapshots.set_term(now.term);
            self.store.publisher().update_status(|status| {
                (status.role, status.leader, status.term) = (now.role, now.leader, now.term);
            });
        }
    }

    /// Publishes the state after a turn.
    pub(super) fn publish(&mut self) {
        self.publish_changes();
        // The lessor already knows the term.
        self.store.read_waiters().set_alone(self.driver.node.status().alone);
    }

    /// Publishes the state if it changed, and wakes all tasks that wait for a change.
    fn publish_changes(&mut self) {
        let now = self.driver.node.status();
        let before = self.published;
        if before == Some(now) && self.changes == 0 {
            return;
        }
        self.published = Some(now);
        if let Some(before) = before
            && before.leader != 0
            && now.leader != before.leader
        {
            self.leader_lost = Some(Instant::now());
        }
        if now.leader != 0 && before.is_none_or(|before| before.leader != now.leader) {
            self.store.metrics().server.leader_changes.inc();
            if now.leader == self.store.identity().member_id
                && self.leader_lost.is_some()
                && self.transferred_term != Some(now.term)
            {
                self.store.metrics().server.unplanned_elections.inc();
            }
        }
        let store = self.store.clone();
        let disk_full = self.disk_full();
        store.publisher().update_status(|status| {
            (status.role, status.leader, status.term) = (now.role, now.leader, now.term);
            // Entries that were applied concurrently are committed too.
            status.committed = now.commit.max(status.applied);
            status.leader_lost = self.leader_lost;
            status.disk_full.clone_from(&disk_full);
            status.catches_up = self.full.catches_up();
        });
        self.notify_lessor(before, now);
        let moved = before.is_none_or(|before| {
            (before.role, before.leader, before.term, before.leads_with_commit)
                != (now.role, now.leader, now.term, now.leads_with_commit)
        });
        if moved {
            let id = |id: u64| format!("{id:x}");
            tracing::info!(role = ?now.role, term = now.term, leader = id(now.leader), "raft state changed");
        }
        if moved || self.changes > 0 || before.is_none_or(|before| before.applied != now.applied) {
            store.publisher().notify_changes();
        }
        self.changes = 0;
    }

    /// Leases expire only on a leader that knows the commit index. A new leader gives every lease its full TTL again.
    fn notify_lessor(&self, before: Option<NodeStatus>, now: NodeStatus) {
        let store = &self.store;
        match Duty::after(before.as_ref(), &now) {
            Duty::Promote { term } => store.lessor().promote(term, store.timers().election),
            Duty::Demote => store.lessor().demote(),
            Duty::Unchanged => {}
        }
    }

    /// Periodic work, at every tick.
    pub(super) fn every_tick(&mut self) -> Result<(), Fatal> {
        let status = self.driver.node.status();
        self.driver.stall.tick(status.commit, self.driver.node.last_index());
        self.driver.log.hint_commit(status.commit)?;
        self.watch_disk()?;
        self.rebuild_step();
        self.prepare_for_older()
    }
}
