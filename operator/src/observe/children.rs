//! Reads the live StatefulSet, Services and PodDisruptionBudget, and computes their drift from the desired state.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use crate::crd::ANNOTATION_RETRIED_AT;
use crate::desired::Desired;
use crate::desired::claim::Claim;
use crate::observed::{Child, Drift, Observed, ObservedBudget, ObservedStatefulSet};
use crate::plan::CLOSED_BUDGET;
use crate::render;

use super::volumes::request;

/// Live child objects, as JSON.
pub type Documents = BTreeMap<Child, Value>;

/// Reads the Services and the PodDisruptionBudget. The StatefulSet is read separately.
pub async fn documents(client: &Client, desired: &Desired) -> Result<Documents, kube::Error> {
    let services: Api<Service> = Api::namespaced(client.clone(), &desired.namespace);
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), &desired.namespace);
    let names = [Child::PeersService, Child::ClientService, Child::Budget].map(|child| child.name(desired));
    let (peers, clients, budget) =
        futures::try_join!(services.get_opt(&names[0]), services.get_opt(&names[1]), budgets.get_opt(&names[2]))?;
    let mut documents = Documents::new();
    documents.extend(peers.map(|live| (Child::PeersService, value(&live))));
    documents.extend(clients.map(|live| (Child::ClientService, value(&live))));
    documents.extend(budget.map(|live| (Child::Budget, value(&live))));
    Ok(documents)
}

fn value<T: serde::Serialize>(live: &T) -> Value {
    serde_json::to_value(live).expect("Kubernetes objects hold only strings, numbers and maps with string keys")
}

/// The children that have drifted, in the order in which they are repaired.
pub fn drift(desired: &Desired, observed: &Observed, documents: &Documents, set: Option<&StatefulSet>) -> Vec<Drift> {
    let set = set.map(value);
    let differs = |child| {
        let live = if child == Child::StatefulSet { set.as_ref() } else { documents.get(&child) };
        render::drift(desired, observed, child, live)
    };
    Child::DOCUMENTS.into_iter().filter_map(differs).collect()
}

/// The PodDisruptionBudget.
pub(super) fn budget(documents: &Documents) -> ObservedBudget {
    let Some(live) = documents.get(&Child::Budget) else { return ObservedBudget::default() };
    let is_evicting = live["status"]["disruptedPods"].as_object().is_some_and(|pods| !pods.is_empty());
    ObservedBudget {
        closed: live["spec"]["minAvailable"] == CLOSED_BUDGET,
        unsettled: is_evicting || live["status"]["observedGeneration"] != live["metadata"]["generation"],
    }
}

/// The StatefulSet.
pub fn statefulset(desired: &Desired, set: &StatefulSet) -> ObservedStatefulSet {
    let spec = set.spec.as_ref();
    ObservedStatefulSet {
        uid: set.uid().unwrap_or_default(),
        resource_version: set.resource_version().unwrap_or_default(),
        replicas: spec.and_then(|spec| spec.replicas).unwrap_or(0).unsigned_abs(),
        claim_sizes: spec
            .into_iter()
            .flat_map(|spec| spec.volume_claim_templates.iter().flatten())
            .filter_map(|template| {
                let claim = Claim::ALL.into_iter().find(|claim| template.name_any() == claim.name())?;
                Some((claim, request(template.spec.as_ref())?))
            })
            .collect(),
        ours: render::is_ours(desired, &value(set)),
        owned: !set.owner_references().is_empty(),
        deleting: set.metadata.deletion_timestamp.is_some(),
        lenient: render::is_lenient(set),
        settled: set.status.as_ref().and_then(|status| status.observed_generation) == set.metadata.generation,
        update_revision: set.status.as_ref().and_then(|status| status.update_revision.clone()).unwrap_or_default(),
        made_of: render::made_of(set),
        retried_at: set.annotations().get(ANNOTATION_RETRIED_AT).and_then(|at| at.parse().ok()),
    }
}
