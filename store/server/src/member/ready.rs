//! Decides when a member starts serving clients.
//!
//! A restarted member has stale data and no leader. Clients that have seen newer data would read stale data, and their
//! resumed watches would fail for lack of a leader. So, as in etcd, the member serves clients only after it has joined
//! the cluster. After a crash, nothing on disk shows how stale the data is, so without a quorum the member serves no
//! clients, unless `--wait-cluster-ready-timeout` allows it or the disk is full.

use std::time::Duration;

use quorate_core::log::Index;
use quorate_core::startup::{self, ReadyTimeout};

use super::publish::publish;
use crate::state::call::Call;
use crate::state::store::Store;

/// Delay between attempts to reach a quorum.
const RETRY: Duration = Duration::from_millis(200);
/// Interval between log lines that explain why clients are not served yet.
const EXPLAIN_EVERY: Duration = Duration::from_secs(10);

/// Periodically logs why clients are not served yet. Never returns.
pub async fn explain(store: &Store, serve_from: Index) {
    loop {
        tokio::time::sleep(EXPLAIN_EVERY).await;
        let status = store.status();
        let applied = status.applied;
        if store.serving_state().fenced || store.serving_state().quarantined {
            // Clients get the reason as an error.
            continue;
        }
        if status.leader == 0 {
            tracing::warn!(
                "clients are not served yet: there is no quorum; start the other members, or check why they \
                 cannot reach each other"
            );
        } else if applied < serve_from {
            tracing::warn!(
                applied,
                committed = serve_from,
                "clients are not served yet: entries that this member knew to be committed have not been \
                 committed again; if this persists, the other members have lost acknowledged writes, and this \
                 data directory may hold the only copy: back it up before you remove it"
            );
        } else {
            tracing::warn!(
                leader = format!("{:x}", status.leader),
                applied,
                "clients are not served yet: joining the cluster is taking a long time"
            );
        }
    }
}

/// Returns when this member knows a leader, has published its attributes, and has applied everything that any member
/// acknowledged before the call.
pub async fn joined(store: &Store, serve_from: Index, client_urls: &[String]) {
    caught_up(store, serve_from).await;
    while let Err(error) = store.reader(Call::internal()).linearizable().await {
        tracing::debug!(%error, "no quorum has confirmed the read index yet");
        tokio::time::sleep(RETRY).await;
    }
    publish(store, client_urls).await;
}

/// Returns when waiting for the other members is pointless: the disk is too full to apply their entries or, if
/// `timeout` is set, that time has passed and no quorum has responded or there is no leader any more.
pub async fn left_alone(store: &Store, serve_from: Index, timeout: Option<Duration>) {
    // A fenced member receives nothing from the others, so the silence means nothing.
    store.health().until(|state| !state.fenced).await;
    let (timeout, id) = (ReadyTimeout(timeout), store.identity().member_id);
    tokio::time::sleep(timeout.duration()).await;
    let serves_alone = store.wait_status(|status| {
        let index = startup::serve_alone_from(serve_from, status.committed, status.leader);
        let is_caught_up = startup::is_caught_up(status.applied, index, status.is_leader(), &store.membership(), id);
        let is_stuck = status.disk_full.as_ref().is_some_and(|full| full.is_stuck);
        let lacks_space = status.disk_full.as_ref().is_some_and(|full| full.refuses_growth);
        (is_caught_up || is_stuck) && timeout.serves_alone(lacks_space, status.leader, store.health().has_read_index())
    });
    serves_alone.await;
}

/// Waits until every entry that this member may have acknowledged to clients is applied.
pub async fn caught_up(store: &Store, serve_from: Index) {
    let id = store.identity().member_id;
    store
        .wait_status(|now| startup::is_caught_up(now.applied, serve_from, now.is_leader(), &store.membership(), id))
        .await;
}
