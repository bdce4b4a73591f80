//! Decides whether the cluster can continue without a member whose disk is full. That member polls the other voters for
//! free space.
//!
//! Its NOSPACE alarm would block writes on all members, so it is raised only if no majority has free space without it,
//! and never merely because responses do not reach this one member. A voter that does not respond still counts as
//! having free space while a leader with free space is in contact with enough other members. Otherwise it counts as
//! full, but only after many polls. A voter whose version does not support the poll is treated the same way.

use std::collections::{BTreeMap, BTreeSet};

use super::Membership;
use crate::log::MemberId;

/// Number of polls (one per second) that a voter may miss before its last response expires and it counts as
/// unresponsive. A lost or late response, or a reconnect, must not block writes for the whole cluster. Polls are
/// counted instead of time, because a paused member sends none. During this wait the log has two preallocated segments
/// left.
const MISSED_POLLS_MAX: u32 = 10;
/// A member with a full disk polls every second. After this long without a poll, it is assumed to have free space
/// again.
const POLL_EXPIRY_MS: u64 = 5_000;

/// A voter's response to a poll from a member whose disk is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpaceReport {
    /// The responder can store writes.
    pub has_room: bool,
    /// The responder sees the polling member's NOSPACE alarm as raised.
    pub alarm_raised: bool,
    /// The responder is the leader, has free space, and is in contact with a majority of voters with free space,
    /// excluding the polling member.
    pub goes_on: bool,
}

/// The state of the responding member.
#[derive(Debug, Clone, Copy)]
pub struct ResponderState<'a> {
    pub is_full: bool,
    /// The member does not participate in raft. A member that is catching up does: it stores entries long before it
    /// serves clients.
    pub is_fenced: bool,
    pub alarm_raised: bool,
    pub membership: &'a Membership,
    /// On the leader: itself and the members that it has recently heard from (`Node::hears`).
    pub hears: Option<&'a BTreeSet<MemberId>>,
}

/// Responds to members whose disks are full, and remembers them, so that a leader does not count on one of them in its
/// response to another.
#[derive(Debug, Clone, Default)]
pub struct SpaceResponder {
    /// The time of each member's last poll.
    askers: BTreeMap<MemberId, u64>,
}

impl SpaceResponder {
    /// Times are milliseconds on the caller's monotonic clock.
    pub fn answer(&mut self, now_ms: u64, asker: MemberId, this: ResponderState<'_>) -> DiskSpaceReport {
        self.askers.insert(asker, now_ms);
        self.askers.retain(|_, at| now_ms < *at + POLL_EXPIRY_MS);
        let has_room = !this.is_full && !this.is_fenced;
        let without = |hears: &BTreeSet<MemberId>| {
            let is_missing = |id: &MemberId| self.askers.contains_key(id) || !hears.contains(id);
            this.membership.can_do_without(&this.membership.voter_ids().filter(is_missing).collect())
        };
        DiskSpaceReport {
            has_room,
            alarm_raised: this.alarm_raised,
            goes_on: has_room && this.hears.is_some_and(without),
        }
    }
}

/// The poll state of another voter.
#[derive(Debug, Clone, Copy, Default)]
struct PollState {
    /// Its last response, until that expires.
    report: Option<DiskSpaceReport>,
    /// Number of polls since that response.
    missed_polls: u32,
}

/// The responses received since this member's disk became full.
#[derive(Debug, Clone, Default)]
pub struct PeerSpacePoll {
    /// The voters of the last poll.
    others: BTreeMap<MemberId, PollState>,
}

impl PeerSpacePoll {
    pub fn answered(&mut self, from: MemberId, report: DiskSpaceReport) {
        self.others.insert(from, PollState { report: Some(report), missed_polls: 0 });
    }

    /// Starts a poll of these voters. Include those that cannot be polled, so that they count as unresponsive.
    pub fn asked(&mut self, members: impl IntoIterator<Item = MemberId>) {
        let before = std::mem::take(&mut self.others);
        for id in members {
            let PollState { report, missed_polls } = before.get(&id).copied().unwrap_or_default();
            let missed_polls = missed_polls.saturating_add(1);
            self.others
                .insert(id, PollState { report: report.filter(|_| missed_polls <= MISSED_POLLS_MAX), missed_polls });
        }
    }

    fn reports(&self) -> impl Iterator<Item = DiskSpaceReport> + '_ {
        self.others.values().filter_map(|heard| heard.report)
    }

    /// Whether a majority of the voters can store writes without the member `this`. `None` while that is undecided.
    pub fn go_on(&self, membership: &Membership, this: MemberId) -> Option<bool> {
        // A member without a database knows no voters, and must not stop the writes of a healthy cluster.
        if membership.voters() == 0 {
            return Some(true);
        }
        let leader_goes_on = self.reports().any(|report| report.goes_on);
        let (mut not_counted_on, mut without_space) = (BTreeSet::new(), BTreeSet::new());
        for id in membership.voter_ids() {
            // A voter that was not polled yet may still respond; it may have become a voter after the last poll.
            let PollState { report, missed_polls } = self.others.get(&id).copied().unwrap_or_default();
            let has_room = report.map(|report| report.has_room).or(leader_goes_on.then_some(true));
            if id == this || has_room != Some(true) {
                not_counted_on.insert(id);
            }
            if id == this || has_room == Some(false) || (has_room.is_none() && missed_polls > MISSED_POLLS_MAX) {
                without_space.insert(id);
            }
        }
        if membership.can_do_without(&not_counted_on) {
            return Some(true);
        }
        (!membership.can_do_without(&without_space)).then_some(false)
    }

    /// Describes the other voters' responses to the member `this`, for the log.
    pub fn describe(&self, this: MemberId) -> String {
        let describe = |(id, heard): (&MemberId, &PollState)| match heard.report {
            Some(DiskSpaceReport { has_room: true, .. }) => format!("{id:x} has free space"),
            Some(_) => format!("{id:x} has no free space"),
            None => format!("{id:x} does not respond"),
        };
        let others = self.others.iter().filter(|(id, _)| **id != this);
        others.map(describe).collect::<Vec<_>>().join(", ")
    }

    /// Whether another voter reports that this member's NOSPACE alarm is raised.
    pub fn know_alarm(&self) -> bool {
        self.reports().any(|report| report.alarm_raised)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Member;

    const HAS: DiskSpaceReport = DiskSpaceReport { has_room: true, alarm_raised: false, goes_on: false };
    const LACKS: DiskSpaceReport = DiskSpaceReport { has_room: false, alarm_raised: true, goes_on: false };
    /// A leader's response.
    const GOES_ON: DiskSpaceReport = DiskSpaceReport { goes_on: true, ..HAS };

    fn voters(count: u64) -> Membership {
        Membership::seeded((1..=count).map(|id| Member { id, ..Default::default() }))
    }

    /// Starts a poll of all voters, and records these responses.
    fn ask(others: &mut PeerSpacePoll, count: u64, responses: &[(MemberId, DiskSpaceReport)]) {
        others.asked(1..=count);
        responses.iter().for_each(|(id, report)| others.answered(*id, *report));
    }

    /// Member 1's conclusion from these responses with `count` voters: after one poll, and after many polls that the
    /// others missed.
    fn go_on(count: u64, responses: &[(MemberId, DiskSpaceReport)]) -> [Option<bool>; 2] {
        let mut others = PeerSpacePoll::default();
        ask(&mut others, count, responses);
        let before = others.go_on(&voters(count), 1);
        (0..MISSED_POLLS_MAX).for_each(|_| ask(&mut others, count, responses));
        [before, others.go_on(&voters(count), 1)]
    }

    #[test]
    fn a_member_without_a_configuration_raises_no_alarm() {
        assert_eq!(go_on(0, &[]), [Some(true); 2]);
    }

    #[test]
    fn a_cluster_continues_while_a_majority_has_free_space_without_the_polling_member() {
        assert_eq!(go_on(3, &[(2, HAS), (3, HAS)]), [Some(true); 2]);
        assert_eq!(go_on(5, &[(2, HAS), (4, HAS), (5, HAS)]), [Some(true); 2], "whatever the third one says");
        assert_eq!(go_on(3, &[(2, HAS), (3, LACKS)]), [Some(false); 2]);
        assert_eq!(go_on(3, &[(2, HAS)]), [None, Some(false)], "an unresponsive voter does not count");
        assert_eq!(go_on(5, &[(2, LACKS), (3, HAS)]), [None, Some(false)]);
        for voters in [1, 2] {
            assert_eq!(go_on(voters, &[]), [Some(false); 2], "no poll is needed");
        }
    }

    #[test]
    fn a_voter_that_only_this_member_cannot_reach_still_counts() {
        assert_eq!(go_on(3, &[(2, GOES_ON)]), [Some(true); 2], "the leader hears the third one");
        assert_eq!(go_on(5, &[(3, GOES_ON)]), [Some(true); 2]);
        assert_eq!(go_on(3, &[(2, GOES_ON), (3, LACKS)]), [Some(false); 2], "the voter itself reports no free space");
    }

    #[test]
    fn the_description_lists_each_voters_response() {
        let mut others = PeerSpacePoll::default();
        ask(&mut others, 4, &[(2, HAS), (3, LACKS)]);
        assert_eq!(others.describe(1), "2 has free space, 3 has no free space, 4 does not respond");
    }

    #[test]
    fn a_voter_that_was_not_polled_yet_may_still_have_free_space() {
        let mut others = PeerSpacePoll::default();
        (0..=MISSED_POLLS_MAX).for_each(|_| ask(&mut others, 2, &[(2, HAS)]));
        assert_eq!(others.go_on(&voters(4), 1), None);
        (0..=MISSED_POLLS_MAX).for_each(|_| ask(&mut others, 4, &[(2, HAS)]));
        assert_eq!(others.go_on(&voters(4), 1), Some(false));
    }

    #[test]
    fn a_response_is_valid_until_the_next_one_or_for_a_fixed_number_of_polls() {
        let mut others = PeerSpacePoll::default();
        ask(&mut others, 3, &[(2, HAS), (3, HAS)]);
        (0..MISSED_POLLS_MAX).for_each(|_| ask(&mut others, 3, &[]));
        assert_eq!((others.go_on(&voters(3), 1), others.know_alarm()), (Some(true), false));
        ask(&mut others, 3, &[]);
        assert_eq!(others.go_on(&voters(3), 1), Some(false));
        others.answered(2, LACKS);
        assert!(others.know_alarm());
        others.asked([1, 3]);
        assert!(!others.know_alarm(), "it is no longer a member");
    }

    fn responder(membership: &Membership) -> ResponderState<'_> {
        ResponderState { is_full: false, is_fenced: false, alarm_raised: false, membership, hears: None }
    }

    #[test]
    fn a_member_that_is_still_catching_up_reports_free_space() {
        // It may not serve clients yet, but that does not matter here.
        let (membership, mut responses) = (voters(3), SpaceResponder::default());
        let joins = responder(&membership);
        assert_eq!(responses.answer(0, 1, joins), HAS);
        assert!(!responses.answer(0, 1, ResponderState { is_full: true, ..joins }).has_room);
        assert!(!responses.answer(0, 1, ResponderState { is_fenced: true, ..joins }).has_room, "it stores nothing");
    }

    #[test]
    fn a_leader_continues_with_a_reachable_majority_whose_disks_are_not_full() {
        let (membership, mut responses) = (voters(3), SpaceResponder::default());
        let [all, two] = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])];
        let leads = |hears| ResponderState { hears: Some(hears), ..responder(&membership) };
        assert_eq!(responses.answer(0, 1, leads(&all)), GOES_ON);
        assert_eq!(responses.answer(0, 1, leads(&two)), HAS, "the third one is gone");
        assert_eq!(responses.answer(1_000, 3, leads(&all)), HAS, "the disks of both are full");
        assert_eq!(responses.answer(POLL_EXPIRY_MS, 3, leads(&all)), GOES_ON, "the first one has stopped polling");
        let full = ResponderState { is_full: true, ..leads(&all) };
        assert!(!responses.answer(2 * POLL_EXPIRY_MS, 1, full).goes_on);
    }
}
