//! Compares this leader's hashes with other members' before its snapshot replaces a database (`quorate_core::integrity::SourceCheck`).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_core::feature;
use quorate_core::integrity::{Report, SourceCheck};
use quorate_core::log::MemberId;
use tokio::sync::watch;

use super::Health;

/// Under load, members share a hash only between two writes and at every 1,000th revision, so a leader asks repeatedly before a repair.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The duration of one check. The receiver then requests its snapshot again.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Health<'_> {
    /// Whether this leader may send its snapshot. `is_repair`: the receiver is corrupt, or an administrator rebuilds it.
    pub(crate) async fn check_source(self, receiver: MemberId, is_repair: bool) -> SourceCheck {
        if self.store.status().feature_level < feature::SELF_REPAIR {
            SourceCheck::Passed
        } else if is_repair {
            self.compare_with_voters(receiver).await
        } else {
            self.compare_with_receiver(receiver).await
        }
    }

    /// A lagging member may have the last copy that shows this leader's divergence.
    async fn compare_with_receiver(self, receiver: MemberId) -> SourceCheck {
        match self.hashes_of(receiver).await {
            Ok(report) if report.disputes(&self.hashes()) => {
                let mut reports = self.collect_hashes().await;
                reports.entry(receiver).or_insert(report);
                self.report_dispute(reports)
            }
            Ok(_) | Err(ApiError::NotCapable) => SourceCheck::Passed,
            Err(_) => SourceCheck::Pending(receiver),
        }
    }

    /// A requested rebuild always passes, because that is how an administrator settles a dispute.
    async fn compare_with_voters(self, receiver: MemberId) -> SourceCheck {
        let (sender, revision) = (self.store.identity().member_id, self.store.status().revision);
        let first = self.collect_hashes().await;
        let (deadline, mut reports) = (Instant::now() + TIMEOUT, first.clone());
        while reports.get(&receiver).is_none_or(|report| *report == Report::of_corrupt_member(false)) {
            let voters = self.store.membership().voter_ids().collect();
            let earlier = (Instant::now() >= deadline).then_some(&first);
            match SourceCheck::of(reports.clone(), &voters, &self.store.status().alarms, sender, revision, earlier) {
                SourceCheck::Passed => break,
                SourceCheck::Disputed => return self.report_dispute(reports),
                pending if earlier.is_some() => return pending,
                SourceCheck::Pending(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
            reports = self.collect_hashes().await;
        }
        SourceCheck::Passed
    }

    fn report_dispute(self, reports: BTreeMap<MemberId, Report>) -> SourceCheck {
        self.store.0.repair.disputes.send_replace(reports);
        SourceCheck::Disputed
    }

    /// The reports that have blocked a snapshot. They must be judged, because the other voter may be down at the next comparison.
    pub(crate) fn disputes(self) -> watch::Receiver<BTreeMap<MemberId, Report>> {
        self.store.0.repair.disputes.subscribe()
    }
}
