//! What a call needs of its caller whatever it asks for: who looks after a member or the cluster is a root. Calls for keys, leases and users are
//! judged by what they ask for, where it is known.
//!
//! Stands in front of the services, so that none can forget it, and a call that is not named here needs a root.

use std::convert::Infallible;

use http::Response;
use quorate_api::Error;
use tonic::body::Body;

use super::router::Answer;
use crate::access::Credentials;
use crate::store::Store;

/// Whose services ask by themselves, for each request; and who is asked for health, which is anybody's.
const JUDGED_BY_REQUEST: [&str; 8] = [
    "/etcdserverpb.KV/",
    "/etcdserverpb.Watch/",
    "/etcdserverpb.Lease/",
    "/etcdserverpb.Auth/",
    "/etcdserverpb.Maintenance/Alarm",
    "/v3lockpb.Lock/",
    "/v3electionpb.Election/",
    "/grpc.health.v1.Health/",
];
/// Has this member's data replaced.
const REPAIRS: &str = "/quorate.v1.Recovery/";
const FOR_USERS: [&str; 2] = ["/etcdserverpb.Cluster/MemberList", "/etcdserverpb.Maintenance/Status"];
/// They concern all members, and are not looked at again when they are applied.
const OF_THE_CLUSTER: [&str; 3] =
    ["/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/MoveLeader", "/etcdserverpb.Maintenance/Downgrade"];

/// What the caller has to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    User,
    /// By the users and roles that this member knows: it may be cut off, and has to be looked after all the same.
    Root,
    /// The same, or who was let in for it alone.
    Repairer,
    /// By the users and roles as they are now.
    CurrentRoot,
}

impl Need {
    pub fn of(path: &str) -> Need {
        let is_among = |calls: &[&str]| calls.iter().any(|call| path.starts_with(call));
        if is_among(&JUDGED_BY_REQUEST) {
            Need::Nothing
        } else if is_among(&FOR_USERS) {
            Need::User
        } else if is_among(&OF_THE_CLUSTER) {
            Need::CurrentRoot
        } else if path.starts_with(REPAIRS) {
            Need::Repairer
        } else {
            Need::Root
        }
    }

    async fn ask(self, store: &Store) -> Result<(), Error> {
        match self {
            Need::Nothing => Ok(()),
            Need::User => store.require_user().await,
            Need::Repairer if store.access().repair().knows(&Credentials::current()) => Ok(()),
            Need::Root | Need::Repairer => store.require_root().await,
            Need::CurrentRoot => {
                // One that lags behind may not know yet that there are users.
                if store.auth().is_enabled() || !store.has_heard() || store.known_lag() > 0 {
                    store.linearizable().await?;
                }
                store.require_root().await
            }
        }
    }
}

/// Lets a call begin when its caller may make it.
pub(super) fn guarded(store: &Store, need: Need, answer: Answer) -> Answer {
    if need == Need::Nothing {
        return answer;
    }
    let store = store.clone();
    Box::pin(async move {
        match need.ask(&store).await {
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
    fn a_call_needs_a_root_unless_it_is_known_to_need_less() {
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
