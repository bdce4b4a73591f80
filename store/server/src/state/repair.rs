//! The state of this member's self-repair. `store/corruption.rs` changes it, and `maintenance/repair_record.rs` stores the changes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quorate_core::integrity::Report;
use quorate_core::log::MemberId;
use tokio::sync::{mpsc, watch};

use crate::peer::SpaceShortage;
use crate::storage::datadir::{Directory, REPAIRS_MAX, RepairHistory};

/// A repair makes at most four changes, and the next one needs a working disk.
const CHANGES_MAX: usize = 16;

/// What a member found when it opened its data.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Why the database must not be served.
    pub corruption: Option<String>,
    /// The member runs on an empty placeholder.
    pub without_database: bool,
    pub recovering_log: bool,
    pub history: RepairHistory,
}

/// What must be stored in the data directory.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Quarantined { database: PathBuf, reason: String },
    PlaceholderReplaced,
    LogRecovered,
    Completed,
}

pub(crate) struct SelfRepair {
    /// `--self-repair`.
    pub(super) is_enabled: bool,
    pub(super) without_database: AtomicBool,
    pub(super) recovering_log: AtomicBool,
    pub(super) is_source_chosen: AtomicBool,
    pub(super) is_rebuild_requested: AtomicBool,
    pub(super) disputes: watch::Sender<BTreeMap<MemberId, Report>>,
    pub(super) directory: Directory,
    progress: Mutex<Progress>,
    changes: mpsc::Sender<Change>,
}

#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub began: Instant,
    pub history: RepairHistory,
}

impl Progress {
    /// The status of a database repair that has a source.
    pub fn database_status(self, shortage: SpaceShortage) -> RepairStatus {
        if self.history.is_at_limit() {
            RepairStatus::Limit
        } else if shortage.found >= Some(self.began) {
            RepairStatus::NoSpace(shortage)
        } else {
            RepairStatus::Database
        }
    }
}

impl SelfRepair {
    pub fn new(is_enabled: bool, directory: Directory, findings: &Findings) -> (SelfRepair, mpsc::Receiver<Change>) {
        let (changes, receiver) = mpsc::channel(CHANGES_MAX);
        let repair = SelfRepair {
            is_enabled,
            without_database: findings.without_database.into(),
            recovering_log: findings.recovering_log.into(),
            is_source_chosen: false.into(),
            is_rebuild_requested: false.into(),
            disputes: watch::Sender::default(),
            directory,
            progress: Mutex::new(Progress { began: Instant::now(), history: findings.history }),
            changes,
        };
        (repair, receiver)
    }

    #[inline]
    pub(super) fn is_incomplete(&self) -> bool {
        self.without_database.load(Ordering::Acquire) || self.recovering_log.load(Ordering::Acquire)
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn store(&self, change: Change) {
        if let Err(error) = self.changes.try_send(change) {
            tracing::warn!(%error, "cannot record a step of a repair");
        }
    }
}

/// What an unfinished repair is waiting for.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum RepairStatus {
    #[error(
        "self-repair is waiting for the leader's snapshot to replace this member's corrupt database; if this lasts, check the leader's status and log. A CORRUPT alarm there means that the other members disagree"
    )]
    Database,
    #[error("self-repair is fetching the entries that this member's WAL has lost")]
    Log,
    #[error(
        "self-repair is blocked, because no intact member is leader: start the other members, and check the alarms and this \
         member's peer URL. After a temporary storage outage, restart this member. If a majority is lost or corrupt, recover \
         the quorum from an intact member, or restore a backup"
    )]
    NoSource,
    #[error(
        "self-repair is blocked, because the snapshot needs {} bytes and the volume has {} bytes free: expand the volume, or replace this member",
        .0.needed_bytes, .0.free_bytes
    )]
    NoSpace(SpaceShortage),
    #[error(
        "self-repair has stopped after {REPAIRS_MAX} repairs in 24 hours: replace this member and its disk, or delete member/corrupt in its \
         data directory to allow more"
    )]
    Limit,
}

impl RepairStatus {
    pub fn is_blocked(self) -> bool {
        !matches!(self, RepairStatus::Database | RepairStatus::Log)
    }

    /// Whether a new volume would help.
    pub fn needs_replacement(self) -> bool {
        matches!(self, RepairStatus::NoSpace(_) | RepairStatus::Limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_from_before_the_repair_causes_no_replacement() {
        let found = Instant::now();
        let shortage = SpaceShortage { needed_bytes: 2, free_bytes: 1, found: Some(found) };
        let status = |began| Progress { began, history: RepairHistory::default() }.database_status(shortage);
        assert!(status(found).needs_replacement());
        assert!(!status(found + std::time::Duration::from_secs(1)).needs_replacement());
    }
}
