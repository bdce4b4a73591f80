//! Tests that lanes continue while others wait or are stalled.

use jiff::Timestamp;

use crate::desired::Desired;
use crate::observed::{Child, Drift, Observed, ObservedMember, ObservedRecord};
use crate::plan::fixture::{self, desired, running};
use crate::plan::{Action, Decision, MembershipChange, plan};
use crate::record::{RecordedMember, RemovalReason, Work};
use crate::tls::{LeafKind, SecretKind};

use super::*;

/// The table as the architecture page prints it.
fn printed() -> String {
    let mut text = "| Lane | Concern | Responsibility | Yields to |\n| --- | --- | --- | --- |\n".to_owned();
    for Row { concern, lane, what, gives_way_to, .. } in &TABLE {
        let others: Vec<String> = gives_way_to.iter().map(|other| format!("{other:?}")).collect();
        text.push_str(&format!("| {lane:?} | {concern:?} | {what} | {} |\n", others.join(", ")));
    }
    text
}

#[test]
fn architecture_page_prints_the_table() {
    let page = include_str!("../../../README.md");
    assert!(page.contains(&printed()), "operator/README.md lacks this:\n{}", printed());
}

#[test]
fn concerns_yield_only_to_higher_priority_concerns_of_other_lanes() {
    for (index, row) in TABLE.iter().enumerate() {
        for other in row.gives_way_to {
            let above = TABLE[..index].iter().find(|above| above.concern == *other);
            assert!(above.is_some_and(|above| above.lane != row.lane), "{:?} and {other:?}", row.concern);
        }
    }
}

fn decide(desired: &Desired, observed: &Observed) -> Decision {
    plan(desired, observed, Timestamp::UNIX_EPOCH, 7)
}

fn action(desired: &Desired, observed: &Observed) -> Action {
    match decide(desired, observed).step {
        Step::Act { action, .. } => action,
        other => panic!("an action was expected, not {other:?}"),
    }
}

fn silent() -> ObservedMember {
    ObservedMember::Silent { reason: "no space left on device".to_owned() }
}

/// The reason of the membership lane's wait or stall.
fn membership(decision: &Decision) -> &'static str {
    match decision.answers.iter().find(|lane_step| lane_step.lane == Lane::Membership).map(|lane_step| &lane_step.step)
    {
        Some(Step::Wait { reason, .. }) => reason,
        Some(Step::Stall(stall)) => stall.reason,
        other => panic!("it was to wait, not {other:?}"),
    }
}

#[test]
fn full_disks_grow_while_the_quorum_waits_for_them() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 3);
    observed.configuration = None;
    observed.members.extend([(1, silent()), (2, silent())]);
    assert_eq!(membership(&decide(&desired, &observed)), "AwaitQuorum");
    desired.storage.size = "2Gi".to_owned();
    let Action::ResizeVolume { ordinal: 0, size, .. } = action(&desired, &observed) else { panic!("it grows") };
    assert_eq!(size, "2Gi");
    observed.volumes.get_mut(&0).unwrap().request = size;
    let decision = decide(&desired, &observed);
    assert_eq!(membership(&decision), "AwaitQuorum");
    assert_eq!(decision.answers.len(), 2, "both are waited for: {:?}", decision.answers);
}

#[test]
fn rejected_action_of_one_lane_blocks_no_other_lane() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 3);
    observed.drift = vec![Drift { child: Child::ClientService, reason: "it differs".to_owned(), conflict: None }];
    desired.storage.size = "2Gi".to_owned();
    desired.template.version = "0.2.0".to_owned();
    let decision = decide(&desired, &observed);
    let Step::Act { action: Action::Apply(Child::ClientService), .. } = decision.step else { panic!("it is first") };
    let beside: Vec<&str> = decision.beside().iter().map(|(action, _)| action.name()).collect();
    assert_eq!(beside, ["ResizeVolume"], "the template is of the same lane");
}

#[test]
fn certificates_are_renewed_while_the_cluster_is_stalled() {
    let desired = desired(3);
    let leaf = Child::Secret(SecretKind::Leaf(LeafKind::Peer));
    let drift = Drift { child: leaf.clone(), reason: "it ends".to_owned(), conflict: None };
    let mut copied = running(&desired, 3);
    copied.volumes.get_mut(&1).unwrap().uid = "pvc-copy".to_owned();
    copied.pods.get_mut(&1).unwrap().serving = false;
    let mut lost = running(&desired, 3);
    lost.configuration = None;
    lost.volumes.retain(|ordinal, _| *ordinal == 0);
    lost.members.extend([(1, silent()), (2, silent())]);
    for (mut observed, reason) in [(copied, "CopiedDisk"), (lost, "DisksLost")] {
        observed.drift = vec![drift.clone()];
        let decision = decide(&desired, &observed);
        assert_eq!(decision.stalled().map(|stall| stall.reason), Some(reason), "a person is told all the same");
        assert_eq!(action(&desired, &observed), Action::Apply(leaf.clone()));
        // A leaf certificate cannot be signed without its CA.
        let authority = Child::Secret(SecretKind::Authority(LeafKind::Peer.plane()));
        observed.drift.insert(0, Drift { child: authority.clone(), ..drift.clone() });
        match decide(&desired, &observed).step {
            Step::Act { action, .. } => assert_eq!(action, Action::Apply(authority)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn quota_reaches_running_members_while_a_pod_is_pending() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 2);
    with_operation(&mut observed, fixture::operation(2, Work::Join { disk: None }));
    assert_eq!(membership(&decide(&desired, &observed)), "AwaitPod");
    desired.limits.quota_bytes *= 2;
    let Action::WriteRecord { record, resource_version, .. } = action(&desired, &observed) else {
        panic!("intent first")
    };
    assert!(record.operation.is_some(), "the joining continues");
    observed.record = ObservedRecord::Present { record, resource_version };
    let Action::SetLimits { ordinal: 0, limits, .. } = action(&desired, &observed) else { panic!("it is pushed") };
    assert_eq!(limits, desired.limits);
}

#[test]
fn lost_voter_is_replaced_while_a_learner_is_stuck_and_cleanup_is_postponed() {
    let desired = desired(5);
    let mut observed = running(&desired, 4);
    observed.configuration.as_mut().unwrap().members[3].learner = true;
    record(&mut observed).members[3].voter = false;
    with_operation(&mut observed, fixture::operation(3, Work::Join { disk: Some(fixture::disk(3)) }));
    observed.members.insert(3, silent());
    assert_eq!(
        membership(&decide(&desired, &observed)),
        "AwaitPod",
        "it is waited for while nobody else needs the place"
    );
    observed.members.insert(1, silent());
    observed.volumes.remove(&1);
    // The learner is removed first, because there is never a second one.
    let turned_back = written(&desired, &mut observed);
    assert!(matches!(turned_back, Some(Work::Remove { reason: RemovalReason::DiskLost, .. })), "{turned_back:?}");
    let removal = MembershipChange::Remove(fixture::member(3));
    assert_eq!(action(&desired, &observed), Action::ChangeMembership { expected_index: 10, change: removal });
    observed.configuration.as_mut().unwrap().members.pop();
    assert!(matches!(written(&desired, &mut observed), Some(Work::Retire { .. })));
    // Deleting its volume may take as long as its node is down.
    assert!(matches!(written(&desired, &mut observed), Some(Work::Remove { .. })));
    assert_eq!(record(&mut observed).operation.as_ref().unwrap().ordinal, 1);
    assert_eq!(record(&mut observed).postponed[0].ordinal, 3);
    let removal = MembershipChange::Remove(fixture::member(1));
    assert_eq!(action(&desired, &observed), Action::ChangeMembership { expected_index: 10, change: removal });
    // The lost voter is replaced before the cluster scales out.
    let configuration = observed.configuration.as_mut().unwrap();
    configuration.members.retain(|member| member.id != fixture::member(1));
    record(&mut observed).members.retain(|member: &RecordedMember| member.ordinal != 1);
    record(&mut observed).operation = None;
    assert_eq!(written(&desired, &mut observed), Some(Work::Join { disk: None }));
    assert_eq!(record(&mut observed).operation.as_ref().unwrap().ordinal, 1);
    // The postponed cleanup runs before another member reuses the ordinal.
    record(&mut observed).operation = None;
    let member = RecordedMember { ordinal: 1, disk: fixture::disk(1), voter: true };
    record(&mut observed).members.insert(1, member);
    let whole = running(&desired, 3);
    (observed.configuration, observed.members, observed.volumes) = (whole.configuration, whole.members, whole.volumes);
    assert!(matches!(written(&desired, &mut observed), Some(Work::Retire { .. })));
    assert!(record(&mut observed).postponed.is_empty());
}

fn record(observed: &mut Observed) -> &mut crate::record::Record {
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record
}

fn with_operation(observed: &mut Observed, operation: crate::record::Operation) {
    record(observed).operation = Some(operation);
}

/// The operation after this reconcile, which must write the record.
fn written(desired: &Desired, observed: &mut Observed) -> Option<Work> {
    let Action::WriteRecord { record, resource_version, .. } = action(desired, observed) else {
        panic!("the record was to be written, not {:?}", decide(desired, observed).step)
    };
    let work = record.operation.as_ref().map(|operation| operation.work.clone());
    observed.record = ObservedRecord::Present { record, resource_version };
    work
}
