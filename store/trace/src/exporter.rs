//! Exports spans to a collector, with OTLP over gRPC. Spans are sent in batches from a bounded queue, so a slow or
//! unreachable collector loses spans and never delays the traced work.

use std::num::NonZeroU16;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

use crate::failures::Logged;

/// The sampling rate that records every trace. etcd and Kubernetes also count per million.
pub const MILLION: u32 = 1_000_000;

/// How long a stopping process waits for the last spans. An unreachable collector must not delay a restart noticeably.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The collector, and the identity under which spans are reported.
#[derive(Debug, Clone, Copy)]
pub struct Settings<'a> {
    /// The collector's `host:port`. The connection has no TLS, as in etcd.
    pub address: &'a str,
    pub service_name: &'a str,
    /// Omitted if empty.
    pub instance_id: &'a str,
    /// The sampling rate for spans without a parent. Other spans follow their parent's decision.
    pub sampled_per_million: u32,
}

/// The variables that ask an OpenTelemetry exporter to use TLS.
const TLS_VARIABLES: [&str; 2] = ["OTEL_EXPORTER_OTLP_CERTIFICATE", "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE"];

/// The exporter cannot be created.
#[derive(Debug, thiserror::Error)]
#[error("cannot export traces to {address:?}: {source}. Use the host:port of a collector that accepts OTLP over gRPC")]
pub struct Error {
    address: String,
    source: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("the address needs a port from 1 to 65535, and TLS and credentials are not supported")]
    Address,
    #[error("{0} is set, but TLS is not supported")]
    Tls(&'static str),
    #[error(transparent)]
    Build(ExporterBuildError),
}

/// The URL for a collector's address. As in Go's gRPC, the address may start with `dns:///`, and an empty host means
/// localhost. `http://`, the usual spelling for OTLP, is accepted too.
fn endpoint(address: &str) -> Option<String> {
    let address = ["dns:///", "http://"].iter().find_map(|scheme| address.strip_prefix(scheme)).unwrap_or(address);
    let (host, port) = address.rsplit_once(':').filter(|(host, _)| !host.contains(['/', '@']))?;
    let port: NonZeroU16 = port.parse().ok()?;
    Some(format!("http://{}:{port}", if host.is_empty() { "localhost" } else { host }))
}

/// A running exporter. Cheap to clone.
#[derive(Clone)]
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Starts the exporter in the current Tokio runtime. It connects when it has the first spans.
    ///
    /// # Errors
    /// The address, or an `OTEL_EXPORTER_OTLP_*` environment variable, is invalid.
    pub fn start(settings: Settings<'_>) -> Result<Exporter, Error> {
        let Settings { address, service_name, instance_id, sampled_per_million } = settings;
        // A password must not reach the log.
        let shown = address.rsplit_once('@').map_or_else(|| address.to_owned(), |(_, rest)| format!("***@{rest}"));
        let error = |source| Error { address: shown.clone(), source };
        let endpoint = endpoint(address).ok_or_else(|| error(Cause::Address))?;
        // The library would ignore these, and send `OTEL_EXPORTER_OTLP_HEADERS`, which may hold a key, in plaintext.
        if let Some(variable) =
            TLS_VARIABLES.into_iter().find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
        {
            return Err(error(Cause::Tls(variable)));
        }
        let exporter = SpanExporter::builder().with_tonic().with_endpoint(endpoint).build();
        let exporter = exporter.map_err(|source| error(Cause::Build(source)))?;
        let instance = (!instance_id.is_empty()).then(|| KeyValue::new("service.instance.id", instance_id.to_owned()));
        let resource = Resource::builder().with_service_name(service_name.to_owned()).with_attributes(instance).build();
        let roots = Sampler::TraceIdRatioBased(f64::from(sampled_per_million) / f64::from(MILLION));
        let provider = SdkTracerProvider::builder()
            .with_resource(resource)
            .with_sampler(Sampler::ParentBased(Box::new(roots)))
            .with_batch_exporter(Logged::new(exporter, address));
        Ok(Exporter(provider.build()))
    }

    /// The layer that passes a subscriber's spans to this exporter.
    pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(&self) -> impl Layer<S> + use<S> {
        let layer = tracing_opentelemetry::layer().with_tracer(self.0.tracer("quorate"));
        layer.with_location(false).with_threads(false).with_target(false).with_tracked_inactivity(false)
    }

    /// Sends the queued spans and stops the exporter, within [`FLUSH_TIMEOUT`].
    pub async fn shutdown(&self) {
        let provider = self.0.clone();
        // The SDK blocks until the export, which runs in this runtime, has finished. `Logged` logs a failed export.
        let _ = tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_forms_of_etcd_are_accepted_and_unusable_ones_are_not() {
        for address in ["localhost:4317", ":4317", "dns:///localhost:4317", "http://localhost:4317"] {
            assert_eq!(endpoint(address).as_deref(), Some("http://localhost:4317"), "{address}");
        }
        assert_eq!(endpoint("[::1]:4317").as_deref(), Some("http://[::1]:4317"));
        for address in ["", "localhost", "localhost:0", "localhost:99999", "https://localhost:4317"] {
            assert_eq!(endpoint(address), None, "{address}");
        }
    }

    #[tokio::test]
    async fn an_invalid_address_is_named_in_the_error() {
        let settings = Settings { address: "no host", service_name: "etcd", instance_id: "", sampled_per_million: 0 };
        let error = Exporter::start(settings).err().unwrap().to_string();
        assert!(error.starts_with("cannot export traces to \"no host\"") && error.contains("host:port"), "{error}");
    }
}
