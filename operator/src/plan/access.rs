//! Access control comes before service. The users in a backup, in the survivor of a quorum loss, or in a cluster that had no pods, may be
//! stale or missing, and another cluster of its group may have replaced it. Its members therefore serve no clients until `controller/users`
//! has checked both.

use crate::desired::Desired;
use crate::observed::{MemberPhase, Observed};
use crate::reason::WaitReason;
use crate::record::Work;

use super::facts::responding;
use super::guard::{Guard, is_removed};
use super::{Context, Step, is_hibernating};

/// Whether a member that starts now must wait. That ends when one member serves, because the users are replicated by then.
pub(crate) fn must_await_users(desired: &Desired, observed: &Observed) -> bool {
    let record = observed.record.record();
    let restore = record.and_then(|record| record.restore.as_ref());
    let operation = record.and_then(|record| record.operation.as_ref());
    let may_be_stale = observed.statefulset.as_ref().map_or(observed.pods.is_empty(), |set| set.replicas == 0)
        || is_hibernating(desired, observed)
        || restore.is_some_and(|restore| restore.is_replacing_members())
        || operation.is_some_and(|operation| matches!(operation.work, Work::Recover { .. }));
    let has_served = responding(observed).any(|(ordinal, state)| {
        let is_ready = observed.pods.get(&ordinal).is_some_and(|pod| pod.ready && !pod.deleting);
        is_ready && state.phase == MemberPhase::Running && !state.awaits_users
    });
    desired.gates_clients()
        && !is_removed(Guard::AwaitUsers)
        && (may_be_stale || (observed.has_await_users && !has_served))
}

/// The waiting members of the recorded cluster that have a leader.
pub(crate) fn awaiting_users(observed: &Observed) -> Vec<u32> {
    let cluster = observed.record.record().map(|record| record.cluster_id);
    let waiting = responding(observed)
        .filter(|(_, state)| state.awaits_users && state.leader_id.is_some() && state.cluster_id == cluster);
    waiting.map(|(ordinal, _)| ordinal).collect()
}

/// Why no member serves clients, if all of them wait for their users.
pub(crate) fn outage_until_users_apply(desired: &Desired, observed: &Observed) -> Option<String> {
    let remedy = if desired.paused { ": remove the annotation quorate.io/paused" } else { "" };
    (!awaiting_users(observed).is_empty() && responding(observed).all(|(_, state)| state.awaits_users))
        .then(|| format!("no client is served until {}{remedy}", awaited(desired)))
}

fn awaited(desired: &Desired) -> &'static str {
    match desired.auth {
        Some(_) => "spec.auth and the QuorateUsers apply",
        None => "it is certain that no other cluster of spec.replicationGroup has replaced this one; see UsersReady",
    }
}

/// Why clients cannot verify these members through the Service of the replication group.
pub(crate) fn missing_server_name(desired: &Desired, observed: &Observed) -> Option<String> {
    let host = desired.service_host(desired.group_service()?);
    let (ordinal, _) = responding(observed)
        .find(|(_, state)| !state.server_names.is_empty() && !state.server_names.contains(&host))?;
    Some(format!("{} has not loaded a certificate for {host} yet, which takes up to two minutes", desired.pod(ordinal)))
}

pub(super) fn wait(context: Context<'_>) -> Option<Step> {
    if let Some(message) = missing_server_name(context.desired, context.observed) {
        return Some(Step::wait(WaitReason::AwaitCertificate, message));
    }
    let pods: Vec<String> =
        awaiting_users(context.observed).into_iter().map(|ordinal| context.desired.pod(ordinal)).collect();
    let message = format!("no client is served by {} until {}", pods.join(", "), awaited(context.desired));
    (!pods.is_empty()).then(|| Step::wait(WaitReason::AwaitUsers, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::standby::ReplicationGroupSpec;
    use crate::observed::ObservedRecord;
    use crate::plan::fixture;

    #[test]
    fn the_survivor_of_a_quorum_loss_waits_for_its_users() {
        let desired = Desired { auth: Some(Default::default()), ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let disk = record.members[0].disk.clone();
        let work = Work::Recover { disk, incident: "request".to_owned(), cluster_id: record.cluster_id };
        record.operation = Some(fixture::operation(0, work));
        assert!(must_await_users(&desired, &observed));
    }

    #[test]
    fn a_cluster_of_a_group_waits_after_a_hibernation_even_without_authentication() {
        let mut desired = Desired { hibernated: true, ..fixture::desired(1) };
        let observed = fixture::running(&desired, 1);
        assert!(!must_await_users(&desired, &observed));
        desired.group = Some(ReplicationGroupSpec { clusters: vec![desired.name.clone()], service: None });
        assert!(must_await_users(&desired, &observed));
    }

    #[test]
    fn members_wait_from_a_hibernation_until_one_serves_but_not_after_an_ordinary_restart() {
        let desired = Desired { auth: Some(Default::default()), ..fixture::desired(1) };
        let mut observed = fixture::running(&desired, 1);
        assert!(!must_await_users(&desired, &Observed { members: Default::default(), ..observed.clone() }));
        assert!(must_await_users(&Desired { hibernated: true, ..desired.clone() }, &observed));
        observed.has_await_users = true;
        for (awaits, is_terminating) in [(false, true), (true, false), (false, false)] {
            fixture::state_of(&mut observed, 0).awaits_users = awaits;
            observed.pods.get_mut(&0).unwrap().deleting = is_terminating;
            assert_eq!(must_await_users(&desired, &observed), awaits || is_terminating);
        }
    }
}
