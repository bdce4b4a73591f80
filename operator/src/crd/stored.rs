//! Reads a `QuorateCluster` as it is stored. A schema of another release may have let through what this one cannot read: that is the
//! trouble of the one object, which is shown on it and keeps it neither from being deleted nor others from being served.

use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::{QuorateCluster, QuorateClusterSpec};

/// An object, as far as it can be read.
pub struct Stored {
    pub object: QuorateCluster,
    /// What of its spec cannot be; then the rest of it must not be acted on.
    pub trouble: Option<String>,
    /// Whether how members speak, and where their logs are, could be read. Without that nothing can be done for them.
    pub is_certain: bool,
}

impl Stored {
    /// Reads it. A status that cannot be read is written anew, like one that is absent.
    pub fn read(object: DynamicObject) -> Self {
        let DynamicObject { metadata, data, .. } = object;
        let (spec, trouble, is_certain) = spec(&data["spec"]);
        let status = serde_json::from_value(data["status"].clone()).ok();
        Self { object: QuorateCluster { metadata, spec, status }, trouble, is_certain }
    }
}

fn spec(stored: &Value) -> (QuorateClusterSpec, Option<String>, bool) {
    let error = match serde_json::from_value(stored.clone()) {
        Ok(spec) => return (spec, None, true),
        Err(error) => error,
    };
    // Field after field into a spec that can be read: it names the wrong ones, and says what becomes of the volumes.
    let mut sound = json!({"version": "0.0.0", "storage": {"size": "1Gi"}});
    let mut wrong = Vec::new();
    let mut is_certain = stored["storage"].is_object();
    for (path, value) in fields(stored) {
        let mut next = sound.clone();
        *path.iter().fold(&mut next, |place, key| &mut place[key]) = value;
        match serde_json::from_value::<QuorateClusterSpec>(next.clone()) {
            Ok(_) => sound = next,
            Err(error) => {
                is_certain &= path != ["tls"] && path != ["storage", "walStorage"];
                wrong.push(format!("spec.{}: {error}", path.join(".")));
            }
        }
    }
    if wrong.is_empty() {
        wrong.push(format!("spec: {error}"));
    }
    let spec = serde_json::from_value(sound).expect("it was read after each change");
    let remedy = "put a value there that this operator knows, or run the release of the operator that does";
    (spec, Some(format!("{}: {remedy}", wrong.join("; "))), is_certain)
}

/// The fields of a spec with their paths; those of `storage` one by one.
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
    fn what_cannot_be_read_is_named_and_the_rest_is_kept() {
        let storage = json!({"size": true, "retention": {"whenDeleted": "Delete"}});
        let stored = read(json!({"version": "0.1.0", "replicas": "many", "storage": storage}));
        let trouble = stored.trouble.unwrap();
        assert!(trouble.contains("spec.replicas: invalid type: string \"many\""), "{trouble}");
        assert!(trouble.contains("spec.storage.size: expected a quantity"), "{trouble}");
        assert_eq!(stored.object.spec.storage.retention.when_deleted, VolumePolicy::Delete);
        assert_eq!((stored.object.spec.version.as_str(), stored.object.status), ("0.1.0", None));
        assert!(stored.is_certain);
        let later = json!({"peer": {"mode": "Later"}});
        let stored = read(json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "tls": later}));
        assert!(!stored.is_certain, "nobody knows how its members speak");
        let stored = read(json!({"version": "0.1.0", "storage": {"size": "1Gi", "walStorage": 1}}));
        assert!(!stored.is_certain, "nobody knows where their logs are");
        let trouble = read(json!({"storage": {"size": "1Gi"}})).trouble.unwrap();
        assert!(trouble.starts_with("spec: missing field `version`"), "{trouble}");
        assert!(read(json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "later": 1})).trouble.is_none());
    }
}
