//! The leader's task that proposes the revocation of expired leases.

use std::time::Duration;

use quorate_api::etcdserverpb::AlarmType;
use quorate_core::command::{Expiry, Request};
use quorate_core::lease::Due;
use quorate_core::lease::expiry::{IN_FLIGHT_MAX, RETRY_AFTER, choose};
use quorate_core::log::Term;
use tokio::task::{JoinError, JoinSet};

use crate::state::call::Call;
use crate::state::lease::{Lessor, now_ms};
use crate::state::store::Store;

/// Maximum sleep while this member is the leader. The task is not woken when a new lease is granted that expires before
/// those it knew of.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// Leases that expire within this interval are batched, so that many small ones share a log entry and a sync.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The expiries that are proposed and not yet applied.
#[derive(Default)]
struct InFlight {
    /// Each task returns the number of leases and keys that its expiry covers.
    proposals: JoinSet<usize>,
    changes: usize,
}

impl InFlight {
    fn allowance(&self) -> usize {
        IN_FLIGHT_MAX.saturating_sub(self.changes)
    }

    fn add(&mut self, changes: usize, proposal: impl Future<Output = ()> + Send + 'static) {
        self.changes += changes;
        self.proposals.spawn(async move {
            proposal.await;
            changes
        });
    }

    /// Removes finished proposals.
    fn forget_ended(&mut self) {
        while let Some(ended) = self.proposals.try_join_next() {
            self.forget(ended);
        }
    }

    /// Waits for one more proposal to finish, if any is in flight.
    async fn wait_for_one(&mut self) {
        if let Some(ended) = self.proposals.join_next().await {
            self.forget(ended);
        }
    }

    fn forget(&mut self, ended: Result<usize, JoinError>) {
        // A panic would already have exited the process.
        self.changes -= ended.unwrap_or_default();
    }
}

/// Runs `choose` on the current data, on a blocking thread. Returns `None` if the data cannot be read.
async fn choose_now(store: &Store, due: Vec<Due>, allowance: usize, alone: bool) -> Option<Vec<(Due, usize)>> {
    let view = store.backend().snapshot();
    match tokio::task::spawn_blocking(move || choose(&view, &due, allowance, alone)).await {
        Ok(Ok(chosen)) => Some(chosen),
        Ok(Err(error)) => {
            if !store.health().report_read_error(&error) {
                tracing::warn!(%error, "cannot read the keys of expired leases; retrying");
            }
            None
        }
        // The member is stopping.
        Err(_) => None,
    }
}

impl Lessor {
    /// Runs until the lessor is stopped.
    pub async fn run(self, store: Store) {
        let lessor = self.clone();
        tokio::select! {
            () = lessor.stopped() => {}
            () = self.expire_forever(store) => {}
        }
    }

    async fn expire_forever(self, store: Store) {
        let mut in_flight = InFlight::default();
        let mut more_are_due = false;
        loop {
            in_flight.forget_ended();
            if store.standby().is_standby() {
                // The source expires the leases. The promotion resets their deadlines.
                store.standby().until(|role| !role.is_standby()).await;
            }
            if in_flight.allowance() < IN_FLIGHT_MAX / 2 {
                // Wait until half of the capacity is free, so that one leadership confirmation serves many expiries.
                in_flight.wait_for_one().await;
                continue;
            }
            let Some(sleep) = self.until_next_check() else {
                self.promoted().await;
                continue;
            };
            if !std::mem::take(&mut more_are_due) {
                tokio::time::sleep(sleep).await;
            }
            // A corrupt member leads only while no voter can serve renewals. Its successor resets all deadlines.
            if store.serving_state().corruption_detected {
                store.health().until(|state| !state.corruption_detected).await;
                continue;
            }
            let allowance = in_flight.allowance();
            let due = self.lock().leases.due(now_ms(), allowance);
            if due.is_empty() {
                continue;
            }
            let count = due.len();
            let Some(mut chosen) = choose_now(&store, due, allowance, in_flight.changes == 0).await else {
                tokio::time::sleep(RETRY_AFTER).await;
                continue;
            };
            if chosen.is_empty() {
                // The next lease has many keys and must wait until nothing else is in flight.
                in_flight.wait_for_one().await;
                more_are_due = true;
                continue;
            }
            let is_full = count == allowance || chosen.len() < count;
            // When renewals wait for entries to be applied, expiry waits too. A lease whose TTL elapsed only because of
            // that wait does not expire (`Leases::stand_still`).
            let Ok(term) = store.reader(Call::internal()).confirm_leadership().await else {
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

    /// Time until the next check; `None` while this member is not the leader.
    fn until_next_check(&self) -> Option<Duration> {
        let state = self.lock();
        state.leases.term()?;
        let next_ms = state.leases.next_due_ms().map(|next_ms| next_ms.saturating_sub(now_ms()));
        let sleep = next_ms.map_or(CHECK_INTERVAL_MAX, Duration::from_millis);
        Some(sleep.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX))
    }

    /// Proposes one expiry until it has an outcome. Retrying is safe: the proposal identifies the lease by its grant
    /// index, and takes effect only in the given term.
    async fn propose(self, store: Store, term: Term, due: Due) {
        let expiry = Some(Expiry { grant_index: due.grant_index, term });
        loop {
            // This alarm blocks all writes. Until it is disarmed, retries would only fill the log.
            store.wait_status(|status| !status.alarms.is_raised(AlarmType::Corrupt)).await;
            if !self.waits_for_outcome(term, due) || store.standby().is_standby() {
                return;
            }
            match store.writer(Call::internal()).propose_own(Request::LeaseRevoke { id: due.id, expiry }).await {
                Ok(_) if !self.waits_for_outcome(term, due) => {
                    store.metrics().lease.expired.inc();
                    return;
                }
                // The new leader expires the lease. Not logged, because there may be thousands.
                Err(_) if !self.waits_for_outcome(term, due) => return,
                Ok(_) => tracing::warn!(lease = due.id, term, "a lease expiry had no effect; retrying"),
                Err(error) => tracing::warn!(lease = due.id, term, %error, "cannot propose a lease expiry; retrying"),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    fn waits_for_outcome(&self, term: Term, due: Due) -> bool {
        self.lock().leases.awaits_outcome(term, due)
    }
}
