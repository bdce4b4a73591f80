//! Corruption detection across members. The leader compares the members' rolling hashes (`core/integrity`) and notifies
//! a member whose state has diverged, or raises its CORRUPT alarm in a cluster without self-repair.
//! While no majority agrees on the correct data, the alarm names no member,
//! and no member serves clients.
//!
//! The leader also disarms the alarms of removed members, including NOSPACE.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_api::etcdserverpb::alarm_request::AlarmAction;
use quorate_core::command::Request;
use quorate_core::integrity::{Comparison, CorruptionReport, Judgement, Report, Verdict};
use quorate_core::log::MemberId;

use crate::peer;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::clock::millis;

/// Time between two comparisons. Each costs one request and one response per member.
const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// How often a member that found corruption checks whether to raise its alarm again.
const ALARM_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A member that does not respond in time is notified again after the next comparison.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Compares the hashes while this member is leader. Runs until the server stops.
pub async fn watch(store: Store) {
    store.peers().until_phase(peer::Phase::Finalized).await;
    let (mut comparison, mut disputes) = (Comparison::default(), store.health().disputes());
    let mut interval = tokio::time::interval(COMPARE_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !store.is_stopping() {
        let reports = tokio::select! {
            Ok(()) = disputes.changed() => disputes.borrow_and_update().clone(),
            _ = interval.tick() => match store.status().is_leader() {
                true => store.health().collect_hashes().await,
                false => continue,
            },
        };
        compare_once(&store, &mut comparison, reports).await;
    }
}

/// Raises this member's own CORRUPT alarm after it found corruption that it does not repair, retrying until the alarm is
/// applied. Runs until the server stops.
pub async fn report_own_corruption(store: Store) {
    // A member of a mixed cluster exits instead.
    store.peers().until_phase(peer::Phase::Finalized).await;
    let (began, mut confession, mut changes) = (Instant::now(), CorruptionReport::default(), store.changes());
    while !store.is_stopping() {
        let now_ms = millis(began.elapsed());
        if confession.is_due(
            now_ms,
            !store.health().repairs_itself() && store.serving_state().corruption_detected,
            store.status().alarms.is_corrupt(store.identity().member_id),
        ) && let Err(error) = store.health().set_corrupt_alarm(true).await
        {
            tracing::warn!(%error, "cannot confirm that the CORRUPT alarm is raised; will retry");
        }
        // The timeouts cover a failed attempt and server shutdown.
        if !store.serving_state().quarantined {
            // Corruption quarantines the member. Waiting for any change would wake a thread for each write.
            let _ = tokio::time::timeout(ALARM_CHECK_INTERVAL, store.health().until(|state| state.quarantined)).await;
        } else if let Ok(Err(_)) = tokio::time::timeout(ALARM_CHECK_INTERVAL, changes.changed()).await {
            return;
        }
    }
}

async fn compare_once(store: &Store, comparison: &mut Comparison, reports: BTreeMap<MemberId, Report>) {
    let status = store.status();
    let Judgement { verdict, alarms, outvoted } =
        comparison.judge(reports, &status.alarms, &store.membership(), status.feature_level);
    for (id, point) in outvoted {
        let member = format!("{id:x}");
        tracing::error!(member, revision = point.revision, "a member's data differs from the majority's");
        if id == store.identity().member_id {
            store.health().report_outvoted(point);
        } else if let Err(error) = store.peers().call(id, peer::Call::Outvoted(point), CALL_TIMEOUT).await {
            tracing::warn!(member, %error, "cannot notify the member; will retry");
        }
    }
    for alarm in alarms {
        let member = format!("{:x}", alarm.member_id);
        match (&verdict, alarm.action()) {
            (Verdict::Diverged { revision, .. }, AlarmAction::Activate) => tracing::error!(
                member,
                revision,
                "a member's data differs from the majority's; rebuild it: quoratectl member rebuild"
            ),
            (Verdict::Undecided { revision }, AlarmAction::Activate) => tracing::error!(
                revision,
                "the members' data differs and no majority of the voters agrees, so no member serves clients: \
                 start the members that do not respond, or rebuild those that you know to be wrong: quoratectl \
                 member rebuild"
            ),
            _ => tracing::info!(
                member,
                alarm = alarm.alarm().as_str_name(),
                "disarming an alarm: a majority agrees again, or the member was removed"
            ),
        }
        if let Err(error) = store.writer(Call::internal()).propose_own(Request::Alarm(alarm)).await {
            tracing::warn!(member, %error, "cannot raise or disarm an alarm; will retry");
        }
    }
}
