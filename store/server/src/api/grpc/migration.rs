//! The `quorate.v1.Migration` service, which reports on a mixed cluster and finalizes it.

use quorate_api::admin::{
    FinalizeRequest, FinalizeResponse, MigrationStatus, MigrationStatusRequest, migration_server,
};
use tonic::{Request, Response, Status};

use crate::etcd::mixed::{self, FinalizeError};
use crate::state::call::Call;
use crate::state::store::Store;

pub(super) struct Migration(pub Store);

#[tonic::async_trait]
impl migration_server::Migration for Migration {
    async fn status(&self, request: Request<MigrationStatusRequest>) -> Result<Response<MigrationStatus>, Status> {
        Ok(Response::new(mixed::status(&self.0, request.get_ref().compare_hashes).await))
    }

    async fn finalize(&self, _: Request<FinalizeRequest>) -> Result<Response<FinalizeResponse>, Status> {
        match mixed::finalize(&self.0, Call::internal()).await {
            Ok(feature_level) => Ok(Response::new(FinalizeResponse { feature_level })),
            Err(FinalizeError::Api(error)) => Err(error.into()),
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}
