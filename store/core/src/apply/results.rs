//! What applying entries produces: the outcome of each command, and the changes that the server must write and publish.

use std::sync::Arc;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;

use super::{AppliedIndex, TokenChange};
use crate::auth::Auth;
use crate::backend::WriteBatch;
use crate::command::CommandId;
use crate::log::{ConfState, Index};
use crate::membership::Refused;
use crate::mvcc::{Event, LeftOut};

/// The result of one command.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    pub id: CommandId,
    /// etcd's name of the request; `None` for requests that etcd does not have.
    pub kind: Option<&'static str>,
    pub result: Result<Response, ApiError>,
}

/// The response to a command. Only the revision is set in the header.
#[derive(Debug, Clone, PartialEq)]
pub enum Response {
    Put(pb::PutResponse),
    DeleteRange(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Compact(pb::CompactionResponse),
    LeaseGrant(pb::LeaseGrantResponse),
    LeaseRevoke(pb::LeaseRevokeResponse),
    Alarm(pb::AlarmResponse),
    /// The response to a change of users or roles, which has only a header.
    Auth(Option<pb::ResponseHeader>),
    Authenticate(pb::AuthenticateResponse),
    /// The command was applied and has no response. Also used for a stale lease expiry, which has no effect.
    Done,
}

/// The result of a membership change.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeOutcome {
    pub id: CommandId,
    /// The configuration that raft must use now, or why nothing changed.
    pub result: Result<ConfState, Refused>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseChange {
    Granted {
        id: i64,
        ttl_seconds: i64,
        /// Raft index of the grant. It distinguishes this lease from others with the same id.
        grant_index: Index,
    },
    Revoked {
        id: i64,
    },
}

/// A compaction that was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// The previous watermark; -1 = none.
    pub previous: i64,
    pub revision: i64,
}

/// The results of a turn.
#[derive(Debug)]
pub struct Applied {
    /// The changes, which must be written atomically. They include the applied index and term.
    pub batch: WriteBatch,
    /// One outcome for each command, in order.
    pub outcomes: Vec<Outcome>,
    /// Ascending by revision.
    pub events: Vec<Event>,
    /// Revisions whose events exceed the turn's memory limit (`TurnMemoryLimits`), in order. They are omitted from `events`;
    /// watchers read them from the log.
    pub left_out: Vec<LeftOut>,
    /// Total size of the keys and values that were put.
    pub put_bytes: u64,
    /// Changes of leases, in order. A lease may be granted and revoked in the same turn.
    pub leases: Vec<LeaseChange>,
    /// The outcome of a membership change, which is always applied in a separate turn.
    pub change: Option<ChangeOutcome>,
    /// The last entry.
    pub at: AppliedIndex,
    pub revision: i64,
    pub compact_revision: i64,
    pub alarms_changed: bool,
    /// The new users and roles, if they changed. They must take effect before the batch is written: otherwise a client could use a
    /// permission that was just revoked to read data written after that.
    pub auth: Option<Arc<Auth>>,
    /// In order.
    pub tokens: Vec<TokenChange>,
    /// Whether members, or the data that they publish, have changed.
    pub members_changed: bool,
    /// In order.
    pub compactions: Vec<Compaction>,
    /// The highest size in use during this turn. A compaction in the same turn may have lowered it afterwards.
    pub size_peak_bytes: u64,
    /// The net change in the number of live keys.
    pub keys_change: i64,
    /// A write exceeded the quota. The caller must propose a NOSPACE alarm for its member, unless it already has.
    pub no_space: bool,
    /// A standby was seeded or promoted by force, so `events` are not the consecutive changes that watchers expect.
    pub skips_history: bool,
}
