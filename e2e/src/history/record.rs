//! The records of a history: operations (with start, end and outcome), events, and leases. All times are measured by one clock from the
//! start of the run.

pub use crate::compat::in_history_record::*;

use std::hash::Hasher;
use std::time::Duration;

use bytes::Bytes;

/// One request of one client. `end` is the time at which the client stopped waiting for the response.
#[derive(Debug, Clone)]
pub struct Operation {
    pub client: u32,
    pub start: Duration,
    pub end: Duration,
    pub request: Request,
    pub outcome: Outcome,
}

#[derive(Debug, Clone)]
pub enum Request {
    Write(Write),
    /// Reads the keys from `from` to before `end`, or only the key `from` if `end` is empty. Revision 0 means the newest one.
    Read {
        from: Bytes,
        end: Bytes,
        revision: i64,
        serializable: bool,
    },
}

/// A transaction that writes. It writes no key twice.
#[derive(Debug, Clone, Default)]
pub struct Write {
    /// The transaction writes only if the key has this mod revision (0: if the key does not exist).
    pub only_if: Option<(Bytes, i64)>,
    pub puts: Vec<Put>,
    pub deletes: Vec<Bytes>,
}

#[derive(Debug, Clone)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    /// The ID of the lease; 0 means none.
    pub lease: i64,
}

#[derive(Debug, Clone)]
pub enum Outcome {
    Done(Response),
    /// The response guarantees that the request was not executed and never will be.
    Refused,
    /// There was no response, or one that does not show whether the request was executed. It may still be executed
    /// later.
    Unknown,
}

/// The content of a response. `revision` is that of the header.
#[derive(Debug, Clone)]
pub enum Response {
    /// `held` is whether the condition was true, and `deleted` how many keys were deleted according to the response. If
    /// the write changed nothing, `revision` is that of the state that it saw.
    Written {
        revision: i64,
        held: bool,
        deleted: u64,
    },
    Rows {
        revision: i64,
        rows: Vec<SeenRow>,
    },
}

impl Response {
    pub fn revision(&self) -> i64 {
        match self {
            Response::Written { revision, .. } | Response::Rows { revision, .. } => *revision,
        }
    }
}

/// A row of a response. The digest covers all its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenRow {
    pub key: Bytes,
    pub digest: u64,
}

/// A key's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub value: Bytes,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

/// A change of one key at one revision; without a row it is a delete.
#[derive(Debug, Clone)]
pub struct Event {
    pub revision: i64,
    pub key: Bytes,
    pub row: Option<Row>,
    /// The time at which the event was received. It happened before that.
    pub seen: Duration,
}

/// A lease, as the client that keeps it knows it.
#[derive(Debug, Clone)]
pub struct Lease {
    pub id: i64,
    /// The TTL that the server granted.
    pub ttl: Duration,
    /// The start of each acknowledged renewal; the first is the grant. After each of them the lease must live for at least one TTL.
    pub renewed: Vec<Duration>,
    /// The time at which the first request to revoke it was sent.
    pub revoked: Option<Duration>,
}

/// A hash of an event's or a row's key, value and counters.
pub fn digest(key: &[u8], row: Option<&Row>) -> u64 {
    // This hasher gives the same result each time within a process, and digests are never stored.
    let mut hasher = std::hash::DefaultHasher::new();
    hasher.write(key);
    hasher.write_usize(key.len());
    if let Some(row) = row {
        hasher.write(&row.value);
        for number in [row.create_revision, row.mod_revision, row.version, row.lease] {
            hasher.write_i64(number);
        }
    }
    hasher.finish()
}
