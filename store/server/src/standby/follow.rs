//! The I/O that replication (`quorate_core::standby::replication`) needs from a standby's leader.

use std::collections::BTreeSet;
use std::ops::DerefMut;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use futures::FutureExt;
use futures::future::try_join_all;
use quorate_api::Error as ApiError;
use quorate_api::admin::SourceLease;
use quorate_api::etcdserverpb as pb;
use quorate_core::feature;
use quorate_core::standby::continuity::Continuity;
use quorate_core::standby::replication::Replicator;
use quorate_core::standby::{Batcher, Phase, Step};
use tonic::{Status, Streaming};

use super::SourceError;
use super::error::Error;
use super::history::Depth;
use super::leader::Leader;
use super::session::Session;
use crate::state::call::Call;

impl Replicator for Leader<'_> {
    type Watch = (Streaming<pb::WatchResponse>, Arc<Session>);

    fn revision(&self) -> i64 {
        self.role().revision
    }

    fn leases(&self) -> Vec<i64> {
        self.store.lessor().list()
    }

    fn used_leases(&self) -> impl DerefMut<Target = BTreeSet<i64>> {
        self.used_leases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn linearizable(&self) -> Result<(), Error> {
        Ok(self.store.reader(Call::internal()).linearizable().await?)
    }

    async fn report(&self, problem: String) {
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

    fn batcher(&self, after: i64) -> Batcher {
        Batcher::new(after, rand::random())
    }

    async fn seed(&self) -> Result<(), Error> {
        if self.role().phase() != Phase::Seeding {
            tracing::warn!(revision = self.role().revision, "{}; seeding again", Error::Compacted);
        }
        Box::pin(self.seed_from_snapshot()).await
    }

    async fn watch(&self, start_revision: i64) -> Result<Self::Watch, Error> {
        let candidate = self.adopt_epoch().await?;
        let session = candidate.session.clone();
        match session.read_at(start_revision - 1).await {
            // Older versions of etcd omit the deletes of the revision at which they have compacted from a watch.
            Err(SourceError::Api(ApiError::Compacted)) => return Err(Error::Compacted),
            // Up to etcd 3.5, a fenced source rejects reads but still serves watches.
            Err(SourceError::Api(ApiError::Corrupt | ApiError::FutureRev)) => {}
            result => result?,
        }
        let (Continuity::Proven(position), depth) = self.compare_histories(&candidate).await? else {
            return Err(Error::Compacted);
        };
        if self.store.status().feature_level >= feature::EPOCHS {
            self.step(Step::Verified(position)).await?;
        }
        self.are_users_unverified.fetch_or(depth == Depth::Full, Ordering::Relaxed);
        self.users_checked_at.store(0, Ordering::Relaxed);
        self.verified.send_replace(Some(candidate));
        let (key, range_end) = ("\0".into(), "\0".into());
        let all = pb::WatchCreateRequest { key, range_end, start_revision, fragment: true, ..Default::default() };
        Ok((session.watch(all).await?, session))
    }

    fn try_receive(&self, (responses, session): &mut Self::Watch) -> Result<Option<pb::WatchResponse>, Error> {
        responses.message().now_or_never().map(|next| self.ensure_open(session, next)).transpose()
    }

    async fn receive(&self, (responses, session): &mut Self::Watch) -> Result<Option<pb::WatchResponse>, Error> {
        if !self.source.is_current(session) {
            return Ok(None);
        }
        let next = self.source.while_current(session, responses.message()).await;
        next.map(|next| self.ensure_open(session, next)).transpose()
    }

    async fn source_leases(&self) -> Result<Vec<i64>, Error> {
        Ok(self.source.leases().await?)
    }

    async fn source_ttls(&self, ids: &[i64]) -> Result<Vec<SourceLease>, Error> {
        let found = try_join_all(ids.iter().map(|id| self.source.time_to_live(*id))).await?;
        Ok(found.iter().map(|lease| SourceLease { id: lease.id, ttl: lease.granted_ttl }).collect())
    }
}

impl Leader<'_> {
    /// Abandons the session if its watch has ended for another reason than a compaction.
    fn ensure_open(
        &self,
        session: &Arc<Session>,
        next: Result<Option<pb::WatchResponse>, Status>,
    ) -> Result<pb::WatchResponse, Error> {
        match next {
            Ok(Some(response)) if response.compact_revision > 0 || !response.canceled => Ok(response),
            ended => {
                self.source.abandon(session);
                let reason = ended?.map_or_else(String::new, |response| response.cancel_reason);
                Err(SourceError::Lost(format!("its watch ended {reason}").trim_end().to_owned()).into())
            }
        }
    }
}
