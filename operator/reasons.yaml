# Source of the reference page on conditions, reasons and events. The texts are Markdown.
# docgen checks that this file lists exactly the reasons in operator/src/reason and store/api/src/backup.rs.

sections:
- title: Ready
  text: |
    `True` when a `QuorateCluster` matches its spec and all members are healthy. When `False`, the reason is the most serious problem, or else the
    work in progress. In addition to the reasons below, `Ready` repeats those of [Reconciling](#reconciling) and [Stalled](#stalled), and those of
    [StorageHealthy](#storagehealthy) while the cluster rejects writes.
  reasons:
    AllMembersHealthy: "`True`. The spec is applied, and the cluster has `spec.replicas` healthy voters."
    Hibernated: "`True` once hibernation is complete. No pods run, so use `Available` to check whether a cluster serves requests."
    Hibernating: "`False`. The pods are terminating because `spec.hibernated` is true."
    MembersUnhealthy: "`False`. At least one member is unhealthy or not ready. See `Degraded` and `status.members`."
    NoQuorum: "`False`. Linearizable reads fail. See `QuorumLost`."
    Paused: "`False`. Changes are pending while reconciliation is paused. Remove the annotation `quorate.io/paused` to apply them."
    Resuming: "`False`. The members are starting after hibernation. After two minutes, missing members count as unhealthy."
    VolumeTerminating: "`False`. The PVC of a running member is terminating. Do not delete the pod, or its data is lost: wait for the operator to replace the member."

- title: Reconciling
  text: |
    `True` while the operator performs an action or waits for a step to finish. `False` when the cluster is steady, paused or stalled; a stalled
    cluster repeats the reason of [Stalled](#stalled). The status is `True` unless noted.

    These names also appear in `status.operation.step`, and actions in the `action` label of `quorate_operator_actions_total`. The *record* is the
    ConfigMap `NAME-latch`, in which the operator stores the cluster's identity, members and current operation.
  reasons:
    Paused: "`False`. The annotation `quorate.io/paused` pauses reconciliation."
    Steady: "`False`. The operator has nothing to do. Members may still be unhealthy: see `Degraded`."
    # Waits
    AwaitAlarm: A version change waits until the `NOSPACE` alarm is disarmed. See `StorageHealthy`.
    AwaitBackup: An update or hibernation waits for a backup, or a deletion waits for continuous backup to store the last writes.
    AwaitBudget: Waiting for Kubernetes to process an eviction or a change of the PodDisruptionBudget.
    AwaitCatchUp: Waiting for a learner to catch up with the leader.
    AwaitCertificate: Waiting for cert-manager to issue a certificate. Running members keep their current one.
    AwaitDefragmentation: The rolling update waits for a defragmentation to finish.
    AwaitDrain: Waiting up to ten seconds for clients to disconnect from a member.
    AwaitMember: The rolling update waits until a member is healthy or can be restarted safely.
    AwaitMembers: A change of the Raft timers or of the volumes waits for all voters to be healthy, or a scale-in waits for members with higher ordinals to leave.
    AwaitNode: The next pod to update runs on a cordoned node. Uncordon the node.
    AwaitOrder: Waiting for a running `QuorateOperation`.
    AwaitPod: Waiting for a pod to start, respond or terminate. If this persists, check the pod's events and log.
    AwaitPods: Hibernation waits for the pods to terminate.
    AwaitPredecessor: Adoption waits until the StatefulSet of the previous `QuorateCluster` is deleted.
    AwaitQuorum: Waiting for a majority of the voters to respond. Bring their pods back, and keep their PVCs.
    AwaitResize: Waiting for a volume expansion. Some storage drivers require a pod restart.
    AwaitRestore: Waiting for the Job that restores `spec.bootstrap`, or for a step of an in-place restore.
    AwaitSeeding: The standby is being seeded from its source, and serves no keys yet.
    AwaitSource: The standby cannot use its source, or this primary's own standby was promoted.
    AwaitSilence: Quorum recovery waits until the surviving member has had no leader for an election timeout.
    AwaitSoak: An updated member must serve for `spec.update.soakSeconds` before the rolling update continues.
    AwaitTemplate: Waiting for the StatefulSet controller to observe the pod template, or for the StatefulSet to be recreated.
    AwaitUsers: After a bootstrap, a restore, a quorum recovery or hibernation, the members serve no clients until `spec.auth` and the users apply. If it persists, see the operator's log.
    AwaitVolume: Waiting for a PVC to be created or deleted.
    AwaitVoters: Too few voters are healthy to promote a learner safely.
    Canary: The canary member is updated. Set `spec.update.strategy` to `Automatic` to update the others.
    Manual: The update strategy is `Manual`. Restart each member with a `QuorateOperation`, or set `spec.update.strategy` to `Automatic`.
    UpdatePaused: The rolling update is paused. Set `spec.update.paused` to false to resume.
    # Actions
    AddFinalizer: Adding the operator's finalizer to the `QuorateCluster`.
    AddLearner: Adding a new member as a learner.
    Admit: Sending the cluster's membership to a new member so that it can join.
    Adopt: Assigning a retained data directory to this `QuorateCluster`.
    Apply: Creating or updating a managed object, such as the StatefulSet, a Service or a Secret.
    AskBackup: Creating a `QuorateBackup` before an update or hibernation.
    Compact: Compacting the key history.
    CreateLatch: Creating the record of a new cluster.
    Defragment: Starting the defragmentation of a member.
    DeleteAuthority: Deleting the Secret of a CA.
    DeleteLatch: Deleting the record.
    DeleteOrder: Deleting a finished `QuorateOperation` that has expired.
    DeletePod: Deleting a pod.
    DeleteRestoration: Deleting a restore Job that is outdated or no longer needed.
    DeleteStatefulSet: Deleting the StatefulSet and its pods.
    DeleteVolume: Deleting a PVC.
    Disarm: Disarming a `NOSPACE` alarm.
    Drain: Starting or canceling the drain of a member's client connections.
    Fence: Fencing a member, which isolates it from the cluster, or lifting the fence.
    ForceDeletePod: Force-deleting a pod that is stuck terminating and is not a member.
    Found: Bootstrapping the cluster on its first member.
    HandOver: Transferring leadership.
    MarkVolume: Annotating a PVC with the identity of its member.
    OwnOrder: Making the cluster the owner of a `QuorateOperation`.
    Promote: Promoting a learner to a voter.
    PromoteStandby: Starting the promotion of a standby cluster.
    Rejoin: Starting the rejoin of a former primary or a stopped standby.
    ProposeTemplate: Validating and recording a new pod template revision.
    RaiseFeatureLevel: Finalizing an upgrade, which enables the features of the new version.
    Recover: Starting a new cluster from the data of one surviving member.
    RemoveFinalizer: Removing the operator's finalizer to complete a deletion.
    RemoveMember: Removing a member from the cluster.
    ResizeVolume: Changing the requested size of a PVC.
    Restore: Creating the Job and the PVCs that restore `spec.bootstrap`.
    RestoreLatch: Rebuilding a missing record from the PVCs and the members.
    RetryPods: Prompting the StatefulSet controller to retry creating missing pods.
    SetAside: Renaming the data directory of a removed member so that its volume can be reused.
    LabelVolume: Applying `spec.storage.metadata` to a PVC.
    OrphanStatefulSet: Recreating the StatefulSet for new storage settings. Its pods keep running.
    RotateCa: Replacing a CA for a `QuorateOperation`.
    SetAuth: Applying `spec.auth.enabled`.
    SetLeaderPreference: Applying the leader zones of `spec.raft` to a member.
    SetLogLevel: Applying `spec.logLevel` to a member.
    SetLimits: Applying `spec.limits` to a member.
    SetServing: Adding a pod to the client Service and the PodDisruptionBudget, or removing it from both.
    SetTimers: Changing the heartbeat interval and election timeout of a member.
    TellOrder: Updating the status of a `QuorateOperation`.
    Untrack: Removing a GitOps tracking label from a managed object.
    WriteLatch: Updating the record.

- title: Stalled
  text: |
    `True` when the operator needs your help: no safe step exists, an action keeps failing, or an operation missed its deadline. The cluster may still
    serve requests. The condition returns to `False` automatically once the cause is fixed. The status is `True` unless noted.
  reasons:
    Progressing: "`False`. Nothing is blocked."
    BackupFailed: The backup required before an update or hibernation failed, or backups cannot be listed. Fix the cause, then delete the failed `QuorateBackup` to retry.
    StandbyDiffers: The standby's data differs from its source's, or the source has lost data. Promote the standby with `force`, or `rejoin` it with a `QuorateOperation`.
    CopiedDisk: A member runs on a copy of its volume, which may lack acknowledged writes. Put the original PVC back, or follow the message.
    DataDiverged: The members' data differs and no majority agrees, so the operator changes no membership. Start the members that are down, rebuild the corrupt one, or restore a backup.
    DefinitionOutdated: The `QuorateCluster` CRD is older than the operator. Apply the CRDs of the operator's release.
    DirectoryRefused: A member rejects its data directory. The message and the pod's log give the cause.
    DiskFull: Full volumes prevent all writes, or a full volume has not grown within three minutes. Raise its size, or run the command in the message.
    DiskInUse: A joining pod's volume holds the data of a member that is not in the cluster. Retain the PersistentVolume, then delete the PVC and the pod.
    DisksLost: Too many voters have lost their volumes for the quorum to return. Create a `QuorateOperation` with `recoverQuorum`, or restore a backup.
    DisksOfAnotherCluster: An earlier `QuorateCluster` of this name left its volumes or its record. Set the annotation `quorate.io/adopt` to the cluster ID to adopt the volumes, or choose another name.
    Failing: An action, or reading the cluster's state, failed repeatedly. See the message and the operator's log.
    ForeignMember: A pod's volume belongs to another cluster. Put the correct PVC back, or replace it with an empty one.
    FoundingDiskLost: The first member lost its volume during bootstrap. Put the volume back, or delete and recreate the `QuorateCluster`.
    InvalidSpec: The spec is invalid. Correct the field that the message names.
    LatchMissing: The ConfigMap `NAME-latch` of an existing cluster is missing. The message says what the operator needs to rebuild it.
    LatchUnusable: The ConfigMap `NAME-latch` is corrupt or was written by a newer operator. If it is corrupt, delete it and the operator rebuilds it; otherwise run the newer operator.
    MemberUnavailable: A member has been unavailable for at least five minutes. Repair its pod or node. If it will not return, follow the message, which replaces the member or, without a quorum, leads to a recovery.
    MembershipGuard: A member cannot leave safely, because the quorum would be at risk or no other voter can lead. Repair the other members.
    NameConflict: An object that this cluster does not own has a name that the operator needs. Delete that object, or choose another cluster name.
    NoAnswer: A write to the API server timed out. Check the admission webhooks and the API server's log.
    NotRestored: The first pod has an empty volume although `spec.bootstrap` is set. Delete the cluster and its PVCs and recreate it, or remove `spec.bootstrap` to start empty.
    NotSupported: A member's version does not support an action. Raise `spec.version`.
    OperationOverdue: The first pod, a membership change, an update or a recovery missed its deadline. Fix the cause in the message; the operator keeps retrying.
    Overruled: Another controller or a mutating webhook modifies an object that the operator applies. Exempt the object from that controller or webhook.
    QuotaReached: The database has reached its quota and rejects writes. Raise `spec.limits.quotaBytes`, or delete keys and compact the history.
    Refused: The API server rejected an action. Check RBAC permissions, resource quotas and admission policies.
    RestoreFailed: The restore of `spec.bootstrap` failed, has no destination, or is combined with `spec.standby`. A failed Job is retried after ten minutes, or immediately if you delete it or change `spec.bootstrap`. In an in-place restore, an old pod or the restored member needs attention.
    UnknownMember: The cluster has a member that the operator did not add. Remove it with `quoratectl member remove`.
    UpdateStopped: A pod failed with the new template, so the rolling update stopped. Correct or revert the spec.
    VersionRefused: The requested version skips a minor version, cannot read the members' data, or does not match the image. Choose from `status.versions`, and check `spec.image`.
    CertificateUnusable: A source in `spec.tls` provides no usable certificate. Running members keep their current one. Correct what the message names.
    VolumesNotReplaced: "`spec.storage.replaceVolumes` cannot proceed, because the cluster has one member or the new size is too small."
    WalStorageDiffers: The retained volumes do not match `spec.storage.walStorage`. Delete the `QuorateCluster` while retaining its volumes, and recreate it with the original setting.

- title: Available
  text: |
    `True` when the operator's latest linearizable read succeeded and the members admit clients, and `False` otherwise. An available cluster can still reject writes: see
    [StorageHealthy](#storagehealthy).
  reasons:
    AwaitUsers: "`False`. The members serve no clients until `spec.auth` and the users apply. A pause prevents that."
    Hibernated: &hibernated "`False`. The cluster is hibernated."
    Hibernating: &hibernating "`False`. The pods are terminating for hibernation."
    CopiedDisk: "`False`. Every member is kept out of the client Service. See `Stalled`."
    LinearizableReadWorks: "`True`. The cluster serves linearizable reads."
    NoQuorum: "`False`. Linearizable reads fail, or an in-place restore stops the members. Otherwise check the members and the operator's network access to them."
    NoRecord: "`False`. The ConfigMap `NAME-latch` cannot be read. See `Stalled`."
    NotFounded: "`False`. The cluster is not bootstrapped yet."
    NotFollowing: "`False`. The cluster is a standby that is being seeded, cannot follow its source or differs from it, or a primary whose standby was promoted. See `Ready`."
    Resuming: &resuming "`False`. The members are starting after hibernation."

- title: QuorumLost
  text: |
    `True` when linearizable reads fail and fewer than a majority of the voters are healthy. `False` otherwise, and during hibernation.
  reasons:
    Hibernated: *hibernated
    Hibernating: *hibernating
    QuorumHeld: "`False`. The cluster has a quorum, or has no known voters yet."
    Resuming: *resuming
    TooFewVoters: "`True`. Bring the members back on their existing volumes. If the volumes are gone, `Stalled` reports `DisksLost`."

- title: Degraded
  text: |
    `True` when a voter is unhealthy or has just been removed for replacement. `False` otherwise, and during hibernation.
  reasons:
    AllVotersHealthy: "`False`. Every voter is healthy."
    Hibernated: *hibernated
    Hibernating: *hibernating
    MemberRemoved: "`True`. A member was removed, and its replacement is not a voter yet."
    Resuming: *resuming
    VotersUnhealthy: "`True`. The message lists each unhealthy voter with its problem."

- title: ProtectionReduced
  text: |
    `True` when the failure of one more member or node would leave the cluster without a quorum. `False` otherwise, and during hibernation.
  reasons:
    Hibernated: *hibernated
    Hibernating: *hibernating
    Margin: "`False`. The cluster tolerates the failure of a voter, or has no known voters yet."
    NoMargin: "`True`. There are no more healthy voters than the quorum requires. This is always the case with a single member."
    NodeHoldsQuorum: "`True`. Too many voters share one node. Move a member to another node with the command in the message."
    Resuming: *resuming

- title: UpToDate
  text: |
    `True` when no pod is known to differ from the current spec. `False` while a rolling update is pending, running or blocked.
  reasons:
    InvalidSpec: "`False`. The spec is invalid. See `Stalled`."
    LeftAsTheyWere: "`False`. An earlier operator release adopted the volumes and deferred the update until the next change of `version`, `image`, `pods` or `raft`."
    NoRecord: &no-record "`True`. Not checked, because the ConfigMap `NAME-latch` cannot be read. See `Stalled`."
    NotFinalized: "`True`. All pods are updated, and a rollback is still possible. If `spec.update.finalize` is `Manual`, finish with a `finalizeUpgrade` operation."
    NotFounded: &not-bootstrapped "`True`. The cluster is not bootstrapped yet."
    OtherVersion: "`False`. The image contains a different version than `spec.version`. Check `spec.image` for a stale digest."
    PodsOutdated: "`False`. The pods in the message are not updated yet."
    TemplateCurrent: "`True`. Every pod matches the spec."

- title: CertificatesReady
  text: |
    `True` when all certificates are current and the members have loaded the current CA bundles, and `False` until then.
  reasons:
    AllIssued: "`True`. Every certificate is issued and current."
    AuthorityExpiring: "`False`. Your own CA expires soon. Put a renewed CA into the Secret that the message names."
    AuthorityReplaced: "`True`. The client CA was replaced. Clients must reload the Secret that the message names."
    AwaitMembers: "`False`. A member has not loaded the current CA bundles. If this takes more than two minutes, delete its pod."
    AwaitOwner: "`False`. The CAs belong to retained volumes that are not adopted yet. See `Stalled`."
    Issuing: "`False`. A Secret is missing, needs an update, conflicts with an existing Secret, or has an unusable source. The message says which."
    Rotating: "`True`. A CA is being replaced. The message says when clients must have reloaded their Secrets."

- title: StorageHealthy
  text: |
    `True` when every voter has its volumes and free space. `False` when a volume is lost, terminating or full, or a `NOSPACE` alarm is active.
  reasons:
    Compacting: "`False`. The database has reached its quota, and the operator is compacting the history."
    Disarming: "`False`. Space is available again, and the operator is disarming the `NOSPACE` alarm."
    DiskFull: "`False`. A volume is full. Raise `spec.storage.size`, or `spec.storage.walStorage.size` for a WAL volume."
    Enlarging: "`False`. A volume is full and is being expanded."
    QuotaReached: "`False`. The database has reached its quota. Raise `spec.limits.quotaBytes`, or delete keys and compact the history."
    VolumesBound: "`True`. Every voter has its volumes."
    VolumesTroubled: "`False`. A voter has lost its volume, or its PVC is terminating. The operator replaces the member when that is safe."

- title: ClusterIDConsistent
  text: |
    `False` when a member reports a different cluster ID than `status.clusterID`, and `True` otherwise.
  reasons:
    ForeignMember: "`False`. A pod's volume belongs to another cluster. See `Stalled`."
    NoRecord: *no-record
    NotFounded: *not-bootstrapped
    OneCluster: "`True`. Every responding member belongs to this cluster."

- title: Maintained
  text: |
    `True` when `spec.maintenance` requires no work. `False` while a defragmentation is due, running or blocked.
  reasons:
    AwaitMember: "`False`. Defragmentation waits until a member is healthy and has free disk space."
    AwaitOperation: "`False`. Defragmentation waits for an operation on a member to finish."
    AwaitUpdate: "`False`. Defragmentation waits for the rolling update to finish."
    AwaitWindow: "`False`. Defragmentation waits for a maintenance window."
    DefragmentationFailed: "`False`. A defragmentation failed and is retried after an hour."
    Defragmenting: "`False`. A member is being defragmented, or is about to be."
    Done: "`True`. No member needs defragmentation."
    InvalidMaintenance: "`False`. `spec.maintenance` is invalid. Correct the field that the message names."
    MemberCrashed: "`False`. A member crashed, so defragmentation is suspended for an hour. Check the member's log and memory limit."
    NotAskedFor: "`True`. Automatic defragmentation is not configured."
    NotSupported: "`False`. A member's version does not support automatic defragmentation. Raise `spec.version`, or run `etcdctl defrag`."
    Paused: "`False`. A defragmentation is due, but reconciliation is paused."

- title: DeletionProtected
  text: |
    `True` when the API server rejects deletion of the `QuorateCluster`, and `False` when the cluster can be deleted.
  reasons:
    NotAskedFor: "`False`. `spec.deletionProtection` is false."
    NotEnforced: "`False`. The operator lacks permission to create the admission policy. Apply the RBAC rules of its release; they take effect within ten minutes."
    NotYet: "`False`. The operator has not created the admission policy yet."
    Protected: "`True`. To delete the cluster, first set `spec.deletionProtection` to false."

- title: Paused
  text: |
    `True` while reconciliation is paused, and `False` otherwise. The members keep serving, and the status is still updated.
  reasons:
    Annotation: "`True`. The annotation `quorate.io/paused` is `true`. Remove it to resume."
    NotPaused: "`False`. The operator reconciles the cluster."

- title: BackupHealthy
  text: |
    Present only with `spec.backup`. `True` when a good backup exists, the latest backup succeeded, and neither the schedule nor continuous backup
    lags. When `False`, the reason can also be that of the failed [QuorateBackup](#quoratebackup) or of [continuous backup](#continuous-backup).
  reasons:
    InvalidSchedule: "`False`. Correct `spec.backup.schedule` or `spec.backup.timeZone`."
    Missing: "`False`. The latest backup has disappeared from the destination. Check the bucket's lifecycle rules and IAM permissions."
    NoBackup: "`False`. The cluster has no complete backup in this destination. If none is running, set `spec.backup.schedule` or create a `QuorateBackup`."
    NotDefined: "`False`. The `QuorateBackup` CRD is missing. Apply the CRDs of the operator's release."
    NotPermitted: "`False`. The operator lacks permission to list backups. Apply the RBAC rules of its release."
    NotRead: "`False`. The API server failed to list backups. See the operator's log."
    NotRunning: "`False`. A backup pod has been unable to run for ten minutes. The message gives the cause."
    NotVerified: "`True`. The latest backup is stored, and verification is disabled."
    Refused: "`False`. The API server rejected a `QuorateBackup` or its Job. Check RBAC permissions, resource quotas and admission policies."
    RunLate: &run-late "`False`. A scheduled backup is at least an hour overdue because the previous one has not finished. Check that `QuorateBackup`."
    Verified: "`True`. The latest backup passed a test restore."

- title: UsersReady
  text: |
    Present only with `spec.auth`. Whether the `QuorateUser`s of the cluster's own namespace and of the allowed ones are ready.
  reasons:
    UsersGranted: "`True`. Every user is ready."
    UsersNotReady: "`False`. The message lists the users with their reasons, and the allowed namespaces that the operator does not watch."

- title: VariablesRecognized
  text: |
    Present only with `spec.pods.env`. `False` when a variable looks like a server flag but matches none, and `True` otherwise.
  reasons:
    AllKnown: "`True`. No variable names an unknown flag."
    UnknownVariable: "`False`. Correct or remove the variables that the message names."

- title: QuorateUser
  text: |
    The reason of the conditions of a `QuorateUser`. `Ready` is `True` only for `Granted`. `Reconciling` is `True` for `AwaitCluster`, `NoSuchCluster` and `NotReplicated`, and `Stalled`
    for the others.
  reasons:
    AuthNotConfigured: The cluster has no `spec.auth`.
    AwaitCluster: The cluster cannot change its users now. A user that is already ready stays ready, unless the cluster is fenced, is a stopped standby, or is being deleted.
    Granted: The user has its permissions, and its Secret is current.
    NeedsClientCertificates: The user needs a certificate, but the cluster does not require client certificates, or the user asks for a password.
    NoSuchCluster: The cluster does not exist.
    NotAllowed: The cluster's `spec.auth.allowedNamespaces` does not cover the request. The user has no access at all.
    NotReplicated: The cluster is a standby, and its source does not have this user with these permissions and this password.
    NotSupported: The members' version cannot manage users.
    SecretUnavailable: A Secret with that name belongs to something else, or the operator cannot write it.
    UntrustedSecret: Only in a cluster's `UsersReady`. Another cluster of the replication group writes the Secret, and has other CAs.

- title: QuorateOperation
  text: |
    These are the values of `status.reason`, each with its `status.phase`. A finished operation also has the condition `Complete` or `Failed`.
    A failed operation is not retried: fix the cause and create a new one.
  reasons:
    AnotherCluster: "`Failed`. `restore.clusterID` is not the cluster's current ID, for example because the restore was already done. Nothing was changed."
    AnotherMember: "`Failed`. The pod has a different member ID than the operation expects. Look up the current ID in the cluster's `status.members`."
    AnotherVersion: "`Failed`. The version in `finalizeUpgrade` differs from the cluster's `spec.version`."
    BackupFailed: "`Failed`. The restart would change the member's version, and the backup required before that update failed."
    Begun: "`Running`. The operation has started."
    DefragmentationFailed: "`Failed`. A member reported an error or crashed during defragmentation. See its log."
    Done: "`Complete`. The operation succeeded."
    Fenced: "`Running`. The member is fenced until you delete the operation, or until the cluster needs the member for a quorum."
    Going: "`Running`. The restarted or replacement member is becoming healthy."
    Hibernated: "`Waiting`. The cluster is hibernated."
    Later: "`Waiting`. Another operation runs first, or the cluster is not ready. See the cluster's conditions."
    MayReturn: "`Failed`. A member listed in `recoverQuorum` still has its volume. If the volume is permanently lost, delete the PVC and the pod as the message describes."
    NoSuchCluster: "`Waiting`. `spec.cluster` names no `QuorateCluster` in this namespace."
    NoSuchMember: "`Failed`. The pod is not a voter, or the operator has no record of its volume."
    NoSuchRevision: "`Failed`. The revision to compact is below 1 or above the current revision."
    NobodyLeft: "`Failed`. No member with intact data is left to recover from. Restore a backup."
    NotConfirmed: "`Failed`. `recoverQuorum` omits a voter that has lost its volume. List every lost member."
    NotPromoted: "`Failed`. The cluster is not a standby, users would lose their access, or the promotion was aborted for the reason in the message."
    NotRejoined: "`Failed`. The cluster is a working primary or standby, finds no primary, or cannot save its export. It keeps its data."
    NotSupported: "`Failed`. A member's version does not support the operation, or a standby was asked to compact. Raise the cluster's `spec.version`, or compact the source."
    Paused: "`Waiting`. Reconciliation of the cluster is paused."
    QuorumAtRisk: "`Failed`. The operation would endanger the quorum or the data, or no suitable member can lead. Repair the other members first."
    QuorumHeld: "`Failed`. The cluster has a quorum and needs no recovery."
    QuorumMayReturn: "`Failed`. A majority of the voters still have their volumes. Bring these members back instead of using `recoverQuorum`."
    RestoreFailed: "`Failed`. An in-place restore failed or was aborted, for the reason in the message. The cluster keeps its old data."
    TimedOut: "`Failed`. A leadership transfer or compaction exceeded 5 minutes, or a restart exceeded 15 minutes. See the members' logs."
    Waiting: "`Waiting` or `Running`. The message says what the operation waits for."

- title: QuorateBackup
  text: |
    These are the values of `status.reason`, each with its `status.phase`. A finished backup also has the condition `Complete`, `Failed` or `Deleted`.
    An unfinished backup has the condition `PodBlocked` while its pod cannot run. Failures inside the pod have the reason that
    `quoratectl backup` writes to its `--report`.
  reasons:
    AwaitBackup: "`Waiting`. Another backup of this cluster runs first."
    AwaitQuorum: "`Waiting`. The cluster has no quorum."
    ClusterRefuses: "`Failed`. The cluster denied access. With authentication enabled, set `QUORATECTL_USER` to a root user's `NAME:PASSWORD` in the Secret of `destination.credentialsSecret`."
    Creating: "`Running`. A Job copies a member's data to the destination."
    Damaged: "`Failed`. The stored backup is corrupt or incomplete. Check the destination, and create a new backup."
    DestinationChanged: "`Failed`. The destination or its encryption key changed before the backup finished."
    Evicted: "`Failed`. The pod was evicted. Raise `destination.pods.resources`, or verify on a PVC with `verification.storageClassName`."
    Failed: "`Failed`. An error without a more specific reason. See the message and the Job's log."
    Hibernated: "`Waiting`. The cluster is hibernated or being restored."
    Interrupted: "`Failed`. A signal stopped `quoratectl`."
    LogDamaged: "`Failed`. The backup is intact, but the continuous backup log is corrupt or has a gap. Create a new backup so that later changes can be restored."
    Missing: "`Deleted`. The backup has disappeared from the destination. Check the bucket's lifecycle rules and IAM permissions."
    NoAnswer: "`Failed`. No member responded, or the transfer was cut off. Check the members and the network policies."
    NoDestination: "`Failed`. Neither the backup nor the cluster's `spec.backup` has a destination. Create a new backup with a destination."
    NoSuchBackup: "`Failed`. The destination does not contain the requested backup, revision or time."
    NoSuchCluster: "`Waiting`, or `Failed` if already started. `spec.cluster` names no `QuorateCluster` in this namespace."
    NotRestored: "`Failed`. The test restore could not be completed. Check the Job's log and scratch space."
    NotRunning: "`Failed`. The pod was unable to run for ten minutes, so the backup was canceled to let the next one start."
    NotSupported: "`Failed`. The member does not support backups, or the operator cannot read the Job's report. Check the versions of the cluster and the operator."
    NotVerified: "`Complete`. The backup is stored, and verification is disabled."
    OutOfMemory: "`Failed`. The pod ran out of memory. Raise `destination.pods.resources.limits.memory`."
    PlaceFails: "`Failed`. The destination is unreachable or returned an error. Check the endpoint and the network."
    PlaceFull: "`Failed`. The destination is full. Add capacity, or retain fewer backups."
    PlaceInvalid: "`Failed`. The destination's settings are invalid. Correct the setting that the message names."
    PlaceMissing: "`Failed`. The bucket or directory does not exist. Create it, or correct the destination."
    PlaceRefuses: "`Failed`. The destination denied access, or credentials are missing or invalid. Check the credentials and their IAM permissions."
    PlaceTaken: "`Failed`. Another cluster owns the destination. Use a separate prefix."
    Refused: "`Failed`. The API server rejected the Job. Check RBAC permissions, resource quotas and admission policies."
    Restoring: "`Verifying`. The backup is stored, and a Job runs a test restore."
    Retention: "`Deleted`. The retention policy pruned the backup."
    SetBack: "`Failed`. The cluster's data was rolled back and conflicts with the history in the destination. Use a new prefix to keep both histories restorable."
    TimedOut: "`Failed`. A Job exceeded its deadline, or the backup did not finish within 24 hours."
    Verified: "`Complete`. A test restore produced the hash that the cluster had at the same revision."
    WrongKey: "`Failed`. The encryption key is missing, invalid or does not match the destination's backups. Correct `destination.encryptionKeySecret`, or use a new prefix."

- title: QuorateBackupSchedule
  text: |
    A schedule has one condition, `Ready`. It is `True` when the schedule works as configured, and `False` when the schedule needs attention.
  reasons:
    BackupFailed: "`False`. The schedule's latest backup failed. See that `QuorateBackup`."
    Hibernated: "`True`. No backups are created while the cluster is hibernated."
    InvalidSchedule: "`False`. Correct `spec.schedule` or `spec.timeZone`."
    NoSuchCluster: "`False`. `spec.cluster` names no `QuorateCluster` in this namespace."
    RunLate: *run-late
    Scheduled: "`True`. Backups are created on schedule."
    Suspended: "`True`. No backups are created while `spec.suspend` is true."

- title: Continuous backup
  text: |
    When continuous backup of a cluster with a quorum lags by more than 60 seconds, [BackupHealthy](#backuphealthy) becomes `False`. The reason is
    one of the following, or a `quoratectl` failure listed under [QuorateBackup](#quoratebackup), such as `PlaceRefuses`.
  reasons:
    Behind: Changes are written faster than they can be stored, or a new pod has not caught up yet. Check the destination's latency and the pod's resources. Also while a cluster is hibernated with unstored changes.
    NameConflict: A Deployment that this cluster does not own has the required name. Delete that Deployment.
    NoAnswer: The operator cannot get the status of the continuous backup pod, or the pod cannot reach the members. Check the pod's log and the network policies.
    NotRunning: The continuous backup pod cannot start. The message gives the cause.
    OutOfMemory: The continuous backup pod ran out of memory. Raise `spec.backup.destination.pods.resources.limits.memory`.
    Refused: The API server rejected the continuous backup pod. Check resource quotas and admission policies.

- title: Events
  text: |
    Events have the type `Normal` and belong to the `QuorateCluster` unless noted. Most reasons of [Stalled](#stalled) are also recorded as a
    `Warning` event when they first appear.
  reasons:
    AlarmDisarmed: A `NOSPACE` alarm was disarmed.
    AuthorityDeleted: The Secret of a CA was deleted.
    AuthChanged: Authentication was enabled or disabled.
    AuthorityReplaced: A CA was replaced. For the client CA this is a `Warning`, and clients must reload their Secret.
    BackupAsked: A `QuorateBackup` was created before an update or hibernation.
    BackupUnhealthy: "`Warning`. `BackupHealthy` became `False`, or the first backup failed."
    ClientsDrained: A member started or stopped draining its client connections.
    Complete: On a `QuorateOperation` or `QuorateBackup` that succeeded.
    ContinuousBackup: The continuous backup Deployment was created or updated.
    ContinuousBackupStopped: Continuous backup stopped because it was disabled or the cluster is hibernated.
    Defragmenting: A member started defragmenting.
    Degraded: "`Warning`. `Degraded` became `True`."
    Deleted: On a `QuorateBackup` whose data was pruned. A `Warning` if the data disappeared unexpectedly.
    DiskAdopted: A member adopted a retained data directory.
    DiskSetAside: The data directory of a removed member was renamed and remains on the volume.
    Failed: "`Warning`. On a `QuorateOperation` or `QuorateBackup` that failed."
    Founded: The first member bootstrapped the cluster.
    Founding: Bootstrap started.
    HistoryCompacted: The operator compacted the key history.
    LeadershipMoved: The operator requested a leadership transfer.
    LearnerAdded: A member was added as a learner.
    LimitsChanged: A member's quota or request limits changed.
    MemberAdmitted: A new member joined and is receiving the data.
    MemberFenced: A member was fenced, or its fence was lifted.
    MemberPromoted: A learner was promoted to a voter.
    MemberRemoved: A member was removed from the cluster.
    MemberRepaired: A member found corrupt data on its volume, and replaced it from the other members. Check the disk.
    MemberSlow: "`Warning`. A member is clearly slower than another one. The event names the cause and the remedy."
    NotReady: "`Warning`. On a `QuorateBackupSchedule` whose `Ready` condition reports a new problem."
    OperationEnded: The operation in `status.operation` finished or was canceled.
    OperationStarted: An operation on a member started. See `status.operation`.
    PodDeleted: The operator deleted a pod.
    PodForceDeleted: The operator force-deleted a pod that was stuck terminating and was not a member.
    PodInService: A pod was added to the client Service.
    PodOutOfService: A pod was removed from the client Service.
    Promoting: The promotion of a standby cluster started.
    QuorumLost: "`Warning`. `QuorumLost` became `True`."
    QuorumRecovered: "`Warning`. One member continues under a new cluster ID. Writes that this member had not received are lost."
    Ready: "`Ready` became `True`."
    RecordDeleted: The ConfigMap `NAME-latch` was deleted.
    RecordRestored: The missing ConfigMap `NAME-latch` was rebuilt.
    Rejoining: The rejoin of a former primary or a stopped standby started.
    RestoreStopped: An in-place restore was aborted, or the restore Job was deleted because the spec changed or volumes of an earlier cluster exist.
    Restored: The cluster started from restored data.
    Restoring: The restore Job was created.
    Running: On a `QuorateOperation` or `QuorateBackup` that is in progress.
    StatefulSetDeleted: The operator deleted the StatefulSet.
    StorageUnhealthy: "`Warning`. `StorageHealthy` became `False`."
    TimersChanged: A member's heartbeat interval or election timeout changed.
    UnknownVariable: "`Warning`. A variable in `spec.pods.env` names an unknown flag."
    UnusedLeaderZone: "`Warning`. No member runs in a zone that `spec.raft` names, or the operator cannot list nodes."
    UpdateAsked: A new pod template revision was recorded for a rolling update.
    UpgradeFinalized: The features of the new version were enabled. Returning to the previous version now requires a downgrade.
    Verifying: On a `QuorateBackup` that is stored and entered verification.
    VolumeDeleted: The operator deleted a PVC.
    VolumeResized: The operator requested a new size for a PVC.
    Waiting: On a `QuorateOperation` or `QuorateBackup` that cannot start yet.
