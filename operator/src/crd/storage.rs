//! `spec.storage`: the volume of each member and what becomes of it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pods::QuantityText;
use super::schema::{and_if_changed, rules};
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

/// One volume a member, or two.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[schemars(extend("x-kubernetes-validations" = rules(&[
    ("has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)", "storage.storageClassName cannot be changed or set later: create a new cluster with the other class"),
    ("has(self.walStorage) == has(oldSelf.walStorage) && (!has(self.walStorage) || has(self.walStorage.storageClassName) == has(oldSelf.walStorage.storageClassName) && (!has(self.walStorage.storageClassName) || self.walStorage.storageClassName == oldSelf.walStorage.storageClassName))", "storage.walStorage cannot be added or removed later, and its storageClassName cannot be changed: keep it as it was when the cluster was created, or create a new cluster with the other"),
    ("!has(self.maxSize) || !isQuantity(string(self.maxSize)) || !isQuantity(string(self.size)) || quantity(string(self.maxSize)).compareTo(quantity(string(self.size))) >= 0", "storage.maxSize must not be smaller than storage.size"),
])))]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Size of each volume. It may grow at any time, where the storage class allows that, and shrink to status.storage.minCapacity: a
    /// growth that failed can be taken back.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.size")))]
    pub size: String,
    /// Size up to which the operator enlarges the volume of a full disk, by half each time; it never does when absent.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "spelling::optional_quantity")]
    #[schemars(with = "Option<QuantityText>")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.maxSize")))]
    pub max_size: Option<String>,
    /// Storage class; the cluster's default when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// A second volume for the write-ahead log of each member, so that its syncs do not wait for the data's disk; on the data's volume
    /// when absent. It cannot be added or removed later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wal_storage: Option<WalStorageSpec>,
    /// What becomes of volumes that are no longer in use.
    #[serde(default)]
    pub retention: StorageRetention,
}

/// The volume of each member's write-ahead log.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct WalStorageSpec {
    /// Size of each volume. The log holds what the database has not yet on disk and raft.snapshotEntries entries, in segments of 64 MiB,
    /// two more of them in reserve, and up to a sixteenth of the volume (4 GiB at most) for members that catch up. It may grow at any time,
    /// and shrink to status.storage.minWalCapacity, as storage.size does.
    #[serde(deserialize_with = "spelling::quantity")]
    #[schemars(with = "QuantityText")]
    #[schemars(extend("x-kubernetes-validations" = size_rules("storage.walStorage.size")))]
    pub size: String,
    /// Storage class; the cluster's default when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
}

/// What becomes of volumes.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageRetention {
    /// When the QuorateCluster is deleted. Retain also keeps the operator's record and the certificate authorities, so that a new
    /// QuorateCluster of the same name can adopt the disks.
    pub when_deleted: VolumePolicy,
    /// When the member was removed by scaling in.
    pub when_scaled: VolumePolicy,
}

impl Default for StorageRetention {
    fn default() -> Self {
        Self { when_deleted: VolumePolicy::Retain, when_scaled: VolumePolicy::Delete }
    }
}

/// Keep the volume claim or delete it.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VolumePolicy {
    Retain,
    Delete,
}
