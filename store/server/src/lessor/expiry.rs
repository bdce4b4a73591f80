//! The leader's task that proposes the end of leases whose time is over.

use std::time::Duration;

use quorate_api::etcdserverpb::AlarmType;
use quorate_core::apply::each_attached;
use quorate_core::backend::View;
use quorate_core::command::{Expiry, Request};
use quorate_core::lease::Due;
use quorate_core::log::Term;
use quorate_core::mvcc;
use tokio::task::{JoinError, JoinSet};

use super::{Lessor, now_ms};
use crate::store::Store;

/// How long the task sleeps at most while this member leads: it is not woken for a lease that is granted meanwhile, and expires before those
/// that it knew of.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Leases that expire within this time go together, so that many small ones share an entry and a sync.
const LOOK_NOT_BEFORE: Duration = Duration::from_millis(20);

/// Leases and their keys that end by expiries which are proposed and not yet applied. The driver makes one entry out of what waits, and the writes
/// of others wait until that is applied: about 10 ms for so many. A hundred thousand leases still end within seconds.
const IN_FLIGHT_MAX: usize = 256;

/// How long an expiry whose outcome is unknown, or leadership that could not be confirmed, waits to be tried again.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The expiries that are proposed and not yet applied.
#[derive(Default)]
struct InFlight {
    /// Each returns the number of leases and keys that it has ended.
    proposals: JoinSet<usize>,
    changes: usize,
}

impl InFlight {
    fn room(&self) -> usize {
        IN_FLIGHT_MAX.saturating_sub(self.changes)
    }

    fn add(&mut self, changes: usize, proposal: impl Future<Output = ()> + Send + 'static) {
        self.changes += changes;
        self.proposals.spawn(async move {
            proposal.await;
            changes
        });
    }

    /// Forgets those that have ended.
    fn forget_ended(&mut self) {
        while let Some(ended) = self.proposals.try_join_next() {
            self.forget(ended);
        }
    }

    /// Waits until one more has ended, if there is any.
    async fn wait_for_one(&mut self) {
        if let Some(ended) = self.proposals.join_next().await {
            self.forget(ended);
        }
    }

    fn forget(&mut self, ended: Result<usize, JoinError>) {
        // A panic has ended the process.
        self.changes -= ended.unwrap_or_default();
    }
}

/// Returns the first of these leases that have room together, each with the number of changes that its end makes: itself and its keys. While
/// nothing is in flight (`alone`), the first one has room however many keys it has, because it can only end as a whole.
fn choose(view: &dyn View, due: &[Due], room: usize, alone: bool) -> Result<Vec<(Due, usize)>, mvcc::Error> {
    let (mut chosen, mut left) = (Vec::new(), room);
    for due in due {
        let mut changes = 1;
        each_attached(view, due.id, &[], |_| {
            changes += 1;
            Ok(changes <= left)
        })?;
        if changes > left && !(alone && chosen.is_empty()) {
            break;
        }
        left = left.saturating_sub(changes);
        chosen.push((*due, changes));
        if left == 0 {
            break;
        }
    }
    Ok(chosen)
}

/// As `choose`, by the present rows, on a thread for blocking work. `None` if they cannot be read.
async fn choose_now(store: &Store, due: Vec<Due>, room: usize, alone: bool) -> Option<Vec<(Due, usize)>> {
    let view = store.0.backend.load().snapshot();
    match tokio::task::spawn_blocking(move || choose(&view, &due, room, alone)).await {
        Ok(Ok(chosen)) => Some(chosen),
        Ok(Err(error)) => {
            if !store.report_damage_of(&error) {
                tracing::warn!(%error, "the keys of expired leases cannot be read, trying again");
            }
            None
        }
        // The member stops.
        Err(_) => None,
    }
}

impl Lessor {
    /// Runs until the lessor is stopped.
    pub async fn run(self, store: Store) {
        let stopped = self.0.stopped.clone();
        tokio::select! {
            () = stopped.cancelled() => {}
            () = self.expire_forever(store) => {}
        }
    }

    async fn expire_forever(self, store: Store) {
        let mut in_flight = InFlight::default();
        let mut more_are_due = false;
        loop {
            in_flight.forget_ended();
            if in_flight.room() < IN_FLIGHT_MAX / 2 {
                // Half of the places are awaited, so that a confirmation of leadership serves many expiries.
                in_flight.wait_for_one().await;
                continue;
            }
            let Some(sleep) = self.until_next_look() else {
                self.0.promoted.notified().await;
                continue;
            };
            if !std::mem::take(&mut more_are_due) {
                tokio::time::sleep(sleep).await;
            }
            let room = in_flight.room();
            let due = self.lock().leases.due(now_ms(), room);
            if due.is_empty() {
                continue;
            }
            let count = due.len();
            let Some(mut chosen) = choose_now(&store, due, room, in_flight.changes == 0).await else {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            };
            if chosen.is_empty() {
                // The next one has many keys, and waits until it is alone.
                in_flight.wait_for_one().await;
                more_are_due = true;
                continue;
            }
            let is_full = count == room || chosen.len() < count;
            // If renewals wait until something is applied, expiry waits, too. A lease whose time has passed only because of that is not
            // over (`Leases::stand_still`).
            let Ok(term) = store.confirm_leadership().await else {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            };
            {
                let mut state = self.lock();
                chosen.retain(|(due, _)| !state.leases.begin_expiry(now_ms(), term, vec![*due]).is_empty());
            }
            more_are_due = is_full && !chosen.is_empty();
            for (due, changes) in chosen {
                in_flight.add(changes, self.clone().propose(store.clone(), term, due));
            }
        }
    }

    /// `None` while this member does not lead.
    fn until_next_look(&self) -> Option<Duration> {
        let state = self.lock();
        state.leases.term()?;
        let next_ms = state.leases.next_due_ms().map(|next_ms| next_ms.saturating_sub(now_ms()));
        let sleep = next_ms.map_or(LOOK_EVERY, Duration::from_millis);
        Some(sleep.clamp(LOOK_NOT_BEFORE, LOOK_EVERY))
    }

    /// Proposes one expiry until it has an outcome. Proposing it again is harmless: it names the lease by its grant, and the
    /// term in which alone it has effect.
    async fn propose(self, store: Store, term: Term, due: Due) {
        let expiry = Some(Expiry { grant_index: due.grant_index, term });
        loop {
            // This alarm stops all writes. Until somebody ends it, tries would only fill the log.
            store.wait_status(|status| !status.alarms.is_raised(AlarmType::Corrupt)).await;
            if !self.waits_for_outcome(term, due) {
                return;
            }
            match store.propose_own(Request::LeaseRevoke { id: due.id, expiry }).await {
                Ok(_) if !self.waits_for_outcome(term, due) => {
                    store.metrics().lease.expired.inc();
                    return;
                }
                // Another member leads, and ends it. There may be thousands.
                Err(_) if !self.waits_for_outcome(term, due) => return,
                Ok(_) => tracing::warn!(lease = due.id, term, "an expiry had no effect, trying again"),
                Err(error) => tracing::warn!(lease = due.id, term, %error, "cannot propose an expiry, trying again"),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    fn waits_for_outcome(&self, term: Term, due: Due) -> bool {
        self.lock().leases.awaits_outcome(term, due)
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::backend::{Family, WriteBatch};
    use quorate_core::memory::Memory;

    use super::*;

    /// Writers wait for what ends together.
    #[test]
    fn leases_with_many_keys_end_in_smaller_groups_and_the_largest_ones_alone() {
        let mut batch = WriteBatch::default();
        for (id, keys) in [(2_i64, 10), (3, 300)] {
            for key in 0..keys {
                // A row of an attached key (`core/apply/lease`).
                let row = [&b"k"[..], &id.to_be_bytes(), format!("key {key}").as_bytes()].concat();
                batch.put(Family::Lease, row, Vec::new());
            }
        }
        let mut rows = Memory::default();
        rows.write(&batch);
        let due = [1, 2, 3, 4].map(|id| Due { id, grant_index: 7 });
        let chosen = |from: usize, room, alone| {
            let chosen = choose(&rows, &due[from..], room, alone).unwrap();
            chosen.into_iter().map(|(due, changes)| (due.id, changes)).collect::<Vec<_>>()
        };
        assert_eq!(chosen(0, IN_FLIGHT_MAX, true), [(1, 1), (2, 11)]);
        assert!(chosen(2, IN_FLIGHT_MAX - 12, false).is_empty(), "it waits for those");
        assert_eq!(chosen(2, IN_FLIGHT_MAX, true), [(3, IN_FLIGHT_MAX + 1)], "nothing else begins beside it");
        assert_eq!(chosen(3, 1, false), [(4, 1)]);
    }
}
