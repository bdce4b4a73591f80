//! Standby clusters (`docs/design/standby.md`), as a layer above the store: [`Primary`] serves their clients, and [`run`] does the
//! background work. The leader of a standby seeds it, follows the source, and performs promotions.
//! Every member exchanges epochs with the other clusters (`meetings`), which fences a replaced primary or makes it a standby.

mod calls;
mod clients;
mod continuity;
mod copy;
mod error;
mod exports;
mod follow;
mod history;
mod lag;
mod leader;
pub(crate) mod managed;
mod meetings;
mod member_tasks;
mod other_fences;
mod peer;
mod primary;
mod promotion;
mod requests;
mod revocation;
pub(crate) mod roles;
mod seed;
mod session;
mod snapshot;
mod source;
mod verify;

pub(crate) use primary::Primary;
pub use requests::{NotPromoted, promote, start_promotion, status};
pub use session::Error as SourceError;
pub use source::Source;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_api::admin::{Attempt, ClusterInfo};
use quorate_core::feature;
use quorate_core::standby::peers::NoSource;
use quorate_core::standby::promotion::{promote_when_requested, sweep_fences};
use quorate_core::standby::replication::{Replicator, replicate};
use quorate_core::standby::{self, Phase, StandbyStep, Step};

use crate::state::call::Call;
use crate::state::standby::Role;
use crate::state::store::Store;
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
/// Bounds of the exponential backoff while a cluster waits to become a standby.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How long a starting primary waits for other clusters, which may be down.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the member stops. `downloads` is a directory for temporary files.
pub async fn run(primary: Primary, downloads: PathBuf) {
    let store = primary.store();
    if let Err(error) = store.exports().list().await {
        tracing::warn!(%error, "cannot list the exports");
    }
    let lead = async {
        match primary.source() {
            Some(source) => {
                tokio::join!(lead_each_term(store, source, &downloads), source.keep_meeting(), source.start_seeding()).0
            }
            None => lead_without_source(store).await,
        }
    };
    tokio::select! {
        () = store.lessor().stopped() => {}
        () = lag::measure(store, primary.source()) => {}
        () = member_tasks::serve(store) => {}
        () = exports::copy_missing(store) => {}
        () = lead => {}
    }
}

/// Call it before a member serves clients, so that a primary that was replaced while it was down acknowledges no write.
pub(crate) async fn look_for_successor(primary: &Primary) {
    if let Some(source) = primary.source().filter(|_| primary.store().standby().is_ordinary()) {
        let _ = tokio::time::timeout(STARTUP_TIMEOUT, source.look_for_successor()).await;
    }
}

/// This cluster, as far as this member has applied it.
fn own_info(store: &Store) -> ClusterInfo {
    let (role, status) = (store.standby().role(), store.status());
    ClusterInfo {
        cluster_id: store.identity().cluster_id,
        state: Some(standby::StandbyState { phase: role.phase().into(), ..(*role.state).clone() }),
        revision: if role.is_ordinary() { status.revision } else { role.revision },
        fences: role.fences,
        has_epochs: status.feature_level >= feature::EPOCHS,
        ..Default::default()
    }
}

/// Replicates a step of this standby. It takes effect only in `term`, or in any term if that is 0.
pub(crate) async fn propose_step(store: &Store, call: &Call, term: Term, step: Step) -> Result<(), quorate_api::Error> {
    // A converted cluster replicates its users before it has a feature level.
    if standby::feature_level(&step) > store.status_ref().feature_level && !matches!(step, Step::Users(_)) {
        return Err(quorate_api::Error::NotCapable);
    }
    store.writer(call).propose_own(Request::Standby(Box::new(StandbyStep { term, kind: Some(step) }))).await.map(drop)
}

/// While this member leads a standby, it aborts promotions and records a problem, so that a member with a source takes over.
async fn lead_without_source(store: &Store) {
    const PROBLEM: &str = "the standby's leader has no --standby-source; set the flag on every member";
    store.standby().until(|role| role.is_standby()).await;
    // A starting member may replay entries from before a promotion.
    store.reader(Call::internal()).until_current().await;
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
            "this cluster has its own data and is a primary; it follows a cluster in --standby-source only after that one is promoted in its place"
        );
    }
    loop {
        store.standby().until(|role| role.is_standby() && !role.is_restored).await;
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
            verified: Default::default(),
            are_users_unverified: Default::default(),
            lease_copier: Default::default(),
            used_leases: Default::default(),
            copying_users: Default::default(),
            users_changed: Default::default(),
            users_checked_at: Default::default(),
        };
        // Nothing that was learned about one source holds for another, or after a reset.
        let source_of = |role: &Role| (role.state.source_cluster_id, standby::group(&role.state).resets);
        let followed = source_of(&store.standby().role());
        tokio::select! {
            biased;
            () = store.wait_status(|status| !status.is_leader() || status.term != term) => {}
            _ = store.standby().until(|role| !role.is_standby() || source_of(role) != followed) => {}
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
        let began = Instant::now();
        while !standby::is_standby(&self.role().state) {
            if let Err(error) = self.become_standby().await {
                self.report(error.to_string()).await;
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
                self.verified_session().await?;
                self.lease_copier.lock().await.copy_new(self).await
            }),
            async {
                // The first copy reads all of them.
                tokio::time::sleep(TTL_INTERVAL).await;
                let copy_all = || async { self.lease_copier.lock().await.copy_all(self).await };
                self.repeat("read the TTLs again", TTL_INTERVAL, copy_all).await
            },
            self.repeat_after(
                "copy the source's users",
                || tokio::time::timeout(COPY_INTERVAL, self.users_changed.notified()),
                || self.copy_users_or_deny()
            ),
            self.repeat("compare HashKV with the source", COPY_INTERVAL, || self.verify_and_record()),
            promote_when_requested(self),
            sweep_fences(self),
            self.resume_when_proven(PROBE_INTERVAL),
            self.mirror_denials(PROBE_INTERVAL),
        );
    }

    /// Starts seeding a new cluster.
    async fn become_standby(&self) -> Result<(), Error> {
        let survey = self.source.survey().await;
        match standby::peers::first_step(&own_info(self.store), &survey.found, survey.is_complete) {
            Err(NoSource::NoData) if !survey.failures.is_empty() => {
                Err(SourceError::Unreachable(survey.failures.join("; ")).into())
            }
            step => self.step(step?).await,
        }
    }
}
