//! Tests of failing pods, rollbacks, and the StatefulSet's template during them.

use jiff::Timestamp;

use crate::crd::UpdateStrategy;
use crate::observed::{Drift, ObservedMember};
use crate::plan::fixture::{self, desired, running};
use crate::plan::plan;

use super::*;

fn at(seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
}

fn step_at(desired: &Desired, observed: &Observed, seconds: i64) -> Step {
    plan(desired, observed, at(seconds), 7).step
}

fn step(desired: &Desired, observed: &Observed) -> Step {
    step_at(desired, observed, 0)
}

/// Applies the next step, which must be a record write.
fn write_at(desired: &Desired, observed: &mut Observed, seconds: i64) {
    match step_at(desired, observed, seconds) {
        Step::Act {
            action:
                Action::WriteRecord { record, resource_version, .. } | Action::ProposeTemplate { record, resource_version },
            ..
        } => observed.record = ObservedRecord::Present { record, resource_version },
        other => panic!("the record was to be written, not {other:?}"),
    }
}

fn write(desired: &Desired, observed: &mut Observed) {
    write_at(desired, observed, 0);
}

fn record(observed: &mut Observed) -> &mut Record {
    let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
    record
}

/// Makes a pod crash-loop.
fn fail(observed: &mut Observed, ordinal: u32, revision: u32) {
    let pod = ObservedPod {
        ready: false,
        edition: revision,
        trouble: "OOMKilled, 3 restarts".to_owned(),
        ..fixture::pod(ordinal)
    };
    observed.pods.insert(ordinal, pod);
    observed.members.insert(ordinal, ObservedMember::Silent { reason: "refused".to_owned() });
}

/// Makes a pod unschedulable because its volume's node is gone.
fn lose_node(observed: &mut Observed, ordinal: u32) {
    fail(observed, ordinal, 0);
    let pod = observed.pods.get_mut(&ordinal).unwrap();
    (pod.node, pod.trouble) = (None, "not scheduled: 1 node(s) had volume node affinity conflict".to_owned());
}

/// The scheduler's message when no node matches the spec.
const NO_SUCH_NODE: &str = "not scheduled: 3 node(s) didn't match Pod's node affinity/selector";

/// The node was replaced, and the volume is still attached to the old one.
fn await_volume(observed: &mut Observed, ordinal: u32, revision: u32) {
    fail(observed, ordinal, revision);
    let pod = observed.pods.get_mut(&ordinal).unwrap();
    (pod.trouble, pod.awaits_volume) = ("its containers are not made: Multi-Attach error".to_owned(), true);
}

/// The pod that is deleted next, and the version that its successor gets.
fn recreated(desired: &Desired, observed: &Observed) -> (u32, String) {
    let Step::Act { action: Action::DeletePod { ordinal, .. }, .. } = step(desired, observed) else {
        panic!("a pod was to be deleted, not {:?}", step(desired, observed))
    };
    (ordinal, in_force(desired, observed).1.version.clone())
}

/// A cluster whose spec now requests version 0.2.0, as revision 1.
fn edited(replicas: u32) -> (Desired, Observed) {
    let mut desired = desired(replicas);
    let mut observed = running(&desired, replicas);
    desired.template.version = "0.2.0".to_owned();
    write(&desired, &mut observed);
    (desired, observed)
}

fn stopped_by(desired: &Desired, observed: &Observed) -> String {
    match step(desired, observed) {
        Step::Stall(stall) if stall.reason == "UpdateStopped" => stall.message,
        other => panic!("a person has to decide, not {other:?}"),
    }
}

#[test]
fn joining_pod_that_cannot_run_is_recreated_from_the_next_edit() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 2);
    record(&mut observed).operation = Some(fixture::operation(2, Work::Join { disk: None }));
    fail(&mut observed, 2, 0);
    assert!(matches!(step(&desired, &observed), Step::Wait { reason: "AwaitPod", .. }));
    desired.template.version = "0.2.0".to_owned();
    write(&desired, &mut observed);
    assert_eq!(in_force(&desired, &observed).0, 0, "nothing is proven yet");
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (2, "0.2.0".to_owned()));
    assert!(matches!(record(&mut observed).operation.as_ref().unwrap().work, Work::Join { .. }), "it continues");
}

#[test]
fn without_a_quorum_one_failing_pod_is_recreated_and_the_others_once_that_helped() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 3);
    observed.configuration = None;
    (0..3).for_each(|ordinal| fail(&mut observed, ordinal, 0));
    desired.template.version = "0.2.0".to_owned();
    write(&desired, &mut observed);
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (0, "0.2.0".to_owned()));
    observed.pods.insert(0, ObservedPod { edition: 1, ready: false, ..fixture::pod(0) });
    write(&desired, &mut observed);
    assert!(matches!(step(&desired, &observed), Step::Wait { reason: "AwaitQuorum", .. }), "nobody knows if it helps");
    observed.members.insert(0, fixture::responding(fixture::state(&desired, 0, 3)));
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (1, "0.2.0".to_owned()));
    // Its node is gone, but the third member can still restore the quorum.
    lose_node(&mut observed, 1);
    observed.pods.get_mut(&1).unwrap().edition = 1;
    write(&desired, &mut observed);
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (2, "0.2.0".to_owned()));
}

#[test]
fn unscheduled_pod_does_not_count_as_a_test_of_its_revision() {
    let (desired, mut observed) = edited(3);
    observed.configuration = None;
    lose_node(&mut observed, 0);
    observed.pods.get_mut(&0).unwrap().edition = 1;
    (1..3).for_each(|ordinal| fail(&mut observed, ordinal, 0));
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (1, "0.2.0".to_owned()));
}

#[test]
fn pod_that_waits_for_its_volume_does_not_fail_its_revision() {
    let (desired, mut observed) = edited(3);
    observed.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
    record(&mut observed).prove(1);
    await_volume(&mut observed, 1, 1);
    let Step::Wait { reason: "AwaitMember", message } = step(&desired, &observed) else {
        panic!("{:?}", step(&desired, &observed))
    };
    assert!(message.contains("until main-1 serves: its containers are not made: Multi-Attach error"), "{message}");
}

#[test]
fn registry_outage_does_not_fail_a_revision_that_another_member_runs() {
    let (desired, mut observed) = edited(3);
    observed.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
    record(&mut observed).prove(1);
    fail(&mut observed, 1, 1);
    for (problem, is_condemned) in [
        ("ImagePullBackOff: Back-off pulling image: 429 Too Many Requests", false),
        ("ImagePullBackOff: Back-off pulling image: no match for platform in manifest: not found", true),
    ] {
        observed.pods.get_mut(&1).unwrap().trouble = problem.to_owned();
        let next = step(&desired, &observed);
        assert_eq!(matches!(next, Step::Act { action: Action::WriteRecord { .. }, .. }), is_condemned, "{next:?}");
    }
}

#[test]
fn pod_that_waits_for_its_volume_or_node_does_not_get_the_canary_revision() {
    for has_node in [true, false] {
        let (mut desired, mut observed) = edited(3);
        desired.strategy = UpdateStrategy::Canary;
        observed.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
        if has_node {
            await_volume(&mut observed, 1, 0)
        } else {
            lose_node(&mut observed, 1)
        }
        let stays = step(&desired, &observed);
        assert!(matches!(stays, Step::Wait { reason: "Canary", .. }), "{stays:?}");
        // Other nodes may match the new selector.
        observed.pods.get_mut(&1).unwrap().trouble = NO_SUCH_NODE.to_owned();
        desired.template.pods.node_selector.insert("disk".to_owned(), "fast".to_owned());
        record(&mut observed).editions.others[0].template = desired.template.clone();
        let is_made_anew = matches!(step(&desired, &observed), Step::Act { action: Action::WriteRecord { .. }, .. });
        assert_eq!(is_made_anew, !has_node);
    }
}

#[test]
fn unreachable_webhook_or_exhausted_quota_does_not_fail_a_revision() {
    for why in ["Internal error occurred: failed calling webhook \"policy\"", "exceeded quota: few"] {
        let (desired, mut observed) = edited(3);
        record(&mut observed).editions.turn =
            Some(PodReplacement { ordinal: 2, edition: 1, since: at(0), until: at(180) });
        observed.pods.remove(&2);
        observed.members.remove(&2);
        observed.refused_pods.insert(2, RejectedPod { why: why.to_owned(), since: at(1), at: at(170) });
        let waits = step_at(&desired, &observed, 179);
        assert!(matches!(waits, Step::Wait { reason: "AwaitPod", .. }), "{waits:?}");
        // A revision with different resources may itself have exceeded the quota.
        let mut greedy = observed.clone();
        let resources = &mut record(&mut greedy).template.pods.resources;
        resources.requests.insert("memory".to_owned(), crate::crd::pods::QuantityText("1Gi".to_owned()));
        write_at(&desired, &mut greedy, 180);
        let is_condemned = record(&mut greedy).other_template_revision(1).unwrap().failure.is_some();
        assert_eq!(is_condemned, why.starts_with("exceeded"), "{why}");
        write_at(&desired, &mut observed, 180);
        let revisions = &record(&mut observed).editions;
        assert!(revisions.turn.is_none() && revisions.others[0].failure.is_none(), "{revisions:?}");
        let waits = step_at(&desired, &observed, 180);
        assert!(matches!(&waits, Step::Wait { reason: "AwaitMember", message } if message.contains(why)), "{waits:?}");
    }
}

#[test]
fn failing_pod_is_rolled_back_when_the_quorum_needs_it() {
    let (desired, mut observed) = edited(3);
    fail(&mut observed, 2, 1);
    observed.pods.get_mut(&2).unwrap().readiness_since = Some(at(-60));
    assert!(stopped_by(&desired, &observed).contains("main-2 is not running: OOMKilled"), "the others have a quorum");
    lose_node(&mut observed, 1);
    observed.configuration = None;
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (2, "0.1.0".to_owned()));
    assert!(record(&mut observed).other_template_revision(1).unwrap().failure.is_some(), "it is not tried again");
}

#[test]
fn failing_pod_is_rolled_back_after_a_while_if_the_old_version_can_read_its_disk() {
    let (desired, mut observed) = edited(3);
    fail(&mut observed, 2, 1);
    observed.pods.get_mut(&2).unwrap().readiness_since = Some(at(0));
    let waits = step_at(&desired, &observed, 239);
    assert!(matches!(waits, Step::Stall(_)), "its kubelet tries again: {waits:?}");
    let mut newer = observed.clone();
    for ordinal in 0..2 {
        let state = fixture::state(&desired, ordinal, 3);
        let state = crate::observed::MemberState { oldest_release: "0.2.0".to_owned(), ..state };
        newer.members.insert(ordinal, fixture::responding(state));
    }
    let stays = step_at(&desired, &newer, 240);
    assert!(matches!(stays, Step::Stall(_)), "the members use features of 0.2: {stays:?}");
    write_at(&desired, &mut observed, 240);
    assert_eq!(recreated(&desired, &observed), (2, "0.1.0".to_owned()));
    let mut recovered = observed.clone();
    recovered.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
    write(&desired, &mut recovered);
    assert!(record(&mut recovered).other_template_revision(1).unwrap().failure.is_none(), "it runs after all");
    let whole = running(&desired, 3);
    (observed.pods, observed.members) = (whole.pods, whole.members);
    write(&desired, &mut observed);
    assert!(stopped_by(&desired, &observed).contains("main-2: OOMKilled"), "and why");
}

#[test]
fn replacement_of_a_failing_pod_survives_a_missed_response_but_times_out() {
    let (desired, mut observed) = edited(3);
    fail(&mut observed, 2, 1);
    write(&desired, &mut observed);
    let mut unheard = observed.clone();
    unheard.members.insert(1, ObservedMember::Silent { reason: "cut off".to_owned() });
    let waits = step_at(&desired, &unheard, 29);
    assert!(matches!(waits, Step::Wait { reason: "AwaitMember", .. }), "{waits:?}");
    assert_eq!(recreated(&desired, &observed), (2, "0.1.0".to_owned()));
    write_at(&desired, &mut unheard, 30);
    assert_eq!(record(&mut unheard).editions.turn, None);
}

#[test]
fn failing_pod_is_rolled_back_even_while_the_next_version_is_rejected() {
    let (mut desired, mut observed) = edited(3);
    fail(&mut observed, 2, 1);
    desired.template.version = "0.9.0".to_owned();
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (2, "0.1.0".to_owned()));
    let whole = running(&desired, 3);
    (observed.pods, observed.members) = (whole.pods, whole.members);
    write(&desired, &mut observed);
    let stays = step(&desired, &observed);
    assert!(matches!(&stays, Step::Stall(stall) if stall.reason == "VersionRefused"), "{stays:?}");
}

#[test]
fn failing_pod_is_rolled_back_even_if_another_pod_runs_its_revision() {
    let (desired, mut observed) = edited(3);
    observed.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
    record(&mut observed).prove(1);
    fail(&mut observed, 1, 1);
    write(&desired, &mut observed);
    assert_eq!(record(&mut observed).editions.proven, 0);
    assert_eq!(recreated(&desired, &observed), (1, "0.1.0".to_owned()));
}

#[test]
fn unscheduled_pod_is_rolled_back_only_if_that_can_make_it_schedulable() {
    let (mut desired, mut observed) = edited(3);
    for ordinal in [1, 2] {
        lose_node(&mut observed, ordinal);
        observed.pods.get_mut(&ordinal).unwrap().edition = 1;
    }
    observed.configuration = None;
    let waits = step(&desired, &observed);
    assert!(
        record(&mut observed).other_template_revision(1).unwrap().failure.is_none(),
        "their nodes come back: {waits:?}"
    );
    assert!(!matches!(waits, Step::Act { .. }), "{waits:?}");
    desired.template.pods.node_selector.insert("disk".to_owned(), "fats".to_owned());
    record(&mut observed).editions.others[0].template = desired.template.clone();
    let waits = step(&desired, &observed);
    assert!(
        !matches!(waits, Step::Act { .. }),
        "whatever the spec says, they lack the nodes of their disks: {waits:?}"
    );
    observed.pods.get_mut(&1).unwrap().trouble = NO_SUCH_NODE.to_owned();
    write(&desired, &mut observed);
    assert_eq!(recreated(&desired, &observed), (1, "0.1.0".to_owned()));
}

#[test]
fn last_known_good_revision_that_fails_is_rolled_back_to_the_previous_one() {
    let (desired, mut observed) = edited(3);
    record(&mut observed).prove(1);
    (1..3).for_each(|ordinal| fail(&mut observed, ordinal, 1));
    observed.configuration = None;
    write(&desired, &mut observed);
    assert_eq!(record(&mut observed).editions.proven, 0);
    assert_eq!(recreated(&desired, &observed), (1, "0.1.0".to_owned()));
    assert!(record(&mut observed).other_template_revision(1).unwrap().failure.is_some());
}

#[test]
fn only_member_is_rolled_back_after_failing_for_a_while() {
    let (desired, mut observed) = edited(1);
    observed.configuration = None;
    fail(&mut observed, 0, 1);
    observed.pods.get_mut(&0).unwrap().readiness_since = Some(at(0));
    let Step::Stall(stall) = step_at(&desired, &observed, 59) else { panic!("an image may be there at the next try") };
    assert!(stall.message.contains("does not run for 60 s, it is rolled back"), "{}", stall.message);
    write_at(&desired, &mut observed, 60);
    assert_eq!(recreated(&desired, &observed), (0, "0.1.0".to_owned()));
    observed = Observed { record: observed.record, ..running(&desired, 1) };
    write(&desired, &mut observed);
    let message = stopped_by(&desired, &observed);
    assert!(message.contains("main-0: OOMKilled") && message.contains("only member was rolled back"), "{message}");
}

#[test]
fn rejected_pod_fails_its_revision_and_is_recreated_unchanged() {
    let (mut desired, mut observed) = edited(3);
    record(&mut observed).editions.turn =
        Some(PodReplacement { ordinal: 2, edition: 1, since: at(0), until: Timestamp::MAX });
    observed.pods.remove(&2);
    observed.members.remove(&2);
    let awaits = |observed: &Observed, seconds| {
        let step = step_at(&desired, observed, seconds);
        assert!(matches!(step, Step::Wait { reason: "AwaitPod", .. }), "{step:?}");
    };
    awaits(&observed, 0);
    assert_eq!(in_force(&desired, &observed).0, 1);
    // Neither a rejection from before the replacement nor a brief one counts as a failure.
    let why = "the pod is refused: no PriorityClass with name high was found".to_owned();
    observed.refused_pods.insert(2, RejectedPod { why: why.clone(), since: at(-600), at: at(-1) });
    awaits(&observed, 90);
    observed.refused_pods.insert(2, RejectedPod { why, since: at(30), at: at(60) });
    awaits(&observed, 89);
    write_at(&desired, &mut observed, 90);
    assert_eq!(in_force(&desired, &observed).0, 0);
    let whole = running(&desired, 3);
    (observed.pods, observed.members) = (whole.pods, whole.members);
    let message = stopped_by(&desired, &observed);
    assert!(message.contains("main-2 cannot be created: the pod is refused: no PriorityClass"), "{message}");
    // Another edit, or reverting the spec, ends the stall.
    desired.template.version = "0.1.0".to_owned();
    write(&desired, &mut observed);
    assert!(matches!(step(&desired, &observed), Step::Steady));
}

#[test]
fn template_that_keeps_drifting_is_abandoned_and_the_drained_member_returns() {
    let (desired, mut observed) = edited(3);
    let drift = || vec![Drift { child: Child::StatefulSet, reason: ".spec differs".to_owned(), conflict: None }];
    for turn in 1..=NOT_TAKEN_MAX {
        // Start the operation, drain the clients and start the replacement.
        write(&desired, &mut observed);
        observed.pods.get_mut(&2).unwrap().serving = false;
        observed.members.insert(2, {
            let state = fixture::state(&desired, 2, 3);
            fixture::responding(crate::observed::MemberState { draining: true, ..state })
        });
        write(&desired, &mut observed);
        observed.drift = drift();
        let applies = step_at(&desired, &observed, 29);
        assert!(matches!(applies, Step::Act { action: Action::Apply(Child::StatefulSet), .. }), "{applies:?}");
        write_at(&desired, &mut observed, 30);
        assert_eq!(in_force(&desired, &observed).0, 0);
        assert_eq!(record(&mut observed).operation, None);
        // The StatefulSet is reverted to the last known good revision.
        observed.drift.clear();
        let back = step(&desired, &observed);
        assert!(matches!(back, Step::Act { action: Action::Drain { ordinal: 2, draining: false }, .. }), "{back:?}");
        let whole = running(&desired, 3);
        (observed.pods, observed.members) = (whole.pods, whole.members);
        assert_eq!(record(&mut observed).other_template_revision(1).unwrap().failure.is_some(), turn == NOT_TAKEN_MAX);
    }
    assert!(
        stopped_by(&desired, &observed)
            .contains("the StatefulSet differs from what the operator applied (.spec differs)")
    );
}

#[test]
fn members_that_an_earlier_release_adopted_stay_as_they_are_until_the_next_edit() {
    let mut desired = desired(3);
    let mut observed = running(&desired, 3);
    record(&mut observed).adopted_from = Some("uid-0".to_owned());
    desired.template.version = "0.2.0".to_owned();
    write(&desired, &mut observed);
    // From now on the StatefulSet names its template revision.
    observed.statefulset.as_mut().unwrap().made_of = Some((0, String::new()));
    assert!(matches!(step(&desired, &observed), Step::Steady));
    assert_eq!(in_force(&desired, &observed).1.version, "0.1.0");
    let mut next = desired.clone();
    next.template.version = "0.2.1".to_owned();
    write(&next, &mut observed);
    assert_eq!(record(&mut observed).template_revision(&next.template), Some(1));
    assert_eq!(record(&mut observed).template_revision(&desired.template), None, "to ask for it again is an edit, too");
}
