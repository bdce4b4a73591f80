//! What `quoratectl backup` reports to the process that runs it, such as the operator.

/// For an in-place restore, the operator sets this environment variable to the old cluster's revision. The revision bump then exceeds it
/// too, even if the destination has no backup of that cluster.
pub const SEEN_REVISION_VARIABLE: &str = "QUORATE_SEEN_REVISION";
/// The operator sets this environment variable for a backup. The cluster's spec names the destination, so a new timeline may take it over
/// unless continuous backup of the previous one is still running.
pub const MANAGED_VARIABLE: &str = "QUORATE_MANAGED_BACKUP";
/// `quoratectl backup restore` describes its destination and target to the server binary in this environment variable.
pub const RESTORE_SOURCE_VARIABLE: &str = "QUORATE_RESTORE_SOURCE";

/// The `reason` of a failure, in `--report` and in the status of `backup follow`. The names are stable. A reader must
/// accept unknown ones, which a later release may report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureReason {
    /// The cluster requires authentication, or a different user.
    ClusterRefuses,
    /// A backup is corrupt.
    Damaged,
    /// Any other failure.
    Failed,
    /// A signal stopped the command.
    Interrupted,
    /// Changes in the continuous backup are missing or corrupt.
    LogDamaged,
    /// No member responded, or the stream from it broke off.
    NoAnswer,
    /// The destination has no backup that matches the request.
    NoSuchBackup,
    /// A restore or a verification failed.
    NotRestored,
    /// The cluster's version cannot be backed up.
    NotSupported,
    /// A process was killed, probably for lack of memory.
    OutOfMemory,
    /// The destination is unavailable.
    PlaceFails,
    /// The destination is full.
    PlaceFull,
    /// The destination's URL or settings are invalid.
    PlaceInvalid,
    /// The bucket or directory does not exist.
    PlaceMissing,
    /// The destination denied access, or there are no credentials.
    PlaceRefuses,
    /// Another cluster owns the destination.
    PlaceTaken,
    /// The cluster's data was rolled back.
    SetBack,
    /// The encryption key is missing, wrong or unexpected.
    WrongKey,
}

impl FailureReason {
    /// Every reason of this release.
    pub const ALL: [Self; 18] = [
        Self::ClusterRefuses,
        Self::Damaged,
        Self::Failed,
        Self::Interrupted,
        Self::LogDamaged,
        Self::NoAnswer,
        Self::NoSuchBackup,
        Self::NotRestored,
        Self::NotSupported,
        Self::OutOfMemory,
        Self::PlaceFails,
        Self::PlaceFull,
        Self::PlaceInvalid,
        Self::PlaceMissing,
        Self::PlaceRefuses,
        Self::PlaceTaken,
        Self::SetBack,
        Self::WrongKey,
    ];

    /// The name in a report.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ClusterRefuses => "ClusterRefuses",
            Self::Damaged => "Damaged",
            Self::Failed => "Failed",
            Self::Interrupted => "Interrupted",
            Self::LogDamaged => "LogDamaged",
            Self::NoAnswer => "NoAnswer",
            Self::NoSuchBackup => "NoSuchBackup",
            Self::NotRestored => "NotRestored",
            Self::NotSupported => "NotSupported",
            Self::OutOfMemory => "OutOfMemory",
            Self::PlaceFails => "PlaceFails",
            Self::PlaceFull => "PlaceFull",
            Self::PlaceInvalid => "PlaceInvalid",
            Self::PlaceMissing => "PlaceMissing",
            Self::PlaceRefuses => "PlaceRefuses",
            Self::PlaceTaken => "PlaceTaken",
            Self::SetBack => "SetBack",
            Self::WrongKey => "WrongKey",
        }
    }
}

impl From<FailureReason> for &'static str {
    fn from(reason: FailureReason) -> Self {
        reason.as_str()
    }
}
