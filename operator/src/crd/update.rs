//! `spec.update`: rolling updates and version upgrades.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;

/// Settings of rolling updates.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct UpdateSpec {
    /// Seconds that an updated member must serve before the next one is updated. A failure in this period, such as an OOM kill, stops the
    /// update at one member. From 0 to 3600. Defaults to 60.
    #[schemars(extend("x-kubernetes-validations" = rules(&[("self >= 0 && self <= 3600", "update.soakSeconds must be from 0 to 3600")])))]
    pub soak_seconds: i64,
    /// Rolling update strategy. Automatic updates all members, one at a time. Canary updates one member, and waits until you set Automatic.
    /// Manual updates a member when a QuorateOperation restarts it. While an update is held back, lost pods are recreated with the previous
    /// settings. Defaults to Automatic.
    pub strategy: UpdateStrategy,
    /// Pauses rolling updates. A member that is being updated finishes its update. Pods that are not running are still recreated from the
    /// current spec. Defaults to false.
    pub paused: bool,
    /// Controls when the features of a new minor version are enabled, after which returning to the previous version requires a downgrade.
    /// Automatic: when all members have served on the new version for soakSeconds. Manual: when a QuorateOperation requests
    /// finalizeUpgrade. Defaults to Automatic.
    pub finalize: Finalize,
}

impl Default for UpdateSpec {
    fn default() -> Self {
        Self { soak_seconds: 60, strategy: UpdateStrategy::Automatic, paused: false, finalize: Finalize::Automatic }
    }
}

/// A rolling update strategy.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UpdateStrategy {
    Automatic,
    Canary,
    Manual,
}

/// Whether upgrades are finalized automatically or on request.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Finalize {
    Automatic,
    Manual,
}
