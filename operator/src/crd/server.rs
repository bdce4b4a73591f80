//! `spec.server` and `spec.logLevel`: typed settings of the server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::pods::QuantityText;

/// Settings that the server reads at startup.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerSpec {
    /// Automatic history compaction. Disabled by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_compaction: Option<AutoCompactionSpec>,
    /// Memory for requests, responses, watches and peers, from 64Mi. Defaults to a quarter of the container's memory limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("isQuantity(string(self)) && quantity(string(self)).compareTo(quantity('64Mi')) >= 0", "server.memoryBudget must be a quantity of at least 64Mi, such as 512Mi")])))]
    pub memory_budget: Option<QuantityText>,
    /// Serves etcd's v2 API. Defaults to false.
    pub enable_v2: bool,
    /// Keeps compacted history for `quoratectl log`, `diff` and `undo`. Deleted values stay on the volumes that long. Disabled by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<HistorySpec>,
    /// Writes one JSON line for each key change to the pods' standard output, without values. Defaults to false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_log: Option<bool>,
}

/// The limits of the compacted history that each member keeps.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct HistorySpec {
    /// Maximum age, as a number with the unit s, m or h, such as 24h.
    #[schemars(length(max = 8))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[1-9][0-9]{0,5}[smh]$')", "server.history.retention must be a number of up to six digits with the unit s, m or h, such as 24h")])))]
    pub retention: String,
    /// Maximum size, from 1Mi. It does not count against the quota. Defaults to the size of the quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("isQuantity(string(self)) && quantity(string(self)).compareTo(quantity('1Mi')) >= 0", "server.history.maxSize must be a quantity of at least 1Mi, such as 4Gi")])))]
    pub max_size: Option<QuantityText>,
}

/// How much history is retained.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[schemars(extend("x-kubernetes-validations" = rules(&[("has(self.period) != has(self.revisions)", "server.autoCompaction must set exactly one of period and revisions")])))]
#[serde(rename_all = "camelCase", default)]
pub struct AutoCompactionSpec {
    /// Age of the retained history, as a number with the unit s, m or h, such as 5m or 24h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self.matches('^[1-9][0-9]{0,5}[smh]$')", "server.autoCompaction.period must be a number of up to six digits with the unit s, m or h, such as 5m")])))]
    pub period: Option<String>,
    /// Number of retained revisions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revisions: Option<i64>,
}

/// The minimum level that is logged.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

impl LogLevel {
    /// The value of `--log-level`.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}
