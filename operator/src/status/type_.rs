//! The types of conditions.

pub const READY: &str = "Ready";
pub const RECONCILING: &str = "Reconciling";
pub const STALLED: &str = "Stalled";
pub const AVAILABLE: &str = "Available";
pub const QUORUM_LOST: &str = "QuorumLost";
pub const DEGRADED: &str = "Degraded";
pub const UP_TO_DATE: &str = "UpToDate";
pub const CERTIFICATES_READY: &str = "CertificatesReady";
pub const STORAGE_HEALTHY: &str = "StorageHealthy";
pub const CLUSTER_ID_CONSISTENT: &str = "ClusterIDConsistent";
pub const PROTECTION_REDUCED: &str = "ProtectionReduced";
pub const MAINTAINED: &str = "Maintained";
pub const DELETION_PROTECTED: &str = "DeletionProtected";
pub const PAUSED: &str = "Paused";
/// Present only with `spec.backup`.
pub const BACKUP_HEALTHY: &str = "BackupHealthy";
/// Present only with `spec.pods.env`.
pub(crate) const VARIABLES_RECOGNIZED: &str = "VariablesRecognized";
/// Present only with `spec.auth`.
pub(crate) const USERS_READY: &str = "UsersReady";
pub const ALL: [&str; 17] = [
    READY,
    RECONCILING,
    STALLED,
    AVAILABLE,
    QUORUM_LOST,
    DEGRADED,
    UP_TO_DATE,
    CERTIFICATES_READY,
    STORAGE_HEALTHY,
    CLUSTER_ID_CONSISTENT,
    PROTECTION_REDUCED,
    MAINTAINED,
    DELETION_PROTECTED,
    PAUSED,
    BACKUP_HEALTHY,
    VARIABLES_RECOGNIZED,
    USERS_READY,
];
