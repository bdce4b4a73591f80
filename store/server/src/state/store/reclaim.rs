//! Defragmentation: reclaims the disk space of compacted history.

use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_core::backend::Family;
use quorate_core::node::Event;
use tokio::sync::oneshot;

use super::Store;
use crate::peer::inbox::Input;
use crate::storage::rocksdb::{Backend, BackgroundError, compaction_space};

/// How often a waiting caller checks whether the database has run out of space.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

type Compaction = fn(&Backend, Family) -> Result<(), quorate_core::backend::Error>;

impl Store {
    /// Reclaims the space of compacted history without blocking requests: finishes the sweep, runs a RocksDB
    /// compaction, and returns once `Status` shows the new size. As in etcd, a started defragmentation continues even
    /// if the caller goes away. Only one runs at a time, and a caller that cancels while queued leaves none behind, so
    /// that retrying callers do not pile them up.
    ///
    /// # Errors
    /// The database failed, its disk is full or would become full, or the server is stopping.
    pub async fn defragment(&self) -> Result<(), ApiError> {
        self.defragment_with(Backend::compact).await
    }

    /// Like `defragment`, but replaces every file of the database.
    pub(crate) async fn rewrite_database(&self) -> Result<(), ApiError> {
        self.defragment_with(Backend::rewrite).await
    }

    async fn defragment_with(&self, compact: Compaction) -> Result<(), ApiError> {
        tokio::select! {
            biased;
            reason = database_full(self) => Err(ApiError::Unmapped(format!(
                "etcdserver: cannot defragment, because the disk of this member is full ({reason}): free some space or enlarge the volume, and try again"
            ))),
            result = defragment_in_turn(self, compact) => result,
        }
    }

    /// Whether a defragmentation is under way.
    pub fn is_defragmenting(&self) -> bool {
        self.0.metrics.disk.defrag_inflight.get() > 0
    }

    /// Completes when the rows made obsolete by a compaction to `revision` are deleted from this member's database, except for
    /// retained history.
    ///
    /// # Errors
    /// The server is stopping, or its data is corrupt.
    pub async fn swept(&self, revision: i64) -> Result<(), ApiError> {
        let (done, swept) = oneshot::channel();
        if !self.0.inbox.push(Input::SweepTo { revision, done }) {
            return Err(ApiError::Stopped);
        }
        swept
            .await
            .map_err(|_| if self.serving_state().corruption_detected { ApiError::Corrupt } else { ApiError::Stopped })
    }
}

/// Completes when RocksDB cannot write. Its compactions then wait for space indefinitely.
async fn database_full(store: &Store) -> String {
    loop {
        if let Some(BackgroundError::Full(reason)) = store.backend().background_error() {
            return reason;
        }
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
    }
}

async fn defragment_in_turn(store: &Store, compact: Compaction) -> Result<(), ApiError> {
    let turn = store.0.defragments.clone().lock_owned().await;
    let store = store.clone();
    let done = tokio::spawn(async move {
        let disk = &store.0.metrics.disk;
        disk.defrag_inflight.inc();
        let (started, before) = (Instant::now(), store.status().db_size);
        let timer = disk.defrag.start_timer();
        let result = reclaim(&store, compact).await;
        timer.observe_duration();
        let (took, after) = (format!("{:?}", started.elapsed()), store.status().db_size);
        match &result {
            Ok(()) => tracing::info!(took, db_size_before = before, db_size = after, "finished defragmenting"),
            Err(error) => tracing::warn!(took, %error, "defragmentation failed"),
        }
        disk.defrag_inflight.dec();
        drop(turn);
        result
    });
    done.await.map_err(|error| ApiError::Unmapped(error.to_string()))?
}

/// Rejects a defragmentation that would fill the disk of a working member, because compactions delete their input
/// last. If the disk is full already, an attempt can only help.
fn check_free_space(store: &Store) -> Result<(), ApiError> {
    let (backend, status) = (store.backend(), store.status());
    let needed = compaction_space(status.db_size_in_use.min(backend.metrics().live_file_bytes));
    let free = backend.free_bytes();
    if free >= needed || status.disk_full.is_some() {
        return Ok(());
    }
    Err(ApiError::Unmapped(format!(
        "etcdserver: cannot defragment, because this member has {} MiB of free space and needs up to {} MiB: free some space or enlarge the volume, and try again",
        free >> 20,
        needed.div_ceil(1 << 20)
    )))
}

async fn reclaim(store: &Store, compact: Compaction) -> Result<(), ApiError> {
    let (directory, failed) = (store.0.repair.directory.clone(), ApiError::Unmapped);
    // They may hold deleted values.
    let removed = tokio::task::spawn_blocking(move || directory.remove_samples()).await;
    removed.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    check_free_space(store)?;
    store.swept(store.status().compact_revision).await?;
    let backend = store.backend();
    let compacted =
        tokio::task::spawn_blocking(move || Family::ALL.into_iter().try_for_each(|family| compact(&backend, family)));
    compacted.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    store.0.inbox.push(Input::Event(Event::Defragmented));
    let (sender, done) = oneshot::channel();
    if !store.0.inbox.push(Input::Defragmented(sender)) {
        return Err(ApiError::Stopped);
    }
    done.await.map_err(|_| ApiError::Stopped)?;
    // The new size is not in the log. A compaction of its column family flushes it, so that it survives a crash.
    let backend = store.backend();
    let flushed = tokio::task::spawn_blocking(move || backend.compact(Family::Meta));
    flushed.await.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
}
