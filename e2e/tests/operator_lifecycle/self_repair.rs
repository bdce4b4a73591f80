//! Tests that a member repairs a flipped bit on its PVC, and that the operator reports this and replaces only a member that has given up.

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::DefragmentRequest;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;

const MEMBER_DIR: &str = "root/var/lib/quorate/data/member";

async fn flip_bit(world: &World) -> Outcome {
    let mut session = world.session("main", 0).await?;
    session.put("before the flip", "kept").await?;
    MaintenanceClient::new(session.channel()).defragment(DefragmentRequest {}).await?;
    let databases = format!("/proc/{}/{MEMBER_DIR}/db", world.server("main-0")?);
    let database = std::fs::read_dir(databases)?.flatten().map(|entry| entry.path()).max().ok_or("no database")?;
    let files = std::fs::read_dir(database)?.flatten().map(|entry| entry.path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let table = tables.max_by_key(|path| path.metadata().map_or(0, |file| file.len())).ok_or("no SST file")?;
    let mut bytes = std::fs::read(&table)?;
    bytes[0] ^= 1;
    std::fs::write(table, bytes)?;
    // A restart begins the next pass of the scrub.
    world.signal_server("main-0", Signal::SIGKILL)?;
    Ok(())
}

pub async fn flipped_bit(world: &World) -> Outcome {
    let before = world.member_ids("main").await?;
    flip_bit(world).await?;
    let events: Api<Event> = Api::default_namespaced(world.client.clone());
    let repaired = ListParams::default().fields("involvedObject.name=main,reason=MemberRepaired");
    world.await_until("the event MemberRepaired", async || Ok(!events.list(&repaired).await?.items.is_empty())).await?;
    world.await_until("three ready pods", async || Ok(world.ready_pods("main").await?.len() == 3)).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.member_ids("main").await?, before);
    assert_eq!(world.session("main", 0).await?.get("before the flip").await?.as_deref(), Some("kept"));
    Ok(())
}

/// Runs after `flipped_bit`, in which the member has created its directory `corrupt`.
pub async fn failing_volume(world: &World) -> Outcome {
    let before = world.member_ids("main").await?;
    let now_ms = std::time::UNIX_EPOCH.elapsed()?.as_millis();
    for repaired_ms in now_ms - 3..now_ms {
        std::fs::create_dir(format!("/proc/{}/{MEMBER_DIR}/corrupt/{repaired_ms}", world.server("main-0")?))?;
    }
    flip_bit(world).await?;
    let is_replaced =
        async || Ok(world.member_ids("main").await?.first().is_some_and(|id| id.is_some() && *id != before[0]));
    world.await_until("another member id for main-0", is_replaced).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.member_ids("main").await?[1..], before[1..]);
    assert_eq!(world.session("main", 0).await?.get("before the flip").await?.as_deref(), Some("kept"));
    Ok(())
}
