//! A model checker for the planner. It explores a small world, mostly of up to three members, in every interleaving of
//! the operator's actions, Kubernetes' own steps, faults, spec changes, deletion and adoption, with a second operator
//! that acts on a stale observation.
//!
//! The operator may crash after any of its requests. It keeps no state between reconciles, so "did not act" and "acted
//! and forgot" are explored anyway. Only two cases need separate steps: a status write without the action that was to
//! follow, and actions that consist of two requests. With any one guard disabled, the exploration must find a
//! violation; otherwise it would prove nothing.

mod copies;
mod disruptions;
mod editing;
mod hibernation;
mod liveness;
mod requests;
mod restores;
mod shown;
mod world;

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};

use jiff::Timestamp;

use crate::crd::VolumePolicy;
use crate::desired::claim::Claim;
use crate::observed::Task;

use super::guard::{Guard, planted};
use super::{Step, plan};
use world::Event::{
    AgeCertificate, Delete, DeleteClaim, DeleteRecord, DeleteRequests, Expand, FailNode, LoseDisk, Recreate, Request,
    Retune, Scale, ToggleHibernation, TogglePause, Update,
};
use world::{Node, Planned, VERSIONS, Violation, World};

/// Maximum number of states in one exploration. While the second operator holds a plan, every resource version is a
/// distinct state, so a planner that undoes and redoes its work reaches this limit in any world.
const STATES_MAX: usize = 60_000;
/// With a guard disabled, the operator may loop indefinitely, and violations occur early.
const PLANTED_STATES_MAX: usize = 20_000;
/// A world without further faults must reach quiescence within this many steps.
const REST_STEPS_MAX: usize = 400;

/// The faults and changes that may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Budget {
    pods: u8,
    disks: u8,
    resizes: u8,
    stale: u8,
    records: u8,
    /// Changes of timers and limits.
    tunings: u8,
    /// Volume expansions and expiring certificates.
    lanes: u8,
    /// Changes of the pod template.
    edits: u8,
    deletions: u8,
    /// Recreations of the object after a deletion.
    creations: u8,
    /// Creations of a `QuorateOperation`, and deletions of all of them.
    requests: u8,
    /// Changes of `spec.hibernated`.
    sleeps: u8,
    /// Changes of the pause annotation.
    pauses: u8,
    /// Granted evictions, deletions of PVCs that are in use, and nodes that fail permanently.
    evictions: u8,
    claims: u8,
    nodes: u8,
}

#[derive(Clone)]
struct State {
    world: World,
    budget: Budget,
    /// The second operator's plan.
    held: Option<Planned>,
}

impl State {
    fn new(world: World, budget: Budget, held: Option<Planned>) -> Self {
        let world = if held.is_none() { world.without_history() } else { world };
        Self { world, budget, held }
    }

    fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.world.hash(&mut hasher);
        self.budget.hash(&mut hasher);
        self.held.as_ref().map(|planned| format!("{planned:?}")).hash(&mut hasher);
        hasher.finish()
    }
}

/// The result of an exploration.
struct Explored {
    states: usize,
    violation: Option<Violation>,
}

fn explore(first: World, budget: Budget, states_max: usize) -> Explored {
    explore_checking(first, budget, states_max, |_| Ok(()))
}

/// Like `explore`, with an additional check of every state.
fn explore_checking(
    first: World,
    budget: Budget,
    states_max: usize,
    mut check: impl FnMut(&World) -> Result<(), Violation>,
) -> Explored {
    let first = State::new(first, budget, None);
    let mut seen = HashSet::from([first.key()]);
    let mut queue = VecDeque::from([first]);
    while let Some(state) = queue.pop_front() {
        let next = match check(&state.world).and_then(|()| successors(&state)) {
            Ok(next) => next,
            Err(Violation(what)) => {
                let violation = Some(Violation(format!("{what}\nstarting from:\n{}", state.world.describe())));
                return Explored { states: seen.len(), violation };
            }
        };
        for state in next {
            if seen.len() < states_max && seen.insert(state.key()) {
                queue.push_back(state);
            }
        }
    }
    Explored { states: seen.len(), violation: None }
}

fn successors(state: &State) -> Result<Vec<State>, Violation> {
    let State { world, budget, held } = state;
    let mut next: Vec<State> = Vec::new();
    let mut push = |world: World, budget: Budget, held: Option<Planned>| next.push(State::new(world, budget, held));
    let evicted = if budget.evictions > 0 { world.evictions()? } else { Vec::new() };
    let after_eviction = Budget { evictions: budget.evictions.saturating_sub(1), ..*budget };
    // The operator, which reaches all members or all but one.
    let views = std::iter::once(None).chain(world.pods.keys().map(|ordinal| Some(*ordinal)));
    for silent in views {
        let Some(planned) = next_act(world, silent) else { continue };
        push(world.act(&planned)?, *budget, held.clone());
        // An eviction comes between the observation and the action.
        for world in &evicted {
            push(world.act(&planned)?, after_eviction, held.clone());
        }
        push(world.with_status(), *budget, held.clone());
        if let Some(world) = world.half(&planned) {
            push(world, *budget, held.clone());
        }
        if held.is_none() && budget.stale > 0 {
            push(world.clone(), Budget { stale: budget.stale - 1, ..*budget }, Some(planned));
        }
    }
    if let Some(planned) = held {
        push(world.act(planned)?, *budget, None);
    }
    for world in world.environment() {
        push(world, *budget, held.clone());
    }
    for world in evicted {
        push(world, after_eviction, held.clone());
    }
    for (claim, ordinal, _) in world.claims().filter(|(.., claim)| budget.claims > 0 && !claim.deleting) {
        push(world.after(DeleteClaim(claim, ordinal)), Budget { claims: budget.claims - 1, ..*budget }, held.clone());
    }
    for (ordinal, pod) in &world.pods {
        for node in [Node::Dead, Node::Absent].into_iter().filter(|_| budget.nodes > 0 && pod.node == Node::Up) {
            push(world.after(FailNode(*ordinal, node)), Budget { nodes: budget.nodes - 1, ..*budget }, held.clone());
        }
        if budget.pods > 0 {
            push(world.without_pod(*ordinal), Budget { pods: budget.pods - 1, ..*budget }, held.clone());
        }
        for claim in Claim::ALL.into_iter().filter(|claim| budget.disks > 0 && world.has_claim(*claim, *ordinal)) {
            push(world.after(LoseDisk(claim, *ordinal)), Budget { disks: budget.disks - 1, ..*budget }, held.clone());
        }
    }
    if budget.records > 0 && world.record.is_some() {
        push(world.after(DeleteRecord), Budget { records: budget.records - 1, ..*budget }, held.clone());
    }
    if budget.resizes > 0 {
        let other = if world.desired.replicas == 1 { 3 } else { 1 };
        push(world.after(Scale(other)), Budget { resizes: budget.resizes - 1, ..*budget }, held.clone());
    }
    if budget.tunings > 0 {
        push(world.after(Retune), Budget { tunings: budget.tunings - 1, ..*budget }, held.clone());
    }
    if budget.lanes > 0 {
        let budget = Budget { lanes: budget.lanes - 1, ..*budget };
        push(world.after(Expand), budget, held.clone());
        push(world.after(AgeCertificate), budget, held.clone());
    }
    for version in VERSIONS.into_iter().filter(|one| budget.edits > 0 && world.desired.template.version != *one) {
        push(world.after(Update(version)), Budget { edits: budget.edits - 1, ..*budget }, held.clone());
    }
    if budget.deletions > 0 && world.exists && !world.desired.deleting {
        push(world.after(Delete), Budget { deletions: budget.deletions - 1, ..*budget }, held.clone());
    }
    if budget.creations > 0 && !world.exists {
        for adopts in [true, false] {
            push(world.after(Recreate { adopts }), Budget { creations: budget.creations - 1, ..*budget }, held.clone());
        }
    }
    if budget.sleeps > 0 {
        push(world.after(ToggleHibernation), Budget { sleeps: budget.sleeps - 1, ..*budget }, held.clone());
    }
    if budget.pauses > 0 {
        push(world.after(TogglePause), Budget { pauses: budget.pauses - 1, ..*budget }, held.clone());
    }
    if budget.requests > 0 {
        let fence = Task::Fence { member: world.desired.pod(1) };
        let changed = if world.requests.is_empty() {
            vec![world.after(Request(fence)), world.after(Request(world.confirmation()))]
        } else {
            vec![world.after(DeleteRequests)]
        };
        for world in changed {
            push(world, Budget { requests: budget.requests - 1, ..*budget }, held.clone());
        }
    }
    Ok(next)
}

fn next_act(world: &World, silent: Option<u32>) -> Option<Planned> {
    if !world.exists {
        return None;
    }
    let observed = world.observe(silent);
    match plan(&world.desired, &observed, Timestamp::UNIX_EPOCH, 0).step {
        Step::Act { action, .. } => Some(world.planned(action, &observed)),
        _ => None,
    }
}

/// Runs Kubernetes and the operator without faults to quiescence, and returns the outcome.
fn rest(mut world: World) -> Result<(World, Step), Violation> {
    for _ in 0..REST_STEPS_MAX {
        if let Some(next) = world.environment().into_iter().next() {
            world = next;
            continue;
        }
        match next_act(&world, None) {
            Some(planned) => world = world.act(&planned)?,
            None if !world.exists => return Ok((world, Step::Gone)),
            None => {
                let step = plan(&world.desired, &world.observe(None), Timestamp::UNIX_EPOCH, 0).step;
                return Ok((world, step));
            }
        }
    }
    Err(Violation("the world never comes to rest".to_owned()))
}

/// A healthy, quiescent world of this size.
fn whole(replicas: u32) -> World {
    at_rest(World::new(replicas))
}

fn at_rest(world: World) -> World {
    let (world, _) = rest(world).expect("nothing goes wrong without faults");
    assert!(world.is_whole());
    world
}

/// A healthy, quiescent world of this size, with separate WAL volumes.
fn whole_with_logs(replicas: u32) -> World {
    at_rest(World::with_logs(replicas))
}

const NONE: Budget = Budget {
    pods: 0,
    disks: 0,
    resizes: 0,
    stale: 0,
    records: 0,
    tunings: 0,
    lanes: 0,
    edits: 0,
    deletions: 0,
    creations: 0,
    requests: 0,
    sleeps: 0,
    pauses: 0,
    evictions: 0,
    claims: 0,
    nodes: 0,
};

/// A cluster that was scaled in from three members to one, with the volumes of the two removed members.
fn shrunk_and_retained(mut world: World) -> World {
    world.desired.storage.when_scaled = VolumePolicy::Retain;
    let (before, (world, _)) =
        (world.claims().count(), rest(world.after(Scale(1))).expect("nothing goes wrong without faults"));
    assert_eq!(world.claims().count(), before, "volumes are retained");
    world
}

/// The same world, with volumes that are deleted with the object.
fn without_retention(mut world: World) -> World {
    world.desired.storage.when_deleted = VolumePolicy::Delete;
    world
}

/// Scenarios that must have no violation: from an empty world, and from healthy ones under various faults.
fn scenarios() -> Vec<(&'static str, World, Budget)> {
    vec![
        ("founding, two operators", World::new(1), Budget { pods: 1, disks: 1, stale: 1, ..NONE }),
        ("founding and growing to three", World::new(3), Budget { pods: 1, disks: 1, ..NONE }),
        ("growing to three, two operators", World::new(3), Budget { stale: 1, ..NONE }),
        ("one loses its record and its disk", whole(1), Budget { disks: 1, records: 1, ..NONE }),
        ("three lose their record and a disk", whole(3), Budget { disks: 1, records: 1, ..NONE }),
        ("three lose their record and their quorum", whole(3), Budget { pods: 2, records: 1, ..NONE }),
        ("three lose their record and a disk or a log", whole_with_logs(3), Budget { disks: 1, records: 1, ..NONE }),
        ("founding and growing to three, the record is lost", World::new(3), Budget { pods: 1, records: 1, ..NONE }),
        (
            "three shrink, lose their record and use retained disks again",
            shrunk_and_retained(whole(3)),
            Budget { resizes: 1, records: 1, ..NONE },
        ),
        (
            "one is deleted, loses its record and is created again",
            whole(1),
            Budget { deletions: 1, creations: 1, records: 1, ..NONE },
        ),
        (
            "three are deleted, lose their record and are created again",
            whole(3),
            Budget { deletions: 1, creations: 1, records: 1, ..NONE },
        ),
        ("three lose two disks", whole(3), Budget { pods: 1, disks: 2, ..NONE }),
        ("three lose a disk, two operators", whole(3), Budget { disks: 1, stale: 1, ..NONE }),
        ("one grows and shrinks again", whole(1), Budget { pods: 1, resizes: 2, ..NONE }),
        ("three shrink and grow again", whole(3), Budget { disks: 1, resizes: 2, ..NONE }),
        ("three shrink, two operators", whole(3), Budget { resizes: 2, stale: 1, ..NONE }),
        ("three shrink and lose a pod", whole(3), Budget { resizes: 1, pods: 1, ..NONE }),
        (
            "three shrink and use retained disks again",
            shrunk_and_retained(whole(3)),
            Budget { resizes: 1, pods: 1, ..NONE },
        ),
        ("one is deleted while it is founded", World::new(1), Budget { deletions: 1, creations: 1, ..NONE }),
        (
            "one goes with its disks while it is founded",
            without_retention(World::new(1)),
            Budget { deletions: 1, creations: 1, ..NONE },
        ),
        (
            "one is deleted and adopted, two operators",
            whole(1),
            Budget { deletions: 1, creations: 1, stale: 1, ..NONE },
        ),
        ("three are deleted and adopted", whole(3), Budget { deletions: 1, creations: 1, ..NONE }),
        (
            "three go with their disks, two operators",
            without_retention(whole(3)),
            Budget { deletions: 1, creations: 1, stale: 1, ..NONE },
        ),
        ("three change their timers", whole(3), Budget { tunings: 2, pods: 1, ..NONE }),
        ("three change their timers, two operators", whole(3), Budget { tunings: 2, stale: 1, ..NONE }),
        ("three change their timers and lose a disk", whole(3), Budget { tunings: 1, disks: 1, ..NONE }),
        ("three grow their volumes, two operators", whole(3), Budget { lanes: 1, stale: 1, ..NONE }),
        ("three grow their volumes and lose a disk", whole(3), Budget { lanes: 1, disks: 1, ..NONE }),
        ("three are updated and lose a pod", whole(3), Budget { edits: 1, pods: 1, ..NONE }),
        ("three are updated, and again in the middle", whole(3), Budget { edits: 2, ..NONE }),
        ("three are updated by two operators", whole(3), Budget { edits: 1, stale: 1, ..NONE }),
        ("three are updated and lose a disk", whole(3), Budget { edits: 1, disks: 1, ..NONE }),
        ("three are updated, and their record is lost", whole(3), Budget { edits: 1, records: 1, ..NONE }),
        ("one is updated and grows", whole(1), Budget { edits: 1, resizes: 1, ..NONE }),
        ("one changes its timers and grows", whole(1), Budget { tunings: 1, resizes: 1, ..NONE }),
        ("founding with a log elsewhere, two operators", World::with_logs(1), Budget { disks: 1, stale: 1, ..NONE }),
        ("growing to three with logs elsewhere", World::with_logs(3), Budget { disks: 1, ..NONE }),
        ("three lose a disk or a log, two operators", whole_with_logs(3), Budget { disks: 1, stale: 1, ..NONE }),
        ("three lose two disks or logs", whole_with_logs(3), Budget { disks: 2, ..NONE }),
        (
            "three with logs elsewhere shrink, two operators",
            whole_with_logs(3),
            Budget { resizes: 1, stale: 1, ..NONE },
        ),
        (
            "three use retained disks and logs again",
            shrunk_and_retained(whole_with_logs(3)),
            Budget { resizes: 1, pods: 1, ..NONE },
        ),
        (
            "one with its log elsewhere is deleted, loses its disk or log, and is adopted",
            whole_with_logs(1),
            Budget { disks: 1, deletions: 1, creations: 1, ..NONE },
        ),
        (
            "one goes with its disk and its log, two operators",
            without_retention(whole_with_logs(1)),
            Budget { deletions: 1, creations: 1, stale: 1, ..NONE },
        ),
    ]
}

#[test]
fn no_interleaving_of_actions_and_faults_breaks_an_invariant() {
    for (name, world, budget) in scenarios() {
        let Explored { states, violation } = explore(world, budget, STATES_MAX);
        println!("{name}: {states} states");
        assert_eq!(violation, None, "{name}");
        assert!(states < STATES_MAX, "{name} is not explored to its end");
        assert!(states > 3, "{name} explores next to nothing");
    }
}

/// Each guard with a small scenario in which something goes wrong without it.
fn without_guards() -> [(Guard, World, Budget); 12] {
    let restarting = |replicas| disruptions::restarting(disruptions::cluster(replicas));
    [
        (Guard::FoundOnce, whole(1), Budget { disks: 1, records: 1, ..NONE }),
        (Guard::FoundSameDisk, World::new(1), Budget { disks: 1, ..NONE }),
        (Guard::DiskIdentity, whole(1).after(Scale(3)), Budget { disks: 1, ..NONE }),
        (Guard::Votes, whole(3), Budget { pods: 1, resizes: 1, ..NONE }),
        // One missed response is enough.
        (Guard::Evidence, whole(3), NONE),
        (Guard::Loss, whole(3).without_pod(1).without_pod(2), Budget { requests: 1, ..NONE }),
        (Guard::MemberGone, whole(3), Budget { resizes: 1, ..NONE }),
        (Guard::OneAtATime, whole(3), Budget { pods: 1, edits: 1, ..NONE }),
        (Guard::ClosedBudget, restarting(3), Budget { evictions: 1, ..NONE }),
        (Guard::SettledBudget, restarting(3), Budget { evictions: 1, ..NONE }),
        (Guard::TerminatingVolume, restarting(1), Budget { claims: 1, ..NONE }),
        (Guard::Readable, editing::finalized(), Budget { edits: 1, ..NONE }),
    ]
}

#[test]
fn every_disabled_guard_causes_a_violation() {
    // The worlds are built while all guards are enabled.
    for (guard, world, budget) in without_guards() {
        planted::REMOVED.with(|removed| removed.set(Some(guard)));
        let Explored { states, violation } = explore(world, budget, PLANTED_STATES_MAX);
        planted::REMOVED.with(|removed| removed.set(None));
        println!("{guard:?}: {violation:?} among {states} states");
        assert!(violation.is_some(), "without {guard:?} nothing goes wrong: the exploration proves nothing about it");
    }
}

#[test]
fn world_without_further_faults_becomes_healthy_or_reports_why_not() {
    let firsts = [
        World::new(1),
        World::new(3),
        without_retention(World::new(3)),
        whole(3),
        without_retention(whole(3)),
        shrunk_and_retained(whole(3)),
    ];
    let with_logs = [
        World::with_logs(1),
        World::with_logs(3),
        without_retention(whole_with_logs(3)),
        shrunk_and_retained(whole_with_logs(3)),
    ];
    let firsts = firsts.into_iter().chain(with_logs);
    let mut first: Vec<(World, u8)> = firsts.map(|world| (world, 0)).collect();
    let mut ends = std::collections::BTreeMap::<String, usize>::new();
    // One fault at every point of an undisturbed run. A deleted object is recreated at every point of its deletion.
    while let Some((world, faults)) = first.pop() {
        let (end, step) = rest(world.clone()).unwrap();
        let name = match step {
            Step::Steady => {
                assert!(end.is_whole(), "steady without being whole");
                "whole".to_owned()
            }
            Step::Stall(stall) => {
                assert!(["FoundingDiskLost", "DisksLost"].contains(&stall.reason), "{stall:?}");
                assert!(end.is_looked_after(), "{stall:?} holds up what needs no quorum");
                stall.reason.to_owned()
            }
            Step::Gone => {
                assert!(end.is_gone(), "gone and not all of it went");
                if faults < 2 {
                    first.push((end.after(Recreate { adopts: true }), 2));
                }
                "gone".to_owned()
            }
            other => panic!("neither whole nor stalled: {other:?}"),
        };
        *ends.entry(name).or_default() += 1;
        if faults == 0 {
            first.extend(along(world).into_iter().map(|disturbed| (disturbed, 1)));
        }
    }
    println!("{ends:?}");
    assert!(ends["whole"] > 20 && ends["gone"] > 20);
    assert!(ends["DisksLost"] > 0);
}

/// Every state on the way to quiescence, with one pod, disk or the record removed, the size or the timers changed, or
/// the object deleted.
fn along(mut world: World) -> Vec<World> {
    let mut disturbed = Vec::new();
    for _ in 0..REST_STEPS_MAX {
        for ordinal in world.pods.keys() {
            disturbed.push(world.without_pod(*ordinal));
            let lost = Claim::ALL.into_iter().filter(|claim| world.has_claim(*claim, *ordinal));
            disturbed.extend(lost.map(|claim| world.after(LoseDisk(claim, *ordinal))));
        }
        disturbed.push(world.after(Scale(if world.desired.replicas == 1 { 3 } else { 1 })));
        disturbed.extend([Retune, Delete, DeleteRecord, Expand, AgeCertificate].map(|event| world.after(event)));
        let act = next_act(&world, None);
        disturbed.extend(act.iter().filter_map(|planned| world.half(planned)));
        let next = match world.environment().into_iter().next() {
            Some(next) => Some(next),
            None => act.map(|planned| world.act(&planned).expect("no violation")),
        };
        match next {
            Some(next) => world = next,
            None => break,
        }
    }
    disturbed
}

#[test]
fn cluster_scales_from_every_size_to_every_other() {
    let sizes = [1, 3, 5, 7];
    for (from, to) in sizes.into_iter().flat_map(|from| sizes.map(|to| (from, to))) {
        let (end, step) = rest(whole(from).after(Scale(to))).unwrap();
        assert!(matches!(step, Step::Steady) && end.is_whole(), "{from} to {to}: {step:?}");
    }
}

#[test]
fn size_is_reached_also_when_a_member_that_stays_loses_its_disk_on_the_way() {
    let mut reached = 0;
    for world in editing::way(whole(3).after(Scale(1))) {
        let (end, step) = rest(world.after(LoseDisk(Claim::Data, 0))).unwrap();
        match step {
            Step::Steady => reached += usize::from(end.is_whole()),
            Step::Stall(stall) => assert_eq!(stall.reason, "DisksLost", "{stall:?}"),
            other => panic!("{other:?}"),
        }
    }
    assert!(reached > 0);
}

#[test]
fn five_and_seven_survive_the_loss_of_a_disk_at_any_moment() {
    for size in [5, 7] {
        let Explored { states, violation } = explore(whole(size), Budget { disks: 1, ..NONE }, STATES_MAX);
        println!("{size} lose a disk: {states} states");
        assert_eq!(violation, None, "{size}");
        assert!(states < STATES_MAX && states > 20, "{size}: {states} states");
    }
}
