//! Checks lease guarantees: a lease never expires before the time promised to a client, and not much later. No promise
//! may come from a leader that was replaced before the request, or concern a lease that had already ended.
//!
//! Times here are true simulated times. Member clocks run up to `DRIFT_PERCENT` faster or slower.

use std::collections::BTreeMap;

use crate::counts::Counts;
use crate::model::Lease;

/// Maximum drift of a member's lease clock.
pub const DRIFT_PERCENT: u64 = 2;
/// The time that a new leader adds to each lease: one election timeout on its own clock.
const EXTENSION_MICROS: u64 = 1_000_000;
/// Maximum delay of an expiry, plus the time to commit it.
const LATE_MICROS_MAX: u64 = 1_000_000 + 500_000;

/// How a lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Expired,
    /// A client revoked it.
    Revoked,
}

/// Checker for lease guarantees.
#[derive(Default)]
pub struct LeaseJudge {
    /// By (lease, index of its grant): the earliest time at which it may expire.
    promised: BTreeMap<(i64, u64), u64>,
    /// By (lease, index of its grant): when a leader last reset it to its full TTL.
    renewed: BTreeMap<(i64, u64), u64>,
    /// By (lease, index of its grant): the term in which that was last done for a client.
    renewed_in: BTreeMap<(i64, u64), u64>,
    /// By (lease, index of its grant): how it ended, and when.
    ended: BTreeMap<(i64, u64), (End, u64)>,
    /// When each term first had a leader.
    elected: BTreeMap<u64, u64>,
    /// When the leader of the highest term reset all leases to their full TTL.
    promoted: Option<(u64, u64)>,
    /// When each lease id was last granted, revoked or expired.
    changed: BTreeMap<i64, u64>,
}

impl LeaseJudge {
    pub fn leads(&mut self, now: u64, term: u64) {
        self.elected.entry(term).or_insert(now);
    }

    pub fn promoted(&mut self, now: u64, term: u64) {
        if self.promoted.is_none_or(|(before, _)| before < term) {
            self.promoted = Some((term, now));
        }
    }

    pub fn granted(&mut self, now: u64, id: i64, grant_index: u64) {
        self.changed.insert(id, now);
        self.renewed.insert((id, grant_index), now);
    }

    pub fn revoked(&mut self, now: u64, id: i64, grant_index: u64) {
        self.changed.insert(id, now);
        self.ended.insert((id, grant_index), (End::Revoked, now));
    }

    /// An expiry takes effect.
    ///
    /// # Errors
    /// It is early.
    pub fn expired(&mut self, now: u64, id: i64, grant_index: u64, counts: &mut Counts) -> Result<(), String> {
        counts.add("leases: expiries checked");
        self.changed.insert(id, now);
        self.ended.insert((id, grant_index), (End::Expired, now));
        let until = self.promised.get(&(id, grant_index)).copied().unwrap_or(0);
        if now < until {
            let early = (until - now) / 1_000;
            return Err(format!(
                "lease {id} of grant {grant_index} expired {early} ms before the time it was promised"
            ));
        }
        Ok(())
    }

    /// Records that a client, whose request was sent at `asked`, was promised at least this much remaining time.
    pub fn promise(&mut self, asked: u64, id: i64, grant_index: u64, left_micros: u64) {
        let until = asked + left_micros * (100 - DRIFT_PERCENT) / 100;
        let promised = self.promised.entry((id, grant_index)).or_default();
        *promised = until.max(*promised);
    }

    /// The leader of `term` responds from memory to a lease request that was sent at `asked`.
    ///
    /// # Errors
    /// A newer leader had been elected before the request.
    pub fn responded(&mut self, asked: u64, term: u64, counts: &mut Counts) -> Result<(), String> {
        counts.add("leases: answers of leaders checked");
        let newer = self.elected.range(term + 1..).find(|(_, at)| **at < asked);
        if let Some((newer, _)) = newer {
            return Err(format!("a lease question is answered by the stale leader of term {term}, {newer} had begun"));
        }
        Ok(())
    }

    /// The leader of `term` renews a lease for a client.
    pub fn renewed(&mut self, (now, term): (u64, u64), id: i64, grant_index: u64) {
        self.renewed.insert((id, grant_index), now);
        self.renewed_in.insert((id, grant_index), term);
    }

    /// Checks a renewal that the leader answers before it has applied everything that was committed at `asked`. If this
    /// leader has renewed the lease before, it may miss a client's revocation: the owner learns of it from a later
    /// renewal.
    ///
    /// # Errors
    /// The lease had ended in any other way.
    pub fn renewed_early(
        &self,
        (asked, term): (u64, u64),
        id: i64,
        grant_index: u64,
        counts: &mut Counts,
    ) -> Result<(), String> {
        counts.add("leases: renewals before everything was applied");
        let ended = self.ended.get(&(id, grant_index)).filter(|(_, at)| *at < asked);
        let was_renewed = self.renewed_in.get(&(id, grant_index)) == Some(&term);
        match ended {
            Some((End::Revoked, _)) if was_renewed => counts.add("leases: renewals that a revocation had overtaken"),
            Some((end, _)) => {
                let how = if *end == End::Expired { "its time was over" } else { "a client had revoked it" };
                return Err(format!("lease {id} of grant {grant_index} is renewed in term {term}, and {how}"));
            }
            None => {}
        }
        Ok(())
    }

    /// Checks a response that says whether a lease exists, to a request sent at `asked`. `lease` is the current state.
    ///
    /// # Errors
    /// The response was not true at any time since the request.
    pub fn existence(
        &mut self,
        asked: u64,
        id: i64,
        lease: Option<&Lease>,
        reported: bool,
        counts: &mut Counts,
    ) -> Result<(), String> {
        counts.add("leases: existence checked");
        let unchanged = self.changed.get(&id).is_none_or(|changed| *changed < asked);
        if unchanged && lease.is_some() != reported {
            let what = if reported { "known, but it does not exist" } else { "gone, but it lives" };
            return Err(format!("lease {id} was said to be {what}"));
        }
        Ok(())
    }

    /// Looks for leases that should have expired. There have been no faults since `calm`.
    ///
    /// # Errors
    /// Names the first one.
    pub fn check_late(
        &mut self,
        now: u64,
        calm: u64,
        leases: &BTreeMap<i64, Lease>,
        counts: &mut Counts,
    ) -> Result<(), String> {
        let Some((term, promoted)) = self.promoted else { return Ok(()) };
        counts.add("leases: lateness checked");
        for (id, lease) in leases {
            let renewed = self.renewed.get(&(*id, lease.grant_index)).copied().unwrap_or(0);
            let from = renewed.max(promoted + EXTENSION_MICROS);
            let ttl_micros = u64::try_from(lease.ttl_seconds).unwrap_or(0) * 1_000_000;
            let due = (from + ttl_micros * (100 + DRIFT_PERCENT) / 100).max(calm);
            if now > due + LATE_MICROS_MAX {
                let late = (now - due) / 1_000;
                return Err(format!("lease {id} is {late} ms late, the leader of term {term} does not let it expire"));
            }
        }
        Ok(())
    }
}
