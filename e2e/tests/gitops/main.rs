//! Tests a `QuorateCluster` that Flux syncs from a git repository, with the manifests of the manual. Commits bootstrap
//! the cluster, upgrade it under load and roll it back; manual changes are reverted; and a cluster that is removed from
//! the repository comes back with its data.

mod flux;
mod image;
mod platform;
mod repository;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use flux::Flux;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use quorate_e2e::scenario::{Outcome, Runner};
use quorate_fixtures::Error;
use quorate_fixtures::load::{Load, Record};
use quorate_fixtures::world::World;
use repository::Repository;

/// The version of this source, and a later one, which is the same server under another tag.
const THIS: &str = env!("CARGO_PKG_VERSION");
const LATER: &str = concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"), ".99");
/// The file in the repository.
const FILE: &str = "clusters/main.yaml";
/// The prefix of the keys of each load.
const PREFIXES: [&str; 2] = ["followed/0/", "followed/1/"];
/// Limit of the time in which a client gets no write acknowledged.
const PAUSE_MAX: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime needs only threads").block_on(scenarios())
}

/// State shared by all scenarios.
struct Story {
    world: World,
    repository: Repository,
    flux: Flux,
}

async fn scenarios() -> ExitCode {
    let mut runner = Runner::from_arguments();
    let (mut slot, mut records) = (None, Vec::new());
    runner.always("flux_runs_with_its_own_rights", start(&mut slot).boxed_local()).await;
    let Some(story) = slot else { return runner.finish() };
    runner.always("a_commit_founds_a_cluster_and_is_waited_for", bootstrapped(&story).boxed_local()).await;
    runner
        .run(
            "a_commit_upgrades_a_cluster_under_load_and_a_revert_takes_it_back",
            upgraded(&story, &mut records).boxed_local(),
        )
        .await;
    runner
        .run("a_pruned_cluster_leaves_its_data_and_a_revert_brings_it_back", pruned(&story, &records).boxed_local())
        .await;
    runner.run("the_platform_sample_comes_back_from_the_same_commit", platform::comes_back(&story).boxed_local()).await;
    let Story { world, repository, flux } = story;
    drop((flux, repository));
    runner.always("the_cluster_stops", world.stop().boxed_local()).await;
    runner.finish()
}

async fn start(slot: &mut Option<Story>) -> Outcome {
    let world = World::start_in("gitops").await?;
    image::import_as(&world, THIS, LATER)?;
    let repository = Repository::serve().await?;
    // Flux looks for a branch that does not exist less and less often.
    repository.commit("clusters/README.md", "Clusters of the tests.\n")?;
    let flux = Flux::follow(&world, &repository).await?;
    *slot = Some(Story { world, repository, flux });
    Ok(())
}

/// A cluster in the repository.
fn manifest(version: &str, annotation: &str) -> String {
    format!(
        "apiVersion: quorate.io/v1alpha1\n\
         kind: QuorateCluster\n\
         metadata:\n  name: main\n  annotations: {{{annotation}}}\n\
         spec:\n  replicas: 3\n  version: {version}\n  storage: {{size: 512Mi}}\n  update: {{soakSeconds: 1}}\n"
    )
}

async fn bootstrapped(Story { world, repository, flux }: &Story) -> Outcome {
    let revision = repository.commit(FILE, &manifest(THIS, ""))?;
    flux.await_applied(world, &revision).await?;
    check_runs(world, THIS).await?;
    world.session("main", 0).await?.put("first", "1").await?;
    Ok(())
}

/// Checks that the cluster is ready at this moment, and that all members are made of this version.
async fn check_runs(world: &World, version: &str) -> Outcome {
    assert!(world.is_ready("main", 3).await?, "Flux did not wait for the end: {:?}", world.status("main").await?);
    for pod in world.ready_pods("main").await? {
        let image = pod.spec.iter().flat_map(|spec| &spec.containers).find_map(|container| container.image.clone());
        assert_eq!(image, Some(format!("quorate:{version}")), "{}", pod.name_any());
    }
    Ok(())
}

async fn upgraded(Story { world, repository, flux }: &Story, records: &mut Vec<Record>) -> Outcome {
    let mut loads = Vec::new();
    for prefix in PREFIXES {
        loads.push(Load::below(prefix, world.service_session("main").await?));
    }
    let revision = repository.commit(FILE, &manifest(LATER, ""))?;
    flux.await_applied(world, &revision).await?;
    check_runs(world, LATER).await?;
    changed_by_hand(world).await?;
    let revision = repository.revert()?;
    flux.await_applied(world, &revision).await?;
    check_runs(world, THIS).await?;
    for load in loads {
        let record = load.stop().await;
        println!(
            "       longest pause {:.1?}, {} failures",
            record.longest_pause,
            record.failures_apart_from(&[], Duration::ZERO).len()
        );
        assert!(record.longest_pause <= PAUSE_MAX, "no write for {:.1?}", record.longest_pause);
        record.check_kept(&mut world.session("main", 0).await?).await?;
        records.push(record);
    }
    Ok(())
}

/// A user reverts the version without a commit. Flux undoes that.
async fn changed_by_hand(world: &World) -> Outcome {
    let generation = world.clusters().get("main").await?.metadata.generation;
    let patch = format!(r#"{{"spec": {{"version": "{THIS}"}}}}"#);
    world.cluster.kubectl(["patch", "qc", "main", "--type=merge", "--patch", &patch])?;
    world
        .await_until("the change by hand undone", async || {
            let object = world.clusters().get("main").await?;
            let is_undone = object.spec.version == LATER && object.metadata.generation > generation;
            Ok(is_undone && world.is_ready("main", 3).await?)
        })
        .await?;
    check_runs(world, LATER).await
}

async fn pruned(Story { world, repository, flux }: &Story, records: &[Record]) -> Outcome {
    let (claims, id) = (claims(world).await?, world.status("main").await?.cluster_id.ok_or("no cluster id")?);
    assert_eq!(claims.len(), 3);
    let revision = repository.remove(FILE)?;
    flux.await_applied(world, &revision).await?;
    world
        .await_until("the pruned cluster gone", async || {
            Ok(world.clusters().get_opt("main").await?.is_none() && world.ready_pods("main").await?.is_empty())
        })
        .await?;
    assert_eq!(self::claims(world).await?, claims, "the disks are kept");
    let maps: Api<ConfigMap> = Api::default_namespaced(world.client.clone());
    assert!(maps.get_opt("main-latch").await?.is_some(), "and the record of whose they are");

    // A new cluster of the same name must explicitly adopt them.
    let revision = repository.revert()?;
    let message = flux.await_failed(world, &revision).await?;
    assert!(message.contains("QuorateCluster/default/main status: 'Failed'"), "{message}");
    let stalled = world.condition("main", "Stalled").await?.ok_or("no condition Stalled")?;
    let annotation = format!("quorate.io/adopt: \"{id}\"");
    assert!(stalled.message.contains(&annotation), "{}", stalled.message);
    let revision = repository.commit(FILE, &manifest(THIS, &annotation))?;
    flux.await_applied(world, &revision).await?;
    check_runs(world, THIS).await?;
    assert_eq!(self::claims(world).await?, claims);
    let mut session = world.session("main", 0).await?;
    assert_eq!(session.get("first").await?.as_deref(), Some("1"));
    for record in records {
        record.check_kept(&mut session).await?;
    }
    Ok(())
}

/// The PVCs of the cluster, with their UIDs.
async fn claims(world: &World) -> Result<BTreeMap<String, Option<String>>, Error> {
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let claims = claims.list(&ListParams::default().labels("quorate.io/cluster=main")).await?;
    Ok(claims.iter().map(|claim| (claim.name_any(), claim.uid())).collect())
}
