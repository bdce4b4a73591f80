//! Explores in-place restores, pauses and hibernation of a cluster with users. No revoked user is ever served, and no request leaves a
//! cluster unable to serve. `QUORATE_TEST_LONG` adds the large scenarios.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde_json::json;

use super::world::Event::{FailNode, Request};
use super::world::{Node, Violation, World};
use super::{Budget, Explored, NONE, REST_STEPS_MAX, at_rest, explore_checking, next_act};
use crate::backup::fixture::asks;
use crate::observed::Task;
use crate::plan::guard::{Guard, planted};

const STATES_MAX: usize = 300_000;

fn with_users(replicas: u32) -> World {
    let mut world = World::new(replicas);
    world.desired.auth = Some(Default::default());
    at_rest(world)
}

pub(super) fn restoring(replicas: u32) -> World {
    let world = with_users(replicas);
    let (id, destination) = (world.raft.as_ref().unwrap().cluster_id.to_string(), asks("0 0 * * *").destination);
    world.after(Request(Task::Restore(
        serde_json::from_value(json!({"clusterID": id, "backup": {"destination": destination}})).unwrap(),
    )))
}

fn with_dead_node() -> World {
    restoring(3).with_disruptions().after(FailNode(1, Node::Dead))
}

/// Resumes the cluster, and runs it without faults until it rests, or reaches a state that is known to end well.
fn check_recovers(first: &World, verified: &mut HashSet<u64>) -> Result<(), Violation> {
    let (mut world, mut path) = (first.clone(), Vec::new());
    (world.desired.paused, world.desired.hibernated) = (false, false);
    for _ in 0..REST_STEPS_MAX {
        world = world.without_history();
        let key = BuildHasherDefault::<DefaultHasher>::default().hash_one(&world);
        if verified.contains(&key) {
            verified.extend(path);
            return Ok(());
        }
        path.push(key);
        let has_dead_node = world.pods.values().any(|pod| pod.node != Node::Up);
        if let Some(next) = world.environment().into_iter().next() {
            world = next;
        } else if let Some(planned) = next_act(&world, None) {
            world = world.act(&planned)?;
        } else if world.decides() && world.serves() && (has_dead_node || world.is_whole()) {
            verified.insert(key);
        } else {
            break;
        }
    }
    Err(Violation(format!("the cluster does not recover:\n{}", world.describe())))
}

fn explore(world: World, budget: Budget) -> Explored {
    let mut verified = HashSet::new();
    explore_checking(world, budget, STATES_MAX, |world| match world.has_stale_users && world.serves() {
        true => Err(Violation("a member serves with revoked users".to_owned())),
        false => check_recovers(world, &mut verified),
    })
}

#[test]
fn no_restore_pause_or_hibernation_serves_a_revoked_user_or_leaves_an_outage() {
    let mut scenarios = vec![
        ("restore with a dead node", with_dead_node(), Budget { requests: 1, ..NONE }),
        ("restore, its deletion, a lost pod", restoring(1), Budget { requests: 1, pods: 1, ..NONE }),
        ("restore, pause", restoring(3), Budget { pauses: 2, ..NONE }),
        ("restore, hibernation", restoring(1), Budget { sleeps: 2, ..NONE }),
        ("hibernation, pause, a lost pod", with_users(3), Budget { sleeps: 2, pauses: 2, pods: 1, ..NONE }),
    ];
    if std::env::var_os("QUORATE_TEST_LONG").is_some() {
        scenarios.extend([
            ("restore of three, its deletion, a lost pod", restoring(3), Budget { requests: 1, pods: 1, ..NONE }),
            ("restore, scaling", restoring(3), Budget { resizes: 1, ..NONE }),
            ("restore, hibernation, pause", restoring(3), Budget { sleeps: 2, pauses: 2, ..NONE }),
            ("restore, two operators", restoring(1), Budget { requests: 1, stale: 1, ..NONE }),
            ("restore, graceful termination", restoring(3).with_disruptions(), Budget { requests: 1, ..NONE }),
        ]);
    }
    let mut failures = Vec::new();
    for (name, world, budget) in scenarios {
        let Explored { states, violation } = explore(world, budget);
        println!("{name}: {states} states");
        if violation.inspect(|violation| println!("{}", violation.0)).is_some() || !(10..STATES_MAX).contains(&states) {
            failures.push(name);
        }
    }
    assert_eq!(failures, [""; 0]);
}

#[test]
fn a_restore_without_one_of_its_guards_causes_a_violation() {
    for (guard, world) in [(Guard::Stoppable, with_dead_node()), (Guard::AwaitUsers, restoring(1))] {
        planted::REMOVED.set(Some(guard));
        let violation = explore(world, NONE).violation;
        planted::REMOVED.set(None);
        assert!(violation.is_some(), "{guard:?}");
    }
}
