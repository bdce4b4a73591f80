//! The in-memory set of leases and, on the leader, their expiry times.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::queues::{Entry, Queues};

/// Identifies an expired lease in the proposal of its expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    pub id: i64,
    /// Raft index of its grant. A later lease with the same id has a different index.
    pub grant_index: u64,
}

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease now lasts for `ttl_s` more seconds.
    Renewed { ttl_s: i64 },
    /// The lease had expired when the request arrived, or its expiry was already proposed. Only the outcome of that proposal will show
    /// whether the lease still exists.
    Expiring,
    /// There is no such lease.
    Missing,
}

/// The time that a lease has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    pub granted_s: i64,
    pub remaining_ms: u64,
}

/// A lease in a list. The order is by remaining time (on a follower by TTL), and then by age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// Always 0 on a follower, which does not know the time.
    pub expires_ms: u64,
    pub ttl_s: i64,
    pub grant_index: u64,
    pub id: i64,
}

#[derive(Debug, Clone, Copy)]
struct Leader {
    term: u64,
    /// A lease that was not renewed since this member became leader expires one TTL after this time.
    base_ms: u64,
    /// Queues with a shorter TTL contain no such unrenewed leases.
    unrenewed_from_s: i64,
}

/// Invariant: each queue begins with the leases that were not renewed since this member became leader. The others follow, in the order of
/// their expiry.
#[derive(Debug, Default)]
pub struct Leases {
    queues: Queues,
    by_id: BTreeMap<i64, u32>,
    leader: Option<Leader>,
    /// The number of times that this member became leader.
    leadership: u64,
    /// (expiry of the first lease, TTL) of each queue whose first lease was renewed or granted since this member became leader.
    first_expiries: BTreeSet<(u64, i64)>,
    expiring: BTreeSet<u32>,
    /// The latest time that a caller passed in, minus `paused_ms`. Never decreases.
    now_ms: u64,
    /// The total time during which lease clocks were paused (`stand_still`). All times stored here exclude it.
    paused_ms: u64,
}

impl Leases {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The term in which this member tracks expiry; `None` on a follower.
    pub fn term(&self) -> Option<u64> {
        self.leader.map(|leader| leader.term)
    }

    /// Number of leases whose expiry is proposed.
    #[cfg(test)]
    pub fn expiring_len(&self) -> usize {
        self.expiring.len()
    }

    /// Adds a lease whose grant was applied. It replaces an existing lease with the same id.
    pub fn grant(&mut self, now_ms: u64, id: i64, ttl_s: i64, grant_index: u64) {
        assert!(ttl_s > 0, "lease {id}: a TTL of {ttl_s} s must be raised to the minimum before it is proposed");
        self.revoke(id);
        let slot = self.queues.insert(Entry::new(id, ttl_s, grant_index));
        self.by_id.insert(id, slot);
        self.enqueue(now_ms, slot, 0);
    }

    /// Removes a lease whose revocation was applied. Returns whether it existed.
    pub fn revoke(&mut self, id: i64) -> bool {
        let Some(slot) = self.by_id.remove(&id) else { return false };
        if !self.expiring.remove(&slot) {
            self.dequeue(slot);
        }
        self.queues.release(slot);
        true
    }

    /// Called when this member is the leader in `term` and has applied all earlier terms. Every lease gets its full TTL
    /// again, counted from `extend_ms` (an election timeout) after now, because the previous leader may have renewed
    /// leases until then.
    pub fn promote(&mut self, now_ms: u64, term: u64, extend_ms: u64) {
        self.demote();
        self.leadership += 1;
        let base_ms = self.clock(now_ms) + extend_ms;
        self.leader = Some(Leader { term, base_ms, unrenewed_from_s: i64::MIN });
    }

    /// Called when this member loses leadership. It stops expiring leases; the outcome of proposed expiries is left to
    /// the next leader.
    pub fn demote(&mut self) {
        self.leader = None;
        self.first_expiries.clear();
        for slot in std::mem::take(&mut self.expiring) {
            self.queues.entry_mut(slot).expiring = false;
            self.queues.push_back(slot);
        }
    }

    /// Excludes the last `ms` milliseconds from every lease's lifetime, because no renewal could be served in that
    /// time.
    pub fn stand_still(&mut self, ms: u64) {
        self.paused_ms += ms;
        self.now_ms = self.now_ms.saturating_sub(ms);
    }

    /// Renews a lease for a request that arrived at `arrived_ms`. The caller must have confirmed its leadership after that time.
    pub fn renew(&mut self, now_ms: u64, arrived_ms: u64, id: i64) -> Renewal {
        let Some(slot) = self.by_id.get(&id).copied() else { return Renewal::Missing };
        let entry = self.queues.entry(slot);
        let ttl_s = entry.ttl_s;
        let (promised_ms, arrived_ms) = (self.expires_ms(slot), arrived_ms.saturating_sub(self.paused_ms));
        if entry.expiring || promised_ms.is_some_and(|expires_ms| expires_ms <= arrived_ms) {
            return Renewal::Expiring;
        }
        self.dequeue(slot);
        self.enqueue(now_ms, slot, promised_ms.unwrap_or(0));
        self.queues.entry_mut(slot).renewed = self.leadership;
        Renewal::Renewed { ttl_s }
    }

    /// Whether a lease was renewed since this member became leader.
    pub(super) fn was_renewed(&self, id: i64) -> bool {
        let renewed = self.by_id.get(&id).map(|slot| self.queues.entry(*slot).renewed);
        self.leader.is_some() && renewed == Some(self.leadership)
    }

    /// Returns up to `max` expired leases whose expiry is not proposed yet. `expire` must be called before one is proposed.
    pub fn due(&mut self, now_ms: u64, max: usize) -> Vec<Due> {
        let now_ms = self.clock(now_ms);
        let mut due = Vec::new();
        let Some(leader) = self.leader else { return due };
        let mut from_s = leader.unrenewed_from_s;
        let mut none_left = true;
        while let Some(ttl_s) = self.queues.shortest_ttl_s(from_s).filter(|ttl_s| leader.unrenewed_ms(*ttl_s) <= now_ms)
        {
            from_s = ttl_s + 1;
            none_left &= !self.begins_unrenewed(ttl_s);
            if none_left {
                self.leader = Some(Leader { unrenewed_from_s: from_s, ..leader });
            } else if self.begins_unrenewed(ttl_s) {
                self.collect(ttl_s, now_ms, max, &mut due);
            }
            if due.len() >= max {
                return due;
            }
        }
        for (_, ttl_s) in self.first_expiries.range(..=(now_ms, i64::MAX)) {
            self.collect(*ttl_s, now_ms, max, &mut due);
        }
        due
    }

    /// Whether the first lease of a queue was not renewed in this leadership.
    fn begins_unrenewed(&self, ttl_s: i64) -> bool {
        let first = self.queues.first(ttl_s);
        first.is_some_and(|first| self.queues.entry(first).leadership != self.leadership)
    }

    /// Adds the expired leases at the head of a queue.
    fn collect(&self, ttl_s: i64, now_ms: u64, max: usize, due: &mut Vec<Due>) {
        let mut at = self.queues.first(ttl_s);
        while let Some(slot) = at.filter(|_| due.len() < max) {
            let entry = self.queues.entry(slot);
            if self.expires_ms(slot).is_none_or(|expires_ms| expires_ms > now_ms) {
                return;
            }
            due.push(Due { id: entry.id, grant_index: entry.grant_index });
            at = self.queues.after(slot);
        }
    }

    /// Marks a lease whose expiry is about to be proposed, so that this leader no longer renews it. Returns `false` if
    /// it was renewed or revoked since it became due. The mark is cleared when the outcome is applied or leadership is
    /// lost.
    pub fn expire(&mut self, now_ms: u64, due: Due) -> bool {
        let now_ms = self.clock(now_ms);
        let Some(slot) = self.by_id.get(&due.id).copied() else { return false };
        let entry = self.queues.entry(slot);
        if entry.expiring || entry.grant_index != due.grant_index {
            return false;
        }
        if self.expires_ms(slot).is_none_or(|expires_ms| expires_ms > now_ms) {
            return false;
        }
        self.dequeue(slot);
        self.queues.entry_mut(slot).expiring = true;
        self.expiring.insert(slot);
        true
    }

    /// Whether the expiry of exactly this lease is proposed and has no outcome yet.
    pub fn is_expiring(&self, due: Due) -> bool {
        self.by_id.get(&due.id).is_some_and(|slot| {
            let entry = self.queues.entry(*slot);
            entry.expiring && entry.grant_index == due.grant_index
        })
    }

    /// The time at which to check for expired leases. It is not later than the next expiry. `None` if nothing will expire.
    pub fn next_due_ms(&self) -> Option<u64> {
        let leader = self.leader?;
        let renewed = self.first_expiries.first().map(|(expires_ms, _)| *expires_ms);
        let unrenewed = self.queues.shortest_ttl_s(leader.unrenewed_from_s).map(|ttl_s| leader.unrenewed_ms(ttl_s));
        renewed.into_iter().chain(unrenewed).min().map(|due_ms| due_ms + self.paused_ms)
    }

    /// The granted TTL and the remaining time of a lease. `None` if the lease does not exist, or on a follower.
    pub fn remaining(&self, now_ms: u64, id: i64) -> Option<Remaining> {
        let slot = *self.by_id.get(&id)?;
        let expires_ms = self.expires_ms(slot)?;
        let granted_s = self.queues.entry(slot).ttl_s;
        let now_ms = now_ms.saturating_sub(self.paused_ms);
        Some(Remaining { granted_s, remaining_ms: expires_ms.saturating_sub(now_ms) })
    }

    /// All leases, unsorted. The caller sorts them, so that sorting does not block other users of this structure.
    pub fn list(&self) -> Vec<Listed> {
        self.list_after(None, usize::MAX)
    }

    /// Up to `max` leases with ids above `id`. Lets the caller page through many leases without blocking other
    /// operations.
    pub fn list_after(&self, id: Option<i64>, max: usize) -> Vec<Listed> {
        let row = |(id, slot): (&i64, &u32)| {
            let Entry { ttl_s, grant_index, .. } = *self.queues.entry(*slot);
            Listed { expires_ms: self.expires_ms(*slot).unwrap_or(0), ttl_s, grant_index, id: *id }
        };
        let after = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_id.range((after, Bound::Unbounded)).take(max).map(row).collect()
    }

    fn expires_ms(&self, slot: u32) -> Option<u64> {
        let leader = self.leader?;
        let entry = self.queues.entry(slot);
        Some(if entry.leadership == self.leadership { entry.expires_ms } else { leader.unrenewed_ms(entry.ttl_s) })
    }

    fn clock(&mut self, now_ms: u64) -> u64 {
        self.now_ms = self.now_ms.max(now_ms.saturating_sub(self.paused_ms));
        self.now_ms
    }

    /// Puts a lease at the end of its queue with its full TTL. It never expires before the leases ahead of it, or
    /// before the time promised to a client (`promised_ms`). After a leader change it can therefore live longer, by up
    /// to the extension given to it or to a lease in its queue.
    fn enqueue(&mut self, now_ms: u64, slot: u32, promised_ms: u64) {
        let now_ms = self.clock(now_ms);
        let ttl_s = self.queues.entry(slot).ttl_s;
        if self.leader.is_some() {
            let last_ms = self.queues.last(ttl_s).and_then(|last| self.expires_ms(last)).unwrap_or(0);
            let leadership = self.leadership;
            let entry = self.queues.entry_mut(slot);
            entry.leadership = leadership;
            entry.expires_ms = last_ms.max(promised_ms).max(now_ms + ttl_ms(ttl_s));
        }
        self.queues.push_back(slot);
        if self.queues.first(ttl_s) == Some(slot) {
            self.enter_first(ttl_s);
        }
    }

    fn dequeue(&mut self, slot: u32) {
        let ttl_s = self.queues.entry(slot).ttl_s;
        let was_first = self.queues.first(ttl_s) == Some(slot);
        if was_first {
            let expires_ms = self.queues.entry(slot).expires_ms;
            self.first_expiries.remove(&(expires_ms, ttl_s));
        }
        self.queues.unlink(slot);
        if was_first {
            self.enter_first(ttl_s);
        }
    }

    fn enter_first(&mut self, ttl_s: i64) {
        let Some(first) = self.queues.first(ttl_s) else { return };
        let entry = self.queues.entry(first);
        if self.leader.is_some() && entry.leadership == self.leadership {
            self.first_expiries.insert((entry.expires_ms, ttl_s));
        }
    }
}

impl Leader {
    fn unrenewed_ms(&self, ttl_s: i64) -> u64 {
        self.base_ms + ttl_ms(ttl_s)
    }
}

fn ttl_ms(ttl_s: i64) -> u64 {
    u64::try_from(ttl_s).expect("a TTL is positive") * 1000
}
