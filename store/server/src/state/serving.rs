//! Every reason why a member does not serve, and the operations that each one prevents. Pure: `store/health.rs` gathers the state.
//!
//! The state may change while a request waits. So it is checked at the admission (`api/grpc/admission.rs`), and again at each later step.

use quorate_api::Error;
use quorate_core::log::{MemberId, Term};
use quorate_core::standby::Phase;

/// The error for every request to a fenced member.
pub const FENCED: &str =
    "etcdserver: this member is fenced: its operator keeps it out of the cluster; use another endpoint";

pub(crate) const JOINING: &str =
    "etcdserver: this member is catching up with its cluster; try again, or use another endpoint";

pub(crate) const STALLED: &str =
    "etcdserver: this member cannot keep up with its cluster: check its disk, CPU and network; use another endpoint";

/// What decides whether a member serves. Client streams wait for changes of this value, so it holds nothing that a write changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServingState {
    /// 0 when unknown.
    pub leader: MemberId,
    pub term: Term,
    /// Whether there is another voter that clients can use.
    pub has_other_voters: bool,
    pub learner: bool,
    /// The member has neither joined the cluster since it started, nor stopped waiting for the others (`member/ready`).
    pub joining: bool,
    /// The operator has fenced the member off from raft.
    pub fenced: bool,
    /// A directory of the member was moved, or it has lost its WAL, so the next start would not find its writes. It is fenced off from raft too.
    pub moved: bool,
    /// The member has found corruption, of which other members may not know yet.
    pub corruption_detected: bool,
    /// The member has started without its database or a part of its WAL, so it does not even know the current users.
    pub incomplete: bool,
    /// `corruption_detected`, `incomplete`, or the member's CORRUPT alarm is raised.
    pub corrupt: bool,
    /// `corrupt`, or members diverge and it is unknown which is correct.
    pub quarantined: bool,
    /// The member waits for the leader's data, and applies nothing until then.
    pub rebuilding: bool,
    /// The member's disk is full, and the outcome of a write that waits for it would be unknown.
    pub lacks_space: bool,
    /// The member's disk is full, but other members can store writes.
    pub others_have_space: bool,
    /// The member's disk is or was full, and it has stopped following the leader.
    pub left_behind: bool,
    /// The member's disk hangs or it is far behind, while a majority of the others serves.
    pub stalled: bool,
    /// `None` for a primary that no standby has fenced.
    pub standby: Option<Replication>,
}

/// The state of a standby, or of a primary that a standby has fenced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Replication {
    /// `Primary` for a fenced primary.
    pub phase: Phase,
    /// Whether this member has `--standby-source`.
    pub has_source: bool,
    pub read_only: bool,
    /// Another standby has fenced the source.
    pub superseded: bool,
    /// The fence is final: another cluster is the primary, and this one does not follow it.
    pub replaced: bool,
    /// The source requires authentication, but its users could not be copied.
    pub denied: bool,
    /// The source has lost revisions that were replicated.
    pub diverged: bool,
    /// HashKV differs from the source's.
    pub mismatch: bool,
    /// The standby cannot follow until it is seeded again.
    pub needs_seed: bool,
    /// An unattached primary has fenced itself.
    pub self_fenced: bool,
}

/// A step of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Admitting any call of a client.
    Admit,
    /// Admitting a call that uses keys or leases.
    AdmitData,
    /// Admitting a call that copies the database.
    AdmitCopy,
    /// Accepting a user that the operator manages, and so may have revoked on the primary.
    AdmitManagedUser,
    /// Anything that etcd's learners reject.
    ServeAsVoter,
    /// Serving a watch, or a client that requires a leader.
    FollowLeader,
    /// Keeping a client's stream open.
    Stream,
    /// Anything that implies that this cluster is the primary or follows it: writes, watches, keep-alives and lease queries.
    ServeLive,
    /// Reading rows that will leave this member.
    ReadRows,
    /// Any proposal or ReadIndex round.
    UseRaft,
    /// Waiting until this member has applied an entry.
    AwaitApply,
    /// Proposing a client's write.
    Write,
    /// Proposing a write that needs space.
    Grow,
    /// Sending a write or a lease call to the primary, which may be this cluster.
    Forward,
    /// Renewing a lease in this cluster.
    Renew,
    /// Listing this member's own copy of the leases.
    ListLeases,
    /// A linearizable read of the primary's keys.
    ReadPrimary,
    /// The linearizable read of a health check.
    ProbeRead,
    /// The readiness check `current`.
    ProbeLag,
}

/// Why an operation is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
    Fenced,
    Moved,
    Joining,
    Repairing,
    Quarantined,
    Learner,
    LeftBehind,
    Stalled,
    Rebuilding,
    /// Other members have space.
    DiskFull,
    NoSpace,
    /// The cluster is a standby or was fenced by one, and this step cannot be forwarded.
    NotPrimary,
    NoSource,
    /// Primary and standby are exchanging their roles.
    Switching,
    Seeding,
    ReadOnly,
    Superseded,
    Replaced,
    Unattached,
    UsersUnknown,
    Diverged,
    Mismatch,
}

impl ServingState {
    /// Whether the member is receiving committed entries from a leader.
    pub fn follows(&self) -> bool {
        self.leader != 0 && !self.left_behind
    }

    /// Whether the cluster is known to continue without this member. Otherwise its data may be the best copy left.
    pub(crate) fn is_outdated(&self) -> bool {
        self.stalled || (self.left_behind && self.leader != 0)
    }

    pub(crate) fn is_raft_fenced(&self) -> bool {
        self.fenced || self.moved
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.standby.is_some_and(|standby| standby.phase != Phase::Primary)
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.standby.is_some_and(|standby| standby.superseded)
    }

    /// Returns the first reason that prevents the operation.
    #[inline]
    pub(crate) fn check(&self, operation: Operation) -> Result<(), Rejection> {
        use Operation::*;
        // Without `..`, so that a new field does not compile until it has a rule.
        let ServingState {
            leader: _,
            term: _,
            has_other_voters,
            corruption_detected,
            corrupt: _,
            incomplete,
            learner,
            joining,
            fenced,
            moved,
            quarantined,
            rebuilding,
            lacks_space,
            others_have_space,
            left_behind,
            stalled,
            standby,
        } = *self;
        let rule = |holds: bool, rejection: Rejection, prevented: &[Operation]| {
            if holds && prevented.contains(&operation) { Err(rejection) } else { Ok(()) }
        };
        rule(fenced, Rejection::Fenced, &[Admit, Stream, UseRaft, ProbeLag])?;
        rule(moved, Rejection::Moved, &[Admit, Stream, UseRaft, ProbeLag])?;
        // Its users and permissions may be stale, so it can authorize no call.
        rule(incomplete || (corruption_detected && rebuilding), Rejection::Repairing, &[Admit, ProbeRead, ProbeLag])?;
        // A quarantined member may never join, and must be reachable for its repair.
        rule(joining && !quarantined, Rejection::Joining, &[Admit, ProbeLag])?;
        // A read that was admitted just before the detection is retried at another member.
        rule(corruption_detected && has_other_voters, Rejection::Rebuilding, &[ReadRows])?;
        rule(quarantined, Rejection::Quarantined, &[AdmitData, Stream, ReadRows])?;
        let needs_current = [AdmitData, Stream, AwaitApply, Write, ProbeRead, ProbeLag];
        rule(stalled, Rejection::Stalled, &needs_current)?;
        rule(learner, Rejection::Learner, &[ServeAsVoter])?;
        rule(left_behind, Rejection::LeftBehind, &[FollowLeader, Write])?;
        rule(rebuilding, Rejection::Rebuilding, &[AwaitApply, Write])?;
        rule(lacks_space && others_have_space, Rejection::DiskFull, &[Grow])?;
        rule(lacks_space, Rejection::NoSpace, &[Grow])?;

        let Some(Replication {
            phase,
            has_source,
            read_only,
            superseded,
            replaced,
            denied,
            diverged,
            mismatch,
            needs_seed,
            self_fenced,
        }) = standby
        else {
            return Ok(());
        };
        rule(true, Rejection::NotPrimary, &[Renew])?;
        rule(denied, Rejection::UsersUnknown, &[AdmitData, AdmitCopy, ServeLive, ProbeRead, ProbeLag])?;
        let misleading = [AdmitManagedUser, ServeLive, Forward, ListLeases, ReadPrimary, ProbeRead, ProbeLag];
        rule(replaced && phase == Phase::Primary, Rejection::Replaced, &misleading)?;
        rule(replaced, Rejection::Superseded, &misleading)?;
        rule(self_fenced, Rejection::Unattached, &misleading)?;
        rule(!has_source && phase == Phase::Primary, Rejection::NotPrimary, &[Forward, ReadPrimary])?;
        rule(!has_source, Rejection::NoSource, &[Forward, ReadPrimary])?;
        rule(matches!(phase, Phase::Primary | Phase::Fencing), Rejection::Switching, &[Forward, ReadPrimary])?;
        let needs_keys = [AdmitData, AdmitCopy, Forward, ListLeases, ReadPrimary, ProbeRead, ProbeLag];
        rule(phase == Phase::Seeding, Rejection::Seeding, &needs_keys)?;
        rule(read_only, Rejection::ReadOnly, &[Forward])?;
        rule(superseded, Rejection::Superseded, &[Forward, ListLeases, ReadPrimary, ProbeRead])?;
        rule(diverged, Rejection::Diverged, &[AdmitManagedUser, Forward, ReadPrimary])?;
        rule(needs_seed, Rejection::Seeding, &[Forward, ReadPrimary, ProbeRead])?;
        rule(mismatch, Rejection::Mismatch, &[ReadPrimary, ProbeRead])
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Error {
        let text = match rejection {
            // etcd, whose fence is a CORRUPT alarm, returns the same error.
            Rejection::Quarantined | Rejection::NotPrimary => return Error::Corrupt,
            Rejection::Learner => return Error::NotSupportedForLearner,
            Rejection::NoSpace => return Error::NoSpace,
            // After this error, clients retry even a write at another endpoint.
            Rejection::LeftBehind
            | Rejection::Stalled
            | Rejection::Rebuilding
            | Rejection::DiskFull
            | Rejection::Switching => {
                return Error::NoConnection;
            }
            Rejection::Fenced => FENCED,
            Rejection::Moved => {
                "etcdserver: a directory of this member was moved; move it back, or use another endpoint"
            }
            Rejection::Joining => JOINING,
            Rejection::Repairing => "etcdserver: this member is repairing its corrupt data; use another endpoint",
            Rejection::NoSource => "etcdserver: this cluster is a standby, but this member has no --standby-source",
            Rejection::Seeding => quorate_api::SEEDING,
            Rejection::ReadOnly => {
                "etcdserver: this cluster is a read-only standby: send the request to its source, or promote it first"
            }
            Rejection::Superseded => {
                "etcdserver: another standby has fenced the source of this standby: use the promoted cluster"
            }
            Rejection::Replaced => {
                "etcdserver: this cluster is fenced, because a standby was promoted in its place: use the promoted cluster"
            }
            Rejection::Unattached => {
                "etcdserver: this cluster is fenced, because it was recovered and has met another primary; see `quoratectl standby status`"
            }
            Rejection::UsersUnknown => {
                "etcdserver: this standby cannot copy the users of its source: see its log. It needs free space, and --standby-user or --standby-cert"
            }
            Rejection::Diverged => {
                "etcdserver: this standby has stopped following, because it was restored, is rejoining, or its source has lost revisions; see \
                 `quoratectl standby status`"
            }
            Rejection::Mismatch => {
                "etcdserver: the data of this standby differs from its source; see `quoratectl standby status`"
            }
        };
        Error::Unmapped(text.to_owned())
    }
}
