//! What the history commands know about Kubernetes objects: Secrets, deletions in progress, namespaces, and the risks of restoring one.

pub(super) mod cbor;
mod owners;
mod protobuf;

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

use super::{escape, escape_line, json};
pub(crate) use owners::with_owners;
pub(super) use protobuf::decode;

/// The start of a value that the API server has encrypted. The provider, its version and the key's name follow, separated by colons.
pub(super) const ENCRYPTED: &[u8] = b"k8s:enc:";
/// The envelope of a Secret, whose rest may be corrupt.
const PROTOBUF_SECRET: &[u8] = b"k8s\0\n\x0c\n\x02v1\x12\x06Secret";

/// `kubectl apply` copies the whole object, including a Secret's data, into this annotation.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const SECRET_FIELDS: [&str; 2] = ["data", "stringData"];

/// An object in protobuf, CBOR or JSON.
fn object(value: &[u8]) -> Option<Value> {
    decode(value)
        .or_else(|| cbor::decode(value))
        .or_else(|| json::parse(value))
        .filter(|object| object["apiVersion"].is_string())
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

/// Whether a value is an object with a `deletionTimestamp`. Restoring it would only make Kubernetes delete it again.
pub(crate) fn is_being_deleted(value: &[u8]) -> bool {
    protobuf::has_deletion_timestamp(value)
        .unwrap_or_else(|| object(value).is_some_and(|object| object["metadata"]["deletionTimestamp"].is_string()))
}

fn content_hash(object: &Value) -> Option<u64> {
    const VOLATILE_KINDS: [&str; 5] = ["Event", "Lease", "Node", "PersistentVolume", "PersistentVolumeClaim"];
    let mut fields = object.as_object().filter(|_| VOLATILE_KINDS.iter().all(|kind| object["kind"] != *kind))?.clone();
    fields.retain(|name, _| !["metadata", "status"].contains(&name.as_str()));
    Some(hash(&fields.into()))
}

fn hash(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// What matters about an object when it is written past the API server. The default is any other value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    pub uid: Option<Box<str>>,
    /// The UID of each owner, and that owner's kind and name.
    pub owners: Box<[(String, String)]>,
    /// Its namespace, or its name if it is one; empty for another cluster-scoped object. `None` if it is unknown.
    namespace: Option<Box<str>>,
    /// Whether its owner's controller derives all of it from that owner.
    is_derived: bool,
    /// Whether a controller that recreates it would lose its data.
    pub holds_data: bool,
    /// A hash of all but its metadata and status; `None` for a kind in which Kubernetes routinely changes that.
    content: Option<u64>,
    /// Hashes of its labels and of its annotations.
    pub metadata: [u64; 2],
    /// Whether Kubernetes creates it in every namespace.
    is_automatic: bool,
    pub has_finalizers: bool,
    pub is_service: bool,
    /// Whether it is of a kind that holds pod IPs that may have been reassigned.
    pub has_pod_ips: bool,
    /// The provider and key with which it is encrypted.
    pub encryption_key: Option<Box<str>>,
}

impl Traits {
    /// Whether this is a namespace or an object in it. If the value is unreadable, the key decides: `PREFIX/[GROUP/]RESOURCE/NAMESPACE/NAME`. A
    /// cluster-scoped resource may have the namespace's name, but then follows the prefix or a group, which has a dot.
    pub fn is_in_namespace(&self, key: &[u8], namespace: &str) -> bool {
        if let Some(own) = &self.namespace {
            return **own == *namespace;
        }
        match key.rsplit(|byte| *byte == b'/').filter(|segment| !segment.is_empty()).take(4).collect::<Vec<_>>()[..] {
            [name, b"namespaces", ..] if name == namespace.as_bytes() => true,
            [_, parent, resource, _] => parent == namespace.as_bytes() && !resource.contains(&b'.'),
            _ => false,
        }
    }

    /// Whether Kubernetes has recreated this object from the same owner or with the same content, which is as good as restoring it.
    pub fn is_regenerated_as(&self, current: &Traits) -> bool {
        let has_same_owner = !self.owners.is_empty() && self.owners == current.owners;
        let is_equal = self.is_automatic && current.is_automatic && self.content == current.content;
        self.uid != current.uid && ((self.is_derived && has_same_owner) || is_equal)
    }

    /// Whether this object was replaced or edited, apart from what Kubernetes does in normal operation. Controllers add labels and
    /// annotations, so these count only if they are those of `replaced` again.
    pub fn is_overwritten_by(&self, current: &Traits, replaced: [u64; 2]) -> bool {
        let is_reverted =
            (0..replaced.len()).any(|at| current.metadata[at] == replaced[at] && replaced[at] != self.metadata[at]);
        !self.is_derived
            && !self.has_pod_ips
            && !self.is_regenerated_as(current)
            && (is_reverted || (&self.uid, self.content) != (&current.uid, current.content))
    }

    /// Whether Kubernetes is expected to recreate this object after a deletion.
    pub fn is_generated(&self) -> bool {
        self.is_derived || self.has_pod_ips || self.is_automatic
    }

    pub fn of(value: &[u8]) -> Traits {
        if let Some(rest) = value.strip_prefix(ENCRYPTED) {
            let key: Vec<String> =
                rest.splitn(4, |byte| *byte == b':').take(3).map(|part| escape(&part[..part.len().min(64)])).collect();
            return Traits { encryption_key: Some(key.join(":").into()), ..Traits::default() };
        }
        let Some(object) = object(value) else { return Traits::default() };
        let (metadata, text) = (&object["metadata"], |value: &Value| escape_line(value.as_str().unwrap_or_default()));
        let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let is_namespace = object["kind"] == "Namespace" && object["apiVersion"] == "v1";
        Traits {
            uid: metadata["uid"].is_string().then(|| text(&metadata["uid"]).into()),
            owners: owners
                .map(|owner| (text(&owner["uid"]), format!("{} {}", text(&owner["kind"]), text(&owner["name"]))))
                .collect(),
            namespace: metadata["name"]
                .is_string()
                .then(|| text(&metadata[if is_namespace { "name" } else { "namespace" }]).into()),
            has_finalizers: metadata["finalizers"].get(0).is_some(),
            is_service: object["kind"] == "Service",
            content: content_hash(&object),
            metadata: ["labels", "annotations"].map(|field| hash(&metadata[field])),
            is_automatic: matches!(
                (object["kind"].as_str(), metadata["name"].as_str()),
                (Some("ConfigMap"), Some("kube-root-ca.crt")) | (Some("ServiceAccount"), Some("default"))
            ) && metadata["labels"].is_null()
                && (object["kind"] == "ConfigMap" || metadata["annotations"].is_null()),
            holds_data: matches!(object["kind"].as_str(), Some("PersistentVolumeClaim" | "Secret" | "ConfigMap")),
            is_derived: matches!(
                object["kind"].as_str(),
                Some("ReplicaSet" | "ControllerRevision" | "Pod" | "EndpointSlice")
            ),
            has_pod_ips: matches!(object["kind"].as_str(), Some("Pod" | "EndpointSlice" | "Endpoints")),
            encryption_key: None,
        }
    }
}

pub(super) fn is_secret(object: &Value) -> bool {
    object["kind"] == "Secret" && object["apiVersion"] == "v1"
}

/// Whether a value may be a Secret in YAML, in CBOR, or in an encoding that is unknown here.
pub(super) fn is_undecoded_secret(key: &[u8], value: &[u8]) -> bool {
    key.starts_with(b"/registry/secrets/")
        || value.starts_with(PROTOBUF_SECRET)
        || value.starts_with(cbor::MAGIC) && contains(key, b"/secrets/")
        || value.starts_with(b"apiVersion: v1\n") && contains(value, b"\nkind: Secret\n")
}

/// Marks the masked entries whose values differ between two versions of a Secret, so that a difference shows them.
pub(super) fn mark_changed_data([old, new]: &[Value; 2], mut masked: [&mut Value; 2]) {
    for field in SECRET_FIELDS {
        for (name, value) in old[field].as_object().into_iter().flatten() {
            if new[field].get(name).is_some_and(|other| other != value) {
                for (secret, text) in masked.iter_mut().zip(["(masked, before)", "(masked, after)"]) {
                    secret
                        .get_mut(field)
                        .and_then(|data| data.get_mut(name))
                        .into_iter()
                        .for_each(|entry| *entry = text.into());
                }
            }
        }
    }
}

/// Replaces the data of a Secret.
pub(super) fn mask(mut secret: Value) -> Value {
    let masked = || Value::from("(masked)");
    for name in SECRET_FIELDS {
        match secret.get_mut(name) {
            Some(Value::Object(data)) => data.values_mut().for_each(|value| *value = masked()),
            Some(other) => *other = masked(),
            None => {}
        }
    }
    let annotations = secret.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    // Other tools keep copies of the manifest under names of their own.
    let is_copy =
        |name: &str, value: &Value| name == LAST_APPLIED || value.as_str().is_some_and(|text| text.starts_with('{'));
    annotations
        .into_iter()
        .flatten()
        .filter(|(name, value)| is_copy(name, value))
        .for_each(|(_, value)| *value = masked());
    secret
}
