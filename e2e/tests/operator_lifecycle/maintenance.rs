//! Tests how the operator frees space: it defragments healthy members when a window opens, and reacts to a reached quota.

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_api::etcdserverpb::{CompactionRequest, RangeRequest, StatusRequest};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::{Session, World};
use serde_json::{Value, json};

use crate::leaders;

/// Versions of one key that are written and then compacted: 3 MB in total.
const VERSIONS: usize = 100;
const VALUE_BYTES: usize = 30_000;
/// The smallest `minReclaimable` that is allowed.
const LEAST_BYTES: i64 = 1 << 20;

/// While no window is open, the cluster stays ready and nothing is defragmented. When one opens, the members are
/// defragmented one at a time.
pub async fn defragmentation(world: &World) -> Outcome {
    let (uids, restarts) = (world.pod_uids("main").await?, world.all_restarts("main").await?);
    waste(world).await?;
    let never = json!([{"schedule": "0 0 31 2 *"}]);
    let least = json!({"minReclaimable": "1Mi"});
    ask(world, json!({"windows": never, "defragmentation": least})).await?;
    await_condition(world, "main", "Maintained", ("False", "AwaitWindow")).await?;
    world.await_ready("main", 3).await?;
    for ordinal in 0..3 {
        assert!(reclaimable_bytes(world, ordinal).await? >= LEAST_BYTES, "member {ordinal} waits for a window");
    }
    let always = json!([{"schedule": "* * * * *", "timeZone": "Europe/Berlin"}]);
    let defragmented = async {
        let leader = world.leader("main").await?;
        ask(world, json!({"windows": always})).await?;
        await_condition(world, "main", "Maintained", ("True", "Done")).await?;
        Ok::<_, Error>(leader)
    };
    let (defragmented, changes) = leaders::while_recorded(world, "main", defragmented).await;
    let leader = defragmented?;
    for ordinal in 0..3 {
        assert!(reclaimable_bytes(world, ordinal).await? < LEAST_BYTES, "member {ordinal} gave it back");
    }
    let messages = defragmentations(world).await?;
    assert_eq!(messages.len(), 3, "{messages:?}");
    // On a busy machine there can be an election in between.
    let of_leader = format!("defragmenting {leader}:");
    assert!(!changes.is_empty() || messages[2].starts_with(&of_leader), "the leader {leader} is last: {messages:?}");
    assert_eq!(world.pod_uids("main").await?, uids, "without another pod");
    assert_eq!(world.all_restarts("main").await?, restarts, "without a restart");
    ask(world, Value::Null).await?;
    world.await_ready("main", 3).await
}

async fn ask(world: &World, maintenance: Value) -> Outcome {
    world.patch("main", json!({"spec": {"maintenance": maintenance}})).await
}

async fn await_condition(world: &World, name: &str, kind: &str, expected: (&str, &str)) -> Outcome {
    world
        .await_until(&format!("{kind} being {expected:?}"), async || {
            let message = world.condition(name, kind).await?;
            Ok(message.is_some_and(|one| (one.status.as_str(), one.reason.as_str()) == expected))
        })
        .await
}

/// More writes than fit into either quota.
const WRITES_MAX: usize = 100;

/// If the operator may not compact, a larger quota helps. If it may, no manual action is needed. In both cases the
/// alarm is disarmed automatically.
pub async fn reached_quota(world: &World) -> Outcome {
    let storage = json!({"retention": {"whenDeleted": "Delete"}});
    world.create("tight", 1, json!({"spec": {"limits": {"quotaBytes": "16Mi"}, "storage": storage}})).await?;
    world.await_ready("tight", 1).await?;
    for remedy in [json!({"limits": {"quotaBytes": "32Mi"}}), json!({"maintenance": {"compactWhenFull": true}})] {
        fill(&mut world.session("tight", 0).await?).await?;
        await_condition(world, "tight", "StorageHealthy", ("False", "QuotaReached")).await?;
        await_condition(world, "tight", "Ready", ("False", "QuotaReached")).await?;
        await_condition(world, "tight", "Stalled", ("True", "QuotaReached")).await?;
        world.patch("tight", json!({"spec": remedy})).await?;
        await_condition(world, "tight", "StorageHealthy", ("True", "VolumesBound")).await?;
        world.await_ready("tight", 1).await?;
        world.session("tight", 0).await?.put("small", "again").await?;
    }
    fill(&mut world.session("tight", 0).await?).await?;
    world
        .await_until("writes that resume automatically", async || {
            Ok(world.session("tight", 0).await?.put("small", "once more").await.is_ok())
        })
        .await?;
    world.delete("tight").await
}

/// Overwrites a key until a write is rejected.
async fn fill(session: &mut Session) -> Outcome {
    let value = "x".repeat(1_000_000);
    for _ in 0..WRITES_MAX {
        if let Err(error) = session.put("large", &value).await {
            let rejection = error.to_string();
            assert!(rejection.contains("etcdserver: mvcc: database space exceeded"), "{rejection}");
            return Ok(());
        }
    }
    Err(format!("{WRITES_MAX} writes of {} bytes were taken", value.len()).into())
}

/// Overwrites a key many times, compacts all versions but the last, and waits until each member can free the space.
async fn waste(world: &World) -> Outcome {
    let mut session = world.session("main", 0).await?;
    let value = "x".repeat(VALUE_BYTES);
    for _ in 0..VERSIONS {
        session.put("overwritten", &value).await?;
    }
    let mut client = KvClient::new(session.channel());
    let newest = client.range(RangeRequest { key: "overwritten".into(), ..Default::default() }).await?.into_inner();
    let revision = newest.header.ok_or("an answer without a header")?.revision;
    client.compact(CompactionRequest { revision, physical: false }).await?;
    for ordinal in 0..3 {
        world
            .await_until(&format!("waste on member {ordinal}"), async || {
                Ok(reclaimable_bytes(world, ordinal).await? >= LEAST_BYTES)
            })
            .await?;
    }
    Ok(())
}

async fn reclaimable_bytes(world: &World, ordinal: u32) -> Result<i64, Error> {
    let session = world.session("main", ordinal).await?;
    let status = MaintenanceClient::new(session.channel()).status(StatusRequest {}).await?.into_inner();
    Ok(status.db_size - status.db_size_in_use)
}

/// The messages of the events about defragmentations, in order of time.
async fn defragmentations(world: &World) -> Result<Vec<String>, Error> {
    let api: Api<Event> = Api::default_namespaced(world.client.clone());
    let about = ListParams::default().fields("involvedObject.name=main,reason=Defragmenting");
    let mut events: Vec<_> = api.list(&about).await?.items;
    events.sort_by_key(|event| event.event_time.as_ref().map(|time| time.0));
    Ok(events.into_iter().filter_map(|event| event.message).collect())
}
