//! A member cannot return if its volume is bound to a node that was deleted. It is replaced after the time in
//! `spec.repair.lostNodeSeconds`, if that is set. The record contains the time when the node was found missing, because a node that
//! registers again is also missing for a moment.

use crate::observed::ObservedRecord;
use crate::record::{LostNodeMember, Record};

use super::{Action, Context, Step};

/// Records which members have lost their node.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let on_lost_nodes = members_on_lost_nodes(context, record);
    if on_lost_nodes == record.homeless {
        return None;
    }
    let record = Record { homeless: on_lost_nodes, ..(**record).clone() };
    let why = "the node that a member's volume is bound to was deleted or has returned";
    Some(Step::act(Action::write_record(record, resource_version, "the members with deleted nodes are recorded"), why))
}

fn members_on_lost_nodes(context: Context<'_>, record: &Record) -> Vec<LostNodeMember> {
    let Context { observed, facts, now, .. } = context;
    let known = |ordinal: u32| record.homeless.iter().find(|one| one.ordinal == ordinal).copied();
    let voters = facts.voters.keys().copied().filter(|ordinal| !facts.healthy.contains(ordinal));
    let of = |ordinal: u32| match observed.pods.get(&ordinal) {
        _ if observed.deleted_nodes.contains_key(&ordinal) => {
            known(ordinal).or(Some(LostNodeMember { ordinal, since: now }))
        }
        // While a pod is re-created, Kubernetes has not yet reported that it finds no node.
        Some(pod) if pod.node.is_some() || pod.unschedulable => None,
        _ => known(ordinal),
    };
    voters.filter_map(of).collect()
}

/// The members whose node has been missing for longer than the limit.
pub(super) fn due(context: Context<'_>) -> impl Iterator<Item = u32> {
    let Context { desired, observed, now, .. } = context;
    let is_over =
        move |one: &&LostNodeMember| desired.lost_node.is_some_and(|limit| now.duration_since(one.since) >= limit);
    let on_lost_nodes = observed.record.record().into_iter().flat_map(|record| &record.homeless);
    on_lost_nodes.filter(is_over).map(|one| one.ordinal).filter(|ordinal| observed.deleted_nodes.contains_key(ordinal))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, ObservedMember};
    use crate::plan::{fixture, plan};
    use crate::record::{RemovalReason, Work};

    /// A cluster of this size whose member 1 is unschedulable because its node was deleted.
    fn without_a_node(replicas: u32) -> (Desired, Observed) {
        let desired = Desired { lost_node: Some(SignedDuration::from_mins(5)), ..fixture::desired(replicas) };
        let mut observed = fixture::running(&desired, replicas);
        observed.members.insert(1, ObservedMember::Silent { reason: "it has no address".to_owned() });
        let pod = observed.pods.get_mut(&1).unwrap();
        (pod.node, pod.ready, pod.unschedulable) = (None, false, true);
        observed.statefulset.as_mut().unwrap().lenient = true;
        observed.pods.get_mut(&1).unwrap().lenient = true;
        observed.deleted_nodes.insert(1, "node1".to_owned());
        (desired, observed)
    }

    /// Whether the record changes, and which member is then being replaced.
    fn reconcile(desired: &Desired, observed: &mut Observed, minutes: i64) -> (bool, Option<u32>) {
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_mins(minutes);
        let step = plan(desired, observed, now, 7).step;
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step else {
            return (false, None);
        };
        let replaced = record.operation.as_ref().map(|operation| {
            assert!(matches!(operation.work, Work::Remove { reason: RemovalReason::NodeLost, .. }), "{operation:?}");
            operation.ordinal
        });
        observed.record = ObservedRecord::Present { record, resource_version };
        (true, replaced)
    }

    #[test]
    fn member_whose_node_was_deleted_is_replaced_after_the_stated_time() {
        let (desired, mut observed) = without_a_node(3);
        assert_eq!(reconcile(&desired, &mut observed, 0), (true, None), "since when is written first");
        assert_eq!(reconcile(&desired, &mut observed, 4), (false, None));
        // Its pod is recreated during the wait.
        let (pod, node) = (observed.pods.remove(&1).unwrap(), observed.deleted_nodes.remove(&1).unwrap());
        assert_eq!(reconcile(&desired, &mut observed, 4), (false, None), "it is remembered");
        observed.pods.insert(1, pod);
        observed.deleted_nodes.insert(1, node);
        assert_eq!(reconcile(&desired, &mut observed, 5), (true, Some(1)));
    }

    #[test]
    fn node_that_returns_in_time_resets_the_timer() {
        let (desired, mut observed) = without_a_node(3);
        assert_eq!(reconcile(&desired, &mut observed, 0), (true, None));
        let node = observed.deleted_nodes.remove(&1).unwrap();
        assert_eq!(reconcile(&desired, &mut observed, 4), (true, None), "it is forgotten");
        observed.deleted_nodes.insert(1, node);
        assert_eq!(reconcile(&desired, &mut observed, 5), (true, None));
        assert_eq!(reconcile(&desired, &mut observed, 9), (false, None));
        assert_eq!(reconcile(&desired, &mut observed, 10), (true, Some(1)));
    }

    #[test]
    fn member_whose_node_is_back_before_it_has_left_stays() {
        let (desired, mut observed) = without_a_node(3);
        assert_eq!(reconcile(&desired, &mut observed, 0), (true, None));
        assert_eq!(reconcile(&desired, &mut observed, 5), (true, Some(1)));
        let whole = fixture::running(&desired, 3);
        (observed.pods, observed.members) = (whole.pods, whole.members);
        observed.deleted_nodes.clear();
        assert_eq!(reconcile(&desired, &mut observed, 6), (true, Some(1)), "its node is no longer said to be gone");
        assert_eq!(reconcile(&desired, &mut observed, 6), (true, None), "the removal is called off");
        assert_eq!(reconcile(&desired, &mut observed, 60), (false, None));
    }

    #[test]
    fn member_is_not_replaced_without_opt_in_or_if_data_could_be_lost() {
        let (desired, mut observed) = without_a_node(3);
        reconcile(&desired, &mut observed, 0);
        let mut behind = observed.clone();
        let mut state = fixture::state(&desired, 2, 3);
        state.lag_entries = 5_000;
        behind.members.insert(2, fixture::responding(state));
        assert_eq!(reconcile(&desired, &mut behind, 60), (false, None), "another one lacks data");
        let unasked = Desired { lost_node: None, ..desired };
        observed.deleted_nodes.clear();
        assert_eq!(reconcile(&unasked, &mut observed, 60), (true, None), "it is forgotten");
        assert_eq!(reconcile(&unasked, &mut observed, 120), (false, None));
    }
}
