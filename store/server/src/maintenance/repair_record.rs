//! Stores the steps of a self-repair in the data directory, in order, and logs why a repair is blocked.

use std::mem::discriminant;
use std::time::{Duration, Instant};

use futures::FutureExt;
use tokio::sync::mpsc;

use crate::state::repair::Change;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory, labels};

/// How soon a member retries a step, and notices that its limit of repairs has expired, or was reset.
const INTERVAL: Duration = Duration::from_secs(2);
/// How soon old repairs expire below that limit.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the server stops.
pub(crate) async fn run(store: Store, directory: Directory, mut changes: mpsc::Receiver<Change>) {
    let (mut logged, mut failed, mut refreshed) = (None, None, Instant::now());
    while !store.is_stopping() {
        let is_retry = failed.is_some();
        let change = match failed.take() {
            Some(change) => tokio::time::sleep(INTERVAL).map(|()| Some(change)).await,
            None => tokio::time::timeout(INTERVAL, changes.recv()).await.ok().flatten(),
        };
        if change.is_some() || store.health().repair_history().is_at_limit() || refreshed.elapsed() >= EXPIRY_INTERVAL {
            let (directory, attempt) = (directory.clone(), change.clone());
            refreshed = Instant::now();
            match tokio::task::spawn_blocking(move || record(&directory, attempt).map(|()| directory.repair_history()))
                .await
            {
                Ok(Ok(Ok(history))) => store.health().set_repair_history(history),
                Ok(Ok(Err(error))) => tracing::warn!(%error, "cannot list the earlier repairs"),
                Ok(Err(error)) => {
                    failed = change;
                    if !is_retry {
                        tracing::warn!(%error, "cannot record a step of a repair; will retry");
                    }
                }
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

fn record(directory: &Directory, change: Option<Change>) -> Result<(), datadir::Error> {
    directory.check_in_place()?;
    match change {
        // A snapshot has replaced it already.
        Some(Change::Quarantined { database, .. }) if !database.ends_with(directory.database()?) => {}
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
    Ok(())
}
