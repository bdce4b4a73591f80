//! Measures how far this member is behind the source, for the metrics.

use std::time::{Duration, Instant};

use crate::state::store::Store;

const INTERVAL: Duration = Duration::from_secs(1);

/// Updates the metrics every second. Never returns.
pub async fn measure(store: &Store) {
    let (standby, metrics) = (store.standby(), &store.metrics().standby);
    // When the source had the newest state that this member is known to have.
    let mut current_at = Instant::now();
    // The oldest probe whose revision this member has not reached yet.
    let mut pending: Option<(Instant, i64)> = None;
    loop {
        let began = Instant::now();
        let probed = match standby.source().filter(|_| standby.is_standby()) {
            Some(source) => match source.check_other_fences(|| standby.role().state.fence_owner).await {
                Ok(()) => source.revision().await.ok(),
                Err(_) => None,
            },
            None => None,
        };
        let role = standby.role();
        let is_reached = |revision: i64| role.revision >= revision && !role.state.diverged && !standby.is_seeding();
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
            standby.until(|role| role.is_standby()).await;
            (current_at, pending) = (Instant::now(), None);
        }
    }
}
