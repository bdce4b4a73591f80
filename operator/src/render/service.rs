//! Renders the Services: a headless one that gives every pod a DNS name as soon as it starts, and one for clients.

use serde_json::{Value, json};

use crate::crd::LABEL_CLUSTER;
use crate::crd::network::ServiceSpec;
use crate::desired::Desired;

use super::{LABEL_SERVING, metadata, with_hash};

/// The headless Service. It includes unready pods, because members must find each other to become ready.
pub fn peers(desired: &Desired) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(desired, &desired.peers_service()),
        "spec": {
            "type": "ClusterIP",
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": {LABEL_CLUSTER: desired.name},
            "ports": [
                {"name": "client", "port": 2379, "protocol": "TCP", "targetPort": "client"},
                {"name": "peer", "port": 2380, "protocol": "TCP", "targetPort": "peer"},
                {"name": "admin", "port": 2382, "protocol": "TCP", "targetPort": "admin"},
            ],
        },
    })
}

/// The client Service, which routes only to ready members.
pub fn client(desired: &Desired) -> Value {
    let ServiceSpec { type_, metadata: own, load_balancer_source_ranges: ranges } = &desired.service;
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata(desired, &desired.name),
        "spec": {
            "type": type_,
            "selector": {LABEL_CLUSTER: desired.name, LABEL_SERVING: "true"},
            "ports": [{"name": "client", "port": 2379, "protocol": "TCP", "targetPort": "client"}],
        },
    });
    own.add_to(&mut service["metadata"]);
    if !ranges.is_empty() {
        service["spec"]["loadBalancerSourceRanges"] = json!(ranges);
    }
    if desired.service == ServiceSpec::default() { service } else { with_hash(service) }
}
