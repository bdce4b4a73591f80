//! `spec.storage`: the volumes of each member, and their retention.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cel::{and_if_changed, rules};
use super::embedded::Metadata;
use super::pods::QuantityText;
use super::spelling;

/// The rule that rejects sizes such as `500m`, which is half a byte.
const AT_LEAST_1MI: &str = "!isQuantity(string(self)) || quantity(string(self)).compareTo(quantity('1Mi')) >= 0";

/// The rules of a volume size.
pub(super) fn size_rules(field: &str) -> serde_json::Value {
    let positive = "isQuantity(string(self)) && quantity(string(self)).isGreaterThan(quantity('0')) && quantity(string(self)).isLessThan(quantity('8Ei'))";
    let rules = rules(&[(positive, &format!("{field} must be a positive quantity below 8Ei, such as 10Gi"))]);
    let hint = format!(
        "{field} must be at least 1Mi: a plain number is bytes and m is thousandths of a byte; write 500Mi or 10Gi"
    );
    and_if_changed(rules, AT_LEAST_1MI, &hint)
}

/// Each member's data volume, and an optional WAL volume.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.replaceVolumes) && self.replaceVolumes || has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)", "storage.storageClassName cannot be changed or set later, unless storage.replaceVolumes is true"),
    ("has(self.walStorage) == has(oldSelf.walStorage) && (!has(self.walStorage) || has(self.replaceVolumes) && self.replaceVolumes || has(self.walStorage.storageClassName) == has(oldSelf.walStorage.storageClassName) && (!has(self.walStorage.storageClassName) || self.walStorage.storageClassName == oldSelf.walStorage.storageClassName))", "storage.walStorage cannot be added or removed later, and its storageClassName cannot be changed without storage.replaceVolumes: keep it as it was when the cluster was created, or create a new cluster with the other settings"),
    ("!has(self.maxSize) || !isQuantity(string(self.maxSize)) || !isQuantity(string(self.size)) || quantity(string(self.maxSize)).compareTo(quantity(string(self.size))) >= 0", "storage.maxSize must not be smaller than storage.size"),
])))]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Size of each member's data volume. Can be increased if the storage class allows expansion. To cancel a failed expansion, it can be
    /// lowered as far as status.storage.minCapacity.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.size")))]
    pub size: String,
    /// Enables automatic expansion: a full data volume grows by 50% at a time, up to this size. Disabled by default.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "spelling::optional_quantity")]
    #[schemars(with = "Option<QuantityText>")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.maxSize")))]
    pub max_size: Option<String>,
    /// StorageClass of the data volumes. Changing it requires replaceVolumes. Defaults to the default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// A separate volume for each member's write-ahead log (WAL), so that WAL syncs do not compete with database I/O. Cannot be added or
    /// removed later. By default, the WAL is on the data volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_storage: Option<WalStorageSpec>,
    /// PVC retention policy for cluster deletion and scale-in.
    #[serde(default)]
    pub retention: StorageRetention,
    /// Additional labels and annotations of the PVCs, including existing ones.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
    /// Allows changing a storage class or shrinking volumes. Each member whose volumes have another class or are too large is replaced,
    /// one at a time, and its volumes are deleted. Requires at least three members. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_volumes: bool,
}

/// The volume of each member's write-ahead log.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WalStorageSpec {
    /// Size of each WAL volume. It must hold all unflushed entries, raft.snapshotEntries entries, two spare segments of 64 MiB, and up to a
    /// sixteenth of the volume (at most 4 GiB) for lagging members. Can be increased, or lowered as far as status.storage.minWalCapacity.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.walStorage.size")))]
    pub size: String,
    /// StorageClass of the WAL volumes. Changing it requires replaceVolumes. Defaults to the default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

/// PVC retention policy for cluster deletion and scale-in.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageRetention {
    /// Policy for PVCs when the QuorateCluster is deleted. Retain also keeps the operator's record and the CAs, so that a new
    /// QuorateCluster with the same name can adopt the volumes. Defaults to Retain.
    pub when_deleted: VolumePolicy,
    /// Policy for the PVCs of members removed by a scale-in. Defaults to Delete.
    pub when_scaled: VolumePolicy,
}

impl Default for StorageRetention {
    fn default() -> Self {
        Self { when_deleted: VolumePolicy::Retain, when_scaled: VolumePolicy::Delete }
    }
}

/// Whether a PVC is retained or deleted.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VolumePolicy {
    Retain,
    Delete,
}
