//! `spec.maintenance`: what is done to members that are well, and when.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pods::QuantityText;
use super::schema::rules;
use super::spelling;

/// Maintenance of healthy members. Repairs do not wait for a window.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct MaintenanceSpec {
    /// Times in which it may begin; any time when there are none. What has begun is finished.
    #[schemars(length(max = 16))]
    pub windows: Vec<WindowSpec>,
    /// Defragments one member at a time, the leader last, while all members serve; no member is defragmented when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub defragmentation: Option<DefragmentationSpec>,
    /// Whether the history is given up when the data has reached limits.quotaBytes, so that writes go on. Whoever watches or reads from an
    /// earlier revision is refused then, and has to begin anew.
    pub compact_when_full: bool,
}

/// A time in which maintenance may begin.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WindowSpec {
    /// When it opens, in cron's five fields (minute, hour, day of the month, month, day of the week), such as 0 2 * * SUN, or a macro such as @weekly.
    #[schemars(length(min = 1, max = 128))]
    #[schemars(extend("x-kubernetes-validations" = super::backup::schedule_rules()))]
    pub schedule: String,
    /// How long it is open, in seconds.
    #[serde(default = "duration_seconds")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 60 && self <= 86400", "maintenance.windows.durationSeconds must be from 60 to 86400")])))]
    pub duration_seconds: i64,
    /// Time zone of the schedule, by its name in the IANA database such as Europe/Berlin.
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

/// Which members are defragmented.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct DefragmentationSpec {
    /// What a member must be able to give back: its dbSize less its dbSizeInUse, as `etcdctl endpoint status` shows them.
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
