//! Tests that a member repairs a flipped bit on its PVC, and that the operator reports this and replaces nothing.

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use nix::sys::signal::Signal;
use quorate_api::etcdserverpb::DefragmentRequest;
use quorate_api::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;

pub async fn flipped_bit(world: &World) -> Outcome {
    let before = world.member_ids("main").await?;
    let mut session = world.session("main", 0).await?;
    session.put("before the flip", "kept").await?;
    MaintenanceClient::new(session.channel()).defragment(DefragmentRequest {}).await?;
    let databases = format!("/proc/{}/root/var/lib/quorate/data/member/db", world.server("main-0")?);
    let database = std::fs::read_dir(databases)?.flatten().map(|entry| entry.path()).max().ok_or("no database")?;
    let files = std::fs::read_dir(database)?.flatten().map(|entry| entry.path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let table = tables.max_by_key(|path| path.metadata().map_or(0, |file| file.len())).ok_or("no SST file")?;
    let mut bytes = std::fs::read(&table)?;
    bytes[0] ^= 1;
    std::fs::write(table, bytes)?;
    // A restart begins the next pass of the scrub.
    world.signal_server("main-0", Signal::SIGKILL)?;

    let events: Api<Event> = Api::default_namespaced(world.client.clone());
    let repaired = ListParams::default().fields("involvedObject.name=main,reason=MemberRepaired");
    world.await_until("the event MemberRepaired", async || Ok(!events.list(&repaired).await?.items.is_empty())).await?;
    world.await_until("three ready pods", async || Ok(world.ready_pods("main").await?.len() == 3)).await?;
    world.await_ready("main", 3).await?;
    assert_eq!(world.member_ids("main").await?, before);
    assert_eq!(world.session("main", 0).await?.get("before the flip").await?.as_deref(), Some("kept"));
    Ok(())
}
