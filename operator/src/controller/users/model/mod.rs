//! A model checker for the access of applications to a primary and its standby. It explores every order of reconciles, kubelets,
//! replication and time, with CA rotations, pauses, promotions, restores and revocations. `QUORATE_TEST_LONG` adds the large scenarios.
//!
//! Invariants: a ready user can connect to both clusters, also with a Secret that is up to a grace period old; a revoked user does not
//! return; a primary that is known to be replaced does not resume; and at rest the user is ready, the rotation is complete, and the Service leads to the primary.

mod world;

use std::collections::{HashSet, VecDeque};

use crate::crd::LABEL_CLUSTER;
use crate::observed::{Standby, StandbyPhase};
use crate::tls::issuer::anchor_in;
use crate::tls::{self, LeafKind};
use crate::users::{secret, username};
use Step::*;
use world::{World, user};

const STATES_MAX: usize = 100_000;

/// A step for the cluster with this index, or for the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Reconcile(usize),
    ReconcileUsers(usize),
    Mount(usize),
    Replicate(usize),
    Tick,
    ChangeCa(usize),
    TogglePause(usize),
    Stop(usize),
    /// The members start after hibernation.
    Resume(usize),
    Revoke,
    Restore,
    Promote,
    Force,
    /// The former primary meets the new one.
    Fence,
    Rejoin,
}

/// The steps that need no administrator.
const AUTOMATIC: [Step; 8] =
    [Reconcile(0), Reconcile(1), Mount(0), Mount(1), ReconcileUsers(0), ReconcileUsers(1), Replicate(0), Replicate(1)];

/// `None` if the step is not possible now.
fn after(before: &World, step: Step) -> Option<World> {
    let (mut world, primary, is_revoked) = (before.clone(), before.primary(), before.declared.len() == 1);
    let (other, mut epoch) = (1 - primary, before.clusters[primary].standby.epoch);
    match step {
        Reconcile(index) => world.reconcile(index),
        ReconcileUsers(index) => {
            world.reconcile_users(index);
            let cluster = &mut world.clusters[index];
            let has_lost_source =
                cluster.standby.phase == StandbyPhase::Following && before.clusters[1 - index].is_down;
            let decides = cluster.standby.is_writable() || has_lost_source;
            cluster.must_deny |= is_revoked && decides && !cluster.desired.paused && !cluster.is_down;
        }
        Mount(index) => {
            world.clusters[index].loaded = Some(before.clusters[index].leaves.get(&LeafKind::Server)?.held.clone())
        }
        Replicate(index) => {
            world.clusters[index].users = before.follows(index).then(|| before.clusters[primary].users.clone())?
        }
        Tick => {
            world.now += before.clusters[0].desired.certificates.grace / if before.is_remote { 2 } else { 1 };
            world.mounted = before.secrets.get("app").cloned();
        }
        ChangeCa(index) => world.clusters[index].ca = 1,
        TogglePause(index) => world.clusters[index].desired.paused ^= true,
        Stop(index) => world.clusters[index].is_down = true,
        Resume(index) => {
            let cluster = &mut world.clusters[index];
            (cluster.is_down, cluster.awaits_users) = (false, true);
            cluster.must_deny |= is_revoked && (index == primary || before.clusters[primary].must_deny);
        }
        Revoke => drop(world.secrets.remove(&world.declared.pop()?.metadata.name?)),
        Restore => {
            (epoch.group, epoch.number) = (2, 1);
            (world.clusters[primary].users, world.clusters[primary].standby.epoch) =
                ([username(&user("former"))].into(), epoch);
            world.clusters[other].standby.differs = true;
            return after(&world, Resume(primary));
        }
        Promote | Force => {
            (epoch.group, epoch.number) = (epoch.group.max(1), epoch.number + 1);
            let options = crate::crd::standby::Promote { force: step == Force, ..Default::default() };
            let report = world.check_users(other, Some(options));
            world.clusters[other].must_deny |= is_revoked;
            if step == Promote {
                (!report.checked_promotions.is_empty() && report.promotion_obstacles.is_empty()).then_some(())?;
                world = after(&world, Replicate(other))?;
                world.clusters[primary].standby.phase = StandbyPhase::Following;
            }
            world.clusters[other].standby = Standby { epoch, ..Default::default() };
        }
        Fence => (world.clusters[other].standby.is_fenced, world.clusters[other].standby.is_replaced) = (true, true),
        Rejoin => {
            world.clusters[other].standby = Standby { phase: StandbyPhase::Following, epoch, ..Default::default() };
            world.clusters[other].must_deny = before.clusters[primary].must_deny;
            return after(&world, Replicate(other));
        }
    }
    Some(world)
}

fn check(world: &World) -> Result<(), &'static str> {
    for cluster in world.clusters.iter().filter(|cluster| cluster.serves()) {
        let server = cluster.loaded.as_ref().unwrap();
        let mut copies =
            world.secrets.get("app").into_iter().chain(&world.mounted).map(|live| secret::stored(live).held);
        if copies
            .any(|client| anchor_in(&client.trust, &server.leaf).and(anchor_in(&server.trust, &client.leaf)).is_none())
        {
            return Err("the application fails its TLS handshake");
        }
        if world.is_ready() && !cluster.users.contains(&username(&user("app"))) {
            return Err("a ready user is denied");
        }
        if cluster.must_deny && cluster.users.contains(&username(&user("former"))) {
            return Err("a revoked user is served");
        }
    }
    Ok(())
}

fn selected(world: &World) -> usize {
    usize::from(world.service.as_ref().unwrap()["spec"]["selector"][LABEL_CLUSTER] == "b")
}

fn is_settled(world: &World) -> bool {
    let has_one_ca = |one: &world::Cluster| {
        one.leaves.values().all(|stored| !tls::trusts(&stored.held.trust, &world.cas[1 - one.ca]))
    };
    world.is_ready()
        && selected(world) == world.primary()
        && world.clusters.iter().all(|one| one.serves() && has_one_ca(one))
}

fn settled(world: World) -> World {
    let steps = [&AUTOMATIC[..], &[Tick]].concat().repeat(5);
    steps.into_iter().fold(world, |world, step| after(&world, step).unwrap_or(world))
}

/// Explores all interleavings of the scripts, each of which runs in order. Returns the number of states.
fn explore(mut first: World, scripts: &[&[Step]]) -> Result<usize, String> {
    first.declared.extend(scripts.concat().contains(&Revoke).then(|| user("former")));
    let first = settled(first);
    let (mut seen, mut queue) =
        (HashSet::new(), VecDeque::from([(first.describe(), first, scripts.to_vec(), Vec::new())]));
    while let Some((state, world, scripts, path)) = queue.pop_front() {
        let fail = |what: &str| format!("{what} after {path:?}\n{state}");
        check(&world).map_err(fail)?;
        let take = |step: Step| {
            after(&world, step).map(|next| (next.describe(), next, scripts.clone(), [&path[..], &[step]].concat()))
        };
        let changes = |step: Step| take(step).filter(|(next, ..)| *next != state);
        let mut successors: Vec<_> = AUTOMATIC.into_iter().filter_map(changes).collect();
        // Two Kubernetes clusters do not wait for each other. Both must keep up, and get the new CA within half a grace period.
        let is_late = world.clusters[0].ca != world.clusters[1].ca && path.contains(&Tick);
        if !world.is_remote || (successors.is_empty() && !is_late) {
            successors.extend(changes(Tick));
        }
        for (index, script) in scripts.iter().enumerate() {
            if let Some(mut next) = script.first().copied().and_then(take) {
                next.2[index] = &script[1..];
                successors.push(next);
            }
        }
        if successors.is_empty() && !(scripts.concat().is_empty() && is_settled(&world)) {
            return Err(fail("the clusters are stuck"));
        }
        if successors
            .iter()
            .any(|(_, next, ..)| selected(next) != selected(&world) && selected(next) != world.primary())
        {
            return Err(fail("the Service leaves the primary"));
        }
        let releases_former_primary = |next: &World| {
            let (former, primary) = (1 - next.primary(), &next.clusters[next.primary()]);
            let is_known = !primary.is_down || selected(next) == next.primary();
            is_known
                && world.clusters[former].awaits_users
                && next.clusters[former].serves()
                && next.clusters[former].standby.is_writable()
        };
        if successors.iter().any(|(_, next, ..)| releases_former_primary(next)) {
            return Err(fail("a replaced primary is released"));
        }
        queue.extend(
            successors.into_iter().filter(|(state, _, scripts, _)| seen.insert((state.clone(), scripts.clone()))),
        );
        assert!(seen.len() < STATES_MAX);
    }
    Ok(seen.len())
}

#[test]
fn applications_keep_their_access_and_revoked_users_do_not_return() {
    let (rotation, pause): (&[Step], &[Step]) = (&[ChangeCa(0), ChangeCa(1)], &[TogglePause(0), TogglePause(0)]);
    let mut scenarios: Vec<(bool, Vec<&[Step]>)> = vec![
        (false, vec![&[Promote, Promote], &[Revoke], pause]),
        (false, vec![&[Restore, Rejoin, Promote], &[Revoke]]),
        (false, vec![&[Stop(1), Resume(1)], &[Stop(0), Resume(0)], &[Revoke]]),
        (false, vec![&[Stop(0), Force, Resume(0), Stop(1), Resume(1), Fence, Rejoin], &[Revoke]]),
        (false, vec![&[TogglePause(0), ChangeCa(0), ChangeCa(1)]]),
        (true, vec![&[ChangeCa(0)], &[ChangeCa(1)]]),
    ];
    if std::env::var_os("QUORATE_TEST_LONG").is_some() {
        let others: [&[Step]; 4] = [pause, &[Promote], &[Restore, Rejoin], &[Stop(0), Force, Resume(0), Fence, Rejoin]];
        scenarios.extend(others.map(|other| (false, vec![rotation, other])));
    }
    let results = scenarios.iter().map(|(is_remote, scripts)| {
        let result = explore(World { is_remote: *is_remote, ..World::new() }, scripts);
        println!(
            "{scripts:?}: {}",
            result.clone().map_or_else(|violation| violation, |states| format!("{states} states"))
        );
        result
    });
    assert_eq!(results.filter(Result::is_err).count(), 0);
}

#[test]
fn without_the_declaration_a_rotation_at_two_sites_fails_handshakes() {
    let mut world = World { is_remote: true, ..World::new() };
    world.reconcile_users(0);
    world.clusters.iter_mut().for_each(|cluster| cluster.desired.group = None);
    assert!(explore(world, &[&[ChangeCa(0), ChangeCa(1)]]).unwrap_err().contains("TLS handshake"));
}

#[test]
fn a_planned_promotion_does_not_restore_a_user_that_only_the_primarys_site_has_deleted() {
    for (shared_id, may_promote) in [(Some("1"), false), (None, true)] {
        let mut world = World::new();
        world.declared[0].spec.shared_id = shared_id.map(str::to_owned);
        let mut world = settled(world);
        assert!(after(&world, Promote).is_some());
        world.clusters[0].users.clear();
        for world in [after(&world, Replicate(1)).unwrap(), world] {
            assert_eq!(after(&world, Promote).is_some(), may_promote);
        }
    }
}
