//! Finds members whose volume is bound to a deleted node. Only unschedulable pods are checked, and only if the spec
//! enables their replacement. Also finds cordoned nodes, before the pods on them are recreated, and the members' zones.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim};
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::desired::Desired;
use crate::observed::{ObservedPod, ObservedRecord};

/// The label by which local volumes refer to their node.
const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The deleted node of each such member, by ordinal.
pub async fn deleted(
    client: &Client,
    desired: &Desired,
    pods: &BTreeMap<u32, ObservedPod>,
    claims: &[PersistentVolumeClaim],
) -> Result<BTreeMap<u32, String>, kube::Error> {
    let mut deleted = BTreeMap::new();
    if desired.lost_node.is_none() {
        return Ok(deleted);
    }
    for (ordinal, _) in pods.iter().filter(|(_, pod)| pod.unschedulable && pod.node.is_none()) {
        let names = desired.claims(*ordinal);
        for claim in claims.iter().filter(|claim| names.contains(&claim.name_any())) {
            let Some(volume) = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) else { continue };
            if let Some(node) = deleted_node(client, volume).await? {
                deleted.insert(*ordinal, node);
            }
        }
    }
    Ok(deleted)
}

/// The cordoned node of each member with an outdated pod, by ordinal.
pub async fn cordoned(
    client: &Client,
    desired: &Desired,
    record: &ObservedRecord,
    pods: &BTreeMap<u32, ObservedPod>,
) -> Result<BTreeMap<u32, String>, kube::Error> {
    let Some(record) = record.record() else { return Ok(BTreeMap::new()) };
    let wanted = record.template_revision(&desired.template);
    let outdated = pods.iter().filter(|(_, pod)| Some(pod.edition) != wanted);
    let mut nodes: BTreeMap<u32, String> =
        outdated.filter_map(|(ordinal, pod)| Some((*ordinal, pod.node.clone()?))).collect();
    if nodes.is_empty() {
        return Ok(nodes);
    }
    let all: Api<Node> = Api::all(client.clone());
    let found = allowed(all.list_metadata(&ListParams::default().fields("spec.unschedulable=true")).await)?;
    let found: Vec<String> = found.iter().flat_map(|found| &found.items).map(ResourceExt::name_any).collect();
    nodes.retain(|_, node| found.contains(node));
    Ok(nodes)
}

/// The zone of each member's node, by ordinal, if the spec needs it.
pub(super) async fn zones(
    client: &Client,
    desired: &Desired,
    pods: &BTreeMap<u32, ObservedPod>,
) -> Result<BTreeMap<u32, String>, kube::Error> {
    let (nodes, mut zones) = (Api::<Node>::all(client.clone()), BTreeMap::new());
    for (ordinal, pod) in pods.iter().filter(|_| !desired.leader_preferences.is_empty()) {
        let Some(node) = &pod.node else { continue };
        // The operator may list nodes, but not get them.
        let by_name = ListParams::default().fields(&format!("metadata.name={node}")).match_any();
        let found = allowed(nodes.list_metadata(&by_name).await)?;
        zones.extend(found.iter().flatten().filter_map(|node| Some((*ordinal, node.labels().get(ZONE)?.clone()))));
    }
    Ok(zones)
}

/// The node that a volume is bound to, if no node with that label or that name exists. (A node that has only lost its label still has the
/// disk.)
async fn deleted_node(client: &Client, volume: &str) -> Result<Option<String>, kube::Error> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let hosts = allowed(volumes.get_opt(volume).await)?.flatten().map(|volume| hosts(&volume)).unwrap_or_default();
    if hosts.is_empty() {
        return Ok(None);
    }
    let nodes: Api<Node> = Api::all(client.clone());
    let by_label = ListParams::default().labels(&format!("{HOSTNAME} in ({})", hosts.join(",")));
    let by_name = hosts.iter().map(|host| ListParams::default().fields(&format!("metadata.name={host}")));
    let selections: Vec<ListParams> = std::iter::once(by_label).chain(by_name).collect();
    for selected in selections {
        let found = allowed(nodes.list_metadata(&selected).await)?;
        if found.is_none_or(|found| !found.items.is_empty()) {
            return Ok(None);
        }
    }
    Ok(Some(hosts.join(", ")))
}

/// `None` if the operator lacks permission for this read, for example when it is limited to some namespaces.
pub(super) fn allowed<T>(response: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
        Err(error) => Err(error),
    }
}

/// The only hosts that can use a volume; empty if others can use it, too.
fn hosts(volume: &PersistentVolume) -> Vec<String> {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let terms = required.map(|required| required.node_selector_terms.as_slice()).unwrap_or_default();
    let of_term = |term: &NodeSelectorTerm| {
        let mut rules = term.match_expressions.iter().flatten();
        rules.find(|rule| rule.key == HOSTNAME && rule.operator == "In").and_then(|rule| rule.values.clone())
    };
    terms.iter().map(of_term).collect::<Option<Vec<_>>>().unwrap_or_default().concat()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn volume_is_bound_to_the_hosts_that_it_names_in_every_case() {
        let rule = |key: &str, value: &str| json!({"key": key, "operator": "In", "values": [value]});
        let host = |name: &str| json!({"matchExpressions": [rule("disk", "fast"), rule(HOSTNAME, name)]});
        let zone = json!({"matchExpressions": [rule("topology.kubernetes.io/zone", "a")]});
        let of = |terms: Value| {
            let affinity = json!({"required": {"nodeSelectorTerms": terms}});
            hosts(&serde_json::from_value(json!({"spec": {"nodeAffinity": affinity}})).unwrap())
        };
        assert_eq!(of(json!([host("node1")])), ["node1"]);
        assert_eq!(of(json!([host("node1"), host("node2")])), ["node1", "node2"]);
        assert!(of(json!([host("node1"), zone])).is_empty(), "any node of the zone has it, too");
        assert!(hosts(&PersistentVolume::default()).is_empty(), "a volume of the network");
    }
}
