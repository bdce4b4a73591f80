//! Without a linearizable configuration nothing about membership may be decided: the pods come back on their own disks by themselves. Where
//! too many disks are gone for that, a person decides (`order::recovery`).

use crate::observed::MemberPhase;

use super::facts::{answered, state};
use super::{Context, Step};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    if context.observed.configuration.is_some() {
        return None;
    }
    if context.facts.is_beyond_return() {
        return Some(Step::stall("DisksLost", disks_lost(context)));
    }
    let Context { desired, observed, facts, .. } = context;
    let fenced = answered(observed).filter(|(_, state)| state.phase == MemberPhase::Fenced);
    let fenced: Vec<String> = fenced.map(|(ordinal, _)| desired.pod(ordinal)).collect();
    let remedy = match fenced.as_slice() {
        [] => "waiting for their pods to come back on their disks".to_owned(),
        pods => format!("{} would answer if the QuorateOperation that fences it were deleted", pods.join(", ")),
    };
    if facts.voters.is_empty() {
        return Some(Step::wait("AwaitQuorum", "no member answers yet"));
    }
    Some(Step::wait(
        "AwaitQuorum",
        format!(
            "{} of {} voters answer, {} are needed; {remedy}",
            facts.healthy.len(),
            facts.voters.len(),
            facts.quorum()
        ),
    ))
}

/// Where no disk is left. With the object everything goes that forbids founding another cluster under its name.
const ANEW: &str = ", or begin anew under this name: delete this QuorateCluster with storage.retention.whenDeleted: Delete, and create it again";

/// Says what is lost for ever, and what a recovery could keep.
fn disks_lost(context: Context<'_>) -> String {
    let Context { desired, observed, facts, .. } = context;
    let lost: Vec<String> =
        facts.lost_disks.iter().map(|ordinal| format!("{} {}", desired.pod(*ordinal), facts.voters[ordinal])).collect();
    let left = facts.voters.keys().filter(|ordinal| !facts.lost_disks.contains(ordinal));
    let left = left.filter_map(|ordinal| Some((*ordinal, state(observed, *ordinal)?)));
    let left: Vec<String> =
        left.map(|(ordinal, state)| format!("{} up to revision {}", desired.pod(ordinal), state.revision)).collect();
    let remedy = match left.as_slice() {
        [] if lost.len() == facts.voters.len() => format!("restore a backup into a new cluster{ANEW}"),
        [] => "restore a backup into a new cluster".to_owned(),
        left => format!(
            "if they are lost for ever, create a QuorateOperation with recoverQuorum that names them: the cluster goes on with what is left ({}), and what only they acknowledged after that is gone; or restore a backup into a new cluster",
            left.join(", ")
        ),
    };
    format!(
        "the disks of {} of {} voters are gone ({}), and no quorum can come back by itself. A PersistentVolume in phase Released still has its data: see \"Rebinding a released volume\" in the manual. Otherwise, {remedy}",
        lost.len(),
        facts.voters.len(),
        lost.join(", ")
    )
}
