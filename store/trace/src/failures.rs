//! Logs the failures and the recovery of the export, with the collector's address.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};

/// The minimum time between two warnings. A collector that is down fails every batch, and there can be several per second.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// An exporter that logs its failures.
#[derive(Debug)]
pub(crate) struct Logged<E> {
    inner: E,
    address: String,
    outage: Mutex<Outage>,
}

impl<E> Logged<E> {
    pub fn new(inner: E, address: &str) -> Logged<E> {
        Logged { inner, address: address.to_owned(), outage: Mutex::default() }
    }
}

impl<E: SpanExporter> SpanExporter for Logged<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.inner.export(batch).await;
        let (mut outage, address) = (self.outage.lock().unwrap_or_else(PoisonError::into_inner), &self.address);
        match &result {
            Err(error) if outage.should_warn(Instant::now()) => {
                let error = cause(error);
                tracing::warn!(address, error, "cannot export spans to the tracing collector; they are dropped");
            }
            Ok(()) if outage.end() => tracing::info!(address, "the tracing collector accepts spans again"),
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

#[derive(Debug, Default)]
struct Outage {
    last_warning: Option<Instant>,
    /// Whether no export has succeeded since the last warning.
    is_open: bool,
}

impl Outage {
    fn should_warn(&mut self, now: Instant) -> bool {
        let is_due = self.last_warning.is_none_or(|last| now >= last + WARNING_INTERVAL);
        if is_due {
            *self = Outage { last_warning: Some(now), is_open: true };
        }
        is_due
    }

    /// Returns whether this success is the first after a warning.
    fn end(&mut self) -> bool {
        std::mem::take(&mut self.is_open)
    }
}

/// The error's text without the library's type names and repetitions.
fn cause(error: &OTelSdkError) -> String {
    let text = error.to_string();
    let mut parts: Vec<&str> =
        text.split_once("gRPC code: ").map_or(text.as_str(), |(_, cause)| cause).split(": ").collect();
    parts.dedup();
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flapping_collector_causes_one_warning_and_one_recovery_per_interval() {
        let (mut outage, start) = (Outage::default(), Instant::now());
        assert!(!outage.end());
        let mut fail_and_recover = |at| (outage.should_warn(at), outage.end());
        assert_eq!(fail_and_recover(start), (true, true));
        assert_eq!(fail_and_recover(start + WARNING_INTERVAL / 2), (false, false));
        assert_eq!(fail_and_recover(start + WARNING_INTERVAL), (true, true));
    }

    #[test]
    fn the_cause_has_no_type_names_or_repetitions() {
        let text = "TonicTracesClient export failed with gRPC code: Unavailable: dns error: dns error: no such host";
        assert_eq!(cause(&OTelSdkError::InternalFailure(text.to_owned())), "Unavailable: dns error: no such host");
    }
}
