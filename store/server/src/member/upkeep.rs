//! Periodic checks of the data directory while the member runs. They use a blocking thread, so that a stalled disk cannot delay the driver.
//!
//! The process must exit if `member` is removed or replaced: RocksDB and the WAL open files by path, and would write into the replacement.
//! The links for the previous version must exist while the feature level allows that version to take over.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::feature;

use super::Lifecycle;
use crate::storage::datadir::{self, Directory};

/// A downgrade waits up to this long for the links. A check costs a few `stat` calls.
const INTERVAL: Duration = Duration::from_millis(500);

/// Returns when the member directory has been removed or replaced.
pub(super) async fn run(directory: &Directory, lifecycle: &Arc<Lifecycle>) -> datadir::Error {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = check(directory, lifecycle).await {
            return error;
        }
    }
}

/// One iteration of [`run`].
///
/// # Errors
/// `Replaced`.
pub(super) async fn check(directory: &Directory, lifecycle: &Arc<Lifecycle>) -> Result<(), datadir::Error> {
    let (directory, lifecycle) = (directory.clone(), lifecycle.clone());
    let checked = tokio::task::spawn_blocking(move || {
        // A removed member writes nothing more, and `Admin.SetAside` renames its directory.
        if directory.member().tombstone.is_some() {
            return Ok(());
        }
        directory.check_in_place()?;
        if let Some(store) = lifecycle.store().filter(|store| !store.serving_state().incomplete) {
            // A joining member may still be replaying old configurations.
            if !store.serving_state().joining
                && let Err(error) = directory.set_repair_policy(store.health().repair_policy(), &store.membership())
            {
                tracing::debug!(%error, "cannot store the repair policy; will retry");
            }
            directory.set_links(store.status().feature_level < feature::KNOWN);
        }
        Ok(())
    });
    checked.await.unwrap_or_else(|panicked| std::panic::resume_unwind(panicked.into_panic()))
}
