//! Authorization that depends only on the method: member and cluster maintenance requires the root role. Calls on keys,
//! leases and users are authorized by their services, based on the request's content.
//!
//! The check runs in front of the services, so that none can omit it. A method that is not listed here requires the
//! root role.

use std::convert::Infallible;

use http::Response;
use quorate_api::Error;
use tonic::body::Body;

use super::wire::Answer;
use crate::state::auth::Credentials;
use crate::state::store::Store;

/// Methods whose services authorize each request themselves, and the health service, which is open to all.
const AUTHORIZED_BY_SERVICE: [&str; 11] = [
    "/etcdserverpb.KV/",
    "/etcdserverpb.Watch/",
    "/etcdserverpb.Lease/",
    "/etcdserverpb.Auth/",
    "/etcdserverpb.Maintenance/Alarm",
    "/v3lockpb.Lock/",
    "/v3electionpb.Election/",
    "/grpc.health.v1.Health/",
    "/quorate.v1.History/",
    "/quorate.v1.Usage/Browse",
    "/quorate.v1.Usage/Sizes",
];
/// The service that replaces this member's data.
const REPAIRS: &str = "/quorate.v1.Recovery/";
const FOR_USERS: [&str; 2] = ["/etcdserverpb.Cluster/MemberList", "/etcdserverpb.Maintenance/Status"];
/// Methods that affect all members and are not authorized again when they are applied.
const CLUSTER_WIDE: [&str; 4] = [
    "/etcdserverpb.Cluster/",
    "/etcdserverpb.Maintenance/MoveLeader",
    "/etcdserverpb.Maintenance/Downgrade",
    "/quorate.v1.Standby/Promote",
];

/// The authorization that a method requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    User,
    /// The root role, by this member's local auth state: a member that is cut off must still be maintainable.
    Root,
    /// Like `Root`, or a token that was issued only for the repair.
    Repairer,
    /// The root role, by the cluster's current auth state.
    CurrentRoot,
}

impl Need {
    pub fn of(path: &str) -> Need {
        let is_among = |calls: &[&str]| calls.iter().any(|call| path.starts_with(call));
        if is_among(&AUTHORIZED_BY_SERVICE) {
            Need::Nothing
        } else if is_among(&FOR_USERS) {
            Need::User
        } else if is_among(&CLUSTER_WIDE) {
            Need::CurrentRoot
        } else if path.starts_with(REPAIRS) {
            Need::Repairer
        } else {
            Need::Root
        }
    }

    async fn check(self, store: &Store) -> Result<(), Error> {
        match self {
            Need::Nothing => Ok(()),
            Need::User => store.require_user().await,
            Need::Repairer if store.access().repair().knows(&Credentials::current()) => Ok(()),
            Need::Root | Need::Repairer => store.require_root().await,
            Need::CurrentRoot => {
                // A lagging member may not know yet that authentication is enabled.
                if store.auth().is_enabled() || !store.has_heard() || store.known_lag() > 0 {
                    store.linearizable().await?;
                }
                store.require_root().await
            }
        }
    }
}

/// Runs a call only after its caller is authorized.
pub(super) fn guarded(store: &Store, need: Need, answer: Answer) -> Answer {
    if need == Need::Nothing {
        return answer;
    }
    let store = store.clone();
    Box::pin(async move {
        match need.check(&store).await {
            Ok(()) => answer.await,
            Err(error) => refuse(error),
        }
    })
}

fn refuse(error: Error) -> Result<Response<Body>, Infallible> {
    Ok(tonic::Status::from(error).into_http())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_requires_root_unless_it_is_listed() {
        for (path, expected) in [
            ("/etcdserverpb.Cluster/MemberAdd", Need::CurrentRoot),
            ("/etcdserverpb.Cluster/MemberRemove", Need::CurrentRoot),
            ("/etcdserverpb.Maintenance/MoveLeader", Need::CurrentRoot),
            ("/etcdserverpb.Maintenance/Snapshot", Need::Root),
            ("/etcdserverpb.Maintenance/HashKV", Need::Root),
            ("/etcdserverpb.Maintenance/Defragment", Need::Root),
            ("/quorate.v1.Backup/ReadState", Need::Root),
            ("/quorate.v1.Backup/ReadChanges", Need::Root),
            ("/quorate.v1.Recovery/Rebuild", Need::Repairer),
            ("/quorate.v1.Usage/Activity", Need::Root),
            ("/a.later.Service/Call", Need::Root),
            ("/etcdserverpb.Cluster/MemberList", Need::User),
            ("/etcdserverpb.Maintenance/Status", Need::User),
            ("/etcdserverpb.KV/Range", Need::Nothing),
            ("/etcdserverpb.Auth/Authenticate", Need::Nothing),
            ("/v3lockpb.Lock/Lock", Need::Nothing),
            ("/v3electionpb.Election/Observe", Need::Nothing),
            ("/grpc.health.v1.Health/Check", Need::Nothing),
        ] {
            assert_eq!(Need::of(path), expected, "{path}");
        }
    }
}
