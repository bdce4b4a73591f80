//! Tests changes of the memory limit of running members under load: first to a limit with which no member can run, then to one with which
//! all can.

use kube::ResourceExt as _;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

use crate::{ELECTION_MIN, leaders, session_of_service_at};

/// Much shorter than the default, but long enough to see that the operator waits for it.
const SOAK_SECONDS: u32 = 2;

/// The prefix of the keys of each load. They differ, so that each load starts without keys.
const PREFIXES: [&str; 3] = ["updated/0/", "updated/1/", "updated/2/"];

/// The first change stops after one member, and the other two serve. The second one reaches all three. No acknowledged write is lost, and
/// requests fail only near a change of the leader.
pub async fn memory(world: &World) -> Outcome {
    let (uids, ids) = (world.pod_uids("main").await?, world.member_ids("main").await?);
    let mut loads = Vec::new();
    for (id, prefix) in ids.iter().zip(PREFIXES) {
        let session = session_of_service_at(world, id.as_ref().ok_or("a member has no id")?).await?;
        loads.push(Load::below(prefix, session));
    }
    let edited = async {
        // No node has this much. With a tiny limit instead, a member may thrash for many minutes before it is OOM-killed.
        limit(world, "64Ti").await?;
        world.await_condition("main", "Stalled", "UpdateStopped").await?;
        let stalled = world.condition("main", "Stalled").await?.map(|one| one.message).unwrap_or_default();
        println!("       {stalled}");
        assert!(stalled.contains("Insufficient memory") && stalled.contains("Change or revert the spec"), "{stalled}");
        assert_eq!(world.condition("main", "Ready").await?.map(|one| one.status).as_deref(), Some("False"));
        let now = world.pod_uids("main").await?;
        assert_eq!(now.iter().filter(|uid| uids.contains(uid)).count(), 2, "two members stay as they are");
        let before: u32 = loads.iter().map(Load::successes).sum();
        world
            .await_until("writes with two members", async || {
                Ok(loads.iter().map(Load::successes).sum::<u32>() > before + 100)
            })
            .await?;
        limit(world, "512Mi").await?;
        for updated in 1..=3 {
            world
                .await_until(&format!("{updated} members recreated"), async || {
                    Ok(world.ready_pods("main").await?.iter().filter(|pod| !uids.contains(&pod.uid())).count()
                        >= updated)
                })
                .await?;
        }
        world.await_ready("main", 3).await
    };
    let (edited, changes) = leaders::while_recorded(world, "main", edited).await;
    edited?;
    assert!(!changes.is_empty(), "the leader's turn came, and leadership moved before");
    for load in loads {
        let record = load.stop().await;
        record.check_against(&changes, ELECTION_MIN)?;
        record.check_kept(&mut world.session("main", 0).await?).await?;
    }
    assert_eq!(world.member_ids("main").await?, ids, "the members are the same");
    for pod in world.ready_pods("main").await? {
        assert!(!uids.contains(&pod.uid()), "{} was recreated", pod.name_any());
        let limits = pod.spec.and_then(|spec| spec.containers.into_iter().next()?.resources?.limits);
        let memory = limits.and_then(|mut limits| limits.remove("memory"));
        assert_eq!(memory.map(|memory| memory.0).as_deref(), Some("512Mi"));
    }
    Ok(())
}

/// Changes an annotation: first only one member gets it, then none while the update is paused, and then all.
pub async fn canary(world: &World) -> Outcome {
    let uids = world.pod_uids("main").await?;
    let pods = json!({"metadata": {"annotations": {"example.org/made": "again"}}});
    let tried = json!({"strategy": "Canary", "soakSeconds": SOAK_SECONDS});
    world.patch("main", json!({"spec": {"pods": pods, "update": tried}})).await?;
    await_unready(world, "Canary").await?;
    assert_eq!(made_anew(world, &uids).await?, 1, "one member tries it");
    world.patch("main", json!({"spec": {"update": {"strategy": "Automatic", "paused": true}}})).await?;
    await_unready(world, "UpdatePaused").await?;
    assert_eq!(made_anew(world, &uids).await?, 1, "the others stay as they are");
    world.patch("main", json!({"spec": {"update": {"paused": false}}})).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(made_anew(world, &uids).await?, 3);
    Ok(())
}

/// Changes an annotation while updates are paused: no pod changes, also when the annotation is removed again.
pub async fn paused(world: &World) -> Outcome {
    let uids = world.pod_uids("main").await?;
    let pods = |value: Value| json!({"metadata": {"annotations": {"example.org/paused": value}}});
    world.patch("main", json!({"spec": {"pods": pods(json!("yes")), "update": {"paused": true}}})).await?;
    await_unready(world, "UpdatePaused").await?;
    let outdated = world.condition("main", "UpToDate").await?.map(|one| (one.status, one.reason));
    assert_eq!(outdated, Some(("False".to_owned(), "PodsOutdated".to_owned())));
    assert_eq!(world.pod_uids("main").await?, uids, "the update is held");
    world.patch("main", json!({"spec": {"pods": pods(Value::Null), "update": {"paused": false}}})).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.pod_uids("main").await?, uids, "nothing is left to update");
    Ok(())
}

async fn await_unready(world: &World, reason: &str) -> Outcome {
    world
        .await_until(&format!("a cluster that is not ready for {reason}"), async || {
            Ok(world.condition("main", "Ready").await?.is_some_and(|one| one.status == "False" && one.reason == reason))
        })
        .await
}

/// The number of pods with other UIDs than these.
async fn made_anew(world: &World, uids: &[Option<String>]) -> Result<usize, Error> {
    Ok(world.pod_uids("main").await?.iter().filter(|uid| !uids.contains(uid)).count())
}

async fn limit(world: &World, memory: &str) -> Outcome {
    let pods = json!({"resources": {"requests": {"memory": memory}, "limits": {"memory": memory}}});
    world.patch("main", json!({"spec": {"pods": pods, "update": {"soakSeconds": SOAK_SECONDS}}})).await
}
