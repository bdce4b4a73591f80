//! Decides from a method's row and the serving state whether a call may start, like etcd's interceptors. Pure.
//!
//! A call that other members can serve is rejected with an error that makes clients fail over. etcd's Go client retries a read at the
//! next endpoint after any Unavailable error whose text is not one of etcd's. It retries a write only after the text of
//! [`Error::NoConnection`], because any other error may have occurred after the write was applied. It never retries a RangeStream.
//! Kubernetes API servers use such streams for lists. After Unimplemented they fall back to Range, and try streams again ten minutes later.

use http::HeaderMap;
use quorate_api::Error;
use tonic::Status;

use super::metadata::{MetadataKeys, requires_leader};
use crate::methods::{Data, Method, ServedBy};
use crate::state::repair::RepairStatus;
use crate::state::serving::{Operation, Rejection, STALLED, ServingState};

/// The error of a member that cannot learn the cluster's latest writes.
pub(super) const BEHIND: &str =
    "etcdserver: this member is cut off from the cluster's latest writes; use another endpoint";
/// The error of a member whose data is corrupt while other members have a good copy.
const CORRUPT: &str = "etcdserver: this member's data is corrupt and is not served; use another endpoint";

/// Calls `count` with the client's API version, in the same cases in which etcd counts the request.
pub(super) fn admit(
    method: &Method,
    (state, repair): (&ServingState, impl Fn() -> Option<RepairStatus>),
    (headers, keys): (&HeaderMap, MetadataKeys),
    count: impl FnOnce(Option<&str>),
) -> Result<(), Status> {
    let check = |operation| {
        state.check(operation).map_err(|rejection| {
            // The calls that ask about this member get its state as their error.
            let asks =
                (rejection, method.served_by, method.data) == (Rejection::Repairing, ServedBy::All, Data::Unused);
            match asks.then(&repair).flatten() {
                Some(repair) => Status::unavailable(format!("etcdserver: {repair}")),
                None => status(method.data, state, rejection),
            }
        })
    };
    check(Operation::Admit)?;
    match method.data {
        Data::Unused => {}
        Data::Copies => check(Operation::AdmitCopy)?,
        Data::Reads | Data::Lists => check(Operation::AdmitData)?,
        Data::Watches | Data::Writes | Data::Updates => {
            check(Operation::AdmitData).and_then(|()| check(Operation::ServeLive))?
        }
    }
    if method.served_by == ServedBy::Voters {
        check(Operation::ServeAsVoter)?;
    }
    let version = if keys.version { headers.get("client-api-version") } else { None };
    let version = version.map(|version| std::str::from_utf8(version.as_bytes()));
    count(version.transpose().map_err(|_| Error::InvalidClientAPIVersion)?);
    let needs_leader = keys.has_leader && requires_leader(headers);
    if needs_leader && state.leader == 0 {
        return Err(Error::NoLeader.into());
    }
    if needs_leader || method.data == Data::Watches {
        check(Operation::FollowLeader)?;
    }
    Ok(())
}

fn status(data: Data, state: &ServingState, rejection: Rejection) -> Status {
    let error = Error::from(rejection);
    match rejection {
        Rejection::Fenced | Rejection::Moved | Rejection::Joining => match state.has_other_voters {
            true => fail_over(data, error.message()),
            false => Status::unavailable(error.message()),
        },
        Rejection::Quarantined
        | Rejection::Replaced
        | Rejection::Superseded
        | Rejection::Unattached
        | Rejection::UsersUnknown
            if data == Data::Watches =>
        {
            end_stream(rejection)
        }
        Rejection::Quarantined if state.corrupt && state.has_other_voters => fail_over(data, CORRUPT),
        // After Unavailable, `etcdctl snapshot save` would retry indefinitely.
        Rejection::Seeding if data == Data::Copies => Status::failed_precondition(error.message()),
        Rejection::Stalled => fail_over(data, STALLED),
        // Go clients retry a login, like a write, only after this error.
        Rejection::Repairing if data == Data::Unused => Error::NoConnection.into(),
        Rejection::Seeding | Rejection::Repairing => fail_over(data, error.message()),
        _ => error.into(),
    }
}

/// Sends the client of a call that has had no effect to another member.
pub(super) fn fail_over(data: Data, reason: &str) -> Status {
    match data {
        Data::Lists => Status::unimplemented(format!("{reason}, or Range")),
        Data::Writes => Error::NoConnection.into(),
        Data::Unused | Data::Reads | Data::Watches | Data::Updates | Data::Copies => Status::unavailable(reason),
    }
}

/// After Unavailable, Go clients resume a stream on another member. After the error's usual code, they would cancel their watches.
pub(super) fn end_stream(rejection: Rejection) -> Status {
    Status::unavailable(Error::from(rejection).message())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use quorate_core::standby::Phase;
    use tonic::Code;

    use super::*;
    use crate::methods::{self, METHODS};
    use crate::state::serving::Replication;

    fn healthy() -> ServingState {
        ServingState { leader: 1, has_other_voters: true, ..Default::default() }
    }

    #[test]
    fn a_stalled_member_is_outdated_even_without_a_leader() {
        assert!(ServingState { leader: 0, stalled: true, ..healthy() }.is_outdated());
        assert!(!ServingState { leader: 0, left_behind: true, ..healthy() }.is_outdated());
    }

    fn admitted(method: &Method, state: &ServingState, headers: &HeaderMap) -> Result<(), Status> {
        admit(method, (state, || None), (headers, MetadataKeys::of(headers)), |_| {})
    }

    /// `.` is admitted, `U` Unavailable, `R` the error after which writes are retried, `I` Unimplemented, `C` corrupt cluster,
    /// `L` not supported for learner, `P` FailedPrecondition, and `E` an error that clients do not retry.
    fn outcome(method: &Method, state: &ServingState) -> char {
        let Err(status) = admitted(method, state, &HeaderMap::new()) else { return '.' };
        match (Error::from_message(status.message()), status.code()) {
            (Error::NoConnection, _) => 'R',
            (Error::NotSupportedForLearner, _) => 'L',
            (_, Code::Unavailable) => 'U',
            (Error::Corrupt, _) => 'C',
            (_, Code::Unimplemented) => 'I',
            (_, Code::FailedPrecondition) => 'P',
            (_, Code::Unknown) => 'E',
            _ => panic!("{}: {status}", method.path),
        }
    }

    #[test]
    fn every_rpc_is_admitted_or_rejected_as_expected_in_every_state() {
        // The columns. A name without a method stands for the rest of its service.
        const GROUPS: [&str; 9] = [
            "KV/Range",
            "KV/RangeStream",
            "KV Lease/LeaseGrant Lease/LeaseRevoke",
            "Watch",
            "Lease Election History Usage",
            "Maintenance/Snapshot Backup",
            "Maintenance/Status Recovery Usage/Activity Standby/NewestEpoch History/PurgeStatus Migration/Status",
            "Maintenance Cluster Auth Health Standby Migration",
            "Lease/LeaseKeepAlive Lock Election/Campaign Election/Proclaim Election/Resign History/Purge",
        ];
        let corrupt = ServingState { corrupt: true, quarantined: true, ..healthy() };
        let following = Replication { phase: Phase::Following, has_source: true, ..Default::default() };
        let standby = |standby| ServingState { standby: Some(standby), ..healthy() };
        use Operation::{
            AwaitApply, Forward, Grow, ListLeases, ProbeLag, ProbeRead, ReadPrimary, ReadRows, Stream, UseRaft, Write,
        };
        let later_steps =
            [Stream, ReadRows, UseRaft, AwaitApply, Write, Grow, Forward, ListLeases, ReadPrimary, ProbeRead, ProbeLag];
        // Each state, the admission of each group, and the later steps that fail.
        for (state, expected, failing) in [
            (healthy(), ".........", &[][..]),
            (ServingState { leader: 0, ..healthy() }, ".........", &[]),
            (ServingState { learner: true, ..healthy() }, ".LLLL..LL", &[]),
            (ServingState { joining: true, ..healthy() }, "UIRUUUUUU", &[ProbeLag]),
            (ServingState { joining: true, has_other_voters: false, ..healthy() }, "UUUUUUUUU", &[ProbeLag]),
            (ServingState { fenced: true, ..healthy() }, "UIRUUUUUU", &[Stream, UseRaft, ProbeLag]),
            (ServingState { moved: true, ..healthy() }, "UIRUUUUUU", &[Stream, UseRaft, ProbeLag]),
            (corrupt, "UIRUU...U", &[Stream, ReadRows]),
            (ServingState { joining: true, ..corrupt }, "UIRUU...U", &[Stream, ReadRows]),
            (ServingState { incomplete: true, ..corrupt }, "UIRUUURRU", &[Stream, ReadRows, ProbeRead, ProbeLag]),
            (
                ServingState { corruption_detected: true, rebuilding: true, ..corrupt },
                "UIRUUURRU",
                &[Stream, ReadRows, AwaitApply, Write, ProbeRead, ProbeLag],
            ),
            (ServingState { has_other_voters: false, ..corrupt }, "CCCUC...C", &[Stream, ReadRows]),
            (ServingState { quarantined: true, ..healthy() }, "CCCUC...C", &[Stream, ReadRows]),
            (ServingState { rebuilding: true, ..healthy() }, ".........", &[AwaitApply, Write]),
            (ServingState { lacks_space: true, ..healthy() }, ".........", &[Grow]),
            (ServingState { left_behind: true, ..healthy() }, "...R.....", &[Write]),
            (
                ServingState { stalled: true, ..healthy() },
                "UIRUU...U",
                &[Stream, AwaitApply, Write, ProbeRead, ProbeLag],
            ),
            (standby(following), ".........", &[]),
            (standby(Replication { phase: Phase::Checking, ..following }), ".........", &[]),
            (standby(Replication { phase: Phase::Seeding, ..following }), "UIRUUP..U", &later_steps[6..]),
            (standby(Replication { phase: Phase::Fencing, ..following }), ".........", &[Forward, ReadPrimary]),
            (standby(Replication { phase: Phase::Primary, ..following }), ".........", &[Forward, ReadPrimary]),
            (standby(Replication { has_source: false, ..following }), ".........", &[Forward, ReadPrimary]),
            (standby(Replication { read_only: true, ..following }), ".........", &[Forward]),
            (
                standby(Replication { superseded: true, ..following }),
                ".........",
                &[Forward, ListLeases, ReadPrimary, ProbeRead],
            ),
            (standby(Replication { replaced: true, ..following }), "..EU....E", &later_steps[6..]),
            (
                standby(Replication { replaced: true, phase: Phase::Primary, ..following }),
                "..EU....E",
                &later_steps[6..],
            ),
            (standby(Replication { self_fenced: true, ..following }), "..EU....E", &later_steps[6..]),
            (standby(Replication { denied: true, ..following }), "EEEUEE..E", &[ProbeRead, ProbeLag]),
            (standby(Replication { diverged: true, ..following }), ".........", &[Forward, ReadPrimary]),
            (standby(Replication { needs_seed: true, ..following }), ".........", &[Forward, ReadPrimary, ProbeRead]),
            (standby(Replication { mismatch: true, ..following }), ".........", &[ReadPrimary, ProbeRead]),
        ] {
            for method in METHODS.iter().filter(|method| method.service != "quorate.v1.Admin") {
                let group = |name: &str| {
                    GROUPS.iter().position(|group| group.split(' ').any(|one| name.ends_with(&format!(".{one}"))))
                };
                let column = group(method.path).or(group(method.service)).expect(method.path);
                assert_eq!(Some(outcome(method, &state)), expected.chars().nth(column), "{} in {state:?}", method.path);
            }
            let failed: Vec<_> = later_steps.into_iter().filter(|step| state.check(*step).is_err()).collect();
            assert_eq!(failed, failing, "{state:?}");
            assert_eq!(state.check(Operation::Renew).is_ok(), state.standby.is_none(), "{state:?}");
            let has_stopped = state.standby.is_some_and(|one| one.replaced || one.self_fenced || one.diverged);
            assert_eq!(state.check(Operation::AdmitManagedUser).is_err(), has_stopped, "{state:?}");
        }
    }

    #[test]
    fn a_read_in_flight_fails_over_when_the_member_finds_corruption() {
        let state = ServingState { corruption_detected: true, corrupt: true, quarantined: true, ..healthy() };
        assert_eq!(state.check(Operation::ReadRows).map_err(Error::from), Err(Error::NoConnection));
    }

    #[test]
    fn metadata_is_checked_as_by_the_etcd_interceptors() {
        let leaderless = ServingState { leader: 0, ..healthy() };
        for (name, value, state, expected) in [
            ("hasleader", &b"true"[..], healthy(), Ok(())),
            ("hasleader", b"true", leaderless, Err(Error::NoLeader)),
            ("hasleader", b"false", leaderless, Ok(())),
            // After "no leader", Go clients would end their watches instead of failing over.
            ("hasleader", b"true", ServingState { left_behind: true, ..healthy() }, Err(Error::NoConnection)),
            ("client-api-version", b"3.7", leaderless, Ok(())),
            ("client-api-version", b"\xff", healthy(), Err(Error::InvalidClientAPIVersion)),
        ] {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap())]);
            let result = admitted(methods::find("/etcdserverpb.KV/Put"), &state, &headers);
            assert_eq!(result.map_err(|status| Error::from_message(status.message())), expected, "{name}: {value:?}");
        }
    }

    /// For one of etcd's own texts, the Go client would use the code that etcd assigns to that text.
    #[test]
    fn the_reasons_to_fail_over_are_not_errors_of_etcd() {
        for reason in [BEHIND, CORRUPT] {
            assert_eq!(Error::from_message(reason), Error::Unmapped(reason.to_owned()));
            assert_eq!(fail_over(Data::Reads, reason).message(), reason);
            assert!(fail_over(Data::Lists, reason).message().ends_with("use another endpoint, or Range"));
        }
    }
}
