//! Serves clients on a standby: writes and lease calls go to the source, and a linearizable read first waits for the source's revision.
//!
//! While the source is being fenced, these requests wait, and then continue on whichever cluster is the primary. A fenced primary that
//! has a source does the same until it has become a standby.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::admin::{SourceLease, SourceLeases};
use quorate_core::apply::{self, Response};
use quorate_core::auth::Caller;
use quorate_core::command::Request;
use quorate_core::log::Term;
use quorate_core::standby::{self, Phase, StandbyStep, Step};
use tokio::time::{Instant, sleep, timeout_at};

use super::Store;
use crate::state::standby::{Source, SourceError, Standby};

/// Delay before a request is sent to the source again.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

const NO_SOURCE: &str = "etcdserver: this cluster is a standby, but this member has no --standby-source";
const READ_ONLY: &str =
    "etcdserver: this cluster is a read-only standby: send the request to its source, or promote it first";
const DIVERGED: &str = "etcdserver: the source of this standby has lost revisions that were replicated: stop the source and \
    promote the standby with --force, or recreate it";

const MISMATCH: &str = "etcdserver: the data of this standby differs from its source; see `quoratectl standby status`";

fn unmapped(text: &str) -> ApiError {
    ApiError::Unmapped(text.to_owned())
}

fn may_use_lease(request: &Request) -> bool {
    matches!(request, Request::LeaseRevoke { .. } | Request::Txn(_))
        || matches!(request, Request::Put(put) if put.lease != 0)
}

/// The error for the client, or `None` if the request had no effect and may succeed if it is repeated.
fn final_error(error: SourceError) -> Option<ApiError> {
    match error {
        // A fence may just have been raised, or is about to be disarmed.
        SourceError::Unreachable(_) | SourceError::Api(ApiError::Corrupt) => None,
        SourceError::Api(error) => Some(error),
        SourceError::Lost(_) => Some(ApiError::TimeoutDueToConnectionLost),
        // The client's own credentials are valid, so it must not get the source's error.
        SourceError::Denied(_) | SourceError::Unimplemented => Some(ApiError::Unmapped(format!("etcdserver: {error}"))),
    }
}

impl Store {
    pub(crate) fn standby(&self) -> &Standby {
        &self.0.standby
    }

    /// # Errors
    /// The cluster is a standby that differs from its source.
    pub(crate) fn refuse_mismatch(&self) -> Result<(), ApiError> {
        if self.standby().role().state.mismatch.is_empty() { Ok(()) } else { Err(unmapped(MISMATCH)) }
    }

    /// Replicates a step of this standby. It takes effect only in `term`, or in any term if that is 0.
    ///
    /// # Errors
    /// The step is not valid any more, or the errors of any proposal.
    pub(crate) async fn propose_step(&self, term: Term, step: Step) -> Result<(), ApiError> {
        self.propose_own(Request::Standby(Box::new(StandbyStep { term, kind: Some(step) }))).await.map(drop)
    }

    /// Like [`Store::linearizable`], for a client's read of keys: on a standby, the writes that the source acknowledged count too.
    ///
    /// # Errors
    /// A timeout without a quorum here or in the source, or this cluster's data is not current.
    pub(crate) async fn linearizable_keys(&self) -> Result<(), ApiError> {
        self.linearizable().await?;
        if self.standby().is_ordinary() {
            return Ok(());
        }
        Box::pin(timeout_at(self.deadline(), self.catch_up_with_source())).await.unwrap_or(Err(ApiError::Timeout))
    }

    async fn catch_up_with_source(&self) -> Result<(), ApiError> {
        let standby = self.standby();
        while let Some(source) = self.primary().await? {
            let before = standby.role();
            let caught_up = async {
                match source.revision().await {
                    Ok(revision) if revision < before.revision || before.state.diverged => {
                        Some(Err(unmapped(DIVERGED)))
                    }
                    Ok(_) if !before.state.mismatch.is_empty() => Some(Err(unmapped(MISMATCH))),
                    Ok(revision) => Some(Ok(standby.until(|role| role.revision >= revision).await)),
                    Err(SourceError::Lost(_)) => None,
                    Err(error) => final_error(error).map(Err),
                }
            };
            tokio::select! {
                caught_up = caught_up => match caught_up.transpose()? {
                    Some(role) if role.phase() != Phase::Seeding => return Ok(()),
                    _ => sleep(RETRY_INTERVAL).await,
                },
                _ = standby.until(|role| role.phase() != before.phase()) => {}
            }
        }
        Ok(())
    }

    /// The source, or `None` if this cluster is the primary. Waits while the roles change, so the caller needs a timeout.
    async fn primary(&self) -> Result<Option<&Source>, ApiError> {
        let standby = self.standby();
        let Some(source) = standby.source() else {
            return match standby.role() {
                role if role.is_ordinary() => Ok(None),
                role if role.is_standby() => Err(unmapped(NO_SOURCE)),
                _ => Err(ApiError::Corrupt),
            };
        };
        let role =
            standby.until(|role| role.is_ordinary() || !matches!(role.phase(), Phase::Primary | Phase::Fencing)).await;
        match role.phase() {
            Phase::Primary => Ok(None),
            Phase::Seeding => Err(ApiError::NoConnection),
            _ => Ok(Some(source)),
        }
    }

    /// Like `primary`, for a request that is forwarded. A member that has missed a promotion must not use the former source.
    async fn forwarding_target(&self, until: Instant) -> Result<Option<&Source>, ApiError> {
        if self.standby().is_ordinary() {
            return Ok(None);
        }
        self.linearizable().await?;
        // Nothing was sent yet, so the client may use another endpoint.
        match timeout_at(until, self.primary()).await.unwrap_or(Err(ApiError::NoConnection))? {
            Some(source) if source.settings().read_only => Err(unmapped(READ_ONLY)),
            Some(_) if self.standby().role().state.diverged => Err(unmapped(DIVERGED)),
            target => Ok(target),
        }
    }

    /// Executes a client's write on the primary, for a member that has a source.
    pub(super) async fn propose_or_forward(&self, caller: Caller, request: Request) -> Result<Response, ApiError> {
        let until = self.deadline();
        loop {
            let given_up = match self.forwarding_target(until).await? {
                None => {
                    self.refuse_over_quota(&request).await?;
                    match self.propose_unchecked(caller.clone(), request.clone()).await {
                        // The roles changed before the command was applied.
                        Err(error) if error == ApiError::Corrupt || error == standby::rejection() => {
                            if self.standby().is_ordinary() {
                                return Err(error);
                            }
                            error
                        }
                        result => return result,
                    }
                }
                Some(source) => {
                    // The source sees only the standby's own user. The permission to use a lease depends on its current keys.
                    if self.auth().is_enabled() && may_use_lease(&request) {
                        self.linearizable_keys().await?;
                    }
                    let permitted = apply::permit(&self.auth(), &self.served_view()?, &caller, &request);
                    permitted.map_err(|error| self.told(error))??;
                    let before = self.standby().role().revision;
                    match source.forward(&request).await {
                        // This write will never be replicated.
                        Ok((_, revision)) if (1..before).contains(&revision) => return Err(unmapped(DIVERGED)),
                        Ok((response, revision)) => {
                            let replicated = timeout_at(until, self.is_replicated(&request, &response, revision)).await;
                            return if replicated == Ok(true) { Ok(response) } else { Err(ApiError::Timeout) };
                        }
                        Err(SourceError::Api(ApiError::Corrupt)) => ApiError::Corrupt,
                        Err(error) => final_error(error).map_or(Ok(ApiError::NoConnection), Err)?,
                    }
                }
            };
            if Instant::now() + 2 * RETRY_INTERVAL >= until {
                return Err(given_up);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until this member has the effect of a forwarded write, which then survives the loss of the source. Even a serializable read
    /// finds it. Returns false if that is uncertain, so that the write must not be acknowledged.
    async fn is_replicated(&self, request: &Request, response: &Response, revision: i64) -> bool {
        self.standby().until(|role| role.revision >= revision || !role.is_standby()).await;
        if let Request::Compact(compaction) = request {
            // If this fails, the leader finds the compaction within a second.
            let _ = self.propose_step(0, Step::Compact(compaction.revision)).await;
        }
        let mut has_lease = true;
        if let Response::LeaseGrant(lease) = response {
            let granted = vec![SourceLease { id: lease.id, ttl: lease.ttl }];
            has_lease = self.propose_step(0, Step::Leases(SourceLeases { granted, revoked: Vec::new() })).await.is_ok();
        }
        let state = self.standby().role().state;
        match &state.promotion {
            Some(promotion) => !promotion.forced || (has_lease && revision <= promotion.revision),
            None => has_lease && !state.diverged,
        }
    }

    /// Makes a lease call on the source, and repeats it until it succeeds. Returns `None` if this cluster is the primary.
    ///
    /// # Errors
    /// A timeout, or the standby is read-only.
    pub(crate) async fn ask_source<'s, T, F: Future<Output = Result<T, SourceError>>>(
        &'s self,
        call: impl Fn(&'s Source) -> F,
    ) -> Result<Option<T>, ApiError> {
        let until = self.deadline();
        while let Some(source) = self.forwarding_target(until).await? {
            match timeout_at(until, call(source)).await.map_err(|_| ApiError::Timeout)? {
                Ok(answer) => return Ok(Some(answer)),
                Err(SourceError::Lost(_)) => {}
                Err(error) => final_error(error).map_or(Ok(()), Err)?,
            }
            timeout_at(until, sleep(RETRY_INTERVAL)).await.map_err(|_| ApiError::Timeout)?;
        }
        Ok(None)
    }
}
