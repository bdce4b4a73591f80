//! `--enable-distributed-tracing`: a span of each call that is sampled, for a collector of OpenTelemetry.
//!
//! As in etcd the client decides, where it says so (`traceparent`); of the others a part is drawn. No call waits for the collector: what it
//! does not take in time is dropped.

use std::time::Duration;

use http::HeaderMap;
use quorate_api::otlp;
use quorate_api::otlp::any_value::Value;
use quorate_api::otlp::trace_service_client::TraceServiceClient;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::config::Traces;
use crate::sys::clock::since_1970;

/// OpenTelemetry's own defaults: spans that wait, spans in one message, and for how long the first of them waits for others.
const WAITING_MAX: usize = 2_048;
const BATCH_MAX: usize = 512;
const BATCH_WAIT: Duration = Duration::from_secs(5);
/// For reaching the collector, and for its answer.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// What the sampling rate is a part of.
const MILLION: u32 = 1_000_000;
/// OpenTelemetry's numbers.
const KIND_SERVER: i32 = 2;
const STATUS_ERROR: i32 = 2;

/// Makes spans, and has them sent.
pub struct Tracer {
    spans: mpsc::Sender<otlp::Span>,
    sampled_per_million: u32,
}

/// A call under way.
pub struct Span {
    spans: mpsc::Sender<otlp::Span>,
    /// On the heap, as few calls have one.
    span: Box<otlp::Span>,
}

/// What a client says of the trace that its call belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Parent {
    trace_id: [u8; 16],
    span_id: [u8; 8],
    is_sampled: bool,
}

impl Tracer {
    /// Call it inside the runtime. When the tracer is gone, what waits is sent.
    pub fn start(settings: &Traces) -> Tracer {
        let (spans, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(export(settings.clone(), waiting));
        Tracer { spans, sampled_per_million: settings.sampled_per_million }
    }

    /// The span of a call that begins now, if it is sampled.
    pub fn span(&self, path: &str, headers: &HeaderMap) -> Option<Span> {
        let parent = headers.get("traceparent").and_then(|value| Parent::parse(value.to_str().ok()?));
        let is_sampled = match parent {
            Some(parent) => parent.is_sampled,
            None => rand::random_range(0..MILLION) < self.sampled_per_million,
        };
        if !is_sampled {
            return None;
        }
        let name = path.trim_start_matches('/');
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let trace_id = parent.map_or_else(rand::random::<[u8; 16]>, |parent| parent.trace_id);
        let span = otlp::Span {
            trace_id: trace_id.to_vec().into(),
            span_id: rand::random::<[u8; 8]>().to_vec().into(),
            parent_span_id: parent.map_or_else(Vec::new, |parent| parent.span_id.to_vec()).into(),
            name: name.to_owned(),
            kind: KIND_SERVER,
            start_time_unix_nano: now(),
            attributes: vec![text("rpc.system", "grpc"), text("rpc.service", service), text("rpc.method", method)],
            ..Default::default()
        };
        Some(Span { spans: self.spans.clone(), span: Box::new(span) })
    }
}

impl Span {
    /// The call has ended with this code of gRPC.
    pub fn end(self, code: i32) {
        let Span { spans, mut span } = self;
        span.end_time_unix_nano = now();
        span.attributes.push(attribute("rpc.grpc.status_code", Value::IntValue(code.into())));
        // What the client did wrong is no error of the server.
        let is_error = matches!(
            Code::from_i32(code),
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        );
        span.status = is_error.then_some(otlp::Status { code: STATUS_ERROR });
        // Without room it is dropped.
        let _ = spans.try_send(*span);
    }
}

impl Parent {
    /// Reads `00-TRACE-SPAN-FLAGS`, in hexadecimal digits (W3C Trace Context); later versions may have more behind it.
    fn parse(text: &str) -> Option<Parent> {
        let mut parts = text.split('-');
        let version = parts.next()?;
        let (mut trace_id, mut span_id, mut flags) = ([0; 16], [0; 8], [0; 1]);
        hex::decode_to_slice(parts.next()?, &mut trace_id).ok()?;
        hex::decode_to_slice(parts.next()?, &mut span_id).ok()?;
        hex::decode_to_slice(parts.next()?, &mut flags).ok()?;
        let is_valid = version.len() == 2 && version != "ff" && trace_id != [0; 16] && span_id != [0; 8];
        is_valid.then_some(Parent { trace_id, span_id, is_sampled: flags[0] & 1 == 1 })
    }
}

fn now() -> u64 {
    u64::try_from(since_1970().as_nanos()).unwrap_or(u64::MAX)
}

fn attribute(key: &str, value: Value) -> otlp::KeyValue {
    otlp::KeyValue { key: key.to_owned(), value: Some(otlp::AnyValue { value: Some(value) }) }
}

fn text(key: &str, value: &str) -> otlp::KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

async fn export(settings: Traces, mut waiting: mpsc::Receiver<otlp::Span>) {
    let mut attributes = vec![text("service.name", &settings.service_name)];
    if !settings.instance_id.is_empty() {
        attributes.push(text("service.instance.id", &settings.instance_id));
    }
    let endpoint = match Endpoint::from_shared(format!("http://{}", settings.address)) {
        Ok(endpoint) => endpoint.connect_timeout(EXPORT_TIMEOUT).timeout(EXPORT_TIMEOUT),
        Err(error) => {
            tracing::error!(%error, address = settings.address, "--distributed-tracing-address is no host:port; no traces are sent");
            return;
        }
    };
    let mut client = TraceServiceClient::new(endpoint.connect_lazy());
    let mut spans = Vec::new();
    while waiting.recv_many(&mut spans, BATCH_MAX).await > 0 {
        let until = Instant::now() + BATCH_WAIT;
        while spans.len() < BATCH_MAX
            && let Ok(Some(span)) = tokio::time::timeout_at(until, waiting.recv()).await
        {
            spans.push(span);
        }
        let count = spans.len();
        let resource = Some(otlp::Resource { attributes: attributes.clone() });
        let scope_spans = vec![otlp::ScopeSpans { spans: std::mem::take(&mut spans) }];
        let request =
            otlp::ExportTraceServiceRequest { resource_spans: vec![otlp::ResourceSpans { resource, scope_spans }] };
        if let Err(status) = client.export(request).await {
            tracing::warn!(
                spans = count,
                error = status.message(),
                "the collector did not take traces; they are dropped"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use quorate_api::otlp::trace_service_server::{TraceService, TraceServiceServer};
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, Status};

    use super::*;

    /// Hands on what it is sent.
    struct Collector(mpsc::Sender<otlp::ExportTraceServiceRequest>);

    #[tonic::async_trait]
    impl TraceService for Collector {
        async fn export(
            &self,
            request: Request<otlp::ExportTraceServiceRequest>,
        ) -> Result<Response<otlp::ExportTraceServiceResponse>, Status> {
            self.0.send(request.into_inner()).await.unwrap();
            Ok(Response::new(otlp::ExportTraceServiceResponse {}))
        }
    }

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    fn headers(traceparent: &str) -> HeaderMap {
        HeaderMap::from_iter([(
            http::HeaderName::from_static("traceparent"),
            HeaderValue::from_str(traceparent).unwrap(),
        )])
    }

    #[tokio::test]
    async fn sampled_calls_reach_the_collector_as_spans_of_their_trace() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, mut taken) = mpsc::channel(1);
        let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(Collector(sender)));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let (service_name, instance_id) = ("etcd".to_owned(), "m1".to_owned());
        let tracer = Tracer::start(&Traces { address, service_name, instance_id, sampled_per_million: 0 });
        let path = "/etcdserverpb.KV/Range";
        assert!(tracer.span(path, &HeaderMap::new()).is_none(), "none is drawn");
        assert!(tracer.span(path, &headers(&format!("00-{TRACE}-00f067aa0ba902b7-00"))).is_none());
        let span = tracer.span(path, &headers(&format!("00-{TRACE}-00f067aa0ba902b7-01"))).unwrap();
        span.end(Code::Unavailable as i32);
        drop(tracer);
        let sent = taken.recv().await.unwrap().resource_spans.remove(0);
        assert_eq!(
            sent.resource.unwrap().attributes,
            [text("service.name", "etcd"), text("service.instance.id", "m1")]
        );
        let span = &sent.scope_spans[0].spans[0];
        assert_eq!((hex::encode(&span.trace_id), span.name.as_str()), (TRACE.to_owned(), "etcdserverpb.KV/Range"));
        assert_eq!(hex::encode(&span.parent_span_id), "00f067aa0ba902b7");
        assert!(span.span_id.len() == 8 && span.start_time_unix_nano <= span.end_time_unix_nano);
        assert_eq!(span.status, Some(otlp::Status { code: STATUS_ERROR }));
        assert_eq!(span.attributes.last(), Some(&attribute("rpc.grpc.status_code", Value::IntValue(14))));
    }

    #[test]
    fn what_is_no_trace_context_is_taken_for_none() {
        assert!(Parent::parse(&format!("00-{TRACE}-00f067aa0ba902b7-01")).unwrap().is_sampled);
        assert!(Parent::parse(&format!("01-{TRACE}-00f067aa0ba902b7-03-more")).unwrap().is_sampled);
        for text in
            ["", "00", "00-1-2-3", &format!("ff-{TRACE}-00f067aa0ba902b7-01"), &format!("00-{TRACE}-{:016}-01", 0)]
        {
            assert_eq!(Parent::parse(text), None, "{text:?}");
        }
    }
}
