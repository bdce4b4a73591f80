//! Probes the source from every member: how far the member is behind, and whether it can use the source at all.

use std::time::{Duration, Instant};

use quorate_core::standby::Phase;

use super::peer::Warning;
use super::{Source, SourceError};
use crate::state::call::Call;
use crate::state::store::Store;

const INTERVAL: Duration = Duration::from_secs(1);
/// Fewer consecutive failures are normal when a member of the source restarts.
const FAILURES_MIN: u32 = 3;
/// How often the source's members are listed, so that a forced promotion can look for all of them.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// A follower requests leadership after this many successful probes during which the leader has a problem, and again whenever the count
/// doubles, because the problem may affect every leader.
const TAKEOVER_PROBES: u32 = 4;

/// Updates the metrics every second. Never returns.
pub async fn measure(store: &Store, source: Option<&Source>) {
    let (standby, metrics) = (store.standby(), &store.metrics().standby);
    // When the source had the newest state that this member is known to have.
    let mut current_at = Instant::now();
    // The oldest probe whose revision this member has not reached yet.
    let mut pending: Option<(Instant, i64)> = None;
    let mut prober = Prober::default();
    loop {
        let began = Instant::now();
        let probed = match source.filter(|_| standby.is_standby()) {
            Some(source) => prober.probe(store, source).await,
            None => None,
        };
        if standby.check_fence_age() {
            store.publisher().notify_changes();
        }
        let role = standby.role();
        let is_reached =
            |revision: i64| role.revision >= revision && !role.state.diverged && role.phase() != Phase::Seeding;
        if let Some((at, _)) = pending.take_if(|(_, revision)| is_reached(*revision)) {
            current_at = at;
        }
        match probed {
            Some(revision) if is_reached(revision) => current_at = began,
            Some(revision) => pending = pending.or(Some((began, revision))),
            None => {}
        }
        if let Some(revision) = probed.or((!role.is_standby()).then_some(0)) {
            metrics.lag_revisions.set((revision - role.revision).max(0));
        }
        metrics.lag_seconds.set(if role.is_standby() { current_at.elapsed().as_secs_f64() } else { 0.0 });
        metrics.phase.set(i32::from(role.phase()).into());
        metrics.verified_revision.set(role.state.verified_revision);
        metrics.mismatch.set(i64::from(!role.state.mismatch.is_empty()));
        if role.is_standby() {
            let _ = tokio::time::timeout(INTERVAL, standby.until(|now| now.phase() != role.phase())).await;
        } else {
            standby.set_probe_failure(None);
            tokio::select! {
                _ = standby.until(|role| role.is_standby()) => {}
                () = report_peers(store, source) => {}
            }
            metrics.former_source_running.set(0);
            (current_at, pending) = (Instant::now(), None);
        }
    }
}

#[derive(Default)]
struct Prober {
    /// Consecutive failed probes.
    failures: u32,
    /// Consecutive successful probes during which the leader could not follow the source.
    leader_failures: u32,
    /// When the source's members were last listed.
    listed: Option<Instant>,
}

impl Prober {
    /// Returns the source's revision, and acts on repeated failures.
    async fn probe(&mut self, store: &Store, source: &Source) -> Option<i64> {
        let probed = self.revision(source).await;
        self.failures = if probed.is_ok() { 0 } else { self.failures.saturating_add(1) };
        let failure = probed.as_ref().err().filter(|_| self.failures >= FAILURES_MIN);
        store.standby().set_probe_failure(failure.map(ToString::to_string));
        let state = store.standby().role().state;
        let leader_fails =
            probed.is_ok() && matches!(state.phase(), Phase::Seeding | Phase::Following) && !state.problem.is_empty();
        self.leader_failures = if leader_fails { self.leader_failures.saturating_add(1) } else { 0 };
        if self.leader_failures >= TAKEOVER_PROBES
            && self.leader_failures.is_power_of_two()
            && !store.status().is_leader()
        {
            tracing::warn!(
                error = state.problem,
                "the leader cannot follow the source, but this member reaches it; requesting leadership"
            );
            store.cluster(Call::internal()).request_leadership();
        }
        probed.ok()
    }

    async fn revision(&mut self, source: &Source) -> Result<i64, SourceError> {
        let probed = source.probe_fences().await;
        if self.listed.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) && source.list_members().await.is_ok() {
            self.listed = Some(Instant::now());
        }
        probed
    }
}

/// Publishes what a primary has found at the endpoints of its source. Never returns.
async fn report_peers(store: &Store, source: Option<&Source>) {
    let Some(source) = source else { return std::future::pending().await };
    loop {
        let (warnings, metrics) = (source.warnings(), &store.metrics().standby);
        let conflict = warnings.iter().find(|warning| matches!(warning, Warning::Conflict(_)));
        store.standby().set_probe_failure(conflict.map(ToString::to_string));
        metrics.mismatch.set(conflict.is_some().into());
        let is_promoted = store.standby().role().state.promotion.is_some();
        metrics.former_source_running.set((is_promoted && !warnings.is_empty()).into());
        tokio::time::sleep(INTERVAL).await;
    }
}
