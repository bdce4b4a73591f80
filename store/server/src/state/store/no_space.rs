//! Raises and disarms this member's NOSPACE alarm, for a write that exceeds the quota or a full disk. Also responds to
//! other members that are deciding whether to raise theirs.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use quorate_api::etcdserverpb::AlarmType;
use quorate_core::alarms;
use quorate_core::apply::NoSpace;
use quorate_core::command::Request;
use quorate_core::log::MemberId;
use quorate_core::membership::{ResponderState, SpaceResponder};

use super::Health;
use crate::peer::DiskSpaceReport;
use crate::state::call::Call;
use crate::sys::clock::millis;

/// Counts alarm proposals with an unknown outcome, which may still raise the alarm.
#[derive(Debug, Default)]
struct Unsettled {
    all: AtomicU32,
    /// Those that are no longer awaited.
    given_up: AtomicU32,
}

impl Unsettled {
    fn begin(&self) {
        self.all.fetch_add(1, Ordering::AcqRel);
    }

    fn end(&self, is_known: bool) {
        if is_known {
            self.all.fetch_sub(1, Ordering::AcqRel);
        } else {
            self.given_up.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Returns how many abandoned proposals a new proposal settles: they are either before it in the log, or never get
    /// there.
    fn begin_later(&self) -> u32 {
        self.given_up.swap(0, Ordering::AcqRel)
    }

    fn end_later(&self, before: u32, is_known: bool) {
        if is_known {
            self.all.fetch_sub(before, Ordering::AcqRel);
        } else {
            self.given_up.fetch_add(before, Ordering::AcqRel);
        }
    }

    fn is_any(&self) -> bool {
        self.all.load(Ordering::Acquire) > 0
    }
}

/// The state of this member's NOSPACE alarm proposals.
pub struct NoSpaceAlarm {
    began: Instant,
    proposed: Mutex<NoSpace>,
    unsettled: Unsettled,
    /// State for responding to other members whose disks are full.
    responder: Mutex<SpaceResponder>,
}

impl Default for NoSpaceAlarm {
    fn default() -> Self {
        let (proposed, unsettled, responses) = (Mutex::default(), Unsettled::default(), Mutex::default());
        NoSpaceAlarm { began: Instant::now(), proposed, unsettled, responder: responses }
    }
}

impl NoSpaceAlarm {
    fn now_ms(&self) -> u64 {
        millis(self.began.elapsed())
    }
}

impl Health<'_> {
    /// Proposes the alarm once; does nothing while it is raised.
    pub fn raise_no_space(self) {
        let state = &self.store.0.no_space;
        let status = self.store.0.status.load();
        let mut proposed = state.proposed.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(alarm) = proposed.alarm(state.now_ms(), self.store.0.identity.member_id, &status.alarms) else {
            return;
        };
        drop(proposed);
        state.unsettled.begin();
        let store = self.store.clone();
        self.store.0.runtime.spawn(async move {
            let raised = store.writer(Call::internal()).propose_own(Request::Alarm(alarm)).await;
            store.0.no_space.unsettled.end(raised.is_ok());
            if let Err(error) = raised {
                tracing::warn!(%error, "cannot raise the NOSPACE alarm");
            }
        });
    }

    /// Proposes to disarm the alarm, including one whose proposal may still be applied.
    pub fn disarm_no_space(self) {
        let disarm = alarms::request(AlarmType::Nospace, self.store.0.identity.member_id, false);
        let before = self.store.0.no_space.unsettled.begin_later();
        let store = self.store.clone();
        self.store.0.runtime.spawn(async move {
            let disarmed = store.writer(Call::internal()).propose_own(Request::Alarm(disarm)).await;
            store.0.no_space.unsettled.end_later(before, disarmed.is_ok());
            if let Err(error) = disarmed {
                tracing::warn!(%error, "cannot disarm the NOSPACE alarm");
            }
        });
    }

    /// The response to a member that asks about disk space because its own disk is full.
    pub async fn disk_space_report(self, asker: MemberId) -> DiskSpaceReport {
        // An error means that this member is stopping.
        let hears = if self.store.is_leader() {
            self.store.inspect().await.ok().map(|inspection| inspection.hears)
        } else {
            None
        };
        let (status, membership, state) = (self.store.status(), self.store.membership(), &self.store.0.no_space);
        let this = ResponderState {
            is_full: status.disk_full.is_some(),
            is_fenced: self.store.serving_state().is_raft_fenced(),
            alarm_raised: status.alarms.lacks_space(asker),
            membership: &membership,
            hears: hears.as_ref(),
        };
        state.responder.lock().unwrap_or_else(PoisonError::into_inner).answer(state.now_ms(), asker, this)
    }

    /// Whether a proposal with an unknown outcome may still raise the alarm.
    pub fn is_no_space_pending(self) -> bool {
        self.store.0.no_space.unsettled.is_any()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the member would consider itself responsible for disarming every later alarm, including a quota alarm.
    #[test]
    fn an_abandoned_alarm_proposal_is_settled_by_the_next_proposal_that_succeeds() {
        let unsettled = Unsettled::default();
        unsettled.begin();
        let too_early = unsettled.begin_later();
        unsettled.end(false);
        unsettled.end_later(too_early, true);
        assert!(unsettled.is_any(), "it may come after that");
        let (fails, overlaps) = (unsettled.begin_later(), unsettled.begin_later());
        unsettled.end_later(overlaps, true);
        unsettled.end_later(fails, false);
        assert!(unsettled.is_any());
        unsettled.end_later(unsettled.begin_later(), true);
        assert!(!unsettled.is_any());
    }
}
