//! The history through the `Store` handle: the origin of proposals, and the revisions that are retained.

use quorate_api::Error as ApiError;
use quorate_core::command::{Origin, Request};
use quorate_core::history::{self, Readable};
use quorate_core::{feature, mvcc};

use super::{ReadView, Store};
use crate::state::retention::Retention;
use crate::sys::memory::Share;
use crate::telemetry::activity::Activity;

/// Retained history is limited to etcd's default quota if neither it nor the database has a limit.
const RETAINED_BYTES_DEFAULT: u64 = 2 << 30;

tokio::task_local! {
    static UNDO_ID: u32;
    static ON_BEHALF_OF: String;
}

/// Marks the writes of a call as part of an undo.
pub(crate) fn as_undo<F: Future>(id: u32, call: F) -> impl Future<Output = F::Output> {
    UNDO_ID.scope(id, call)
}

/// Records a user as the author of the writes that this member makes with its own permissions. An empty name has no effect.
pub(crate) fn on_behalf_of<F: Future>(user: String, call: F) -> impl Future<Output = F::Output> {
    ON_BEHALF_OF.scope(user, call)
}

impl Store {
    /// A standby would forward an undo without its id, so that it could not be found or undone.
    pub(super) fn refuse_undo_on_standby(&self) -> Result<(), ApiError> {
        const REJECTION: &str = "etcdserver: this cluster is a standby: run the undo against its source";
        match UNDO_ID.try_with(|_| self.standby().is_standby()) {
            Ok(true) => Err(ApiError::Unmapped(REJECTION.to_owned())),
            _ => Ok(()),
        }
    }

    pub(crate) fn retention(&self) -> &Retention {
        &self.0.retention
    }

    /// The limit of the retained history's size.
    pub(crate) fn retained_bytes_max(&self) -> u64 {
        let set = self.0.retention.settings().and_then(|settings| settings.bytes_max);
        set.or(self.limits().quota_bytes).unwrap_or(RETAINED_BYTES_DEFAULT)
    }

    /// The revisions that history reads may use in a view.
    pub(crate) fn readable(&self, view: &ReadView) -> Result<Readable, mvcc::Error> {
        let oldest = history::oldest_revision(view, &view.state, self.0.retention.retain_from())?;
        Ok(Readable { oldest, newest: view.state.revision })
    }

    /// The counters for `quoratectl top`.
    pub(crate) fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// The origin of a request of the current client, if it may create a revision.
    pub(super) fn origin_of(&self, request: &Request) -> Origin {
        let changes_keys = matches!(
            request,
            Request::Put(_) | Request::Txn(_) | Request::DeleteRange(_) | Request::LeaseRevoke { .. }
        );
        if !changes_keys || self.status_ref().feature_level < feature::AUTHORS {
            return Origin::default();
        }
        let origin = Share::current_origin();
        let of_user = ON_BEHALF_OF.try_with(|user| (!user.is_empty()).then(|| origin.of_user(user)));
        let origin = of_user.ok().flatten().unwrap_or(origin);
        UNDO_ID.try_with(|id| origin.of_undo(*id)).unwrap_or(origin)
    }
}
