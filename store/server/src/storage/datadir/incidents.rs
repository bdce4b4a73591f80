//! The directory `corrupt`, with one subdirectory for each repair: `pending`, or the Unix time in milliseconds at which it ended. Each has
//! the file `REASON`. The newest also keeps the files that the reason names, for diagnosis.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Directory, Error, atomic, create, names, remove};
use crate::storage::wal;
use crate::sys::clock::{millis, since_1970};

const INCIDENTS: &str = "corrupt";
const PENDING: &str = "pending";
const REASON: &str = "REASON";
/// A disk that needs more repairs than this within the window is failing.
pub(crate) const REPAIRS_MAX: usize = 3;
const WINDOW: Duration = Duration::from_hours(24);
/// Samples hold values that clients may have deleted since.
const RETENTION: Duration = Duration::from_hours(7 * 24);

/// The completed repairs of a data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RepairHistory {
    /// Repairs in the last 24 hours.
    pub recent: usize,
    pub last_unix_ms: Option<u64>,
}

impl RepairHistory {
    pub fn is_at_limit(self) -> bool {
        self.recent >= REPAIRS_MAX
    }
}

impl Directory {
    pub(crate) fn incidents(&self) -> PathBuf {
        self.member_dir().join(INCIDENTS)
    }

    /// Records why a repair starts, and links the files of `parent` that the reason names. A WAL on another volume yields no sample.
    pub(crate) fn begin_incident(&self, reason: &str, parent: &Path) -> Result<(), Error> {
        let pending = self.incidents().join(PENDING);
        create(&pending)?;
        for name in names(parent)?.iter().filter(|name| reason.contains(*name)) {
            let _ = std::fs::hard_link(parent.join(name), pending.join(name));
        }
        atomic::replace(&pending, REASON, format!("{reason}\n").as_bytes())
    }

    /// Counts a repair, and deletes the older samples.
    pub(crate) fn end_incident(&self) -> Result<(), Error> {
        let (parent, pending) = (self.incidents(), self.incidents().join(PENDING));
        self.remove_samples()?;
        create(&pending)?;
        std::fs::rename(&pending, parent.join(millis(since_1970()).to_string()))
            .map_err(Error::writing("renaming", &pending))
    }

    pub(crate) fn has_pending_incident(&self) -> bool {
        self.incidents().join(PENDING).exists()
    }

    /// Deletes the samples of all completed repairs.
    pub(crate) fn remove_samples(&self) -> Result<(), Error> {
        for path in self.incident_times()?.iter().map(|time| self.incidents().join(time.to_string())) {
            names(&path)?.iter().filter(|name| *name != REASON).try_for_each(|name| remove(&path.join(name)))?;
        }
        Ok(())
    }

    fn incident_times(&self) -> Result<Vec<u64>, Error> {
        Ok(names(&self.incidents())?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Also deletes the incidents that have expired.
    pub(crate) fn repair_history(&self) -> Result<RepairHistory, Error> {
        let age = |time: &u64| since_1970().abs_diff(Duration::from_millis(*time));
        let (kept, expired): (Vec<u64>, Vec<u64>) =
            self.incident_times()?.into_iter().partition(|time| age(time) < RETENTION);
        expired.iter().try_for_each(|time| remove(&self.incidents().join(time.to_string())))?;
        Ok(RepairHistory {
            recent: kept.iter().filter(|time| age(time) < WINDOW).count(),
            last_unix_ms: kept.into_iter().max(),
        })
    }

    /// Durably records whether the WAL may lack what this member has acknowledged.
    pub(crate) fn set_recovering_log(&self, recovering: bool) -> Result<(), Error> {
        self.update(|member| {
            member.recovering_log = recovering;
            Ok(())
        })
    }

    /// Deletes the segments that a recovered WAL has replaced.
    pub(crate) fn remove_corrupt_log(&self) -> Result<(), Error> {
        remove(&self.log().join(wal::SET_ASIDE))
    }

    /// Deletes the databases before the one in use. A database that could not be opened has no handle that would delete it.
    pub(crate) fn remove_older_databases(&self) -> Result<(), Error> {
        let (parent, current) = (self.databases(), self.database()?);
        names(&parent)?
            .iter()
            .filter(|name| super::is_database_entry(name) && **name < current)
            .try_for_each(|name| remove(&parent.join(name)))
    }
}
