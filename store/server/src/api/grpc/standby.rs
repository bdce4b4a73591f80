//! The `quorate.v1.Standby` service. Any member accepts a promotion, and the leader performs it (`standby`).

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use quorate_api::admin::{self as api, standby_server};
use tonic::{Request, Response, Status};

use super::request::accept;
use crate::standby::{self, NotPromoted, Primary, roles};

pub struct Standby {
    primary: Primary,
}

impl Standby {
    pub fn new(primary: Primary) -> Standby {
        Standby { primary }
    }
}

fn respond<T>(result: Result<T, roles::Error>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(|error| match error {
        roles::Error::Api(error) => error.into(),
        reason => Status::failed_precondition(reason.to_string()),
    })
}

#[tonic::async_trait]
impl standby_server::Standby for Standby {
    type ReadExportStream = BoxStream<'static, Result<api::ExportChunk, Status>>;

    async fn status(
        &self,
        request: Request<api::StandbyStatusRequest>,
    ) -> Result<Response<api::StandbyStatusResponse>, Status> {
        let (call, _) = accept(request);
        let status = standby::status(&self.primary, &call).await?;
        Ok(Response::new(api::StandbyStatusResponse {
            exports: self.primary.store().exports().list().await?,
            ..status
        }))
    }

    async fn promote(&self, request: Request<api::PromoteRequest>) -> Result<Response<api::PromoteResponse>, Status> {
        let (call, request) = accept(request);
        match standby::promote(&self.primary, &call, request).await {
            Ok(promotion) => Ok(Response::new(api::PromoteResponse { promotion: Some(promotion) })),
            Err(NotPromoted::Api(error)) => Err(error.into()),
            Err(reason) => Err(Status::failed_precondition(reason.to_string())),
        }
    }

    async fn attach(&self, request: Request<api::AttachRequest>) -> Result<Response<api::AttachResponse>, Status> {
        let (call, _) = accept(request);
        respond(roles::attach(self.primary.store(), &call).await.map(|()| api::AttachResponse {}))
    }

    async fn detach(&self, request: Request<api::DetachRequest>) -> Result<Response<api::DetachResponse>, Status> {
        let (call, _) = accept(request);
        respond(roles::detach(self.primary.store(), &call).await.map(|()| api::DetachResponse {}))
    }

    async fn rejoin(&self, request: Request<api::RejoinRequest>) -> Result<Response<api::RejoinResponse>, Status> {
        let (call, request) = accept(request);
        respond(roles::rejoin(&self.primary, &call, request.exported_revision).await)
    }

    async fn read_export(
        &self,
        request: Request<api::ExportRequest>,
    ) -> Result<Response<Self::ReadExportStream>, Status> {
        let chunks = self.primary.store().exports().read(&request.get_ref().name, 0).await?;
        Ok(Response::new(chunks.map_ok(|blob| api::ExportChunk { blob }).err_into().boxed()))
    }

    async fn delete_export(
        &self,
        request: Request<api::ExportRequest>,
    ) -> Result<Response<api::DeleteExportResponse>, Status> {
        self.primary.store().exports().delete(&request.get_ref().name).await?;
        Ok(Response::new(api::DeleteExportResponse {}))
    }

    async fn describe(&self, request: Request<api::DescribeRequest>) -> Result<Response<api::ClusterInfo>, Status> {
        let (call, request) = accept(request);
        respond(self.primary.describe(&call, request).await)
    }

    async fn newest_epoch(&self, _: Request<api::NewestEpochRequest>) -> Result<Response<api::Epoch>, Status> {
        Ok(Response::new(roles::newest_epoch(self.primary.store())))
    }

    async fn fence(&self, request: Request<api::FenceChange>) -> Result<Response<api::FenceChangeResponse>, Status> {
        let (call, request) = accept(request);
        let change =
            request.kind.ok_or_else(|| Status::invalid_argument("the request names no change of the fence"))?;
        match roles::change_fence(self.primary.store(), &call, change).await {
            Err(error @ roles::Error::Level) => Err(Status::unimplemented(error.to_string())),
            result => respond(result.map(|revision| api::FenceChangeResponse { revision })),
        }
    }
}
