//! The WAL thread: it makes groups of entries durable, truncates old segments and writes commit hints. A group may also
//! be written inline on the caller's thread, if that thread may block on the disk.
//!
//! Group commit needs no timer: everything that arrives while the disk is busy goes into the next group.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_core::log::{Entry, HardState, Index};
use quorate_core::node::Event;
use quorate_core::wal_format::{Group, Persist, SnapshotMarker};

use tokio::sync::oneshot;

use super::Fatal;
use super::remover::Remover;
use crate::peer::inbox::{Inbox, Input, LogShortage};
use crate::storage::wal::{self, Appended, Wal, WalReader};
use crate::telemetry::metrics::Metrics;

/// Length of the queue. It is never full: the node accepts no entries from a leader while half as many syncs are outstanding
/// (`node/space`), and the other jobs are terms and votes.
const JOBS_MAX: usize = 1_024;
/// Bytes of entries in one group. A larger backlog takes several syncs, because one long sync delays all other syncs on
/// that disk. With a concurrent process writing 32 MiB/s in chunks of 4 MiB, the p99 of a small sync was 2.1 ms. With
/// chunks of 1 MiB it was 1.3 ms, the same as without that process.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// Time between two attempts to write to a full disk, and between two checks for free space.
const FULL_RETRY: Duration = Duration::from_secs(1);
const BARRIER_POLL: Duration = Duration::from_millis(1);

enum Job {
    Persist(Persist),
    /// The group before a snapshot is installed, with its marker if it replaces the log. The storage thread waits for `marked`.
    Mark {
        persist: Persist,
        marker: Option<SnapshotMarker>,
        marked: SyncSender<()>,
    },
    /// Write the commit index as a hint.
    Hint(Index),
    /// Truncate the log as requested in `Shared::cut`.
    Cut,
    /// Delete entries up to this index as soon as possible.
    Release(Index),
    /// Delete all current files, and report when they are gone.
    Purge(oneshot::Sender<()>),
}

/// The driver's handle to the WAL thread.
pub struct LogThread {
    shared: Arc<Shared>,
    /// Can be read without waiting for a write.
    reader: WalReader,
    jobs: SyncSender<Job>,
    thread: JoinHandle<()>,
    /// The last commit index that was written as a hint.
    hinted: Index,
}

/// What the driver and the thread share.
struct Shared {
    wal: Mutex<Wal>,
    inbox: Arc<Inbox>,
    metrics: Arc<Metrics>,
    /// Number of the last persist handed to the thread.
    handed: AtomicU64,
    has_exited: AtomicBool,
    /// Number of the last persist that the thread made durable.
    done: AtomicU64,
    /// The first index that may still be on disk.
    begins: Arc<AtomicU64>,
    /// The shortage last reported to the driver: `None` if there is none, otherwise whether a write is waiting for free
    /// space.
    reported: Mutex<Option<bool>>,
    /// The latest pending truncation: `below` and `wanted_from` of `LogThread::cut`.
    cut: Mutex<Option<(Index, Index)>>,
    /// Whether the database lacks space.
    yields: AtomicBool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Wal> {
        self.wal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a write is waiting for free space.
    fn is_held(&self) -> bool {
        *self.reported.lock().unwrap_or_else(PoisonError::into_inner) == Some(true)
    }

    /// Notifies the driver when a shortage starts, changes or ends.
    fn note(&self, shortage: Option<(&wal::Error, bool)>) {
        let held = shortage.map(|(_, is_held)| is_held);
        let mut reported = self.reported.lock().unwrap_or_else(PoisonError::into_inner);
        if *reported != held {
            *reported = held;
            let shortage = shortage.map(|(error, is_held)| LogShortage { reason: error.to_string(), is_held });
            self.inbox.push(Input::LogFull(shortage));
        }
    }

    /// Checks after each write, because a fast writer can use up the last segments between two periodic checks.
    fn note_shortage(&self, shortage: Option<wal::Error>) {
        if let Some(error) = shortage.filter(wal::Error::is_no_space) {
            self.note(Some((&error, false)));
        }
    }
}

/// Writes one group.
fn write(
    wal: &mut Wal,
    metrics: &Metrics,
    persist: &Persist,
    marker: Option<&SnapshotMarker>,
) -> Result<(), wal::Error> {
    let Persist { number: _, hard_state, entries } = persist;
    let group = Group::after((wal.last_group(), wal.commit()), *hard_state, entries, marker);
    let Appended { bytes, write, sync } = wal.append(group)?;
    metrics.disk.wal_written_bytes.add(i64::try_from(bytes).unwrap_or(i64::MAX));
    metrics.disk.wal_write.observe(write.as_secs_f64());
    metrics.disk.wal_fsync.observe(sync.as_secs_f64());
    Ok(())
}

impl LogThread {
    /// Starts the thread over an open log.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn spawn(wal: Wal, inbox: Arc<Inbox>, metrics: Arc<Metrics>) -> std::io::Result<LogThread> {
        let (jobs, receiver) = sync_channel(JOBS_MAX);
        let reader = wal.reader();
        let begins = Arc::new(AtomicU64::new(reader.first_index()));
        let remover = Remover::spawn(inbox.clone(), begins.clone())?;
        let shared = Arc::new(Shared {
            wal: Mutex::new(wal),
            inbox,
            metrics,
            handed: AtomicU64::new(0),
            has_exited: AtomicBool::new(false),
            done: AtomicU64::new(0),
            begins,
            reported: Mutex::default(),
            cut: Mutex::default(),
            yields: AtomicBool::new(false),
        });
        let mut writer =
            Writer { shared: shared.clone(), remover, checked: Instant::now(), corrupt_segment: 0, purging: None };
        let thread = std::thread::Builder::new().name("wal".into()).spawn(move || {
            if let Err(error) = writer.run(&receiver) {
                writer.shared.inbox.push(Input::Failed(error.to_string()));
            }
            writer.shared.has_exited.store(true, Ordering::Release);
            writer.remover.close();
        })?;
        Ok(LogThread { shared, reader, jobs, thread, hinted: 0 })
    }

    /// Makes entries and hard state durable. If `inline` is set and the thread is idle, this call writes them itself and returns true.
    /// Otherwise the thread does, and reports `Persisted`.
    ///
    /// # Errors
    /// The log failed; the process must end.
    pub fn persist(
        &mut self,
        number: u64,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        inline: bool,
    ) -> Result<bool, Fatal> {
        let persist = Persist { number, hard_state, entries };
        if inline
            && self.is_idle()
            && let Ok(mut wal) = self.shared.wal.try_lock()
        {
            let written = write(&mut wal, &self.shared.metrics, &persist, None);
            // Checked now, because the caller must not wait for this lock later.
            let shortage = wal.shortage();
            drop(wal);
            match written {
                Ok(()) => {
                    self.shared.note_shortage(shortage);
                    return Ok(true);
                }
                // Let the thread wait for free space instead.
                Err(error) if error.is_no_space() => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.shared.handed.store(number, Ordering::Release);
        self.hand_over(Job::Persist(persist))?;
        Ok(false)
    }

    fn hand_over(&self, job: Job) -> Result<(), Fatal> {
        self.jobs.send(job).map_err(|_| self.ended())
    }

    /// Like `hand_over`, for jobs that are requested repeatedly. If a stalled disk has filled the queue, the job is
    /// dropped and the caller does not block.
    fn offer(&self, job: Job) -> Result<(), Fatal> {
        match self.jobs.try_send(job) {
            Ok(()) | Err(TrySendError::Full(_)) => Ok(()),
            Err(TrySendError::Disconnected(_)) => Err(self.ended()),
        }
    }

    /// Why the thread has exited. Its own report may not have arrived yet.
    fn ended(&self) -> Fatal {
        match self.shared.lock().failure() {
            Err(error) => error.into(),
            Ok(()) => Fatal::Told("the WAL thread has exited".into()),
        }
    }

    /// Makes the marker of a snapshot durable, after all earlier jobs, and reports `Persisted`. Then the returned receiver gets a message.
    /// A snapshot that replaces only the database has no marker.
    ///
    /// # Errors
    /// The log failed.
    pub(crate) fn persist_before_install(
        &mut self,
        persist: Persist,
        marker: Option<SnapshotMarker>,
    ) -> Result<Receiver<()>, Fatal> {
        self.shared.handed.store(persist.number, Ordering::Release);
        let (marked, receiver) = sync_channel(1);
        self.hand_over(Job::Mark { persist, marker, marked })?;
        Ok(receiver)
    }

    /// Whether nothing waits for a sync.
    pub fn is_idle(&self) -> bool {
        self.shared.done.load(Ordering::Acquire) >= self.shared.handed.load(Ordering::Acquire)
    }

    /// A function that blocks until the persists that precede its call are durable. It does not wait for a log that has failed, or that
    /// needs a flush to get space. A crash may then leave the database ahead of the log, and the member recovers its log from the others.
    pub(super) fn barrier(&self) -> impl Fn() + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let Some(shared) = shared.upgrade() else { return };
            let handed = shared.handed.load(Ordering::Acquire);
            let may_sync = || !shared.is_held() && !shared.has_exited.load(Ordering::Acquire);
            while shared.done.load(Ordering::Acquire) < handed && may_sync() {
                std::thread::sleep(BARRIER_POLL);
            }
        }
    }

    /// Stops the thread after its last job. The inbox must be closed. Afterwards nothing accesses the WAL files.
    pub fn close(self) {
        drop(self.jobs);
        // A panic would have terminated the process.
        drop(self.thread.join());
    }

    /// Appends the commit index to the log, without a sync. After a restart it shows up to which entry this member may
    /// have responded to clients.
    ///
    /// # Errors
    /// The log failed.
    pub fn hint_commit(&mut self, commit: Index) -> Result<(), Fatal> {
        if commit > self.hinted && self.is_idle() {
            self.hinted = commit;
            self.hand_over(Job::Hint(commit))?;
        }
        Ok(())
    }

    /// Deletes what the log need not keep below `below` (`Wal::cut`); the thread reports `LogCut`.
    ///
    /// # Errors
    /// The log failed.
    pub fn cut(&self, below: Index, wanted_from: Index) -> Result<(), Fatal> {
        *self.shared.cut.lock().unwrap_or_else(PoisonError::into_inner) = Some((below, wanted_from));
        // While the thread waits for free space, it polls for truncations, and jobs would pile up in its queue.
        if self.shared.is_held() { Ok(()) } else { self.offer(Job::Cut) }
    }

    /// Sets whether the database lacks space. While it does, the WAL frees its spare segments (`Wal::yield_room`).
    pub fn yield_space(&self, yields: bool) {
        self.shared.yields.store(yields, Ordering::Release);
    }

    /// Lets later truncations delete every entry up to `last` (`Wal::release`). Has no effect if the disk has no space
    /// for the new segment that this needs. The caller retries every second, so nothing is queued while the thread
    /// waits for free space: the queue would fill up.
    ///
    /// # Errors
    /// The log failed.
    pub fn release(&self, last: Index) -> Result<(), Fatal> {
        if self.shared.is_held() { Ok(()) } else { self.offer(Job::Release(last)) }
    }

    /// The first index that may still be on disk. Earlier entries are durably deleted, so a power failure cannot bring
    /// them back.
    pub fn begins_at(&self) -> Index {
        self.shared.begins.load(Ordering::Acquire)
    }

    pub(super) fn has_corrupt_segment(&self) -> bool {
        self.reader.corrupt_segment().is_some()
    }

    pub(super) fn has_purged_segment(&self) -> bool {
        self.reader.has_purged_segment()
    }

    /// See `Wal::purge`.
    pub(super) fn purge(&self, done: oneshot::Sender<()>) -> Result<(), Fatal> {
        if self.shared.is_held() { Ok(()) } else { self.offer(Job::Purge(done)) }
    }

    /// See [`WalReader::first_within`].
    pub fn first_within(&self, bytes: u64) -> Index {
        self.reader.first_within(bytes)
    }
}

/// The state owned by the WAL thread.
struct Writer {
    shared: Arc<Shared>,
    remover: Remover,
    /// When it was last checked that segments can be preallocated.
    checked: Instant,
    /// The last corrupt segment that was counted.
    corrupt_segment: u64,
    /// Waits for the deletion of the purged segments.
    purging: Option<oneshot::Sender<()>>,
}

impl Writer {
    fn run(&mut self, jobs: &Receiver<Job>) -> Result<(), wal::Error> {
        let mut held = None;
        loop {
            let next = held.take().map_or_else(|| jobs.recv_timeout(FULL_RETRY), Ok);
            match next {
                Ok(Job::Persist(mut persist)) => {
                    held = gather(&mut persist, jobs);
                    self.persist(&persist, None)?;
                }
                Ok(Job::Mark { persist, marker, marked }) => {
                    fail::fail_point!("snapshot::before_marker");
                    // The marker may need the space that a pending truncation frees.
                    self.cut()?;
                    self.remover.settle();
                    self.persist(&persist, marker.as_ref())?;
                    // Only now: the driver must learn that the marker is durable before the snapshot is installed.
                    // During shutdown the receiver may be gone.
                    let _ = marked.send(());
                }
                Ok(Job::Hint(commit)) => self.shared.lock().hint_commit(commit)?,
                Ok(Job::Cut) => self.cut()?,
                Ok(Job::Release(last)) => match self.shared.lock().release(last) {
                    Err(error) if !error.is_no_space() => return Err(error),
                    _ => {}
                },
                Ok(Job::Purge(done)) => match self.shared.lock().purge() {
                    Ok(()) => self.purging = Some(done),
                    Err(error) if error.is_no_space() => {}
                    Err(error) => return Err(error),
                },
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            self.check_periodically()?;
        }
    }

    /// Makes one group durable, and reports that.
    fn persist(&self, persist: &Persist, marker: Option<&SnapshotMarker>) -> Result<(), wal::Error> {
        self.write(persist, marker)?;
        self.shared.done.store(persist.number, Ordering::Release);
        self.shared.inbox.push(Input::Event(Event::Persisted { number: persist.number }));
        Ok(())
    }

    /// Writes one group. On a full disk it retries until space is freed or the driver stops. Nothing is acknowledged
    /// until then.
    fn write(&self, persist: &Persist, marker: Option<&SnapshotMarker>) -> Result<(), wal::Error> {
        let shared = &self.shared;
        loop {
            let written = write(&mut shared.lock(), &shared.metrics, persist, marker);
            match written {
                Err(error) if error.is_no_space() && !shared.inbox.is_closed() => shared.note(Some((&error, true))),
                other => {
                    let shortage = shared.lock().shortage();
                    shared.note_shortage(shortage);
                    return other;
                }
            }
            std::thread::sleep(FULL_RETRY);
            // The WAL itself may free the space, because flushed entries can be deleted.
            self.cut()?;
            self.remover.settle();
            self.yield_space()?;
        }
    }

    /// Performs the pending truncation, if any.
    fn cut(&self) -> Result<(), wal::Error> {
        let wanted = self.shared.cut.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some((below, wanted_from)) = wanted else { return Ok(()) };
        let (gone, first) = {
            let mut wal = self.shared.lock();
            (wal.cut(below, wanted_from)?, wal.reader().first_index())
        };
        self.remover.delete(gone, first);
        self.shared.inbox.push(Input::Event(Event::LogCut { first }));
        Ok(())
    }

    fn yield_space(&self) -> Result<(), wal::Error> {
        self.shared.lock().yield_space(self.shared.yields.load(Ordering::Acquire))
    }

    /// Makes a corrupt segment obsolete. Its entries are still in memory or in the database, so a flush saves them.
    fn retire_corrupt_segment(&mut self) -> Result<(), wal::Error> {
        let mut wal = self.shared.lock();
        let Some(seq) = wal.reader().corrupt_segment() else { return Ok(()) };
        if std::mem::replace(&mut self.corrupt_segment, seq) != seq {
            self.shared.metrics.disk.corrupt_files.inc();
        }
        self.shared.inbox.push(Input::Event(Event::Flush));
        wal.leave_corrupt_segment().or_else(|error| if error.is_no_space() { Ok(()) } else { Err(error) })
    }

    /// Requests the flush that lets a truncation delete the purged segments, or reports that they are gone.
    fn continue_purge(&mut self) {
        if self.shared.lock().reader().has_purged_segment() {
            self.shared.inbox.push(Input::Event(Event::Flush));
        } else if let Some(done) = self.purging.take() {
            self.remover.settle();
            // The caller may have stopped waiting.
            let _ = done.send(());
        }
    }

    /// Tries to preallocate missing segments, at most once in `FULL_RETRY`.
    fn check_periodically(&mut self) -> Result<(), wal::Error> {
        if self.checked.elapsed() < FULL_RETRY {
            return Ok(());
        }
        self.checked = Instant::now();
        self.retire_corrupt_segment()?;
        self.continue_purge();
        // This truncation may have been left to a write that was waiting for space and succeeded at the same moment.
        self.cut()?;
        let lacks_space = self.shared.lock().shortage().is_some();
        if lacks_space {
            // Deleting the truncated segments may free enough space.
            self.remover.settle();
        }
        self.yield_space()?;
        // Reported under the lock, so that a concurrent inline write that uses the last space reports its shortage
        // afterwards.
        match self.shared.lock().check_space() {
            Ok(()) => self.shared.note(None),
            Err(error) if error.is_no_space() => self.shared.note(Some((&error, false))),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Adds waiting jobs to the group. Returns the first job that cannot be added.
fn gather(persist: &mut Persist, jobs: &Receiver<Job>) -> Option<Job> {
    let mut bytes: usize = persist.entries.iter().map(|entry| entry.data.len()).sum();
    while bytes < GROUP_BYTES_MAX
        && let Ok(next) = jobs.try_recv()
    {
        let Job::Persist(next) = next else { return Some(next) };
        bytes += next.entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        if let Err(next) = persist.merge(next) {
            return Some(Job::Persist(next));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use quorate_core::log::EntryKind;

    use super::*;

    /// A downgrade and flushes request these jobs repeatedly for as long as the disk is full.
    #[test]
    fn jobs_do_not_pile_up_while_a_write_waits_for_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::new([7; 16]) };
        let (wal, _) = Wal::open(&dir.path().join("log"), options, 0).unwrap();
        let thread = LogThread::spawn(wal, Arc::default(), Arc::new(Metrics::new(false))).unwrap();
        let shared = thread.shared.clone();
        let waits = shared.lock();
        *shared.reported.lock().unwrap() = Some(true);
        for _ in 0..2 * JOBS_MAX {
            thread.release(1).unwrap();
            thread.cut(1, 1).unwrap();
        }
        drop(waits);
        thread.close();
    }

    /// The driver must continue to send heartbeats.
    #[test]
    fn the_driver_does_not_block_on_the_queue_of_a_stalled_disk() {
        let dir = tempfile::tempdir().unwrap();
        let options = wal::Options { segment_bytes: 64 << 10, ..wal::Options::new([7; 16]) };
        let (wal, _) = Wal::open(&dir.path().join("log"), options, 0).unwrap();
        let thread = LogThread::spawn(wal, Arc::default(), Arc::new(Metrics::new(false))).unwrap();
        let shared = thread.shared.clone();
        let stalls = shared.lock();
        for _ in 0..2 * JOBS_MAX {
            thread.release(0).unwrap();
            thread.cut(1, 1).unwrap();
        }
        drop(stalls);
        thread.close();
    }

    const ENTRIES: Index = 1_000;

    /// A log of more than ten segments.
    fn long_log(path: &Path) -> LogThread {
        let options = wal::Options { segment_bytes: 16 << 10, fsync: false, ..wal::Options::new([7; 16]) };
        let (mut wal, _) = Wal::open(path, options, 0).unwrap();
        for index in 1..=ENTRIES {
            let entries = [Entry { index, term: 1, kind: EntryKind::Normal, data: vec![7; 200].into() }];
            let number = wal.last_group() + 1;
            wal.append(Group { number, commit: index - 1, hard_state: None, entries: &entries, marker: None }).unwrap();
        }
        assert!(segments(path).len() > 10);
        LogThread::spawn(wal, Arc::default(), Arc::new(Metrics::new(false))).unwrap()
    }

    /// The log's segment files, oldest first.
    fn segments(path: &Path) -> Vec<PathBuf> {
        let files = std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        let is_spare = |file: &PathBuf| file.file_name().unwrap().to_string_lossy().starts_with("spare");
        let mut files: Vec<PathBuf> = files.filter(|file| !is_spare(file)).collect();
        files.sort();
        files
    }

    /// Otherwise the next process would find some of the files, or the directory lock would be released too early.
    #[test]
    fn closing_the_log_deletes_the_truncated_segments() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let thread = long_log(&path);
        let begins = thread.shared.begins.clone();
        assert_eq!(thread.begins_at(), 1);
        thread.cut(ENTRIES, ENTRIES).unwrap();
        thread.close();
        assert_eq!(segments(&path).len(), 1);
        assert!(begins.load(Ordering::Acquire) > ENTRIES / 2);
    }

    /// Otherwise the member would report that the previous version can start, although that version cannot read these
    /// files.
    #[test]
    fn entries_whose_files_cannot_be_deleted_stay_on_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let thread = long_log(&path);
        let begins = thread.shared.begins.clone();
        // Make the deletion of this segment fail.
        let segment = &segments(&path)[8];
        std::fs::remove_file(segment).unwrap();
        std::fs::create_dir(segment).unwrap();
        thread.cut(ENTRIES, ENTRIES).unwrap();
        thread.close();
        assert!(segments(&path).len() > 1, "newer ones do not go before it");
        assert_eq!(begins.load(Ordering::Acquire), 1);
    }
}
