//! Publishes a member's attributes through raft: its disk id, name and client URLs.
//!
//! The disk id is published first. Every member that knows it rejects any other disk under the same member id
//! (`peer/handshake`). Otherwise a member with an empty data directory would vote as if it still held everything that
//! it had acknowledged, and the cluster could lose data.

use std::time::Duration;

use quorate_core::auth::Auth;
use quorate_core::command::Request;
use quorate_core::log::MemberId;
use quorate_core::membership::Membership;
use quorate_core::standby::Step;
use quorate_core::{feature, startup};

use super::level;
use crate::standby::propose_step;
use crate::state::call::Call;
use crate::state::store::Store;

/// Delay before retrying a failed proposal.
const RETRY: Duration = Duration::from_millis(200);

/// The data to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Own {
    id: MemberId,
    disk_id: String,
    name: String,
    client_urls: Vec<String>,
}

#[derive(Debug, PartialEq)]
enum Next {
    Propose(Request),
    /// Wait until this member has applied more entries.
    Wait,
    Retry,
    Done,
}

impl Own {
    /// The next attribute that the configuration lacks. `level` is the cluster's feature level, which is 0 during
    /// bootstrap.
    fn next(&self, membership: &Membership, level: u32) -> Next {
        let Own { id, disk_id, name, client_urls } = self.clone();
        let Some(known) = membership.get(id).filter(|_| level > 0) else { return Next::Wait };
        startup::unpublished(known, level, disk_id, name, client_urls).map_or(Next::Done, Next::Propose)
    }
}

/// Publishes this member's disk id, name and client URLs through raft, and sets the feature level of a newly
/// bootstrapped cluster. Returns once all of it is applied locally.
pub async fn publish(store: &Store, client_urls: &[String]) {
    let identity = store.identity();
    let own = Own {
        id: identity.member_id,
        disk_id: store.peers().local().disk_id.clone(),
        name: identity.name.clone(),
        client_urls: client_urls.to_vec(),
    };
    loop {
        let mut changes = store.changes();
        let status = store.status();
        let next = match status.leader {
            // Even a member that has already published everything is ready only once the cluster has a leader.
            0 => Next::Wait,
            _ if !lacks_initial_level(store) => own.next(&store.membership(), status.feature_level),
            _ if status.is_leader() => initial_level(store).await,
            _ => Next::Wait,
        };
        match next {
            Next::Done => return,
            Next::Retry => {}
            Next::Wait => {
                // The sender lives as long as the store.
                let _ = changes.changed().await;
            }
            Next::Propose(request) => {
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
        0 => true,
        feature::USERS => {
            store.membership().members().all(|member| member.client_urls.is_empty() && member.disk_id.is_empty())
                && level::of_new_cluster(store) > feature::USERS
        }
        _ => false,
    }
}

/// On the leader: returns the proposal for a new cluster's feature level. It first confirms that no level is set,
/// because a member that is still applying its log has not seen the level yet either.
async fn initial_level(store: &Store) -> Next {
    if store.reader(Call::internal()).linearizable().await.is_err() || !lacks_initial_level(store) {
        return Next::Wait;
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
        return Next::Retry;
    }
    Next::Propose(Request::FeatureLevel(level::of_new_cluster(store)))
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
    if levels.raises {
        tokio::spawn(level::follow_versions(store.clone()));
    }
    if let Some(interval) = levels.downgrade_check {
        tokio::spawn(level::end_downgrade(store.clone(), interval));
    }
    store.wait_status(|status| status.feature_level >= feature::MEMBER_DISKS).await;
    publish(store, client_urls).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::membership::Member;

    fn own() -> Own {
        Own { id: 1, disk_id: "d1".into(), name: "m1".into(), client_urls: vec!["http://c1".into()] }
    }

    fn membership(disk_id: &str, name: &str) -> Membership {
        let client_urls = own().client_urls;
        Membership::seeded([Member {
            id: 1,
            disk_id: disk_id.into(),
            name: name.into(),
            client_urls,
            ..Default::default()
        }])
    }

    #[test]
    fn the_disk_id_is_registered_before_the_client_urls() {
        let Own { id: member, disk_id, name, client_urls } = own();
        let disk = Next::Propose(Request::MemberDisk { member, disk_id });
        let attributes = || {
            Next::Propose(Request::MemberAttributes { member, name: name.clone(), client_urls: client_urls.clone() })
        };
        for (known, level, expected) in [
            (membership("", ""), 0, Next::Wait),
            (Membership::default(), 3, Next::Wait),
            (membership("", ""), 3, disk),
            (membership("d1", ""), 3, attributes()),
            (membership("d1", "renamed"), 3, attributes()),
            (membership("d1", "m1"), 3, Next::Done),
            // An older member could not read the command.
            (membership("", ""), 2, attributes()),
            (membership("", "m1"), 2, Next::Done),
        ] {
            assert_eq!(own().next(&known, level), expected, "{known:?} at level {level}");
        }
    }
}
