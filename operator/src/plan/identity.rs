//! Checks which cluster the disks belong to. No disk and no member is touched before that is known.

use crate::crd::id::Id;
use crate::desired::claim::Claim;
use crate::observed::{Child, MemberPhase, MemberState, Observed, ObservedRecord, ObservedVolume};
use crate::reason::{StallReason, WaitReason};
use crate::record::Record;

use super::facts::{has_its_claims, responding};
use super::guard::{Guard, is_removed};
use super::{Action, Context, Step, advice, copies, lost_record, rebind, version};

/// Checks that the volumes and pods belong to this `QuorateCluster`.
pub(super) fn owner(context: Context<'_>) -> Option<Step> {
    let disks = match &context.observed.record {
        ObservedRecord::Unusable { reason } => Some(Step::stall(StallReason::LatchUnusable, reason.clone())),
        ObservedRecord::Absent => without_record(context),
        ObservedRecord::Present { record, resource_version } => {
            another_owner(context, record, resource_version).or_else(|| other_volumes(context, record))
        }
    };
    disks.or_else(|| another_statefulset(context))
}

/// Checks that every member belongs to this cluster and runs on the disk that it was admitted with.
pub(super) fn members(context: Context<'_>) -> Option<Step> {
    let record = context.observed.record.record()?;
    if record.copied {
        return foreign_member(context, record).or_else(|| copies::next(context));
    }
    rebind::next(context).or_else(|| copied_disk(context, record)).or_else(|| foreign_member(context, record))
}

/// Stalls on a foreign StatefulSet with our name, whose pods would be mistaken for ours.
fn another_statefulset(context: Context<'_>) -> Option<Step> {
    let mut drift = context.observed.drift.iter().filter(|drift| drift.child == Child::StatefulSet);
    drift.find_map(|drift| Some(Step::stall(StallReason::NameConflict, drift.conflict.clone()?)))
}

/// Invariant: any evidence of an existing cluster forbids bootstrap.
fn without_record(context: Context<'_>) -> Option<Step> {
    if let Some(record) = super::restore::record(context) {
        let action = Action::CreateRecord(Box::new(record));
        return Some(Step::act(action, super::restore::why(context)));
    }
    let trace = trace_of_a_cluster(context.observed)?;
    if is_removed(Guard::FoundOnce) {
        return None;
    }
    let trace = match trace {
        Trace::Cluster(trace) => trace,
        Trace::Rejected { ordinal, reason } => {
            return Some(Step::stall(
                StallReason::DirectoryRefused,
                format!("{}: {reason}", context.desired.pod(ordinal)),
            ));
        }
    };
    let name = context.desired.record_name();
    Some(match lost_record::record(context) {
        Ok(record) => {
            let why = format!("ConfigMap {name} is missing, and {trace}");
            Step::act(Action::RestoreRecord(Box::new(record)), why)
        }
        Err(awaited) => Step::stall(
            StallReason::LatchMissing,
            format!(
                "ConfigMap {name} is missing, but {trace}, so a cluster exists and no new one is bootstrapped; \
                 {awaited}. To start over instead, create a QuorateCluster with another name"
            ),
        ),
    })
}

/// Evidence that forbids bootstrap.
enum Trace<'a> {
    /// A cluster or its remains exist. The text describes the evidence.
    Cluster(String),
    /// A non-empty data directory that the server rejects, so its owner is unknown.
    Rejected { ordinal: u32, reason: &'a str },
}

fn trace_of_a_cluster(observed: &Observed) -> Option<Trace<'_>> {
    let marked = observed.claims().find_map(|(_, ordinal, volume)| {
        volume
            .marked
            .as_ref()
            .map(|mark| format!("the PVC of ordinal {ordinal} belongs to cluster {}", mark.cluster_id))
    });
    let shown = observed.status_cluster_id.map(|id| format!("the status names cluster {id}"));
    marked.or(shown).map(Trace::Cluster).or_else(|| {
        responding(observed).find_map(|(ordinal, state)| match state.phase {
            MemberPhase::AwaitingAdmission | MemberPhase::Starting => None,
            MemberPhase::Refused => Some(Trace::Rejected { ordinal, reason: &state.refusal }),
            _ => Some(Trace::Cluster(format!("ordinal {ordinal} runs on a disk that is not empty"))),
        })
    })
}

fn another_owner(context: Context<'_>, record: &Record, resource_version: &str) -> Option<Step> {
    let desired = context.desired;
    if record.owner_uid == desired.uid {
        return None;
    }
    let cluster = record.cluster_id;
    if desired.adopt != Some(cluster) {
        return Some(Step::stall(StallReason::DisksOfAnotherCluster, retained(context, cluster)));
    }
    // Checked before adoption: while the record still names the previous owner, another object can take over its CAs.
    if let Some(step) = other_volumes(context, record) {
        return Some(step);
    }
    let left = context.observed.statefulset.as_ref().filter(|seen| !seen.ours);
    if left.is_some_and(|seen| !seen.owned && !seen.deleting) {
        let (namespace, name) = (&desired.namespace, &desired.name);
        let message = format!(
            "StatefulSet {name} has no owner, as after `kubectl delete --cascade=orphan`: run `kubectl delete -n \
             {namespace} statefulset/{name}`. Its pods are then recreated on their existing volumes"
        );
        return Some(Step::stall(StallReason::NameConflict, message));
    }
    if left.is_some() {
        return Some(Step::wait(
            WaitReason::AwaitPredecessor,
            "the StatefulSet of the earlier QuorateCluster is still being deleted",
        ));
    }
    if let Some(rejected) = version::rejected(context, record) {
        return Some(rejected);
    }
    let mut adopted = record.clone();
    adopted.adopted_from = Some(std::mem::replace(&mut adopted.owner_uid, desired.uid.clone()));
    adopted.copied = copies::are_there(context, record);
    // No pod is left, so all pods are created from the new object's spec.
    adopted.editions.passed_over = None;
    let revision = adopted
        .template_revision(&desired.template)
        .unwrap_or_else(|| adopted.add_template_revision(desired.template.clone()));
    adopted.prove(revision);
    adopted.editions.turn = None;
    let action = Action::write_record(adopted, resource_version, "the volumes are adopted");
    Some(Step::act(action, "the annotation quorate.io/adopt names the retained cluster"))
}

/// Describes what an earlier object of this name left behind, and the remedy.
fn retained(context: Context<'_>, cluster: Id) -> String {
    let Context { desired, observed, .. } = context;
    if observed.claims().next().is_some() {
        return format!(
            "the volumes of cluster {cluster} are retained from an earlier QuorateCluster of this name. To adopt \
             them, set the annotation quorate.io/adopt: \"{cluster}\"; to start over, give the QuorateCluster \
             another name"
        );
    }
    let lost = format!(
        "an earlier QuorateCluster of this name left the record of cluster {cluster}, but none of its PVCs exists any more"
    );
    if desired.group.is_some() {
        return format!(
            "{lost}. Restore them, or give the QuorateCluster another name. Do not delete its client CA, which the other clusters of the \
             replication group may use"
        );
    }
    let authorities = observed.authorities.iter().map(|authority| format!(" secret/{}", authority.name));
    format!(
        "{lost}. Restore them, or start over with `kubectl delete -n {} configmap/{}{}`",
        desired.namespace,
        desired.record_name(),
        authorities.collect::<String>()
    )
}

/// Stalls if the WAL layout of retained volumes differs from the spec. The members would find no WAL and reject their
/// data directories.
fn other_volumes(context: Context<'_>, record: &Record) -> Option<Step> {
    let (has, remedy) = match (record.founder.wal_pvc_uid.is_some(), context.desired.storage.wal.is_some()) {
        (true, false) => ("their WAL on separate volumes", "with spec.storage.walStorage"),
        (false, true) => ("their WAL on the data volume", "without spec.storage.walStorage"),
        _ => return None,
    };
    Some(Step::stall(
        StallReason::WalStorageDiffers,
        format!(
            "the members of cluster {} have {has}, which cannot be changed: delete this QuorateCluster \
             (storage.retention.whenDeleted: Retain) and create it {remedy}",
            record.cluster_id
        ),
    ))
}

/// Stalls on an admitted disk that appears on a different PVC. Such a copy may predate the member's acknowledgements
/// and votes. That cannot be detected, so a copy is never trusted.
fn copied_disk(context: Context<'_>, record: &Record) -> Option<Step> {
    responding(context.observed).find_map(|(ordinal, state)| {
        let (claim, volume, admitted) = copied_claim(context, record, ordinal, state)?;
        let (pod, claim) = (context.desired.pod(ordinal), context.desired.claim(claim, ordinal));
        let remedy = without_original(context, record, ordinal);
        Some(Step::stall(
            StallReason::CopiedDisk,
            format!(
                "{pod} runs on a copy of its volume: PVC {claim} has UID {}, but the member was admitted on \
                 {admitted}. The copy may lack acknowledged writes. Restore the original PVC{remedy}",
                volume.uid
            ),
        ))
    })
}

/// The remedy if only a copy of this member's disk is left.
fn without_original(context: Context<'_>, record: &Record, ordinal: u32) -> String {
    let Context { desired, observed, facts, .. } = context;
    let others = facts.healthy.iter().filter(|other| **other != ordinal).count();
    if observed.configuration.is_some() && others >= facts.quorum() {
        let claims = desired.claims(ordinal).join(" ");
        return format!(
            ", or delete {claims} and the pod: the member is then replaced, and the other members have all data"
        );
    }
    if copies::are_there(context, record) {
        return format!(
            ". If all originals are lost, delete this QuorateCluster (storage.retention.whenDeleted: Retain) and \
             create it again with the annotation quorate.io/adopt: \"{}\": it then continues from the newest \
             copy",
            record.cluster_id
        );
    }
    ". Keep the copy until then: the other members have no quorum without this one".to_owned()
}

/// Whether a member reports an admitted disk on a different PVC than it was admitted on.
pub(super) fn is_copy(context: Context<'_>, record: &Record, ordinal: u32, state: &MemberState) -> bool {
    copied_claim(context, record, ordinal, state).is_some()
}

/// The PVC that is a copy, and the UID of the original. A WAL PVC counts as a copy only while the member runs: if the
/// WAL is missing, the server rejects the data directory and the disk counts as lost.
fn copied_claim<'a>(
    context: Context<'a>,
    record: &'a Record,
    ordinal: u32,
    state: &MemberState,
) -> Option<(Claim, &'a ObservedVolume, &'a str)> {
    let disk = &record.member(ordinal)?.disk;
    let is_read = |claim| claim == Claim::Data || state.phase == MemberPhase::Running;
    let mut claims = disk.claims().filter(|(claim, _)| state.disk_id == disk.disk_id && is_read(*claim));
    claims.find_map(|(claim, uid)| {
        let volume = context.observed.claim(claim, ordinal).filter(|volume| volume.uid != uid)?;
        Some((claim, volume, uid))
    })
}

/// Stalls on a member of another cluster, or on one that the operator did not add. Neither is repaired automatically.
fn foreign_member(context: Context<'_>, record: &Record) -> Option<Step> {
    for (ordinal, state) in responding(context.observed) {
        // The bootstrap disk may hold a member before the record lists it.
        let bootstrap_disk = Some(&record.founder).filter(|bootstrap_disk| bootstrap_disk.disk_id == state.disk_id);
        let recorded = record.member(ordinal).map(|member| &member.disk).or(bootstrap_disk);
        // A WAL on a different PVC may be a copy, and is not read before adoption, so the disk counts as lost.
        let is_whole = |disk| has_its_claims(context.observed, ordinal, disk);
        if state.phase == MemberPhase::AwaitingAdoption && recorded.is_some_and(is_whole) {
            let action = Action::Adopt { ordinal, cluster_id: record.cluster_id };
            return Some(Step::act(action, "the member waits for its new owner"));
        }
        let is_expected = record.recovers(&state.disk_id);
        if let Some(cluster) = state.cluster_id.filter(|cluster| *cluster != record.cluster_id && !is_expected) {
            return Some(Step::stall(
                StallReason::ForeignMember,
                format!(
                    "{} serves cluster {cluster}, but this is cluster {}: its PVC belongs to another cluster. \
                     Restore the original PVC or, to get an empty one, {}",
                    context.desired.pod(ordinal),
                    record.cluster_id,
                    advice::set_aside(context.desired, ordinal)
                ),
            ));
        }
    }
    let configuration = context.observed.configuration.as_ref()?;
    let unknown = configuration.members.iter().find(|member| context.desired.ordinal(&member.name).is_none())?;
    Some(Step::stall(
        StallReason::UnknownMember,
        format!(
            "member {} ({:?}) was not added by the operator: remove it with `quoratectl member remove {}`",
            unknown.id, unknown.name, unknown.id
        ),
    ))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::ObservedCa;
    use crate::plan::{fixture, plan};

    #[test]
    fn name_of_a_cluster_without_volumes_can_be_reused_as_the_stall_message_advises() {
        let mut desired = fixture::desired(1);
        let authority = ObservedCa {
            name: "main-peer-ca".to_owned(),
            uid: "secret".to_owned(),
            resource_version: "1".to_owned(),
            owner_uid: Some(desired.uid.clone()),
        };
        let record = fixture::running(&desired, 1).record;
        let mut observed = Observed { record, authorities: vec![authority], ..fixture::nothing() };
        desired.uid = "uid-2".to_owned();
        let step = |observed: &Observed| plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        let Step::Stall(stall) = step(&observed) else { panic!("{:?}", step(&observed)) };
        let remedy = "`kubectl delete -n team configmap/main-latch secret/main-peer-ca`";
        assert!(stall.reason == "DisksOfAnotherCluster" && stall.message.ends_with(remedy), "{}", stall.message);
        let grouped = crate::desired::Desired {
            group: serde_json::from_str(r#"{"clusters": ["main", "spare"]}"#).unwrap(),
            ..desired.clone()
        };
        let step_in_group = plan(&grouped, &observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step_in_group, Step::Stall(stall) if !stall.message.contains("kubectl delete")));
        (observed.record, observed.authorities) = (ObservedRecord::Absent, Vec::new());
        assert!(matches!(step(&observed), Step::Wait { reason: "AwaitPod", .. }), "{:?}", step(&observed));
    }

    #[test]
    fn orphaned_statefulset_stalls_instead_of_being_awaited() {
        let mut desired = fixture::desired(1);
        let mut observed = fixture::running(&desired, 1);
        (desired.uid, desired.adopt) = ("uid-2".to_owned(), Some(fixture::CLUSTER));
        observed.statefulset.as_mut().unwrap().ours = false;
        let step = |observed: &Observed| plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step(&observed), Step::Wait { reason: "AwaitPredecessor", .. }), "{:?}", step(&observed));
        observed.statefulset.as_mut().unwrap().owned = false;
        let Step::Stall(stall) = step(&observed) else { panic!("{:?}", step(&observed)) };
        assert!(stall.message.contains("`kubectl delete -n team statefulset/main`"), "{}", stall.message);
    }
}
