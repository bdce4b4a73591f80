//! Derives the desired state from a `QuorateCluster`, including one with an invalid spec.

use jiff::Timestamp;
use kube::ResourceExt as _;
use kube::runtime::controller::Action as Next;

use super::report::write_status;
use super::{Error, Shared, idle};
use crate::crd::{FINALIZER, QuorateCluster, Stored};
use crate::desired::Desired;
use crate::reason::StallReason;
use crate::status;

/// The desired state. For an invalid spec, only the parts that deletion needs or that must keep working.
pub(super) fn of(Stored { object, trouble: problem, is_certain }: &Stored) -> Result<Desired, String> {
    let parse = || Desired::parse(object).map_err(|error| error.to_string());
    problem.clone().map_or_else(parse, Err).or_else(|error| {
        let is_deleted = object.metadata.deletion_timestamp.is_some();
        // Nothing has been created yet for an object without the operator's finalizer.
        let has_begun = object.finalizers().iter().any(|one| one == FINALIZER);
        if !(is_deleted || has_begun && *is_certain) {
            return Err(error);
        }
        let desired = Desired::parse_certain(object).map_err(|error| error.to_string())?;
        Ok(Desired { invalid: (!is_deleted).then_some(error), ..desired })
    })
}

/// Reports in the status that an invalid spec prevents all work on the object.
pub(super) async fn show_invalid(
    shared: &Shared,
    object: &QuorateCluster,
    message: &str,
    now: Timestamp,
) -> Result<Next, Error> {
    shared.clusters.forget(object.metadata.uid.as_deref().unwrap_or_default());
    let generation = object.metadata.generation.unwrap_or(0);
    let status = status::invalid(object.status.as_ref(), generation, message, now);
    shared.check_lease()?;
    write_status(shared, object, object.status.as_ref(), &status).await.map_err(Error::Status)?;
    shared.metrics.stall(StallReason::InvalidSpec.as_str());
    // The watch reports a change of the spec.
    Ok(Next::requeue(idle::READ_EVERY))
}
