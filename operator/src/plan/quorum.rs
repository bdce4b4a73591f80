//! Waits for a quorum. Membership decisions need a linearizable read of the configuration, and Kubernetes restarts the
//! pods on their volumes without help. If too many disks are lost for that, an administrator must decide
//! (`request::recovery`).

use crate::observed::MemberPhase;
use crate::reason::{StallReason, WaitReason};

use super::facts::{responding, state};
use super::{Context, Step};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    if context.observed.configuration.is_some() {
        return None;
    }
    if context.facts.is_beyond_return() {
        return Some(Step::stall(StallReason::DisksLost, disks_lost(context)));
    }
    let Context { desired, observed, facts, .. } = context;
    let fenced = responding(observed).filter(|(_, state)| state.phase == MemberPhase::Fenced);
    let fenced: Vec<String> = fenced.map(|(ordinal, _)| desired.pod(ordinal)).collect();
    let remedy = match fenced.as_slice() {
        [] => "waiting for their pods to restart on their volumes".to_owned(),
        pods => format!("{} would respond if the QuorateOperation that fences it were deleted", pods.join(", ")),
    };
    if facts.voters.is_empty() {
        return Some(Step::wait(WaitReason::AwaitQuorum, "no member responds yet"));
    }
    Some(Step::wait(
        WaitReason::AwaitQuorum,
        format!(
            "{} of {} voters are healthy, and a quorum needs {}; {remedy}",
            facts.healthy.len(),
            facts.voters.len(),
            facts.quorum()
        ),
    ))
}

/// The additional remedy when no disk is left. Deleting the object then removes everything that prevents a new
/// bootstrap under its name.
const START_OVER: &str = ", or start over under this name: delete this QuorateCluster with storage.retention.whenDeleted: Delete, and \
    create it again";

/// Describes what is permanently lost, and what a recovery could keep.
fn disks_lost(context: Context<'_>) -> String {
    let Context { desired, observed, facts, .. } = context;
    let lost: Vec<String> =
        facts.lost_disks.iter().map(|ordinal| format!("{} {}", desired.pod(*ordinal), facts.voters[ordinal])).collect();
    let left = facts.voters.keys().filter(|ordinal| !facts.lost_disks.contains(ordinal));
    let left = left.filter_map(|ordinal| Some((*ordinal, state(observed, *ordinal)?)));
    let newest = left.clone().map(|(_, state)| state.revision).max().unwrap_or(0);
    let backed_up = observed.continuous.as_ref().and_then(|seen| seen.report.as_ref()).map(|report| report.revision);
    let newer = backed_up.filter(|revision| *revision > newest).map_or_else(String::new, |revision| {
        format!(". The continuous backup has newer data, up to revision {revision}")
    });
    let left: Vec<String> =
        left.map(|(ordinal, state)| format!("{} up to revision {}", desired.pod(ordinal), state.revision)).collect();
    let remedy = match left.as_slice() {
        [] if lost.len() == facts.voters.len() => {
            format!("restore a backup with `kubectl quorate restore`{START_OVER}")
        }
        [] => "restore a backup with `kubectl quorate restore`".to_owned(),
        left => format!(
            "if the disks are permanently lost, create a QuorateOperation with recoverQuorum that lists their \
             members: the cluster continues with the remaining data ({}) and loses later writes that only those \
             members acknowledged; or restore a backup with `kubectl quorate restore`{newer}",
            left.join(", ")
        ),
    };
    format!(
        "the disks of {} of {} voters are lost ({}), so the quorum cannot return automatically. A \
         PersistentVolume in phase Released still has its data: see \"Rebinding a released volume\" in the \
         manual. Otherwise, {remedy}",
        lost.len(),
        facts.voters.len(),
        lost.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use crate::observed::{FollowReport, ObservedContinuousBackup};
    use crate::plan::fixture::{awaiting, desired, running, state_of};
    use crate::plan::{Step, plan};

    #[test]
    fn lost_quorum_names_a_continuous_backup_that_is_newer_than_the_survivor() {
        let desired = desired(3);
        let mut observed = running(&desired, 3);
        observed.configuration = None;
        for ordinal in 0..2 {
            observed.volumes.get_mut(&ordinal).unwrap().uid = format!("pvc-new-{ordinal}");
            observed.members.insert(ordinal, awaiting(&desired, ordinal, &format!("disk-new-{ordinal}")));
        }
        state_of(&mut observed, 2).revision = 10;
        for (revision, is_named) in [(10, false), (11, true)] {
            let report = Some(FollowReport { revision, ..Default::default() });
            observed.continuous = Some(ObservedContinuousBackup { report, ..Default::default() });
            let Step::Stall(stall) = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step else {
                panic!("the quorum is lost")
            };
            assert_eq!(stall.message.contains("backup has newer data, up to revision 11"), is_named, "{stall:?}");
        }
    }
}
