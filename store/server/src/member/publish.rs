//! Publishes a member's attributes through raft: its disk id, name and client URLs.
//!
//! The disk id is published first. Every member that knows it rejects any other disk under the same member id
//! (`peer/handshake`). Otherwise a member with an empty data directory would vote as if it still held everything that
//! it had acknowledged, and the cluster could lose data.

use std::time::Duration;

use quorate_core::auth::Auth;
use quorate_core::command::Request;
use quorate_core::feature;
use quorate_core::standby::Step;
use quorate_core::startup::{Attributes, Publication};

use super::level;
use crate::peer::Phase;
use crate::standby::propose_step;
use crate::state::call::Call;
use crate::state::store::Store;

/// Delay before retrying a failed proposal.
const RETRY: Duration = Duration::from_millis(200);

/// Publishes this member's disk id, name and client URLs through raft, and sets the feature level of a newly
/// bootstrapped cluster. Returns once all of it is applied locally.
pub async fn publish(store: &Store, client_urls: &[String]) {
    let identity = store.identity();
    let own = Attributes {
        id: identity.member_id,
        disk_id: store.peers().local().disk_id.clone(),
        name: identity.name.clone(),
        client_urls: client_urls.to_vec(),
    };
    loop {
        let mut changes = store.changes();
        let level = (!lacks_initial_level(store)).then(|| store.status().feature_level);
        let next = match own.next(store.status().leader, level, &store.membership()) {
            Publication::InitialLevel => initial_level(store).await,
            // The member's attributes would show that it has served clients.
            Publication::Propose(_) if store.standby().role().is_restored => {
                if let Err(error) = propose_step(store, Call::internal(), 0, Step::Restored(true)).await {
                    tracing::warn!(%error, "cannot make this restored cluster a standby yet");
                    tokio::time::sleep(RETRY).await;
                }
                continue;
            }
            next => next,
        };
        match next {
            Publication::Done => return,
            Publication::InitialLevel => {}
            Publication::Wait => {
                // The sender lives as long as the store.
                let _ = changes.changed().await;
            }
            Publication::Propose(request) => {
                if let Err(error) = store.writer(Call::internal()).propose_own(request).await {
                    tracing::warn!(%error, "cannot publish this member's attributes yet");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
}

/// Whether the cluster is new. One that was restored with users starts at the lowest level that protects them (`core/apply/adopt.rs`).
fn lacks_initial_level(store: &Store) -> bool {
    match store.status().feature_level {
        0 => !store.peers().is_mixed(),
        feature::USERS => {
            store.membership().members().all(|member| member.client_urls.is_empty() && member.disk_id.is_empty())
                && level::of_new_cluster(store) > feature::USERS
        }
        _ => false,
    }
}

/// On the leader: returns the proposal for a new cluster's feature level. It first confirms that no level is set,
/// because a member that is still applying its log has not seen the level yet either. Returns `InitialLevel` for a retry.
async fn initial_level(store: &Store) -> Publication {
    if store.reader(Call::internal()).linearizable().await.is_err() || !lacks_initial_level(store) {
        return Publication::Wait;
    }
    // A cluster has users before its feature level only if it was converted from etcd, whose members may differ in them.
    let auth = store.auth();
    if store.status().feature_level == 0
        && *auth != Auth::default()
        && let Err(error) =
            propose_step(store, Call::internal(), store.status().term, Step::Users(auth.to_message())).await
    {
        tracing::warn!(%error, "cannot replicate the users and roles yet");
        tokio::time::sleep(RETRY).await;
        return Publication::InitialLevel;
    }
    Publication::Propose(Request::FeatureLevel(level::of_new_cluster(store)))
}

/// How a leader manages the feature level automatically.
#[derive(Debug, Clone, Copy)]
pub struct Levels {
    /// Whether it raises the level as soon as all members support a higher one.
    pub raises: bool,
    /// Interval between checks of whether a downgrade has finished; `None` disables them.
    pub downgrade_check: Option<Duration>,
}

/// Runs once the member has published its attributes and is serving. Starts the feature level tasks, and registers the
/// disk id as soon as all members support that command.
pub async fn follow_up(store: &Store, client_urls: &[String], levels: Levels) {
    store.peers().until_phase(Phase::Finalized).await;
    if levels.raises {
        tokio::spawn(level::follow_versions(store.clone()));
    }
    if let Some(interval) = levels.downgrade_check {
        tokio::spawn(level::end_downgrade(store.clone(), interval));
    }
    store.wait_status(|status| status.feature_level >= feature::MEMBER_DISKS).await;
    publish(store, client_urls).await;
}
