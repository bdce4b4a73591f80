//! The configuration after disaster recovery: one survivor continues alone after its cluster has permanently lost
//! quorum.

use super::{Member, Membership};
use crate::log::{Index, MemberId};

impl Membership {
    /// Makes `survivor` the only member, and a voter. All others are removed permanently, including those that were
    /// leaving a joint configuration. Returns the members that changed.
    pub fn recover(&mut self, index: Index, survivor: Member) -> Vec<MemberId> {
        assert!(index > self.index, "recovery at {index} after a change at {}", self.index);
        let id = survivor.id;
        let mut changed: Vec<MemberId> = self.members.keys().copied().filter(|other| *other != id).collect();
        self.removed.extend(&changed);
        self.removed.remove(&id);
        self.members.clear();
        self.members.insert(id, Member { learner: false, ..survivor });
        self.joint = None;
        self.index = index;
        changed.push(id);
        changed
    }

    /// Whether this member is the only one, and a voter.
    pub fn is_alone(&self, id: MemberId) -> bool {
        self.members.len() == 1 && self.joint.is_none() && self.is_lasting_voter(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::ConfState;
    use crate::membership::Change;

    fn member(id: MemberId) -> Member {
        Member { id, peer_urls: vec![format!("http://peer-{id}:2380")], ..Default::default() }
    }

    fn cluster() -> Membership {
        let learner = Member { learner: true, ..member(4) };
        Membership::seeded((1..=3).map(member).chain([learner]))
    }

    #[test]
    fn recovery_keeps_only_the_survivor_and_removes_the_others_permanently() {
        let mut membership = cluster();
        assert!(!membership.is_alone(2));
        let mut changed = membership.recover(9, membership.get(2).unwrap().clone());
        changed.sort_unstable();
        assert_eq!(changed, [1, 2, 3, 4]);
        assert_eq!(membership.conf_state(), ConfState { voters: vec![2], ..Default::default() });
        assert_eq!((membership.index(), membership.is_alone(2)), (9, true));
        assert!([1, 3, 4].iter().all(|id| membership.is_removed(*id)) && !membership.is_removed(2));
    }

    #[test]
    fn recovery_drops_a_joint_configuration_even_if_the_survivor_was_leaving() {
        let mut membership = cluster();
        membership.apply(5, Change::Joint(vec![Change::Promote(4), Change::Remove(2)]));
        membership.recover(9, membership.get(2).unwrap().clone());
        assert_eq!(membership.conf_state(), ConfState { voters: vec![2], ..Default::default() });
        assert!(!membership.is_joint() && membership.is_removed(4));
    }

    #[test]
    fn a_survivor_that_was_removed_or_a_learner_becomes_a_voter() {
        let mut membership = cluster();
        membership.apply(5, Change::Remove(2));
        membership.recover(9, member(2));
        assert!(membership.is_alone(2) && !membership.is_removed(2));
        let mut membership = cluster();
        membership.recover(9, membership.get(4).unwrap().clone());
        assert!(membership.is_alone(4));
    }
}
