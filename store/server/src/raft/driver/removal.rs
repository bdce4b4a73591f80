//! Exits a member that was removed, once the grace period of its `Removal` is over.

use std::time::Instant;

use quorate_core::membership::Removal;

use super::{Ended, Loop};

impl Loop {
    /// The reason to exit, if this member was removed and the grace period is over.
    pub(super) fn removed(&mut self) -> Option<Ended> {
        let (status, local) = (self.store.status_ref(), self.store.peers().local());
        let removal = if status.removed { Some(Removal::Certain) } else { local.reported_removal(Instant::now()) };
        let Some(grace) = removal.and_then(|removal| removal.grace(status.leader != 0)) else {
            self.removed_at = None;
            return None;
        };
        if self.removed_at.get_or_insert_with(Instant::now).elapsed() < grace {
            return None;
        }
        if removal == Some(Removal::Certain) {
            return Some(Ended::Removed);
        }
        tracing::warn!(
            said_by = local.removed_by(),
            "other members report that this member was removed from the cluster; exiting, and checking again at \
             the next start. If they are right, move its --data-dir away and add the member again (`quoratectl \
             member add`). If they were started with --force-new-cluster by mistake, or on an old directory, stop \
             them, and start this member again"
        );
        Some(Ended::SentAway)
    }
}
