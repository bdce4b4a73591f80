//! Linearizable reads (ReadIndex): what must be confirmed and applied before this member serves a read from its local
//! data.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::log::Term;

use super::{Begun, Store};
use crate::state::waiters::Confirmed;

const SEEDING: &str = "etcdserver: this standby is being seeded from its source; see `quoratectl standby status`";

impl Store {
    /// After it returns, `view` holds everything that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// A time-out without a quorum.
    pub async fn linearizable(&self) -> Result<(), ApiError> {
        self.confirmed().await.map(|_| ())
    }

    /// Like `linearizable`, for requests that etcd serves with a proposal: a timeout is reported like that of a
    /// proposal.
    ///
    /// # Errors
    /// As `linearizable`, but a time-out is that of `propose`.
    pub async fn agreed(&self) -> Result<(), ApiError> {
        let begun = Begun::now(&self.0.status.load());
        match self.linearizable().await {
            Err(ApiError::Timeout) => Err(begun.overdue(&self.0.status.load())),
            answer => answer,
        }
    }

    /// Like `linearizable`, but always goes through the driver's thread. For health checks.
    ///
    /// # Errors
    /// As `linearizable`, or that thread is blocked, for example by a stalled disk.
    pub async fn linearizable_by_round(&self) -> Result<(), ApiError> {
        self.confirmed_by_round(true).await.map(|_| ())
    }

    /// Returns when this member has caught up enough to serve a linearizable read within an election timeout, or when
    /// it stops.
    pub(crate) async fn until_current(self) {
        while !self.0.read_waiters.is_closed() {
            let until = tokio::time::Instant::now() + self.election_timeout();
            let (token, answer) = self.0.read_waiters.wait(true);
            self.0.inbox.request_read(token);
            match tokio::time::timeout_at(until, answer).await {
                Ok(Ok(_)) => return,
                Ok(Err(_)) | Err(_) => tokio::time::sleep_until(until).await,
            }
        }
    }

    /// Whether a quorum has confirmed a commit index to this member since it started.
    pub fn has_heard(&self) -> bool {
        self.0.read_waiters.confirmed_alone().is_some() || self.0.read_waiters.heard().is_some()
    }

    /// The number of entries that this member knows to be committed but has not applied.
    pub fn known_lag(&self) -> u64 {
        let status = self.status();
        status.committed.max(self.0.read_waiters.heard().unwrap_or(0)).saturating_sub(status.applied)
    }

    /// The number of unapplied entries up to the last commit index that a quorum confirmed; `None` if there has been no
    /// confirmation since startup. Waits at most `timeout` for a new confirmation.
    ///
    /// # Errors
    /// Clients are not served: the member is fenced, or has not joined yet.
    pub async fn lag(&self, timeout: Duration) -> Result<Option<u64>, ApiError> {
        if let Some(reason) = self.closed() {
            return Err(ApiError::Unmapped(reason.to_owned()));
        }
        self.refuse_seeding()?;
        // Without a quorum, the last confirmed index is used.
        let _ = tokio::time::timeout(timeout, self.confirmed_by_round(false)).await;
        Ok(self.0.read_waiters.heard().map(|heard| heard.saturating_sub(self.status().applied)))
    }

    /// # Errors
    /// The cluster is a standby that has no complete copy of its source yet.
    pub(crate) fn refuse_seeding(&self) -> Result<(), ApiError> {
        if self.0.standby.is_seeding() { Err(ApiError::Unmapped(SEEDING.to_owned())) } else { Ok(()) }
    }

    /// Confirms this member's leadership with a ReadIndex round that starts after the call, and waits until everything
    /// acknowledged anywhere before the call is applied locally. Returns the term.
    ///
    /// # Errors
    /// Not the leader, or a time-out without a quorum.
    pub async fn confirm_leadership(&self) -> Result<Term, ApiError> {
        if !self.0.status.load().is_leader() {
            return Err(ApiError::NotLeader);
        }
        let confirmed = self.confirmed().await?;
        if confirmed.leads { Ok(confirmed.term) } else { Err(ApiError::NotLeader) }
    }

    /// Like `confirm_leadership`, but does not wait for entries to be applied.
    ///
    /// # Errors
    /// As `confirm_leadership`.
    pub async fn confirm_leadership_early(&self) -> Result<Term, ApiError> {
        let confirmed = self.confirmed_by_round(false).await?;
        if confirmed.leads { Ok(confirmed.term) } else { Err(ApiError::NotLeader) }
    }

    /// The term in which this member is the leader, if that needs no confirmation from other members.
    pub fn leads_alone(&self) -> Option<Term> {
        let confirmed = self.0.read_waiters.confirmed_alone()?;
        (self.is_leader() && !self.is_fenced()).then_some(confirmed.term)
    }

    async fn confirmed(&self) -> Result<Confirmed, ApiError> {
        self.refuse_fenced()?;
        match self.0.read_waiters.confirmed_alone() {
            Some(confirmed) => Ok(confirmed),
            None => self.confirmed_by_round(true).await,
        }
    }

    async fn confirmed_by_round(&self, until_applied: bool) -> Result<Confirmed, ApiError> {
        self.refuse_fenced()?;
        // A member that was left behind applies nothing until its disk has space, which may take days. Clients can use
        // other members.
        let left_behind = until_applied && self.0.status.load().is_left_behind();
        let lacks_some = || left_behind && self.known_lag() > 0;
        let (token, answer) = self.0.read_waiters.wait(until_applied && !left_behind);
        // Checked after the waiter is registered, so that a rebuild that starts later fails the waiter.
        if until_applied && self.is_rebuilding() || lacks_some() {
            return Err(ApiError::NoConnection);
        }
        self.0.inbox.request_read(token);
        let timeout = if left_behind { self.election_timeout() } else { self.request_timeout() };
        let until = self.deadline().min(tokio::time::Instant::now() + timeout);
        match tokio::time::timeout_at(until, answer).await {
            Ok(Ok(_)) if lacks_some() => Err(ApiError::NoConnection),
            Ok(Ok(confirmed)) => Ok(confirmed),
            Ok(Err(_)) if self.0.read_waiters.is_closed() => Err(ApiError::Stopped),
            Ok(Err(_)) => Err(ApiError::NoConnection),
            Err(_) => {
                self.0.metrics.server.read_index_timed_out();
                Err(ApiError::Timeout)
            }
        }
    }
}
