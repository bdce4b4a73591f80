//! Chooses the error for a write that was not applied in time. etcd's message and gRPC code depend on whether a leader
//! received the write.

use std::time::Instant;

use quorate_api::Error;
use quorate_core::log::{MemberId, Term};

use super::Status;

/// The leader that this member followed at some instant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LeaderState {
    /// 0 when unknown.
    leader: MemberId,
    term: Term,
    /// When it last lost a leader.
    lost: Option<Instant>,
}

impl LeaderState {
    fn now(status: &Status) -> LeaderState {
        LeaderState { leader: status.leader, term: status.term, lost: status.leader_lost }
    }
}

/// A write that waits to be applied.
#[derive(Debug, Clone, Copy)]
pub(super) struct Begun {
    at: Instant,
    followed: LeaderState,
}

impl Begun {
    pub fn now(status: &Status) -> Begun {
        Begun { at: Instant::now(), followed: LeaderState::now(status) }
    }

    /// The timeout error for this write, given the current status.
    pub fn overdue(&self, status: &Status) -> Error {
        self.judge(LeaderState::now(status))
    }

    fn judge(&self, now: LeaderState) -> Error {
        let had_leader_since = now.lost.is_some_and(|lost| lost >= self.at);
        match (self.followed.leader, now.leader) {
            // There was no leader to receive it.
            (0, 0) if !had_leader_since => Error::ContextDeadlineExceeded,
            (_, 0) => Error::Timeout,
            _ if (self.followed.leader, self.followed.term) != (now.leader, now.term) => Error::TimeoutDueToLeaderFail,
            _ => Error::Timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_timeout_without_a_leader_differs_from_one_after_a_leader_loss_or_change() {
        let at = Instant::now();
        let (before, after) = (at.checked_sub(Duration::from_secs(1)), at.checked_add(Duration::from_secs(1)));
        for (then, now, lost, expected) in [
            ((1, 2), (1, 2), None, Error::Timeout),
            ((1, 2), (0, 2), after, Error::Timeout),
            ((1, 2), (0, 3), after, Error::Timeout),
            ((1, 2), (3, 3), after, Error::TimeoutDueToLeaderFail),
            ((1, 2), (1, 3), after, Error::TimeoutDueToLeaderFail),
            ((0, 2), (3, 3), before, Error::TimeoutDueToLeaderFail),
            ((0, 2), (0, 5), before, Error::ContextDeadlineExceeded),
            ((0, 0), (0, 0), None, Error::ContextDeadlineExceeded),
            ((0, 2), (0, 4), after, Error::Timeout),
        ] {
            let followed = |(leader, term), lost| LeaderState { leader, term, lost };
            let begun = Begun { at, followed: followed(then, before) };
            assert_eq!(begun.judge(followed(now, lost)), expected, "{then:?} then, {now:?} now");
        }
    }
}
