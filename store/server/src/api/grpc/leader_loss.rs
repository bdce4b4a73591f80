//! Decides when client streams must end. Streams that require a leader (the `hasleader` metadata) end when this member
//! has followed none for a while. Watches also end when the member is left behind by the others. All streams end when
//! it is fenced or its data is corrupt.

use quorate_api::Error;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::state::store::{FENCED, ServingState, Store};

/// A stream ends after this many consecutive election timeouts in which its member has no leader, as in etcd, or does
/// not follow it.
const TIMEOUTS_MAX: u32 = 3;

/// Completes when the stream of a request with this metadata must end. If `watches` is set, it also ends on a member
/// that is left behind: the stream would stay silent until that member has free disk space, while other members have
/// the events.
pub(super) fn lost(
    store: Store,
    metadata: &MetadataMap,
    watches: bool,
) -> impl Future<Output = Status> + Send + 'static {
    let needs_leader = metadata.get("hasleader").is_some_and(|value| value == "true");
    let is_lost = move |now: &ServingState| needs_leader && !now.follows() || watches && now.left_behind;
    // Every stream has one of these futures, so it waits on a single state change for all reasons.
    async move {
        loop {
            store.until_standing(|now| ends_all(now) || is_lost(now)).await;
            match store.standing() {
                now if now.fenced => return Status::unavailable(FENCED),
                now if now.quarantined => return corrupt_here(),
                now if !is_lost(&now) => {}
                _ => tokio::select! {
                    () = tokio::time::sleep(store.election_timeout() * TIMEOUTS_MAX) => {
                        // After NoLeader, Go clients end their watches; after NoConnection, they resume on another
                        // member.
                        let has_leader = store.standing().leader != 0;
                        return if has_leader { Error::NoConnection } else { Error::NoLeader }.into();
                    }
                    () = store.until_standing(|now| ends_all(now) || !is_lost(now)) => {}
                },
            }
        }
    }
}

/// The error that ends or rejects a stream on a member that serves no data. After Unavailable, Go clients resume on
/// another member; after the error's usual code, they would cancel their watches permanently.
pub(super) fn corrupt_here() -> Status {
    Status::unavailable(Error::Corrupt.message())
}

fn ends_all(now: &ServingState) -> bool {
    now.fenced || now.quarantined
}
