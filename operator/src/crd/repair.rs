//! `spec.repair`: automatic replacement of lost members.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// Automatic replacement of lost members.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Default)]
#[serde(rename_all = "camelCase", default)]
pub struct RepairSpec {
    /// Seconds to wait before replacing a member whose volume is bound to a deleted Node. The other members must be an up-to-date quorum. A
    /// node that is only unreachable never triggers a replacement. From 10 to 604800. Disabled by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 10 && self <= 604800", "repair.lostNodeSeconds must be from 10 to 604800 (a week)")])))]
    pub lost_node_seconds: Option<i64>,
}
