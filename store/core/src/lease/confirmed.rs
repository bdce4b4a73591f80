//! Lease operations that require confirmed leadership, in the same term in which this member tracks the expiry times.
//!
//! A leader that was paused must not promise anything that its successor does not know. Each request therefore waits
//! for a leadership confirmation that starts after the request arrived, and is served only if the confirmed term is the
//! current one. It also waits until everything committed by then is applied: another member may apply faster, so its
//! clients may already know of a grant or revocation that this leader has not applied. A lease must not appear alive to
//! a client that knows it was revoked. Only `keep_alive_early` skips the second wait.

use std::time::Duration;

use super::{Due, Leases, Remaining, Renewal};

/// How long a renewal waits for all committed entries to be applied locally. A request that changes millions of keys
/// takes longer than most TTLs, and clients abandon a lease whose renewal gets no response within its TTL.
pub const APPLIED_WITHIN: Duration = Duration::from_millis(500);

/// This member does not track lease expiry in the confirmed term. The request must be retried on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("leadership was confirmed for term {confirmed}, but leases are tracked for term {kept:?}: retry on the leader")]
pub struct OtherTerm {
    pub confirmed: u64,
    pub kept: Option<u64>,
}

/// The in-memory state of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found<T> {
    Known(T),
    Missing,
    /// Its expiry was proposed, or is about to be.
    Expiring,
}

impl Leases {
    fn confirmed_in(&self, term: u64) -> Result<(), OtherTerm> {
        let kept = self.term();
        if kept == Some(term) { Ok(()) } else { Err(OtherTerm { confirmed: term, kept }) }
    }

    /// Renews a lease for a request that arrived at `arrived_ms`, after leadership of `term` was confirmed. Returns its
    /// TTL in seconds.
    ///
    /// # Errors
    /// [`OtherTerm`].
    pub fn keep_alive(&mut self, now_ms: u64, arrived_ms: u64, term: u64, id: i64) -> Result<Found<i64>, OtherTerm> {
        self.confirmed_in(term)?;
        Ok(match self.renew(now_ms, arrived_ms, id) {
            Renewal::Renewed { ttl_s } => Found::Known(ttl_s),
            Renewal::Missing => Found::Missing,
            Renewal::Expiring => Found::Expiring,
        })
    }

    /// Like `keep_alive`, but before all committed entries are applied. Returns `None` if the result depends on those
    /// entries.
    ///
    /// A lease that was renewed in this leadership cannot have expired unnoticed, because only this leader could expire
    /// it, and it marks such leases. At most a client has revoked it, which the owner learns from a later renewal. If a
    /// lease was granted again with the same id, it keeps its full TTL, but the response carries the TTL of the
    /// previous lease.
    pub fn keep_alive_early(&mut self, now_ms: u64, arrived_ms: u64, term: u64, id: i64) -> Option<i64> {
        if !self.was_renewed(id) {
            return None;
        }
        match self.keep_alive(now_ms, arrived_ms, term, id) {
            Ok(Found::Known(ttl_s)) => Some(ttl_s),
            Ok(Found::Missing | Found::Expiring) | Err(OtherTerm { .. }) => None,
        }
    }

    /// The remaining time of a lease, after leadership of `term` was confirmed.
    ///
    /// # Errors
    /// [`OtherTerm`].
    pub fn time_to_live(&self, now_ms: u64, term: u64, id: i64) -> Result<Found<Remaining>, OtherTerm> {
        self.confirmed_in(term)?;
        Ok(self.remaining(now_ms, id).map_or(Found::Missing, Found::Known))
    }

    /// Marks and returns the leases in `due` that are still expired after leadership of `term` was confirmed; the
    /// caller must propose their expiry. Returns none if the expiry times belong to another term.
    pub fn begin_expiry(&mut self, now_ms: u64, term: u64, due: Vec<Due>) -> Vec<Due> {
        if self.confirmed_in(term).is_err() {
            return Vec::new();
        }
        due.into_iter().filter(|due| self.expire(now_ms, *due)).collect()
    }

    /// Whether an expiry started in `term` has no outcome yet and should be proposed again. Repeating it is harmless:
    /// it identifies the lease by its grant, and takes effect only in that term.
    pub fn awaits_outcome(&self, term: u64, due: Due) -> bool {
        self.term() == Some(term) && self.is_expiring(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_confirmed_in_another_term_are_rejected() {
        let mut leases = Leases::default();
        leases.grant(0, 7, 2, 5);
        let other = |kept| OtherTerm { confirmed: 4, kept };
        assert_eq!(leases.keep_alive(0, 0, 4, 7), Err(other(None)));
        leases.promote(0, 3, 1_000);
        assert_eq!(leases.keep_alive(0, 0, 4, 7), Err(other(Some(3))));
        assert_eq!(leases.time_to_live(0, 4, 7), Err(other(Some(3))));
        assert_eq!(leases.keep_alive(0, 0, 3, 7), Ok(Found::Known(2)));
        let due = leases.due(10_000, 9);
        assert_eq!(leases.begin_expiry(10_000, 4, due.clone()), vec![]);
        assert_eq!(leases.begin_expiry(10_000, 3, due.clone()), due);
        assert!(leases.awaits_outcome(3, due[0]) && !leases.awaits_outcome(4, due[0]));
        assert_eq!(leases.keep_alive(10_000, 10_000, 3, 7), Ok(Found::Expiring));
    }

    #[test]
    fn an_early_renewal_succeeds_only_for_a_lease_already_renewed_by_this_leader() {
        let mut leases = Leases::default();
        leases.grant(0, 7, 2, 5);
        leases.promote(0, 3, 0);
        assert_eq!(leases.keep_alive_early(0, 0, 3, 7), None, "the previous leader may have proposed its expiry");
        assert_eq!(leases.keep_alive(1_000, 1_000, 3, 7), Ok(Found::Known(2)));
        assert_eq!(leases.keep_alive_early(2_000, 2_000, 3, 7), Some(2));
        assert_eq!([(4, 7), (3, 8)].map(|(term, id)| leases.keep_alive_early(2_000, 2_000, term, id)), [None; 2]);
        let due = leases.due(4_000, 9);
        assert_eq!(leases.begin_expiry(4_000, 3, due).len(), 1);
        assert_eq!(leases.keep_alive_early(4_000, 4_000, 3, 7), None, "it is about to expire");
        leases.promote(4_000, 5, 0);
        assert_eq!(leases.keep_alive_early(4_000, 4_000, 5, 7), None, "another leadership");
    }
}
