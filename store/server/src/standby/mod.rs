//! Standby clusters (`docs/design/standby.md`), as a layer above the store: [`Primary`] serves their clients, and [`run`] does the
//! background work. The leader of a standby seeds it, follows the source, and performs promotions.
//! A fenced primary's leader makes it a standby of the cluster that has replaced it.

mod calls;
mod clients;
mod continuity;
mod copy;
mod error;
mod follow;
mod lag;
mod leader;
mod other_fences;
mod primary;
mod promotion;
mod requests;
mod seed;
mod snapshot;
mod source;
mod verify;

pub(crate) use primary::Primary;
pub use requests::{NotPromoted, promote, start_promotion, status};
pub use source::{Error as SourceError, Source};

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_api::admin::{Attempt, Demotion};
use quorate_core::feature;
use quorate_core::standby::promotion::{promote_when_requested, sweep_fences};
use quorate_core::standby::replication::{Replicator, replicate};
use quorate_core::standby::{self, Phase, StandbyStep, Step};

use crate::state::call::Call;
use crate::state::store::Store;
use crate::sys::rate_limit::RateLimit;
use error::Error;
use leader::Leader;
use quorate_core::command::Request;
use quorate_core::log::Term;

/// How often the source's revision and compaction are checked.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the source's leases and users are checked. etcd writes a log entry for each check of its users.
const COPY_INTERVAL: Duration = Duration::from_secs(3);
/// How often the TTLs of all leases are read, which takes one call for each.
const TTL_INTERVAL: Duration = Duration::from_mins(5);
/// Bounds of the exponential backoff while a cluster waits to become a standby. During a switchover its clients wait too.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Runs until the member stops. `downloads` is a directory for temporary files.
pub async fn run(primary: Primary, downloads: PathBuf) {
    let store = primary.store();
    let lead = async {
        match primary.source() {
            Some(source) => lead_each_term(store, source, &downloads).await,
            None => lead_without_source(store).await,
        }
    };
    tokio::select! {
        () = store.lessor().stopped() => {}
        () = lag::measure(store, primary.source()) => {}
        () = lead => {}
    }
}

/// Replicates a step of this standby. It takes effect only in `term`, or in any term if that is 0.
pub(crate) async fn propose_step(store: &Store, call: &Call, term: Term, step: Step) -> Result<(), quorate_api::Error> {
    store.writer(call).propose_own(Request::Standby(Box::new(StandbyStep { term, kind: Some(step) }))).await.map(drop)
}

/// While this member leads a standby, it aborts promotions and records a problem, so that a member with a source takes over.
async fn lead_without_source(store: &Store) {
    const PROBLEM: &str = "the standby's leader has no --standby-source; set the flag on every member";
    store.standby().until(|role| role.is_standby()).await;
    tracing::error!("this cluster is a standby, but this member has no --standby-source; set the flag on every member");
    loop {
        let (state, status) = (store.standby().until(|role| role.is_standby()).await.state, store.status());
        let step = match state.phase() {
            Phase::Checking | Phase::Fencing => {
                Some(Step::Abort(Attempt { number: state.attempt, failure: PROBLEM.to_owned(), ..Default::default() }))
            }
            _ => (state.problem != PROBLEM).then(|| Step::Problem(PROBLEM.to_owned())),
        };
        if let Some(step) = step.filter(|_| status.is_leader()) {
            // A failure is repeated.
            let _ = propose_step(store, Call::internal(), status.term, step).await;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn lead_each_term(store: &Store, source: &Source, downloads: &Path) {
    if store.standby().is_ordinary() {
        tracing::warn!(
            "this cluster has its own data and is a primary; --standby-source takes effect only after that cluster is promoted, when this one becomes its standby"
        );
    }
    loop {
        store.standby().until(|role| !role.is_ordinary()).await;
        store.wait_status(|status| status.is_leader() && status.feature_level >= feature::STANDBY).await;
        let Ok(term) = store.reader(Call::internal()).confirm_leadership().await else {
            tokio::time::sleep(BACKOFF_MIN).await;
            continue;
        };
        let leader = Leader {
            store,
            source,
            term,
            downloads,
            lease_copier: Default::default(),
            used_leases: Default::default(),
            copying_users: Default::default(),
        };
        tokio::select! {
            () = store.wait_status(|status| !status.is_leader() || status.term != term) => {}
            _ = store.standby().until(|role| role.is_ordinary()) => {}
            () = Box::pin(leader.lead()) => {}
        }
        if let Some(promotion) =
            store.standby().role().state.promotion.as_ref().filter(|_| store.standby().is_ordinary())
        {
            tracing::info!(revision = promotion.revision, forced = promotion.forced, "this cluster is the primary");
        }
    }
}

impl Leader<'_> {
    /// Never returns. The caller stops it when the term ends or the cluster is promoted.
    async fn lead(&self) {
        let (began, mut failures) = (Instant::now(), RateLimit::default());
        while !standby::is_standby(&self.role().state) {
            match self.become_standby().await {
                Err(error) if self.role().fence.is_none() => self.report(error.to_string()).await,
                Err(error) if failures.allows(&error.to_string(), Instant::now()) => {
                    tracing::warn!(%error, "cannot become a standby; retrying");
                }
                Ok(()) | Err(_) => {}
            }
            tokio::time::sleep((began.elapsed() / 20).clamp(BACKOFF_MIN, BACKOFF_MAX)).await;
        }
        let probe = || async {
            match self.check_source_is_ahead().await {
                Ok(_) => self.copy_compaction().await,
                // The source is fenced.
                Err(Error::Source(SourceError::Api(quorate_api::Error::Corrupt))) => Ok(()),
                Err(error) => Err(error),
            }
        };
        tokio::join!(
            replicate(self),
            self.repeat("check the source's revisions", PROBE_INTERVAL, probe),
            self.repeat("copy the source's leases", COPY_INTERVAL, || async {
                self.lease_copier.lock().await.copy_new(self).await
            }),
            async {
                // The first copy reads all of them.
                tokio::time::sleep(TTL_INTERVAL).await;
                let copy_all = || async { self.lease_copier.lock().await.copy_all(self).await };
                self.repeat("read the TTLs again", TTL_INTERVAL, copy_all).await
            },
            self.repeat("copy the source's users", COPY_INTERVAL, || self.copy_users(false)),
            self.repeat("compare HashKV with the source", COPY_INTERVAL, || self.verify_and_record()),
            promote_when_requested(self),
            sweep_fences(self),
        );
    }

    /// Starts seeding a new cluster, or demotes a fenced one once its source has been promoted.
    async fn become_standby(&self) -> Result<(), Error> {
        let (source_cluster_id, own_id) = (self.source.session().await?.cluster_id, self.store.identity().cluster_id);
        let other = self.source.standby_state().await?;
        let Some(fence) = self.role().fence else {
            return match other.source_cluster_id == own_id && standby::is_standby(&other) {
                true => Err(Error::Cycle),
                false => self.step(Step::Seed(source_cluster_id)).await,
            };
        };
        let is_successor =
            |attempt| other.source_cluster_id == own_id && standby::fence_id(other.fence_owner, attempt) == fence;
        if let Some(promotion) = other.promotion.as_ref().filter(|promotion| is_successor(promotion.attempt)) {
            self.step(Step::Demote(Demotion { source_cluster_id, fence, revision: promotion.revision })).await?;
            tracing::info!(
                revision = promotion.revision,
                "this cluster's standby was promoted, and this cluster is now its standby"
            );
        }
        Ok(())
    }
}
