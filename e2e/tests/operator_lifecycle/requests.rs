//! Tests `QuorateOperation`s: they are executed, or rejected with a reason, and deleted later.

use kube::api::{Api, DeleteParams, PostParams};
use nix::sys::signal::Signal;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use quorate_operator::crd::operation::{OperationPhase, QuorateOperation, QuorateOperationStatus};
use serde_json::{Value, json};

use crate::ELECTION_MIN;
use crate::leaders;

/// The given member becomes the leader, and nothing else changes.
pub async fn leader_moved(world: &World) -> Outcome {
    let uids = world.pod_uids("main").await?;
    let [to, _] = followers(world).await?;
    done(world, "lead", json!({"moveLeader": {"to": to}})).await?;
    // The status of the cluster can be older than that of the `QuorateOperation`.
    world
        .await_until(&format!("{to} leading in the status"), async || {
            Ok(world.status("main").await?.leader.as_deref() == Some(to.as_str()))
        })
        .await?;
    assert_eq!(world.pod_uids("main").await?, uids);
    Ok(())
}

/// While one of three members hangs, no other one is restarted. The operation is rejected, and the message names the
/// missing member.
pub async fn rejected_for_the_quorum(world: &World) -> Outcome {
    let (uids, [silent, other]) = (world.pod_uids("main").await?, followers(world).await?);
    world.signal_server(&silent, Signal::SIGSTOP)?;
    let rejected = ended(world, "at-risk", json!({"restart": {"member": other}})).await;
    // This is also done after a failure, because the next scenarios need the member. The kubelet may have restarted it already.
    let _ = world.signal_server(&silent, Signal::SIGCONT);
    let rejected = rejected?;
    println!("       {}", rejected.message);
    assert_eq!((rejected.phase, rejected.reason.as_str()), (OperationPhase::Failed, "QuorumAtRisk"));
    assert_eq!(rejected.message, format!("cannot restart {other}: {silent} is not ready"));
    assert_eq!(world.pod_uids("main").await?, uids, "nobody was touched");
    world.await_ready("main", 3).await
}

/// One pod is replaced on its disk, and no acknowledged write is lost.
pub async fn restarted(world: &World) -> Outcome {
    let (before, [member, _]) = (world.pod_uids("main").await?, followers(world).await?);
    let ids = world.member_ids("main").await?;
    under_load(world, "restarted/", done(world, "restart", json!({"restart": {"member": member}}))).await?;
    let after = world.pod_uids("main").await?;
    assert_eq!(after.iter().filter(|uid| before.contains(uid)).count(), 2, "one pod is another one");
    assert_eq!(world.member_ids("main").await?, ids, "the members are the same");
    Ok(())
}

/// A healthy member is replaced by a new one. The same order created again replaces nothing.
pub async fn replaced(world: &World) -> Outcome {
    let before = world.member_ids("main").await?;
    let task = json!({"replaceMember": {"member": "main-0", "memberID": before[0]}});
    under_load(world, "replaced/", done(world, "replace", task.clone())).await?;
    let after = world.member_ids("main").await?;
    assert_ne!(after[0], before[0], "another member has its place");
    assert_eq!(after[1..], before[1..], "the others stay");
    let again = ended(world, "replace-again", task).await?;
    assert_eq!((again.phase, again.reason.as_str()), (OperationPhase::Failed, "AnotherMember"));
    assert_eq!(world.member_ids("main").await?, after);
    world.await_ready("main", 3).await
}

/// A fenced member keeps its pod and its volume, and catches up when the operation is deleted. Until then no second
/// member is fenced.
pub async fn fenced(world: &World) -> Outcome {
    let (uids, ids) = (world.pod_uids("main").await?, world.member_ids("main").await?);
    let [member, other] = followers(world).await?;
    create(world, "fence", json!({"fence": {"member": member}})).await?;
    world
        .await_until("a fenced member", async || {
            let status = operations(world).get("fence").await?.status;
            Ok(status.is_some_and(|status| status.reason == "Fenced") && world.ready_pods("main").await?.len() == 2)
        })
        .await?;
    let rejected = ended(world, "fence-again", json!({"fence": {"member": other}})).await?;
    assert_eq!((rejected.phase, rejected.reason.as_str()), (OperationPhase::Failed, "QuorumAtRisk"));
    assert!(rejected.message.contains(&format!("{member} is not ready")), "{}", rejected.message);
    // The nodes learn a little later than the operator that the Service no longer leads to the fenced member.
    world
        .await_until("a put beside the fence", async || {
            Ok(world.service_session("main").await?.put_once("beside the fence", "1").await.is_ok())
        })
        .await?;
    operations(world).delete("fence", &DeleteParams::default()).await?;
    world.await_until("three pods ready", async || Ok(world.ready_pods("main").await?.len() == 3)).await?;
    world.await_ready("main", 3).await?;
    assert_eq!((world.pod_uids("main").await?, world.member_ids("main").await?), (uids, ids));
    for ordinal in 0..3 {
        let kept = world.session("main", ordinal).await?.get("beside the fence").await?;
        assert_eq!(kept.as_deref(), Some("1"), "member {ordinal}");
    }
    Ok(())
}

/// The history is compacted, then the disk space is freed. Operations that are kept for a second are deleted, whether
/// they were executed or rejected.
pub async fn tidied(world: &World) -> Outcome {
    done(world, "compact", json!({"compact": {}})).await?;
    done(world, "defragment", json!({"defragment": {}})).await?;
    let rejected = ended(world, "unknown", json!({"restart": {"member": "main-9"}})).await?;
    assert_eq!((rejected.phase, rejected.reason.as_str()), (OperationPhase::Failed, "NoSuchMember"));
    let two = json!({"restart": {"member": "main-1"}, "compact": {}});
    let error = create(world, "two", two).await.expect_err("one at a time").to_string();
    assert!(error.contains("exactly one of moveLeader, restart, replaceMember"), "{error}");
    create(world, "brief", json!({"compact": {}, "ttlSecondsAfterFinished": 1})).await?;
    create(world, "brief-unknown", json!({"restart": {"member": "main-9"}, "ttlSecondsAfterFinished": 1})).await?;
    world
        .await_until("both gone", async || {
            let left = (operations(world).get_opt("brief").await?, operations(world).get_opt("brief-unknown").await?);
            Ok(left == (None, None))
        })
        .await
}

/// The two followers of three members.
async fn followers(world: &World) -> Result<[String; 2], Error> {
    let leader = world.leader("main").await?;
    let mut followers = (0..3).map(|ordinal| format!("main-{ordinal}")).filter(|pod| *pod != leader);
    match (followers.next(), followers.next()) {
        (Some(one), Some(other)) => Ok([one, other]),
        _ => Err("two of three members follow".into()),
    }
}

/// Runs `work` under load: no acknowledged write is lost, and requests fail only while the leader changes.
async fn under_load(world: &World, prefix: &'static str, work: impl Future<Output = Outcome>) -> Outcome {
    let load = Load::below(prefix, world.service_session("main").await?);
    let (done, changes) = leaders::while_recorded(world, "main", work).await;
    done?;
    let record = load.stop().await;
    record.check_against(&changes, ELECTION_MIN)?;
    record.check_kept(&mut world.session("main", 1).await?).await
}

/// The only member of a cluster has all data, so it is not replaced.
pub async fn rejected(world: &World) -> Outcome {
    let id = world.member_ids("main").await?.swap_remove(0);
    let rejected = ended(world, "last", json!({"replaceMember": {"member": "main-0", "memberID": id}})).await?;
    println!("       {}", rejected.message);
    assert_eq!((rejected.phase, rejected.reason.as_str()), (OperationPhase::Failed, "QuorumAtRisk"));
    assert_eq!(
        rejected.conditions.iter().map(|one| one.type_.as_str()).collect::<Vec<_>>(),
        ["Failed", "Ready", "Stalled"]
    );
    world.await_ready("main", 1).await
}

fn operations(world: &World) -> Api<QuorateOperation> {
    Api::default_namespaced(world.client.clone())
}

pub async fn create(world: &World, name: &str, task: Value) -> Result<(), Error> {
    let mut request = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateOperation", "metadata": {"name": name},
        "spec": {"cluster": "main"},
    });
    for (key, value) in task.as_object().into_iter().flatten() {
        request["spec"][key] = value.clone();
    }
    operations(world).create(&PostParams::default(), &serde_json::from_value(request)?).await?;
    Ok(())
}

/// Creates a `QuorateOperation` for `main`, or for the cluster in `task`, and waits until it has completed.
pub async fn done(world: &World, name: &str, task: Value) -> Outcome {
    let status = ended(world, name, task).await?;
    if status.phase == OperationPhase::Complete { Ok(()) } else { Err(format!("{name}: {}", status.message).into()) }
}

/// Creates a `QuorateOperation`, and returns its final status. Then deletes it, as a user may do.
pub async fn ended(world: &World, name: &str, task: Value) -> Result<QuorateOperationStatus, Error> {
    create(world, name, task).await?;
    let mut ended = None;
    world
        .await_until(&format!("the end of operation {name}"), async || {
            ended = operations(world).get(name).await?.status.filter(|status| status.finished_at.is_some());
            Ok(ended.is_some())
        })
        .await?;
    operations(world).delete(name, &DeleteParams::default()).await?;
    ended.ok_or_else(|| "it has ended".into())
}
