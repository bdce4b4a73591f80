//! Renders the ConfigMap whose existence makes members wait for their users. The kubelet reads it at each start of a container, so the
//! pod template stays the same, and a restart needs no operator once the ConfigMap is deleted.

use serde_json::{Value, json};

use super::{Child, metadata};
use crate::desired::Desired;

const VARIABLE: &str = "QUORATE_AWAIT_USERS";

pub(super) fn config_map(desired: &Desired) -> Value {
    let metadata = metadata(desired, &Child::AwaitUsers.name(desired));
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {VARIABLE: "true"}})
}

pub(super) fn variable(desired: &Desired) -> Option<Value> {
    let source = json!({"name": Child::AwaitUsers.name(desired), "key": VARIABLE, "optional": true});
    desired.gates_clients().then(|| json!({"name": VARIABLE, "valueFrom": {"configMapKeyRef": source}}))
}
