//! Model checks of a cluster restored from volume copies: one copy continues, and the others never form a quorum with
//! it.

use super::world::Event::{CopyVolumes, Delete, Recreate};
use super::world::World;
use super::{Budget, Explored, NONE, STATES_MAX, Step, explore, rest, whole, whole_with_logs};

/// The world after its object was deleted, its volumes were replaced by copies, and the object was recreated to adopt
/// them.
fn restored(first: World) -> World {
    let (gone, _) = rest(first.after(Delete)).expect("nothing goes wrong without faults");
    assert!(!gone.exists && !gone.volumes.is_empty());
    gone.after(CopyVolumes).after(Recreate { adopts: true })
}

#[test]
fn cluster_restored_from_copies_recovers_fully_from_one_of_them() {
    for first in [whole(1), whole(3), whole_with_logs(3), whole(5)] {
        let (size, before) = (first.desired.replicas, first.raft.as_ref().map(|raft| raft.cluster_id));
        let (end, step) = rest(restored(first)).unwrap();
        assert!(matches!(step, Step::Steady) && end.is_whole(), "{size}: {step:?}");
        let is_same = end.raft.as_ref().map(|raft| raft.cluster_id) == before;
        assert_eq!(is_same, size == 1, "the members of the original would be let in");
    }
}

#[test]
fn copies_from_different_moments_never_form_a_quorum() {
    for (name, budget) in
        [("two operators", Budget { stale: 1, ..NONE }), ("a pod is lost", Budget { pods: 1, ..NONE })]
    {
        let Explored { states, violation } = explore(restored(whole(3)), budget, 2 * STATES_MAX);
        println!("three copies, {name}: {states} states");
        assert_eq!(violation, None, "{name}");
        assert!(states < 2 * STATES_MAX && states > 20, "{name}: {states} states");
    }
}
