//! The `quorate.v1.Standby` service. Any member accepts a promotion, and the leader performs it (`standby`).

use quorate_api::admin::{
    PromoteRequest, PromoteResponse, StandbyStatusRequest, StandbyStatusResponse, standby_server,
};
use tonic::{Request, Response, Status};

use super::request::accept;
use crate::standby::{self, NotPromoted, Primary};

pub struct Standby {
    primary: Primary,
}

impl Standby {
    pub fn new(primary: Primary) -> Standby {
        Standby { primary }
    }
}

#[tonic::async_trait]
impl standby_server::Standby for Standby {
    async fn status(&self, request: Request<StandbyStatusRequest>) -> Result<Response<StandbyStatusResponse>, Status> {
        let (call, _) = accept(request);
        Ok(Response::new(standby::status(&self.primary, &call).await?))
    }

    async fn promote(&self, request: Request<PromoteRequest>) -> Result<Response<PromoteResponse>, Status> {
        let (call, request) = accept(request);
        match standby::promote(&self.primary, &call, request).await {
            Ok(promotion) => Ok(Response::new(PromoteResponse { promotion: Some(promotion) })),
            Err(NotPromoted::Api(error)) => Err(error.into()),
            Err(reason) => Err(Status::failed_precondition(reason.to_string())),
        }
    }
}
