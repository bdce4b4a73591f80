//! The equivalent of etcd's interceptors: rejects a call, based on its metadata and this member's state, before it
//! reaches a service.

use http::request::Parts;
use quorate_api::Error;

use super::metadata::MetadataKeys;
use super::{Gate, leader_loss, unavailable};
use crate::state::store::{Status, Store};
use crate::telemetry::metrics::Kind;

/// Calls that a learner serves; of Range only the serializable ones, which `kv` checks.
const LEARNER_SERVES: [&str; 7] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Maintenance/Snapshot",
    "/quorate.v1.Backup/ReadState",
    "/quorate.v1.Backup/ReadChanges",
    "/quorate.v1.Recovery/Rebuild",
    "/quorate.v1.Usage/Activity",
];

/// Services whose responses contain stored data.
const SERVES_DATA: [&str; 8] = [
    "/quorate.v1.History/",
    "/quorate.v1.Usage/Browse",
    "/quorate.v1.Usage/Sizes",
    "/etcdserverpb.KV/",
    "/etcdserverpb.Watch/",
    "/etcdserverpb.Lease/",
    "/v3lockpb.Lock/",
    "/v3electionpb.Election/",
];

const COPIES_DATA: [&str; 2] = ["/etcdserverpb.Maintenance/Snapshot", "/quorate.v1.Backup/"];

const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The gate of the client listeners.
pub fn gate(store: Store) -> Gate {
    Box::new(move |call, named| match store.closed() {
        Some(reason) if store.has_others() => Err(unavailable::refuse(call.uri.path(), reason)),
        Some(reason) => Err(tonic::Status::unavailable(reason)),
        None => {
            let status = store.status_ref();
            if store.is_quarantined() && serves_data(call.uri.path()) {
                return Err(match call.uri.path() {
                    WATCH => leader_loss::corrupt_here(),
                    path if store.is_wrong() && store.has_others() => unavailable::refuse(path, unavailable::WRONG),
                    _ => Error::Corrupt.into(),
                });
            }
            if let Err(reason) = store.refuse_seeding() {
                match call.uri.path() {
                    path if serves_data(path) => return Err(unavailable::refuse(path, reason.message())),
                    // After Unavailable, `etcdctl snapshot save` would retry indefinitely.
                    path if COPIES_DATA.iter().any(|copy| path.starts_with(copy)) => {
                        return Err(tonic::Status::failed_precondition(reason.message()));
                    }
                    _ => {}
                }
            }
            admit(call, named, &status, |version| {
                let metrics = store.metrics();
                if let Some(method) = metrics.grpc.method(call.uri.path()) {
                    metrics.server.asked(method.kind() != Kind::Unary, version);
                }
            })
            .map_err(Into::into)
        }
    })
}

/// Whether a method serves stored data. A member with divergent or corrupt data rejects these, but can still report its
/// state and be rebuilt.
fn serves_data(path: &str) -> bool {
    SERVES_DATA.iter().any(|service| path.starts_with(service))
}

/// Calls `count` with the client's API version, in the same cases in which etcd counts the request.
fn admit(call: &Parts, named: MetadataKeys, status: &Status, count: impl FnOnce(Option<&str>)) -> Result<(), Error> {
    if status.is_learner && !LEARNER_SERVES.contains(&call.uri.path()) {
        return Err(Error::NotSupportedForLearner);
    }
    let version = if named.version { call.headers.get("client-api-version") } else { None };
    let version = version.map(|version| std::str::from_utf8(version.as_bytes()));
    count(version.transpose().map_err(|_| Error::InvalidClientAPIVersion)?);
    let needs_leader = named.has_leader && call.headers.get("hasleader").is_some_and(|value| value == "true");
    if needs_leader && status.leader == 0 {
        return Err(Error::NoLeader);
    }
    if status.is_left_behind() && (needs_leader || call.uri.path() == WATCH) {
        // The other members have a leader. After "no leader", Go clients would end their watches instead of failing
        // over.
        return Err(Error::NoConnection);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::store::DiskFull;
    use http::{HeaderValue, Request};
    use quorate_core::replica::Role;

    fn status(leader: u64, is_learner: bool) -> Status {
        Status {
            role: Role::Follower,
            leader,
            term: 1,
            committed: 0,
            applied: 0,
            is_learner,
            revision: 1,
            compact_revision: -1,
            feature_level: 1,
            downgrade: None,
            is_downgradable: false,
            alarms: Default::default(),
            db_size_in_use: 0,
            db_size: 0,
            leader_lost: None,
            removed: false,
            disk_full: None,
            catches_up: false,
        }
    }

    /// The status of a member whose disk is full, while the other members continue.
    fn left_behind() -> Status {
        let full = DiskFull {
            reason: "no space".to_owned(),
            is_log: true,
            refuses_growth: true,
            sends_away: true,
            is_stuck: true,
            left_behind: true,
        };
        Status { disk_full: Some(full), ..status(1, false) }
    }

    fn call(path: &str, name: &'static str, value: &[u8]) -> Parts {
        let mut request = Request::builder().uri(path).body(()).unwrap();
        request.headers_mut().insert(name, HeaderValue::from_bytes(value).unwrap());
        request.into_parts().0
    }

    #[test]
    fn calls_are_admitted_and_rejected_as_by_the_etcd_interceptors() {
        const PUT: &str = "/etcdserverpb.KV/Put";
        for (path, name, value, status, expected) in [
            (PUT, "hasleader", &b"true"[..], status(1, false), Ok(())),
            (PUT, "hasleader", b"true", status(0, false), Err(Error::NoLeader)),
            (PUT, "hasleader", b"false", status(0, false), Ok(())),
            (PUT, "hasleader", b"true", left_behind(), Err(Error::NoConnection)),
            (PUT, "x", b"", left_behind(), Ok(())),
            (WATCH, "x", b"", left_behind(), Err(Error::NoConnection)),
            (PUT, "client-api-version", b"3.7", status(0, false), Ok(())),
            (PUT, "client-api-version", b"\xff", status(1, false), Err(Error::InvalidClientAPIVersion)),
            (PUT, "x", b"", status(1, true), Err(Error::NotSupportedForLearner)),
            ("/grpc.health.v1.Health/Check", "x", b"", status(1, true), Err(Error::NotSupportedForLearner)),
            ("/etcdserverpb.Watch/Watch", "x", b"", status(1, true), Err(Error::NotSupportedForLearner)),
            ("/etcdserverpb.KV/Range", "x", b"", status(1, true), Ok(())),
            ("/etcdserverpb.Maintenance/Status", "x", b"", status(1, true), Ok(())),
            ("/etcdserverpb.Maintenance/Snapshot", "x", b"", status(1, true), Ok(())),
            ("/quorate.v1.Backup/ReadState", "x", b"", status(1, true), Ok(())),
        ] {
            let call = call(path, name, value);
            let admitted = admit(&call, MetadataKeys::of(&call.headers), &status, |_| {});
            assert_eq!(admitted, expected, "{path} {name}: {value:?}");
        }
    }
}
