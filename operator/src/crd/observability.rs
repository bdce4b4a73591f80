//! `spec.observability`: where the members send their traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// Telemetry of the members.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct ObservabilitySpec {
    /// Exports the members' traces to an OpenTelemetry collector. Changing it starts a rolling update. Disabled by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing: Option<TracingSpec>,
}

/// Export of traces to an OpenTelemetry collector.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct TracingSpec {
    /// Address of the collector as host:port, such as otel-collector.monitoring:4317. It must accept OTLP over gRPC without TLS.
    #[schemars(length(max = 260))]
    #[schemars(extend("x-kubernetes-validations" = address_rules()))]
    pub address: String,

    /// Number of requests per million that start a trace, from 0 to 1000000. A request whose caller sends a trace context follows the
    /// caller's sampling decision. Defaults to 0.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 0 && self <= 1000000", "observability.tracing.samplingRatePerMillion must be from 0 to 1000000")])))]
    pub sampling_rate_per_million: i64,
}

/// A pattern for CEL's `matches`.
pub(super) const HOST_AND_PORT: &str = concat!(
    r"([A-Za-z0-9][-A-Za-z0-9.]*|\\[[0-9A-Fa-f:.]+\\])",
    ":([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])"
);

fn address_rules() -> serde_json::Value {
    let message = "observability.tracing.address must be host:port with a port from 1 to 65535 and no scheme, such as otel-collector.monitoring:4317";
    rules(&[(format!("self.matches('^{HOST_AND_PORT}$')").as_str(), message)])
}
