//! Logging in etcd's (zap's) format, by default to standard error, so that tools for etcd's log also work for
//! Quorate's.
//!
//! Every line has `level`, `ts`, `caller` and `msg`, followed by the event's fields. Values, passwords and tokens must
//! never be passed to an event. Each line is written whole and without buffering, so a crash loses none.

mod format;
mod journal;
mod rotation;
mod sink;

pub(crate) use rotation::LogFile;

use std::sync::Arc;

use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{FilterExt, Targets, filter_fn};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, Registry, reload};

use crate::config::{Log, LogFormat, LogLevel, LogOutput};
use crate::sys::rate_limit::allows_client;
use format::Line;
use sink::Sinks;

/// Crates that log at the configured level. Other crates log only from `warn`, or from `info` when the level is
/// `debug`.
const OWN_CRATES: [&str; 2] = ["quorate", "quorate_core"];

/// h2 reports why it resets a malformed stream only as a debug event of these modules.
const STREAM_REJECTIONS: [&str; 3] = ["h2::server", "h2::codec::framed_read", "h2::proto::streams::recv"];

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("--log-outputs: cannot open {path} for appending: {source}")]
    Open { path: String, source: std::io::Error },
    #[error("can't find journal ({path}: {source})")]
    Journal { path: &'static str, source: std::io::Error },
    #[error("a logger is already installed in this process")]
    Installed,
}

/// A handle to the installed logger.
#[derive(Clone)]
pub struct Handle {
    level: reload::Handle<Targets, Registry>,
    output: Arc<Output>,
}

struct Output {
    format: LogFormat,
    sinks: Sinks,
}

impl Output {
    fn write(&self, line: &Line) {
        self.sinks.write(line.level(), line.render(self.format).as_bytes());
    }
}

/// Installs the process-wide logger, and a hook that logs any panic and aborts: a member with a dead thread would
/// otherwise still look alive.
///
/// # Errors
/// An output cannot be opened, or a logger is already installed.
pub fn install(settings: &Log) -> Result<Handle, Error> {
    let output = Arc::new(Output {
        format: settings.format,
        sinks: Sinks::open(&settings.outputs, settings.rotation.as_ref())?,
    });
    let (filter, level) = reload::Layer::new(targets(settings.level));
    // h2's event for each frame stays disabled at its call site.
    let filter = filter.and(filter_fn(|site| !is_h2_debug(site) || site.fields().len() == 1));
    let layer = ZapLayer { output: output.clone() };
    tracing::subscriber::set_global_default(Registry::default().with(layer.with_filter(filter)))
        .map_err(|_| Error::Installed)?;
    let handle = Handle { level, output };
    abort_on_panic(handle.clone());
    Ok(handle)
}

impl Handle {
    /// Changes the level of everything logged from now on.
    pub fn set_level(&self, level: LogLevel) {
        self.level.reload(targets(level)).expect("the subscriber lives as long as the process");
    }

    /// Writes a `fatal` line, regardless of the configured level. The caller then exits the process.
    pub fn fatal(&self, message: &str, error: &dyn std::error::Error) {
        let mut line = Line::new("fatal", "main", message);
        line.field("error", error.to_string().into());
        self.output.write(&line);
    }
}

fn targets(level: LogLevel) -> Targets {
    let own = match level {
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Panic | LogLevel::Fatal => LevelFilter::OFF,
    };
    let foreign = if level == LogLevel::Debug { LevelFilter::INFO } else { own.min(LevelFilter::WARN) };
    let rejections = if own >= LevelFilter::WARN { LevelFilter::DEBUG } else { own };
    Targets::new()
        .with_default(foreign)
        .with_targets(STREAM_REJECTIONS.map(|name| (name, rejections)))
        .with_targets(OWN_CRATES.map(|name| (name, own)))
}

fn is_h2_debug(site: &tracing::Metadata<'_>) -> bool {
    *site.level() == Level::DEBUG && STREAM_REJECTIONS.contains(&site.target())
}

/// The cause in an event of h2 about a rejected stream, without the stream id and the header values that follow it.
fn stream_rejection(message: &str) -> Option<&str> {
    let prefixes = ["malformed headers: ", "stream error PROTOCOL_ERROR -- "];
    let cause = prefixes.into_iter().find_map(|prefix| message.strip_prefix(prefix))?;
    cause.split([';', '(']).next().map(str::trim_end)
}

/// Installs a hook that logs a panic of any thread and aborts the process.
fn abort_on_panic(handle: Handle) {
    std::panic::set_hook(Box::new(move |panic| {
        let message = panic.payload_as_str().unwrap_or("panic without a message");
        let caller = panic.location().map_or_else(String::new, |at| format::caller(at.file(), at.line()));
        let mut line = Line::new("panic", &caller, message);
        line.field("thread", std::thread::current().name().unwrap_or("unnamed").into());
        line.field("stacktrace", std::backtrace::Backtrace::force_capture().to_string().into());
        handle.output.write(&line);
        std::process::abort();
    }));
}

/// Turns events into lines.
struct ZapLayer {
    output: Arc<Output>,
}

impl<S: Subscriber> Layer<S> for ZapLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = Line::of(event);
        if !is_h2_debug(event.metadata()) {
            self.output.write(&line);
        } else if let Some(reason) = stream_rejection(line.message()).filter(|reason| allows_client("", reason)) {
            let mut line = Line::new("warn", "h2", "rejected stream");
            line.field("reason", reason.into());
            self.output.write(&line);
        }
    }
}

#[cfg(test)]
mod tests;
