//! The part of `Admin.MemberState` that comes from a running store.

use quorate_api::admin;
use quorate_core::alarms::Alarms;
use quorate_core::replica::Role;

use super::configuration;
use crate::state::store::{Limits, Store};

fn alarms(alarms: &Alarms) -> Vec<admin::Alarm> {
    alarms
        .iter()
        .map(|alarm| admin::Alarm { member_id: alarm.member_id, r#type: alarm.alarm().as_str_name().to_owned() })
        .collect()
}

fn wire_limits(limits: Limits) -> admin::Limits {
    admin::Limits {
        quota_bytes: limits.quota_bytes.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
        request_bytes_max: limits.request_bytes_max as u64,
        txn_ops_max: limits.txn_ops_max as u64,
    }
}

/// Fills in the fields that only a running member has.
pub(super) async fn running_state(store: &Store, state: &mut admin::MemberStateResponse) {
    let status = store.status();
    let role = match (status.role, status.is_learner) {
        (_, true) => admin::Role::Learner,
        (Role::Leader, _) => admin::Role::Leader,
        (Role::Follower, _) => admin::Role::Follower,
        (Role::PreCandidate | Role::Candidate, _) => admin::Role::Candidate,
    };
    state.role = role.into();
    state.leader_id = status.leader;
    state.term = status.term;
    state.committed_index = status.committed;
    state.applied_index = status.applied;
    state.lag_entries = store.health().known_lag();
    state.revision = status.revision;
    state.compact_revision = status.compact_revision;
    state.db_size_bytes = i64::try_from(status.db_size).unwrap_or(i64::MAX);
    state.db_size_in_use_bytes = i64::try_from(status.db_size_in_use).unwrap_or(i64::MAX);
    state.feature_level = status.feature_level;
    state.known_feature_level = status.known_feature_level();
    state.oldest_release = status.oldest_release().to_owned();
    state.configuration = Some(configuration(store.identity().cluster_id, &store.membership()));
    let repair = store.health().repair_status();
    // The operator replaces a member with this alarm.
    state.alarms = alarms(&store.health().alarms_with_own(repair.is_some_and(|repair| repair.needs_replacement())));
    state.repair = repair.map(|repair| repair.to_string()).unwrap_or_default();
    state.snapshot_rejection = store.peers().snapshot_rejection().unwrap_or_default();
    state.last_repair_unix_seconds = store.health().repair_history().last_unix_ms.unwrap_or(0) / 1_000;
    state.disk_full = status.disk_full.as_ref().map_or_else(String::new, |full| full.reason.clone());
    state.log_disk_full = status.disk_full.as_ref().is_some_and(|full| full.is_log);
    state.left_behind = status.is_left_behind();
    state.leader_preference = store.slowness().preference().name().to_owned();
    state.slow = store.slowness().assessment().slow.map_or("", |cause| cause.name()).to_owned();
    state.stalled = store.serving_state().stalled;
    state.standby = Some(store.standby().to_message(store.identity().cluster_id));
    state.cluster_fenced = !store.standby().role().fences.is_empty();
    state.standby_lag_seconds = store.metrics().standby.lag_seconds.get() as u64;
    let limits = wire_limits(store.limits());
    state.quota_bytes = limits.quota_bytes;
    state.limits = Some(limits);
    let links = store.peers().all_links();
    if let Ok(inspection) = store.inspect().await {
        state.leaderless |= inspection.leaderless;
        (state.log_term, state.log_index) = (inspection.last_term, inspection.last_index);
        state.progress = inspection
            .progress
            .into_iter()
            .map(|progress| admin::Progress {
                member_id: progress.id,
                match_index: progress.match_index,
                recently_active: progress.recently_active,
                round_trip_microseconds: links
                    .get(&progress.id)
                    .map_or(0, |link| u64::try_from(link.round_trip.as_micros()).unwrap_or(0)),
            })
            .collect();
    }
}
