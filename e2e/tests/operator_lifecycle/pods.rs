//! Settings of the spec for pods reach the running pods. Also: members that do not ask clients for a certificate accept every client.

use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use quorate_e2e::scenario::Outcome;
use quorate_fixtures::world::World;
use serde_json::{Value, json};

/// Tests a cluster with every field of `spec.pods`. They make it run on one certain node.
pub async fn passed_on(world: &World) -> Outcome {
    let nodes: Api<Node> = Api::all(world.client.clone());
    let node = world.node_names().await?.pop().ok_or("there are no nodes")?;
    let label = json!({"metadata": {"labels": {"disk": "fast"}}});
    nodes.patch(&node, &PatchParams::default(), &Patch::Merge(label)).await?;
    let priorities: Api<PriorityClass> = Api::all(world.client.clone());
    let priority = json!({"metadata": {"name": "members"}, "value": 1000});
    priorities.create(&PostParams::default(), &serde_json::from_value(priority)?).await?;
    let runtimes: Api<RuntimeClass> = Api::all(world.client.clone());
    let runtime = json!({"metadata": {"name": "plain"}, "handler": "runc"});
    runtimes.create(&PostParams::default(), &serde_json::from_value(runtime)?).await?;
    let open = json!({"client": {"requireClientCertificates": false}});
    let storage = json!({"retention": {"whenDeleted": "Delete"}});
    let spec = json!({"pods": pods(), "raft": {"preVote": false}, "storage": storage, "tls": open});
    world.create("passed", 1, json!({"spec": spec})).await?;
    world.await_ready("passed", 1).await?;
    check(&world.pods().get("passed-0").await?, &node);
    clients_without_certificates(world).await?;
    world.delete("passed").await?;
    runtimes.delete("plain", &DeleteParams::default()).await?;
    priorities.delete("members", &DeleteParams::default()).await?;
    Ok(())
}

fn pods() -> Value {
    let node_term = json!({"matchExpressions": [{"key": "kubernetes.io/os", "operator": "In", "values": ["linux"]}]});
    json!({
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"cpu": 2, "memory": "1.5e9"}},
        "env": [{"name": "ETCD_AUTO_COMPACTION_RETENTION", "value": "1h"}],
        "nodeSelector": {"disk": "fast"},
        "tolerations": [{"key": "dedicated", "operator": "Equal", "value": "quorate", "effect": "NoSchedule"}],
        "affinity": {"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [node_term]},
        }},
        "topologySpreadConstraints": [{
            "maxSkew": 2, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway",
        }],
        "metadata": {"labels": {"team": "storage"}, "annotations": {"example.com/note": "kept"}},
        "priorityClassName": "members",
        "runtimeClassName": "plain",
        "terminationGracePeriodSeconds": 30,
    })
}

fn check(pod: &Pod, node: &str) {
    let labels = pod.metadata.labels.clone().unwrap_or_default();
    assert_eq!(labels.get("team").map(String::as_str), Some("storage"));
    assert_eq!(labels.get("quorate.io/cluster").map(String::as_str), Some("passed"), "ours besides");
    let annotations = pod.metadata.annotations.clone().unwrap_or_default();
    assert_eq!(annotations.get("example.com/note").map(String::as_str), Some("kept"));
    let spec: &PodSpec = pod.spec.as_ref().expect("a pod has a spec");
    assert_eq!(spec.node_name.as_deref(), Some(node));
    assert_eq!(spec.priority, Some(1_000));
    let got = serde_json::to_value(spec).expect("a pod is a document");
    let wanted = pods();
    for field in ["nodeSelector", "affinity", "topologySpreadConstraints", "priorityClassName", "runtimeClassName"] {
        assert_eq!(got[field], wanted[field], "{field}");
    }
    assert_eq!(got["terminationGracePeriodSeconds"], wanted["terminationGracePeriodSeconds"]);
    let tolerations = got["tolerations"].as_array().expect("Kubernetes adds its own");
    assert!(tolerations.contains(&wanted["tolerations"][0]), "{tolerations:?}");
    let container = &got["containers"][0];
    assert!(container["env"].as_array().is_some_and(|all| all.contains(&wanted["env"][0])), "{container}");
    assert_eq!(container["resources"]["requests"], wanted["resources"]["requests"]);
    assert_eq!(
        container["resources"]["limits"],
        json!({"cpu": "2", "memory": "1500e6"}),
        "as the API server writes it"
    );
    assert!(container["args"].as_array().is_some_and(|all| all.contains(&json!("--pre-vote=false"))), "{container}");
}

/// The server has a certificate, but accepts clients without one.
async fn clients_without_certificates(world: &World) -> Outcome {
    let mut nobody = world.anonymous_session("passed", 0).await?;
    nobody.put("from", "anybody").await?;
    assert_eq!(nobody.get("from").await?.as_deref(), Some("anybody"));
    // A client with a certificate is also served.
    assert_eq!(world.session("passed", 0).await?.get("from").await?.as_deref(), Some("anybody"));
    Ok(())
}
