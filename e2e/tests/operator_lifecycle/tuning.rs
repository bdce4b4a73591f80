//! Tests changes to running members: raft timers, leader zones and limits without a restart, and larger volumes.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::{Either, select};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::{Change, Load};
use quorate_fixtures::world::World;
use quorate_operator::crd::MemberStatus;
use serde_json::json;

use crate::ELECTION;

/// The default heartbeat interval of the profile LowLatency.
const HEARTBEAT: Duration = Duration::from_millis(100);
/// The longest election timeout here: a random one of the profile CrossZone can be twice its default.
const ELECTION_MAX: Duration = Duration::from_secs(5);
/// Interval between checks for a stalled machine.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// First slower timers, then faster ones. The first change raises the election timeouts before the heartbeat intervals, the second does the
/// reverse. At last `Auto` must choose a profile although the present timers belong to none.
pub async fn timers(world: &World) -> Outcome {
    let uids = world.pod_uids("main").await?;
    let restarts = world.all_restarts("main").await?;
    let load = Load::start(world.session("main", 0).await?);
    let (changed, halts) = while_timed(change_timers(world)).await;
    changed?;
    let record = load.stop().await;
    record.check(ELECTION)?;
    // When the machine stalls for a heartbeat, that alone may cause an election.
    let failures = record.failures_apart_from(&halts, ELECTION_MAX);
    assert!(failures.is_empty(), "requests failed by a change of timers: {failures:?}");
    assert_eq!(world.pod_uids("main").await?, uids, "without another pod");
    assert_eq!(world.all_restarts("main").await?, restarts, "without a restart");
    Ok(())
}

/// Runs the work. Also returns when this process had its turn later than a heartbeat: the leader may have changed then.
pub async fn while_timed<T>(work: impl Future<Output = T>) -> (T, Vec<Change>) {
    let mut work = pin!(work);
    let mut halts = Vec::new();
    loop {
        let due = Instant::now() + LOOK_EVERY;
        match select(work, pin!(tokio::time::sleep_until(due.into()))).await {
            Either::Left((done, _)) => return (done, halts),
            Either::Right(((), rest)) => work = rest,
        }
        if due.elapsed() > HEARTBEAT {
            halts.push(Change { after: due, before: Instant::now() });
        }
    }
}

async fn change_timers(world: &World) -> Outcome {
    let (heartbeat, election) = ("heartbeatIntervalMilliseconds", "electionTimeoutMilliseconds");
    for (raft, profile, heartbeat, election) in [
        (json!({"profile": "CrossZone"}), "CrossZone", 250, 2_500),
        (json!({"profile": "Custom", heartbeat: 120, election: 1_200}), "Custom", 120, 1_200),
        (json!({"profile": "Auto", heartbeat: null, election: null}), "LowLatency", 100, 1_000),
    ] {
        world.patch("main", json!({"spec": {"raft": raft}})).await?;
        world.await_ready("main", 3).await?;
        let raft = world.status("main").await?.raft.ok_or("the status shows no timers")?;
        assert_eq!(
            (raft.profile.as_str(), raft.heartbeat_interval_milliseconds, raft.election_timeout_milliseconds),
            (profile, heartbeat, election)
        );
    }
    Ok(())
}

pub async fn limits(world: &World) -> Outcome {
    let uids = world.pod_uids("main").await?;
    let restarts = world.all_restarts("main").await?;
    world.patch("main", json!({"spec": {"limits": {"maxRequestBytes": 65_536}}})).await?;
    let large = "x".repeat(200_000);
    for ordinal in 0..3 {
        let mut session = world.session("main", ordinal).await?;
        world.await_until("a refused large request", async || Ok(session.put("large", &large).await.is_err())).await?;
    }
    world.await_ready("main", 3).await?;
    assert_eq!(world.pod_uids("main").await?, uids, "without another pod");
    assert_eq!(world.all_restarts("main").await?, restarts, "without a restart");
    Ok(())
}

/// The volumes of data and log get larger sizes while the cluster is hibernated, because some machines let no file system grow while it is
/// mounted. Afterwards the same member serves with its data, and the volumes can never shrink again.
pub async fn volumes(world: &World) -> Outcome {
    let storage = json!({"walStorage": {"size": "512Mi"}, "retention": {"whenDeleted": "Delete"}});
    world.create("grown", 1, json!({"spec": {"storage": storage}})).await?;
    world.await_ready("grown", 1).await?;
    world.session("grown", 0).await?.put("small", "disk").await?;
    let ids = world.member_ids("grown").await?;
    await_sizes(world, "512Mi").await?;
    let larger = json!({"size": "640Mi", "walStorage": {"size": "640Mi"}});
    world.patch("grown", json!({"spec": {"hibernated": true, "storage": larger}})).await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    for claim in ["data-grown-0", "wal-grown-0"] {
        world
            .await_until(&format!("a larger {claim}"), async || {
                Ok(capacity(&claims, claim).await?.as_deref() == Some("640Mi"))
            })
            .await?;
    }
    world.patch("grown", json!({"spec": {"hibernated": false}})).await?;
    world.await_ready("grown", 1).await?;
    await_sizes(world, "640Mi").await?;
    assert_eq!(world.member_ids("grown").await?, ids);
    assert_eq!(world.session("grown", 0).await?.get("small").await?.as_deref(), Some("disk"));
    for (smaller, expected) in [
        (json!({"size": "512Mi"}), "cannot be less than status.storage.minCapacity"),
        (json!({"walStorage": {"size": "512Mi"}}), "cannot be less than status.storage.minWalCapacity"),
    ] {
        let error = world.patch("grown", json!({"spec": {"storage": smaller}})).await.expect_err("it was given");
        assert!(error.to_string().contains(expected), "{error}");
    }
    world.delete("grown").await
}

/// Waits until the status shows this size twice, as the smallest one and as the capacity of the single member, and no volume that still grows.
async fn await_sizes(world: &World, size: &str) -> Outcome {
    world
        .await_until(&format!("volumes of {size} in the status"), async || {
            let status = world.status("grown").await?;
            let storage = status.storage.ok_or("no sizes are shown")?;
            let capacity = status.members.first().and_then(|member| member.capacity.as_deref());
            Ok(storage.resizing.is_empty() && storage.min_capacity == size && capacity == Some(size))
        })
        .await
}

/// The capacity of a PVC.
async fn capacity(claims: &Api<PersistentVolumeClaim>, name: &str) -> Result<Option<String>, Error> {
    let capacity = claims.get(name).await?.status.and_then(|status| status.capacity?.remove("storage"));
    Ok(capacity.map(|size| size.0))
}

/// The leader moves to the preferred zone, and back there after its restart. A zone without a member is reported.
pub async fn leader_zones(world: &World) -> Outcome {
    const NAME: &str = "zoned";
    for node in world.node_names().await? {
        world.cluster.kubectl([
            "label",
            "node",
            &node,
            "--overwrite",
            &format!("topology.kubernetes.io/zone=of-{node}"),
        ])?;
    }
    world.create(NAME, 3, json!({})).await?;
    world.await_ready(NAME, 3).await?;
    let status = world.status(NAME).await?;
    let is_alone_on_node =
        |one: &&MemberStatus| status.members.iter().filter(|other| other.node == one.node).count() == 1;
    let mut followers = status.members.iter().filter(|one| Some(&one.name) != status.leader.as_ref());
    let member = followers.find(is_alone_on_node).ok_or("the members share nodes")?;
    let zones = [format!("of-{}", member.node.as_deref().unwrap_or_default()), "misspelled".to_owned()];
    world.patch(NAME, json!({"spec": {"raft": {"preferredLeaderZones": zones}}})).await?;
    let leads = async || Ok(world.leader(NAME).await? == member.name);
    world.await_until("the preferred member leading", leads).await?;
    let events = || world.cluster.kubectl(["get", "events", "--field-selector=reason=UnusedLeaderZone"]);
    world.await_until("the event", async || Ok(events()?.contains("zones misspelled:"))).await?;
    world.renew_pod(NAME, &member.name, 3).await?;
    world.await_until("the preferred member leading again", leads).await?;
    world.delete(NAME).await
}
