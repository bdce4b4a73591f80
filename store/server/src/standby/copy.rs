//! Copies the source's compactions and users, which a watch does not report.

use std::time::Duration;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::mvcc;
use quorate_core::standby::{self, SeedError, Step};

use super::SourceError;
use super::error::Error;
use super::leader::{Leader, blocking};
use super::snapshot::Snapshot;

/// etcd reports a compaction to a watcher within 100 ms.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);

impl Leader<'_> {
    /// Compacts the history where the source has. HashKV depends on that.
    pub(super) async fn copy_compaction(&self) -> Result<(), Error> {
        let oldest = self.store.status().compact_revision.max(1);
        match self.source.read_at(oldest).await {
            Err(SourceError::Api(ApiError::Compacted)) => {}
            // The source is fenced, or its member lags.
            Ok(()) | Err(SourceError::Api(ApiError::Corrupt | ApiError::FutureRev)) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        // Only a watch, or the expensive HashKV, reports the revision of the compaction.
        let create = pb::WatchCreateRequest { key: "\0".into(), start_revision: oldest, ..Default::default() };
        let (mut responses, _) = self.source.watch(&create).await?;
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
        let (source, auth) = (self.source.auth_status().await?, self.store.auth());
        Ok(source.map(|source| source == (auth.is_enabled(), auth.revision())))
    }

    /// Copies the users and roles if they have changed. Only a snapshot contains password hashes. If the source does not report changes,
    /// they are copied only if `when_unknown` is set.
    pub(super) async fn copy_users(&self, when_unknown: bool) -> Result<(), Error> {
        let _users = self.copying_users.lock().await;
        let is_needed = match self.has_current_users().await? {
            Some(is_current) => !is_current,
            None if !self.store.auth().is_enabled() && self.source.requires_login().await? => true,
            None => when_unknown && (self.store.auth().users().next().is_some() || self.source.has_users().await?),
        };
        if !is_needed {
            return Ok(());
        }
        let snapshot = Snapshot::download(self).await?;
        let users = blocking(move || snapshot.users()).await?;
        if users.revision < self.store.auth().revision() {
            return Err(SeedError::OldSnapshot.into());
        }
        tracing::info!(auth_revision = users.revision, enabled = users.enabled, "copying the source's users and roles");
        self.step(Step::Users(users)).await
    }
}
