//! Renders the NetworkPolicy, which admits only the connections to members that the cluster and its clients need.

use serde_json::{Value, json};

use crate::crd::LABEL_CLUSTER;
use crate::desired::Desired;

use super::job::LABEL_JOB_OF;
use super::{METRICS_PORT, metadata, with_hash};

fn namespace(name: &str) -> Value {
    json!({"matchLabels": {"kubernetes.io/metadata.name": name}})
}

pub(super) fn policy(desired: &Desired) -> Option<Value> {
    let spec = desired.network_policy.as_ref()?;
    let [members, jobs] =
        [LABEL_CLUSTER, LABEL_JOB_OF].map(|label| json!({"podSelector": {"matchLabels": {label: desired.name}}}));
    let operator = json!({
        "namespaceSelector": namespace(&desired.platform.operator_namespace),
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "quorate-operator"}},
    });
    let clients: Vec<Value> = match &spec.clients {
        Some(clients) => clients.iter().map(|peer| json!(peer)).collect(),
        None => {
            let allowed = desired.auth.iter().flat_map(|auth| &auth.allowed_namespaces).map(|allowed| &allowed.name);
            std::iter::once(&desired.namespace)
                .chain(allowed)
                .map(|name| json!({"namespaceSelector": namespace(name)}))
                .collect()
        }
    };
    let scrapers = spec.metrics.iter().map(|peer| json!(peer));
    // No list of sources is empty, which would admit all.
    let rules = [
        (2379, [vec![members.clone(), jobs], clients].concat()),
        (2380, vec![members]),
        (METRICS_PORT, std::iter::once(operator.clone()).chain(scrapers).collect()),
        (2382, vec![operator]),
    ];
    let ingress = rules.map(|(port, from)| json!({"ports": [{"protocol": "TCP", "port": port}], "from": from}));
    Some(with_hash(json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": metadata(desired, &desired.name),
        "spec": {"podSelector": {"matchLabels": {LABEL_CLUSTER: desired.name}}, "policyTypes": ["Ingress"], "ingress": ingress},
    })))
}
