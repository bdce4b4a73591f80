//! Routes a client's request to the primary. On a standby, writes and lease calls go to the source, and a linearizable read first waits
//! for the source's revision. On any other cluster this is a thin layer over the store.
//!
//! While the source is being fenced, these requests wait, and then continue on whichever cluster is the primary. A fenced primary that
//! has a source does the same until it has become a standby.

use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use quorate_api::Error as ApiError;
use quorate_api::admin::{ClusterInfo, DescribeRequest};
use quorate_core::apply::{self, Response};
use quorate_core::auth::Caller;
use quorate_core::command::Request;
use quorate_core::feature;
use quorate_core::standby::{self, Phase, Step, forwarded};
use tokio::time::{Instant, sleep, timeout_at};

use super::roles;
use super::{Source, SourceError, propose_step};
use crate::methods::OnStandby;
use crate::state::call::Call;
use crate::state::lease::TimeToLive;
use crate::state::serving::{Operation, Rejection, ServingState};
use crate::state::standby::{FOREIGN_FENCE_TIMEOUT, Role};
use crate::state::store::{ReadView, Store};

/// Delay before a request is sent to the source again.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// A standby would forward an undo without its id, so that it could not be found or undone.
const UNDO_ON_STANDBY: &str = "etcdserver: this cluster is a standby: run the command against its source";

/// The cluster that accepts writes: this member's own, or its source. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Primary {
    store: Store,
    source: Option<Arc<Source>>,
}

impl Primary {
    pub fn new(store: Store) -> Primary {
        let source = store.standby().settings().map(|settings| Arc::new(Source::new(settings, store.clone())));
        Primary { store, source }
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The source that this member's flags name. The cluster need not be a standby.
    pub(super) fn source(&self) -> Option<&Source> {
        self.source.as_deref()
    }

    /// Authorizes and executes a client's write. Not an `async fn`, whose future would hold another copy of the request.
    pub fn propose<'a>(&'a self, call: &'a Call, request: Request) -> impl Future<Output = Result<Response, ApiError>> {
        let writer = self.store.writer(call);
        // Without a source, the state machine rejects what a standby must not write.
        if self.source.is_none() || call.on_standby == OnStandby::Local {
            return Either::Left(writer.propose(request));
        }
        Either::Right(Box::pin(async move {
            let caller = writer.admit(&request).await?;
            match (call.on_standby, self.store.standby().is_standby()) {
                // A new standby's state machine would accept this until the source is reached, and could then never be seeded.
                (OnStandby::Reject, true) => Err(standby::rejection()),
                (_, true) if call.undo_id.is_some() => Err(ApiError::Unmapped(UNDO_ON_STANDBY.to_owned())),
                _ => self.propose_for(call, caller, request).await,
            }
        }))
    }

    /// Like `propose`, for a caller that is already identified.
    pub async fn propose_for(&self, call: &Call, mut caller: Caller, request: Request) -> Result<Response, ApiError> {
        if self.source.is_none() || call.on_standby != OnStandby::Forward {
            return self.store.writer(call).propose_for(caller, request).await;
        }
        let until = call.deadline_within(self.store.request_timeout());
        loop {
            let attempt = match self.forwarding_target(call, until).await? {
                None => self.write_here(call, &caller, &request).await?,
                Some(source) => self.write_to_source(call, source, &caller, &request, until).await?,
            };
            match attempt {
                Attempt::Done(response) => return Ok(response),
                Attempt::NoEffect(error) if Instant::now() + 2 * RETRY_INTERVAL >= until => return Err(error),
                Attempt::NoEffect(_) => sleep(RETRY_INTERVAL).await,
                Attempt::OutdatedUser => {
                    self.await_user_until(&caller.user, until).await?;
                    caller = self.store.permissions(call).caller().await?;
                }
            }
        }
    }

    /// After it returns, this member has every write that the primary acknowledged before the call, and every change of the caller's user.
    ///
    /// # Errors
    /// A timeout without a quorum here or in the source, or this cluster's data is not current.
    pub async fn linearizable(&self, call: &Call) -> Result<(), ApiError> {
        self.store.reader(call).linearizable().await?;
        if self.store.standby().is_ordinary() {
            return Ok(());
        }
        let until = call.deadline_within(self.store.request_timeout());
        Box::pin(timeout_at(until, self.catch_up_with_source(call, until))).await.unwrap_or(Err(ApiError::Timeout))
    }

    /// Waits until a standby has copied all revocations of this user. For callers that check permissions themselves.
    ///
    /// # Errors
    /// A timeout, or the source rejects the standby.
    pub async fn await_user(&self, call: &Call, name: &str) -> Result<(), ApiError> {
        self.await_user_until(name, call.deadline_within(self.store.request_timeout())).await
    }

    async fn await_user_until(&self, name: &str, until: Instant) -> Result<(), ApiError> {
        let wait = async {
            while let Some(source) = self.source().filter(|_| self.store.standby().is_standby()) {
                match source.is_outdated_user(name).await {
                    Ok(false) => break,
                    Ok(true) | Err(SourceError::Lost(_)) => {}
                    Err(error) => final_error(error).map_or(Ok(()), Err)?,
                }
                sleep(RETRY_INTERVAL).await;
            }
            Ok(())
        };
        Box::pin(timeout_at(until, wait)).await.unwrap_or(Err(ApiError::Timeout))
    }

    /// Describes this cluster. A linearizable request for the users returns those of the primary, which a standby may not have copied yet.
    pub async fn describe(&self, call: &Call, request: DescribeRequest) -> Result<ClusterInfo, roles::Error> {
        let mut info = roles::describe(&self.store, call, request).await?;
        if let Some(source) = self.source().filter(|_| self.store.standby().is_standby())
            && request.with_users
            && !request.serializable
        {
            let failed = |error: SourceError| final_error(error).unwrap_or(ApiError::NoConnection);
            info.users = source.primary_users().await.map_err(failed)?.or(info.users);
        }
        Ok(info)
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist.
    pub async fn keep_alive(&self, call: &Call, id: i64) -> Result<i64, ApiError> {
        let store = &self.store;
        if store.standby().is_ordinary() {
            match store.lessor().keep_alive_at_leader(store, id).await {
                // The leader knows of a fence that this member has not applied yet.
                Err(error) if error == Rejection::NotPrimary.into() => store.reader(call).linearizable().await?,
                renewed => return renewed,
            }
        }
        match Box::pin(self.call_source(call, |source| source.keep_alive(id))).await? {
            Some(ttl_seconds) => Ok(ttl_seconds),
            None => store.lessor().keep_alive_at_leader(store, id).await,
        }
    }

    /// The remaining time of a lease, without its keys.
    pub async fn time_to_live(&self, call: &Call, id: i64) -> Result<TimeToLive, ApiError> {
        self.store.serving_state().check(Operation::ServeLive)?;
        // During a provisional fence the primary responds itself, because its standby asks for the leases before it is promoted.
        if self.store.standby().is_standby()
            && let Some(found) = Box::pin(self.call_source(call, |source| source.time_to_live(id))).await?
        {
            return Ok(TimeToLive { ttl_seconds: found.ttl, granted_seconds: found.granted_ttl, keys: Vec::new() });
        }
        self.store.lessor().time_to_live_at_leader(&self.store, id).await
    }

    /// The IDs of all leases. A standby that cannot forward the call returns its own list, which lags by a few seconds.
    pub async fn leases(&self, call: &Call) -> Result<Vec<i64>, ApiError> {
        if self.store.standby().is_standby()
            && self.source().is_some_and(|source| !source.settings().read_only)
            && let Some(leases) = self.call_source(call, |source| source.leases()).await?
        {
            return Ok(leases);
        }
        self.store.serving_state().check(Operation::ListLeases)?;
        Ok(self.store.lessor().list())
    }

    /// The source, or `None` if this cluster is the primary.
    fn target(&self, state: &ServingState, operation: Operation) -> Result<Option<&Source>, ApiError> {
        match state.check(operation) {
            Ok(()) => Ok(self.source().filter(|_| state.is_standby())),
            // Nothing was sent yet, so the client may use another endpoint.
            Err(Rejection::Seeding) => Err(ApiError::NoConnection),
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// The target of a write or lease call.
    async fn forwarding_target(&self, call: &Call, until: Instant) -> Result<Option<&Source>, ApiError> {
        if self.store.standby().is_ordinary() {
            return Ok(None);
        }
        // A member that has missed a promotion must not use the former source.
        self.store.reader(call).linearizable().await?;
        self.target(&self.settled_state(Operation::Forward, until).await, Operation::Forward)
    }

    /// Waits while a promotion that prevents the operation may still be in progress.
    async fn settled_state(&self, operation: Operation, until: Instant) -> ServingState {
        let wait_while = |rejection: Rejection, until: Instant| async move {
            let changed = self.store.health().until(move |state| state.check(operation) != Err(rejection));
            // The wait ends early enough for the client to receive the reason.
            timeout_at(until - RETRY_INTERVAL, changed).await.unwrap_or_else(|_| self.store.serving_state())
        };
        let state = wait_while(Rejection::Switching, until).await;
        if !state.is_superseded() || state.check(Operation::ServeLive).is_err() {
            return state;
        }
        let since = self.store.standby().role().superseded_since;
        wait_while(Rejection::Superseded, since.map_or(until, |since| until.min(since + FOREIGN_FENCE_TIMEOUT))).await
    }

    async fn catch_up_with_source(&self, call: &Call, until: Instant) -> Result<(), ApiError> {
        let (standby, health) = (self.store.standby(), self.store.health());
        loop {
            let state = self.settled_state(Operation::ReadPrimary, until).await;
            let Some(source) = self.target(&state, Operation::ReadPrimary)? else { return Ok(()) };
            let replicated = standby.role().revision;
            let caught_up = async {
                // The caller of this function authorizes the read, and reports invalid credentials.
                let user = self.store.permissions(call).caller().await.unwrap_or_default().user;
                let (revision, is_outdated) = tokio::join!(source.unfenced_revision(), source.is_outdated_user(&user));
                match revision {
                    Ok(_) if is_outdated != Ok(false) => None,
                    Ok(revision) if revision < replicated => Some(Err(Rejection::Diverged.into())),
                    Ok(revision) => Some(Ok(standby.until(|role| role.revision >= revision).await)),
                    Err(SourceError::Lost(_)) => None,
                    Err(error) => final_error(error).map(Err),
                }
            };
            tokio::select! {
                biased;
                _ = health.until(|now| now.standby != state.standby) => {}
                caught_up = caught_up => match caught_up.transpose()? {
                    Some(role) if role.phase() != Phase::Seeding => return Ok(()),
                    _ => sleep(RETRY_INTERVAL).await,
                },
            }
        }
    }

    async fn write_here(&self, call: &Call, caller: &Caller, request: &Request) -> Result<Attempt, ApiError> {
        let writer = self.store.writer(call);
        writer.ensure_quota(request).await?;
        let is_role_error = |error: &ApiError| *error == ApiError::Corrupt || *error == standby::rejection();
        match writer.propose_for(caller.clone(), request.clone()).await {
            // The roles changed before the command was applied.
            Err(error) if is_role_error(&error) && !self.store.standby().is_ordinary() => Ok(Attempt::NoEffect(error)),
            result => result.map(Attempt::Done),
        }
    }

    async fn write_to_source(
        &self,
        call: &Call,
        source: &Source,
        caller: &Caller,
        request: &Request,
        until: Instant,
    ) -> Result<Attempt, ApiError> {
        let store = &self.store;
        // The source sees only the standby's own user. The permission to use a lease depends on its current keys.
        if store.auth().is_enabled() && may_use_lease(request) {
            self.linearizable(call).await?;
        }
        match Box::pin(source.is_outdated_user(&caller.user)).await {
            Ok(false) => {}
            Ok(true) => return Ok(Attempt::OutdatedUser),
            Err(SourceError::Lost(_)) => return Ok(Attempt::NoEffect(ApiError::NoConnection)),
            Err(error) => return failed_attempt(error),
        }
        let permitted = apply::permit(&store.auth(), &store.reader(call).served_view()?, caller, request);
        match permitted.map_err(|error| store.health().client_error(error))? {
            // The users were copied during the checks above. Only a JWT keeps its auth revision.
            Err(ApiError::AuthOldRevision) if store.permissions(call).caller().await? != *caller => {
                return Ok(Attempt::OutdatedUser);
            }
            permitted => permitted?,
        }
        let Role { revision: before, state, .. } = store.standby().role();
        let seen = (store.status_ref().feature_level >= feature::EPOCHS).then(|| standby::group(&state).lease_changes);
        match source.forward(request).await {
            // This write will never be replicated.
            Ok((_, revision)) if (1..before).contains(&revision) => Err(Rejection::Diverged.into()),
            Ok((response, revision)) => {
                let replicated = timeout_at(until, self.is_replicated(call, request, &response, revision, seen)).await;
                if replicated == Ok(true) { Ok(Attempt::Done(response)) } else { Err(ApiError::Timeout) }
            }
            Err(error) => failed_attempt(error),
        }
    }

    /// Waits until this member has the effect of a forwarded write, which then survives the loss of the source. Even a serializable read
    /// finds it. Returns false if that is uncertain, so that the write must not be acknowledged.
    async fn is_replicated(
        &self,
        call: &Call,
        request: &Request,
        response: &Response,
        revision: i64,
        seen: Option<u64>,
    ) -> bool {
        let store = &self.store;
        let has_arrived = |role: &Role| role.revision >= revision && role.phase() != Phase::Seeding;
        let role = store.standby().until(|role| has_arrived(role) || role.state.diverged || !role.is_standby()).await;
        let has_effects = |view: ReadView| forwarded::has_effects(&*view, request, response, revision).unwrap_or(false);
        if role.state.diverged || !store.reader(call).served_view().is_ok_and(has_effects) {
            return false;
        }
        if let Request::Compact(compaction) = request {
            // If this fails, the leader finds the compaction within a second.
            let _ = propose_step(store, call, 0, Step::Compact(compaction.revision)).await;
        }
        let has_lease = match forwarded::lease_step(request, response, seen) {
            Some(step) => propose_step(store, call, 0, step).await.is_ok(),
            None => true,
        };
        let state = store.standby().role().state;
        match &state.promotion {
            Some(promotion) => !promotion.forced || (has_lease && revision <= promotion.revision),
            None => has_lease && !state.diverged && standby::is_standby(&state),
        }
    }

    /// Makes a lease call on the source, and repeats it until it succeeds or times out. Returns `None` if this cluster is the primary.
    ///
    /// A fenced etcd still renews leases. So a response counts only if the source has no other standby's fence afterwards: any promotion
    /// is then later than the renewal, and restarts the lease with its full TTL.
    async fn call_source<'s, T, F: Future<Output = Result<T, SourceError>>>(
        &'s self,
        call: &Call,
        send: impl Fn(&'s Source) -> F,
    ) -> Result<Option<T>, ApiError> {
        let until = call.deadline_within(self.store.request_timeout());
        while let Some(source) = self.forwarding_target(call, until).await? {
            let sent = send(source);
            let confirmed = async {
                let response = sent.await?;
                source.unfenced_revision().await.map(|_| response)
            };
            match timeout_at(until, confirmed).await.map_err(|_| ApiError::Timeout)? {
                Ok(response) => return Ok(Some(response)),
                Err(SourceError::Lost(_)) => {}
                Err(error) => final_error(error).map_or(Ok(()), Err)?,
            }
            timeout_at(until, sleep(RETRY_INTERVAL)).await.map_err(|_| ApiError::Timeout)?;
        }
        Ok(None)
    }
}

/// The outcome of sending a write to one of the two clusters.
enum Attempt {
    Done(Response),
    /// The write may be repeated. The client gets this error if no time is left.
    NoEffect(ApiError),
    /// Nothing was sent, because the users have changed. The caller must be identified again.
    OutdatedUser,
}

fn may_use_lease(request: &Request) -> bool {
    matches!(request, Request::LeaseRevoke { .. } | Request::Txn(_))
        || matches!(request, Request::Put(put) if put.lease != 0)
}

fn failed_attempt(error: SourceError) -> Result<Attempt, ApiError> {
    match error {
        SourceError::Api(ApiError::Corrupt) => Ok(Attempt::NoEffect(ApiError::Corrupt)),
        error => final_error(error).map_or(Ok(Attempt::NoEffect(ApiError::NoConnection)), Err),
    }
}

/// The error for the client, or `None` if the request had no effect and may succeed if it is repeated.
fn final_error(error: SourceError) -> Option<ApiError> {
    match error {
        // A fence may just have been raised, or is about to be disarmed.
        SourceError::Unreachable(_) | SourceError::Superseded | SourceError::Api(ApiError::Corrupt) => None,
        // The source's users have changed since the standby logged in.
        SourceError::Denied(ApiError::AuthOldRevision) => None,
        SourceError::Api(error) => Some(error),
        SourceError::Lost(_) => Some(ApiError::TimeoutDueToConnectionLost),
        // The client's own credentials are valid, so it must not get the source's error.
        SourceError::Denied(_) | SourceError::Unimplemented => Some(ApiError::Unmapped(format!("etcdserver: {error}"))),
    }
}
