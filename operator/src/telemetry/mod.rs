//! The operator's own logs, metrics and traces. Logs go to standard error, as JSON or as human-readable lines.

pub mod http;
pub mod metrics;
pub mod traces;

use quorate_trace::Exporter;
use tracing_subscriber::filter::{FilterExt as _, ParseError};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Json,
    Console,
}

/// Starts logging; `filter` is a level or a list of `target=level`.
pub fn start(filter: &str, format: Format) -> Result<(), ParseError> {
    start_with_traces(filter, format, None)
}

/// Like [`start`], and also sends traces to the exporter, if there is one. `filter` applies only to the logs.
pub fn start_with_traces(filter: &str, format: Format, exporter: Option<&Exporter>) -> Result<(), ParseError> {
    let filter = EnvFilter::try_new(filter)?.and(traces::hidden_from_logs());
    let logs = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let logs = match format {
        Format::Json => logs.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed(),
        Format::Console => logs.boxed(),
    };
    tracing_subscriber::registry().with(logs.with_filter(filter)).with(exporter.map(traces::layer)).init();
    Ok(())
}
