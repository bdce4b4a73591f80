//! `--enable-distributed-tracing`: the member's tracer, and the span of each sampled call.
//!
//! As in etcd, a client's `traceparent` decides whether its call is traced, and other calls are sampled at the configured
//! rate. The decision precedes the span, so a call that is not traced creates none.

use std::sync::{Arc, Mutex, PoisonError};

use http::HeaderMap;
use quorate_trace::{Exporter, MILLION, Settings, TRACEPARENT, TRACESTATE, TraceContext};
use tonic::Code;
use tracing::field::Empty;
use tracing::{Dispatch, info_span};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::{Layer, Registry};

use crate::config::Traces;

/// gRPC's names of its status codes, by number.
const CODE_NAMES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Creates and exports the spans of one member. Cheap to clone.
///
/// It has a subscriber separate from the log's, because several members can run in one process. Invariant: its spans are
/// never entered and have `parent: None`, since `tracing` would resolve both in the log's subscriber.
#[derive(Clone)]
pub struct Tracer {
    subscriber: Dispatch,
    /// `None` if the collector's address is invalid.
    exporter: Option<Exporter>,
    sampled_per_million: u32,
}

/// The span of a running call. A call whose span is dropped before [`Span::end`] was canceled.
pub struct Span {
    call: Arc<CallSpans>,
    code: Code,
}

/// The open spans of a traced call.
pub(crate) struct CallSpans {
    /// The `respond` span. It is declared first, so that it ends before its parent.
    responding: Mutex<Option<tracing::Span>>,
    span: tracing::Span,
    pub context: TraceContext,
}

impl Tracer {
    /// Starts the exporter in the current runtime. An invalid address is logged, and nothing is traced.
    pub fn start(settings: &Traces) -> Tracer {
        let Traces { address, service_name, instance_id, sampled_per_million } = settings;
        let exporter = Exporter::start(Settings { address, service_name, instance_id, sampled_per_million: MILLION });
        let exporter = exporter.inspect_err(|error| tracing::error!(%error, "tracing is disabled")).ok();
        if exporter.is_some() {
            tracing::info!(address, service_name, instance_id, sampled_per_million, "distributed tracing is enabled");
        }
        let own = filter_fn(|site| site.is_span() && site.target().starts_with("quorate::"));
        let layer = exporter.as_ref().map(Exporter::layer).with_filter(own.with_max_level_hint(tracing::Level::INFO));
        let subscriber = Dispatch::new(Registry::default().with(layer));
        Tracer { subscriber, exporter, sampled_per_million: *sampled_per_million }
    }

    /// Starts the span of a call, if the call is sampled.
    pub fn span(&self, path: &str, headers: &HeaderMap) -> Option<Span> {
        let parent = headers.get(TRACEPARENT).and_then(|value| TraceContext::parse(value.to_str().ok()?));
        let draw = || rand::random_range(0..MILLION) < self.sampled_per_million;
        if !parent.as_ref().map_or_else(draw, TraceContext::is_sampled) {
            return None;
        }
        let state = headers.get(TRACESTATE).and_then(|value| value.to_str().ok());
        let parent = parent.map(|parent| parent.with_state(state.unwrap_or_default()));
        let name = path.trim_start_matches('/');
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let span = self.child(parent.as_ref(), || {
            info_span!(
                parent: None,
                "call",
                otel.name = name,
                otel.kind = "server",
                otel.status_description = Empty,
                rpc.system = "grpc",
                rpc.system.name = "grpc",
                rpc.service = service,
                rpc.method = method,
                rpc.grpc.status_code = Empty,
                rpc.response.status_code = Empty,
            )
        });
        let context = TraceContext::of(&span)?;
        Some(Span { call: Arc::new(CallSpans { responding: Mutex::default(), span, context }), code: Code::Cancelled })
    }

    /// Creates a span in this tracer's subscriber.
    pub(super) fn child(&self, parent: Option<&TraceContext>, create: impl FnOnce() -> tracing::Span) -> tracing::Span {
        let span = tracing::dispatcher::with_default(&self.subscriber, create);
        parent.inspect(|parent| parent.adopt(&span));
        span
    }

    /// Sends the remaining spans.
    pub(crate) async fn shutdown(&self) {
        if let Some(exporter) = &self.exporter {
            exporter.shutdown().await;
        }
    }
}

impl Span {
    pub(crate) fn spans(&self) -> Arc<CallSpans> {
        self.call.clone()
    }

    /// Ends the call with this gRPC status code.
    pub fn end(mut self, code: i32) {
        self.code = Code::from_i32(code);
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        self.call.span.record("rpc.grpc.status_code", self.code as i64);
        let name = CODE_NAMES[self.code as usize];
        self.call.span.record("rpc.response.status_code", name);
        // By OpenTelemetry's conventions, a client's mistake is not an error of the server. A description
        // gives the span the status `error`.
        if matches!(
            self.code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        ) {
            self.call.span.record("otel.status_description", name);
        }
    }
}

impl CallSpans {
    /// Starts the `respond` span, which lasts until the call ends.
    pub fn respond(&self, tracer: &Tracer) {
        let span = tracer.child(Some(&self.context), || info_span!(parent: None, "respond"));
        *self.responding.lock().unwrap_or_else(PoisonError::into_inner) = Some(span);
    }
}
