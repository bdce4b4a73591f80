//! The operator's own logs, metrics and traces. Logs go to standard error, as JSON or as human-readable lines.

pub mod http;
pub mod metrics;
pub mod traces;

use quorate_trace::Exporter;
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, ParseError};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    Json,
    Console,
}

/// Parses `--log-level`. The logging library would take an unknown word for a target, and then log nothing.
///
/// # Errors
/// A directive is neither a level nor `target=level`.
pub fn parse_filter(text: &str) -> Result<String, String> {
    // A target alone enables all of its levels.
    let is_target =
        |word: &str| word.contains(['=', '_', ':', '[']) || ["kube", "hyper", "tonic", "h2"].contains(&word);
    match text.split(',').find(|word| !is_target(word) && word.parse::<LevelFilter>().is_err()) {
        Some(word) => {
            Err(format!("{word:?} is not a level: use trace, debug, info, warn or error, or a list of target=level"))
        }
        None => Ok(text.to_owned()),
    }
}

/// Starts logging; `filter` is a level or a list of `target=level`.
pub fn start(filter: &str, format: Format) -> Result<(), ParseError> {
    start_with_traces(filter, format, None)
}

/// Like [`start`], and also sends traces to the exporter, if there is one. `filter` applies only to the logs.
pub fn start_with_traces(filter: &str, format: Format, exporter: Option<&Exporter>) -> Result<(), ParseError> {
    // The operator reports failed watches itself. kube would repeat each in debug format. `filter` can override this.
    let filter = EnvFilter::try_new(format!("kube_runtime::watcher=error,{filter}"))?.and(traces::hidden_from_logs());
    let logs = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let logs = match format {
        Format::Json => logs.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed(),
        Format::Console => logs.boxed(),
    };
    tracing_subscriber::registry().with(logs.with_filter(filter)).with(exporter.map(traces::layer)).init();
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_misspelled_log_level_is_rejected() {
        for valid in ["info", "WARN", "info,kube=debug", "quorate_operator"] {
            assert_eq!(super::parse_filter(valid).as_deref(), Ok(valid));
        }
        assert!(super::parse_filter("warning").unwrap_err().contains("\"warning\" is not a level"));
    }
}
