//! Before a member stops serving, evictions are blocked, its clients move to the other members, and it transfers leadership.

use jiff::SignedDuration;

use crate::crd::id::Id;
use crate::observed::MemberPhase;
use crate::reason::{StallReason, WaitReason};
use crate::record::Operation;

use super::facts::{is_full, state, successor_rank};
use super::tolerance::only_link;
use super::{Action, Context, Step, disruption};

/// Bounds the drain. Clients that watch, or that know no other member, keep their connections until these are closed.
const DRAIN_MAX: SignedDuration = SignedDuration::from_secs(10);

/// The next step, if any, before the operation's member may stop.
pub(super) fn next(context: Context<'_>, operation: &Operation, id: Id, why: &'static str) -> Option<Step> {
    disruption::await_closed(context, operation.ordinal)
        .or_else(|| drain(context, operation, id, why))
        .or_else(|| transfer_leadership(context, operation.ordinal, id))
}

/// Drains the clients that can use another member, because requests in flight fail when the member stops.
fn drain(context: Context<'_>, operation: &Operation, id: Id, why: &'static str) -> Option<Step> {
    let ordinal = operation.ordinal;
    let state = state(context.observed, ordinal)?;
    if state.phase != MemberPhase::Running || state.member_id != Some(id) {
        return None;
    }
    if let Some(pod) = context.observed.pods.get(&ordinal).filter(|pod| pod.serving && !pod.deleting) {
        let action = Action::SetServing { pod: context.desired.pod(ordinal), uid: pod.uid.clone(), serving: false };
        return Some(Step::act(action, why));
    }
    if !state.draining {
        return Some(Step::act(Action::Drain { ordinal, draining: true }, why));
    }
    let waited = context.now.duration_since(operation.started_at);
    let waits = state.client_connections > 0 && (SignedDuration::ZERO..DRAIN_MAX).contains(&waited);
    let pod = context.desired.pod(ordinal);
    waits.then(|| {
        Step::wait(
            WaitReason::AwaitDrain,
            format!("{pod} still has open client connections: {}", state.client_connections),
        )
    })
}

/// Transfers leadership to the best healthy voter, and among equals to one that is already updated. A voter with a full disk would
/// transfer it back.
fn transfer_leadership(context: Context<'_>, ordinal: u32, id: Id) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    if facts.leader != Some(id) {
        return None;
    }
    let pod = desired.pod(ordinal);
    let wanted = observed.record.record().and_then(|record| record.template_revision(&desired.template));
    let is_outdated = |other: u32| observed.pods.get(&other).map(|pod| pod.edition) != wanted;
    let keeps = |other: u32| !is_full(observed, other) || is_full(observed, ordinal);
    if let Some(message) = only_link(context, ordinal) {
        return Some(Step::stall(StallReason::MembershipGuard, message));
    }
    let successors = facts.healthy.iter().filter(|other| **other != ordinal && keeps(**other));
    Some(match successors.min_by_key(|other| (successor_rank(observed, **other), is_outdated(**other))) {
        Some(successor) => Step::act(
            Action::HandOver { to: facts.voters[successor] },
            format!("{pod} is the leader and is about to stop"),
        ),
        None => {
            let message = format!("cannot transfer leadership from {pod}: no other healthy voter has free disk space");
            Step::stall(StallReason::MembershipGuard, message)
        }
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::{MemberState, Observed, ObservedMember};
    use crate::plan::{Facts, fixture};
    use crate::record::Work;

    #[test]
    fn leadership_is_transferred_to_a_member_with_free_space_that_is_fast_and_preferred() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let state = |ordinal, disk_full| {
            let state = fixture::state(&desired, ordinal, 3);
            ObservedMember::Answered(Box::new(MemberState { draining: ordinal == 0, disk_full, ..state }))
        };
        observed.pods.get_mut(&0).unwrap().serving = false;
        let operation = fixture::operation(0, Work::Update { edition: 1 });
        let step = |observed: &Observed| {
            let facts = Facts::new(&desired, observed);
            let now = Timestamp::UNIX_EPOCH;
            let context = Context { desired: &desired, observed, facts: &facts, now, entropy: 7 };
            match next(context, &operation, fixture::member(0), "it leaves") {
                Some(Step::Act { action: Action::HandOver { to }, .. }) => Some(to),
                Some(Step::Stall(_)) => None,
                other => panic!("{other:?}"),
            }
        };
        let mut successor = |full: [bool; 3]| {
            for (ordinal, full) in (0..).zip(full) {
                observed.members.insert(ordinal, state(ordinal, full));
            }
            step(&observed)
        };
        assert_eq!(successor([false; 3]), Some(fixture::member(1)));
        assert_eq!(successor([false, true, false]), Some(fixture::member(2)));
        assert_eq!(successor([false, true, true]), None, "a person makes room first");
        assert_eq!(successor([true; 3]), Some(fixture::member(1)), "nobody has any");

        for (slow, preferences, expected) in [
            (None, ["last-resort", "normal"], 2),
            (None, ["normal", "preferred"], 2),
            (Some("disk"), ["preferred", "last-resort"], 2),
        ] {
            for (ordinal, preference) in (1..).zip(preferences) {
                fixture::state_of(&mut observed, ordinal).leader_preference = Some(preference.to_owned());
            }
            fixture::state_of(&mut observed, 1).slow = slow.map(str::to_owned);
            assert_eq!(step(&observed), Some(fixture::member(expected)));
        }
        (1..3).for_each(|ordinal| fixture::state_of(&mut observed, ordinal).slow = Some("network".to_owned()));
        assert_eq!(step(&observed), None);
    }
}
