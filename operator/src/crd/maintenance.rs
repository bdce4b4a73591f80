//! `spec.maintenance`: defragmentation, compaction and maintenance windows.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::pods::QuantityText;
use super::spelling;

/// Maintenance of healthy members. Repairs do not wait for a window.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct MaintenanceSpec {
    /// Windows in which defragmentation may start. A running defragmentation finishes after its window closes. Repairs and updates ignore
    /// windows. Defaults to any time.
    #[schemars(length(max = 16))]
    pub windows: Vec<WindowSpec>,
    /// Enables automatic defragmentation: one member at a time, the leader last, and only while all members are serving. Disabled by
    /// default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defragmentation: Option<DefragmentationSpec>,
    /// Compacts the entire history when the data reaches limits.quotaBytes, so that writes can resume. Clients that watch or read an
    /// earlier revision must then resynchronize. Defaults to false.
    pub compact_when_full: bool,
}

/// A recurring maintenance window.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WindowSpec {
    /// Start of the window, as a five-field cron expression such as `0 2 * * SUN` or a macro such as @weekly.
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = super::backup::schedule_rules()))]
    pub schedule: String,
    /// Length of the window, in seconds. From 60 to 86400. Defaults to 3600.
    #[serde(default = "duration_seconds")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 60 && self <= 86400", "maintenance.windows.durationSeconds must be from 60 to 86400")])))]
    pub duration_seconds: i64,
    /// IANA time zone of the schedule, such as Europe/Berlin. Defaults to Etc/UTC.
    #[serde(default = "time_zone")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: String,
}

fn duration_seconds() -> i64 {
    3_600
}

fn time_zone() -> String {
    "Etc/UTC".to_owned()
}

/// The threshold for automatic defragmentation.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct DefragmentationSpec {
    /// Reclaimable space (dbSize minus dbSizeInUse in `etcdctl endpoint status`) at which a member is defragmented. From 1Mi to 100Gi.
    /// Defaults to 200Mi.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("isQuantity(string(self)) && quantity(string(self)).compareTo(quantity('1Mi')) >= 0 && quantity(string(self)).compareTo(quantity('100Gi')) <= 0", "maintenance.defragmentation.minReclaimable must be a quantity from 1Mi to 100Gi, such as 200Mi")])))]
    pub min_reclaimable: String,
}

impl Default for DefragmentationSpec {
    fn default() -> Self {
        Self { min_reclaimable: "200Mi".to_owned() }
    }
}
