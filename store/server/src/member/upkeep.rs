//! Periodic checks of the data directory while the member runs. They use a blocking thread, so that a stalled disk cannot delay the driver.
//!
//! The process must exit if `member`, `db` or the WAL directory is removed or replaced, because the next start would not find its writes.
//! The links for the previous version must exist while the feature level allows that version to take over.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use quorate_core::feature;

use super::{Lifecycle, wait};
use crate::storage::datadir::{self, Directory};

/// A downgrade waits up to this long for the links. A check costs a few `stat` calls.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
const REMOVAL_GRACE: Duration = Duration::from_secs(2);

/// Returns when one of these directories has been removed or replaced.
pub(super) async fn run(directory: &Directory, lifecycle: &Arc<Lifecycle>) -> datadir::Error {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = check(directory, lifecycle).and_then(|()| check_subdirectories(directory)).await {
            return error;
        }
    }
}

/// Where the files of this process are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    InPlace,
    Moved,
    Deleted,
}

pub(super) async fn locate(directory: &Directory) -> Location {
    let directory = directory.clone();
    wait::on_thread(move || match directory.check_in_place().and_then(|()| directory.check_subdirectories()) {
        Ok(()) => Location::InPlace,
        Err(_) if directory.is_deleted() => Location::Deleted,
        Err(_) => Location::Moved,
    })
    .await
}

pub(super) async fn check_subdirectories(directory: &Directory) -> Result<(), datadir::Error> {
    unless_removed(directory, Directory::check_subdirectories).await
}

/// Whether only the database is lost. Waits briefly, because a removal of all of `member` may not have reached the lock file yet.
pub(super) async fn is_repaired_by_restart(directory: &Directory) -> bool {
    tokio::time::sleep(REMOVAL_GRACE).await;
    directory.repair_policy().database && directory.lacks_databases()
}

/// Checks `member`, and updates the repair policy, the rejection of `--force-new-cluster` and the links.
///
/// # Errors
/// `Replaced`.
pub(super) async fn check(directory: &Directory, lifecycle: &Arc<Lifecycle>) -> Result<(), datadir::Error> {
    let lifecycle = lifecycle.clone();
    unless_removed(directory, move |directory| {
        directory.check_in_place()?;
        let running = lifecycle.store().map(|store| (store.serving_state(), store));
        if let Some((state, store)) = running.filter(|(state, _)| !state.incomplete) {
            // A joining member may still be replaying old configurations.
            if !state.joining
                && let Err(error) = directory.set_repair_policy(store.health().repair_policy(), &store.membership())
            {
                tracing::debug!(%error, "cannot store the repair policy; will retry");
            }
            if state.leader != 0
                && let Err(error) = directory.force_rejection().store(false)
            {
                tracing::debug!(%error, "cannot clear the rejection of --force-new-cluster; will retry");
            }
            directory.set_links(store.status().feature_level < feature::KNOWN && !store.peers().is_mixed());
        }
        Ok(())
    })
    .await
}

/// A removed member writes nothing more, and `Admin.SetAside` renames its directory.
async fn unless_removed(
    directory: &Directory,
    check: impl FnOnce(&Directory) -> Result<(), datadir::Error> + Send + 'static,
) -> Result<(), datadir::Error> {
    let directory = directory.clone();
    let checked =
        tokio::task::spawn_blocking(move || directory.member().tombstone.map_or_else(|| check(&directory), |_| Ok(())));
    checked.await.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))
}
