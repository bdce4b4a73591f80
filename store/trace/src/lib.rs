//! OpenTelemetry tracing for the server and the operator: the OTLP exporter behind their `tracing` spans, and the trace
//! context that joins spans across processes.

mod context;
mod exporter;
mod failures;

pub use context::{TRACEPARENT, TRACESTATE, TraceContext};
pub use exporter::{Error, Exporter, MILLION, Settings};
