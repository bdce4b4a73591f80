//! Explores lost nodes, terminating PVCs and racing evictions, and checks liveness in every state. `QUORATE_TEST_LONG` adds the large scenarios.

use jiff::SignedDuration;

use super::liveness::Repair::{Advised, Automatic};
use super::liveness::{Liveness, Repair};
use super::world::Event::{DeleteClaim, FailNode, Request, Scale, ToggleHibernation, TogglePause, Update};
use super::world::{Node, VERSIONS, Violation, World};
use super::{Budget, Explored, NONE, editing, explore_checking, rest, whole, whole_with_logs};
use crate::desired::claim::Claim;
use crate::observed::Task;

/// More than the largest scenario has.
const STATES_MAX: usize = 300_000;
/// No scenario needs this many membership changes, unless the planner adds and removes members in a loop.
const CHANGES_MAX: u64 = 30;

type Scenario = (&'static str, World, Budget, Repair);

pub(super) fn cluster(replicas: u32) -> World {
    whole(replicas).with_disruptions()
}

fn failed(world: World, ordinals: &[u32], node: Node) -> World {
    ordinals.iter().fold(world, |world, ordinal| world.after(FailNode(*ordinal, node)))
}

fn terminating(world: World) -> World {
    (0..world.desired.replicas).fold(world, |world, ordinal| world.after(DeleteClaim(Claim::Data, ordinal)))
}

fn self_repairing(mut world: World) -> World {
    world.desired.lost_node = Some(SignedDuration::ZERO);
    world
}

pub(super) fn restarting(world: World) -> World {
    world.after(Request(Task::Restart { member: world.desired.pod(0) }))
}

fn replacing(world: World, ordinals: &[usize]) -> World {
    ordinals.iter().fold(world, |world, ordinal| {
        let member = &world.raft.as_ref().unwrap().members[*ordinal];
        world.after(Request(Task::Replace { member: member.name.clone(), id: member.id }))
    })
}

fn on_deleted_nodes() -> World {
    self_repairing(failed(cluster(5), &[1, 2], Node::Absent))
}

fn small() -> Vec<Scenario> {
    let (eviction, pvc) = (Budget { evictions: 1, ..NONE }, Budget { claims: 1, ..NONE });
    let dead = || failed(cluster(5), &[1, 2], Node::Dead);
    vec![
        ("two of five on dead nodes", dead(), NONE, Advised),
        ("two of five on dead nodes, replaceMember", replacing(dead(), &[1, 2]), NONE, Automatic),
        ("two of five on dead nodes, scale-in", dead().after(Scale(3)), NONE, Advised),
        ("two of five on deleted nodes", on_deleted_nodes(), NONE, Automatic),
        ("scale-in of members on dead nodes", failed(cluster(5), &[3, 4], Node::Dead).after(Scale(3)), NONE, Automatic),
        ("the only PVC terminates, update", terminating(cluster(1)).after(Update(VERSIONS[2])), NONE, Automatic),
        ("the only PVC terminates, restart", restarting(terminating(cluster(1))), NONE, Automatic),
        ("the only PVC terminates, hibernation", cluster(1).after(ToggleHibernation), pvc, Automatic),
        ("the only PVC terminates, pause", terminating(cluster(1)).after(TogglePause), NONE, Advised),
        ("all three PVCs terminate", terminating(cluster(3)), NONE, Automatic),
        ("restart, eviction", restarting(cluster(3)), eviction, Automatic),
        ("scale-in to one, eviction", cluster(3).after(Scale(1)), eviction, Automatic),
        ("scale-out to three, node loss", cluster(1).after(Scale(3)), Budget { nodes: 1, ..NONE }, Advised),
    ]
}

/// Every activity of the operator with every mix of faults.
fn large() -> Vec<Scenario> {
    let faults = |evictions, claims, nodes| Budget { evictions, claims, nodes, ..NONE };
    let mut all = vec![
        ("one", cluster(1), faults(1, 2, 0), Automatic),
        ("one is updated", cluster(1).after(Update(VERSIONS[2])), faults(0, 1, 0), Automatic),
        ("three", cluster(3), faults(0, 3, 0), Automatic),
        ("three", cluster(3), faults(1, 1, 1), Advised),
        ("three with WAL volumes", whole_with_logs(3).with_disruptions(), faults(0, 1, 1), Advised),
        ("five", cluster(5), faults(0, 1, 2), Advised),
        ("five with lostNodeSeconds", self_repairing(cluster(5)), faults(0, 0, 2), Advised),
        ("five scale in", cluster(5).after(Scale(3)), faults(0, 0, 2), Advised),
        ("five are updated", cluster(5).after(Update(VERSIONS[2])), faults(0, 0, 2), Advised),
        ("two of five on deleted nodes, scale-in", on_deleted_nodes().after(Scale(3)), NONE, Automatic),
        ("seven", cluster(7), faults(0, 0, 3), Advised),
    ];
    for (name, world) in [
        ("one scales out", cluster(1).after(Scale(3))),
        ("three scale out", cluster(3).after(Scale(5))),
        ("three scale in", cluster(3).after(Scale(1))),
        ("five scale in", cluster(5).after(Scale(3))),
        ("three are updated", cluster(3).after(Update(VERSIONS[2]))),
        ("one of three restarts", restarting(cluster(3))),
        ("one of five restarts", restarting(cluster(5))),
        ("one of three is replaced", replacing(cluster(3), &[0])),
        ("a dead one of five is replaced", replacing(failed(cluster(5), &[1], Node::Dead), &[1])),
    ] {
        let mixes = [(faults(2, 0, 0), Automatic), (faults(0, 1, 0), Automatic), (faults(1, 0, 1), Advised)];
        all.extend(mixes.map(|(budget, repair)| (name, world.clone(), budget, repair)));
    }
    all
}

#[test]
fn disruptions_cost_no_quorum_and_no_data_and_every_minority_is_repaired() {
    let large = std::env::var_os("QUORATE_TEST_LONG").map(|_| large()).unwrap_or_default();
    let (mut total, mut failures) = (0, Vec::new());
    for (name, world, budget, repair) in small().into_iter().chain(large) {
        let mut liveness = Liveness::new(repair);
        let index = |world: &World| world.raft.as_ref().map_or(0, |raft| raft.index);
        let index_max = index(&world) + CHANGES_MAX;
        let check = |world: &World| match index(world) <= index_max {
            true => liveness.check(world),
            false => Err(Violation("the membership changes in a loop".to_owned())),
        };
        let Explored { states, violation } = explore_checking(world, budget, STATES_MAX, check);
        let Budget { evictions, claims, nodes, .. } = budget;
        println!("{name} ({evictions} evictions, {claims} PVC deletions, {nodes} node losses): {states} states");
        if violation.inspect(|violation| println!("{}", violation.0)).is_some() || states >= STATES_MAX {
            failures.push(name);
        }
        total += states;
    }
    println!("{total} states in total");
    assert_eq!(failures, [""; 0]);
}

#[test]
fn pause_at_any_moment_leaves_the_budget_open() {
    for first in [restarting(cluster(3)), cluster(5).after(Scale(3))] {
        let way = editing::way(first);
        assert!(way.iter().any(World::is_budget_closed));
        assert!(way.iter().all(|world| !rest(world.after(TogglePause)).unwrap().0.is_budget_closed()));
    }
}
