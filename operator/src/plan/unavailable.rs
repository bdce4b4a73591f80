//! Reports members that stay unavailable, with the command that replaces them. The operator cannot know whether a node will return, so an
//! administrator decides.

use jiff::SignedDuration;

use serde_json::json;

use crate::crd::GROUP;
use crate::observed::MemberPhase;
use crate::reason::StallReason;
use crate::record::Work;

use super::facts::state;
use super::tolerance::dispensable;
use super::{Context, Stall, advice, open_requests, remove, terminating};

/// Kubernetes waits as long for an unreachable node before it evicts the pods. A reboot takes less.
const UNAVAILABLE_MAX: SignedDuration = SignedDuration::from_mins(5);

/// A joining member is reported first, because it can delay the replacement of voters.
pub(super) fn stall(context: Context<'_>) -> Option<Stall> {
    let message = match context.observed.configuration {
        Some(_) => joining(context).or_else(|| voters(context)),
        None => majority(context),
    }?;
    Some(Stall::new(StallReason::MemberUnavailable, message))
}

fn is_unavailable(context: Context<'_>, ordinal: u32) -> bool {
    let Context { observed, now, .. } = context;
    let since = observed.pods.get(&ordinal).filter(|pod| !pod.ready).and_then(|pod| pod.readiness_since);
    let is_down = state(observed, ordinal).is_none_or(|state| state.phase == MemberPhase::Refused);
    is_down && since.is_some_and(|since| now.duration_since(since) >= UNAVAILABLE_MAX)
        || remove::is_stuck_terminating(context, ordinal)
}

/// Voters whose absence costs the quorum. No repair is safe, because they may hold writes that the others lack.
fn majority(context: Context<'_>) -> Option<String> {
    let Context { desired, facts, .. } = context;
    let kept = facts.voters.keys().copied().filter(|ordinal| !facts.lost_disks.contains(ordinal));
    let (down, others): (Vec<u32>, Vec<u32>) = kept.partition(|ordinal| is_unavailable(context, *ordinal));
    let first = *down.first().filter(|_| others.len() < facts.quorum() && !facts.is_beyond_return())?;
    let last_resort = match others.iter().any(|ordinal| state(context.observed, *ordinal).is_some()) {
        true => format!(
            "If they will not return, release their volumes; this condition then describes the quorum recovery, which \
             can lose the last writes. For {}, {}",
            desired.pod(first),
            advice::set_aside(desired, first)
        ),
        false => "If they will not return, restore a backup with `kubectl quorate restore`".to_owned(),
    };
    Some(format!(
        "there is no quorum without these unavailable members: {}; see the Degraded condition for the cause. Repair \
         their pods or nodes, and the cluster resumes with all data. {last_resort}",
        down.iter().map(|ordinal| desired.pod(*ordinal)).collect::<Vec<_>>().join(", ")
    ))
}

/// A new member whose pod or volume is on a failed or cordoned node. Other problems of its pod would recur with a new volume.
fn joining(context: Context<'_>) -> Option<String> {
    let Context { desired, observed, .. } = context;
    let ordinal = observed.record.record()?.joining()?;
    let pod = observed.pods.get(&ordinal).filter(|_| state(observed, ordinal).is_none())?;
    let volume = observed.volumes.get(&ordinal).filter(|volume| !volume.deleting)?;
    // The scheduler pins a PVC to a node before the volume exists, and then rejects all other nodes.
    let is_pinned = pod.unschedulable && volume.is_empty() && volume.dynamic;
    let is_stranded =
        pod.deleting || pod.lacks_its_volume() || is_pinned || pod.node.is_some() && pod.trouble.is_empty();
    (is_stranded && is_unavailable(context, ordinal)).then(|| {
        format!(
            "{} cannot join because it does not respond. If its node stays down or cordoned, discard its volumes, which the voters do not need: `kubectl delete pvc -n {} {} --wait=false`",
            desired.pod(ordinal),
            desired.namespace,
            desired.claims(ordinal).join(" ")
        )
    })
}

fn voters(context: Context<'_>) -> Option<String> {
    let Context { desired, observed, facts, .. } = context;
    let operation = observed.record.record()?.operation.as_ref();
    let work = |ordinal: u32| operation.filter(|operation| operation.ordinal == ordinal).map(|one| &one.work);
    let is_handled = |ordinal: u32| {
        matches!(work(ordinal), Some(Work::Remove { .. }))
            || facts.lost_disks.contains(&ordinal)
            || terminating::includes(observed, ordinal)
            || open_requests::open_replacements(observed).any(|id| id == facts.voters[&ordinal])
    };
    let down = facts.voters.keys().copied().filter(|one| is_unavailable(context, *one) && !is_handled(*one));
    let down: Vec<u32> = down.filter(|ordinal| dispensable(context, *ordinal).is_ok()).collect();
    // The update of an unavailable member delays every replacement except its own.
    let first = down.iter().copied().min_by_key(|ordinal| work(*ordinal).is_none())?;
    let (pod, id) = (desired.pod(first), facts.voters[&first].to_string());
    let request = json!({
        "apiVersion": format!("{GROUP}/v1alpha1"),
        "kind": "QuorateOperation",
        "metadata": {"generateName": "replace-"},
        "spec": {"cluster": desired.name, "replaceMember": {"member": pod, "memberID": id}},
    });
    Some(format!(
        "unavailable members: {}; see the Degraded condition for the cause. The other members have all data. If \
         {pod} will not return, replace it: `echo '{request}' | kubectl create -n {} -f -`",
        down.iter().map(|ordinal| desired.pod(*ordinal)).collect::<Vec<_>>().join(", "),
        desired.namespace
    ))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, ObservedPod, ObservedRecord, ObservedVolume};
    use crate::plan::{fixture, plan};

    /// The message at the given time after the epoch.
    fn reported(desired: &Desired, observed: &Observed, after: SignedDuration) -> String {
        let overdue = plan(desired, observed, Timestamp::UNIX_EPOCH + after, 7).overdue;
        overdue.map(|stall| stall.message).unwrap_or_default()
    }

    fn stop(observed: &mut Observed, ordinal: u32) {
        let pod = ObservedPod { ready: false, readiness_since: Some(Timestamp::UNIX_EPOCH), ..fixture::pod(ordinal) };
        observed.pods.insert(ordinal, pod);
        observed.members.remove(&ordinal);
    }

    #[test]
    fn a_lost_volume_and_a_dead_node_stall_with_the_way_to_a_recovery() {
        let desired = fixture::desired(3);
        let mut observed = Observed { configuration: None, ..fixture::running(&desired, 3) };
        stop(&mut observed, 1);
        stop(&mut observed, 2);
        observed.volumes.remove(&1);
        assert_eq!(reported(&desired, &observed, UNAVAILABLE_MAX / 2), "", "the node may be rebooting");
        let message = reported(&desired, &observed, UNAVAILABLE_MAX);
        assert!(message.contains("members: main-2;") && message.contains("delete pvc data-main-2"), "{message}");
        stop(&mut observed, 0);
        let message = reported(&desired, &observed, UNAVAILABLE_MAX);
        assert!(message.contains("restore a backup") && !message.contains("delete"), "{message}");
    }

    #[test]
    fn a_joining_member_whose_empty_pvc_is_pinned_to_a_cordoned_node_gets_a_command() {
        let desired = fixture::desired(5);
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(3, Work::Join { disk: None }));
        stop(&mut observed, 3);
        let pod = observed.pods.get_mut(&3).unwrap();
        (pod.node, pod.unschedulable, pod.trouble) = (None, true, "1 node(s) were unschedulable".to_owned());
        for dynamic in [true, false] {
            observed.volumes.insert(3, ObservedVolume { capacity: None, marked: None, dynamic, ..fixture::volume(3) });
            let message = reported(&desired, &observed, UNAVAILABLE_MAX);
            assert_eq!(message.contains("kubectl delete pvc -n team data-main-3"), dynamic, "{message}");
        }
    }
}
