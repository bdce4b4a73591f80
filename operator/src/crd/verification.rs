//! `verification`: the scratch volume on which a backup is restored to verify it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::rules;
use super::pods::QuantityText;
use super::storage::size_rules;

/// The verification of backups. It uses an emptyDir unless storageClassName or size asks for a PVC.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("!has(self.emptyDir) || !(has(self.storageClassName) || has(self.size))", "verification.emptyDir cannot be combined with storageClassName or size, which ask for a PVC: use emptyDir.sizeLimit"),
])))]
#[serde(rename_all = "camelCase", default)]
pub struct VerificationSpec {
    /// Restores each backup and compares its hash with the cluster's. If false, a backup is complete when it is stored. Defaults to true.
    pub enabled: bool,
    /// Restores on the ephemeral storage of the node. This is the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub empty_dir: Option<EmptyDirSpec>,
    /// Storage class of a temporary PVC. A class with reclaimPolicy Retain leaks a volume with each backup. If only size is set, the
    /// default storage class is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// Size of a temporary PVC. Defaults to the size of a member's volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("verification.size")))]
    pub size: Option<QuantityText>,
}

impl Default for VerificationSpec {
    fn default() -> Self {
        Self { enabled: true, empty_dir: None, storage_class_name: None, size: None }
    }
}

/// An emptyDir volume.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct EmptyDirSpec {
    /// Size at which the pod is evicted. Defaults to the size of a member's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("verification.emptyDir.sizeLimit")))]
    pub size_limit: Option<QuantityText>,
}
