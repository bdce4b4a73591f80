//! Stops membership changes while the members' data differs and no majority agrees on a copy.
//!
//! A new member would receive the leader's data and hash. If that is the corrupt copy, it would gain a majority, and
//! `replace` would then delete the correct one. Removing a voter can have the same effect.

use crate::crd::id::Id;
use crate::reason::StallReason;

use super::facts::responding;
use super::{Context, Step};

/// The member ID in the CORRUPT alarm when no hash has a majority.
const CLUSTER_WIDE: Id = Id(0);

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    // A member that lags or cannot apply entries may still report an alarm that was disarmed.
    let voters = responding(observed).filter(|(ordinal, _)| facts.healthy.contains(ordinal));
    let (_, newest) = voters.max_by_key(|(_, state)| state.applied_index)?;
    newest.corrupt.contains(&CLUSTER_WIDE).then(|| {
        let message = format!(
            "the members' data differs and no majority agrees, so no member serves data or is replaced. Start the \
             members that are down. If they cannot return, discard the corrupt copy with `kubectl quorate ctl -n {} {} \
             --member=POD member rebuild`, or restore a backup: see \"QuorateCorrupt\" in the manual",
            desired.namespace, desired.name
        );
        Step::stall(StallReason::DataDiverged, message)
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::{Observed, ObservedMember};
    use crate::plan::fixture::{desired, running, state_of};
    use crate::plan::lanes::Lane;
    use crate::plan::plan;

    /// Three members, of which the first two report the alarm.
    fn diverged() -> Observed {
        let mut observed = running(&desired(3), 3);
        (0..2).for_each(|ordinal| state_of(&mut observed, ordinal).corrupt = vec![CLUSTER_WIDE]);
        observed
    }

    /// The reason of the membership lane's stall, or the name of its action.
    fn membership(replicas: u32, observed: &Observed) -> &'static str {
        let steps = plan(&desired(replicas), observed, Timestamp::UNIX_EPOCH, 7).answers;
        match steps.into_iter().find(|step| step.lane == Lane::Membership).unwrap().step {
            Step::Stall(stall) => stall.reason,
            Step::Act { action, .. } => action.name(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_lost_volume_is_replaced_only_after_the_other_members_agree() {
        let mut observed = diverged();
        observed.volumes.remove(&2);
        observed.members.insert(2, ObservedMember::Silent { reason: "connection refused".to_owned() });
        assert_eq!(membership(3, &observed), "DataDiverged");
        let first_to_apply = state_of(&mut observed, 0);
        first_to_apply.corrupt.clear();
        first_to_apply.applied_index += 1;
        assert_eq!(membership(3, &observed), "WriteLatch");
    }

    #[test]
    fn a_cluster_without_a_majority_for_any_copy_is_not_scaled() {
        let mut observed = diverged();
        state_of(&mut observed, 2).corrupt = vec![CLUSTER_WIDE];
        assert_eq!([membership(1, &observed), membership(5, &observed)], ["DataDiverged"; 2]);
    }
}
