//! Decides when client streams must end. Streams that require a leader (the `hasleader` metadata) end when this member
//! has followed none for a while. Watches also end when the member is left behind by the others. All streams end when
//! it is fenced, its data is corrupt, or another cluster has replaced its own.

use quorate_api::Error;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::admission::end_stream;
use super::metadata::requires_leader;
use crate::state::serving::{Operation, Rejection};
use crate::state::store::{ServingState, Store};

/// A stream ends after this many consecutive election timeouts in which its member has no leader, as in etcd, or does
/// not follow it.
const TIMEOUTS_MAX: u32 = 3;

/// Completes when the stream of a request with this metadata must end. If `watches` is set, it also ends on a member
/// that is left behind: the stream would stay silent until that member has free disk space, while other members have
/// the events.
pub(super) fn lost(store: Store, metadata: &MetadataMap, watches: bool) -> impl Future<Output = Status> + Send + use<> {
    let needs_leader = requires_leader(metadata.as_ref());
    let is_lost = move |now: &ServingState| {
        needs_leader && !now.follows() || watches && now.check(Operation::FollowLeader).is_err()
    };
    // Every stream has one of these futures, so it waits on a single state change for all reasons.
    async move {
        loop {
            let now = store.health().until(|now| ends_all(now) || is_lost(now)).await;
            if let Err(rejection) = check_streams(&now) {
                return end_stream(rejection);
            }
            let recovered = store.health().until(|now| ends_all(now) || !is_lost(now));
            if tokio::time::timeout(store.election_timeout() * TIMEOUTS_MAX, recovered).await.is_err() {
                // After NoLeader, Go clients end their watches; after NoConnection, they resume on another member.
                return if store.serving_state().leader == 0 { Error::NoLeader } else { Error::NoConnection }.into();
            }
        }
    }
}

/// Completes when a client that requires a leader can resume its watches on another member. A corrupt leader is about to transfer leadership.
/// During that election, the others would reject the client with "no leader", after which it cancels its watches.
pub(super) async fn until_resumable(store: Store) {
    let (state, this) = (store.serving_state(), store.identity().member_id);
    let has_successor = |now: &ServingState| ![0, this].contains(&now.leader);
    if state.corruption_detected && state.has_other_voters && !has_successor(&state) {
        let _ =
            tokio::time::timeout(store.election_timeout() * TIMEOUTS_MAX, store.health().until(has_successor)).await;
        // The other followers may hear from the new leader later than this one.
        tokio::time::sleep(store.timers().heartbeat).await;
    }
}

fn ends_all(now: &ServingState) -> bool {
    check_streams(now).is_err()
}

fn check_streams(now: &ServingState) -> Result<(), Rejection> {
    now.check(Operation::Stream).and(now.check(Operation::ServeLive))
}
