//! Reads: views of the database, and what must be confirmed (ReadIndex) and applied before a read is linearizable.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::log::Term;
use quorate_core::mvcc;

use super::{Begun, ReadView, Store};
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::waiters::Confirmed;
use crate::storage::rocksdb::Newest;
use crate::sys::memory::ReadAllowance;

/// Reads this cluster's data for one call.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(super) store: &'a Store,
    pub(super) call: &'a Call,
}

impl Reader<'_> {
    /// After it returns, `view` holds everything that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// A time-out without a quorum.
    pub async fn linearizable(self) -> Result<(), ApiError> {
        self.confirmed().await.map(|_| ())
    }

    /// Like `linearizable`, for requests that etcd serves with a proposal: a timeout is reported like that of a
    /// proposal.
    ///
    /// # Errors
    /// As `linearizable`, but a time-out is that of `propose`.
    pub async fn linearizable_as_proposal(self) -> Result<(), ApiError> {
        let begun = Begun::now(&self.store.0.status.load());
        match self.linearizable().await {
            Err(ApiError::Timeout) => Err(begun.overdue(&self.store.0.status.load())),
            response => response,
        }
    }

    /// For requests that read local state or permissions, and that scripts send to the leader because it is normally the most current member. A
    /// follower that commits early can be ahead of it. These requests need no quorum, so this waits for an election timeout at most.
    pub(crate) async fn catch_up_with_followers(self) {
        if !self.store.slowness().assessment().early_committers.is_empty() {
            let _ = tokio::time::timeout(self.store.election_timeout(), Box::pin(self.linearizable())).await;
        }
    }

    /// Like `linearizable`, but always goes through the driver's thread. For health checks.
    ///
    /// # Errors
    /// As `linearizable`, or that thread is blocked, for example by a stalled disk.
    pub async fn linearizable_by_round(self) -> Result<(), ApiError> {
        self.confirmed_by_round(true).await.map(|_| ())
    }

    /// Returns when this member has caught up enough to serve a linearizable read within an election timeout, or when
    /// it stops.
    pub async fn until_current(self) {
        while !self.store.0.read_waiters.is_closed() {
            let until = tokio::time::Instant::now() + self.store.election_timeout();
            let (token, response) = self.store.0.read_waiters.wait(true);
            self.store.0.inbox.request_read(token);
            match tokio::time::timeout_at(until, response).await {
                Ok(Ok(_)) => return,
                Ok(Err(_)) | Err(_) => tokio::time::sleep_until(until).await,
            }
        }
    }

    /// The number of unapplied entries up to the last commit index that a quorum confirmed; `None` if there has been no
    /// confirmation since startup. Waits at most `timeout` for a new confirmation.
    ///
    /// # Errors
    /// Clients are not served: the member is fenced, has not joined yet, or is being seeded.
    pub async fn lag(self, timeout: Duration) -> Result<Option<u64>, ApiError> {
        self.store.serving_state().check(Operation::ProbeLag)?;
        // Without a quorum, the last confirmed index is used.
        let _ = tokio::time::timeout(timeout, self.confirmed_by_round(false)).await;
        Ok(self.store.0.read_waiters.heard().map(|heard| heard.saturating_sub(self.store.status().applied)))
    }

    /// Confirms this member's leadership with a ReadIndex round that starts after the call, and waits until everything
    /// acknowledged anywhere before the call is applied locally. Returns the term.
    ///
    /// # Errors
    /// Not the leader, or a time-out without a quorum.
    pub async fn confirm_leadership(self) -> Result<Term, ApiError> {
        if !self.store.0.status.load().is_leader() {
            return Err(ApiError::NotLeader);
        }
        let confirmed = self.confirmed().await?;
        if confirmed.leads { Ok(confirmed.term) } else { Err(ApiError::NotLeader) }
    }

    /// Like `confirm_leadership`, but does not wait for entries to be applied.
    ///
    /// # Errors
    /// As `confirm_leadership`.
    pub async fn confirm_leadership_early(self) -> Result<Term, ApiError> {
        let confirmed = self.confirmed_by_round(false).await?;
        if confirmed.leads { Ok(confirmed.term) } else { Err(ApiError::NotLeader) }
    }

    /// The term in which this member is the leader, if that needs no confirmation from other members.
    pub fn leads_alone(self) -> Option<Term> {
        let confirmed = self.store.0.read_waiters.confirmed_alone()?;
        (self.store.is_leader() && self.store.serving_state().check(Operation::UseRaft).is_ok())
            .then_some(confirmed.term)
    }

    async fn confirmed(self) -> Result<Confirmed, ApiError> {
        self.store.serving_state().check(Operation::UseRaft)?;
        match self.store.0.read_waiters.confirmed_alone() {
            Some(confirmed) => Ok(confirmed),
            None => self.confirmed_by_round(true).await,
        }
    }

    async fn confirmed_by_round(self, until_applied: bool) -> Result<Confirmed, ApiError> {
        let state = self.store.serving_state();
        state.check(Operation::UseRaft)?;
        // A member that was left behind applies nothing until its disk has space, which may take days. Clients can use
        // other members.
        let left_behind = until_applied && state.left_behind;
        let lacks_some = || left_behind && self.store.health().known_lag() > 0;
        let (token, response) = self.store.0.read_waiters.wait(until_applied && !left_behind);
        // Checked after the waiter is registered, so that a rebuild that starts later fails the waiter.
        if until_applied {
            self.store.serving_state().check(Operation::AwaitApply)?;
        }
        if lacks_some() {
            return Err(ApiError::NoConnection);
        }
        self.store.0.inbox.request_read(token);
        let timeout = if left_behind { self.store.election_timeout() } else { self.store.request_timeout() };
        let until = self.call.deadline_within(timeout);
        match tokio::time::timeout_at(until, response).await {
            Ok(Ok(_)) if lacks_some() => Err(ApiError::NoConnection),
            Ok(Ok(confirmed)) => Ok(confirmed),
            Ok(Err(_)) if self.store.0.read_waiters.is_closed() => Err(ApiError::Stopped),
            Ok(Err(_)) => Err(ApiError::NoConnection),
            Err(_) => {
                self.store.0.metrics.server.read_index_timed_out();
                Err(ApiError::Timeout)
            }
        }
    }

    /// A snapshot of the current database.
    ///
    /// # Errors
    /// The database failed. This is reported like an internal error in etcd.
    pub fn view(self) -> Result<ReadView, ApiError> {
        let snapshot = self.store.0.backend.load().snapshot();
        let state = snapshot.state().map_err(|error| self.store.health().client_error(error))?;
        Ok(ReadView { snapshot, state, allowance: ReadAllowance::of(&self.store.0.budget, self.call.share()) })
    }

    /// Like `view`, for data that is served to clients.
    ///
    /// # Errors
    /// As `view`. A quarantined member also fails requests that arrived before the quarantine.
    pub fn served_view(self) -> Result<ReadView, ApiError> {
        self.store.serving_state().check(Operation::ReadRows)?;
        self.view()
    }

    /// Runs a small read on the rows that `served_view` would currently show.
    ///
    /// # Errors
    /// As `served_view`.
    pub fn read_newest<T>(self, read: impl FnOnce(&Newest<'_>, &mvcc::State) -> T) -> Result<T, ApiError> {
        self.store.serving_state().check(Operation::ReadRows)?;
        self.store.0.backend.load().look(|rows| {
            let state = rows.state().map_err(|error| self.store.health().client_error(error))?;
            Ok(read(rows, &state))
        })
    }
}
