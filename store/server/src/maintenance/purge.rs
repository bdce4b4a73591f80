//! Removes the values of a purge from this member's files: the WAL with its spare segments, the database, and Raft snapshots.
//!
//! The replicated state has the index of the last purge, and the data directory that of the last finished one. A member that was down
//! or has crashed therefore catches up.

use std::time::Duration;

use quorate_api::admin::PurgeStatusResponse;
use quorate_core::history::purge_index;
use quorate_core::log::Index;
use tokio::sync::oneshot;

use crate::peer::inbox::Input;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::storage::datadir::{self, Directory};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A failed attempt may have rewritten much of the database. Another purge retries immediately.
const RETRY_CHECKS: u32 = 300;
/// Longer than a stalled backup or an interrupted Raft snapshot is kept.
const WAIT_CHECKS_MAX: u32 = 1_800;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Api(#[from] quorate_api::Error),
    #[error(transparent)]
    Database(#[from] quorate_core::backend::Error),
    #[error(transparent)]
    Directory(#[from] datadir::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    #[error("cannot start a new WAL segment: free some space on its volume")]
    Wal,
    #[error("a Raft snapshot has replaced the database")]
    Replaced,
    #[error("timed out {0}")]
    Timeout(&'static str),
}

/// Runs until the member stops.
pub(crate) async fn run(store: Store, directory: Directory) {
    let purge = Purge { store, directory };
    // Without a readable record, the last purge is repeated.
    let mut finished = purge.on_disk(Directory::finished_purge).await.unwrap_or(0);
    let (mut attempted, mut checks) = (0, 0_u32);
    purge.publish(finished).await;
    while !purge.store.is_stopping() {
        let index = purge.store.reader(Call::internal()).served_view().ok().and_then(|view| purge_index(&view).ok());
        if let Some(index) = index.filter(|index| *index > finished && (*index != attempted || checks >= RETRY_CHECKS))
        {
            (attempted, checks) = (index, 0);
            match purge.rewrite_files(index).await {
                Ok(()) => {
                    tracing::info!(index, "removed the purged history from the database and the WAL");
                    finished = index;
                    purge.publish(finished).await;
                }
                Err(error) => {
                    tracing::warn!(index, %error, "cannot remove the purged history from the disk; will retry");
                    purge
                        .store
                        .retention()
                        .purge
                        .send_modify(|status| (status.failed_index, status.error) = (index, error.to_string()));
                }
            }
        }
        checks = checks.saturating_add(1);
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

struct Purge {
    store: Store,
    directory: Directory,
}

impl Purge {
    async fn rewrite_files(&self, index: Index) -> Result<(), Error> {
        let (store, backend) = (&self.store, self.store.backend());
        self.report("deleting versions");
        store.swept(store.status().compact_revision).await?;
        let swept = backend.sequence_number();
        let (done, truncated) = oneshot::channel();
        let step = "waiting until no follower needs the WAL";
        self.report(step);
        store.inbox().push(Input::PurgeLog(done));
        let truncated = tokio::time::timeout(CHECK_INTERVAL * WAIT_CHECKS_MAX, truncated).await;
        truncated.map_err(|_| Error::Timeout(step))?.map_err(|_| Error::Wal)?;
        let is_unread = || std::future::ready(Ok(!backend.has_reader_before(swept)));
        self.wait("waiting for running backups and snapshots", is_unread).await?;
        self.report("rewriting the database");
        let flushed = backend.clone();
        tokio::task::spawn_blocking(move || flushed.flush_or_fail()).await??;
        let old = &self.on_disk(Directory::sst_files).await?;
        store.rewrite_database().await?;
        if backend.is_replaced() {
            return Err(Error::Replaced);
        }
        drop(backend);
        let are_deleted = || async move { Ok(self.on_disk(Directory::sst_files).await?.is_disjoint(old)) };
        self.wait("waiting for Raft snapshots that use the old files", are_deleted).await?;
        self.on_disk(move |directory| directory.set_finished_purge(index)).await
    }

    async fn wait<F: Future<Output = Result<bool, Error>>>(
        &self,
        step: &'static str,
        is_done: impl Fn() -> F,
    ) -> Result<(), Error> {
        for _ in 0..WAIT_CHECKS_MAX {
            if is_done().await? {
                return Ok(());
            }
            self.report(step);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Err(Error::Timeout(step))
    }

    fn report(&self, step: &str) {
        self.store.retention().purge.send_modify(|status| step.clone_into(&mut status.step));
    }

    async fn publish(&self, finished_index: Index) {
        let other_copies = self.on_disk(|directory| Ok(directory.other_copies())).await.unwrap_or_default();
        self.store.retention().purge.send_replace(PurgeStatusResponse {
            finished_index,
            other_copies,
            ..Default::default()
        });
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T, datadir::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let directory = self.directory.clone();
        Ok(tokio::task::spawn_blocking(move || work(&directory)).await??)
    }
}
