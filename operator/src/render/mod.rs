//! Renders a cluster's child objects, with pure functions and one file per kind. A document holds only the fields that
//! the operator owns, so it serves both for server-side apply and for comparison with the live object.

mod await_users;
mod budget;
mod certificate;
mod compare;
pub mod job;
mod lenient;
mod network_policy;
mod service;
mod standby;
mod statefulset;

pub use crate::compat::in_render::*;

use serde_json::{Value, json};

use crate::crd::{GROUP, LABEL_CLUSTER};
use crate::desired::claim::Claim;
use crate::desired::{Desired, Template, is_same_quantity, quantity_bytes};
use crate::observed::{Observed, ObservedVolume};
use crate::plan;

// Public because earlier releases had this path.
pub use crate::observed::{Child, Drift};
pub(crate) use certificate::user_certificate;
pub use compare::holds;
pub use statefulset::{METRICS_PORT, claims_of, is_lenient, made_of, patch as statefulset_patch, template_revision};

/// The label that the client Service and the PodDisruptionBudget select. The pod template sets it to `true`, and the
/// operator flips it on pods whose member does not belong to the cluster (`plan/serving`).
pub const LABEL_SERVING: &str = "quorate.io/serving";
/// The label by which GitOps tools track their objects. They prune any object that has it and is not in the repository.
/// An earlier operator set it.
pub const LABEL_TRACKING: &str = "app.kubernetes.io/instance";
/// On Secrets without an owner reference: the UID of the `QuorateCluster` that they were created for.
pub const ANNOTATION_OWNER_UID: &str = "quorate.io/owner-uid";
/// The hash of a child's document. It reveals fields that were removed from the spec.
const ANNOTATION_HASH: &str = "quorate.io/hash";

impl Child {
    /// The document; `None` if the child should not exist, or is a Secret, whose contents come from `tls`.
    pub fn document(&self, desired: &Desired, observed: &Observed) -> Option<Value> {
        match self {
            Self::Secret(_) => None,
            Self::PeersService => Some(service::peers(desired)),
            Self::ClientService => Some(service::client(desired)),
            Self::Budget => plan::budget(desired, observed).map(|available| budget::budget(desired, available)),
            Self::AwaitUsers => plan::must_await_users(desired, observed).then(|| await_users::config_map(desired)),
            Self::NetworkPolicy => network_policy::policy(desired),
            Self::Certificate(plane) => certificate::certificate(desired, *plane),
            Self::StatefulSet => Some(statefulset_of(desired, observed, plan::in_force(desired, observed))),
        }
    }
}

/// The StatefulSet with the given template revision.
pub fn statefulset_of(desired: &Desired, observed: &Observed, revision: (u32, &Template)) -> Value {
    let sizes = observed.statefulset.as_ref().map(|set| &set.claim_sizes);
    let first = plan::first_ordinal(desired, observed);
    let replicas = plan::statefulset_replicas(desired, observed).saturating_sub(first);
    let mut set = statefulset::statefulset(desired, revision, replicas, sizes, plan::is_lenient(observed));
    // Only when needed, so that an operator upgrade changes no StatefulSet.
    if first > 0 || observed.statefulset.as_ref().is_some_and(|set| set.first_ordinal > 0) {
        set["spec"]["ordinals"] = json!({"start": first});
    }
    // No patch can correct these. `plan/migrate` recreates the StatefulSet.
    if let Some(spec) =
        set["spec"].as_object_mut().filter(|_| observed.statefulset.as_ref().is_some_and(|set| set.has_outdated_claims))
    {
        spec.remove("volumeClaimTemplates");
    }
    set
}

/// The PVCs to create ahead of new pods after volumes have been expanded. The StatefulSet's `volumeClaimTemplates` are
/// immutable, but it uses existing PVCs. Only a size that some member has already reached is used: if the size is
/// unattainable, the spec must be reverted, which larger volumes would prevent.
pub fn claims_to_come(desired: &Desired, observed: &Observed) -> Vec<Value> {
    let Some((set, record)) = observed.statefulset.as_ref().zip(observed.record.record()) else { return Vec::new() };
    let is_to_be_made = |ordinal: u32, claim: Claim, document: &Value| {
        let size = document.pointer("/spec/resources/requests/storage").and_then(Value::as_str);
        let Some((made, wanted)) = set.claim_sizes.get(&claim).zip(size) else { return false };
        let least = quantity_bytes(wanted).ok();
        let is_given = |volume: &ObservedVolume| volume.request_bytes().min(volume.capacity_bytes()) >= least;
        let mut volumes = record.members.iter().filter_map(|member| observed.claim(claim, member.ordinal));
        !is_same_quantity(made, wanted) && observed.claim(claim, ordinal).is_none() && volumes.any(is_given)
    };
    let wanted = plan::first_ordinal(desired, observed)..plan::statefulset_replicas(desired, observed);
    let all = wanted.filter(|ordinal| !(set.first_ordinal..set.replicas).contains(ordinal)).flat_map(|ordinal| {
        grown_claims(desired, observed, ordinal).into_iter().map(move |(claim, document)| (ordinal, claim, document))
    });
    all.filter(|(ordinal, claim, document)| is_to_be_made(*ordinal, *claim, document))
        .map(|(.., document)| document)
        .collect()
}

/// The PVCs of a new member, with the size that the other members' volumes have grown to.
pub(crate) fn grown_claims(desired: &Desired, observed: &Observed, ordinal: u32) -> Vec<(Claim, Value)> {
    let mut claims = claims_of(desired, ordinal);
    if let Some(size) = plan::grown_size(desired, observed) {
        let data = claims.iter_mut().filter(|(claim, _)| *claim == Claim::Data);
        data.for_each(|(_, document)| document["spec"]["resources"]["requests"]["storage"] = json!(size));
    }
    claims
}

/// Compares a live child with its rendered document.
pub fn drift(desired: &Desired, observed: &Observed, child: Child, live: Option<&Value>) -> Option<Drift> {
    let wanted = child.document(desired, observed);
    let drift = |reason: &str, conflict| Drift { child: child.clone(), reason: reason.to_owned(), conflict };
    match (wanted, live) {
        (None, None) => None,
        // The spec may have a policy that this reconcile cannot read.
        _ if child == Child::NetworkPolicy && desired.invalid.is_some() => None,
        // Users may have their own object with this name.
        (None, Some(live)) if Child::OPTIONAL.contains(&child) && !is_ours(desired, live) => None,
        (Some(_), None) => Some(drift("it does not exist", None)),
        (_, Some(live)) if !is_ours(desired, live) => {
            Some(drift("it belongs to another owner", Some(conflict(desired, &child, live))))
        }
        (None, Some(_)) => Some(drift("it is no longer wanted", None)),
        // It is only created and deleted.
        (Some(_), Some(_)) if child == Child::AwaitUsers => None,
        (Some(wanted), Some(live)) => {
            let hash = |object: &Value| object["metadata"]["annotations"][ANNOTATION_HASH].clone();
            let path =
                holds(live, &wanted).err().or_else(|| (hash(live) != hash(&wanted)).then(|| "the spec".to_owned()))?;
            Some(drift(&format!("{path} differs"), None))
        }
    }
}

/// Whether this `QuorateCluster` is the object's controller, by UID. Other objects are never overwritten or deleted.
pub fn is_ours(desired: &Desired, live: &Value) -> bool {
    let references = live.pointer("/metadata/ownerReferences").and_then(Value::as_array);
    references.into_iter().flatten().any(|reference| {
        reference["controller"] == json!(true) && reference["uid"].as_str() == Some(desired.uid.as_str())
    })
}

/// Describes a name conflict. It never advises deleting an object that has another controller.
fn conflict(desired: &Desired, child: &Child, live: &Value) -> String {
    let (_, kind, plural) = child.kind();
    let name = child.name(desired);
    let references = live.pointer("/metadata/ownerReferences").and_then(Value::as_array);
    let controller = references.into_iter().flatten().find(|reference| reference["controller"] == json!(true));
    let owner = controller.and_then(|owner| Some((owner["kind"].as_str()?, owner["name"].as_str()?)));
    match owner {
        Some(("QuorateCluster", owner)) if owner == desired.name => {
            format!("{kind} {name} belongs to an earlier QuorateCluster of this name, and is being deleted")
        }
        Some((owner_kind, owner)) => format!(
            "{kind} {name} belongs to {owner_kind} {owner}: delete this QuorateCluster and create it under another name"
        ),
        None => format!(
            "{kind} {name} exists and is not controlled by this QuorateCluster: if it is not needed, delete it \
             with `kubectl delete {plural} {name} -n {}`; otherwise delete this QuorateCluster and create it \
             under another name",
            desired.namespace
        ),
    }
}

fn with_hash(mut document: Value) -> Value {
    document["metadata"]["annotations"][ANNOTATION_HASH] = json!(crate::desired::hash(&document));
    document
}

/// Metadata of an owned child.
fn metadata(desired: &Desired, name: &str) -> Value {
    json!({
        "name": name,
        "namespace": desired.namespace,
        "labels": labels(desired),
        "ownerReferences": [owner_reference(desired)],
    })
}

/// The owner reference by which a child is garbage collected with its cluster.
pub fn owner_reference(desired: &Desired) -> Value {
    json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "QuorateCluster",
        "name": desired.name,
        "uid": desired.uid,
        "controller": true,
        "blockOwnerDeletion": true,
    })
}

/// The labels of every child. GitOps tools track none of them, and the parent's labels are not copied.
pub fn labels(desired: &Desired) -> Value {
    json!({
        "app.kubernetes.io/name": "quorate",
        "app.kubernetes.io/managed-by": "quorate-operator",
        LABEL_CLUSTER: desired.name,
    })
}

#[cfg(test)]
mod tests;
