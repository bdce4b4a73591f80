//! Opens a member's data although a part of it is corrupt, and restarts a member that cannot repair itself while it runs.
//! Design: `docs/design/repair.md`.

use std::time::Duration;

use quorate_core::apply::{self, Machine};
use quorate_core::integrity::RepairPolicy;
use quorate_core::mvcc::Peak;
use quorate_core::replica::Loss;
use quorate_core::wal_format;

use super::Error;
use super::own_database::ensure_own_database;
use crate::config::Config;
use crate::raft::fatal::Fatal;
use crate::state::repair::Findings;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory, labels};
use crate::storage::rocksdb::{self, Backend};
use crate::storage::snapshot::{OnDisk, StartError};
use crate::storage::wal::{self, Synced, set_aside};

/// Peers redial at least once a second.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// What an error at startup shows to be corrupt.
#[derive(Debug, PartialEq, Eq)]
enum Part {
    Database,
    Log,
}

/// `None` for everything else, such as a later format, a wrong flag or a full disk. `had_log`: this member has used the WAL directory, so it
/// is not a missing mount.
fn corrupt_part(error: &Error, had_log: bool) -> Option<Part> {
    use wal_format::Error::{Late, Short, Synced};
    let database_if = |is_corrupt: bool| is_corrupt.then_some(Part::Database);
    match error {
        Error::Start(error) => match error {
            StartError::Backend(error) => database_if(error.is_corruption()),
            StartError::Read(_) | StartError::SnapshotMissing { .. } | StartError::DatabaseOld { .. } => {
                database_if(error.is_permanent())
            }
            StartError::SnapshotBad { source, .. } => database_if(source.is_permanent() || source.is_lost_file()),
            // Whichever of the two has lost the entries between them, the end of the log is intact.
            StartError::Wal(wal::Error::Scan(Late { .. })) => Some(Part::Database),
            StartError::Wal(wal::Error::Scan(Short { .. } | Synced { .. })) => Some(Part::Log),
            StartError::Wal(error) => wal::is_corruption(error).then_some(Part::Log),
            StartError::Directory(datadir::Error::LogLost { .. }) => had_log.then_some(Part::Log),
            StartError::Directory(_) | StartError::SnapshotWaits { .. } => None,
        },
        // A malformed row with a valid checksum may be from a later version.
        Error::State(error) => {
            database_if(error.store_failure().is_some_and(|error| rocksdb::is_corruption(&error.reason)))
        }
        _ => None,
    }
}

/// An error's text without its remedy, which is for a member that does not repair itself.
fn cause(error: &Error) -> String {
    let text = error.to_string();
    let remedies =
        ["; rebuild this member", ": check --wal-dir", ". Stop that process", "; the member stops", "; check the disk"];
    text[..remedies.iter().filter_map(|remedy| text.find(remedy)).min().unwrap_or(text.len())].to_owned()
}

/// Opens the database, the WAL and the state machine, and replaces what is corrupt as far as the policy allows.
pub(super) fn open(
    config: &Config,
    directory: &Directory,
    log: wal::Options,
) -> Result<(OnDisk, Machine, Findings), Error> {
    // A member that is about to continue alone has no other copy.
    let is_forced =
        super::recovery::forced::is_requested(config, directory) || directory.member().pending_recovery().is_some();
    let mut policy = if config.self_repair && !is_forced { directory.repair_policy() } else { RepairPolicy::default() };
    let (database, options) =
        (directory.databases().join(directory.database()?), rocksdb::Options::for_budget(config.memory_budget_bytes));
    ensure_own_database(directory, &database)?;
    let mut corruption = labels::quarantine_reason(&database);
    if let Some(reason) = corruption.clone().filter(|_| is_forced) {
        return Err(Error::Quarantined { reason });
    }
    if !is_forced && directory.member().recovering_log {
        set_aside::reverse(directory.log())?;
    }
    set_aside::move_back(directory.log(), || directory.set_recovering_log(false).map_err(Error::from))?;
    let set_aside = directory.log().join(wal::SET_ASIDE);
    if is_forced && directory.member().recovering_log && set_aside.exists() {
        return Err(Error::LogSetAside { path: set_aside });
    }
    let synced = Synced::read(directory.log(), log.identity);
    let required_group = synced.filter(|_| directory.repair_policy().metadata && !is_forced).unwrap_or_default().group;
    // Each part is replaced at most once.
    let (on_disk, machine) = loop {
        let without_database = policy.database && corruption.is_some();
        let opened = match without_database {
            true => OnDisk::open_without_database(directory, options, log),
            // A recovering WAL has lost data wherever it ends.
            false if directory.member().recovering_log && !is_forced => {
                OnDisk::open_expecting(directory, options, log, u64::MAX)
            }
            false => OnDisk::open_expecting(directory, options, log, required_group),
        };
        let error = match opened.map_err(Error::from).and_then(with_machine) {
            Ok(opened) => break opened,
            Err(error) => error,
        };
        match corrupt_part(&error, synced.is_some() || directory.member().recovering_log) {
            Some(Part::Database) if policy.database && !without_database => {
                directory.begin_incident(corruption.insert(cause(&error)), &database)?;
            }
            Some(Part::Log) if std::mem::take(&mut policy.log) => {
                if matches!(error, Error::Start(StartError::Wal(wal::Error::Io { .. })))
                    && !directory.member().recovering_log
                {
                    set_aside::begin_reversible(directory.log())?;
                }
                begin_log_recovery(directory, &error)?;
                let applied = match without_database {
                    true => (0, 0),
                    false => Backend::stored_applied(&database).map_err(StartError::from)?,
                };
                wal::restart(directory.log(), log, applied)?;
            }
            _ => return Err(error),
        }
    };
    let (synced, last) = (synced.unwrap_or_default().group, on_disk.log_state.last_group);
    if is_forced && (synced > last || directory.member().recovering_log) {
        tracing::error!(
            "the new cluster may lack writes that this member had acknowledged, because its WAL has lost data"
        );
    }
    if required_group > last && !directory.member().recovering_log {
        let error = Error::LogTruncated { path: directory.log().join(wal::SYNCED_FILE), synced, last };
        if !policy.log {
            return Err(error);
        }
        begin_log_recovery(directory, &error)?;
    }
    let recovering_log = directory.member().recovering_log && !is_forced;
    if corruption.is_none() && !recovering_log && directory.has_pending_incident() {
        // The previous process stopped right after its repair.
        directory.end_incident()?;
    }
    if corruption.is_none() && !on_disk.backend.path().ends_with(datadir::FIRST_DATABASE) {
        on_disk.backend.assume_unknown_source(machine.revision());
    }
    let (without_database, history) = (policy.database && corruption.is_some(), directory.repair_history()?);
    if recovering_log && history.is_at_limit() {
        // The WAL still recovers, because the quorum may need this member until it is replaced.
        corruption.get_or_insert_with(|| "its disk keeps losing data".to_owned());
    }
    if let Some(error) = &corruption {
        tracing::error!(error, "this member's database is quarantined, and is not served until it is replaced");
    }
    Ok((on_disk, machine, Findings { corruption, without_database, recovering_log, history }))
}

/// Reads every row that a start needs.
fn with_machine(on_disk: OnDisk) -> Result<(OnDisk, Machine), Error> {
    let machine = Machine::open(&on_disk.backend.live())?;
    Peak::load(&on_disk.backend.live(), machine.size_in_use_bytes()).map_err(apply::Error::from)?;
    Ok((on_disk, machine))
}

fn begin_log_recovery(directory: &Directory, error: &Error) -> Result<(), datadir::Error> {
    let error = cause(error);
    tracing::error!(
        error,
        "this member's WAL has lost data; it does not vote until it has recovered from the other members"
    );
    directory.set_recovering_log(true)?;
    directory.begin_incident(&error, directory.log())
}

/// Gives the peers time to dial a member that has just started, before its listeners close.
pub(super) async fn wait_until_dialed(store: &Store) {
    let _ = tokio::time::timeout(DIAL_TIMEOUT, store.peers().is_dialed().wait_for(|is_dialed| *is_dialed)).await;
}

/// If a restart can repair what has stopped this member, records that for the next start and returns true.
pub(super) fn prepare_restart(error: &Error, directory: &Directory, store: &Store) -> Result<bool, datadir::Error> {
    let policy = directory.repair_policy();
    match error {
        Error::Fatal(Fatal::Loss(Loss::Own { .. })) if policy.log && *store.peers().is_dialed().borrow() => {
            begin_log_recovery(directory, error)?
        }
        Error::Fatal(_) if policy.database && rocksdb::is_corruption(&error.to_string()) => {
            let database = directory.databases().join(directory.database()?);
            if store.serving_state().incomplete {
                // The repair itself has failed. Counting it bounds the restarts.
                directory.end_incident()?;
            }
            labels::quarantine(&database, &cause(error))?;
            directory.begin_incident(&cause(error), &database)?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}
