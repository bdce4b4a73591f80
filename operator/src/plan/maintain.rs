//! Defragments members with much reclaimable space, as configured in `spec.maintenance`: one at a time, the leader
//! last, within the maintenance windows, and only while all members serve and have free disk space. A member keeps
//! serving during defragmentation, but its disk is busier.

use jiff::Timestamp;

use crate::desired::Desired;
use crate::observed::{MemberState, Observed};

use super::facts::{defragmenting, is_full, state};
use super::health::is_whole;
use super::{Action, Context, Facts, Step, stuck, update};

/// Cooldown in seconds between defragmentations of a member. Without it, space under constant churn would be freed and
/// reused in a loop, and a failure would repeat. The cooldown also applies to all members after any member has crashed,
/// because a defragmentation may have been the cause and the new process has no record of it.
const COOLDOWN_SECONDS: u64 = 3_600;

/// The maintenance state of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MaintenanceState {
    /// The spec does not enable defragmentation.
    NotAskedFor,
    /// `spec.maintenance` is invalid, for this reason. Nothing is defragmented, and everything else continues.
    Invalid(String),
    /// No member can free much space.
    Done,
    /// This member is being defragmented.
    Defragmenting(u32),
    /// This member is next, and can free this many bytes.
    Due(u32, i64),
    /// The defragmentation of this member failed, for this reason. It is retried after the cooldown.
    Failed(u32, String),
    /// This member's release does not let the operator defragment it.
    NotSupported(u32),
    /// Some members can free much space, but no window is open.
    AwaitWindow,
    /// Members are being updated.
    AwaitUpdate,
    /// This member joins, leaves or is being updated.
    AwaitOperation(u32),
    /// This member must serve and have free disk space before any member is defragmented.
    AwaitMember(u32),
    /// This member's process recently exited with an error.
    AwaitCrashed(u32),
}

/// The next step. Waits appear only in the `Maintained` condition, because they do not affect the cluster's operation.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, now, .. } = context;
    match maintenance_state(desired, observed, facts, now) {
        MaintenanceState::Due(ordinal, bytes) => {
            let why = format!("{} MiB of its database are not in use", bytes >> 20);
            Some(Step::act(Action::Defragment { ordinal }, why))
        }
        _ => None,
    }
}

/// Computes the maintenance state.
pub fn maintenance_state(desired: &Desired, observed: &Observed, facts: &Facts, now: Timestamp) -> MaintenanceState {
    if let Some(problem) = &desired.maintenance.trouble {
        return MaintenanceState::Invalid(problem.clone());
    }
    let Some(reclaimable_min) = desired.maintenance.reclaimable_min else { return MaintenanceState::NotAskedFor };
    // In descending order of ordinals.
    let members: Vec<(u32, &MemberState)> =
        facts.voters.keys().rev().filter_map(|ordinal| Some((*ordinal, state(observed, *ordinal)?))).collect();
    if let Some(ordinal) = defragmenting(observed, facts) {
        return MaintenanceState::Defragmenting(ordinal);
    }
    let wasteful = || members.iter().filter(move |(_, member)| member.reclaimable_bytes() >= reclaimable_min);
    if let Some((ordinal, _)) = wasteful().find(|(_, member)| member.lacks_maintenance()) {
        return MaintenanceState::NotSupported(*ordinal);
    }
    let due =
        wasteful().filter(|(_, member)| !is_cooling_down(member)).min_by_key(|(ordinal, _)| facts.leads(*ordinal));
    let Some((ordinal, member)) = due else {
        let failed =
            wasteful().find_map(|(ordinal, member)| Some(MaintenanceState::Failed(*ordinal, failure(member)?)));
        return failed.unwrap_or(MaintenanceState::Done);
    };
    if !desired.maintenance.may_begin(now) {
        return MaintenanceState::AwaitWindow;
    }
    let context = Context { desired, observed, facts, now, entropy: 0 };
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    if let Some(operation) = operation.filter(|operation| !stuck::hangs(context, operation)) {
        return MaintenanceState::AwaitOperation(operation.ordinal);
    }
    if update::is_under_way(context) {
        return MaintenanceState::AwaitUpdate;
    }
    let has_crashed = |other: &&u32| {
        let crashed_at = observed.pods.get(*other).and_then(|pod| pod.crashed_at);
        crashed_at.is_some_and(|at| now.duration_since(at).unsigned_abs().as_secs() < COOLDOWN_SECONDS)
    };
    if let Some(other) = facts.voters.keys().find(has_crashed) {
        return MaintenanceState::AwaitCrashed(*other);
    }
    match facts.voters.keys().find(|other| !is_whole(context, **other) || is_full(observed, **other)) {
        Some(other) => MaintenanceState::AwaitMember(*other),
        None => MaintenanceState::Due(*ordinal, member.reclaimable_bytes()),
    }
}

/// Whether the member is within the cooldown after its last defragmentation.
fn is_cooling_down(member: &MemberState) -> bool {
    member.defragmentation.last.as_ref().is_some_and(|last| last.seconds_ago < COOLDOWN_SECONDS)
}

fn failure(member: &MemberState) -> Option<String> {
    member.defragmentation.last.as_ref().map(|last| last.failure.clone()).filter(|failure| !failure.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::desired::Maintenance;
    use crate::observed::{Defragmentation, EndedDefragmentation, ObservedMember, ObservedRecord};
    use crate::plan::fixture::state_of;
    use crate::plan::{fixture, plan};
    use crate::record::Work;

    /// Three members that can free 5 MiB each, with this `spec.maintenance`.
    fn wasteful(maintenance: Value) -> (Desired, Observed) {
        let spec = serde_json::from_value(maintenance).unwrap();
        let desired = Desired { maintenance: Maintenance::of(&spec), ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        for ordinal in 0..3 {
            state_of(&mut observed, ordinal).db_size_bytes = (5 << 20) + 1;
        }
        (desired, observed)
    }

    /// The member whose defragmentation starts in this reconcile.
    fn begins(desired: &Desired, observed: &Observed, now: &str) -> Option<u32> {
        match plan(desired, observed, now.parse().unwrap(), 7).step {
            Step::Act { action: Action::Defragment { ordinal }, .. } => Some(ordinal),
            Step::Steady | Step::Wait { .. } => None,
            other => panic!("{other:?}"),
        }
    }

    fn ended(seconds_ago: u64, failure: &str) -> Defragmentation {
        let last = EndedDefragmentation { seconds_ago, failure: failure.to_owned() };
        Defragmentation { running: false, last: Some(last) }
    }

    const NOW: &str = "2026-07-01T02:30:00Z";

    #[test]
    fn members_are_defragmented_one_at_a_time_and_the_leader_last() {
        let (desired, mut observed) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        let mut done = Vec::new();
        while let Some(ordinal) = begins(&desired, &observed, NOW) {
            done.push(ordinal);
            state_of(&mut observed, ordinal).defragmentation.running = true;
            assert_eq!(begins(&desired, &observed, NOW), None, "while {ordinal} is at it");
            state_of(&mut observed, ordinal).defragmentation = ended(0, "");
            state_of(&mut observed, ordinal).db_size_bytes = 1;
        }
        assert_eq!(done, [2, 1, 0]);
    }

    #[test]
    fn defragmentation_needs_opt_in_enough_reclaimable_space_and_an_open_window() {
        let night = json!([{"schedule": "0 2 * * *"}]);
        for (maintenance, now, expected) in [
            (json!({"windows": night}), NOW, None),
            (json!({"defragmentation": {}}), NOW, None),
            (json!({"defragmentation": {"minReclaimable": "5Mi"}, "windows": night}), NOW, Some(2)),
            (json!({"defragmentation": {"minReclaimable": "5Mi"}, "windows": night}), "2026-07-01T03:00:00Z", None),
        ] {
            let (desired, observed) = wasteful(maintenance.clone());
            assert_eq!(begins(&desired, &observed, now), expected, "{maintenance} at {now}");
        }
    }

    #[test]
    fn defragmentation_waits_while_a_member_is_down_or_its_disk_is_full() {
        let (desired, whole) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        let state = |observed: &Observed| {
            let facts = Facts::new(&desired, observed);
            maintenance_state(&desired, observed, &facts, NOW.parse().unwrap())
        };
        let mut silent = whole.clone();
        silent.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
        let mut full = whole.clone();
        state_of(&mut full, 1).disk_full = true;
        for observed in [silent, full] {
            assert_eq!(begins(&desired, &observed, NOW), None);
            assert_eq!(state(&observed), MaintenanceState::AwaitMember(1));
        }
    }

    #[test]
    fn defragmentation_waits_for_a_rolling_update_unless_it_is_paused() {
        let (mut desired, mut observed) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        let state = |desired: &Desired, observed: &Observed| {
            let facts = Facts::new(desired, observed);
            maintenance_state(desired, observed, &facts, NOW.parse().unwrap())
        };
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        desired.template.version = "0.2.0".to_owned();
        record.add_template_revision(desired.template.clone());
        assert_eq!(state(&desired, &observed), MaintenanceState::AwaitUpdate);
        desired.update_paused = true;
        assert_eq!(state(&desired, &observed), MaintenanceState::Due(2, 5 << 20));
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(1, Work::Update { edition: 1 }));
        assert_eq!(state(&desired, &observed), MaintenanceState::AwaitOperation(1));
    }

    #[test]
    fn unsupported_or_invalid_maintenance_is_reported_and_blocks_nothing_else() {
        let (mut desired, mut observed) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        state_of(&mut observed, 1).supports_maintenance = false;
        assert_eq!(begins(&desired, &observed, NOW), None);
        let facts = Facts::new(&desired, &observed);
        let reported = |desired: &Desired| maintenance_state(desired, &observed, &facts, NOW.parse().unwrap());
        assert_eq!(reported(&desired), MaintenanceState::NotSupported(1));
        desired.maintenance.trouble = Some("no such time zone".to_owned());
        assert_eq!(reported(&desired), MaintenanceState::Invalid("no such time zone".to_owned()));
        desired.storage.size = "2Gi".to_owned();
        let step = plan(&desired, &observed, NOW.parse().unwrap(), 7).step;
        assert!(matches!(step, Step::Act { action: Action::ResizeVolume { .. }, .. }), "{step:?}");
    }

    #[test]
    fn defragmentation_waits_for_an_hour_after_a_member_crashed() {
        let (desired, mut observed) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        observed.pods.get_mut(&2).unwrap().crashed_at = Some("2026-07-01T01:30:01Z".parse().unwrap());
        assert_eq!(begins(&desired, &observed, NOW), None);
        let facts = Facts::new(&desired, &observed);
        assert_eq!(
            maintenance_state(&desired, &observed, &facts, NOW.parse().unwrap()),
            MaintenanceState::AwaitCrashed(2)
        );
        assert_eq!(begins(&desired, &observed, "2026-07-01T02:30:01Z"), Some(2));
    }

    #[test]
    fn failed_defragmentation_is_reported_and_retried_after_an_hour() {
        let (desired, mut observed) = wasteful(json!({"defragmentation": {"minReclaimable": "5Mi"}}));
        for ordinal in [0, 1] {
            state_of(&mut observed, ordinal).db_size_bytes = 1;
        }
        state_of(&mut observed, 2).defragmentation = ended(3_599, "it is damaged");
        assert_eq!(begins(&desired, &observed, NOW), None);
        let facts = Facts::new(&desired, &observed);
        let reported = maintenance_state(&desired, &observed, &facts, NOW.parse().unwrap());
        assert_eq!(reported, MaintenanceState::Failed(2, "it is damaged".to_owned()));
        state_of(&mut observed, 2).defragmentation = ended(3_600, "it is damaged");
        assert_eq!(begins(&desired, &observed, NOW), Some(2));
    }
}
