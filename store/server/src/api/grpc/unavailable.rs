//! Rejects calls that other members can serve, with errors that make clients fail over to those members.
//!
//! etcd's Go client retries a read at the next endpoint after any Unavailable error whose text is not one of etcd's. It
//! retries a write only after the text of [`Error::NoConnection`], because any other error may have occurred after the
//! write was applied. It never retries a RangeStream. Kubernetes API servers use such streams for lists. After
//! Unimplemented they fall back to Range, and try streams again ten minutes later.

use quorate_api::Error;
use tonic::Status;

/// The error of a member that cannot learn the cluster's latest writes.
pub(super) const BEHIND: &str =
    "etcdserver: this member is cut off from the cluster's latest writes; use another endpoint";
/// The error of a member whose data is corrupt while other members have a good copy.
pub(super) const WRONG: &str = "etcdserver: this member's data is corrupt and is not served; use another endpoint";

pub(super) const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const WRITES: [&str; 6] = [
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.KV/Compact",
    "/etcdserverpb.Lease/LeaseGrant",
    "/etcdserverpb.Lease/LeaseRevoke",
];

/// Rejects a call that has had no effect yet. `reason` is the human-readable cause.
pub(super) fn refuse(path: &str, reason: &str) -> Status {
    match path {
        RANGE_STREAM => Status::unimplemented(format!("{reason}, or Range")),
        write if WRITES.contains(&write) => Error::NoConnection.into(),
        _ => Status::unavailable(reason),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn each_call_is_rejected_with_an_error_that_makes_clients_fail_over() {
        const ASK_ANOTHER: &str = "there is no connection available";
        for (path, code, text) in [
            ("/etcdserverpb.KV/Range", Code::Unavailable, WRONG),
            ("/etcdserverpb.Watch/Watch", Code::Unavailable, WRONG),
            ("/etcdserverpb.KV/Txn", Code::Unavailable, ASK_ANOTHER),
            ("/etcdserverpb.Lease/LeaseGrant", Code::Unavailable, ASK_ANOTHER),
            ("/etcdserverpb.KV/RangeStream", Code::Unimplemented, "use another endpoint, or Range"),
        ] {
            let refused = refuse(path, WRONG);
            assert_eq!(refused.code(), code, "{path}");
            assert!(refused.message().ends_with(text), "{path}: {refused}");
        }
        // For one of etcd's own texts, the Go client would use the code that etcd assigns to that text.
        for reason in [BEHIND, WRONG] {
            assert_eq!(Error::from_message(reason), Error::Unmapped(reason.to_owned()));
        }
    }
}
