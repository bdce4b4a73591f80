//! Parses a stored `QuorateCluster` leniently. The schema of another release may have admitted values that this one
//! cannot parse. The error is reported on that object, and blocks neither its deletion nor other clusters.

use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::{QuorateCluster, QuorateClusterSpec};

/// An object, as far as it can be parsed.
pub struct Stored {
    pub object: QuorateCluster,
    /// Why part of the spec cannot be parsed. If set, the rest of the spec must not be applied.
    pub trouble: Option<String>,
    /// Whether the TLS and WAL settings could be parsed. Without them the members cannot be managed at all.
    pub is_certain: bool,
}

impl Stored {
    /// Parses the object. An unparsable status is treated as absent, and rewritten.
    pub fn read(object: DynamicObject) -> Self {
        let DynamicObject { metadata, data, .. } = object;
        let (spec, problem, is_certain) = spec(&data["spec"]);
        let status = serde_json::from_value(data["status"].clone()).ok();
        Self { object: QuorateCluster { metadata, spec, status }, trouble: problem, is_certain }
    }
}

fn spec(stored: &Value) -> (QuorateClusterSpec, Option<String>, bool) {
    let error = match serde_json::from_value(stored.clone()) {
        Ok(spec) => return (spec, None, true),
        Err(error) => error,
    };
    // Add one field at a time to a valid spec. This identifies the invalid fields, and preserves the volume retention
    // policy.
    let mut valid = json!({"version": "0.0.0", "storage": {"size": "1Gi"}});
    let mut problems = Vec::new();
    let mut is_certain = stored["storage"].is_object();
    for (path, value) in fields(stored) {
        let mut next = valid.clone();
        *path.iter().fold(&mut next, |parent, key| &mut parent[key]) = value;
        match serde_json::from_value::<QuorateClusterSpec>(next.clone()) {
            Ok(_) => valid = next,
            Err(error) => {
                is_certain &= path != ["tls"] && path != ["storage", "walStorage"];
                problems.push(format!("spec.{}: {error}", path.join(".")));
            }
        }
    }
    if problems.is_empty() {
        problems.push(format!("spec: {error}"));
    }
    let spec = serde_json::from_value(valid).expect("the spec parsed after each accepted field");
    let remedy = "set a value that this operator supports, or run an operator release that supports it";
    (spec, Some(format!("{}: {remedy}", problems.join("; "))), is_certain)
}

/// The top-level fields of a spec with their paths. `storage` is split into its fields.
fn fields(stored: &Value) -> Vec<(Vec<String>, Value)> {
    let within = |value: &Value, above: &[String]| -> Vec<(Vec<String>, Value)> {
        let fields = value.as_object().into_iter().flatten();
        fields.map(|(key, value)| ([above, std::slice::from_ref(key)].concat(), value.clone())).collect()
    };
    let top = within(stored, &[]).into_iter();
    top.flat_map(|(path, value)| if path == ["storage"] { within(&value, &path) } else { vec![(path, value)] })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::VolumePolicy;

    fn read(spec: Value) -> Stored {
        let object = json!({
            "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster", "metadata": {"name": "main"},
            "spec": spec, "status": {"voters": "three"},
        });
        Stored::read(serde_json::from_value(object).unwrap())
    }

    #[test]
    fn unparsable_fields_are_named_and_the_rest_is_kept() {
        let storage = json!({"size": true, "retention": {"whenDeleted": "Delete"}});
        let stored = read(json!({"version": "0.1.0", "replicas": "many", "storage": storage}));
        let problem = stored.trouble.unwrap();
        assert!(problem.contains("spec.replicas: invalid type: string \"many\""), "{problem}");
        assert!(problem.contains("spec.storage.size: expected a quantity"), "{problem}");
        assert_eq!(stored.object.spec.storage.retention.when_deleted, VolumePolicy::Delete);
        assert_eq!((stored.object.spec.version.as_str(), stored.object.status), ("0.1.0", None));
        assert!(stored.is_certain);
        let later = json!({"peer": {"mode": "Later"}});
        let stored = read(json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "tls": later}));
        assert!(!stored.is_certain, "the TLS modes are unknown");
        let stored = read(json!({"version": "0.1.0", "storage": {"size": "1Gi", "walStorage": 1}}));
        assert!(!stored.is_certain, "the WAL location is unknown");
        let problem = read(json!({"storage": {"size": "1Gi"}})).trouble.unwrap();
        assert!(problem.starts_with("spec: missing field `version`"), "{problem}");
        assert!(read(json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "later": 1})).trouble.is_none());
    }
}
