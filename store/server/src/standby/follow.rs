//! Follows the source with a watch of all keys, and replicates its events as the standby's own revisions.

use std::time::Duration;

use futures::FutureExt;
use quorate_api::etcdserverpb as pb;
use quorate_core::standby::{Batcher, Phase, Step};

use super::SourceError;
use super::error::Error;
use super::leader::Leader;
use crate::state::call::Call;

/// Bounds of the exponential backoff after a failure.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The upper bound after a failed seeding, because every try downloads a snapshot.
const SEED_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How often an idle watch checks whether other calls have found its member unresponsive.
const IDLE_CHECK: Duration = Duration::from_millis(500);

impl Leader<'_> {
    /// Seeds and follows. Never returns.
    pub(super) async fn replicate(&self) {
        let mut backoff = BACKOFF_MIN;
        loop {
            let before = self.store.standby().until(|role| !role.state.diverged).await;
            let mut is_seeding = before.phase() == Phase::Seeding;
            let mut result = if is_seeding { self.seed().await } else { self.follow().await };
            if matches!(result, Err(Error::Compacted)) {
                tracing::warn!(revision = self.role().revision, "{}; seeding again", Error::Compacted);
                (is_seeding, result) = (true, self.seed().await);
            }
            let Err(error) = result else { continue };
            // A single failure after progress is normal when a member of the source restarts.
            if self.role().revision > before.revision && !is_seeding {
                backoff = BACKOFF_MIN;
            } else {
                let is_cheap = !is_seeding || matches!(error, Error::Source(SourceError::Unreachable(_)));
                backoff = (backoff * 2).min(if is_cheap { BACKOFF_MAX } else { SEED_BACKOFF_MAX });
                if !self.role().state.diverged {
                    self.report(error.to_string()).await;
                }
            }
            tokio::time::sleep(backoff).await;
        }
    }

    /// Records why the source is not followed, so that every member can report it. An empty text clears the problem.
    pub(super) async fn report(&self, problem: String) {
        if problem == self.role().state.problem {
            return;
        }
        match problem.as_str() {
            "" => tracing::info!("following the source again"),
            error => tracing::warn!(error, "cannot follow the source; retrying"),
        }
        // The next failure or success repeats this.
        let _ = self.step(Step::Problem(problem)).await;
    }

    /// Runs one watch until it fails. Returns `Ok` if it should move to another member.
    async fn follow(&self) -> Result<(), Error> {
        // A step whose outcome was unknown may have been committed since.
        self.store.reader(Call::internal()).linearizable().await?;
        match async {
            self.check_source_is_ahead().await?;
            self.check_last_keys().await
        }
        .await
        {
            // Up to etcd 3.5, a fenced source rejects reads but still serves watches.
            Ok(()) | Err(Error::Source(SourceError::Api(quorate_api::Error::Corrupt))) => {}
            Err(error) => return Err(error),
        }
        let mut batcher = Batcher::new(self.role().revision, rand::random());
        let (key, start_revision) = (bytes::Bytes::from_static(b"\0"), batcher.revision() + 1);
        let all = pb::WatchCreateRequest {
            key: key.clone(),
            range_end: key,
            start_revision,
            fragment: true,
            ..Default::default()
        };
        let (mut responses, session) = self.source.watch(&all).await?;
        let mut is_whole = true;
        loop {
            // Responses that have already arrived share one step.
            let next = match responses.message().now_or_never() {
                Some(next) => next,
                None => {
                    if is_whole && let Some(chunk) = batcher.finish() {
                        self.step(Step::Replay(chunk)).await?;
                    }
                    match tokio::time::timeout(IDLE_CHECK, responses.message()).await {
                        Ok(next) => next,
                        Err(_) if self.source.is_current(&session) => continue,
                        Err(_) => return Ok(()),
                    }
                }
            };
            let response = match next {
                Ok(Some(response)) if response.compact_revision > 0 => return Err(Error::Compacted),
                Ok(Some(response)) if !response.canceled => response,
                ended => {
                    self.source.abandon(&session);
                    let reason = ended?.map_or_else(String::new, |response| response.cancel_reason);
                    return Err(SourceError::Lost(format!("its watch ended {reason}").trim_end().to_owned()).into());
                }
            };
            if response.created {
                self.report(String::new()).await;
            }
            is_whole = !response.fragment;
            for event in response.events {
                if let Some(chunk) = batcher.push_event(event).map_err(|_| Error::Compacted)? {
                    self.step(Step::Replay(chunk)).await?;
                }
            }
        }
    }
}
