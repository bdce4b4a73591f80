//! The history of keys for people: when each revision was committed and by whom, and reads that reach below the compact revision.
//!
//! A compaction only raises a watermark, so a member retains history by letting its sweep lag (`retention`). `log` and `diff` read whatever
//! the sweep has not reached. `apply/history.rs` writes the rows of `meta`:
//!
//! | key | value |
//! |---|---|
//! | `ha` ∥ first revision | the commits of consecutive revisions (`block`) |
//! | `hp` | the revision below which history is purged |
//! | `hr` | the retention that each member asks for (`settings`) |
//! | `hs` | the Raft index of the last purge |
//!
//! Invariant: these rows are part of no hash, snapshot or backup, and earlier versions ignore them.

mod block;
mod commits;
mod diff;
mod log;
mod retention;
mod settings;
mod state;

pub(crate) use block::Author;
pub(crate) use commits::sweep_commits;
pub use commits::{oldest_time_ms, revision_at};
pub use diff::diff;
pub use log::{PageLimits, log};
pub use retention::{RetentionLimits, oldest_revision, retain_from, retained_bytes};
pub use settings::{RetentionSetting, RetentionSettings};
pub use state::purge_index;
pub(crate) use state::{HistoryState, purge_index_row};

use crate::mvcc;

/// Why the history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "the state at revision {revision} is no longer in this member's history, which starts at revision {oldest}: use a later \
         point or a backup, and raise --history-retention to keep more"
    )]
    NotRetained { revision: i64, oldest: i64 },
    #[error("revision {revision} does not exist yet: the newest revision is {newest}")]
    FutureRevision { revision: i64, newest: i64 },
    #[error("the revisions are in the wrong order: {from} is after {to}")]
    Backwards { from: i64, to: i64 },
    #[error(transparent)]
    Rows(#[from] mvcc::Error),
}

/// The revisions at which a view can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Readable {
    pub oldest: i64,
    pub newest: i64,
}

impl Readable {
    /// Returns the revision, or the newest one for 0.
    ///
    /// # Errors
    /// The revision cannot be read.
    pub fn check(self, revision: i64) -> Result<i64, Error> {
        match revision {
            0 => Ok(self.newest),
            _ if revision < self.oldest => Err(Error::NotRetained { revision, oldest: self.oldest }),
            _ if revision > self.newest => Err(Error::FutureRevision { revision, newest: self.newest }),
            _ => Ok(revision),
        }
    }

    /// Checks both ends of a period.
    fn check_period(self, from: i64, to: i64) -> Result<(i64, i64), Error> {
        let (from, to) = (self.check(from)?, self.check(to)?);
        if from > to { Err(Error::Backwards { from, to }) } else { Ok((from, to)) }
    }
}

#[cfg(test)]
mod tests;
