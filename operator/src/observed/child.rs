//! The child objects of a cluster, and how a live one differs from the desired state.

use crate::desired::Desired;
use crate::tls::{Plane, SecretKind};

/// A child of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Child {
    Secret(SecretKind),
    PeersService,
    ClientService,
    Budget,
    StatefulSet,
    NetworkPolicy,
    /// A Certificate of cert-manager.
    Certificate(Plane),
    /// The ConfigMap that exists while starting members must wait for their users (`plan/access`).
    AwaitUsers,
}

/// A child that differs from the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drift {
    pub child: Child,
    /// What differs, for the log.
    pub reason: String,
    /// If the child exists but has another owner: why it is left alone, and the remedy.
    pub conflict: Option<String>,
}

impl Child {
    /// Children with a document, in the order in which they are applied: dependencies first.
    pub const DOCUMENTS: [Self; 4] = [Self::PeersService, Self::ClientService, Self::Budget, Self::StatefulSet];

    /// Children that most clusters do not have, and whose kinds may be unavailable.
    pub(crate) const OPTIONAL: [Self; 4] =
        [Self::AwaitUsers, Self::NetworkPolicy, Self::Certificate(Plane::Peers), Self::Certificate(Plane::Clients)];

    /// Name of the object.
    pub fn name(&self, desired: &Desired) -> String {
        match self {
            Self::Secret(kind) => kind.name(desired),
            Self::PeersService => desired.peers_service(),
            Self::ClientService | Self::Budget | Self::StatefulSet | Self::NetworkPolicy => desired.name.clone(),
            Self::Certificate(plane) => plane.issued_name(desired),
            Self::AwaitUsers => format!("{}-await-users", desired.name),
        }
    }

    /// API group and version, kind, and plural.
    pub fn kind(&self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Secret(_) => ("v1", "Secret", "secrets"),
            Self::PeersService | Self::ClientService => ("v1", "Service", "services"),
            Self::Budget => ("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets"),
            Self::StatefulSet => ("apps/v1", "StatefulSet", "statefulsets"),
            Self::NetworkPolicy => ("networking.k8s.io/v1", "NetworkPolicy", "networkpolicies"),
            Self::Certificate(_) => ("cert-manager.io/v1", "Certificate", "certificates"),
            Self::AwaitUsers => ("v1", "ConfigMap", "configmaps"),
        }
    }
}
