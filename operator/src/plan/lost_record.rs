//! The record made anew when it is lost: each volume claim says which member lives on it, and the members say who votes.

use std::ops::Range;

use crate::claim::Claim;
use crate::desired::TEMPLATE_EPOCH;
use crate::id::{self, Id};
use crate::observed::{Configuration, ConfiguredMember, MemberPhase, MemberState, VolumeSeen};
use crate::record::{Disk, Editions, FORMAT, FORMAT_WITH_EDITIONS, Phase, Record, RecordedMember, Tuning};

use super::facts::{answered, state};
use super::{Context, advice, copies, tune, version};

/// The record, or what has to happen before it can be made.
pub(super) fn record(context: Context<'_>) -> Result<Record, String> {
    let observed = context.observed;
    let record = match (&observed.configuration, &observed.statefulset) {
        (Some(configuration), _) => of_members(context, configuration),
        // Nobody runs while the cluster is hibernated.
        (None, Some(set)) if set.replicas == 0 => of_claims(context, 0..u32::MAX),
        // Without the record their pods are not helped, so that a quorum may never come.
        (None, Some(set)) if (0..set.replicas).all(|ordinal| is_whole(context, ordinal)) => {
            of_claims(context, 0..set.replicas)
        }
        (None, Some(_)) => Err("it is made anew as soon as a quorum of the members answers".to_owned()),
        (None, None) => of_claims(context, 0..u32::MAX),
    }?;
    of_one_cluster(context, record.cluster_id)?;
    // The version in the spec is what new pods get from then on.
    if let Some(why) = version::unreadable(context, &record, &record.template.version) {
        return Err(why);
    }
    // Those of another owner are looked at when they are adopted.
    let copied = record.owner_uid == context.desired.uid && copies::are_there(context, &record);
    Ok(Record { copied, ..record })
}

/// Whether the claims of an ordinal say which member lives on them.
fn is_whole(context: Context<'_>, ordinal: u32) -> bool {
    let Context { desired, observed, .. } = context;
    let marked = |claim| observed.claim(claim, ordinal).and_then(|volume| volume.marked.as_ref());
    let Some(mark) = marked(Claim::Data) else { return false };
    // The log's claim is marked last, and an empty disk has begun no log.
    let is_empty = |state: &MemberState| state.phase == MemberPhase::AwaitingAdmission && state.disk_id == mark.disk_id;
    desired.storage.wal.is_none() || marked(Claim::Wal).is_some() || state(observed, ordinal).is_some_and(is_empty)
}

/// Disks of two clusters are for a person to tell apart: whichever was recorded, the other would be taken for lost.
fn of_one_cluster(context: Context<'_>, cluster: Id) -> Result<(), String> {
    let Context { desired, observed, .. } = context;
    // Right after a recovery the survivor's claim still has the mark of the cluster that is gone. The member that serves on it knows better.
    let is_outdated = |ordinal| {
        let state = state(observed, ordinal).filter(|state| state.phase == MemberPhase::Running);
        observed.configuration.is_some() && state.is_some_and(|state| state.cluster_id == Some(cluster))
    };
    let claims = observed.claims().filter(|(_, ordinal, _)| !is_outdated(*ordinal));
    let claims = claims.filter_map(|(claim, ordinal, volume)| {
        let what = format!("the volume claim {}", desired.claim(claim, ordinal));
        Some((volume.marked.as_ref()?.cluster_id, ordinal, what))
    });
    let members = answered(observed);
    let members = members.filter_map(|(ordinal, state)| Some((state.cluster_id?, ordinal, desired.pod(ordinal))));
    match claims.chain(members).find(|(other, ..)| *other != cluster) {
        Some((other, ordinal, what)) => Err(format!(
            "{what} belongs to cluster {other} and others to cluster {cluster}: put back the claims that belong here. If {what} does not, {}",
            advice::set_aside(desired, ordinal)
        )),
        None => Ok(()),
    }
}

/// Of a cluster that serves.
fn of_members(context: Context<'_>, configuration: &Configuration) -> Result<Record, String> {
    let cluster_id = configuration.cluster_id;
    let is_running = |state: &&MemberState| state.phase == MemberPhase::Running && state.cluster_id == Some(cluster_id);
    let running: Vec<&MemberState> = answered(context.observed).map(|(_, state)| state).filter(is_running).collect();
    let leader = running.iter().find(|state| state.leads());
    let witness = leader.or_else(|| running.first()).ok_or("no member answers")?;
    let member = |member: &ConfiguredMember| -> Result<RecordedMember, String> {
        let unknown = || format!("member {} was added by something else than the operator", member.id);
        let ordinal = context.desired.ordinal(&member.name).ok_or_else(unknown)?;
        let disk = disk(context, cluster_id, ordinal, member)?;
        Ok(RecordedMember { ordinal, disk, voter: !member.learner })
    };
    let mut members = configuration.members.iter().map(member).collect::<Result<Vec<_>, String>>()?;
    members.sort_by_key(|member| member.ordinal);
    let founder = members.first().map(|member| member.disk.clone()).ok_or("the configuration has no member")?;
    let pushed = running.iter().map(|state| state.timers_generation).max().unwrap_or(0);
    let timers_generation = pushed / tune::PUSHES_PER_GENERATION;
    let tuning = Tuning {
        generation: generation(context).max(timers_generation),
        timers_generation,
        timers: witness.timers,
        timers_changed_at: None,
        limits: witness.limits,
    };
    let owner_uid = witness.owner_uid.clone();
    Ok(composed(context, cluster_id, owner_uid, Phase::Founded, founder, members, tuning))
}

/// The disk of a member with the claims that it lies on. For a claim that is gone, or whose pod waits on another disk, nothing is
/// recorded: no claim has that UID, which is the evidence that the disk is lost. Where it may be there nothing is guessed.
fn disk(context: Context<'_>, cluster_id: Id, ordinal: u32, member: &ConfiguredMember) -> Result<Disk, String> {
    let observed = context.observed;
    // A pod runs on the claims of its own name.
    let seen = state(observed, ordinal);
    let is_its_disk = seen.is_some_and(|state| {
        state.member_id == Some(member.id) || !state.disk_id.is_empty() && state.disk_id == member.disk_id
    });
    let runs = seen.is_some_and(|state| state.phase == MemberPhase::Running);
    let waits_on_another = seen.is_some_and(|state| state.phase == MemberPhase::AwaitingAdmission) && !is_its_disk;
    let is_marked = |volume: &VolumeSeen| {
        volume.marked.as_ref().is_some_and(|mark| (mark.cluster_id, mark.member_id) == (cluster_id, member.id))
    };
    let uid = |claim| match observed.claim(claim, ordinal) {
        None => Ok(String::new()),
        Some(_) if waits_on_another => Ok(String::new()),
        // Of a log only what runs shows whose it is.
        Some(volume) if is_marked(volume) || is_its_disk && (claim == Claim::Data || runs) => Ok(volume.uid.clone()),
        Some(_) => {
            let (pod, remedy) = (&member.name, advice::set_aside(context.desired, ordinal));
            Err(format!(
                "{pod} does not run, and its volume claim {} does not say whose it is: bring {pod} back; or have it replaced: {remedy}",
                context.desired.claim(claim, ordinal)
            ))
        }
    };
    let wal_pvc_uid = context.desired.storage.wal.is_some().then(|| uid(Claim::Wal)).transpose()?;
    let pvc_uid = uid(Claim::Data)?;
    // An early configuration names no disks; the claim does.
    let mark =
        observed.claim(Claim::Data, ordinal).filter(|volume| is_marked(volume)).and_then(|one| one.marked.as_ref());
    let disk_id = if member.disk_id.is_empty() { mark.map(|mark| &mark.disk_id) } else { Some(&member.disk_id) };
    Ok(Disk { member_id: member.id, disk_id: disk_id.cloned().unwrap_or_default(), pvc_uid, wal_pvc_uid })
}

/// Of the disks of these ordinals alone, as they are left by an object that was deleted, or while no quorum answers. A removed member whose
/// volume was retained is among them until one says who votes.
fn of_claims(context: Context<'_>, ordinals: Range<u32>) -> Result<Record, String> {
    let observed = context.observed;
    let has_wal = !observed.wal_volumes.is_empty();
    let member = |(ordinal, volume): (&u32, &VolumeSeen)| {
        let mark = volume.marked.clone()?;
        // Of a copy the original is recorded, which shows that it is one.
        let uid = |volume: &VolumeSeen| volume.copy_of.clone().unwrap_or_else(|| volume.uid.clone());
        let wal = observed.wal_volumes.get(ordinal).map(uid);
        let wal_pvc_uid = has_wal.then(|| wal.unwrap_or_default());
        let disk = Disk { member_id: mark.member_id, disk_id: mark.disk_id, pvc_uid: uid(volume), wal_pvc_uid };
        Some((mark.cluster_id, RecordedMember { ordinal: *ordinal, disk, voter: true }))
    };
    let marked: Vec<(Id, RecordedMember)> = observed.volumes.range(ordinals).filter_map(member).collect();
    let Some((cluster_id, first)) = marked.first().cloned() else {
        return Err("no volume claim says which member lived on it".to_owned());
    };
    let authorities = observed.authorities.iter().find_map(|authority| authority.owner_uid.clone());
    let is_ours = observed.status_cluster_id == Some(cluster_id);
    let owner_uid = if is_ours { context.desired.uid.clone() } else { authorities.unwrap_or_default() };
    // The claim is marked before its disk is founded on, so that alone it proves no cluster; the disk tells.
    let is_founder = first.ordinal == 0 && id::founding_cluster(first.disk.member_id) == cluster_id;
    let is_copy = observed.volumes.get(&first.ordinal).is_some_and(|volume| volume.copy_of.is_some());
    let (phase, members) = if marked.len() == 1 && is_founder && !is_copy {
        (Phase::Founding, Vec::new())
    } else {
        (Phase::Founded, marked.into_iter().map(|(_, member)| member).collect())
    };
    let generation = generation(context);
    let (timers, limits) = (context.desired.timers, context.desired.limits);
    // Nobody knows which timers the members keep: all are given the same.
    let tuning = Tuning { generation, timers_generation: generation, ..Tuning::of_founding(timers, limits) };
    Ok(composed(context, cluster_id, owner_uid, phase, first.disk, members, tuning))
}

/// Above every generation that was ever pushed, because a cluster is never tuned once a second.
fn generation(context: Context<'_>) -> u64 {
    u64::try_from(context.now.as_second()).unwrap_or(0)
}

fn composed(
    context: Context<'_>,
    cluster_id: Id,
    owner_uid: String,
    phase: Phase,
    founder: Disk,
    members: Vec<RecordedMember>,
    tuning: Tuning,
) -> Record {
    // Authorities of another owner were adopted with the disks.
    let mut owners = context.observed.authorities.iter().filter_map(|authority| authority.owner_uid.clone());
    let adopted_from = owners.find(|owner| *owner != owner_uid);
    let editions = editions(context);
    Record {
        format: if editions.is_first() { FORMAT } else { FORMAT_WITH_EDITIONS },
        cluster_id,
        owner_uid,
        adopted_from,
        phase,
        founder,
        copied: false,
        members,
        template_epoch: TEMPLATE_EPOCH,
        template: context.desired.template.clone(),
        editions,
        operation: None,
        postponed: Vec::new(),
        homeless: Vec::new(),
        rebalance: None,
        tuning,
    }
}

/// What pods were made of nobody knows any more but by number. What the spec asks for has the number at rest if the StatefulSet's fingerprint
/// says so; else it gets a new one, and every pod is made anew.
fn editions(context: Context<'_>) -> Editions {
    let Context { desired, observed, .. } = context;
    let at_rest = observed.statefulset.as_ref().and_then(|set| set.made_of.as_ref());
    let numbers = observed.pods.values().map(|pod| pod.edition).chain(at_rest.map(|(number, _)| *number));
    let newest = numbers.max().unwrap_or(0);
    let (proven, last) = match at_rest {
        Some((number, fingerprint)) if *fingerprint == desired.template.fingerprint() => (*number, newest),
        Some(_) => (newest + 1, newest + 1),
        // An earlier operator made it, under which the spec could not change; or there is none, and no pod.
        None => (newest, newest),
    };
    Editions { proven, last, ..Editions::default() }
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::observed::{AuthoritySeen, MemberSeen, Observed, RecordSeen};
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
            other => panic!("the record was to be made anew, not {other:?}"),
        }
    }

    #[test]
    fn lost_record_of_a_cluster_that_serves_is_what_it_was() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let RecordSeen::Present { record: lost, .. } = std::mem::replace(&mut observed.record, RecordSeen::Absent)
        else {
            panic!("no record")
        };
        let made = restored(&observed);
        let tuning = Tuning { generation: 1_000, ..lost.tuning.clone() };
        assert_eq!(made, Record { template_epoch: TEMPLATE_EPOCH, tuning, ..(*lost).clone() });
        // One that is silent, and whose claim lost its mark, may be on another disk.
        observed.members.insert(1, MemberSeen::Silent { reason: "refused".to_owned() });
        observed.volumes.get_mut(&1).unwrap().marked = None;
        let Step::Stall(stall) = step(&observed) else { panic!("nobody knows") };
        assert_eq!(stall.reason, "LatchMissing");
        assert!(stall.message.contains("data-main-1 does not say whose it is"), "{}", stall.message);
        // It waits on an empty one.
        observed.members.insert(1, fixture::awaiting(&desired, 1, "disk-new"));
        assert_eq!(restored(&observed).members[1].disk.pvc_uid, "");
        observed.configuration = None;
        assert!(matches!(step(&observed), Step::Stall(_)), "without a quorum nobody knows who votes");
        // Unless every claim says it: what keeps the pods from running may need the record.
        observed.volumes.insert(1, fixture::volume(1));
        observed.members.clear();
        let members = |record: &Record| record.members.clone();
        assert_eq!(members(&restored(&observed)), members(&lost));
    }

    #[test]
    fn members_of_a_lost_record_are_updated_unless_they_were_made_of_what_the_spec_asks_for() {
        let desired = fixture::desired(3);
        let mut observed = Observed { record: RecordSeen::Absent, ..fixture::running(&desired, 3) };
        observed.pods.get_mut(&2).unwrap().edition = 5;
        let mut proven = |made_of: u32, fingerprint: String| {
            observed.statefulset.as_mut().unwrap().made_of = Some((made_of, fingerprint));
            let Editions { proven, last, .. } = restored(&observed).editions;
            (proven, last)
        };
        assert_eq!(proven(4, desired.template.fingerprint()), (4, 5));
        assert_eq!(proven(4, "of what the spec said before".to_owned()), (6, 6));
    }

    #[test]
    fn disks_of_two_clusters_are_never_recorded_as_one() {
        let whole = fixture::running(&fixture::desired(3), 3);
        let said = |observed: &Observed| match step(observed) {
            Step::Stall(stall) if stall.reason == "LatchMissing" => stall.message,
            other => panic!("a person has to tell them apart, not {other:?}"),
        };
        let lost = Observed { record: RecordSeen::Absent, ..whole };
        let other = Id(0xc2);
        let mut marked = lost.clone();
        marked.volumes.get_mut(&2).unwrap().marked.as_mut().unwrap().cluster_id = other;
        let without_quorum = Observed { configuration: None, ..marked.clone() };
        assert!(said(&without_quorum).contains("data-main-2 belongs to cluster"), "{}", said(&without_quorum));
        let mut beside = lost.clone();
        beside.volumes.insert(3, marked.volumes[&2].clone());
        assert!(said(&beside).contains("data-main-3 belongs to cluster"), "{}", said(&beside));
        let mut running = lost;
        let MemberSeen::Answered(state) = running.members.get_mut(&1).unwrap() else { panic!("it answers") };
        state.cluster_id = Some(other);
        assert!(said(&running).contains("main-1 belongs to cluster"), "{}", said(&running));
    }

    #[test]
    fn record_that_is_lost_right_after_a_recovery_is_made_anew_before_the_survivors_claim_is_marked() {
        let mut observed = Observed { record: RecordSeen::Absent, ..fixture::running(&fixture::desired(3), 1) };
        observed.volumes.get_mut(&0).unwrap().marked.as_mut().unwrap().cluster_id = Id(0xc0);
        let made = restored(&observed);
        assert_eq!((made.cluster_id, made.members.len()), (fixture::CLUSTER, 1));
        assert_eq!(made.members[0].disk, fixture::disk(0));
    }

    #[test]
    fn retained_disks_without_a_record_wait_for_the_consent_of_their_new_owner_all_the_same() {
        let mut desired = fixture::desired(3);
        let whole = fixture::running(&desired, 3);
        let mut observed = Observed { volumes: whole.volumes, ..fixture::nothing() };
        observed.authorities.push(AuthoritySeen {
            name: "main-peer-ca".to_owned(),
            uid: "secret".to_owned(),
            resource_version: "1".to_owned(),
            owner_uid: Some("uid-0".to_owned()),
        });
        let made = restored(&observed);
        assert_eq!((made.cluster_id, made.owner_uid.as_str()), (fixture::CLUSTER, "uid-0"));
        assert_eq!((made.phase, made.members.len()), (Phase::Founded, 3));
        observed.record = RecordSeen::Present { record: Box::new(made), resource_version: "1".to_owned() };
        let Step::Stall(stall) = step(&observed) else { panic!("nobody consented") };
        assert_eq!(stall.reason, "DisksOfAnotherCluster");
        desired.adopt = Some(fixture::CLUSTER);
        let adopted = plan(&desired, &observed, at(), 7).step;
        let Step::Act { action: Action::WriteRecord { record, .. }, .. } = adopted else { panic!("it is handed over") };
        assert_eq!((record.owner_uid.as_str(), record.adopted_from.as_deref()), ("uid-1", Some("uid-0")));
    }

    #[test]
    fn claim_that_was_marked_for_a_founding_alone_proves_no_cluster() {
        let desired = fixture::desired(1);
        let member_id = id::founding_member(&desired.peer_url(0), &desired.uid);
        let mut observed = fixture::nothing();
        let mut volume = fixture::volume(0);
        let mark = volume.marked.as_mut().unwrap();
        (mark.member_id, mark.cluster_id) = (member_id, id::founding_cluster(member_id));
        observed.volumes.insert(0, volume);
        let made = restored(&observed);
        assert_eq!((made.phase, made.founder.member_id, made.members.len()), (Phase::Founding, member_id, 0));
    }
}
