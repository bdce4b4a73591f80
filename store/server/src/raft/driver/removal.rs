//! Decides when a member exits because it was removed. It learns of its removal from its log or, if it was offline,
//! from the other members, which reject its connections.
//!
//! A report from a minority may be wrong: one member may have been started with `--force-new-cluster` while the rest
//! are alive. That must not stop a working quorum. But if the quorum was lost and that member continued alone,
//! returning members must not serve clients, even if they are a majority and have already elected a leader; otherwise
//! there would be two clusters. The two cases differ in whether that member has previously accepted calls from this
//! process (`peer::Removal`).
//!
//! A member that a minority reports as removed exits, as in etcd, and checks again at its next start. Only a certain
//! removal makes its data directory unusable.

use std::time::{Duration, Instant};

use super::{Ended, Loop};
use crate::peer::Removal;

/// How long a removed member continues to serve, so that in-flight responses are delivered. The same as in etcd.
const GRACE: Duration = Duration::from_secs(1);

/// How long a member must be without a leader before it acts on a doubtful report. The rest of its quorum may just be
/// restarting.
const LEADERLESS_MIN: Duration = Duration::from_secs(60);

/// How long a member keeps running after this report; `None` if it does not exit.
fn grace(removal: Removal, has_leader: bool) -> Option<Duration> {
    match removal {
        Removal::Doubtful => (!has_leader).then_some(LEADERLESS_MIN),
        Removal::Claimed if has_leader => Some(Duration::ZERO),
        // Without a leader the member serves no clients, and the removal may be confirmed during the grace period.
        Removal::Claimed | Removal::Certain => Some(GRACE),
    }
}

impl Loop {
    /// The reason to exit, if this member was removed and the grace period is over.
    pub(super) fn removed(&mut self) -> Option<Ended> {
        let (status, local) = (self.store.status_ref(), self.store.peers().local());
        let removal = if status.removed { Some(Removal::Certain) } else { local.removal(Instant::now()) };
        let Some(grace) = removal.and_then(|removal| grace(removal, status.leader != 0)) else {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_cannot_stop_a_running_quorum_and_a_second_cluster_exits() {
        for (removal, with_leader, without) in [
            (Removal::Doubtful, None, LEADERLESS_MIN),
            (Removal::Claimed, Some(Duration::ZERO), GRACE),
            (Removal::Certain, Some(GRACE), GRACE),
        ] {
            assert_eq!([true, false].map(|has_leader| grace(removal, has_leader)), [with_leader, Some(without)]);
        }
    }
}
