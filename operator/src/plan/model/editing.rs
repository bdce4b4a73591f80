//! Model checks of template changes at any moment, both to working and to failing versions.

use jiff::Timestamp;

use crate::plan::shutdown;

use super::world::Event::{DeleteRecord, TogglePause, Update};
use super::world::{FAILING, VERSIONS, World};
use super::{Budget, Explored, NONE, REST_STEPS_MAX, STATES_MAX, Step, explore, next_act, rest, whole};

/// Every state on the way to quiescence.
pub(super) fn way(mut world: World) -> Vec<World> {
    let mut seen = vec![world.clone()];
    for _ in 0..REST_STEPS_MAX {
        let next = world.environment().into_iter().next();
        let next = next.or_else(|| Some(world.act(&next_act(&world, None)?).expect("no violation")));
        match next {
            Some(next) => world = next,
            None => break,
        }
        seen.push(world.clone());
    }
    seen
}

/// Runs to quiescence, and checks that the cluster matches the spec or that the update stopped at one failing member.
pub(super) fn check(world: World) -> World {
    let (end, step) = rest(world).unwrap();
    if end.desired.template.version == FAILING {
        let Step::Stall(stall) = step else { panic!("it cannot run, and the operator says {step:?}") };
        assert_eq!(stall.reason, "UpdateStopped");
        assert!(end.voters_min() == 1 || end.decides(), "the update took the quorum: {:?}", end.pods);
    } else {
        assert!(matches!(step, Step::Steady) && end.is_whole(), "{step:?}: {:?}", end.pods);
    }
    end
}

#[test]
fn every_size_is_updated_or_stops_at_one_member() {
    for (size, version) in [1, 3, 5, 7].into_iter().flat_map(|size| VERSIONS[1..].iter().map(move |one| (size, *one))) {
        check(whole(size).after(Update(version)));
    }
}

#[test]
fn edit_during_another_update_is_applied_or_stops_at_one_member_until_the_next_edit() {
    let mut ends = 0;
    for (size, first) in [1, 3].into_iter().flat_map(|size| VERSIONS[1..].iter().map(move |first| (size, *first))) {
        for world in way(whole(size).after(Update(first))) {
            for second in VERSIONS {
                let end = check(world.after(Update(second)));
                let last = if second == VERSIONS[2] { VERSIONS[0] } else { VERSIONS[2] };
                check(end.after(Update(last)));
                ends += 1;
            }
        }
    }
    println!("{ends} edits in the middle");
    assert!(ends > 100);
}

#[test]
fn pod_lost_during_an_update_causes_no_permanent_quorum_loss() {
    for (size, version) in [3, 5].into_iter().flat_map(|size| VERSIONS[1..].iter().map(move |one| (size, *one))) {
        for world in way(whole(size).after(Update(version))) {
            for ordinal in world.pods.keys() {
                check(world.without_pod(*ordinal));
            }
        }
    }
}

#[test]
fn update_that_is_paused_at_any_moment_leaves_members_that_can_be_lost_one_by_one() {
    for version in &VERSIONS[1..] {
        for world in way(whole(3).after(Update(version))) {
            let (paused, step) = rest(world.after(TogglePause)).unwrap();
            assert!(matches!(step, Step::Paused), "{step:?}");
            assert!(paused.pods.values().all(|pod| pod.serving && !pod.draining), "{:?}", paused.pods);
            for ordinal in paused.pods.keys() {
                let (end, _) = rest(paused.without_pod(*ordinal)).unwrap();
                assert!(end.decides(), "without {ordinal} nobody helps them: {:?}", end.pods);
            }
            check(paused.after(TogglePause));
        }
    }
}

/// Runs Kubernetes to quiescence without the operator.
fn without_operator(mut world: World) -> World {
    for _ in 0..REST_STEPS_MAX {
        match world.environment().into_iter().next() {
            Some(next) => world = next,
            None => return world,
        }
    }
    panic!("Kubernetes never comes to rest")
}

/// The final state if the operator shuts down now.
fn left(mut world: World) -> World {
    for _ in 0..REST_STEPS_MAX {
        let observed = world.observe(None);
        world = match shutdown(&world.desired, &observed, Timestamp::UNIX_EPOCH) {
            Step::Act { action, .. } => world.act(&world.planned(action, &observed)).expect("no violation"),
            Step::Wait { .. } => world.environment().into_iter().next().expect("the pod is being made"),
            _ => return without_operator(world),
        };
    }
    panic!("the operator never ends")
}

#[test]
fn shutdown_at_any_moment_of_an_update_leaves_members_that_can_be_lost_one_by_one() {
    for version in &VERSIONS[1..] {
        for world in way(whole(3).after(Update(version))) {
            let alone = left(world);
            for ordinal in alone.pods.keys() {
                let end = without_operator(alone.without_pod(*ordinal));
                assert!(end.decides(), "{version}, without {ordinal}: {:?}", end.pods);
            }
            check(alone);
        }
    }
}

/// The final state if this member misses every second reconcile.
fn rest_with_flaky_member(mut world: World, silent: u32) -> World {
    let (mut hears, mut was_idle) = (false, false);
    for _ in 0..REST_STEPS_MAX {
        if let Some(next) = world.environment().into_iter().next() {
            world = next;
            continue;
        }
        hears = !hears;
        match next_act(&world, (!hears).then_some(silent)) {
            Some(planned) => (world, was_idle) = (world.act(&planned).expect("no violation"), false),
            None if was_idle => return world,
            None => was_idle = true,
        }
    }
    panic!("the operator goes to and fro while {silent} answers every other time")
}

#[test]
fn update_finishes_while_a_member_responds_only_every_other_time() {
    for (version, silent) in VERSIONS[1..].iter().flat_map(|version| (0..3).map(move |silent| (*version, silent))) {
        let end = check(rest_with_flaky_member(whole(3).after(Update(version)), silent));
        assert!(end.pods.values().all(|pod| pod.made.version != FAILING), "{version}, {silent}: {:?}", end.pods);
    }
}

#[test]
fn update_whose_record_is_lost_at_any_moment_converges_to_the_spec() {
    for version in &VERSIONS[1..] {
        for world in way(whole(3).after(Update(version))) {
            check(world.after(DeleteRecord));
        }
    }
}

/// Three members that run the newest version, just before finalization.
pub(super) fn upgraded() -> World {
    let mut world = check(whole(3).after(Update(VERSIONS[2])));
    world.desired.finalized_by_hand = false;
    world
}

/// The same members after finalization.
pub(super) fn finalized() -> World {
    let before = upgraded();
    let end = check(before.clone());
    assert!(end.level > before.level);
    end
}

#[test]
fn no_pod_is_created_that_cannot_read_its_disk() {
    for (name, budget) in [
        ("two operators", Budget { edits: 1, stale: 1, ..NONE }),
        ("a lost pod", Budget { edits: 1, pods: 1, ..NONE }),
        ("a lost record", Budget { edits: 1, records: 1, ..NONE }),
    ] {
        let Explored { states, violation } = explore(upgraded(), budget, 2 * STATES_MAX);
        println!("an upgrade is finalized, {name}: {states} states");
        assert_eq!(violation, None, "{name}");
        assert!(states < 2 * STATES_MAX && states > 3, "{name}: {states} states");
    }
}

#[test]
fn members_can_roll_back_until_their_upgrade_is_finalized() {
    let mut ends = [0, 0];
    for world in way(upgraded()) {
        let (end, step) = rest(world.after(Update(VERSIONS[0]))).unwrap();
        let is_back = match step {
            Step::Steady => {
                assert!(end.is_whole());
                true
            }
            Step::Stall(stall) => {
                assert_eq!(stall.reason, "VersionRefused");
                assert!(end.decides() && end.pods.values().all(|pod| pod.made.version == VERSIONS[2]));
                false
            }
            other => panic!("{other:?}"),
        };
        ends[usize::from(is_back)] += 1;
    }
    println!("{ends:?}");
    assert!(ends[0] > 0 && ends[1] > 0, "refused and back: {ends:?}");
}
