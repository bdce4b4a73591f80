//! Adopts a cluster whose volumes are copies, for example from volume snapshots or another namespace. The copies may be
//! from different moments, so their members could conflict with each other or with the originals, which may still be
//! serving. All copies are therefore fenced before they run. The one with the newest log becomes a new single-member
//! cluster (`request::recovery`), and the others are recreated from it.

use std::cmp::Reverse;

use crate::crd::id;
use crate::observed::{MemberPhase, MemberState, ObservedRecord};
use crate::reason::{StallReason, WaitReason};
use crate::record::{Disk, Operation, Record, RecordedMember, RemovalReason, Work};

use super::bootstrap::{self, await_pod};
use super::facts::state;
use super::{Action, Context, Step, advice, operation};

/// Whether PVCs with the members' names exist, but none has a recorded UID.
pub(super) fn are_there(context: Context<'_>, record: &Record) -> bool {
    let claims = |member: &RecordedMember| -> Vec<bool> {
        let seen = |(claim, uid)| Some((context.observed.claim(claim, member.ordinal)?, uid));
        member.disk.claims().filter_map(seen).map(|(volume, uid)| volume.uid == uid).collect()
    };
    let are_recorded: Vec<bool> = record.members.iter().flat_map(claims).collect();
    !are_recorded.is_empty() && !are_recorded.contains(&true)
}

/// The next step until one of the copies is chosen.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    record.copied.then(|| match fenced(context, record) {
        Ok(copies) => choose(context, record, resource_version, &copies),
        Err(step) => *step,
    })
}

/// A member that is fenced on its copy.
struct Fenced<'a> {
    ordinal: u32,
    disk: Disk,
    state: &'a MemberState,
}

/// All copies, once they are fenced and report their logs; otherwise the step that must come first.
fn fenced<'a>(context: Context<'a>, record: &Record) -> Result<Vec<Fenced<'a>>, Box<Step>> {
    let Context { desired, observed, .. } = context;
    let mut copies = Vec::new();
    for RecordedMember { ordinal, disk, .. } in &record.members {
        let (ordinal, pod) = (*ordinal, desired.pod(*ordinal));
        let Some(state) = state(observed, ordinal) else { return Err(Box::new(await_pod(context, ordinal))) };
        let step = match state.phase {
            // Its volume was not restored, or its member had left.
            MemberPhase::AwaitingAdmission | MemberPhase::Removed => continue,
            MemberPhase::Fenced if state.configuration.is_some() && !state.reports_log_end() => {
                let message = format!("{pod} does not report where its log ends; earlier releases never do");
                Step::wait(WaitReason::AwaitPod, message)
            }
            MemberPhase::Fenced if state.configuration.is_some() => {
                // The member may have been replaced after its volume was copied.
                let member_id = state.member_id.unwrap_or(disk.member_id);
                let disk = bootstrap::disk(context, ordinal, member_id, state.disk_id.clone())?;
                copies.push(Fenced { ordinal, disk, state });
                continue;
            }
            MemberPhase::AwaitingAdoption | MemberPhase::Running if !state.fenced => {
                Step::act(Action::fence(ordinal, state, true), "its volume is a copy, which may be older than others")
            }
            MemberPhase::AwaitingAdoption => Step::act(
                Action::Adopt { ordinal, cluster_id: record.cluster_id },
                "the member waits for its new owner",
            ),
            MemberPhase::Refused => {
                let remedy = advice::set_aside(desired, ordinal);
                let message = format!("{pod}: {}. To continue without it, {remedy}", state.refusal);
                Step::stall(StallReason::DirectoryRefused, message)
            }
            _ => Step::wait(WaitReason::AwaitPod, format!("{pod} is opening its data directory")),
        };
        return Err(Box::new(step));
    }
    Ok(copies)
}

/// Records the voter with the newest log as the only member, and queues the other copies for cleanup.
fn choose(context: Context<'_>, record: &Record, resource_version: &str, copies: &[Fenced<'_>]) -> Step {
    let votes = |copy: &&Fenced<'_>| {
        let mut voters = copy.state.configuration.iter().flat_map(|configuration| configuration.voters());
        copy.state.repair.is_none() && voters.any(|voter| Some(voter.id) == copy.state.member_id)
    };
    let newest = copies.iter().filter(votes).max_by_key(|copy| (copy.state.log_end, Reverse(copy.ordinal)));
    let Some(Fenced { ordinal, disk, state }) = newest else {
        return Step::stall(StallReason::DisksLost, "none of the volumes holds a voting member: restore a backup");
    };
    let others = copies.iter().filter(|copy| copy.ordinal != *ordinal).map(|copy| {
        let work = Work::Retire { disk: copy.disk.clone(), reason: RemovalReason::Recovered };
        Operation { id: None, deadline: None, ..operation::begin(context, copy.ordinal, work) }
    });
    let mut chosen = record.clone();
    (chosen.copied, chosen.founder) = (false, disk.clone());
    chosen.members = vec![RecordedMember { ordinal: *ordinal, disk: disk.clone(), voter: true }];
    (chosen.postponed, chosen.homeless) = (others.collect(), Vec::new());
    // The only voter of a cluster is already a quorum.
    let is_alone = state.configuration.as_ref().is_some_and(|configuration| configuration.voters().count() == 1);
    let recovery = (!is_alone).then(|| {
        let incident = context.desired.uid.clone();
        let cluster_id = id::recovered_cluster(record.cluster_id, disk.member_id, &incident);
        operation::begin(context, *ordinal, Work::Recover { disk: disk.clone(), incident, cluster_id })
    });
    let (pod, revision) = (context.desired.pod(*ordinal), state.revision);
    let action = operation::write(&chosen, resource_version, recovery, "the newest copy is chosen");
    Step::act(action, format!("{pod} has the newest log, with data up to at least revision {revision}"))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::Observed;
    use crate::plan::{fixture, plan};

    fn action(desired: &Desired, observed: &Observed) -> Action {
        match plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action, .. } => action,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn newest_copy_continues_alone_after_all_are_fenced_and_adopted() {
        let desired = Desired { uid: "uid-2".to_owned(), adopt: Some(fixture::CLUSTER), ..fixture::desired(3) };
        let mut observed = fixture::running(&fixture::desired(3), 3);
        let configuration = observed.configuration.take();
        for ordinal in 0..3 {
            let volume = observed.volumes.get_mut(&ordinal).unwrap();
            volume.copy_of = Some(std::mem::replace(&mut volume.uid, format!("pvc-copy-{ordinal}")));
            observed.pods.get_mut(&ordinal).unwrap().serving = false;
            let state = MemberState { phase: MemberPhase::AwaitingAdoption, ..fixture::state(&desired, ordinal, 3) };
            observed.members.insert(ordinal, fixture::responding(state));
        }
        let Action::WriteRecord { record, resource_version, .. } = action(&desired, &observed) else { panic!("owner") };
        assert!(record.copied && record.owner_uid == "uid-2");
        observed.record = ObservedRecord::Present { record, resource_version };
        for ordinal in 0..3 {
            let disk_id = fixture::disk(ordinal).disk_id;
            let fence = Action::Fence { ordinal, disk_id, generation: 1, fenced: true };
            assert_eq!(action(&desired, &observed), fence);
            let state = fixture::state(&desired, ordinal, 3);
            let state = MemberState { fenced: true, fence_generation: 1, ..state };
            let waiting = MemberState { phase: MemberPhase::AwaitingAdoption, ..state.clone() };
            observed.members.insert(ordinal, fixture::responding(waiting));
            assert_eq!(action(&desired, &observed), Action::Adopt { ordinal, cluster_id: fixture::CLUSTER });
            let (phase, configuration) = (MemberPhase::Fenced, configuration.clone());
            // Treating it as the oldest copy could lose data that only it holds.
            let (log_end, known) = ((0, 0), configuration.clone());
            let silent = MemberState { phase, configuration: known, log_end, ..state.clone() };
            observed.members.insert(ordinal, fixture::responding(silent));
            let lane_steps = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).answers;
            let is_it = |step: &Step| matches!(step, Step::Wait { message, .. } if message.contains("its log ends"));
            assert!(lane_steps.iter().any(|lane_step| is_it(&lane_step.step)), "{lane_steps:?}");
            let log_end = if ordinal == 1 { (3, 5) } else { (2, 100) };
            let adopted = MemberState { phase, configuration, log_end, ..state };
            observed.members.insert(ordinal, fixture::responding(adopted));
        }
        let Action::WriteRecord { record, resource_version, .. } = action(&desired, &observed) else { panic!("one") };
        let disk = Disk { pvc_uid: "pvc-copy-1".to_owned(), ..fixture::disk(1) };
        assert_eq!(record.members, [RecordedMember { ordinal: 1, disk: disk.clone(), voter: true }]);
        let cluster_id = id::recovered_cluster(fixture::CLUSTER, disk.member_id, "uid-2");
        let incident = "uid-2".to_owned();
        let work = Work::Recover { disk: disk.clone(), incident: incident.clone(), cluster_id };
        assert_eq!(record.operation.as_ref().map(|operation| &operation.work), Some(&work));
        assert_eq!(record.postponed.iter().map(|one| one.ordinal).collect::<Vec<_>>(), [0, 2]);
        observed.record = ObservedRecord::Present { record, resource_version };
        // No copy ever takes part in the original cluster, which may still be running.
        let Action::MarkVolume { ordinal: 1, mark, .. } = action(&desired, &observed) else { panic!("it is ours now") };
        let volume = observed.volumes.get_mut(&1).unwrap();
        (volume.marked, volume.copy_of) = (Some(mark), None);
        let from = fixture::CLUSTER;
        let recover = Action::Recover { ordinal: 1, disk, from, incident, cluster_id, is_copy: true };
        assert_eq!(action(&desired, &observed), recover);
    }
}
