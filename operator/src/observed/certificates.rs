//! The observed state of a cluster's CAs and of the sources of its certificates.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::Bundles;
use crate::tls::Plane;

/// A Secret that holds a CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedCa {
    pub name: String,
    pub uid: String,
    pub resource_version: String,
    pub owner_uid: Option<String>,
}

/// The CAs that a cluster's Secrets configure its members and clients to trust.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedTrust {
    /// The bundles that members use once they have loaded the files; empty if no bundle is configured.
    pub bundles: Bundles,
    /// When the client CA was replaced, for as long as earlier certificates may be valid.
    pub replaced_at: Option<Timestamp>,
    /// What each unfinished change of CA waits for.
    pub rotations: BTreeMap<Plane, String>,
    /// UID of the `QuorateOperation` that created each of the operator's CAs, if one did.
    pub rotated_by: BTreeMap<Plane, String>,
    pub problems: Vec<SourceProblem>,
}

/// Why a source provides no new certificate. The members keep the one that they have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceProblem {
    pub message: String,
    /// Whether cert-manager may still resolve it.
    pub is_pending: bool,
}
