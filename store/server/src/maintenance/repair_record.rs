//! Stores the steps of a self-repair in the data directory, in order, and logs why a repair is blocked.

use std::mem::discriminant;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::state::repair::Change;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory, RepairHistory, labels};

/// How soon a member notices that its limit of repairs has expired, or was reset.
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the server stops.
pub(crate) async fn run(store: Store, directory: Directory, mut changes: mpsc::Receiver<Change>) {
    let mut logged = None;
    while !store.is_stopping() {
        let change = tokio::time::timeout(INTERVAL, changes.recv()).await.ok().flatten();
        if change.is_some() || store.health().repair_history() != RepairHistory::default() {
            let directory = directory.clone();
            match tokio::task::spawn_blocking(move || record(&directory, change)).await {
                Ok(Ok(history)) => store.health().set_repair_history(history),
                Ok(Err(error)) => tracing::warn!(%error, "cannot record a step of a repair"),
                Err(_) => return,
            }
        }
        let blocked = store.health().repair_status().filter(|status| status.is_blocked());
        if std::mem::replace(&mut logged, blocked.as_ref().map(discriminant)) != logged
            && let Some(status) = blocked
        {
            tracing::error!("{status}");
        }
    }
}

fn record(directory: &Directory, change: Option<Change>) -> Result<RepairHistory, datadir::Error> {
    directory.check_in_place()?;
    match change {
        Some(Change::Quarantined { database, reason }) => {
            labels::quarantine(&database, &reason)?;
            directory.begin_incident(&reason, &database)?;
        }
        Some(Change::PlaceholderReplaced) => directory.remove_older_databases()?,
        Some(Change::LogRecovered) => {
            directory.remove_corrupt_log()?;
            directory.set_recovering_log(false)?;
        }
        Some(Change::Completed) => directory.end_incident()?,
        None => {}
    }
    directory.repair_history()
}
