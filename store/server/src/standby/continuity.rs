//! The leader verifies each new connection to the source before it copies anything through it, and stops the standby if the source has
//! another history.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::admin::HashComparison;
use quorate_core::standby::continuity::{Continuity, Divergence, divergence};
use quorate_core::standby::{Phase, Step, group, peers};

use super::error::Error;
use super::history::{Comparison, Depth};
use super::leader::{Leader, Verified};
use super::own_info;
use super::session::{CALL_TIMEOUT, Session};

impl Leader<'_> {
    /// Records that the source is not followed any more, and returns the reason.
    pub(super) async fn diverge(&self, reason: Divergence) -> Error {
        tracing::error!(error = %reason, "{}", Error::Diverged);
        let users = matches!(reason, Divergence::OtherUsers(_));
        let comparison = HashComparison { revision: 0, mismatch: reason.to_string(), diverged: true, users };
        self.step(Step::Compared(comparison)).await.err().unwrap_or(reason.into())
    }

    /// Fails if the source is behind the standby. Returns the source's revision.
    pub(super) async fn check_source_is_ahead(&self) -> Result<i64, Error> {
        let role = self.role();
        if role.state.diverged {
            return Err(Error::Diverged);
        }
        let (revision, source_revision) = (role.revision, self.source.revision().await?);
        match source_revision >= revision {
            true => Ok(source_revision),
            false => Err(self.diverge(divergence(&role.state, revision, source_revision)).await),
        }
    }

    /// Stores the source's epoch, so that a promotion takes the next. Returns the session, with the source's timeline.
    pub(super) async fn adopt_epoch(&self) -> Result<Verified, Error> {
        let describe = |session: Arc<Session>| async move { Ok((session.cluster_info().await?, session)) };
        let (info, session) = self.source.with_session(describe).await?;
        let pending = || peers::follow(&own_info(self.store), &info);
        // Another member may propose the same step.
        if let Some(step) = pending()
            && let Err(error) = self.step(step).await
            && pending().is_some()
        {
            return Err(error);
        }
        Ok(Verified { session, timeline: info.timeline })
    }

    /// Whether the source has been running on one timeline since this leader last copied from it.
    pub(super) async fn is_trusted(&self, candidate: &Verified) -> bool {
        let earlier = self.verified.borrow().clone().filter(|earlier| earlier.timeline == candidate.timeline);
        let Some(earlier) = earlier else { return false };
        candidate.session.continues(&earlier.session).await
    }

    /// Compares the histories. Never returns `Refuted`.
    pub(super) async fn compare_histories(&self, candidate: &Verified) -> Result<(Continuity, Depth), Error> {
        if self.role().phase() == Phase::Seeding {
            return Ok((Continuity::Unknown, Depth::Full));
        }
        let depth = if self.is_trusted(candidate).await { Depth::Trusted } else { Depth::Full };
        match Comparison::new(self.store, &candidate.session, depth)?.run().await? {
            Continuity::Refuted(reason) => Err(self.diverge(reason).await),
            continuity => Ok((continuity, depth)),
        }
    }

    /// Resumes a stopped standby if its source returns with the standby's history, for example once its volume is mounted. Never returns.
    pub(super) async fn resume_when_proven(&self, interval: Duration) {
        let mut checked: Option<Arc<Session>> = None;
        loop {
            let state = self.store.standby().until(|role| role.state.diverged).await.state;
            let refuted = checked.clone();
            let resume = async {
                let session = self.source.session().await?;
                if let Some(earlier) = &refuted
                    && (Arc::ptr_eq(earlier, &session) || session.continues(earlier).await)
                {
                    return Ok(session);
                }
                if let Continuity::Proven(position) = Comparison::new(self.store, &session, Depth::Full)?.run().await? {
                    self.step(Step::Verified(position)).await?;
                    tracing::info!("the source has this standby's history again");
                }
                Ok::<_, Error>(session)
            };
            let may_resume =
                state.phase() != Phase::Seeding && state.source_cluster_id != 0 && !group(&state).rejoining;
            if may_resume && !group(&state).users_diverged && own_info(self.store).has_epochs {
                checked = Box::pin(resume).await.ok().or(checked);
            }
            tokio::time::sleep(interval).await;
        }
    }

    /// Waits until the task that follows the source has verified the current session.
    pub(super) async fn verified_session(&self) -> Result<Arc<Session>, Error> {
        let mut changes = self.verified.subscribe();
        let is_current = |verified: &Option<Verified>| {
            verified.as_ref().is_some_and(|verified| self.source.is_current(&verified.session))
        };
        match tokio::time::timeout(CALL_TIMEOUT, changes.wait_for(is_current)).await {
            _ if self.role().state.diverged => Err(Error::Diverged),
            Ok(Ok(verified)) => verified.clone().map(|verified| verified.session).ok_or(Error::Unverified),
            _ => Err(Error::Unverified),
        }
    }
}
