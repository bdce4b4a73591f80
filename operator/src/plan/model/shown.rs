//! Model checks of the health that GitOps tools derive from the status, at every moment between a spec change and its
//! completion.

use jiff::Timestamp;

use super::world::Event::{DeleteClaim, Expand, Retune, Scale, ToggleHibernation, Update};
use super::world::{FAILING, VERSIONS, World};
use super::{REST_STEPS_MAX, editing, next_act, plan, rest, whole};
use crate::crd::QuorateClusterStatus;
use crate::desired::Desired;
use crate::desired::claim::Claim;
use crate::status::kstatus::{Verdict, judge_consistent};
use crate::status::{View, view};

/// The status that a reconcile writes in this world.
fn shown(world: &World, generation: i64, previous: Option<&QuorateClusterStatus>) -> QuorateClusterStatus {
    let desired = Desired { generation, ..world.desired.clone() };
    let (observed, now) = (world.observe(None), Timestamp::UNIX_EPOCH);
    let decision = plan(&desired, &observed, now, 0);
    view(&View {
        desired: &desired,
        observed: &observed,
        facts: &decision.facts,
        step: &decision.step,
        answers: &decision.answers,
        overdue: decision.overdue.as_ref(),
        refusal: None,
        certificates: Vec::new(),
        previous,
        now,
    })
}

/// The health verdicts on the way to quiescence, starting with the status from before the change.
fn verdicts(mut world: World, before: Option<QuorateClusterStatus>) -> Vec<Verdict> {
    let generation = before.as_ref().and_then(|status| status.observed_generation).unwrap_or(0) + 1;
    let (mut previous, mut verdicts) = (before, Vec::new());
    for _ in 0..REST_STEPS_MAX {
        let status = shown(&world, generation, previous.as_ref());
        let verdict = judge_consistent(generation, &status);
        assert!(verdict != Verdict::Current || world.is_whole(), "current and not as the spec asks: {:?}", world.pods);
        verdicts.push(verdict);
        previous = Some(status);
        let next = world.environment().into_iter().next();
        let next = next.or_else(|| Some(world.act(&next_act(&world, None)?).expect("no violation")));
        match next {
            Some(next) => world = next,
            None => return verdicts,
        }
    }
    panic!("the world never comes to rest")
}

/// Whether the cluster was in progress until the end, and only then got this verdict.
fn ends_with(verdicts: &[Verdict], end: Verdict) -> bool {
    let (last, before) = verdicts.split_last().expect("there is a first moment");
    *last == end && before.iter().all(|verdict| *verdict == Verdict::InProgress)
}

#[test]
fn cluster_is_in_progress_until_it_is_bootstrapped() {
    for size in [1, 3] {
        let verdicts = verdicts(World::new(size), None);
        assert!(ends_with(&verdicts, Verdict::Current), "{size}: {verdicts:?}");
    }
}

#[test]
fn change_is_in_progress_until_it_is_applied() {
    for size in [1, 3, 5] {
        let world = whole(size);
        let before = shown(&world, 1, None);
        assert_eq!(judge_consistent(1, &before), Verdict::Current);
        let other = if size == 1 { 3 } else { 1 };
        for (change, changed) in [
            ("version", world.after(Update(VERSIONS[2]))),
            ("size", world.after(Scale(other))),
            ("timers and limits", world.after(Retune)),
            ("volumes", world.after(Expand)),
            ("hibernation", world.after(ToggleHibernation)),
        ] {
            let verdicts = verdicts(changed, Some(before.clone()));
            assert!(ends_with(&verdicts, Verdict::Current), "{change} of {size}: {verdicts:?}");
        }
    }
}

#[test]
fn cluster_that_resumes_from_hibernation_is_in_progress_until_all_members_serve() {
    let (asleep, _) = rest(whole(3).after(ToggleHibernation)).expect("nothing goes wrong without faults");
    let before = shown(&asleep, 1, None);
    assert_eq!(judge_consistent(1, &before), Verdict::Current);
    let verdicts = verdicts(asleep.after(ToggleHibernation), Some(before));
    assert!(ends_with(&verdicts, Verdict::Current), "{verdicts:?}");
}

#[test]
fn terminating_pvc_is_the_headline_and_the_removal_of_its_member_degrades_the_cluster() {
    let before = shown(&whole(3), 1, None);
    let condition = |world: &World, kind: &str| {
        shown(world, 1, Some(&before)).conditions.into_iter().find(|one| one.type_ == kind).unwrap()
    };
    let world = whole(3).after(DeleteClaim(Claim::Data, 1));
    let ready = condition(&world, "Ready");
    assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "VolumeTerminating"));
    assert!(editing::way(world).iter().any(|world| condition(world, "Degraded").reason == "MemberRemoved"));
}

#[test]
fn a_cluster_is_degraded_until_the_replacement_of_a_member_votes() {
    let mut status = shown(&whole(3), 1, None);
    let is_degraded = |status: &QuorateClusterStatus| {
        status.conditions.iter().any(|one| one.type_ == "Degraded" && one.status == "True")
    };
    let mut joining = Vec::new();
    for world in editing::way(whole(3).after(DeleteClaim(Claim::Data, 1))) {
        status = shown(&world, 1, Some(&status));
        if status.voters < 3 && status.operation.as_ref().is_some_and(|operation| operation.kind == "ScaleOut") {
            joining.push(is_degraded(&status));
        }
    }
    assert!(!joining.is_empty() && !joining.contains(&false), "{joining:?}");
    assert!(!is_degraded(&status));
}

#[test]
fn update_that_cannot_run_is_never_called_current_and_fails_in_the_end() {
    for size in [1, 3] {
        let world = whole(size);
        let before = shown(&world, 1, None);
        let verdicts = verdicts(world.after(Update(FAILING)), Some(before));
        assert_eq!(verdicts.last(), Some(&Verdict::Failed), "{size}: {verdicts:?}");
        assert!(!verdicts.contains(&Verdict::Current), "{size}: {verdicts:?}");
    }
}

#[test]
fn each_activity_shows_one_phase() {
    let ready = shown(&whole(3), 1, None);
    for (first, mut status, expected) in [
        (World::new(3), None, &["Creating", "Ready"][..]),
        (whole(3).after(Update(VERSIONS[2])), Some(ready.clone()), &["Updating", "Ready"]),
        (whole(3).after(Scale(5)), Some(ready.clone()), &["Updating", "Ready"]),
        (whole(3).after(ToggleHibernation), Some(ready.clone()), &["Hibernated"]),
        (super::restores::restoring(3), Some(ready.clone()), &["Updating", "Restoring", "Updating", "Ready"]),
    ] {
        let way = editing::way(first.clone()).into_iter().chain([rest(first).unwrap().0]);
        let mut phases: Vec<String> = way
            .map(|world| {
                status = Some(shown(&world, 2, status.as_ref()));
                status.clone().unwrap().phase.unwrap()
            })
            .collect();
        phases.dedup();
        assert_eq!(phases, expected);
    }
}
