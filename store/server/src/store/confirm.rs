//! Linearizable reads through the handle: what has to be confirmed and applied before this member answers from its own data.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_core::log::Term;

use super::{Begun, Store};
use crate::waiters::Confirmed;

impl Store {
    /// After it returns, `view` holds everything that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// A time-out without a quorum.
    pub async fn linearizable(&self) -> Result<(), ApiError> {
        self.confirmed().await.map(|_| ())
    }

    /// Like `linearizable`, for calls that etcd answers by a proposal: a time-out is reported like that of a proposal.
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

    /// Like `linearizable`, but always with the driver's thread, for checks whether this member works.
    ///
    /// # Errors
    /// As `linearizable`, or that thread is blocked, for example by a disk that does not answer.
    pub async fn linearizable_by_round(&self) -> Result<(), ApiError> {
        self.confirmed_by_round(true).await.map(|_| ())
    }

    /// Returns when this member is so close behind the others that it can serve a linearizable read within an election timeout, or when it stops.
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

    /// Whether a quorum has confirmed to this member, since it started, what is committed.
    pub fn has_heard(&self) -> bool {
        self.0.read_waiters.confirmed_alone().is_some() || self.0.read_waiters.heard().is_some()
    }

    /// How many entries this member has not applied of those that it knows to be committed.
    pub fn known_lag(&self) -> u64 {
        let status = self.status();
        status.committed.max(self.0.read_waiters.heard().unwrap_or(0)).saturating_sub(status.applied)
    }

    /// How many entries this member has not applied of those that a quorum was last heard to have committed; `None` when none was heard
    /// since it started. Asks the others, for so long at most.
    ///
    /// # Errors
    /// Clients are not served: the member is fenced, or has not joined yet.
    pub async fn lag(&self, patience: Duration) -> Result<Option<u64>, ApiError> {
        if let Some(reason) = self.closed() {
            return Err(ApiError::Unmapped(reason.to_owned()));
        }
        // Without a quorum what was heard last counts.
        let _ = tokio::time::timeout(patience, self.confirmed_by_round(false)).await;
        Ok(self.0.read_waiters.heard().map(|heard| heard.saturating_sub(self.status().applied)))
    }

    /// Confirms that this member leads, by a round that began after the call, and waits until everything is applied here that was acknowledged
    /// anywhere before it; returns the term.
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

    /// As `confirm_leadership`, but waits for nothing to be applied.
    ///
    /// # Errors
    /// As `confirm_leadership`.
    pub async fn confirm_leadership_early(&self) -> Result<Term, ApiError> {
        let confirmed = self.confirmed_by_round(false).await?;
        if confirmed.leads { Ok(confirmed.term) } else { Err(ApiError::NotLeader) }
    }

    /// The term in which this member leads, if it needs nobody to confirm that.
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
        // A member that is left behind applies nothing before its disk has room, which may take days. Others can be asked.
        let left_behind = until_applied && self.0.status.load().is_left_behind();
        let lacks_some = || left_behind && self.known_lag() > 0;
        let (token, answer) = self.0.read_waiters.wait(until_applied && !left_behind);
        // Looked at after the caller is entered: whoever comes before the rebuild is given up by it.
        if until_applied && self.is_rebuilding() || lacks_some() {
            return Err(ApiError::NoConnection);
        }
        self.0.inbox.request_read(token);
        let patience = if left_behind { self.election_timeout() } else { self.request_timeout() };
        let until = self.deadline().min(tokio::time::Instant::now() + patience);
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
