//! Rebuilds a lost record from the PVC annotations, which identify each member, and from the members' configuration,
//! which lists the voters.

use std::ops::Range;

use crate::crd::id::{self, Id};
use crate::desired::TEMPLATE_EPOCH;
use crate::desired::claim::Claim;
use crate::observed::{Configuration, ConfiguredMember, MemberPhase, MemberState, ObservedVolume};
use crate::record::{Disk, FORMAT, FORMAT_WITH_REVISIONS, Phase, Record, RecordedMember, TemplateRevisions, Tuning};

use super::facts::{responding, state};
use super::{Context, advice, copies, tune, version};

/// The rebuilt record, or a message that says what prevents rebuilding it.
pub(super) fn record(context: Context<'_>) -> Result<Record, String> {
    let observed = context.observed;
    let record = match (&observed.configuration, &observed.statefulset) {
        (Some(configuration), _) => from_members(context, configuration),
        // No member runs while the cluster is hibernated.
        (None, Some(set)) if set.replicas == 0 => from_pvcs(context, 0..u32::MAX),
        // Without a record the operator cannot repair pods, so a quorum might never return.
        (None, Some(set)) if (0..set.replicas).all(|ordinal| is_annotated(context, ordinal)) => {
            from_pvcs(context, 0..set.replicas)
        }
        (None, Some(_)) => Err("the ConfigMap is rebuilt as soon as a quorum of members responds".to_owned()),
        (None, None) => from_pvcs(context, 0..u32::MAX),
    }?;
    check_single_cluster(context, record.cluster_id)?;
    // New pods will get the version in the spec.
    if let Some(why) = version::unreadable(context, &record, &record.template.version) {
        return Err(why);
    }
    // The volumes of another owner are checked during adoption.
    let copied = record.owner_uid == context.desired.uid && copies::are_there(context, &record);
    Ok(Record { copied, ..record })
}

/// Whether the PVCs of an ordinal are annotated with their member.
fn is_annotated(context: Context<'_>, ordinal: u32) -> bool {
    let Context { desired, observed, .. } = context;
    let marked = |claim| observed.claim(claim, ordinal).and_then(|volume| volume.marked.as_ref());
    let Some(mark) = marked(Claim::Data) else { return false };
    // The WAL PVC is annotated last, and an empty disk has no WAL yet.
    let is_empty = |state: &MemberState| state.phase == MemberPhase::AwaitingAdmission && state.disk_id == mark.disk_id;
    desired.storage.wal.is_none() || marked(Claim::Wal).is_some() || state(observed, ordinal).is_some_and(is_empty)
}

/// Fails if the disks belong to two clusters. An administrator must decide, because recording one cluster would mark
/// the other's disks as lost.
fn check_single_cluster(context: Context<'_>, cluster: Id) -> Result<(), String> {
    let Context { desired, observed, .. } = context;
    // Right after a recovery, the survivor's PVC still has the old cluster id. The running member takes precedence.
    let is_outdated = |ordinal| {
        let state = state(observed, ordinal).filter(|state| state.phase == MemberPhase::Running);
        observed.configuration.is_some() && state.is_some_and(|state| state.cluster_id == Some(cluster))
    };
    let claims = observed.claims().filter(|(_, ordinal, _)| !is_outdated(*ordinal));
    let claims = claims.filter_map(|(claim, ordinal, volume)| {
        let what = format!("PVC {}", desired.claim(claim, ordinal));
        Some((volume.marked.as_ref()?.cluster_id, ordinal, what))
    });
    let members = responding(observed);
    let members = members.filter_map(|(ordinal, state)| Some((state.cluster_id?, ordinal, desired.pod(ordinal))));
    match claims.chain(members).find(|(other, ..)| *other != cluster) {
        Some((other, ordinal, what)) => Err(format!(
            "{what} belongs to cluster {other}, but others belong to cluster {cluster}: restore the original \
             PVCs. If {what} does not belong here, {}",
            advice::set_aside(desired, ordinal)
        )),
        None => Ok(()),
    }
}

/// Rebuilds the record from a cluster that has a quorum.
fn from_members(context: Context<'_>, configuration: &Configuration) -> Result<Record, String> {
    let cluster_id = configuration.cluster_id;
    let is_running = |state: &&MemberState| state.phase == MemberPhase::Running && state.cluster_id == Some(cluster_id);
    let running: Vec<&MemberState> = responding(context.observed).map(|(_, state)| state).filter(is_running).collect();
    let leader = running.iter().find(|state| state.leads());
    let source = leader.or_else(|| running.first()).ok_or("no member responds")?;
    let member = |member: &ConfiguredMember| -> Result<RecordedMember, String> {
        let unknown = || format!("member {} was not added by the operator", member.id);
        let ordinal = context.desired.ordinal(&member.name).ok_or_else(unknown)?;
        let disk = disk(context, cluster_id, ordinal, member)?;
        Ok(RecordedMember { ordinal, disk, voter: !member.learner })
    };
    let mut members = configuration.members.iter().map(member).collect::<Result<Vec<_>, String>>()?;
    members.sort_by_key(|member| member.ordinal);
    let bootstrap_disk = members.first().map(|member| member.disk.clone()).ok_or("the configuration has no member")?;
    let pushed = running.iter().map(|state| state.timers_generation).max().unwrap_or(0);
    let timers_generation = pushed / tune::PUSHES_PER_GENERATION;
    let tuning = Tuning {
        generation: generation(context).max(timers_generation),
        timers_generation,
        timers: source.timers,
        timers_changed_at: None,
        limits: source.limits,
    };
    let owner_uid = source.owner_uid.clone();
    Ok(composed(context, cluster_id, owner_uid, Phase::Founded, bootstrap_disk, members, tuning))
}

/// The disk of a member, with the UIDs of its PVCs. If a PVC is missing or the pod waits on another disk, the UID is
/// left empty. It then matches no PVC, which is the evidence that the disk is lost. An ambiguous case is an error.
fn disk(context: Context<'_>, cluster_id: Id, ordinal: u32, member: &ConfiguredMember) -> Result<Disk, String> {
    let observed = context.observed;
    // A pod always mounts the PVCs of its own ordinal.
    let seen = state(observed, ordinal);
    let is_its_disk = seen.is_some_and(|state| {
        state.member_id == Some(member.id) || !state.disk_id.is_empty() && state.disk_id == member.disk_id
    });
    let runs = seen.is_some_and(|state| state.phase == MemberPhase::Running);
    let waits_on_another = seen.is_some_and(|state| state.phase == MemberPhase::AwaitingAdmission) && !is_its_disk;
    let is_marked = |volume: &ObservedVolume| {
        volume.marked.as_ref().is_some_and(|mark| (mark.cluster_id, mark.member_id) == (cluster_id, member.id))
    };
    let uid = |claim| match observed.claim(claim, ordinal) {
        None => Ok(String::new()),
        Some(_) if waits_on_another => Ok(String::new()),
        // Only a running member proves that a WAL PVC is its own.
        Some(volume) if is_marked(volume) || is_its_disk && (claim == Claim::Data || runs) => Ok(volume.uid.clone()),
        Some(_) => {
            let (pod, remedy) = (&member.name, advice::set_aside(context.desired, ordinal));
            Err(format!(
                "{pod} is not running, and its PVC {} is not annotated with its member: bring {pod} back or, to \
                 have it replaced, {remedy}",
                context.desired.claim(claim, ordinal)
            ))
        }
    };
    let wal_pvc_uid = context.desired.storage.wal.is_some().then(|| uid(Claim::Wal)).transpose()?;
    let pvc_uid = uid(Claim::Data)?;
    // An early configuration has no disk ids, but the PVC annotation does.
    let mark =
        observed.claim(Claim::Data, ordinal).filter(|volume| is_marked(volume)).and_then(|one| one.marked.as_ref());
    let disk_id = if member.disk_id.is_empty() { mark.map(|mark| &mark.disk_id) } else { Some(&member.disk_id) };
    Ok(Disk { member_id: member.id, disk_id: disk_id.cloned().unwrap_or_default(), pvc_uid, wal_pvc_uid })
}

/// Rebuilds the record from the PVCs of these ordinals alone, after the object was deleted or while there is no quorum.
/// A removed member whose volume was retained is included until a member reports the configuration.
fn from_pvcs(context: Context<'_>, ordinals: Range<u32>) -> Result<Record, String> {
    let observed = context.observed;
    let has_wal = !observed.wal_volumes.is_empty();
    let member = |(ordinal, volume): (&u32, &ObservedVolume)| {
        let mark = volume.marked.clone()?;
        // For a copy, the original's UID is recorded, so that the copy is detected.
        let uid = |volume: &ObservedVolume| volume.copy_of.clone().unwrap_or_else(|| volume.uid.clone());
        let wal = observed.wal_volumes.get(ordinal).map(uid);
        let wal_pvc_uid = has_wal.then(|| wal.unwrap_or_default());
        let disk = Disk { member_id: mark.member_id, disk_id: mark.disk_id, pvc_uid: uid(volume), wal_pvc_uid };
        Some((mark.cluster_id, RecordedMember { ordinal: *ordinal, disk, voter: true }))
    };
    let marked: Vec<(Id, RecordedMember)> = observed.volumes.range(ordinals).filter_map(member).collect();
    let Some((cluster_id, first)) = marked.first().cloned() else {
        return Err("no PVC is annotated with a member".to_owned());
    };
    let authorities = observed.authorities.iter().find_map(|authority| authority.owner_uid.clone());
    let is_ours = observed.status_cluster_id == Some(cluster_id);
    let owner_uid = if is_ours { context.desired.uid.clone() } else { authorities.unwrap_or_default() };
    // The PVC is annotated before bootstrap, so the annotation alone does not prove that a cluster exists. The disk
    // decides.
    let is_bootstrap_member = first.ordinal == 0 && id::bootstrap_cluster_id(first.disk.member_id) == cluster_id;
    let is_copy = observed.volumes.get(&first.ordinal).is_some_and(|volume| volume.copy_of.is_some());
    let (phase, members) = if marked.len() == 1 && is_bootstrap_member && !is_copy {
        (Phase::Founding, Vec::new())
    } else {
        (Phase::Founded, marked.into_iter().map(|(_, member)| member).collect())
    };
    let generation = generation(context);
    let (timers, limits) = (context.desired.timers, context.desired.limits);
    // The members' timers are unknown, so the same ones are pushed to all of them.
    let tuning = Tuning { generation, timers_generation: generation, ..Tuning::at_bootstrap(timers, limits) };
    Ok(composed(context, cluster_id, owner_uid, phase, first.disk, members, tuning))
}

/// A generation above all that were ever pushed, because a cluster is tuned less than once a second.
fn generation(context: Context<'_>) -> u64 {
    u64::try_from(context.now.as_second()).unwrap_or(0)
}

fn composed(
    context: Context<'_>,
    cluster_id: Id,
    owner_uid: String,
    phase: Phase,
    bootstrap_disk: Disk,
    members: Vec<RecordedMember>,
    tuning: Tuning,
) -> Record {
    // CAs of another owner were adopted together with the disks.
    let mut owners = context.observed.authorities.iter().filter_map(|authority| authority.owner_uid.clone());
    let adopted_from = owners.find(|owner| *owner != owner_uid);
    let revisions = template_revisions(context);
    Record {
        format: if revisions.is_first() { FORMAT } else { FORMAT_WITH_REVISIONS },
        cluster_id,
        owner_uid,
        adopted_from,
        phase,
        founder: bootstrap_disk,
        copied: false,
        members,
        template_epoch: TEMPLATE_EPOCH,
        template: context.desired.template.clone(),
        editions: revisions,
        operation: None,
        postponed: Vec::new(),
        homeless: Vec::new(),
        rebalance: None,
        restore: None,
        restored_at: None,
        bound_volumes: Default::default(),
        tuning,
    }
}

/// The template revisions, of which only the numbers survive. The spec's template keeps the StatefulSet's revision
/// number if the fingerprints match. Otherwise it gets a new number, and every pod is recreated.
fn template_revisions(context: Context<'_>) -> TemplateRevisions {
    let Context { desired, observed, .. } = context;
    let current = observed.statefulset.as_ref().and_then(|set| set.made_of.as_ref());
    let numbers = observed.pods.values().map(|pod| pod.edition).chain(current.map(|(number, _)| *number));
    let newest = numbers.max().unwrap_or(0);
    let (last_good, last) = match current {
        Some((number, fingerprint)) if *fingerprint == desired.template.fingerprint() => (*number, newest),
        Some(_) => (newest + 1, newest + 1),
        // Either an earlier operator version, which allowed no template changes, wrote the StatefulSet, or there is no
        // StatefulSet and no pod.
        None => (newest, newest),
    };
    TemplateRevisions { proven: last_good, last, ..TemplateRevisions::default() }
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::observed::{Observed, ObservedCa, ObservedMember, ObservedRecord};
    use crate::plan::{Action, Step, fixture, plan};

    fn at() -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_secs(1_000)
    }

    fn step(observed: &Observed) -> Step {
        plan(&fixture::desired(3), observed, at(), 7).step
    }

    fn restored(observed: &Observed) -> Record {
        match step(observed) {
            Step::Act { action: Action::RestoreRecord(record), .. } => *record,
            other => panic!("the record was to be recreated, not {other:?}"),
        }
    }

    #[test]
    fn lost_record_of_a_serving_cluster_is_rebuilt_unchanged() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record: lost, .. } =
            std::mem::replace(&mut observed.record, ObservedRecord::Absent)
        else {
            panic!("no record")
        };
        let made = restored(&observed);
        let tuning = Tuning { generation: 1_000, ..lost.tuning.clone() };
        assert_eq!(made, Record { template_epoch: TEMPLATE_EPOCH, tuning, ..(*lost).clone() });
        // An unresponsive member whose PVC lost its annotations may be on another disk.
        observed.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
        observed.volumes.get_mut(&1).unwrap().marked = None;
        let Step::Stall(stall) = step(&observed) else { panic!("nobody knows") };
        assert_eq!(stall.reason, "LatchMissing");
        assert!(stall.message.contains("data-main-1 is not annotated with its member"), "{}", stall.message);
        // The pod waits on an empty disk.
        observed.members.insert(1, fixture::awaiting(&desired, 1, "disk-new"));
        assert_eq!(restored(&observed).members[1].disk.pvc_uid, "");
        observed.configuration = None;
        assert!(matches!(step(&observed), Step::Stall(_)), "without a quorum nobody knows who votes");
        // Unless every PVC is annotated: repairing the pods may need the record.
        observed.volumes.insert(1, fixture::volume(1));
        observed.members.clear();
        let members = |record: &Record| record.members.clone();
        assert_eq!(members(&restored(&observed)), members(&lost));
    }

    #[test]
    fn members_of_a_lost_record_are_updated_unless_their_template_matches_the_spec() {
        let desired = fixture::desired(3);
        let mut observed = Observed { record: ObservedRecord::Absent, ..fixture::running(&desired, 3) };
        observed.pods.get_mut(&2).unwrap().edition = 5;
        let mut last_good = |made_of: u32, fingerprint: String| {
            observed.statefulset.as_mut().unwrap().made_of = Some((made_of, fingerprint));
            let TemplateRevisions { proven: last_good, last, .. } = restored(&observed).editions;
            (last_good, last)
        };
        assert_eq!(last_good(4, desired.template.fingerprint()), (4, 5));
        assert_eq!(last_good(4, "of what the spec said before".to_owned()), (6, 6));
    }

    #[test]
    fn disks_of_two_clusters_are_never_recorded_as_one() {
        let whole = fixture::running(&fixture::desired(3), 3);
        let reported = |observed: &Observed| match step(observed) {
            Step::Stall(stall) if stall.reason == "LatchMissing" => stall.message,
            other => panic!("a person has to tell them apart, not {other:?}"),
        };
        let lost = Observed { record: ObservedRecord::Absent, ..whole };
        let other = Id(0xc2);
        let mut marked = lost.clone();
        marked.volumes.get_mut(&2).unwrap().marked.as_mut().unwrap().cluster_id = other;
        let without_quorum = Observed { configuration: None, ..marked.clone() };
        assert!(reported(&without_quorum).contains("data-main-2 belongs to cluster"), "{}", reported(&without_quorum));
        let mut beside = lost.clone();
        beside.volumes.insert(3, marked.volumes[&2].clone());
        assert!(reported(&beside).contains("data-main-3 belongs to cluster"), "{}", reported(&beside));
        let mut running = lost;
        let ObservedMember::Answered(state) = running.members.get_mut(&1).unwrap() else { panic!("it answers") };
        state.cluster_id = Some(other);
        assert!(reported(&running).contains("main-1 belongs to cluster"), "{}", reported(&running));
    }

    #[test]
    fn record_lost_right_after_a_recovery_is_rebuilt_before_the_survivors_pvc_is_annotated() {
        let mut observed = Observed { record: ObservedRecord::Absent, ..fixture::running(&fixture::desired(3), 1) };
        observed.volumes.get_mut(&0).unwrap().marked.as_mut().unwrap().cluster_id = Id(0xc0);
        let made = restored(&observed);
        assert_eq!((made.cluster_id, made.members.len()), (fixture::CLUSTER, 1));
        assert_eq!(made.members[0].disk, fixture::disk(0));
    }

    #[test]
    fn retained_volumes_without_a_record_still_require_adoption() {
        let mut desired = fixture::desired(3);
        let whole = fixture::running(&desired, 3);
        let mut observed = Observed { volumes: whole.volumes, ..fixture::nothing() };
        observed.authorities.push(ObservedCa {
            name: "main-peer-ca".to_owned(),
            uid: "secret".to_owned(),
            resource_version: "1".to_owned(),
            owner_uid: Some("uid-0".to_owned()),
        });
        let made = restored(&observed);
        assert_eq!((made.cluster_id, made.owner_uid.as_str()), (fixture::CLUSTER, "uid-0"));
        assert_eq!((made.phase, made.members.len()), (Phase::Founded, 3));
        observed.record = ObservedRecord::Present { record: Box::new(made), resource_version: "1".to_owned() };
        let Step::Stall(stall) = step(&observed) else { panic!("nobody consented") };
        assert_eq!(stall.reason, "DisksOfAnotherCluster");
        desired.adopt = Some(fixture::CLUSTER);
        let adopted = plan(&desired, &observed, at(), 7).step;
        let Step::Act { action: Action::WriteRecord { record, .. }, .. } = adopted else { panic!("it is handed over") };
        assert_eq!((record.owner_uid.as_str(), record.adopted_from.as_deref()), ("uid-1", Some("uid-0")));
    }

    #[test]
    fn pvc_annotated_for_bootstrap_does_not_prove_that_a_cluster_exists() {
        let desired = fixture::desired(1);
        let member_id = id::bootstrap_member_id(&desired.peer_url(0), &desired.uid);
        let mut observed = fixture::nothing();
        let mut volume = fixture::volume(0);
        let mark = volume.marked.as_mut().unwrap();
        (mark.member_id, mark.cluster_id) = (member_id, id::bootstrap_cluster_id(member_id));
        observed.volumes.insert(0, volume);
        let made = restored(&observed);
        assert_eq!((made.phase, made.founder.member_id, made.members.len()), (Phase::Founding, member_id, 0));
    }
}
