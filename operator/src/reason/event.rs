//! Kubernetes events, and their reasons.

/// An event to be recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewEvent {
    pub warning: bool,
    pub reason: &'static str,
    /// A short key for what the event is about.
    pub subject: String,
    pub note: String,
}

reasons! {
    /// The reason of an event. A stall is also published as an event, with its own reason.
    EventReason {
        AlarmDisarmed,
        AskBackup,
        AuthorityDeleted,
        AuthorityReplaced,
        BackupAsked,
        BackupUnhealthy,
        ClientsDrained,
        Complete,
        ContinuousBackup,
        ContinuousBackupStopped,
        Defragmenting,
        Degraded,
        Deleted,
        DiskAdopted,
        DiskSetAside,
        Failed,
        Founded,
        Founding,
        HistoryCompacted,
        LeadershipMoved,
        LearnerAdded,
        LimitsChanged,
        MemberAdmitted,
        MemberFenced,
        MemberPromoted,
        MemberRemoved,
        NotReady,
        OperationEnded,
        OperationStarted,
        PodDeleted,
        PodForceDeleted,
        PodInService,
        PodOutOfService,
        QuorumLost,
        QuorumRecovered,
        Ready,
        RecordDeleted,
        RecordRestored,
        RestoreStopped,
        Restored,
        Restoring,
        Running,
        StatefulSetDeleted,
        StorageUnhealthy,
        TimersChanged,
        UnknownVariable,
        UpdateAsked,
        UpgradeFinalized,
        Verifying,
        VolumeDeleted,
        VolumeResized,
        Waiting,
    }
}
