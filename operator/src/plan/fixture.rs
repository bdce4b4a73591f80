//! Desired and observed states that the planner's tests start from.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use ulid::Ulid;

use crate::crd::id::Id;
use crate::desired::claim::Claim;
use crate::desired::{Desired, WalStorage};
use crate::observed::{
    Bundles, Configuration, ConfiguredMember, Defragmentation, MemberPhase, MemberState, Observed, ObservedBudget,
    ObservedMember, ObservedPod, ObservedRecord, ObservedStatefulSet, ObservedTrust, ObservedVolume, Progress, Role,
    VolumeAnnotations,
};
use crate::record::{Disk, FORMAT, Operation, Phase, Record, RecordedMember, TemplateRevisions, Tuning, Work};

/// A cluster `team/main` of this size.
pub fn desired(replicas: u32) -> Desired {
    let object = json!({
        "apiVersion": "quorate.io/v1alpha1", "kind": "QuorateCluster",
        "metadata": {"name": "main", "namespace": "team", "uid": "uid-1", "generation": 1},
        "spec": {"replicas": replicas, "version": "0.1.0", "storage": {"size": "1Gi"}, "raft": {"profile": "LowLatency"}},
    });
    Desired::parse(&serde_json::from_value(object).unwrap()).unwrap()
}

/// The same cluster, with separate WAL volumes.
pub fn desired_with_wal(replicas: u32) -> Desired {
    let mut desired = desired(replicas);
    desired.storage.wal = Some(WalStorage { size: "512Mi".to_owned(), class: None });
    desired
}

/// Member id of an ordinal in these fixtures.
pub fn member(ordinal: u32) -> Id {
    Id(0x100 + u64::from(ordinal))
}

/// The state that a member reports.
pub fn state_of(observed: &mut Observed, ordinal: u32) -> &mut MemberState {
    match observed.members.get_mut(&ordinal) {
        Some(ObservedMember::Answered(state)) => state,
        _ => panic!("{ordinal} answers"),
    }
}

/// Cluster id in these fixtures.
pub const CLUSTER: Id = Id(0xc1);

/// The disk of an ordinal, with the WAL on the data volume.
pub fn disk(ordinal: u32) -> Disk {
    let (disk_id, pvc_uid) = (format!("disk-{ordinal}"), format!("pvc-{ordinal}"));
    Disk { member_id: member(ordinal), disk_id, pvc_uid, wal_pvc_uid: None }
}

/// The disk of an ordinal, with the WAL where the spec puts it.
pub fn disk_of(desired: &Desired, ordinal: u32) -> Disk {
    Disk { wal_pvc_uid: desired.storage.wal.as_ref().map(|_| format!("wal-{ordinal}")), ..disk(ordinal) }
}

/// An operation that started at the epoch, with a deadline one hour later.
pub fn operation(ordinal: u32, work: Work) -> Operation {
    let started_at = Timestamp::UNIX_EPOCH;
    let (id, deadline) = (Some(Ulid::from_parts(0, 1)), Some(started_at + SignedDuration::from_hours(1)));
    Operation { id, ordinal, started_at, deadline, attempt: 1, work }
}

/// A bootstrapped cluster of `count` healthy members, led by ordinal 0.
pub fn running(desired: &Desired, count: u32) -> Observed {
    let record = Record {
        format: FORMAT,
        cluster_id: CLUSTER,
        owner_uid: desired.uid.clone(),
        adopted_from: None,
        phase: Phase::Founded,
        founder: disk_of(desired, 0),
        copied: false,
        members: (0..count)
            .map(|ordinal| RecordedMember { ordinal, disk: disk_of(desired, ordinal), voter: true })
            .collect(),
        template_epoch: 1,
        template: desired.template.clone(),
        operation: None,
        postponed: Vec::new(),
        homeless: Vec::new(),
        rebalance: None,
        restore: None,
        restored_at: None,
        bound_volumes: Default::default(),
        editions: TemplateRevisions::default(),
        tuning: Tuning::at_bootstrap(desired.timers, desired.limits),
    };
    let configured = |ordinal| ConfiguredMember {
        id: member(ordinal),
        name: desired.pod(ordinal),
        learner: false,
        disk_id: disk(ordinal).disk_id,
        peer_urls: vec![desired.peer_url(ordinal)],
        client_urls: vec![desired.client_url(ordinal)],
    };
    Observed {
        finalizer: true,
        status_cluster_id: None,
        record: ObservedRecord::Present { record: Box::new(record), resource_version: "1".to_owned() },
        statefulset: Some(ObservedStatefulSet {
            uid: "set".to_owned(),
            resource_version: "1".to_owned(),
            replicas: count,
            claim_sizes: BTreeMap::from([(Claim::Data, "1Gi".to_owned())]),
            ours: true,
            owned: true,
            deleting: false,
            lenient: false,
            update_revision: "r1".to_owned(),
            settled: true,
            made_of: None,
            retried_at: None,
            has_outdated_claims: false,
            first_ordinal: 0,
        }),
        budget: ObservedBudget::default(),
        pods: (0..count).map(|ordinal| (ordinal, pod(ordinal))).collect(),
        volumes: (0..count).map(|ordinal| (ordinal, volume(ordinal))).collect(),
        wal_volumes: (0..count)
            .filter_map(|ordinal| {
                Some((ordinal, ObservedVolume { uid: disk_of(desired, ordinal).wal_pvc_uid?, ..volume(ordinal) }))
            })
            .collect(),
        members: (0..count).map(|ordinal| (ordinal, responding(state(desired, ordinal, count)))).collect(),
        strangers: Vec::new(),
        configuration: Some(Configuration {
            cluster_id: CLUSTER,
            index: 10,
            members: (0..count).map(configured).collect(),
        }),
        drift: Vec::new(),
        tracked: Vec::new(),
        refused_pods: BTreeMap::new(),
        authorities: Vec::new(),
        trust: ObservedTrust::default(),
        deleted_nodes: BTreeMap::new(),
        cordoned_nodes: BTreeMap::new(),
        zones: BTreeMap::new(),
        bound_volumes: BTreeMap::new(),
        orders: Vec::new(),
        has_hidden_orders: false,
        backups: Vec::new(),
        unread_backups: None,
        refused_backup: None,
        users: None,
        has_await_users: false,
        continuous: None,
        restoration: None,
    }
}

/// A ready pod.
pub fn pod(ordinal: u32) -> ObservedPod {
    ObservedPod {
        uid: format!("pod-{ordinal}"),
        resource_version: "1".to_owned(),
        deleting: false,
        grace_ends_at: None,
        ready: true,
        unschedulable: false,
        serving: true,
        node: Some(format!("node{ordinal}")),
        readiness_since: Some(Timestamp::UNIX_EPOCH - SignedDuration::from_hours(1)),
        crashed_at: None,
        address: Some("10.0.0.1".to_owned()),
        revision: "r1".to_owned(),
        edition: 0,
        lenient: false,
        trouble: String::new(),
        awaits_volume: false,
    }
}

/// A PVC that is annotated for its member.
pub fn volume(ordinal: u32) -> ObservedVolume {
    let disk = disk(ordinal);
    ObservedVolume {
        uid: disk.pvc_uid,
        resource_version: "1".to_owned(),
        deleting: false,
        lost: false,
        request: "1Gi".to_owned(),
        class: None,
        dynamic: true,
        capacity: Some("1Gi".to_owned()),
        growth: String::new(),
        resized_at: None,
        marked: Some(VolumeAnnotations { cluster_id: CLUSTER, member_id: disk.member_id, disk_id: disk.disk_id }),
        names_claim: true,
        copy_of: None,
        metadata: None,
    }
}

/// A healthy member of a cluster of `count`.
pub fn state(desired: &Desired, ordinal: u32, count: u32) -> MemberState {
    let progress = |ordinal| Progress {
        member_id: member(ordinal),
        match_index: 100,
        recently_active: true,
        round_trip_microseconds: 2_500,
    };
    MemberState {
        phase: MemberPhase::Running,
        role: if ordinal == 0 { Role::Leader } else { Role::Follower },
        cluster_id: Some(CLUSTER),
        member_id: Some(member(ordinal)),
        name: desired.pod(ordinal),
        disk_id: disk(ordinal).disk_id,
        owner_uid: desired.uid.clone(),
        leader_id: Some(member(0)),
        leaderless: false,
        log_end: (2, 100),
        fence_generation: 0,
        fenced: false,
        committed_index: 100,
        applied_index: 100,
        lag_entries: 0,
        revision: 1,
        compact_revision: 0,
        db_size_bytes: 1,
        db_in_use_bytes: 1,
        defragmentation: Defragmentation::default(),
        supports_maintenance: true,
        version: "0.1.0".to_owned(),
        feature_level: 2,
        known_feature_level: 2,
        oldest_release: "0.1.0".to_owned(),
        draining: false,
        client_connections: 0,
        timers: desired.timers,
        timers_generation: 0,
        limits: desired.limits,
        log_level: None,
        leader_preference: None,
        slow: None,
        stalled: false,
        auth_enabled: false,
        bundles: Bundles { peers: "aa".repeat(32), clients: "bb".repeat(32) },
        corrupt: Vec::new(),
        repair: None,
        last_repair: None,
        snapshot_rejection: None,
        awaits_users: false,
        server_names: Vec::new(),
        no_space: Vec::new(),
        disk_full: false,
        log_disk_full: false,
        left_behind: false,
        standby: Default::default(),
        refusal: String::new(),
        progress: if ordinal == 0 { (1..count).map(progress).collect() } else { Vec::new() },
        configuration: None,
    }
}

/// A member that awaits admission on an empty disk.
pub fn awaiting(desired: &Desired, ordinal: u32, disk_id: &str) -> ObservedMember {
    responding(MemberState {
        phase: MemberPhase::AwaitingAdmission,
        role: Role::Unknown,
        cluster_id: None,
        member_id: None,
        disk_id: disk_id.to_owned(),
        owner_uid: String::new(),
        leader_id: None,
        committed_index: 0,
        applied_index: 0,
        progress: Vec::new(),
        ..state(desired, ordinal, 1)
    })
}

/// A member that responded with this state.
pub fn responding(state: MemberState) -> ObservedMember {
    ObservedMember::Answered(Box::new(state))
}

/// The observed state before anything has been created.
pub fn nothing() -> Observed {
    Observed {
        finalizer: true,
        status_cluster_id: None,
        record: ObservedRecord::Absent,
        statefulset: None,
        budget: ObservedBudget::default(),
        pods: BTreeMap::new(),
        volumes: BTreeMap::new(),
        wal_volumes: BTreeMap::new(),
        members: BTreeMap::new(),
        strangers: Vec::new(),
        configuration: None,
        drift: Vec::new(),
        tracked: Vec::new(),
        refused_pods: BTreeMap::new(),
        authorities: Vec::new(),
        trust: ObservedTrust::default(),
        deleted_nodes: BTreeMap::new(),
        cordoned_nodes: BTreeMap::new(),
        zones: BTreeMap::new(),
        bound_volumes: BTreeMap::new(),
        orders: Vec::new(),
        has_hidden_orders: false,
        backups: Vec::new(),
        unread_backups: None,
        refused_backup: None,
        users: None,
        has_await_users: false,
        continuous: None,
        restoration: None,
    }
}
