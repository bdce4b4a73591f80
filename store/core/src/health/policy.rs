//! Decides when a leader transfers leadership, and to which member.
//!
//! Every comparison sets the leader's best recent delay against the successor's worst, and needs both a ratio and an absolute difference.
//! So nothing moves among equally slow members, or among fast ones. Each transfer doubles the sender's delays before its next one.

use std::cmp::Reverse;

use super::meter::Summary;
use super::peers::Peer;
use super::{Cause, MILLISECOND_US, Monitor, Report, SECOND_US};
use crate::log::{MemberId, Term};

/// A member is clearly slower than another if it exceeds both.
const SLOW_RATIO: u64 = 3;
const SLOW_DIFFERENCE_US: u64 = 25 * MILLISECOND_US;
/// A new leader first learns whether the transfer to it was requested.
const TENURE_US_MIN: u64 = SECOND_US;
/// The first delay before another attempt.
const RETRY_US: u64 = 3 * SECOND_US;
const RETRY_US_MAX: u64 = 300 * SECOND_US;
/// The first period in which a slow leader stays slow for the others. It may have been slow because it led, as under a CPU limit.
const PENALTY_US: u64 = 60 * SECOND_US;
/// The first period for which a successor must have been healthy, unless the leader is slow.
const STEADY_US: u64 = 10 * SECOND_US;
const BACKOFF_US_MAX: u64 = 3_600 * SECOND_US;
/// The backoff restarts after this time without an attempt.
const FORGET_US: u64 = 3 * BACKOFF_US_MAX;
/// After a requested transfer, only slowness moves leadership for this long.
const SUSPENSION_US: u64 = 600 * SECOND_US;

/// Why a leader transfers leadership without a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferReason {
    Slow(Cause),
    Preference,
    /// The successor is much closer to a quorum.
    Distance,
}

impl TransferReason {
    pub fn name(self) -> &'static str {
        match self {
            TransferReason::Slow(cause) => cause.name(),
            TransferReason::Preference => "preference",
            TransferReason::Distance => "distance",
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    /// The last term that this member has led, and since when.
    tenure: (Term, u64),
    attempts: u32,
    attempted_us: u64,
    /// A delay, and until when it is reported.
    penalty: (u64, u64),
    suspended_until_us: u64,
}

impl Policy {
    pub fn penalty_us(&self, now_us: u64) -> u64 {
        if now_us < self.penalty.1 { self.penalty.0 } else { 0 }
    }

    pub fn is_suspended(&self, now_us: u64) -> bool {
        now_us < self.suspended_until_us
    }

    fn backoff_us(&self, first_us: u64) -> u64 {
        (first_us << self.attempts.min(16)).min(BACKOFF_US_MAX)
    }

    fn may_attempt(&mut self, now_us: u64, term: Term) -> bool {
        if self.tenure.0 != term {
            self.tenure = (term, now_us);
        }
        if now_us >= self.attempted_us + FORGET_US {
            self.attempts = 0;
        }
        let retry_us = self.backoff_us(RETRY_US / 2).min(RETRY_US_MAX);
        now_us >= self.tenure.1 + TENURE_US_MIN && (self.attempts == 0 || now_us >= self.attempted_us + retry_us)
    }
}

fn is_clearly_slower(delay_us: u64, other_us: u64) -> bool {
    delay_us / SLOW_RATIO > other_us && delay_us - other_us >= SLOW_DIFFERENCE_US
}

/// The gap between this and `is_clearly_slower` is the hysteresis.
fn is_comparable(delay_us: u64, other_us: u64) -> bool {
    delay_us / 2 <= other_us || delay_us - other_us < SLOW_DIFFERENCE_US / 2
}

/// Why this member is slower than one of the other voters, if it is.
pub(super) fn slowness<'a>(own: &Summary, voters: impl Iterator<Item = &'a Report>) -> Option<Cause> {
    // A member without enough samples has reached none.
    let measured: Vec<&Report> = voters.filter(|other| other.reached_max > 0 && own.peak_us > 0).collect();
    if measured.iter().any(|other| is_clearly_slower(own.compared_with_us(other), other.peak_us)) {
        return Some(own.cause());
    }
    measured.iter().any(|other| other.reached_min > own.reached_max).then_some(Cause::Network)
}

impl Monitor {
    pub fn note_requested_transfer(&mut self) {
        self.policy.suspended_until_us = self.now_us + SUSPENSION_US;
    }

    /// Call it at each tick of the leader of `term`. `is_available` says whether Raft could transfer leadership to a member now.
    pub fn choose_transfer(
        &mut self,
        term: Term,
        is_busy: bool,
        is_available: impl Fn(MemberId) -> bool,
    ) -> Option<(MemberId, TransferReason)> {
        let (now_us, own) = (self.now_us, self.meter.summary());
        if !self.policy.may_attempt(now_us, term) {
            return None;
        }
        let may_optimize = !is_busy
            && !self.local.is_busy
            && !self.policy.is_suspended(now_us)
            && self.peers.all().all(|(_, peer)| !peer.report.suspends_preference);
        let candidates = || self.peers.all().filter(|(id, peer)| peer.report.can_lead && is_available(*id));
        // Once a transfer is justified, a preferred successor need not be quite as fast.
        let slow = candidates().find_map(|(_, peer)| self.slower_than(&own, &peer.report));
        let is_acceptable = |other: &Report| {
            !other.is_slow
                && other.expected_with_distance_us() < own.sustained_us.min(own.peak_us / 2) + own.distance_us
        };
        let (to, reason, report) = candidates()
            .filter_map(|(id, peer)| {
                let reason = self
                    .slower_than(&own, &peer.report)
                    .or(slow.filter(|_| is_acceptable(&peer.report)))
                    .map(TransferReason::Slow);
                Some((id, reason.or_else(|| self.improvement(&own, peer).filter(|_| may_optimize))?, peer.report))
            })
            .max_by_key(|(.., report)| (report.preference, Reverse(report.expected_with_distance_us())))?;
        if matches!(reason, TransferReason::Slow(_)) {
            self.policy.penalty = (own.compared_with_us(&report), now_us + self.policy.backoff_us(PENALTY_US));
        }
        (self.policy.attempts, self.policy.attempted_us) = (self.policy.attempts + 1, now_us);
        Some((to, reason))
    }

    fn slower_than(&self, own: &Summary, other: &Report) -> Option<Cause> {
        // A distant successor would be no improvement.
        let delay_us = own.compared_with_us(other);
        let is_faster = is_clearly_slower(delay_us, other.expected_us())
            && other.expected_with_distance_us() < delay_us + own.distance_us;
        if self.local.keeps_leadership || other.reached_max < own.reached_min {
            None
        } else if is_faster {
            Some(own.cause())
        } else {
            (other.reached_min > own.reached_max && !other.is_slow).then_some(Cause::Network)
        }
    }

    /// Why another member should lead, although this one is not slower.
    fn improvement(&self, own: &Summary, Peer { report, steady_since_us, .. }: &Peer) -> Option<TransferReason> {
        let is_steady = self.now_us >= steady_since_us + self.policy.backoff_us(STEADY_US);
        let is_closer =
            is_clearly_slower(own.compared_with_us(report) + own.distance_us, report.expected_with_distance_us());
        let preference = i32::from(self.local.preference);
        if !is_steady || !is_comparable(report.expected_us(), own.sustained_us) {
            None
        } else if report.preference > preference {
            Some(TransferReason::Preference)
        } else {
            (report.preference == preference && is_closer && !self.local.keeps_leadership)
                .then_some(TransferReason::Distance)
        }
    }

    /// The healthy members with the highest preference, for a transfer that has another reason.
    pub fn successors(&self) -> Vec<MemberId> {
        let healthy = || self.peers.all().filter(|(_, peer)| peer.report.can_lead && !peer.report.is_slow);
        let best = healthy().map(|(_, peer)| peer.report.preference).max();
        healthy().filter(|(_, peer)| Some(peer.report.preference) == best).map(|(id, _)| id).collect()
    }
}
