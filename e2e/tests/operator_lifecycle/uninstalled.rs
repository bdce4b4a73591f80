//! Tests a period without any operator. It is uninstalled with the files that installed it. While it is absent, all
//! pods die, a record is lost, and a user tries to delete a protected cluster. Then it is installed again.

use std::path::Path;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, PersistentVolumeClaim};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::Error;
use quorate_fixtures::world::World;
use serde_json::json;

/// GitOps tools recognise their objects by this label.
const TRACKING: &str = "app.kubernetes.io/instance";

pub async fn while_it_is(world: &World) -> Outcome {
    world.patch("main", json!({"spec": {"deletionProtection": true}})).await?;
    world.await_condition("main", "DeletionProtected", "Protected").await?;
    world.await_ready("main", 3).await?;
    let (object, members) = (world.clusters().get("main").await?, world.member_ids("main").await?);
    uninstall(world)?;
    let error = delete_dry(world).await.err().ok_or("a protected cluster can be deleted")?.to_string();
    assert!(error.contains("kubectl patch qc NAME --type=merge"), "{error}");
    let before: Vec<Option<String>> = world.pod_uids("main").await?;
    let selector = ListParams::default().labels("quorate.io/cluster=main");
    world.pods().delete_collection(&DeleteParams::default(), &selector).await?;
    world
        .await_until("three other ready pods", async || {
            let pods = world.ready_pods("main").await?;
            Ok(pods.len() == 3 && pods.iter().all(|pod| !before.contains(&pod.uid())))
        })
        .await?;
    let mut session = world.session("main", 0).await?;
    session.put("alone", "served").await?;
    assert_eq!(session.get("alone").await?.as_deref(), Some("served"));
    // A GitOps tool deletes the record. A PVC gets the label that an earlier operator gave it. By this label such a
    // tool would delete the PVC, too.
    let records: Api<ConfigMap> = Api::default_namespaced(world.client.clone());
    records.delete("main-latch", &DeleteParams::default()).await?;
    let claims: Api<PersistentVolumeClaim> = Api::default_namespaced(world.client.clone());
    let label = Patch::Merge(json!({"metadata": {"labels": {TRACKING: "main"}}}));
    claims.patch("data-main-1", &PatchParams::default(), &label).await?;

    let pods = world.pod_uids("main").await?;
    let namespaces: Api<Namespace> = Api::all(world.client.clone());
    world
        .await_until("the end of the operator's namespace", async || {
            Ok(namespaces.get_opt("quorate-system").await?.is_none())
        })
        .await?;
    world.install().await?;
    world.run_operators(1).await?;
    world.await_until("the record recreated", async || Ok(records.get_opt("main-latch").await?.is_some())).await?;
    world
        .await_until("a claim without the label", async || {
            Ok(!claims.get("data-main-1").await?.labels().contains_key(TRACKING))
        })
        .await?;
    world.await_ready("main", 3).await?;
    let after = world.clusters().get("main").await?;
    assert_eq!((after.uid(), &after.metadata.deletion_timestamp), (object.uid(), &None));
    assert_eq!(after.spec, object.spec);
    assert_eq!(world.pod_uids("main").await?, pods, "coming back restarts nobody");
    assert_eq!(world.member_ids("main").await?, members);
    for record in records.list(&selector).await? {
        assert!(!record.labels().contains_key(TRACKING), "{:?}", record.labels());
    }
    world.patch("main", json!({"spec": {"deletionProtection": false}})).await?;
    delete_dry(world).await?;
    world.await_ready("main", 3).await
}

/// Asks the API server whether it would delete the cluster.
async fn delete_dry(world: &World) -> Outcome {
    world.clusters().delete("main", &DeleteParams { dry_run: true, ..DeleteParams::default() }).await?;
    Ok(())
}

/// Deleting the CRD would delete every cluster. This part of the command is denied each time.
fn uninstall(world: &World) -> Outcome {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let [definitions, operator] = ["crds", "config/operator.yaml"].map(|path| sources.join(path).display().to_string());
    for _ in 0..2 {
        let delete = ["delete", "--ignore-not-found", "-f", &definitions, "-f", &operator];
        let error = world.cluster.kubectl(delete).err().ok_or("the definition was deleted")?.to_string();
        if !error.contains("every QuorateCluster would be deleted with this CRD") {
            return Err(Error::from(error));
        }
    }
    Ok(())
}
