//! The named safety guards for membership changes. A condition reports when a guard blocks a step. The model checker in
//! `model` must find a violation when any one guard is disabled.

/// A guard that a test can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// No bootstrap if a record, a PVC annotation or a member shows that a cluster exists.
    FoundOnce,
    /// Bootstrap is retried only on the disk named in the record.
    FoundSameDisk,
    /// A learner's disk must be the one that it was added for.
    DiskIdentity,
    /// A healthy quorum must exist before and after a membership change.
    Votes,
    /// A member is replaced only with evidence that it is lost or corrupt.
    Evidence,
    /// A volume is deleted only after its member has left the configuration.
    MemberGone,
    /// A cluster that may still regain its quorum is not recovered.
    Loss,
    /// A serving member is restarted only while all other members serve.
    OneAtATime,
    /// After an upgrade is finalized, no pod gets an earlier version.
    Readable,
    /// The disruption budget is closed before a ready member is disrupted.
    ClosedBudget,
    /// Evictions that were granted before that are awaited.
    SettledBudget,
    /// A pod is kept while its member's PVC is terminating.
    TerminatingVolume,
    /// A restore stops a serving cluster only if all its pods can be stopped.
    Stoppable,
    /// Members with stale users serve no clients.
    AwaitUsers,
}

/// Returns `holds`, or true if a test has disabled the guard.
pub fn guard(which: Guard, holds: bool) -> bool {
    holds || is_removed(which)
}

/// Whether a test has disabled the guard, to provoke the failure that it prevents.
#[cfg(not(test))]
pub(super) fn is_removed(_: Guard) -> bool {
    false
}

#[cfg(test)]
pub(super) fn is_removed(which: Guard) -> bool {
    planted::REMOVED.with(|removed| removed.get() == Some(which))
}

/// The smallest cluster that has a quorum without one of its voters.
pub(super) const VOTERS_MIN: u32 = 3;

#[cfg(test)]
pub(super) mod planted {
    use std::cell::Cell;

    use super::Guard;

    thread_local! {
        pub static REMOVED: Cell<Option<Guard>> = const { Cell::new(None) };
    }
}

/// The quorum size for this number of voters.
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Why a change of the voters is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("{healthy} of {voters} voters are healthy, and any change needs {needed}: bring a member back first")]
    Before { healthy: usize, voters: usize, needed: usize },
    #[error(
        "only {healthy} of {voters} voters would be healthy after the change, and a quorum needs {needed}: bring \
         a member back first"
    )]
    After { healthy: usize, voters: usize, needed: usize },
    #[error(
        "the cluster tolerates another failure now, but would not after the change: bring the unhealthy member \
         back or let it be replaced first"
    )]
    Margin,
}

/// One configuration: its voters and how many of them are healthy.
#[derive(Debug, Clone, Copy)]
pub struct Votes {
    pub voters: usize,
    pub healthy: usize,
}

impl Votes {
    fn margin(self) -> Option<usize> {
        self.healthy.checked_sub(quorum(self.voters))
    }
}

/// Rejects a change of the voters unless the healthy ones form a quorum before and after it. A cluster that tolerates
/// another failure must still do so afterwards, if its new size allows that.
pub fn votes(before: Votes, after: Votes) -> Result<(), Rejection> {
    assert!(before.healthy <= before.voters);
    assert!(after.healthy <= after.voters);
    let needed = quorum(before.voters);
    let Some(margin_before) = before.margin() else {
        return Err(Rejection::Before { healthy: before.healthy, voters: before.voters, needed });
    };
    let needed = quorum(after.voters);
    let Some(margin_after) = after.margin() else {
        return Err(Rejection::After { healthy: after.healthy, voters: after.voters, needed });
    };
    // Two voters tolerate no failure even if both are healthy, and neither do three of which one is down.
    let inherent = after.voters - needed;
    if margin_after < margin_before.min(1).min(inherent) {
        return Err(Rejection::Margin);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_needs_a_quorum_before_and_after() {
        let votes_of = |voters, healthy| Votes { voters, healthy };
        for (before, after, expected) in [
            ((1, 1), (2, 2), Ok(())),
            ((2, 2), (3, 3), Ok(())),
            ((3, 3), (2, 2), Ok(())),
            ((2, 2), (1, 1), Ok(())),
            // With one of three voters down, that voter may be removed, but a healthy one may not.
            ((3, 2), (2, 2), Ok(())),
            ((3, 2), (2, 1), Err(Rejection::After { healthy: 1, voters: 2, needed: 2 })),
            ((3, 1), (2, 1), Err(Rejection::Before { healthy: 1, voters: 3, needed: 2 })),
            ((5, 4), (4, 3), Err(Rejection::Margin)),
            ((5, 4), (4, 4), Ok(())),
            ((5, 5), (4, 4), Ok(())),
        ] {
            let got = votes(votes_of(before.0, before.1), votes_of(after.0, after.1));
            assert_eq!(got, expected, "{before:?} -> {after:?}");
        }
    }
}
pub use crate::compat::in_plan_guard::*;
