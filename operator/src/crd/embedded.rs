//! Kubernetes types in a spec. Their schemas are omitted, because `kubectl apply` accepts no CRD above 256 KiB. `desired` validates them.

use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::cel::rules;

/// An object of a Kubernetes type.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(transparent)]
pub struct Embedded(pub Map<String, Value>);

impl JsonSchema for Embedded {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Embedded".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}

/// Additional labels and annotations of an object.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(default)]
pub struct Metadata {
    /// Additional labels.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/') && !(key in ['app.kubernetes.io/managed-by', 'app.kubernetes.io/instance']))", "labels must not start with quorate.io/ or be app.kubernetes.io/managed-by, which the operator sets, or be app.kubernetes.io/instance, by which GitOps tools prune objects")])))]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = json!({"type": "string", "maxLength": 4096})))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.all(key, !key.startsWith('quorate.io/'))", "annotations must not start with quorate.io/, which the operator sets")])))]
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the labels and annotations to an object's metadata.
    pub(crate) fn add_to(&self, metadata: &mut Value) {
        self.labels.iter().for_each(|(key, value)| metadata["labels"][key] = json!(value));
        self.annotations.iter().for_each(|(key, value)| metadata["annotations"][key] = json!(value));
    }
}
