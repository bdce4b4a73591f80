//! Renders the PodDisruptionBudget, which keeps evictions from breaking the quorum.

use serde_json::{Value, json};

use crate::crd::LABEL_CLUSTER;
use crate::desired::Desired;
use crate::plan::CLOSED_BUDGET;

use super::{LABEL_SERVING, metadata};

/// Evictions leave `available` ready pods among those in service. A running pod that is not ready can be evicted only while that many are ready,
/// because it may be about to restore the quorum. A closed budget also covers pods that are out of service, whose members may still vote.
pub fn budget(desired: &Desired, available: u32) -> Value {
    let mut labels = json!({LABEL_CLUSTER: desired.name});
    if available != CLOSED_BUDGET {
        labels[LABEL_SERVING] = json!("true");
    }
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": metadata(desired, &desired.name),
        "spec": {
            "minAvailable": available,
            "selector": {"matchLabels": labels},
            "unhealthyPodEvictionPolicy": "IfHealthyBudget",
        },
    })
}
