//! The multi-version key store: the row layout and everything that reads it. All functions are pure and work on any
//! `backend::View`. Rows are written only by `apply` (commands) and by the batches of [`sweep`].
//!
//! The semantics follow etcd's mvcc store; the layout is specific to Quorate (`keys`, `rows`). The watermark is the
//! compact revision.

mod compaction_hashes;
mod count_index;
mod crc;
mod dump;
mod events;
pub(crate) mod hash;
mod hash_all;
mod interval;
mod key_count;
pub(crate) mod keys;
mod list;
mod peak;
mod point;
pub(crate) mod read;
mod recent_values;
pub(crate) mod rows;
pub(crate) mod runs;
mod scrub;
pub(crate) mod size;
mod sweep;
mod tree;
pub(crate) mod txn;
mod value_cursor;
mod versions;
pub(crate) mod walk;

pub use crate::compat::in_mvcc::*;
pub use compaction_hashes::CompactionHashes;
pub use count_index::{Count, CountIndex, CountLimits};
pub use dump::Decoded;
pub use events::{
    Change, Event, EventKind, EventLimits, Events, Interest, LeftOut, events, events_where, value_before,
};
pub(crate) use events::{Collector, Keyless, walk_log};
pub use hash::{HashKv, hash_compaction, hash_kv};
pub use hash_all::hash_all;
pub use interval::Interval;
pub use key_count::KeyCount;
pub use keys::APPLIED_KEY;
pub use list::{List, ListTail, is_list, list, list_head};
pub use peak::Peak;
pub use point::{is_point, point};
pub use read::{count, lookup, range, range_part, range_uncounted, value_at};
pub use recent_values::RecentValues;
pub use rows::{KeyRow, LogKind, LogRow, Superseded};
pub use scrub::{Scrub, ScrubLimits, first_lost_revision, scrub, verify_rows};
pub use size::{BASE_BYTES, logical_bytes};
pub use sweep::{Position, Sweep, sweep};
pub use tree::{browse, group_of, sizes};
pub use txn::{is_read_only, is_serializable, txn_read};
pub use versions::{Version, Wanted, recently_put, versions};

use quorate_api::Error as ApiError;

use crate::backend::{self, Family, View};

/// Identifies one key change: the main revision of its command, and its position among that command's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision {
    pub main: i64,
    /// Starts at 0. Invariant: below 2³², which the size limit of a command guarantees with a wide margin.
    pub sub: i64,
}

impl Revision {
    pub fn new(main: i64, sub: i64) -> Revision {
        Revision { main, sub }
    }
}

/// The newest revision of a view, and its watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct State {
    /// 1 in an empty store.
    pub revision: i64,
    /// Reads below it fail; -1 before the first compaction.
    pub compact_revision: i64,
}

impl Default for State {
    fn default() -> Self {
        State { revision: 1, compact_revision: -1 }
    }
}

impl State {
    /// Reads the state from the view itself, so that a snapshot has its own revision.
    ///
    /// # Errors
    /// A backend error or a malformed row.
    pub fn load(view: &dyn View) -> Result<State, Error> {
        Ok(rows::Core::load(view)?.state)
    }

    /// The revision at which to read for a request of `revision` (0 or less = the newest), or why it cannot be read.
    fn readable(&self, revision: i64) -> Result<i64, Error> {
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        let revision = if revision <= 0 { self.revision } else { revision };
        if revision < self.compact_revision {
            return Err(Error::Compacted);
        }
        Ok(revision)
    }
}

/// Why a read fails.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The revision is below the watermark. Reading exactly at the watermark is possible.
    #[error("{}", ApiError::Compacted)]
    Compacted,
    #[error("{}", ApiError::FutureRev)]
    FutureRevision,
    /// There is not enough memory for the response (`View::admits`).
    #[error("{}", ApiError::RequestTooManyRequests)]
    NoRoom,
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// A row that this version would not have written.
    #[error("row {key} of column family {family}: {reason}; this member's data is corrupt: rebuild it from the others")]
    Malformed { family: &'static str, key: String, reason: &'static str },
}

impl Error {
    pub(crate) fn malformed(family: Family, key: &[u8], reason: &'static str) -> Error {
        let key = key.iter().map(|byte| format!("{byte:02x}")).collect();
        Error::Malformed { family: family.name(), key, reason }
    }

    /// Whether the error indicates corrupt data. `is_corruption` classifies backend errors.
    pub fn is_corruption(&self, is_corruption: impl FnOnce(&str) -> bool) -> bool {
        match self {
            Error::Malformed { .. } => true,
            Error::Backend(failed) => is_corruption(&failed.reason),
            Error::Compacted | Error::FutureRevision | Error::NoRoom => false,
        }
    }

    /// The error for the client; `None` if the database is at fault rather than the request.
    pub fn for_client(&self) -> Option<ApiError> {
        match self {
            Error::Compacted => Some(ApiError::Compacted),
            Error::FutureRevision => Some(ApiError::FutureRev),
            Error::NoRoom => Some(ApiError::RequestTooManyRequests),
            Error::Backend(_) | Error::Malformed { .. } => None,
        }
    }
}
