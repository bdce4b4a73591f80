//! The snapshot that a leader keeps for its followers. It is built when a follower needs one, and deleted when none
//! does any longer. Its files are hard links to the database's files, so over time it can take as much space as a
//! second database.

use super::{Effect, Node};
use crate::log::SnapshotMeta;

/// The snapshot is deleted this many election timeouts after it was last sent. Until then another follower that was
/// disconnected for as long may need it, or one that failed to install it may request it again.
const IDLE_ELECTION_TIMEOUTS: u64 = 10;

#[derive(Debug, Default)]
pub(super) struct Retained {
    /// A snapshot is being built.
    asked: bool,
    /// The tick at which the snapshot was built or last being sent.
    used: u64,
    /// The database was corrupt at some time since the build started.
    is_suspect: bool,
    /// The database was defragmented since the build started, so the snapshot may hold purged values.
    pub is_outdated: bool,
}

impl Node {
    pub(super) fn manage_snapshot(&mut self, effects: &mut Vec<Effect>) {
        if !self.replica.is_intact() {
            self.snapshot.is_suspect = true;
            if self.replica.has_snapshot() {
                self.drop_snapshot(effects);
            }
            return;
        }
        if self.replica.snapshot_wanted() && !self.snapshot.asked {
            self.snapshot = Retained { asked: true, ..Retained::default() };
            effects.push(Effect::BuildSnapshot);
        }
        // A snapshot that is being built replaces the previous one.
        if self.snapshot.asked || !self.replica.has_snapshot() {
            return;
        }
        // A follower needs one heartbeat to start receiving a snapshot that was built for it.
        let idle_ticks =
            if self.snapshot.is_outdated { 2 } else { IDLE_ELECTION_TIMEOUTS * self.replica.election_ticks() as u64 };
        if self.replica.sends_snapshot() {
            self.snapshot.used = self.ticks;
        } else if self.ticks >= self.snapshot.used + idle_ticks {
            self.drop_snapshot(effects);
        }
    }

    pub(super) fn snapshot_built(&mut self, meta: SnapshotMeta, effects: &mut Vec<Effect>) {
        if self.snapshot.is_suspect {
            return self.snapshot_failed(effects);
        }
        (self.snapshot.asked, self.snapshot.used) = (false, self.ticks);
        self.replica.snapshot_built(meta);
    }

    pub(super) fn snapshot_failed(&mut self, effects: &mut Vec<Effect>) {
        self.snapshot.asked = false;
        self.drop_snapshot(effects);
    }

    fn drop_snapshot(&mut self, effects: &mut Vec<Effect>) {
        self.replica.drop_snapshot();
        effects.push(Effect::DropSnapshot);
    }
}
