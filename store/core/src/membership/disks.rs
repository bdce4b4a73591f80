//! Decides whether a member keeps running when peers reject it because they know it with a different disk id. They are
//! right if its data directory was lost. But a peer may itself run on an old directory from before the cluster was
//! bootstrapped again, and must not make all other members exit.

use std::collections::BTreeSet;

use super::Membership;
use crate::log::MemberId;

impl Membership {
    /// Whether the remaining voters outnumber `refusers`, in which case this member keeps running. Rejecting peers
    /// outside this configuration count, because they may belong to a newer one. Removed members do not count.
    pub fn can_do_without(&self, refusers: &BTreeSet<MemberId>) -> bool {
        let others = self.voter_ids().filter(|id| !refusers.contains(id)).count();
        others > refusers.iter().filter(|id| !self.is_removed(**id)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    #[test]
    fn a_member_exits_when_no_majority_remains_without_the_peers_that_reject_its_disk() {
        let goes_on = |voters: u64, refusers: &[MemberId]| {
            let members = (1..=voters).map(|id| Member { id, ..Default::default() });
            Membership::seeded(members).can_do_without(&refusers.iter().copied().collect())
        };
        assert!(goes_on(3, &[3]) && goes_on(5, &[4, 5]));
        assert!(!goes_on(2, &[2]) && !goes_on(3, &[2, 3]) && !goes_on(5, &[3, 4, 5]));
        assert!(!goes_on(1, &[2]), "it bootstrapped a single-member cluster that has since grown");
    }

    #[test]
    fn rejection_by_a_removed_member_does_not_count_when_the_cluster_shrinks() {
        let mut alone = Membership::seeded([Member { id: 1, ..Default::default() }]);
        let refusers = BTreeSet::from([3]);
        assert!(!alone.can_do_without(&refusers));
        alone.removed.insert(3);
        assert!(alone.can_do_without(&refusers));
    }
}
