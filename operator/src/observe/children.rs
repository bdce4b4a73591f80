//! Reads the live StatefulSet, Services and PodDisruptionBudget, and computes their drift from the desired state.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use crate::crd::{ANNOTATION_METADATA, ANNOTATION_RETRIED_AT};
use crate::desired::Desired;
use crate::desired::certificates::Source;
use crate::desired::claim::Claim;
use crate::desired::quantity_bytes;
use crate::kubernetes::api_of;
use crate::observed::{Child, Drift, Observed, ObservedBudget, ObservedStatefulSet, SourceProblem};
use crate::plan::CLOSED_BUDGET;
use crate::render;
use crate::tls::Plane;

use super::secrets::Secrets;
use super::sources::not_issued;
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

/// Reads an optional child. The inner error is why its kind is unavailable: a missing CRD or RBAC permission.
async fn optional(
    client: &Client,
    desired: &Desired,
    child: &Child,
) -> Result<Result<Option<Value>, String>, kube::Error> {
    match api_of(client, &desired.namespace, child.kind()).get(&child.name(desired)).await {
        Ok(live) => Ok(Ok(Some(value(&live)))),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            Ok(Err("apply the RBAC rules in config/operator.yaml".to_owned()))
        }
        Err(kube::Error::Api(status)) if status.code == 404 => {
            let names_object = status.details.as_ref().is_some_and(|details| !details.name.is_empty());
            Ok(if names_object {
                Ok(None)
            } else {
                Err("install cert-manager, or remove issuerRef from spec.tls".to_owned())
            })
        }
        Err(error) => Err(error),
    }
}

/// The optional children that were read, each with its live object.
pub(super) type Optional = Vec<(Child, Option<Value>)>;

/// Reads the NetworkPolicy, even if the spec has none, because one that is left over must be deleted. Without the permission it counts
/// as absent, and writing a wanted policy fails with the API server's explanation.
pub(super) async fn network_policy(client: &Client, desired: &Desired) -> Result<Option<Value>, kube::Error> {
    Ok(optional(client, desired, &Child::NetworkPolicy).await?.unwrap_or_default())
}

/// Only the pods of a cluster with `spec.auth` or a group refer to this ConfigMap.
pub(super) async fn await_users(client: &Client, desired: &Desired) -> Result<Option<Value>, kube::Error> {
    match desired.gates_clients() {
        true => Ok(optional(client, desired, &Child::AwaitUsers).await?.unwrap_or_default()),
        false => Ok(None),
    }
}

/// Reads the Certificates that may exist. Also returns their problems.
pub(super) async fn certificates(
    client: &Client,
    desired: &Desired,
    secrets: &Secrets,
) -> Result<(Optional, Vec<SourceProblem>), kube::Error> {
    let (mut children, mut problems) = (Vec::new(), Vec::new());
    for plane in Plane::CONFIGURABLE.into_iter().filter(|plane| secrets.is_staged(desired, *plane)) {
        let (child, name) = (Child::Certificate(plane), plane.issued_name(desired));
        let is_wanted = matches!(plane.source(desired), Source::CertManager(_));
        let problem = match optional(client, desired, &child).await? {
            Ok(live) => {
                let problem = live.as_ref().and_then(|live| not_issued(&name, live));
                children.push((child, live));
                problem
            }
            Err(remedy) => {
                Some(SourceProblem { message: format!("cannot read Certificate {name}: {remedy}"), is_pending: false })
            }
        };
        problems.extend(problem.filter(|_| is_wanted));
    }
    Ok((children, problems))
}

/// Whether new PVCs would not be those of the spec. Smaller ones are expanded afterwards.
fn has_outdated_claims(desired: &Desired, set: &StatefulSet) -> bool {
    let templates = || set.spec.iter().flat_map(|spec| spec.volume_claim_templates.iter().flatten());
    Claim::ALL.into_iter().any(|claim| {
        let live = templates().find(|template| template.name_any() == claim.name());
        let Some((live, (size, class))) = live.zip(desired.storage.of(claim)) else { return false };
        let made = request(live.spec.as_ref()).and_then(|size| quantity_bytes(&size).ok());
        live.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref()) != class
            || desired.storage.replaces_volumes && made > quantity_bytes(size).ok()
            || live.annotations().get(ANNOTATION_METADATA) != desired.storage.metadata_annotation().as_ref()
    })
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
    let first_ordinal = spec.and_then(|spec| spec.ordinals.as_ref()?.start).unwrap_or(0).unsigned_abs();
    ObservedStatefulSet {
        first_ordinal,
        uid: set.uid().unwrap_or_default(),
        resource_version: set.resource_version().unwrap_or_default(),
        replicas: first_ordinal + spec.and_then(|spec| spec.replicas).unwrap_or(0).unsigned_abs(),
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
        has_outdated_claims: has_outdated_claims(desired, set),
    }
}
