//! Finalizes upgrades: enables the features of a new minor version once all members have run it for the soak period, or
//! when an administrator requests it. Until then, a rollback to the previous version is possible.

use crate::observed::{MemberPhase, Observed, ObservedPod, ObservedRecord};
use crate::record::{Finalized, Record};

use super::facts::state;
use super::health::{has_soaked, is_whole};
use super::{Action, Context, Facts, Step};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    let level = awaited(observed, facts).filter(|_| unready(context, record).is_none())?;
    if is_decided(record, level) {
        return Some(Step::act(Action::RaiseFeatureLevel { level }, "the upgrade is finalized"));
    }
    let is_due = !desired.finalized_by_hand && facts.voters.keys().all(|ordinal| has_soaked(context, *ordinal));
    is_due.then(|| decide(record, resource_version, level, "all members have run the new version for the soak period"))
}

/// The feature level that all members support, if it is higher than the current one.
pub fn awaited(observed: &Observed, facts: &Facts) -> Option<u32> {
    let voters = facts.voters.iter().filter_map(|(ordinal, id)| Some((*id, state(observed, *ordinal)?)));
    let running = || voters.clone().filter(|(_, state)| state.phase == MemberPhase::Running);
    let (_, leader) = running().find(|(id, _)| Some(*id) == facts.leader)?;
    running().map(|(_, state)| state.known_feature_level).min().filter(|known| *known > leader.feature_level)
}

/// Whether the record already commits the cluster to this level.
pub(super) fn is_decided(record: &Record, level: u32) -> bool {
    record.editions.finalized.as_ref().is_some_and(|finalized| finalized.level >= level)
}

/// Records the finalization. The members are notified only afterwards, so that no operator rolls back the version in
/// between.
pub(super) fn decide(record: &Record, resource_version: &str, level: u32, why: &str) -> Step {
    let mut record = record.clone();
    let version = record.template.version.clone();
    record.editions.finalized = Some(Finalized { version, level });
    Step::act(Action::write_record(record, resource_version, "an upgrade is finalized"), why)
}

/// A member that blocks finalization: a voter that does not serve with the spec's version or would get another version
/// if its pod were recreated now, or a joining pod with another version.
pub(super) fn unready(context: Context<'_>, record: &Record) -> Option<u32> {
    let Context { desired, observed, facts, .. } = context;
    let last_good = record.editions.proven;
    let is_idle = record.editions.turn.is_none() && observed.statefulset.as_ref().is_some_and(|set| set.settled);
    let is_last_good = is_idle && record.template_revision(&desired.template) == Some(last_good);
    let is_up_to_date = |ordinal: u32| observed.pods.get(&ordinal).is_some_and(|pod| pod.edition == last_good);
    let mut voters = facts.voters.keys().copied();
    let joins = |(ordinal, pod): (&u32, &ObservedPod)| (!pod.deleting && pod.edition != last_good).then_some(*ordinal);
    let voter = voters.find(|ordinal| !is_last_good || !is_up_to_date(*ordinal) || !is_whole(context, *ordinal));
    voter.or_else(|| observed.pods.iter().find_map(joins))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::*;
    use crate::desired::Desired;
    use crate::observed::ObservedMember;
    use crate::plan::{fixture, plan};

    /// Three members that support level 3 and use level 2.
    fn upgraded() -> (Desired, Observed) {
        let mut desired = fixture::desired(3);
        desired.soak = SignedDuration::from_secs(60);
        let mut observed = fixture::running(&desired, 3);
        for seen in observed.members.values_mut() {
            let ObservedMember::Answered(state) = seen else { panic!("it answers") };
            state.known_feature_level = 3;
        }
        (desired, observed)
    }

    /// The next action; `None` if there is nothing to do.
    fn act(desired: &Desired, observed: &Observed) -> Option<Action> {
        match plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action, .. } => Some(action),
            Step::Steady => None,
            other => panic!("{other:?}"),
        }
    }

    /// Whether the next action records the finalization.
    fn is_decided_now(desired: &Desired, observed: &Observed) -> bool {
        match act(desired, observed) {
            Some(Action::WriteRecord { record, .. }) => is_decided(&record, 3),
            None => false,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn upgrade_is_finalized_after_all_members_have_soaked() {
        let (mut desired, mut observed) = upgraded();
        assert!(is_decided_now(&desired, &observed));
        let since = |seconds| Some(Timestamp::UNIX_EPOCH - SignedDuration::from_secs(seconds));
        observed.pods.insert(2, ObservedPod { readiness_since: since(59), ..fixture::pod(2) });
        assert!(!is_decided_now(&desired, &observed), "the way back is open");
        observed.pods.insert(2, ObservedPod { readiness_since: since(60), ..fixture::pod(2) });
        desired.finalized_by_hand = true;
        assert!(!is_decided_now(&desired, &observed), "a person says when");
        desired.finalized_by_hand = false;
        let Some(Action::WriteRecord { record, resource_version, .. }) = act(&desired, &observed) else {
            panic!("the record comes first")
        };
        observed.record = ObservedRecord::Present { record, resource_version };
        assert_eq!(act(&desired, &observed), Some(Action::RaiseFeatureLevel { level: 3 }));
        for seen in observed.members.values_mut() {
            let ObservedMember::Answered(state) = seen else { panic!("it answers") };
            state.feature_level = 3;
        }
        assert_eq!(act(&desired, &observed), None);
    }

    #[test]
    fn feature_level_is_not_raised_above_what_every_member_supports() {
        let (desired, mut observed) = upgraded();
        let earlier = fixture::state(&desired, 1, 3);
        observed.members.insert(1, fixture::responding(earlier));
        assert_eq!(act(&desired, &observed), None);
    }

    #[test]
    fn feature_level_is_not_raised_while_a_recreated_pod_would_get_the_old_version() {
        let (desired, mut observed) = upgraded();
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        // All pods match the spec, but a recreated one would still get the previous version.
        let wanted = record.add_template_revision(desired.template.clone());
        record.template.version = "0.0.9".to_owned();
        observed.pods.values_mut().for_each(|pod| pod.edition = wanted);
        let facts = Facts::new(&desired, &observed);
        let now = Timestamp::UNIX_EPOCH;
        let context = Context { desired: &desired, observed: &observed, facts: &facts, now, entropy: 7 };
        assert_eq!(unready(context, observed.record.record().unwrap()), Some(0));
        assert!(next(context).is_none());
    }
}
