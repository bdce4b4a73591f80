//! The restore that `spec.bootstrap` requests: its source, and the identity of its Job.

use serde_json::json;

use crate::crd::bootstrap::BootstrapSpec;
use crate::crd::destination::DestinationSpec;

use super::Desired;
use super::hash::hash;

/// Name of the Job that restores a cluster.
pub fn restore_name(desired: &Desired) -> String {
    format!("{}-restore", desired.name)
}

/// The destination that a new cluster is restored from: that of `spec.bootstrap`, or else of `spec.backup`.
pub fn source(desired: &Desired) -> Option<&DestinationSpec> {
    destination_of(desired, desired.bootstrap.as_ref()?)
}

/// The destination that holds this source: its own, or else that of `spec.backup`.
pub(crate) fn destination_of<'a>(desired: &'a Desired, source: &'a BootstrapSpec) -> Option<&'a DestinationSpec> {
    let BootstrapSpec { backup, etcd_snapshot } = source;
    let own = backup.as_ref().and_then(|backup| backup.destination.as_ref());
    let own = own.or_else(|| etcd_snapshot.as_ref()?.destination.as_ref());
    own.or_else(|| Some(&desired.backup.as_ref()?.destination))
}

/// A hash of everything that determines what is restored and where the Job can run.
pub fn restore_made_of(desired: &Desired) -> String {
    hash(&json!([desired.bootstrap, source(desired), desired.template.fingerprint()]))
}
