//! Deletes the files of truncated WAL segments on a dedicated thread, so that no write waits for a deletion, either on
//! the WAL's lock or in its thread's queue.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use quorate_core::log::Index;

use crate::peer::inbox::{Inbox, Input};
use crate::storage::wal::ObsoleteSegments;

/// Maximum number of queued truncations. There is about one per database flush, so the WAL thread blocks only if the
/// disk stalls for minutes.
const CUTS_MAX: usize = 16;

enum Job {
    /// Delete these segments. The log on disk then starts at this index.
    Delete(ObsoleteSegments, Index),
    /// Drop this sender once all earlier deletions are done.
    Settle(SyncSender<()>),
}

/// The handle to the deletion thread.
pub(super) struct Remover {
    jobs: SyncSender<Job>,
    thread: JoinHandle<()>,
}

impl Remover {
    /// Starts the thread. It reports a failure to `inbox`, and stores the first index on disk in `begins`.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn spawn(inbox: Arc<Inbox>, begins: Arc<AtomicU64>) -> io::Result<Remover> {
        let (jobs, receiver) = sync_channel(CUTS_MAX);
        let work = move || run(&receiver, &inbox, &begins);
        let thread = std::thread::Builder::new().name("wal-removal".into()).spawn(work)?;
        Ok(Remover { jobs, thread })
    }

    /// Queues the files of a truncation, after which `first` is the first entry. If the thread has exited, it has
    /// reported why, and the files stay.
    pub fn delete(&self, gone: ObsoleteSegments, first: Index) {
        let _ = self.jobs.send(Job::Delete(gone, first));
    }

    /// Waits until all queued files are deleted, for callers that need their space.
    pub fn settle(&self) {
        let (done, receiver) = sync_channel(1);
        if self.jobs.send(Job::Settle(done)).is_ok() {
            // The signal is that the sender is dropped.
            let _ = receiver.recv();
        }
    }

    /// Stops the thread after all queued files are deleted.
    pub fn close(self) {
        drop(self.jobs);
        // A panic would have terminated the process.
        drop(self.thread.join());
    }
}

fn run(jobs: &Receiver<Job>, inbox: &Inbox, begins: &AtomicU64) {
    while let Ok(job) = jobs.recv() {
        match job {
            Job::Delete(gone, first) => {
                if let Err(error) = gone.delete() {
                    inbox.push(Input::Failed(error.to_string()));
                    return;
                }
                begins.store(first, Ordering::Release);
            }
            Job::Settle(done) => drop(done),
        }
    }
}
