//! Tests of the status of a paused cluster.

use super::*;
use crate::desired::Maintenance;
use crate::observed::{Child, Drift};

#[test]
fn paused_cluster_reports_that_maintenance_is_on_hold() {
    let spec = serde_json::from_value(json!({"defragmentation": {"minReclaimable": "1Mi"}})).unwrap();
    let mut desired = Desired { maintenance: Maintenance::of(&spec), ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    let state = MemberState { no_space: vec![fixture::member(1)], ..fixture::state(&desired, 1, 3) };
    observed.members.insert(1, fixture::responding(MemberState { db_size_bytes: 9 << 20, ..state }));
    let reported = |desired: &Desired| {
        let conditions = status_of(desired, &observed, Timestamp::UNIX_EPOCH).conditions;
        [("StorageHealthy", "not paused any more"), ("Maintained", "cluster is unpaused")].map(|(kind, held)| {
            let found = conditions.iter().find(|one| one.type_ == kind).unwrap();
            (found.reason.clone(), found.message.contains(held))
        })
    };
    let is = |reason: &str, is_held| (reason.to_owned(), is_held);
    assert_eq!(reported(&desired), [is("Disarming", false), is("Defragmenting", false)]);
    desired.paused = true;
    assert_eq!(reported(&desired), [is("Disarming", true), is("Paused", true)]);
}

#[test]
fn paused_cluster_reports_unhealthy_members_even_if_hibernation_is_requested() {
    let desired = Desired { hibernated: true, paused: true, ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    let reasons = |observed: &Observed| {
        let conditions = status_of(&desired, observed, Timestamp::UNIX_EPOCH).conditions;
        ["Ready", "Degraded"].map(|kind| conditions.iter().find(|one| one.type_ == kind).unwrap().reason.clone())
    };
    assert_eq!(reasons(&observed), ["Paused", "AllVotersHealthy"], "its pods still run");
    observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    assert_eq!(reasons(&observed), ["MembersUnhealthy", "VotersUnhealthy"]);
}

#[test]
fn edit_of_a_paused_cluster_stays_pending_through_member_failures() {
    let mut desired = fixture::desired(3);
    let whole = fixture::running(&desired, 3);
    let mut degraded = whole.clone();
    degraded.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    let mut shown: Option<QuorateClusterStatus> = None;
    let mut ready = |desired: &Desired, observed: &Observed| {
        let status = status_after(shown.as_ref(), desired, observed, Timestamp::UNIX_EPOCH);
        let ready = status.conditions.iter().find(|one| one.type_ == "Ready").unwrap().reason.clone();
        shown = Some(status);
        ready
    };
    desired.paused = true;
    let reasons = [&whole, &degraded, &whole].map(|observed| ready(&desired, observed));
    assert_eq!(reasons, ["AllMembersHealthy", "MembersUnhealthy", "AllMembersHealthy"]);
    (desired.generation, desired.template.version) = (2, "0.2.0".to_owned());
    let reasons = [&whole, &degraded, &whole].map(|observed| ready(&desired, observed));
    assert_eq!(reasons, ["Paused", "MembersUnhealthy", "Paused"]);
    // It was paused in the middle of the update.
    desired.paused = false;
    assert_eq!(ready(&desired, &whole), "ProposeTemplate");
    desired.paused = true;
    assert_eq!(ready(&desired, &whole), "Paused");
}

#[test]
fn paused_cluster_is_ready_even_if_an_earlier_operator_created_its_children() {
    let mut desired = Desired { paused: true, ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    observed.drift = vec![Drift { child: Child::StatefulSet, reason: "it differs".to_owned(), conflict: None }];
    observed.volumes.values_mut().for_each(|volume| volume.names_claim = false);
    let ready = |desired: &Desired| {
        let status = status_of(desired, &observed, Timestamp::UNIX_EPOCH);
        status.conditions.into_iter().find(|one| one.type_ == "Ready").unwrap().reason
    };
    assert_eq!(ready(&desired), "AllMembersHealthy");
    desired.template.version = "0.2.0".to_owned();
    assert_eq!(ready(&desired), "Paused", "an edit waits");
}

#[test]
fn paused_cluster_with_a_pending_scale_change_is_paused_and_not_unhealthy() {
    for (members, wanted) in [(3, 5), (5, 3), (0, 3)] {
        let desired = Desired { paused: true, ..fixture::desired(wanted) };
        let mut observed = if members == 0 { fixture::nothing() } else { fixture::running(&desired, members) };
        let ready = |observed: &Observed| {
            let status = status_of(&desired, observed, Timestamp::UNIX_EPOCH);
            status.conditions.into_iter().find(|one| one.type_ == "Ready").unwrap().reason
        };
        assert_eq!(ready(&observed), "Paused", "{members} members, and the spec asks for {wanted}");
        if members > 0 {
            observed.members.insert(0, ObservedMember::Silent { reason: "refused".to_owned() });
            assert_eq!(ready(&observed), "MembersUnhealthy");
        }
    }
}

#[test]
fn cluster_is_unavailable_until_its_users_apply_and_names_a_pause_as_the_cause() {
    let mut desired = Desired { auth: Some(Default::default()), ..fixture::desired(3) };
    let mut observed = fixture::running(&desired, 3);
    (0..3).for_each(|ordinal| fixture::state_of(&mut observed, ordinal).awaits_users = true);
    for paused in [false, true] {
        desired.paused = paused;
        let conditions = status_of(&desired, &observed, Timestamp::UNIX_EPOCH).conditions;
        let available = conditions.iter().find(|one| one.type_ == "Available").unwrap();
        assert_eq!((available.status.as_str(), available.reason.as_str()), ("False", "AwaitUsers"));
        let ready = conditions.iter().find(|one| one.type_ == "Ready").unwrap();
        assert_eq!(ready.message.contains("quorate.io/paused"), paused, "{ready:?}");
    }
}
