//! Copies the source's compactions and users, which a watch does not report.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_api::admin::{ClusterInfo, DescribeRequest, SourceUsers};
use quorate_api::etcdserverpb as pb;
use quorate_core::auth::Auth;
use quorate_core::changes::users_hash;
use quorate_core::mvcc;
use quorate_core::standby::{self, Phase, Step};

use super::SourceError;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::session::Session;
use super::snapshot::Snapshot;

/// etcd reports a compaction to a watcher within 100 ms.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Revisions wait this long for a lagging member of the source, or for a copy of its users.
const USERS_TIMEOUT: Duration = Duration::from_secs(5);
const USERS_POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Leader<'_> {
    /// Compacts the history where the source has. HashKV depends on that.
    pub(super) async fn copy_compaction(&self) -> Result<(), Error> {
        let oldest = self.store.status().compact_revision.max(1);
        let session = self.verified_session().await?;
        match session.read_at(oldest).await {
            Err(SourceError::Api(ApiError::Compacted)) => {}
            // The source is fenced, or its member lags.
            Ok(()) | Err(SourceError::Api(ApiError::Corrupt | ApiError::FutureRev)) => return Ok(()),
            // The token may have expired. The caller tries again.
            Err(SourceError::Denied(_)) => {
                self.source.abandon(&session);
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        // Only a watch, or the expensive HashKV, reports the revision of the compaction.
        let create = pb::WatchCreateRequest { key: "\0".into(), start_revision: oldest, ..Default::default() };
        let mut responses = session.watch(create).await?;
        while let Ok(response) = tokio::time::timeout(WATCH_TIMEOUT, responses.message()).await {
            match response? {
                Some(response) if response.compact_revision > 0 => {
                    return self.compact(response.compact_revision).await;
                }
                Some(response) if response.created && !response.canceled => {}
                _ => break,
            }
        }
        Ok(())
    }

    /// Compacts at this revision of the source, unless it was not replicated yet.
    pub(super) async fn compact(&self, revision: i64) -> Result<(), Error> {
        let status = self.store.status();
        let local = mvcc::State { revision: status.revision, compact_revision: status.compact_revision };
        match standby::compaction_step(local, revision) {
            Some(step) => self.step(step).await,
            None => Ok(()),
        }
    }

    /// Whether the users and roles equal the source's; `None` if the source does not report their revision.
    pub(super) async fn has_current_users(&self) -> Result<Option<bool>, Error> {
        if let Some(is_current) = self.source.has_users_of(&self.store.auth()).await? {
            self.are_users_unverified.fetch_and(!is_current, Ordering::Relaxed);
            return Ok(Some(is_current));
        }
        let (source, auth) = (self.source.auth_status().await?, self.store.auth());
        Ok(source.map(|source| source == (auth.is_enabled(), auth.revision())))
    }

    /// Call it before revisions up to this one are applied, so that a user neither sees one that follows its revocation, nor outlasts it in
    /// a failover. etcd and earlier releases are not checked, because they return their users only in a snapshot.
    ///
    /// # Errors
    /// No member of the source that has this revision responds, or its users cannot be stored.
    pub(super) async fn await_users_at(&self, revision: i64) -> Result<(), Error> {
        if revision <= self.users_checked_at.load(Ordering::Relaxed) || self.store.auth().users().next().is_none() {
            return Ok(());
        }
        let (deadline, mut with_users) = (Instant::now() + USERS_TIMEOUT, false);
        loop {
            // Replication must not depend on the source's quorum, or a failover would lose more.
            let request = DescribeRequest { serializable: true, with_users, ..Default::default() };
            let describe = |session: Arc<Session>| async move { Ok((session.describe(request).await?, session)) };
            let (Some(info), session) = self.source.with_session(describe).await? else { return Ok(()) };
            let source_revision = info.revision;
            if source_revision >= revision {
                if self.catch_up_with_users(info, &session).await? {
                    self.users_checked_at.store(source_revision, Ordering::Relaxed);
                    return Ok(());
                }
                if !std::mem::replace(&mut with_users, true) {
                    continue;
                }
                // The auth revisions do not show whose users are newer, so only a linearizable copy can decide.
                self.users_changed.notify_one();
            }
            if Instant::now() >= deadline {
                return Err(SourceError::Lost("its member lags, or its users cannot be copied".to_owned()).into());
            }
            tokio::time::sleep(USERS_POLL_INTERVAL).await;
        }
    }

    /// Stores the users of a member of the source if they are newer. Returns whether the standby then has all changes that the member has.
    async fn catch_up_with_users(&self, info: ClusterInfo, session: &Arc<Session>) -> Result<bool, Error> {
        if info.users_hash == users_hash(&self.store.auth()) {
            return Ok(true);
        }
        let Some(users) = info.users else { return Ok(false) };
        // Only the caller could verify another session, so this must not wait.
        if !self.verified.borrow().as_ref().is_some_and(|verified| Arc::ptr_eq(&verified.session, session)) {
            return Err(Error::Unverified);
        }
        let _users = self.copying_users.lock().await;
        let auth = self.store.auth();
        if users.revision > auth.revision() {
            return self.store_users(users, true).await.map(|()| true);
        }
        let is_ahead = users.revision < auth.revision() && !self.are_users_unverified.load(Ordering::Relaxed);
        Ok(is_ahead || info.users_hash == users_hash(&auth))
    }

    /// Closes the standby to its clients while a change of the users cannot be copied, because it may have revoked access.
    pub(super) async fn copy_users_or_deny(&self) -> Result<(), Error> {
        let copied = self.copy_users(false).await;
        let was_denied = standby::group(&self.role().state).denied;
        let is_denied = match &copied {
            Ok(()) if !was_denied || self.store.auth().is_enabled() => false,
            // etcd 3.4 does not report changes, so `mirror_denials` may know better.
            Ok(()) => !matches!(self.has_current_users().await, Ok(Some(true))),
            Err(Error::Source(SourceError::Unreachable(_)) | Error::Unverified | Error::Diverged) => was_denied,
            Err(_) => {
                was_denied
                    || (matches!(self.has_current_users().await, Ok(Some(false)))
                        && matches!(self.source.auth_status().await, Ok(Some((true, _)))))
            }
        };
        if is_denied != was_denied {
            self.step(Step::Denied(is_denied)).await?;
        }
        copied
    }

    /// Copies the users and roles if they have changed. If the source does not report changes, they are copied only if `when_unknown` is
    /// set.
    pub(super) async fn copy_users(&self, when_unknown: bool) -> Result<(), Error> {
        let _users = self.copying_users.lock().await;
        let (is_current, auth) = (self.has_current_users().await?, self.store.auth());
        let is_needed = match is_current {
            _ if self.are_users_unverified.load(Ordering::Relaxed) && *auth != Auth::default() => true,
            Some(is_current) => !is_current,
            None if !auth.is_enabled() && self.source.requires_login().await? => true,
            None => when_unknown && (auth.users().next().is_some() || self.source.has_users().await?),
        };
        if !is_needed {
            return Ok(());
        }
        let session = self.verified_session().await?;
        // Either call is linearizable, so the users are not from a lagging member.
        let is_quorate = session.describe(DescribeRequest::default()).await?.is_some();
        if !is_quorate {
            session.revision().await?;
        }
        let info =
            session.describe(DescribeRequest { with_users: true, serializable: true, ..Default::default() }).await?;
        let users = match info.and_then(|info| info.users) {
            Some(users) => users,
            // etcd and earlier versions return password hashes only in a snapshot.
            None => {
                let snapshot = Snapshot::download(self, &session).await?;
                blocking(move || snapshot.users()).await?
            }
        };
        self.store_users(users, is_quorate).await?;
        self.are_users_unverified.fetch_and(!self.source.is_current(&session), Ordering::Relaxed);
        Ok(())
    }

    /// The caller must hold `copying_users`.
    async fn store_users(&self, users: SourceUsers, is_quorate: bool) -> Result<(), Error> {
        if self.are_users_unverified.load(Ordering::Relaxed) || users.revision <= self.store.auth().revision() {
            self.preserve_users(&users, is_quorate).await?;
        }
        tracing::info!(auth_revision = users.revision, enabled = users.enabled, "copying the source's users and roles");
        self.step(Step::Users(users)).await
    }

    /// Closes the standby to its clients while its source requires a login, and its own copy of the users does not. Never returns.
    pub(super) async fn mirror_denials(&self, interval: Duration) {
        loop {
            let was_denied = standby::group(&self.role().state).denied;
            let has_login =
                |session: Arc<Session>| async move { session.read_at(0).await.map(|()| session.token.is_some()) };
            let is_denied = if self.role().phase() == Phase::Seeding {
                false
            } else if self.store.auth().is_enabled() {
                // `copy_users_or_deny` decides.
                was_denied
            } else {
                match self.source.with_session(has_login).await {
                    Err(SourceError::Denied(_)) => true,
                    Ok(false) if was_denied => !matches!(self.has_current_users().await, Ok(Some(true) | None)),
                    Ok(_) | Err(_) => was_denied,
                }
            };
            if is_denied != was_denied {
                // A failure is repeated.
                let _ = self.step(Step::Denied(is_denied)).await;
            }
            tokio::time::sleep(interval).await;
        }
    }
}
