//! The `quorate.v1.Recovery` service, which rebuilds this member's data from another member.

use quorate_api::admin::{RebuildRequest, RebuildResponse, recovery_server};
use tonic::{Request, Response, Status};

use crate::state::store::Store;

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
        if membership.voter_ids().filter(|id| *id != this).all(|id| self.store.is_corrupt(id)) {
            let text = "cannot rebuild: every other voter is also corrupt (alarm CORRUPT); restore a backup";
            return Err(Status::failed_precondition(text));
        }
        let rebuilt = self.store.rebuild().await?;
        Ok(Response::new(RebuildResponse { member_id: this, index: rebuilt.index, revision: rebuilt.revision }))
    }
}
