//! Tests a cluster of nine members from a manifest in the spellings that are common in Kubernetes, and the warning about a misspelled variable.

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;
use serde_json::json;

const NAME: &str = "nine";

pub async fn nine(world: &World) -> Outcome {
    // Untyped, because the Rust types would normalize the spellings.
    let manifest = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": {"name": NAME, "namespace": "default"},
        "spec": {
            "replicas": 9, "version": env!("CARGO_PKG_VERSION"), "image": {"pullSecrets": [{"name": "registry"}]},
            "storage": {"size": 536_870_912, "retention": {"whenDeleted": "Delete"}},
            "limits": {"quotaBytes": 8_589_934_592_i64, "maxRequestBytes": "3Mi"},
            "maintenance": {"windows": [{"schedule": "@daily"}], "defragmentation": {}},
            "pods": {"resources": {"requests": {"cpu": 0.05}}, "metadata": {"labels": {"app.kubernetes.io/name": "etcd"}}},
        },
    });
    world.cluster.apply(&manifest.to_string()).await?;
    world.await_ready(NAME, 9).await?;
    world.await_condition(NAME, "Maintained", "Done").await?;
    world.session(NAME, 8).await?.put("large", &"x".repeat(2 << 20)).await?;
    let pod = json!(world.pods().get("nine-8").await?);
    assert_eq!(pod["metadata"]["labels"]["app.kubernetes.io/name"], "etcd");
    assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"], "50m");
    assert_eq!(pod["spec"]["imagePullSecrets"], json!([{"name": "registry"}]));

    let before = world.pod_uids(NAME).await?;
    world.patch(NAME, json!({"spec": {"image": {"pullSecrets": ["registry"]}}})).await?;
    world.await_ready(NAME, 9).await?;
    let env = json!([{"name": "ETCD_AUTO_COMPACTION_RETENTON", "value": "1h"}]);
    world.patch(NAME, json!({"spec": {"pods": {"env": env}, "update": {"paused": true}}})).await?;
    world.await_said(NAME, "VariablesRecognized", &["did you mean ETCD_AUTO_COMPACTION_RETENTION?"]).await?;
    let events: Api<Event> = Api::default_namespaced(world.client.clone());
    let warnings = ListParams::default().fields("reason=UnknownVariable,type=Warning");
    world.await_until("a warning", async || Ok(!events.list(&warnings).await?.items.is_empty())).await?;
    assert_eq!(world.pod_uids(NAME).await?, before);
    world.delete(NAME).await
}
