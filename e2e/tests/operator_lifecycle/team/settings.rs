//! Tests the settings of pods, of the server and of the network, and their removal.

use kube::api::LogParams;
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

const NAME: &str = "tuned";
const PREREQUISITES: &str = "
apiVersion: v1
kind: ServiceAccount
metadata: {name: tuned, namespace: default}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: tuned, namespace: default}
data: {metrics: extensive}
";

pub(super) async fn applied(world: &World) -> Outcome {
    world.cluster.apply(PREREQUISITES).await?;
    let version = env!("CARGO_PKG_VERSION");
    let sidecar = json!({
        "name": "gateway", "image": format!("quorate:{version}"), "args": ["gateway", "start"], "tty": false,
        "resources": {"limits": {"cpu": 1}},
    });
    let spec = json!({
        "image": {"tag": version},
        "server": {"autoCompaction": {"revisions": 1000}, "memoryBudget": "128Mi", "enableV2": true},
        "service": {"type": "NodePort", "metadata": {"annotations": {"example.org/a": "1", "example.org/b": "2"}}},
        "networkPolicy": {"metrics": [{"namespaceSelector": {"matchLabels": {"role": "monitoring"}}}]},
        "pods": {
            "serviceAccountName": NAME, "securityContext": {"runAsUser": 2000, "fsGroup": 2000}, "sidecars": [sidecar],
            "env": [{"name": "ETCD_METRICS", "valueFrom": {"configMapKeyRef": {"name": NAME, "key": "metrics"}}}],
            "volumes": [{"name": "extra", "configMap": {"name": NAME}}],
            "volumeMounts": [{"name": "extra", "mountPath": "/etc/extra", "readOnly": false}],
        },
    });
    super::create(world, NAME, 1, spec).await?;
    world.session(NAME, 0).await?.put("kept", "1").await?;
    let (pod, uids) = (world.object("default", "pod/tuned-0")?["spec"].take(), world.pod_uids(NAME).await?);
    assert_eq!(
        json!([pod["serviceAccountName"], pod["securityContext"]["runAsUser"], pod["containers"][1]["name"]]),
        json!([NAME, 2000, "gateway"])
    );
    let of_server = LogParams { container: Some("quorate".to_owned()), ..LogParams::default() };
    let log = async || world.pods().logs("tuned-0", &of_server).await;
    for variable in ["ETCD_METRICS", "AUTO_COMPACTION_RETENTION", "MEMORY_BUDGET_BYTES", "ENABLE_V2"] {
        assert!(log().await?.contains(variable), "the server does not use {variable}");
    }
    let policy = world.object("default", "networkpolicy/tuned")?;
    assert_eq!(policy["spec"]["ingress"][2]["from"][1]["namespaceSelector"]["matchLabels"]["role"], "monitoring");
    assert_eq!(world.object("default", "service/tuned")?["spec"]["type"], "NodePort");

    let service = json!({"metadata": {"annotations": {"example.org/a": null}}});
    world.patch(NAME, json!({"spec": {"logLevel": "debug", "service": service, "networkPolicy": null}})).await?;
    world.await_ready(NAME, 1).await?;
    world.await_until("a debug message", async || Ok(log().await?.contains(r#""level":"debug""#))).await?;
    let annotations = world.object("default", "service/tuned")?["metadata"]["annotations"].take();
    assert_eq!(json!([annotations["example.org/a"], annotations["example.org/b"]]), json!([null, "2"]));
    assert_eq!(world.object("default", "networkpolicy/tuned")?, Value::Null);

    world.patch(NAME, json!({"spec": {"logLevel": null, "service": null}})).await?;
    world.await_ready(NAME, 1).await?;
    assert_eq!(world.object("default", "service/tuned")?["spec"]["type"], "ClusterIP");
    assert_eq!(world.pod_uids(NAME).await?, uids, "none of this restarts a pod");

    world.patch(NAME, json!({"spec": {"pods": {"sidecars": null, "volumes": null, "volumeMounts": null}}})).await?;
    world.await_ready(NAME, 1).await?;
    assert_eq!(world.object("default", "pod/tuned-0")?["spec"]["containers"][1], Value::Null);
    assert_eq!(world.session(NAME, 0).await?.get("kept").await?.as_deref(), Some("1"));
    world.delete(NAME).await
}
