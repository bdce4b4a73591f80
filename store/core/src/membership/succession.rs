//! Chooses the target of a leadership transfer.

use super::Membership;
use crate::alarms::Alarms;
use crate::log::{MemberId, Progress};

/// What a leader knows about the other members when it transfers leadership.
#[derive(Clone, Copy)]
pub struct Succession<'a> {
    pub this: MemberId,
    pub progress: &'a [Progress],
    pub membership: &'a Membership,
    pub alarms: &'a Alarms,
    /// Raft counts a member that has just stopped as active for another election timeout.
    pub is_connected: &'a dyn Fn(MemberId) -> bool,
    /// See `health::Assessment::successors`.
    pub preferred: &'a [MemberId],
}

impl Succession<'_> {
    /// The most caught-up other voter, a preferred one if possible. A corrupt or disconnected one is the last choice.
    pub fn best(self) -> Option<MemberId> {
        let rank = |id| (!self.alarms.is_corrupt(id) && (self.is_connected)(id), self.preferred.contains(&id));
        best_successor(self.progress, self.this, |id| self.membership.is_lasting_voter(id), rank)
    }

    /// The successor of a leader that is to be rebuilt. It sends the new data, so it must not be corrupt.
    pub fn for_rebuild(self) -> Option<MemberId> {
        self.best().filter(|id| !self.alarms.is_corrupt(*id))
    }
}

/// Like `best_successor`, among the voters that are not leaving. Only the leader has `progress`, so other members get `None`.
pub fn successor(
    progress: &[Progress],
    membership: &Membership,
    this: MemberId,
    is_last_choice: impl Fn(MemberId) -> bool,
) -> Option<MemberId> {
    best_successor(progress, this, |id| membership.is_lasting_voter(id), |id| !is_last_choice(id))
}

/// The best leader to replace `this`: the eligible, recently active member with the highest rank, and then the longest log.
pub(crate) fn best_successor<R: Ord>(
    progress: &[Progress],
    this: MemberId,
    may_lead: impl Fn(MemberId) -> bool,
    rank: impl Fn(MemberId) -> R,
) -> Option<MemberId> {
    progress
        .iter()
        .filter(|progress| progress.id != this && progress.recently_active && may_lead(progress.id))
        .max_by_key(|progress| (rank(progress.id), progress.match_index))
        .map(|progress| progress.id)
}

#[cfg(test)]
mod tests {
    use quorate_api::etcdserverpb::AlarmType;

    use super::*;
    use crate::membership::{Change, Member};

    fn three() -> Membership {
        Membership::seeded((1..4).map(|id| Member { id, ..Member::default() }))
    }

    fn nobody(_: MemberId) -> bool {
        false
    }

    #[test]
    fn the_most_caught_up_active_voter_is_chosen() {
        let mut membership = three();
        membership.apply(4, Change::AddLearner(Member { id: 4, ..Member::default() }));
        let at = |id, match_index, recently_active| Progress { id, match_index, recently_active };
        let all = [at(1, 9, true), at(2, 7, true), at(3, 8, true), at(4, 9, true)];
        assert_eq!(successor(&all, &membership, 1, nobody), Some(3));
        assert_eq!(successor(&[at(1, 9, true), at(2, 7, true), at(3, 8, false)], &membership, 1, nobody), Some(2));
        assert_eq!(successor(&[at(1, 9, true)], &membership, 1, nobody), None);
        assert_eq!(successor(&all, &membership, 1, |id| id == 3), Some(2));
        assert_eq!(successor(&all[..2], &membership, 1, |id| id == 2), Some(2), "a corrupt member is the last resort");
    }

    #[test]
    fn a_rebuild_prefers_a_connected_voter_and_never_chooses_a_corrupt_one() {
        let progress = [(2, 7), (3, 8)].map(|(id, match_index)| Progress { id, match_index, recently_active: true });
        let chosen = |corrupt: &[MemberId], is_connected: &dyn Fn(MemberId) -> bool| {
            let alarms = Alarms { raised: corrupt.iter().map(|id| (AlarmType::Corrupt.into(), *id)).collect() };
            Succession {
                this: 1,
                progress: &progress,
                membership: &three(),
                alarms: &alarms,
                is_connected,
                preferred: &[],
            }
            .for_rebuild()
        };
        assert_eq!((chosen(&[], &|_| true), chosen(&[], &|id| id == 2)), (Some(3), Some(2)));
        assert_eq!((chosen(&[3], &|_| true), chosen(&[2, 3], &|_| true)), (Some(2), None));
    }

    #[test]
    fn a_leaving_member_is_not_chosen() {
        let mut membership = three();
        membership.apply(4, Change::Joint(vec![Change::Remove(3), Change::Remove(1)]));
        let at = |id, match_index| Progress { id, match_index, recently_active: true };
        assert_eq!(successor(&[at(1, 9), at(2, 7), at(3, 8)], &membership, 1, nobody), Some(2));
    }
}
