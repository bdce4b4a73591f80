//! Kubernetes objects with the fields and sizes that a production cluster has. Identifiers, digests and checksums are
//! random, so the objects compress about as well as real ones.

use serde_json::{Value, json};

use crate::workload::Source;

/// Container images that each node reports.
const IMAGES: usize = 12;
/// Environment variables of each container.
const VARIABLES: usize = 8;

fn hex(source: &mut Source, digits: usize) -> String {
    (0..digits).map(|_| char::from(b"0123456789abcdef"[source.below(16) as usize])).collect()
}

/// The name of the node with this number.
pub(crate) fn node_name(number: u64) -> String {
    format!("node-{number:06}")
}

/// The name of the Pod with this number.
pub(crate) fn pod_name(number: u64) -> String {
    format!("checkout-{number:09}")
}

/// A Node as its kubelet registers it.
pub(crate) fn node(number: u64, source: &mut Source) -> Value {
    let name = node_name(number);
    let resources = json!({"cpu": "32", "memory": "256Gi", "ephemeral-storage": "500Gi", "pods": "110"});
    let images: Vec<Value> = (0..IMAGES)
        .map(|image| {
            let repository = format!("registry.example.org/platform/service-{image}");
            let names = [format!("{repository}@sha256:{}", hex(source, 64)), format!("{repository}:v1.{image}.0")];
            json!({"names": names, "sizeBytes": source.below(1 << 29)})
        })
        .collect();
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/arch": "amd64",
                "kubernetes.io/hostname": name,
                "kubernetes.io/os": "linux",
                "node.kubernetes.io/instance-type": "standard-32",
                "topology.kubernetes.io/region": "region-1",
                "topology.kubernetes.io/zone": format!("region-1-{}", number % 3),
            },
            "annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"},
        },
        "spec": {"providerID": format!("example://region-1/{}", hex(source, 20))},
        "status": {"allocatable": resources, "capacity": resources, "images": images},
    })
}

fn container(name: &str, source: &mut Source) -> Value {
    let variables: Vec<Value> =
        (0..VARIABLES).map(|number| json!({"name": format!("SETTING_{number}"), "value": hex(source, 24)})).collect();
    json!({
        "name": name,
        "image": format!("registry.example.org/shop/{name}@sha256:{}", hex(source, 64)),
        "args": ["--listen=:8080", "--log-format=json"],
        "env": variables,
        "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "512Mi"}},
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": 8080}, "periodSeconds": 5},
        "securityContext": {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "runAsNonRoot": true},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/config", "readOnly": true}],
    })
}

/// A scheduled Pod with two containers.
pub(crate) fn pod(number: u64, node: u64, source: &mut Source) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": pod_name(number),
            "labels": {
                "app.kubernetes.io/name": "checkout",
                "app.kubernetes.io/part-of": "shop",
                "pod-template-hash": hex(source, 10),
            },
            "annotations": {"checksum/config": hex(source, 64), "checksum/secret": hex(source, 64)},
        },
        "spec": {
            "nodeName": node_name(node),
            "containers": [container("server", source), container("proxy", source)],
            "volumes": [{"name": "config", "configMap": {"name": format!("checkout-{}", hex(source, 10))}}],
        },
    })
}

/// A running Pod as JSON, with the fields that the API server and the kubelet add. All have the same length.
pub(crate) fn stored_pod(source: &mut Source) -> Vec<u8> {
    let mut pod = pod(source.below(1_000_000_000), source.below(5_000), source);
    let time = format!("2026-03-{}T{}:{}:00Z", 10 + source.below(18), 10 + source.below(14), 10 + source.below(50));
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|kind| json!({"type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": time}));
    let containers = [0, 1].map(|number| {
        let spec = &pod["spec"]["containers"][number];
        json!({
            "name": spec["name"],
            "containerID": format!("containerd://{}", hex(source, 64)),
            "image": spec["image"],
            "imageID": spec["image"],
            "ready": true,
            "restartCount": 0,
            "started": true,
            "state": {"running": {"startedAt": time}},
        })
    });
    pod["metadata"]["uid"] = hex(source, 32).into();
    pod["metadata"]["creationTimestamp"] = time.as_str().into();
    pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "checkout", "uid": hex(source, 32), "controller": true}]);
    pod["status"] = json!({
        "phase": "Running",
        "qosClass": "Burstable",
        "startTime": time,
        "conditions": conditions,
        "containerStatuses": containers,
    });
    pod.to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_pods_differ_but_have_the_same_length_of_about_4_kb() {
        let mut source = Source::new(1);
        let first = stored_pod(&mut source);
        assert!((3_500..5_000).contains(&first.len()), "{}", first.len());
        for _ in 0..100 {
            let other = stored_pod(&mut source);
            assert!(other != first && other.len() == first.len());
        }
    }
}
