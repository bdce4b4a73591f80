//! The `quorate.v1.Recovery` service, which rebuilds this member's data from another member.

use quorate_api::admin::{RebuildRequest, RebuildResponse, recovery_server};
use tonic::{Request, Response, Status};

use crate::peer::SpaceShortage;
use crate::state::store::Store;
use crate::storage::snapshot::needed_space;

pub struct Repair {
    store: Store,
}

impl Repair {
    pub fn new(store: Store) -> Repair {
        Repair { store }
    }
}

#[tonic::async_trait]
impl recovery_server::Recovery for Repair {
    async fn rebuild(&self, _: Request<RebuildRequest>) -> Result<Response<RebuildResponse>, Status> {
        let this = self.store.identity().member_id;
        let membership = self.store.membership();
        let is_voter = membership.get(this).is_some_and(|member| !member.learner);
        if is_voter && membership.voters() == 1 {
            let text =
                "cannot rebuild: this member is the only voter, so no other copy exists; restore it from a backup";
            return Err(Status::failed_precondition(text));
        }
        if membership.voter_ids().filter(|id| *id != this).all(|id| self.store.status().alarms.is_corrupt(id)) {
            let text = "cannot rebuild: every other voter is also corrupt (alarm CORRUPT); restore a backup";
            return Err(Status::failed_precondition(text));
        }
        // A member that has started to rebuild serves no clients until the snapshot is installed. A corrupt one serves none anyway,
        // and the leader's data may be smaller than this estimate.
        let backend = self.store.backend();
        let (needed, free) = (needed_space(backend.metrics().live_file_bytes), backend.free_bytes());
        if free < needed && !self.store.serving_state().corrupt {
            return Err(Status::failed_precondition(format!(
                "cannot rebuild: the second copy of the data needs about {needed} bytes, but the volume has {free} bytes \
                 free; expand the volume, or replace this member"
            )));
        }
        let mut shortage = self.store.peers().snapshot_shortage();
        let rebuilt = tokio::select! {
            biased;
            rebuilt = self.store.health().rebuild() => rebuilt?,
            Ok(()) = shortage.changed() => {
                let SpaceShortage { needed_bytes, free_bytes, .. } = *shortage.borrow();
                return Err(Status::failed_precondition(format!(
                    "the rebuild is waiting for space: the leader's snapshot needs {needed_bytes} bytes, but the volume has \
                     {free_bytes} bytes free; expand the volume and the rebuild continues, or replace this member"
                )));
            }
        };
        Ok(Response::new(RebuildResponse { member_id: this, index: rebuilt.index, revision: rebuilt.revision }))
    }
}
