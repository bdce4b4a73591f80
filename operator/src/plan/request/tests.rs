//! Tests of `QuorateOperation`s, from their first status to completion.

use jiff::Timestamp;

use super::*;
use crate::crd::id;
use crate::desired::Desired;
use crate::observed::{
    Configuration, Defragmentation, LostMember, MemberPhase, Observed, ObservedMember, Progress as Replicated,
};
use crate::plan::fixture::state_of;
use crate::plan::{fixture, plan};

fn at(seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
}

/// A cluster of this size with one request for each task.
pub(super) fn asked(replicas: u32, tasks: impl IntoIterator<Item = Task>) -> (Desired, Observed) {
    let desired = fixture::desired(replicas);
    let mut observed = fixture::running(&desired, replicas);
    let requests = tasks.into_iter().enumerate().map(|(index, task)| OperationRequest {
        name: format!("order-{index}"),
        uid: format!("uid-{index}"),
        resource_version: "1".to_owned(),
        created_at: Some(at(0)),
        is_owned: true,
        task,
        kept: Some(SignedDuration::from_hours(1)),
        status: None,
    });
    observed.orders = requests.collect();
    (desired, observed)
}

/// The next action other than a status write; `None` if the operator waits or is idle.
pub(super) fn act(desired: &Desired, observed: &mut Observed, seconds: i64) -> Option<Action> {
    for _ in 0..10 {
        match plan(desired, observed, at(seconds), 7).step {
            Step::Act { action: Action::WriteOrderStatus { name, status, .. }, .. } => {
                observed.orders.iter_mut().find(|request| request.name == name).unwrap().status = Some(*status);
            }
            Step::Act { action, .. } => return Some(action),
            Step::Wait { .. } | Step::Steady => return None,
            // Without a quorum, this stall is reported in addition to the request's status.
            Step::Stall(stall) if stall.reason == "DisksLost" => return None,
            other => panic!("{other:?}"),
        }
    }
    panic!("it has more and more to tell: {:?}", observed.orders)
}

/// Phase, reason and message of the first request.
pub(super) fn shown(observed: &Observed) -> (OperationPhase, &str, &str) {
    let status = observed.orders[0].status.as_ref().unwrap();
    (status.phase, &status.reason, &status.message)
}

/// Makes another one of three members the leader.
fn lead(observed: &mut Observed, leader: u32) {
    for ordinal in 0..3 {
        let state = state_of(observed, ordinal);
        (state.leader_id, state.progress) = (Some(fixture::member(leader)), Vec::new());
    }
    let progress = |ordinal| Replicated {
        member_id: fixture::member(ordinal),
        match_index: 100,
        recently_active: true,
        round_trip_microseconds: 1,
    };
    state_of(observed, leader).progress = (0..3).filter(|ordinal| *ordinal != leader).map(progress).collect();
}

#[test]
fn member_is_restarted_when_its_clients_and_its_leadership_are_elsewhere() {
    let (desired, mut observed) = asked(3, [Task::Restart { member: "main-0".to_owned() }]);
    let Some(Action::SetServing { serving: false, .. }) = act(&desired, &mut observed, 0) else { panic!("out first") };
    observed.pods.get_mut(&0).unwrap().serving = false;
    assert_eq!(act(&desired, &mut observed, 1), Some(Action::Drain { ordinal: 0, draining: true }));
    state_of(&mut observed, 0).draining = true;
    assert_eq!(act(&desired, &mut observed, 2), Some(Action::HandOver { to: fixture::member(1) }));
    lead(&mut observed, 1);
    let Some(Action::DeletePod { ordinal: 0, .. }) = act(&desired, &mut observed, 3) else { panic!("it may go") };
    let state = observed.members.insert(0, ObservedMember::Silent { reason: "refused".to_owned() }).unwrap();
    observed.pods.remove(&0);
    assert_eq!(act(&desired, &mut observed, 4), None);
    assert_eq!(shown(&observed), (OperationPhase::Running, "Going", "main-0 is restarting"));
    observed.pods.insert(0, ObservedPod { uid: "pod-new".to_owned(), ..fixture::pod(0) });
    observed.members.insert(0, state);
    state_of(&mut observed, 0).draining = false;
    assert_eq!(act(&desired, &mut observed, 5), None);
    assert_eq!(shown(&observed), (OperationPhase::Complete, "Done", "main-0 serves again"));
    assert_eq!(act(&desired, &mut observed, 6), None, "once is enough");
}

#[test]
fn request_that_would_cost_the_quorum_fails_and_names_the_member() {
    let main = |ordinal: u32| format!("main-{ordinal}");
    let replace = |ordinal: u32| Task::Replace { member: main(ordinal), id: fixture::member(ordinal) };
    for (replicas, task, missing, expected) in [
        (3, Task::Restart { member: main(2) }, Some(1), "cannot restart main-2: main-1 is not ready"),
        (3, replace(2), Some(1), "the cluster still needs main-2: main-1 is not ready"),
        (1, replace(0), None, "the cluster still needs main-0: a cluster of size 1 cannot spare a voter"),
        (1, Task::MoveLeader { to: None }, None, "no other member is healthy"),
    ] {
        let (desired, mut observed) = asked(replicas, [task]);
        if let Some(missing) = missing {
            observed.pods.get_mut(&missing).unwrap().ready = false;
        }
        assert_eq!(act(&desired, &mut observed, 0), None);
        let (phase, reason, message) = shown(&observed);
        assert_eq!((phase, reason), (OperationPhase::Failed, "QuorumAtRisk"));
        assert!(message.starts_with(expected), "{message}");
    }
    let (desired, mut observed) = asked(3, [Task::Restart { member: main(3) }]);
    assert_eq!(act(&desired, &mut observed, 0), None);
    assert_eq!(shown(&observed).2, "main-3 is not among the voting members main-0, main-1, main-2");
}

#[test]
fn unresponsive_member_is_awaited_only_briefly() {
    let (desired, mut observed) = asked(3, [Task::Restart { member: "main-2".to_owned() }]);
    state_of(&mut observed, 1).lag_entries = 5_000;
    assert_eq!(act(&desired, &mut observed, 59), None);
    assert_eq!(shown(&observed).0, OperationPhase::Waiting);
    assert_eq!(act(&desired, &mut observed, 60), None);
    assert_eq!(shown(&observed).0, OperationPhase::Failed);
}

#[test]
fn replacement_removes_the_member_and_completes_with_its_successor() {
    let replace = Task::Replace { member: "main-2".to_owned(), id: fixture::member(2) };
    let (desired, mut observed) = asked(3, [replace]);
    let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &mut observed, 0) else {
        panic!("intent first")
    };
    let work = record.operation.as_ref().map(|operation| operation.work.clone());
    assert_eq!(work, Some(Work::Remove { disk: fixture::disk(2), reason: RemovalReason::Asked }));
    // The removal is cancelled before anything has changed. The request then restarts it or fails.
    let mut at_risk = observed.clone();
    at_risk.record = ObservedRecord::Present { record, resource_version };
    at_risk.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    let Some(Action::WriteRecord { record, .. }) = act(&desired, &mut at_risk, 1) else { panic!("it is called off") };
    assert_eq!(record.operation, None);
    // Another disk, and so another member, under the same name.
    let id = Id(0x999);
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.members[2].disk.member_id = id;
    observed.configuration.as_mut().unwrap().members[2].id = id;
    observed.volumes.get_mut(&2).unwrap().marked.as_mut().unwrap().member_id = id;
    state_of(&mut observed, 2).member_id = Some(id);
    state_of(&mut observed, 0).progress[1].member_id = id;
    assert_eq!(act(&desired, &mut observed, 90), None);
    assert_eq!(shown(&observed), (OperationPhase::Complete, "Done", "main-2 was replaced by member 0000000000000999"));
    // As if a GitOps tool had recreated the deleted request.
    observed.orders[0].status = None;
    assert_eq!(act(&desired, &mut observed, 100), None);
    assert_eq!((shown(&observed).0, shown(&observed).1), (OperationPhase::Failed, "AnotherMember"));
}

#[test]
fn replacement_completes_if_the_spec_no_longer_includes_the_ordinal() {
    let replace = Task::Replace { member: "main-2".to_owned(), id: fixture::member(2) };
    let (mut desired, mut observed) = asked(3, [replace]);
    let Some(Action::WriteRecord { .. }) = act(&desired, &mut observed, 0) else { panic!("it begins") };
    let requests = observed.orders;
    desired.replicas = 1;
    observed = Observed { orders: requests, ..fixture::running(&desired, 1) };
    assert_eq!(act(&desired, &mut observed, 1), None);
    let expected = (OperationPhase::Complete, "Done", "main-2 was removed, and the spec now requests fewer members");
    assert_eq!(shown(&observed), expected);
}

#[test]
fn member_that_does_not_return_blocks_other_requests_until_the_timeout() {
    let tasks = [Task::Restart { member: "main-2".to_owned() }, Task::Compact { revision: None }];
    let (desired, mut observed) = asked(3, tasks);
    assert!(matches!(act(&desired, &mut observed, 0), Some(Action::SetServing { serving: false, .. })));
    observed.pods.get_mut(&2).unwrap().serving = false;
    state_of(&mut observed, 2).draining = true;
    let Some(Action::DeletePod { ordinal: 2, .. }) = act(&desired, &mut observed, 0) else { panic!("it may go") };
    observed.members.insert(2, ObservedMember::Silent { reason: "refused".to_owned() });
    observed.pods.remove(&2);
    assert_eq!(act(&desired, &mut observed, 899), None, "it is waited for");
    assert_eq!(act(&desired, &mut observed, 900), Some(Action::Compact { revision: 1 }));
    assert_eq!((shown(&observed).0, shown(&observed).1), (OperationPhase::Failed, "TimedOut"));
}

#[test]
fn restart_waits_for_the_current_template_and_for_defragmentation() {
    let (desired, mut observed) = asked(3, [Task::Restart { member: "main-2".to_owned() }]);
    observed.statefulset.as_mut().unwrap().settled = false;
    assert_eq!(act(&desired, &mut observed, 0), None);
    assert_eq!(shown(&observed).2, "the StatefulSet controller has not yet seen the current pod template");
    observed.statefulset.as_mut().unwrap().settled = true;
    state_of(&mut observed, 1).defragmentation.running = true;
    assert_eq!(act(&desired, &mut observed, 1), None);
    assert_eq!(shown(&observed).2, "main-2 is not restarted until main-1 has been defragmented");
    state_of(&mut observed, 1).defragmentation.running = false;
    assert!(matches!(act(&desired, &mut observed, 2), Some(Action::SetServing { serving: false, .. })));
}

#[test]
fn maintenance_request_fails_on_a_release_that_does_not_support_it() {
    for (task, remedy) in [
        (Task::Defragment { member: None }, "raise spec.version, or use etcdctl defrag --command-timeout=10m"),
        (Task::Compact { revision: None }, "raise spec.version, or use etcdctl compact"),
    ] {
        let (desired, mut observed) = asked(3, [task]);
        state_of(&mut observed, 0).supports_maintenance = false;
        assert_eq!(act(&desired, &mut observed, 0), None);
        let (phase, reason, message) = shown(&observed);
        assert_eq!((phase, reason), (OperationPhase::Failed, "NotSupported"));
        assert!(message.starts_with("main-0 runs release 0.1.0") && message.ends_with(remedy), "{message}");
    }
}

#[test]
fn members_are_defragmented_one_at_a_time_and_a_failure_ends_the_request() {
    let (desired, mut observed) = asked(3, [Task::Defragment { member: None }]);
    let ended = |failure: &str| {
        let last = EndedDefragmentation { seconds_ago: 0, failure: failure.to_owned() };
        Defragmentation { running: false, last: Some(last) }
    };
    for (seconds, ordinal) in [(1, 2), (2, 1)] {
        assert_eq!(act(&desired, &mut observed, seconds), Some(Action::Defragment { ordinal }));
        state_of(&mut observed, ordinal).defragmentation.running = true;
        assert_eq!(act(&desired, &mut observed, seconds), None);
        assert!(
            shown(&observed).2.ends_with(&format!("of 3 members are done, and main-{ordinal} is being defragmented"))
        );
        state_of(&mut observed, ordinal).defragmentation = ended("");
    }
    assert_eq!(act(&desired, &mut observed, 3), Some(Action::Defragment { ordinal: 0 }), "the leader is last");
    for (last, expected) in [(ended(""), OperationPhase::Complete), (ended("it is damaged"), OperationPhase::Failed)] {
        let mut observed = observed.clone();
        state_of(&mut observed, 0).defragmentation = last;
        assert_eq!(act(&desired, &mut observed, 3), None);
        assert_eq!(shown(&observed).0, expected);
    }
}

#[test]
fn defragmentation_is_not_repeated_after_the_member_crashes() {
    let (desired, mut observed) = asked(3, [Task::Defragment { member: None }]);
    observed.pods.get_mut(&2).unwrap().crashed_at = Some(at(0));
    assert_eq!(act(&desired, &mut observed, 1), Some(Action::Defragment { ordinal: 2 }), "it was before");
    observed.pods.get_mut(&2).unwrap().crashed_at = Some(at(2));
    assert_eq!(act(&desired, &mut observed, 60), None);
    let message = "main-2 crashed during the operation: see its log";
    assert_eq!(shown(&observed), (OperationPhase::Failed, "DefragmentationFailed", message));
}

#[test]
fn compaction_uses_the_revision_that_was_newest_when_it_started() {
    let (desired, mut observed) = asked(3, [Task::Compact { revision: None }]);
    (state_of(&mut observed, 0).revision, state_of(&mut observed, 0).compact_revision) = (70, 10);
    assert_eq!(act(&desired, &mut observed, 0), Some(Action::Compact { revision: 70 }));
    state_of(&mut observed, 0).revision = 90;
    assert_eq!(act(&desired, &mut observed, 1), Some(Action::Compact { revision: 70 }));
    state_of(&mut observed, 0).compact_revision = 70;
    assert_eq!(act(&desired, &mut observed, 2), None);
    assert_eq!(shown(&observed).0, OperationPhase::Complete);
    let (desired, mut observed) = asked(3, [Task::Compact { revision: Some(2) }]);
    assert_eq!(act(&desired, &mut observed, 0), None);
    assert_eq!(shown(&observed).1, "NoSuchRevision");
}

#[test]
fn upgrade_is_finalized_once_and_never_the_next_one() {
    let version = |version: &str| Task::Finalize { version: version.to_owned() };
    let (mut desired, mut observed) = asked(3, [version("0.1.0")]);
    desired.finalized_by_hand = true;
    (0..3).for_each(|ordinal| state_of(&mut observed, ordinal).known_feature_level = 3);
    let mut updating = observed.clone();
    updating.pods.get_mut(&2).unwrap().ready = false;
    assert_eq!(act(&desired, &mut updating, 0), None);
    assert_eq!(shown(&updating).2, "main-2 does not serve with 0.1.0 yet");
    let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &mut observed, 0) else {
        panic!("the record comes first")
    };
    observed.record = ObservedRecord::Present { record, resource_version };
    assert_eq!(act(&desired, &mut observed, 0), Some(Action::RaiseFeatureLevel { level: 3 }));
    (0..3).for_each(|ordinal| state_of(&mut observed, ordinal).feature_level = 3);
    assert_eq!(act(&desired, &mut observed, 1), None);
    assert_eq!(shown(&observed).0, OperationPhase::Complete);
    let (desired, mut observed) = asked(3, [version("0.0.9")]);
    assert_eq!(act(&desired, &mut observed, 0), None);
    assert_eq!(shown(&observed).1, "AnotherVersion");
}

#[test]
fn restart_updates_a_member_under_the_manual_strategy() {
    let (mut desired, mut observed) = asked(3, [Task::Restart { member: "main-1".to_owned() }]);
    desired.strategy = UpdateStrategy::Manual;
    desired.template.version = "0.2.0".to_owned();
    let requests = std::mem::take(&mut observed.orders);
    let Some(Action::ProposeTemplate { record, resource_version }) = act(&desired, &mut observed, 0) else {
        panic!("it is tried on the API server")
    };
    observed.record = ObservedRecord::Present { record, resource_version };
    assert_eq!(act(&desired, &mut observed, 0), None, "no member is updated by itself");
    observed.orders = requests;
    let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &mut observed, 0) else {
        panic!("the record comes first")
    };
    let operation = record.operation.clone().unwrap();
    assert_eq!((operation.ordinal, operation.work), (1, Work::Update { edition: 1 }));
    observed.record = ObservedRecord::Present { record, resource_version };
    let next = act(&desired, &mut observed, 0);
    assert!(matches!(next, Some(Action::SetServing { serving: false, .. })), "{next:?}");
    // It has been updated.
    observed.pods.insert(1, ObservedPod { uid: "pod-new".to_owned(), edition: 1, ..fixture::pod(1) });
    let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &mut observed, 1) else {
        panic!("the operation is over")
    };
    observed.record = ObservedRecord::Present { record, resource_version };
    assert_eq!(act(&desired, &mut observed, 1), None);
    assert_eq!(shown(&observed).0, OperationPhase::Complete);
}

#[test]
fn leadership_transfer_completes_or_times_out() {
    let (desired, mut observed) = asked(3, [Task::MoveLeader { to: Some("main-2".to_owned()) }]);
    let hand_over = Some(Action::HandOver { to: fixture::member(2) });
    assert_eq!(act(&desired, &mut observed, 0), hand_over);
    let mut stuck = observed.clone();
    assert_eq!(act(&desired, &mut stuck, 299), hand_over);
    assert_eq!(act(&desired, &mut stuck, 300), None);
    assert_eq!(shown(&stuck).1, "TimedOut");
    lead(&mut observed, 2);
    assert_eq!(act(&desired, &mut observed, 1), None);
    assert_eq!(shown(&observed), (OperationPhase::Complete, "Done", "main-2 is the leader"));
}

#[test]
fn request_is_owned_by_its_cluster_yields_to_an_update_and_expires_after_its_ttl() {
    let (desired, mut observed) = asked(3, [Task::Compact { revision: None }]);
    observed.orders[0].is_owned = false;
    assert!(matches!(act(&desired, &mut observed, 0), Some(Action::OwnOrder { .. })));
    observed.orders[0].is_owned = true;
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.operation = Some(fixture::operation(1, Work::Update { edition: 0 }));
    let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &mut observed, 0) else {
        panic!("the update ends")
    };
    assert_eq!(shown(&observed).2, "waiting for Update of main-1");
    observed.record = ObservedRecord::Present { record, resource_version };
    state_of(&mut observed, 0).compact_revision = 1;
    assert_eq!(act(&desired, &mut observed, 10), None);
    assert_eq!(shown(&observed).0, OperationPhase::Complete);
    observed.orders[0].kept = None;
    assert_eq!(act(&desired, &mut observed, 99_999), None, "it stays until a person deletes it");
    observed.orders[0].kept = Some(SignedDuration::from_hours(1));
    assert_eq!(act(&desired, &mut observed, 3_609), None);
    assert!(matches!(act(&desired, &mut observed, 3_610), Some(Action::DeleteOrder { .. })));
}

#[test]
fn waiting_request_does_not_block_the_next_one() {
    let tasks = [Task::Defragment { member: None }, Task::MoveLeader { to: Some("main-1".to_owned()) }];
    let (desired, mut observed) = asked(3, tasks);
    state_of(&mut observed, 2).disk_full = true;
    assert_eq!(act(&desired, &mut observed, 0), Some(Action::HandOver { to: fixture::member(1) }));
    assert!(shown(&observed).2.ends_with("main-2 must first serve and have free disk space"), "{}", shown(&observed).2);
}

#[test]
fn status_is_not_written_on_every_missed_response() {
    let member = || "main-2".to_owned();
    for task in [
        Task::Fence { member: member() },
        Task::Restart { member: member() },
        Task::Replace { member: member(), id: fixture::member(2) },
        Task::Defragment { member: None },
    ] {
        let (desired, mut observed) = asked(3, [task.clone()]);
        let (members, mut written) = (observed.members.clone(), 0);
        for round in 0..20 {
            observed.members = members.clone();
            observed.members.insert(round % 3, ObservedMember::Silent { reason: "cut off".to_owned() });
            let Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } =
                plan(&desired, &observed, at(0), 7).step
            else {
                continue;
            };
            observed.orders[0].status = Some(*status);
            written += 1;
        }
        assert!((1..=3).contains(&written), "{task:?}: {written} times, {:?}", observed.orders[0].status);
    }
}

fn fence_of(ordinal: u32, generation: u64, fenced: bool) -> Action {
    Action::Fence { ordinal, disk_id: fixture::disk(ordinal).disk_id, generation, fenced }
}

#[test]
fn fence_lasts_until_its_request_is_deleted_and_a_second_fence_fails() {
    let fence = |ordinal: u32| Task::Fence { member: format!("main-{ordinal}") };
    let (desired, mut observed) = asked(3, [fence(2), fence(1)]);
    let Some(Action::SetServing { serving: false, .. }) = act(&desired, &mut observed, 0) else { panic!("out first") };
    observed.pods.get_mut(&2).unwrap().serving = false;
    assert_eq!(act(&desired, &mut observed, 1), Some(Action::Drain { ordinal: 2, draining: true }));
    state_of(&mut observed, 2).draining = true;
    let fenced = |generation, fenced| Some(fence_of(2, generation, fenced));
    assert_eq!(act(&desired, &mut observed, 2), fenced(1, true));
    let state = state_of(&mut observed, 2);
    (state.phase, state.fence_generation) = (MemberPhase::Fenced, 1);
    observed.pods.get_mut(&2).unwrap().ready = false;
    assert_eq!(act(&desired, &mut observed, 3), None);
    let message = "main-2 is fenced until this QuorateOperation is deleted; its volume is kept";
    assert_eq!(shown(&observed), (OperationPhase::Running, "Fenced", message));
    observed.orders.remove(0);
    let second = observed.orders[0].status.clone().unwrap();
    assert_eq!((second.phase, second.reason.as_str()), (OperationPhase::Failed, "QuorumAtRisk"));
    assert!(second.message.starts_with("the cluster still needs main-1: main-2 is not ready"), "{}", second.message);
    observed.has_hidden_orders = true;
    assert_eq!(act(&desired, &mut observed, 4), None, "the first may still be there");
    observed.has_hidden_orders = false;
    assert_eq!(act(&desired, &mut observed, 4), fenced(2, false));
    let state = state_of(&mut observed, 2);
    (state.phase, state.fence_generation) = (MemberPhase::Running, 2);
    observed.pods.get_mut(&2).unwrap().ready = true;
    assert_eq!(act(&desired, &mut observed, 5), Some(Action::Drain { ordinal: 2, draining: false }));
    state_of(&mut observed, 2).draining = false;
    let Some(Action::SetServing { serving: true, .. }) = act(&desired, &mut observed, 6) else { panic!("it is back") };
}

#[test]
fn fence_ends_when_the_others_have_no_quorum_without_its_member() {
    let (desired, mut observed) = asked(3, [Task::Fence { member: "main-2".to_owned() }]);
    observed.orders[0].status = Some(OperationRequestStatus {
        phase: OperationPhase::Running,
        reason: "Fenced".to_owned(),
        message: String::new(),
        before: Some(fixture::member(2).to_string()),
        started_at: Some(at(0)),
        finished_at: None,
    });
    let state = state_of(&mut observed, 2);
    (state.phase, state.fence_generation) = (MemberPhase::Fenced, 1);
    let pod = observed.pods.get_mut(&2).unwrap();
    (pod.ready, pod.serving) = (false, false);
    assert_eq!(act(&desired, &mut observed, 9), None);
    let configuration = observed.configuration.take();
    observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    observed.pods.get_mut(&1).unwrap().ready = false;
    assert_eq!(act(&desired, &mut observed, 9), None, "a leader may be elected");
    state_of(&mut observed, 0).leaderless = true;
    assert_eq!(act(&desired, &mut observed, 9), Some(fence_of(2, 2, false)));
    // The two members have a quorum again, and the request fails.
    (state_of(&mut observed, 2).phase, observed.configuration) = (MemberPhase::Running, configuration);
    observed.pods.get_mut(&2).unwrap().ready = true;
    let Some(Action::SetServing { serving: true, .. }) = act(&desired, &mut observed, 10) else { panic!("it is back") };
    observed.pods.get_mut(&2).unwrap().serving = true;
    assert_eq!(act(&desired, &mut observed, 10), None);
    assert_eq!((shown(&observed).0, shown(&observed).1), (OperationPhase::Failed, "QuorumAtRisk"));
}

/// A cluster of this size in which all but the first `left` members lost their disks, with a recovery request that
/// lists `named`.
fn without_quorum(replicas: u32, left: u32, named: &[u32]) -> (Desired, Observed) {
    let lost = |ordinal: &u32| LostMember { member: format!("main-{ordinal}"), id: fixture::member(*ordinal) };
    let (desired, mut observed) = asked(replicas, [Task::RecoverQuorum { lost: named.iter().map(lost).collect() }]);
    let configuration = observed.configuration.take();
    for ordinal in 0..left {
        let state = state_of(&mut observed, ordinal);
        (state.leader_id, state.leaderless, state.configuration) = (None, true, configuration.clone());
    }
    for ordinal in left..replicas {
        let volume = observed.volumes.get_mut(&ordinal).unwrap();
        (volume.uid, volume.marked) = (format!("pvc-new-{ordinal}"), None);
        observed.members.insert(ordinal, fixture::awaiting(&desired, ordinal, &format!("disk-new-{ordinal}")));
    }
    (desired, observed)
}

/// The record after an action that has to write it.
fn written(observed: &mut Observed, action: Option<Action>) -> Record {
    let Some(Action::WriteRecord { record, resource_version, .. }) = action else {
        panic!("the record was to be written, not {action:?}")
    };
    observed.record = ObservedRecord::Present { record: record.clone(), resource_version };
    *record
}

#[test]
fn survivor_with_the_newest_log_continues_alone_and_the_other_is_replaced_last() {
    let (desired, mut observed) = without_quorum(5, 2, &[2, 3, 4]);
    state_of(&mut observed, 0).log_end = (2, 900);
    (state_of(&mut observed, 1).log_end, state_of(&mut observed, 1).revision) = ((3, 800), 70);
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.postponed.push(fixture::operation(5, Work::Join { disk: None }));
    let begun = act(&desired, &mut observed, 0);
    let to = id::recovered_cluster(fixture::CLUSTER, fixture::member(1), "uid-0");
    let work = Work::Recover { disk: fixture::disk(1), incident: "uid-0".to_owned(), cluster_id: to };
    let record = written(&mut observed, begun);
    assert_eq!(record.operation.map(|operation| operation.work), Some(work));
    assert!(record.postponed.is_empty(), "nobody joins the cluster that is over");
    assert_eq!(act(&desired, &mut observed, 1), Some(fence_of(1, 1, true)));
    let state = state_of(&mut observed, 1);
    (state.phase, state.fence_generation) = (MemberPhase::Fenced, 1);
    let recover = Action::Recover {
        ordinal: 1,
        disk: fixture::disk(1),
        from: fixture::CLUSTER,
        incident: "uid-0".to_owned(),
        cluster_id: to,
        is_copy: false,
    };
    assert_eq!(act(&desired, &mut observed, 2), Some(recover));
    let state = state_of(&mut observed, 1);
    (state.phase, state.cluster_id, state.leader_id) = (MemberPhase::Running, Some(to), state.member_id);
    let recovered = act(&desired, &mut observed, 3);
    let record = written(&mut observed, recovered);
    assert_eq!((record.cluster_id, record.members.len(), record.members[0].ordinal), (to, 1, 1));
    let Some(Configuration { members, index, .. }) = state_of(&mut observed, 1).configuration.clone() else { panic!() };
    let members = vec![members[1].clone()];
    observed.configuration = Some(Configuration { cluster_id: to, index: index + 1, members });
    let Some(Action::SetServing { pod, serving: false, .. }) = act(&desired, &mut observed, 4) else { panic!("old") };
    assert_eq!(pod, "main-0");
    observed.pods.get_mut(&0).unwrap().serving = false;
    let Some(Action::MarkVolume { ordinal: 1, mark, .. }) = act(&desired, &mut observed, 4) else { panic!("marks") };
    observed.volumes.get_mut(&1).unwrap().marked = Some(mark);
    let joins = act(&desired, &mut observed, 5);
    let operation = written(&mut observed, joins).operation.unwrap();
    assert_eq!((operation.ordinal, operation.work), (2, Work::Join { disk: None }), "main-0 has the only other copy");
    let (phase, _, message) = shown(&observed);
    assert_eq!(phase, OperationPhase::Complete);
    assert!(message.contains("which main-1 held up to revision 70 at least"), "{message}");
}

#[test]
fn deleting_the_request_unfences_the_survivor_and_cancels_the_recovery() {
    let (desired, mut observed) = without_quorum(3, 1, &[1, 2]);
    let begun = act(&desired, &mut observed, 0);
    assert!(written(&mut observed, begun).operation.is_some());
    let mut early = observed.clone();
    early.orders.clear();
    let ended = act(&desired, &mut early, 1);
    assert_eq!(written(&mut early, ended).operation, None, "it was not fenced yet");
    let state = state_of(&mut observed, 0);
    (state.phase, state.fence_generation) = (MemberPhase::Fenced, 1);
    observed.orders.clear();
    observed.has_hidden_orders = true;
    let goes_on = act(&desired, &mut observed, 1);
    assert!(matches!(goes_on, Some(Action::Recover { .. })), "nobody knows whether it was deleted: {goes_on:?}");
    observed.has_hidden_orders = false;
    assert_eq!(act(&desired, &mut observed, 1), Some(fence_of(0, 2, false)));
    let state = state_of(&mut observed, 0);
    (state.phase, state.fence_generation) = (MemberPhase::Running, 2);
    let ended = act(&desired, &mut observed, 2);
    assert_eq!(written(&mut observed, ended).operation, None);
    assert_eq!(act(&desired, &mut observed, 3), None, "an administrator must decide again");
}

#[test]
fn recovery_is_rejected_while_the_quorum_could_return() {
    let rejected = |(desired, mut observed): (Desired, Observed)| {
        assert_eq!(act(&desired, &mut observed, 60), None);
        let (phase, reason, message) = shown(&observed);
        (phase, reason.to_owned(), message.to_owned())
    };
    for (left, named, reason, expected) in [
        (1, &[0, 1, 2][..], "MayReturn", "main-0 may return, because its volume exists"),
        (1, &[1][..], "NotConfirmed", "the disk of main-2 is lost as well: also list it, as member 0000000000000102"),
        (2, &[2][..], "QuorumMayReturn", "main-0, main-1 have their disks and are a majority"),
        (0, &[0, 1, 2][..], "NobodyLeft", "no member with intact data is left: restore a backup"),
    ] {
        let (phase, reported, message) = rejected(without_quorum(3, left, named));
        assert_eq!((phase, reported.as_str()), (OperationPhase::Failed, reason));
        assert!(message.starts_with(expected), "{message}");
    }
    let (desired, lost) = without_quorum(3, 1, &[1, 2]);
    let served = Observed { orders: lost.orders, ..fixture::running(&desired, 3) };
    assert_eq!(rejected((desired, served)).1, "QuorumHeld");
    // Another survivor may know more.
    let (desired, mut observed) = without_quorum(5, 2, &[2, 3, 4]);
    observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
    let (phase, _, message) = rejected((desired, observed));
    assert_eq!(phase, OperationPhase::Waiting);
    assert!(message.starts_with("main-1 must respond, because its log may be the newest"), "{message}");
}

#[test]
fn member_is_replaced_although_its_update_waits_for_a_node_that_is_gone() {
    let (desired, mut observed) = asked(3, [Task::Replace { member: "main-2".to_owned(), id: fixture::member(2) }]);
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record.operation = Some(fixture::operation(2, Work::Update { edition: 0 }));
    let pod = observed.pods.get_mut(&2).unwrap();
    (pod.ready, pod.node, pod.unschedulable) = (false, None, true);
    observed.members.remove(&2);
    let Some(Action::WriteRecord { record, .. }) = act(&desired, &mut observed, 0) else { panic!("it begins") };
    let work = record.operation.map(|operation| operation.work);
    assert!(matches!(work, Some(Work::Remove { reason: RemovalReason::Asked, .. })), "{work:?}");
}
