//! An OTLP collector that passes the spans that it receives to the test, and the real one that can forward to it.

use std::process::Command;

use quorate_api::otlp;
use quorate_api::otlp::trace_service_server::{TraceService, TraceServiceServer};
use tempfile::NamedTempFile;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use crate::paths::tool_path;
use crate::ports::free_address;
use crate::process::Process;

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

/// The OpenTelemetry Collector, which `make test-long` builds.
pub struct OtelCollector {
    /// The address of its OTLP receiver.
    pub address: String,
    _process: Process,
    _config: NamedTempFile,
}

impl OtelCollector {
    /// Starts a Collector that exports all spans to `target`, and waits until it listens.
    pub fn forwarding_to(target: &str) -> OtelCollector {
        let address = free_address();
        let config = NamedTempFile::new().expect("the temporary directory is writable");
        let text = format!(
            "receivers: {{otlp: {{protocols: {{grpc: {{endpoint: '{address}'}}}}}}}}\n\
             exporters: {{otlp_grpc: {{endpoint: '{target}', compression: none, tls: {{insecure: true}}}}}}\n\
             service:\n  telemetry: {{metrics: {{level: none}}}}\n  \
             pipelines: {{traces: {{receivers: [otlp], exporters: [otlp_grpc]}}}}\n"
        );
        std::fs::write(&config, text).expect("the temporary directory is writable");
        let mut command = Command::new(tool_path("otelcol"));
        command.arg(format!("--config=file:{}", config.path().display())).env_clear();
        let process = Process::listening(&mut command, &address);
        OtelCollector { address, _process: process, _config: config }
    }
}
