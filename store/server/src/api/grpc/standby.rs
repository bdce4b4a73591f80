//! The `quorate.v1.Standby` service. Any member accepts a promotion, and the leader performs it (`maintenance::standby`).

use quorate_api::admin::{
    PromoteRequest, PromoteResponse, StandbyStatusRequest, StandbyStatusResponse, standby_server,
};
use tonic::{Request, Response, Status};

use crate::maintenance::standby::{self, NotPromoted};
use crate::state::store::Store;

pub struct Standby {
    store: Store,
}

impl Standby {
    pub fn new(store: Store) -> Standby {
        Standby { store }
    }
}

#[tonic::async_trait]
impl standby_server::Standby for Standby {
    async fn status(&self, _: Request<StandbyStatusRequest>) -> Result<Response<StandbyStatusResponse>, Status> {
        Ok(Response::new(standby::status(&self.store).await?))
    }

    async fn promote(&self, request: Request<PromoteRequest>) -> Result<Response<PromoteResponse>, Status> {
        match standby::promote(&self.store, request.into_inner()).await {
            Ok(promotion) => Ok(Response::new(PromoteResponse { promotion: Some(promotion) })),
            Err(NotPromoted::Api(error)) => Err(error.into()),
            Err(reason) => Err(Status::failed_precondition(reason.to_string())),
        }
    }
}
