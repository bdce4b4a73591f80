//! Model checks of `QuorateOperation`s: under any faults, no request gives up a quorum that could return.

use crate::crd::operation::OperationPhase;
use crate::desired::claim::Claim;
use crate::observed::{ObservedMember, Task};
use crate::plan::Action;

use super::world::Event::{DeleteRequests, LoseDisk, Request};
use super::world::{Planned, World};
use super::{
    Budget, Explored, NONE, REST_STEPS_MAX, STATES_MAX, Step, explore, next_act, rest, whole, whole_with_logs,
};

/// The same world after a majority of its voters, those with the highest ordinals, has permanently lost one volume
/// each.
fn without_majority(mut world: World, claim: Claim) -> World {
    let size = world.desired.replicas;
    for ordinal in size / 2..size {
        world = world.after(LoseDisk(claim, ordinal));
    }
    world
}

#[test]
fn no_request_gives_up_a_quorum_that_could_return() {
    let lost = without_majority(whole(3), Claim::Data);
    for (name, world, budget) in [
        ("three are recovered, two operators", lost.clone(), Budget { requests: 1, stale: 1, ..NONE }),
        ("three are recovered, and a person thinks better of it", lost.clone(), Budget { requests: 2, ..NONE }),
        ("three are recovered and lose a pod", lost, Budget { requests: 1, pods: 1, ..NONE }),
        (
            "three lose two pods, and a person takes them for lost",
            whole(3).without_pod(1),
            Budget { requests: 1, pods: 1, ..NONE },
        ),
        ("three lose a disk, and a person takes another for lost", whole(3), Budget { requests: 1, disks: 1, ..NONE }),
        ("one of three is fenced, two operators", whole(3), Budget { requests: 2, stale: 1, ..NONE }),
        ("one of three is fenced, and a pod is lost", whole(3), Budget { requests: 2, pods: 1, ..NONE }),
    ] {
        let Explored { states, violation } = explore(world, budget, 2 * STATES_MAX);
        println!("{name}: {states} states");
        assert_eq!(violation, None, "{name}");
        assert!(states < 2 * STATES_MAX && states > 20, "{name}: {states} states");
    }
}

#[test]
fn cluster_recovers_fully_from_permanent_quorum_loss_on_request() {
    for size in [3, 5] {
        for (first, claim) in
            [(whole(size), Claim::Data), (whole_with_logs(size), Claim::Data), (whole_with_logs(size), Claim::Wal)]
        {
            let before = first.raft.as_ref().map(|raft| raft.cluster_id);
            let (world, step) = rest(without_majority(first, claim)).unwrap();
            assert!(matches!(&step, Step::Stall(stall) if stall.reason == "DisksLost"), "{size}: {step:?}");
            let (end, step) = rest(world.after(Request(world.confirmation()))).unwrap();
            assert!(matches!(step, Step::Steady) && end.is_whole(), "{size}: {step:?}");
            let phase = end.requests[0].status.as_ref().map(|status| status.phase);
            assert_eq!(phase, Some(OperationPhase::Complete), "{size}");
            assert_ne!(end.raft.as_ref().map(|raft| raft.cluster_id), before, "{size}: the lost would be let in again");
        }
    }
}

#[test]
fn deleting_the_request_cancels_a_recovery_until_the_survivor_has_left_its_cluster() {
    let cluster = |world: &World| world.raft.as_ref().map(|raft| raft.cluster_id);
    let (lost, _) = rest(without_majority(whole(3), Claim::Data)).unwrap();
    let called_off = |world: World, steps: usize| {
        let (end, step) = rest(world).unwrap();
        assert!(matches!(&step, Step::Stall(stall) if stall.reason == "DisksLost"), "after {steps} steps: {step:?}");
        let is_fenced = end.observe(None).members.values().filter_map(ObservedMember::state).any(|state| state.fenced);
        assert!(cluster(&end) == cluster(&lost) && !is_fenced, "after {steps} steps");
        end
    };
    let mut world = lost.after(Request(lost.confirmation()));
    let mut steps = 0;
    while cluster(&world) == cluster(&lost) {
        let end = called_off(world.after(DeleteRequests), steps);
        let act = next_act(&world, None);
        // An action that another operator planned earlier arrives late.
        if let Some(late) = &act {
            called_off(end.act(late).unwrap(), steps);
        }
        world = match world.environment().into_iter().next() {
            Some(next) => next,
            None => world.act(&act.expect("it continues")).unwrap(),
        };
        steps += 1;
    }
    assert!(steps > 2, "its status, the record and the fence come first");
    let (end, step) = rest(world.after(DeleteRequests)).unwrap();
    assert!(matches!(step, Step::Steady) && end.is_whole(), "{step:?}");
}

/// The state just before the survivor receives `Recover`, and that action.
fn about_to_recover(mut world: World) -> (World, Planned) {
    for _ in 0..REST_STEPS_MAX {
        if let Some(next) = world.environment().into_iter().next() {
            world = next;
            continue;
        }
        let planned = next_act(&world, None).expect("it continues");
        if matches!(planned.action, Action::Recover { .. }) {
            return (world, planned);
        }
        world = world.act(&planned).unwrap();
    }
    panic!("nobody asks the survivor")
}

#[test]
fn recovery_that_is_cancelled_and_requested_again_completes_despite_a_delayed_first_rpc() {
    let (lost, _) = rest(without_majority(whole(3), Claim::Data)).unwrap();
    let (first, late) = about_to_recover(lost.after(Request(lost.confirmation())));
    let (called_off, _) = rest(first.after(DeleteRequests)).unwrap();
    let mut recreated = called_off.after(Request(called_off.confirmation()));
    recreated.requests[0].uid = "request-uid-recreated".to_owned();
    let (second, own) = about_to_recover(recreated);
    let (end, step) = rest(second.act(&late).unwrap()).unwrap();
    assert!(matches!(step, Step::Steady) && end.is_whole(), "{step:?}");
    let asked_for = |planned: &Planned| match planned.action {
        Action::Recover { cluster_id, .. } => Some(cluster_id),
        _ => None,
    };
    let cluster = end.raft.as_ref().map(|raft| raft.cluster_id);
    assert!(cluster == asked_for(&late) && cluster != asked_for(&own));
}

#[test]
fn fenced_member_serves_again_when_its_request_is_deleted() {
    let fence = Task::Fence { member: "main-1".to_owned() };
    let (fenced, _) = rest(whole(3).after(Request(fence))).unwrap();
    assert!(fenced.decides() && !fenced.is_whole());
    let (end, step) = rest(fenced.after(DeleteRequests)).unwrap();
    assert!(matches!(step, Step::Steady) && end.is_whole(), "{step:?}");
}
