//! An OTLP collector that passes the spans that it receives to the test.

use quorate_api::otlp;
use quorate_api::otlp::trace_service_server::{TraceService, TraceServiceServer};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

const SPANS_MAX: usize = 1000;

pub struct Collector(mpsc::Sender<otlp::Span>);

impl Collector {
    /// The gRPC service for the test to serve, and the spans that it receives.
    pub fn service() -> (TraceServiceServer<Collector>, mpsc::Receiver<otlp::Span>) {
        let (sender, spans) = mpsc::channel(SPANS_MAX);
        (TraceServiceServer::new(Collector(sender)), spans)
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<otlp::ExportTraceServiceRequest>,
    ) -> Result<Response<otlp::ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
        for span in scopes.flat_map(|scope| scope.spans) {
            self.0.try_send(span).expect("the test receives its spans");
        }
        Ok(Response::new(otlp::ExportTraceServiceResponse {}))
    }
}
