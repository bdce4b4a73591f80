//! Why a standby's leader cannot do a piece of its work now. Everything is retried, except within a promotion.

use std::io;

use quorate_api::Error as ApiError;
use quorate_core::log::MemberId;
use quorate_core::mvcc;
use quorate_core::standby::continuity::Divergence;
use quorate_core::standby::replication::ReplicationError;
use quorate_core::standby::{Gap, SeedError, peers, promotion};

use super::SourceError;
use crate::etcd::snapshot::{import, source};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Local(#[from] ApiError),
    #[error(transparent)]
    Rows(#[from] mvcc::Error),
    #[error("cannot store the source's snapshot: {0}")]
    Download(#[from] io::Error),
    #[error("the source's snapshot is unusable: {0}")]
    File(#[from] source::Error),
    #[error(transparent)]
    Import(#[from] import::Error),
    #[error("the source's snapshot has a malformed row in the bucket {0}")]
    Row(&'static str),
    #[error(transparent)]
    Seed(#[from] SeedError),
    #[error(transparent)]
    Promotion(#[from] promotion::Error),
    #[error(
        "--standby-source also names cluster {0:x}, which accepts writes and is not the source. A promotion would fence it: remove its endpoints"
    )]
    OtherPrimary(u64),
    #[error("the source has compacted revisions that were not replicated yet")]
    Compacted,
    #[error(transparent)]
    Divergence(#[from] Divergence),
    #[error(
        "the source lacks data of this standby, so replication has stopped: run `quoratectl standby rejoin`, or promote this standby with --force"
    )]
    Diverged,
    #[error("the source's history has not been verified since the last reconnection; see `quoratectl standby status`")]
    Unverified,
    #[error("cannot export the standby's data before it is seeded again: {0}")]
    Export(String),
    #[error(
        "seeding the standby again needs {needed} bytes, but {free} are free: enlarge the volumes, delete exports, or run `quoratectl standby rejoin`"
    )]
    NoSpace { needed: u64, free: u64 },
    #[error("member {0:x}: {1}")]
    Member(MemberId, String),
    #[error("too few members have prepared the new seeding")]
    TaskIncomplete,
    #[error("the keys at revision {0} differ from those in the source")]
    KeysDiffer(i64),
    #[error("the source's leases changed during the promotion; retry")]
    LeasesDiffer,
    #[error("the source's users or roles have changed since they were checked; retry")]
    UsersChanged,
    #[error("HashKV at revision {revision} is {found}, but {expected} in the source")]
    Mismatch { revision: i64, found: u32, expected: u32 },
    #[error(
        "the hashes cannot be compared, because the source keeps compacting or its member lags; retry, or use --skip-hash-check"
    )]
    Incomparable,
    #[error(
        "the source's members {one} and {other} have different hashes at revision {revision}: repair the source, and create the standby again"
    )]
    MembersDiffer { one: String, other: String, revision: i64 },
    #[error(
        "the source's endpoints {one} and {other} list different members. If they are separate clusters with one ID, stop the wrong one; otherwise retry"
    )]
    SourceIsSplit { one: String, other: String },
    #[error("{0}: move these clients to the standby, or use --allow-clients")]
    Clients(String),
    #[error("this cluster cannot accept writes as a primary: {0}")]
    NotWritable(&'static str),
    #[error("the standby is {0} revisions behind, and does not catch up; see `quoratectl standby status`")]
    Behind(i64),
    #[error("the source is itself a standby: promote that one first, or retry if the roles have just been switched")]
    SourceIsStandby,
    #[error("the source has lost its data, and waits to be seeded: promote this standby with --force")]
    SourceIsEmpty,
    #[error(transparent)]
    NoSource(#[from] peers::NoSource),
}

impl ReplicationError for Error {
    fn is_compacted(&self) -> bool {
        matches!(self, Error::Compacted)
    }

    fn is_unreachable(&self) -> bool {
        matches!(self, Error::Source(SourceError::Unreachable(_)))
    }
}

impl From<Gap> for Error {
    fn from(_: Gap) -> Error {
        Error::Compacted
    }
}

impl From<quorate_bolt::Error> for Error {
    fn from(error: quorate_bolt::Error) -> Error {
        Error::Import(error.into())
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Error {
        Error::Source(SourceError::of(&status))
    }
}
