//! Decides when a member exits because it was removed. It learns of its removal from its log or, if it was offline,
//! from the other members, which reject its connections.
//!
//! A report from a minority may be wrong: one member may have been started with `--force-new-cluster` while the rest
//! are alive. That must not stop a working quorum. But if the quorum was lost and that member continued alone,
//! returning members must not serve clients, even if they are a majority and have already elected a leader; otherwise
//! there would be two clusters. The two cases differ in whether that member has previously accepted calls from this
//! process.
//!
//! A member that a minority reports as removed exits, as in etcd, and checks again at its next start. Only a certain
//! removal makes its data directory unusable.

use std::time::Duration;

use super::Membership;
use crate::log::MemberId;

/// How long a removed member continues to serve, so that in-flight responses are delivered. The same as in etcd.
const GRACE: Duration = Duration::from_secs(1);

/// How long a member must be without a leader before it acts on a doubtful report. The rest of its quorum may just be
/// restarting.
const LEADERLESS_MIN: Duration = Duration::from_secs(60);

/// How certain it is that this member was removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Some peers that previously accepted this process's connections report the removal. The remaining members form a
    /// majority without them, and this member was running when they split off.
    Doubtful,
    /// Some peers report the removal. The remaining members form a majority without them, but may have been down when
    /// those peers moved on.
    Claimed,
    /// There is no majority without the peers that report the removal.
    Certain,
}

impl Removal {
    /// `reports` lists the peers that report the removal, and whether each has previously accepted a connection from this
    /// process. With `believes_one`, a single report is conclusive. Returns `None` if there is no report.
    pub fn from_reports(membership: &Membership, reports: &[(MemberId, bool)], believes_one: bool) -> Option<Removal> {
        if reports.is_empty() {
            return None;
        }
        if believes_one || !membership.can_do_without(&reports.iter().map(|(id, _)| *id).collect()) {
            return Some(Removal::Certain);
        }
        let has_run_with_all = reports.iter().all(|(_, has_accepted)| *has_accepted);
        Some(if has_run_with_all { Removal::Doubtful } else { Removal::Claimed })
    }

    /// How long a member keeps running after this report; `None` if it does not exit.
    pub fn grace(self, has_leader: bool) -> Option<Duration> {
        match self {
            Removal::Doubtful => (!has_leader).then_some(LEADERLESS_MIN),
            Removal::Claimed if has_leader => Some(Duration::ZERO),
            // Without a leader the member serves no clients, and the removal may be confirmed during the grace period.
            Removal::Claimed | Removal::Certain => Some(GRACE),
        }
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
            assert_eq!([true, false].map(|has_leader| removal.grace(has_leader)), [with_leader, Some(without)]);
        }
    }
}
