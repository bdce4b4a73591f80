//! Rejects writes that need space before they are proposed: over the quota, on a full disk, and while NOSPACE is
//! raised.

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::AlarmType;
use quorate_core::command::Request;
use quorate_core::{alarms, apply};

use super::Writer;
use crate::state::serving::Operation;

impl Writer<'_> {
    /// As in etcd, rejects a write that would exceed the quota before proposing it, and raises the alarm.
    pub async fn ensure_quota(self, request: &Request) -> Result<(), ApiError> {
        let cost = match request {
            Request::Put(put) => apply::put_cost(put),
            Request::Txn(txn) => apply::txn_cost(txn),
            Request::LeaseGrant(_) => apply::LEASE_COST_BYTES,
            _ => return Ok(()),
        };
        if cost == 0 {
            return Ok(());
        }
        self.store.serving_state().check(Operation::Grow)?;
        let mut fits = self.fits_quota(cost);
        if !fits {
            // Another member may just have compacted the history and disarmed the alarm, which must not be raised again
            // based on a stale size.
            self.store.reader(self.call).linearizable_as_proposal().await?;
            fits = self.fits_quota(cost);
        }
        if fits {
            return self.ensure_no_space_alarm().await;
        }
        let member_id = self.store.0.identity.member_id;
        if self.store.0.status.load().alarms.lacks_space(member_id) {
            // Retrying clients would otherwise fill the log with the same alarm.
            return Err(ApiError::NoSpace);
        }
        let alarm = alarms::request(AlarmType::Nospace, member_id, true);
        // Boxed: a proposal inside a proposal.
        Box::pin(self.propose_own(Request::Alarm(alarm))).await?;
        Err(ApiError::NoSpace)
    }

    /// Whether a write of this cost stays below the quota, as far as this member knows.
    fn fits_quota(self, cost: u64) -> bool {
        let quota = self.store.0.limits.load().quota_bytes;
        quota.is_none_or(|quota| self.store.0.status.load().db_size_in_use + cost < quota)
    }

    /// Rejects a write that needs space while the NOSPACE alarm is raised, even if a compaction has freed space. The
    /// write would also be rejected at apply time, but then rejected writes would fill the log. Another member may have
    /// disarmed the alarm, so this member catches up first.
    async fn ensure_no_space_alarm(self) -> Result<(), ApiError> {
        if !self.store.0.status.load().alarms.is_raised(AlarmType::Nospace) {
            return Ok(());
        }
        self.store.reader(self.call).linearizable_as_proposal().await?;
        let status = self.store.status();
        match () {
            () if !status.alarms.is_raised(AlarmType::Nospace) => Ok(()),
            () if status.alarms.is_raised(AlarmType::Corrupt) => Err(ApiError::Corrupt),
            () => Err(ApiError::NoSpace),
        }
    }
}
