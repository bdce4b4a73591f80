//! The leases of this member: the storage thread tells of grants and revocations, the driver of leadership, a leader's task proposes what
//! expires, and renewals are answered from memory once leadership is confirmed (`docs/design/services.md`, "Leases"). The times themselves are kept by
//! `quorate_core::lease`.
//!
//! Invariant: nothing is renewed or proposed without a confirmation of leadership, in the very term of this lessor, that began
//! after the request for it: a leader that was stopped must not promise what its successor never saw.

mod clock;
mod expiry;
mod renewal;

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::apply::LeaseChange;
use quorate_core::lease::{Leases, Listed, minimum_ttl_s};
use quorate_core::log::{Index, Term};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::clock::millis;
use clock::now_ms;

/// The most that counts for leases of the time that a turn is being applied. Some renewals wait during that time, unless the member is alone
/// (`renewal`). So without this limit, a long turn would end leases that are renewed in time. If none of the time counted, leases would never
/// end on a member that is always behind.
const TURN_COUNTS_MAX: Duration = Duration::from_millis(500);

/// Leases that are listed before others get their turn. What is applied waits for the same lock, and a cluster may have a hundred thousand leases.
const LISTED_AT_ONCE: usize = 1_024;

/// What a client asked about a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds left; −1 = no such lease.
    pub ttl_seconds: i64,
    pub granted_seconds: i64,
    /// Those attached to it, if asked for.
    pub keys: Vec<bytes::Bytes>,
}

/// See the module. Clones share it.
#[derive(Clone)]
pub struct Lessor(Arc<Shared>);

struct Shared {
    minimum_ttl_s: AtomicI64,
    state: Mutex<State>,
    /// Wakes the expiry task: this member leads now.
    promoted: Notify,
    stopped: CancellationToken,
}

#[derive(Default)]
struct State {
    leases: Leases,
    /// Who waits for the outcome of a proposed expiry, by lease. Dropping a sender wakes.
    waiting: HashMap<i64, Vec<oneshot::Sender<()>>>,
}

impl Lessor {
    /// A lessor that knows these leases, as (id, TTL in seconds, raft index of the grant).
    pub fn new(leases: impl IntoIterator<Item = (i64, i64, Index)>, election_timeout: Duration) -> Lessor {
        let lessor = Lessor(Arc::new(Shared {
            minimum_ttl_s: AtomicI64::new(0),
            state: Mutex::default(),
            promoted: Notify::new(),
            stopped: CancellationToken::new(),
        }));
        lessor.set_election_timeout(election_timeout);
        lessor.reset(leases);
        lessor
    }

    /// Grants from now on get at least what outlives an election by this timeout.
    pub fn set_election_timeout(&self, election_timeout: Duration) {
        self.0.minimum_ttl_s.store(minimum_ttl_s(millis(election_timeout)), Ordering::Relaxed);
    }

    /// The storage thread's: the store was replaced by a snapshot that holds these leases. This member does not lead, though the driver may come to
    /// saying so later.
    pub fn reset(&self, leases: impl IntoIterator<Item = (i64, i64, Index)>) {
        let now_ms = now_ms();
        let mut known = Leases::default();
        leases.into_iter().for_each(|(id, ttl_seconds, index)| known.grant(now_ms, id, ttl_seconds, index));
        let mut state = self.lock();
        state.leases = known;
        state.waiting.clear();
    }

    /// The storage thread's: these changes were applied, in order, in a turn that took so long; before whoever waits for that is answered.
    pub fn apply(&self, changes: &[LeaseChange], took: Duration) {
        let held_up = took.saturating_sub(TURN_COUNTS_MAX);
        if changes.is_empty() && held_up.is_zero() {
            return;
        }
        let now_ms = now_ms();
        let mut state = self.lock();
        state.leases.stand_still(millis(held_up));
        for change in changes {
            match *change {
                LeaseChange::Granted { id, ttl_seconds, grant_index } => {
                    state.leases.grant(now_ms, id, ttl_seconds, grant_index);
                }
                LeaseChange::Revoked { id } => {
                    state.leases.revoke(id);
                    state.waiting.remove(&id);
                }
            }
        }
    }

    /// The driver's: this member leads `term` and has committed an entry of it. Every grant and revocation was followed; those that are applied
    /// later are followed as they come.
    pub fn promote(&self, term: Term, election_timeout: Duration) {
        let mut state = self.lock();
        state.leases.promote(now_ms(), term, millis(election_timeout));
        state.waiting.clear();
        drop(state);
        self.0.promoted.notify_one();
    }

    /// The driver's: this member does not lead any more.
    pub fn demote(&self) {
        let mut state = self.lock();
        state.leases.demote();
        state.waiting.clear();
    }

    /// Ends the expiry task and the streams of renewals, as when the server stops.
    pub fn stop(&self) {
        self.0.stopped.cancel();
    }

    /// Completes when the lessor was stopped.
    pub async fn stopped(&self) {
        self.0.stopped.cancelled().await;
    }

    /// The least TTL that is granted.
    pub fn minimum_ttl_s(&self) -> i64 {
        self.0.minimum_ttl_s.load(Ordering::Relaxed)
    }

    /// The ids of all leases by the time they have left; where that is not known (on a follower) by their TTL.
    pub fn list(&self) -> Vec<i64> {
        let mut rows: Vec<Listed> = Vec::new();
        loop {
            let piece = self.lock().leases.list_after(rows.last().map(|row| row.id), LISTED_AT_ONCE);
            let is_last = piece.len() < LISTED_AT_ONCE;
            rows.extend(piece);
            if is_last {
                break;
            }
        }
        rows.sort_unstable();
        rows.into_iter().map(|row| row.id).collect()
    }

    /// How many leases there are.
    pub fn len(&self) -> usize {
        self.lock().leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic ends the process; until then what the lock holds is as good as it was.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::lease::Found;

    use super::*;

    #[test]
    fn all_leases_are_listed_however_many_pieces_that_takes() {
        let count = 2 * LISTED_AT_ONCE as i64;
        let lessor = Lessor::new((0..count).map(|id| (id - 9, 60, 5)), Duration::ZERO);
        let mut listed = lessor.list();
        listed.sort_unstable();
        assert!(listed.into_iter().eq(-9..count - 9));
    }

    #[test]
    fn a_request_that_takes_long_to_be_applied_costs_no_lease_more_than_a_moment() {
        let lessor = Lessor::new([(7, 60, 5)], Duration::ZERO);
        lessor.promote(3, Duration::ZERO);
        let left_ms = || match lessor.lock().leases.time_to_live(now_ms(), 3, 7) {
            Ok(Found::Known(remaining)) => remaining.remaining_ms,
            other => panic!("{other:?}"),
        };
        lessor.apply(&[], TURN_COUNTS_MAX);
        assert!(left_ms() <= 60_000, "usually time passes");
        // It did not really pass here, so there is more of it.
        lessor.apply(&[], Duration::from_secs(40));
        assert!(left_ms() > 90_000);
    }
}
