//! Tests `spec.standby`, and the promotion by a `QuorateOperation`.

use quorate_e2e::scenario::Outcome;
use quorate_fixtures::load::Load;
use quorate_fixtures::world::World;
use serde_json::json;

use crate::{ELECTION, requests};

/// A standby of another cluster takes over under load. Until then, the source has its writes.
pub async fn promoted(world: &World) -> Outcome {
    world.create("origin", 1, json!({})).await?;
    let secret = "origin-client-tls";
    let standby =
        json!({"endpoints": ["https://origin.default.svc:2379"], "caSecret": secret, "certificateSecret": secret});
    world.await_ready("origin", 1).await?;
    let mut origin = world.session("origin", 0).await?;
    origin.put("before", "1").await?;
    // A mistyped source is reported, and corrected by a rolling update although no pod is ready.
    let mut mistyped = standby.clone();
    mistyped["endpoints"][0] = "https://origin.default.svc:2378".into();
    world.create("copy", 3, json!({"spec": {"standby": mistyped}})).await?;
    let is_reported = async || {
        let status = world.status("copy").await.unwrap_or_default();
        let problem = status.standby.and_then(|standby| standby.message).unwrap_or_default();
        Ok(problem.contains(":2378") && status.conditions.iter().any(|condition| condition.reason == "NotFollowing"))
    };
    world.await_until("the report of the mistyped source", is_reported).await?;
    world.patch("copy", json!({"spec": {"standby": standby}})).await?;
    world.await_ready("copy", 3).await?;
    assert_eq!(world.status("copy").await?.standby.map(|standby| standby.phase).as_deref(), Some("Following"));
    let mut copy = world.session("copy", 1).await?;
    copy.put("forwarded", "1").await?;
    assert_eq!((copy.get("before").await?, origin.get("forwarded").await?), (Some("1".into()), Some("1".into())));

    let removed = || world.patch("copy", json!({"spec": {"standby": null}}));
    let error = removed().await.expect_err("it is still a standby").to_string();
    assert!(error.contains("promote it with a QuorateOperation first"), "{error}");
    let forced = requests::ended(world, "force", json!({"cluster": "copy", "promote": {"force": true}})).await?;
    assert!(forced.reason == "NotPromoted" && forced.message.contains("still responds"), "{forced:?}");

    let load = Load::below("promotion/", world.service_session("copy").await?);
    requests::done(world, "promote", json!({"cluster": "copy", "promote": {}})).await?;
    origin.put_once("late", "1").await.expect_err("the source is fenced");
    let is_reported = async || {
        Ok(world.status("origin").await?.conditions.iter().any(|condition| condition.message.contains("has fenced")))
    };
    world.await_until("the report of the fence", is_reported).await?;
    world.await_until("the removal of spec.standby", async || Ok(removed().await.is_ok())).await?;
    world.await_ready("copy", 3).await?;
    let record = load.stop().await;
    record.check(ELECTION)?;
    record.check_kept(&mut world.session("copy", 0).await?).await?;
    world.delete("origin").await?;
    world.delete("copy").await
}
