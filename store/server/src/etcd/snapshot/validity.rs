//! Errors that invalidate a backup even though all its data was read.

use quorate_api::Error;
use tonic::Status;

use crate::state::store::{ReadView, Store};

const REPLACED: &str = "etcdserver: this member's data was replaced during the backup; start the backup again";

/// Why the data read through this view must be discarded; `None` if it is valid. Call it after everything was read.
pub(super) fn invalidity(store: &Store, view: &ReadView) -> Option<Status> {
    // Checked in this order, because the quarantine ends as soon as the corrupt data is replaced.
    if store.serving_state().quarantined { Some(Error::Corrupt.into()) } else { view.is_replaced().then(replaced) }
}

/// The error for a client whose view shows a database that has been replaced.
pub(super) fn replaced() -> Status {
    Status::unavailable(REPLACED)
}
