//! The lessor, which tracks this member's leases. The storage thread reports grants and revocations, and the driver
//! reports leadership changes. On the leader, a task proposes expiries, and renewals are served from memory once
//! leadership is confirmed (`docs/design/services.md`, "Leases"). `quorate_core::lease` keeps the deadlines.
//!
//! Invariant: every renewal or proposal requires a leadership confirmation, in this lessor's term, that started after
//! the request. A leader that was paused must not promise what its successor never saw.

mod clock;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::apply::LeaseChange;
use quorate_core::lease::{Leases, Listed, minimum_ttl_s};
use quorate_core::log::{Index, Term};
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::sys::clock::millis;
pub(crate) use clock::now_ms;

/// How much of the time spent applying one batch counts against leases, at most. Some renewals wait during that time,
/// unless the cluster has a single member (`renewal`), so without this limit a long batch would expire leases that were
/// renewed in time. If none of the time counted, leases would never expire on a member that is always behind.
const APPLY_TIME_COUNTED_MAX: Duration = Duration::from_millis(500);

/// Leases listed per lock acquisition. Applying entries needs the same lock, and a cluster may have a hundred thousand
/// leases.
const LIST_CHUNK: usize = 1_024;

/// The result of a time-to-live query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds left; −1 = no such lease.
    pub ttl_seconds: i64,
    pub granted_seconds: i64,
    /// The attached keys, if requested.
    pub keys: Vec<bytes::Bytes>,
}

/// A handle to the member's leases. Clones share the same state.
#[derive(Clone)]
pub struct Lessor(Arc<Shared>);

struct Shared {
    minimum_ttl_s: AtomicI64,
    state: Mutex<State>,
    /// Wakes the expiry task when this member becomes the leader.
    promoted: Notify,
    stopped: CancellationToken,
}

#[derive(Default)]
pub(crate) struct State {
    pub leases: Leases,
    /// Waiters for the outcome of a proposed expiry, by lease. Dropping a sender wakes its waiter.
    pub waiting: HashMap<i64, Vec<oneshot::Sender<()>>>,
    /// The leases whose checkpoints this leader of a mixed cluster has cleared on etcd's members.
    pub cleared: HashSet<i64>,
    /// When this member last became the leader.
    promoted_ms: u64,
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

    /// Sets the minimum TTL of future grants, so that they outlive an election with this timeout.
    pub fn set_election_timeout(&self, election_timeout: Duration) {
        self.0.minimum_ttl_s.store(minimum_ttl_s(millis(election_timeout)), Ordering::Relaxed);
    }

    /// Called by the storage thread after installing a snapshot with these leases. This member is not the leader,
    /// although the driver may report that only later.
    pub fn reset(&self, leases: impl IntoIterator<Item = (i64, i64, Index)>) {
        let now_ms = now_ms();
        let mut known = Leases::default();
        leases.into_iter().for_each(|(id, ttl_seconds, index)| known.grant(now_ms, id, ttl_seconds, index));
        let mut state = self.lock();
        state.leases = known;
        state.waiting.clear();
    }

    /// Called by the storage thread with the changes of one batch, in order, and the time that the batch took, before
    /// it responds to the waiters.
    pub fn apply(&self, changes: &[LeaseChange], took: Duration) {
        let held_up = took.saturating_sub(APPLY_TIME_COUNTED_MAX);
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
                    state.cleared.remove(&id);
                }
            }
        }
    }

    /// Called by the driver when this member leads `term` and has committed an entry in it. All applied grants and
    /// revocations are already tracked, and later ones are tracked as they are applied.
    pub fn promote(&self, term: Term, election_timeout: Duration) {
        let mut state = self.lock();
        state.promoted_ms = now_ms();
        state.leases.promote(now_ms(), term, millis(election_timeout));
        state.waiting.clear();
        state.cleared.clear();
        drop(state);
        self.0.promoted.notify_one();
    }

    /// Called by the driver when this leader confirms reads again after `outage`. No client could renew in that time, so it does not
    /// count against leases. The part before the promotion has never counted.
    pub(crate) fn exclude_outage(&self, outage: Duration) {
        let mut state = self.lock();
        let leading_ms = now_ms().saturating_sub(state.promoted_ms);
        state.leases.stand_still(millis(outage).min(leading_ms));
    }

    /// Called by the driver when this member loses leadership.
    pub fn demote(&self) {
        let mut state = self.lock();
        state.leases.demote();
        state.waiting.clear();
    }

    /// Stops the expiry task and the keep-alive streams, for example on shutdown.
    pub fn stop(&self) {
        self.0.stopped.cancel();
    }

    /// Completes when the lessor was stopped.
    pub async fn stopped(&self) {
        self.0.stopped.cancelled().await;
    }

    /// The minimum TTL of a grant.
    pub fn minimum_ttl_s(&self) -> i64 {
        self.0.minimum_ttl_s.load(Ordering::Relaxed)
    }

    /// The ids of all leases, sorted by remaining time, or by TTL on a follower, which does not know the remaining
    /// time.
    pub fn list(&self) -> Vec<i64> {
        let mut rows: Vec<Listed> = Vec::new();
        loop {
            let piece = self.lock().leases.list_after(rows.last().map(|row| row.id), LIST_CHUNK);
            let is_last = piece.len() < LIST_CHUNK;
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

    /// Completes when this member has become the leader.
    pub(crate) async fn promoted(&self) {
        self.0.promoted.notified().await;
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        // A panic exits the process. Until then, the guarded state remains usable.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::lease::Found;

    use super::*;

    #[test]
    fn all_leases_are_listed_across_chunks() {
        let count = 2 * LIST_CHUNK as i64;
        let lessor = Lessor::new((0..count).map(|id| (id - 9, 60, 5)), Duration::ZERO);
        let mut listed = lessor.list();
        listed.sort_unstable();
        assert!(listed.into_iter().eq(-9..count - 9));
    }

    #[test]
    fn an_outage_before_the_promotion_prolongs_no_lease() {
        let lessor = Lessor::new([(7, 60, 5)], Duration::ZERO);
        lessor.promote(3, Duration::ZERO);
        lessor.exclude_outage(Duration::from_secs(3_600));
        assert!(lessor.lock().leases.remaining(now_ms(), 7).unwrap().remaining_ms <= 60_000);
    }

    #[test]
    fn a_slow_apply_costs_a_lease_only_a_bounded_time() {
        let lessor = Lessor::new([(7, 60, 5)], Duration::ZERO);
        lessor.promote(3, Duration::ZERO);
        let left_ms = || match lessor.lock().leases.time_to_live(now_ms(), 3, 7) {
            Ok(Found::Known(remaining)) => remaining.remaining_ms,
            other => panic!("{other:?}"),
        };
        lessor.apply(&[], APPLY_TIME_COUNTED_MAX);
        assert!(left_ms() <= 60_000, "usually time passes");
        // That time did not really pass in this test, so the lease gains it.
        lessor.apply(&[], Duration::from_secs(40));
        assert!(left_ms() > 90_000);
    }
}
