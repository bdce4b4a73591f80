//! Decides how far the log may be truncated: up to what the database holds durably, unless a follower may still need
//! the entries.

use super::{Effect, Node};
use crate::log::Index;

/// The log is no longer retained for a follower that has been silent for this many election timeouts.
const SILENT_ELECTION_TIMEOUTS: u64 = 10;

impl Node {
    /// Requests a log truncation. Invariant: only applied and synced entries are deleted, whatever the server reports as durable.
    pub(super) fn cut_log(&mut self, applied: Index, keep_entries: u64, effects: &mut Vec<Effect>) {
        let below = (applied.min(self.replica.applied_and_synced()) + 1).saturating_sub(keep_entries);
        if below > 1 {
            effects.push(Effect::CutLog { below, wanted_from: self.log_wanted_from() });
        }
    }

    /// The first entry that a connected follower may still need (`Replica::log_wanted_from`). A follower that was silent for longer may
    /// need a snapshot.
    fn log_wanted_from(&self) -> Index {
        self.replica.log_wanted_from(|id| self.has_heard(id, SILENT_ELECTION_TIMEOUTS))
    }
}
