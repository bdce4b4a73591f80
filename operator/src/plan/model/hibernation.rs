//! Model checks of hibernation: a cluster that is hibernated at any moment loses nothing and resumes where it stopped.

use super::editing::{check, upgraded, way};
use super::world::Event::{Scale, ToggleHibernation, Update};
use super::world::{VERSIONS, World};
use super::{Budget, Explored, NONE, STATES_MAX, Step, along, explore, rest, whole, whole_with_logs};

#[test]
fn no_interleaving_of_hibernation_and_faults_breaks_an_invariant() {
    for (name, world, budget) in [
        ("three sleep, two operators", whole(3), Budget { sleeps: 2, stale: 1, ..NONE }),
        ("three sleep and shrink", whole(3), Budget { sleeps: 2, resizes: 1, ..NONE }),
        ("three sleep and lose their record", whole(3), Budget { sleeps: 2, records: 1, ..NONE }),
        ("three sleep and lose a disk or a log", whole_with_logs(3), Budget { sleeps: 2, disks: 1, ..NONE }),
    ] {
        let Explored { states, violation } = explore(world, budget, 2 * STATES_MAX);
        println!("{name}: {states} states");
        assert_eq!(violation, None, "{name}");
        assert!(states < 2 * STATES_MAX && states > 20, "{name}: {states} states");
    }
}

#[test]
fn cluster_hibernated_at_any_moment_has_no_pods_and_resumes_healthy() {
    for first in [World::new(3), whole(3).after(Scale(1)), whole(1).after(Scale(3))] {
        for world in along(first).into_iter().filter(|world| world.exists && !world.desired.deleting) {
            let volumes = world.claims().filter(|(.., claim)| !claim.deleting).count();
            let (asleep, step) = rest(world.after(ToggleHibernation)).unwrap();
            // Rebuilding a lost record needs running pods.
            if matches!(&step, Step::Stall(stall) if stall.reason == "LatchMissing") {
                continue;
            }
            assert!(matches!(step, Step::Hibernated) && asleep.pods.is_empty(), "{step:?}: {:?}", asleep.pods);
            assert!(asleep.claims().count() >= volumes, "no volume goes");
            let (awake, step) = rest(asleep.after(ToggleHibernation)).unwrap();
            match step {
                Step::Steady => assert!(awake.is_whole(), "steady without being whole"),
                Step::Stall(stall) => assert!(["FoundingDiskLost", "DisksLost"].contains(&stall.reason), "{stall:?}"),
                other => panic!("neither whole nor stalled: {other:?}"),
            }
        }
    }
}

#[test]
fn update_hibernated_at_any_moment_completes_afterwards() {
    let updates = VERSIONS[1..].iter().flat_map(|version| way(whole(3).after(Update(version))));
    for world in updates.chain(way(upgraded())) {
        let (asleep, step) = rest(world.after(ToggleHibernation)).unwrap();
        assert!(matches!(step, Step::Hibernated) && asleep.pods.is_empty(), "{step:?}: {:?}", asleep.pods);
        check(asleep.after(ToggleHibernation));
    }
}
