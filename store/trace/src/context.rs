//! W3C Trace Context: the identity of a span, as other processes receive it.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{SpanContext, TraceContextExt};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// The HTTP header and gRPC metadata key that carries a [`TraceContext`].
pub const TRACEPARENT: &str = "traceparent";
/// The header that carries vendor-specific state along with [`TRACEPARENT`].
pub const TRACESTATE: &str = "tracestate";

/// The size that W3C requires to be propagated. Every span of the trace holds a copy.
const STATE_BYTES_MAX: usize = 512;

/// The trace id, span id and sampling decision of a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext(SpanContext);

impl TraceContext {
    /// Parses the value of a `traceparent` header. Returns `None` if it is invalid.
    pub fn parse(traceparent: &str) -> Option<TraceContext> {
        // The propagator accepts fields of any width and with a sign, which W3C forbids.
        let digits = |field: &str| field.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(field.len());
        if !traceparent.split('-').map(digits).take(4).eq([2, 32, 16, 2].map(Some)) {
            return None;
        }
        let headers = HashMap::from([(TRACEPARENT.to_owned(), traceparent.to_owned())]);
        TraceContext::within(&TraceContextPropagator::new().extract_with_context(&Context::new(), &headers))
    }

    /// Adds the value of a `tracestate` header, which child spans inherit. An invalid or oversized value is ignored.
    pub fn with_state(self, tracestate: &str) -> TraceContext {
        let state = (tracestate.len() <= STATE_BYTES_MAX).then(|| tracestate.parse().ok()).flatten();
        let (trace, span, flags) = (self.0.trace_id(), self.0.span_id(), self.0.trace_flags());
        TraceContext(SpanContext::new(trace, span, flags, self.0.is_remote(), state.unwrap_or_default()))
    }

    /// The context of a span. Returns `None` if no [`Exporter`](crate::Exporter) receives the span.
    pub fn of(span: &Span) -> Option<TraceContext> {
        TraceContext::within(&span.context())
    }

    fn within(context: &Context) -> Option<TraceContext> {
        Some(context.span().span_context().clone()).filter(SpanContext::is_valid).map(TraceContext)
    }

    /// Whether the trace is recorded.
    pub fn is_sampled(&self) -> bool {
        self.0.is_sampled()
    }

    /// The value for a `traceparent` header.
    pub fn traceparent(&self) -> String {
        format!("00-{}-{}-{:02x}", self.0.trace_id(), self.0.span_id(), u8::from(self.is_sampled()))
    }

    /// Makes this context the parent of a span that has not been entered yet.
    pub fn adopt(&self, child: &Span) {
        // This fails only for a span that is not exported, which needs no parent.
        let _ = child.set_parent(Context::new().with_remote_span_context(self.0.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn a_traceparent_survives_a_round_trip_with_its_sampling_decision() {
        for (flags, is_sampled) in [("00", false), ("01", true)] {
            let header = format!("00-{TRACE}-00f067aa0ba902b7-{flags}");
            let context = TraceContext::parse(&header).unwrap();
            assert_eq!((context.traceparent(), context.is_sampled()), (header, is_sampled));
        }
    }

    #[test]
    fn a_later_version_may_have_more_fields() {
        assert!(TraceContext::parse(&format!("01-{TRACE}-00f067aa0ba902b7-03-more")).unwrap().is_sampled());
    }

    #[test]
    fn an_invalid_traceparent_is_ignored() {
        let (version, zero) = (format!("ff-{TRACE}-00f067aa0ba902b7-01"), format!("00-{TRACE}-{:016}-01", 0));
        let signed = format!("00-{TRACE}-+0f067aa0ba902b7-01");
        for header in ["", "00", "00-1-2-3", &version, &zero, &signed] {
            assert_eq!(TraceContext::parse(header), None, "{header:?}");
        }
    }

    #[test]
    fn a_span_without_an_exporter_has_no_context() {
        assert_eq!(TraceContext::of(&tracing::info_span!("unexported")), None);
    }
}
