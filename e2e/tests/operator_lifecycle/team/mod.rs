//! Tests what a platform team needs to offer clusters to other teams: its own PKI, users for applications, the settings of pods and
//! Services, other volumes, and one manifest for the first day and for a disaster.

mod issuers;
pub mod plugin;
mod restore;
mod settings;
mod storage;
pub mod users;

use futures::FutureExt;
use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use quorate_e2e::scenario::Lane;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

pub fn scenarios(world: &World) -> Vec<Lane<'_>> {
    vec![
        vec![("team_certificates_change_their_ca_and_source_without_downtime", issuers::change(world).boxed_local())],
        vec![
            ("team_applications_get_only_their_own_keys", users::confined(world).boxed_local()),
            ("team_settings_reach_pods_and_services_and_are_removed_again", settings::applied(world).boxed_local()),
            ("team_volumes_change_their_class_and_shrink_under_load", storage::replaced(world).boxed_local()),
            ("team_one_manifest_starts_empty_and_restores_after_a_disaster", storage::day_one(world).boxed_local()),
            ("team_restore_in_place_is_exact_and_can_be_undone", restore::in_place(world).boxed_local()),
            ("team_plugin_reaches_and_operates_a_cluster", plugin::operates(world).boxed_local()),
        ],
    ]
}

/// Creates a cluster whose volumes are deleted with it.
pub async fn create(world: &World, name: &str, replicas: u32, mut spec: Value) -> Result<(), Error> {
    spec["storage"]["retention"] = json!({"whenDeleted": "Delete"});
    world.create(name, replicas, json!({"spec": spec})).await?;
    world.await_ready(name, replicas).await
}

/// Makes the kubelets update the mounted Secrets now instead of within two minutes.
pub async fn remount(world: &World, name: &str) -> Result<(), Error> {
    // It changes every ten seconds.
    let patch = Patch::Merge(
        json!({"metadata": {"annotations": {"example.org/remount": (Timestamp::now().as_second() / 10).to_string()}}}),
    );
    for pod in world.ready_pods(name).await? {
        // The pod may be gone.
        let _ = world.pods().patch(&pod.name_any(), &PatchParams::default(), &patch).await;
    }
    Ok(())
}
