//! The write-ahead log on disk: group commit into preallocated, recycled segments. Design: `docs/design/wal.md`, "WAL"; the format is in
//! `quorate_core::wal_format`.
//!
//! One thread owns the `Wal`. Any thread can read entries through a `WalReader`. The callers decide what is written, and when.
//!
//! Invariant: a group is written only after the sync of the previous one has returned. After an error of a write or a sync the log accepts
//! nothing more (`Failed`).

mod directory;
mod obsolete;
mod open;
mod reader;
mod segment;
pub(crate) mod set_aside;
mod spares;
mod synced;
#[cfg(test)]
mod tests;
mod volume;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::log::{HardState, Index, Term};
use quorate_core::wal_format::{
    self as format, Cut, Group, Location, SEGMENT_START_BYTES, SegmentName, SegmentStart, Tail, pad_to_page,
};

pub(crate) use directory::SET_ASIDE;
pub use obsolete::ObsoleteSegments;
pub use open::LogState;
pub(crate) use open::{inspect, is_corruption, oldest_entries, restart};
pub use reader::{RaftReader, ReadError, WalReader};
pub use spares::free_spare_segments;
pub(crate) use synced::{SYNCED_FILE, Synced};
pub use volume::{share_volume, volume_bytes};

use obsolete::Pending;
use reader::Shared;
use segment::SegmentFile;
use spares::Spares;
use synced::SyncedFile;

use crate::sys::pinned_dir::UserPath;

/// Size of a segment. The first few segments of a log are smaller.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// Number of segments that are always preallocated. So a full disk is noticed while two segments can still be written.
const SPARES: usize = 2;

/// The settings of the log.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The disk id of the data directory. A log with another id is rejected.
    pub identity: [u8; 16],
    pub segment_bytes: u64,
    /// Preallocating a segment leaves this much of the volume free for the database. 0 if the log has a dedicated
    /// volume.
    pub leave_bytes: u64,
    /// This much of the log is kept for disconnected followers, although the database already has the entries. When the disk lacks space,
    /// nothing is kept.
    pub keep_bytes: u64,
    /// This much of the log is kept for connected followers that still need it.
    pub keep_wanted_bytes: u64,
    /// `false` only with `--unsafe-no-fsync`. A power failure then loses acknowledged writes.
    pub fsync: bool,
}

impl Options {
    pub const fn new(identity: [u8; 16]) -> Options {
        Options {
            identity,
            segment_bytes: SEGMENT_BYTES,
            leave_bytes: 0,
            keep_bytes: 0,
            keep_wanted_bytes: 0,
            fsync: true,
        }
    }
}

/// On a large disk, this much is kept of the entries that a connected follower still needs. Sending it a snapshot may take an hour. If the
/// log after that snapshot were gone by then, the follower would need another snapshot.
const KEEP_WANTED_BYTES: u64 = 4 << 30;
/// On a small disk, this fraction of the disk is kept instead.
const KEEP_PART: u64 = 16;

/// The default of `Options::keep_wanted_bytes` for a log in this directory. The directory need not exist yet.
pub fn keep_wanted_bytes(directory: &Path) -> u64 {
    volume_bytes(directory).map_or(0, |bytes| (bytes / KEEP_PART).min(KEEP_WANTED_BYTES))
}

/// Why the log cannot be opened or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log is corrupt, has a newer format, or belongs to another directory. The member refuses to start, and the message says what to
    /// do.
    #[error(transparent)]
    Scan(#[from] format::Error),
    /// Nothing was written. The call can be repeated when there is free space, or a free file descriptor.
    #[error("no space for another WAL segment of {bytes} bytes in {}: {source}; {}", .path.user_path(), space_remedy(.source))]
    NoSpace { path: PathBuf, bytes: u64, source: io::Error },
    /// The process must exit, because the state of the log on disk is unknown.
    #[error("WAL: {operation} of {} failed: {source}; the member stops and recovers from what is on disk", .path.user_path())]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    /// Like `Io`, but a restart does not help until an administrator has repaired the disk.
    #[error("WAL: {operation} of {} failed: {source}; {}", .path.user_path(), crate::sys::volume::MADE_READ_ONLY)]
    ReadOnly { operation: &'static str, path: PathBuf, source: io::Error },
    /// The log has failed before, for this reason.
    #[error("{0}")]
    Failed(Arc<str>),
}

fn space_remedy(source: &io::Error) -> &'static str {
    if crate::sys::fd_limit::is_out(source) {
        return crate::sys::fd_limit::REMEDY;
    }
    "free space or grow the volume"
}

impl Error {
    /// Whether the caller can continue and repeat the call later.
    pub fn is_no_space(&self) -> bool {
        matches!(self, Error::NoSpace { .. })
    }

    /// Whether opening failed because the disk is full, at any of its writes. Then it can be repeated. This is not for an open log, for
    /// which `Io` is final.
    pub fn opening_lacks_space(&self) -> bool {
        self.is_no_space() || matches!(self, Error::Io { source, .. } if crate::sys::volume::is_full(source))
    }

    /// Whether the content of the log can never be used.
    pub fn is_permanent(&self) -> bool {
        matches!(self, Error::Scan(_))
    }

    fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |source| {
            let path = path.to_owned();
            match source.kind() {
                io::ErrorKind::ReadOnlyFilesystem => Error::ReadOnly { operation, path, source },
                _ => Error::Io { operation, path, source },
            }
        }
    }
}

/// Writes the log. One thread owns it.
pub struct Wal {
    directory: PathBuf,
    directory_handle: Arc<File>,
    options: Options,
    current: Arc<SegmentFile>,
    tail: Tail,
    hard_state: HardState,
    /// The highest commit index in any group.
    commit: Index,
    /// The highest commit index that was written, in a group or as a hint.
    hint: Index,
    shared: Arc<Shared>,
    spares: Spares,
    pending: Pending,
    /// Entries up to this one are deleted even if the options would keep them (`release`).
    released: Index,
    /// The text of the first error that was not a lack of space.
    failed: Option<Arc<str>>,
    synced: Option<SyncedFile>,
    /// See `set_aside::reversible_file`.
    reversible: Option<PathBuf>,
    buffer: Vec<u8>,
    locations: Vec<Location>,
}

/// The cost of making a group durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    pub bytes: u64,
    pub write: Duration,
    pub sync: Duration,
}

impl Wal {
    /// Opens the log in `directory`, or creates it. `durable_applied` is the applied index in the database on disk (0 = none). The log must
    /// reach at least this index.
    ///
    /// # Errors
    /// The log cannot be used, there is no space for the first segment, or the disk fails.
    pub fn open(directory: &Path, options: Options, durable_applied: Index) -> Result<(Wal, LogState), Error> {
        open::open(directory, options, open::Database { durable_applied, is_usable: true })
    }

    /// Like `open`, for a database that a snapshot will replace.
    pub(crate) fn open_without_database(
        directory: &Path,
        options: Options,
        durable_applied: Index,
    ) -> Result<(Wal, LogState), Error> {
        open::open(directory, options, open::Database { durable_applied, is_usable: false })
    }

    /// Keeps [`Synced`] up to date from now on.
    pub(crate) fn record_syncs(&mut self) -> Result<(), Error> {
        let created = SyncedFile::create(&self.directory, self.options.identity, self.last_synced());
        let file = created.map_err(Error::io("creation", &self.directory.join(SYNCED_FILE)))?;
        self.synced = self.options.fsync.then_some(file);
        Ok(())
    }

    fn last_synced(&self) -> Synced {
        // Without fsync, no group is known to be durable.
        Synced {
            group: if self.options.fsync { self.tail.group } else { 0 },
            term: self.hard_state.term,
            vote: self.hard_state.vote,
        }
    }

    /// Writes one group and syncs it. When this returns, the whole group is durable.
    ///
    /// # Errors
    /// `NoSpace` means that nothing was written. Every other error is final.
    ///
    /// # Panics
    /// If the group breaks a rule of raft: a wrong number, a lower term or commit index than before, or an entry that replaces a committed
    /// one.
    pub fn append(&mut self, group: Group<'_>) -> Result<Appended, Error> {
        self.failure()?;
        let last = self.shared.read().index.last();
        group.assert_follows(&self.tail, self.hard_state.term, self.commit, last);
        let result = self.write_group(&group);
        self.noted(result)
    }

    /// # Errors
    /// The log has failed before and accepts no more writes.
    pub fn failure(&self) -> Result<(), Error> {
        self.failed.as_ref().map_or(Ok(()), |first| Err(Error::Failed(Arc::clone(first))))
    }

    /// Stores an error that is final for the log.
    fn noted<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result
            && !error.is_no_space()
        {
            self.failed.get_or_insert_with(|| error.to_string().into());
        }
        result
    }

    fn write_group(&mut self, group: &Group<'_>) -> Result<Appended, Error> {
        if let Some(reversible) =
            self.reversible.as_ref().filter(|_| !group.entries.is_empty() || group.marker.is_some())
        {
            set_aside::make_final(reversible)?;
            self.reversible = None;
        }
        let bytes = format::group_bytes(group) as u64;
        let begun = match format::segment_bytes_needed(self.tail.offset, bytes) > self.current.bytes {
            true => Some(self.roll(bytes)?),
            false => None,
        };
        self.buffer.clear();
        self.locations.clear();
        let tail = format::encode_group(&self.tail, group, &mut self.buffer, &mut self.locations);
        pad_to_page(&mut self.buffer, self.tail.offset, self.current.bytes);
        fail::fail_point!("wal::before_write");
        let began = Instant::now();
        self.current.write(&self.buffer, self.tail.offset)?;
        let written = Instant::now();
        fail::fail_point!("wal::before_sync");
        if self.options.fsync || begun.is_some() {
            self.current.sync()?;
        }
        if let Some(spare) = begun {
            self.name_segment(&spare)?;
        }
        let appended = Appended { bytes: self.buffer.len() as u64, write: written - began, sync: written.elapsed() };
        fail::fail_point!("wal::after_sync");
        self.current.extend_checksum(&self.buffer[..(tail.offset - self.tail.offset) as usize]);
        self.tail = tail;
        self.commit = group.commit;
        self.hint = self.hint.max(group.commit);
        self.hard_state = group.hard_state.unwrap_or(self.hard_state);
        let latest = self.last_synced();
        if let Some(synced) = &mut self.synced {
            synced.update(latest, written);
        }
        self.publish(group);
        self.spares.top_up();
        Ok(appended)
    }

    /// Makes a durable group visible to readers.
    fn publish(&mut self, group: &Group<'_>) {
        let mut shared = self.shared.write();
        if let Some(marker) = group.marker {
            shared.index.reset(marker.meta.index, marker.meta.term);
            shared.discarded_below = self.tail.seq;
        }
        let mut replaced = 0;
        for (entry, location) in group.entries.iter().zip(&self.locations) {
            let count = shared.index.put(entry.index, *location);
            replaced += count.expect("checked before writing: entries follow the log");
        }
        drop(shared);
        if let (Some(first), 1..) = (group.entries.first(), replaced) {
            tracing::info!(from = first.index, replaced, term = first.term, "replaced a suffix of the log");
        }
    }

    /// Writes `commit` as a hint, without a sync. It survives a restart of the process, which then waits until it has
    /// applied up to this index, but a power failure may lose it. Does nothing if the same or a higher index was
    /// written before.
    ///
    /// # Errors
    /// A failing disk; final.
    pub fn hint_commit(&mut self, commit: Index) -> Result<(), Error> {
        self.failure()?;
        self.synced.iter_mut().for_each(SyncedFile::write);
        if commit <= self.hint {
            return Ok(());
        }
        assert!(commit <= self.shared.read().index.last(), "only what is in the log can be committed");
        format::hint_write(&self.tail, commit, self.current.bytes, &mut self.buffer);
        let result = self.current.write(&self.buffer, self.tail.offset);
        self.hint = commit;
        self.noted(result)
    }

    /// Truncates the entries below `below`, as far as whole segments allow. Files that are not recycled are returned,
    /// and the caller deletes them without holding the log. The caller guarantees that the database durably has all
    /// these entries. `Options::keep_bytes` of them are kept, and more if followers may still need entries from
    /// `wanted_from` on. Nothing is kept on a full disk, or if a segment is corrupt. Afterwards the first index is at most `below`, or
    /// one above the index of the newest marker.
    ///
    /// # Errors
    /// A failing disk; final.
    pub fn cut(&mut self, below: Index, wanted_from: Index) -> Result<ObsoleteSegments, Error> {
        self.failure()?;
        let Options { keep_bytes, keep_wanted_bytes, .. } = self.options;
        let is_released = self.reader().has_purged_segment() || self.shared.read().index.first() <= self.released;
        let cut = match self.spares.shortage().is_some() || self.reader().corrupt_segment().is_some() {
            true => Cut { below, wanted_from, keep_bytes: 0, keep_wanted_bytes: 0 },
            false if is_released => Cut { below, wanted_from, keep_bytes: 0, keep_wanted_bytes },
            false => Cut { below, wanted_from, keep_bytes, keep_wanted_bytes },
        };
        let dropped = self.shared.drop_segments(&cut, self.tail.seq, self.tail.offset);
        if dropped.is_empty() {
            return Ok(self.pending.add(Vec::new(), &self.directory_handle));
        }
        fail::fail_point!("wal::before_cut");
        let result = self.discard(dropped);
        fail::fail_point!("wal::after_cut");
        self.noted(result)
    }

    /// Lets later truncations delete every entry up to `last`, regardless of the retention options. To allow this, the
    /// log starts a new segment after the current entries.
    ///
    /// # Errors
    /// As [`Wal::append`].
    pub fn release(&mut self, last: Index) -> Result<(), Error> {
        self.failure()?;
        self.released = last;
        if self.current.name.base > last {
            return Ok(());
        }
        let begun = self.begin_segment();
        self.noted(begun)
    }

    /// Starts a new segment if the current one is corrupt, so that a truncation can delete it.
    pub(crate) fn leave_corrupt_segment(&mut self) -> Result<(), Error> {
        self.failure()?;
        let begun = if self.reader().corrupt_segment() == Some(self.tail.seq) { self.begin_segment() } else { Ok(()) };
        self.noted(begun)
    }

    /// Continues in a file that has never held entries, and lets truncations delete all earlier segments instead of recycling them.
    pub(crate) fn purge(&mut self) -> Result<(), Error> {
        self.failure()?;
        let last = self.tail.seq;
        let begun = self.spares.replace_all().and_then(|()| self.begin_segment());
        self.noted(begun)?;
        self.shared.write().purged = last;
        Ok(())
    }

    fn begin_segment(&mut self) -> Result<(), Error> {
        let from = self.roll(0)?;
        self.current.sync()?;
        self.name_segment(&from)?;
        self.spares.top_up();
        Ok(())
    }

    /// Recycles the oldest dropped segments as spares, as far as spares are needed. Returns the others for deletion.
    fn discard(&mut self, dropped: Vec<Arc<SegmentFile>>) -> Result<ObsoleteSegments, Error> {
        let (mut files, mut recycled) = (Vec::new(), Vec::new());
        for segment in dropped {
            let path = segment.path.clone();
            // A reader may still use this file. The unlink does not disturb it, but its content must not change.
            match Arc::try_unwrap(segment) {
                Ok(segment) if self.may_recycle(&segment, &files) && self.spares.wants(segment.bytes) => {
                    recycled.push(self.spares.recycle(segment)?);
                }
                _ => files.push(path),
            }
        }
        if !recycled.is_empty() {
            // The old name of a recycled file must be durably gone before the file is written again.
            self.sync_directory()?;
        }
        Ok(self.pending.add(files, &self.directory_handle).and_recycled(recycled))
    }

    /// Whether the file is intact and not purged, and no older one is awaiting deletion, either from an earlier truncation or in `files`.
    fn may_recycle(&self, segment: &SegmentFile, files: &[PathBuf]) -> bool {
        files.is_empty()
            && self.pending.is_empty()
            && segment.name.seq > self.shared.read().corrupt
            && segment.name.seq > self.shared.read().purged
            && segment::is_at(&segment.file, &segment.path)
    }

    /// How many bytes are kept for connected followers that still need them.
    pub fn keep_wanted_bytes(&self) -> u64 {
        self.options.keep_wanted_bytes
    }

    /// Checks whether segments can still be preallocated, and tries again after a lack of space. During a shortage it should be called each
    /// second.
    ///
    /// # Errors
    /// `NoSpace` while the next segments cannot be preallocated. Writes still succeed until the spare segments are used up.
    pub fn check_space(&mut self) -> Result<(), Error> {
        let checked = self.spares.check();
        self.noted(checked)
    }

    /// Set `yields` while the database on the same volume lacks space. The log then frees its preallocated segments and
    /// preallocates no others.
    ///
    /// # Errors
    /// The disk fails. The log accepts nothing more.
    pub fn yield_space(&mut self, yields: bool) -> Result<(), Error> {
        let yielded = self.spares.yield_space(yields);
        self.noted(yielded)
    }

    /// Why the next segments cannot be preallocated, if this is known. Does no I/O.
    pub fn shortage(&self) -> Option<Error> {
        self.spares.shortage()
    }

    /// Starts the next segment, with space for a group of at least `bytes`. Returns the path that its file still has.
    /// The segment header becomes durable with the same sync as its first group. This saves one sync at the point where
    /// a leader's clients wait longest on a slow disk.
    fn roll(&mut self, bytes: u64) -> Result<PathBuf, Error> {
        let needed = format::segment_bytes_needed(SEGMENT_START_BYTES as u64, bytes);
        let spare = self.spares.take_soon(needed)?;
        let (base, previous_term) = {
            let shared = self.shared.read();
            let last = shared.index.last();
            (last + 1, shared.index.term(last).unwrap_or(0))
        };
        let start = SegmentStart {
            name: SegmentName { seq: self.tail.seq + 1, base },
            id: segment::random_id(),
            identity: self.options.identity,
            previous_term,
            hard_state: self.hard_state,
            commit: self.commit,
            hint: self.hint,
        };
        fail::fail_point!("wal::before_segment");
        let from = spare.path.clone();
        let (file, tail) = segment::begin(&self.directory, spare, &start, Some(&self.tail), &mut self.buffer)?;
        self.current = Arc::new(file);
        self.tail = tail;
        Ok(from)
    }

    /// Gives the new segment its name. The segment and its first group are durable by now.
    fn name_segment(&mut self, from: &Path) -> Result<(), Error> {
        segment::name(&self.current, from)?;
        fail::fail_point!("wal::after_segment");
        self.sync_directory()?;
        self.shared.write().segments.push_back(Arc::clone(&self.current));
        tracing::debug!(segment = %self.current.name, "started a WAL segment");
        Ok(())
    }

    fn sync_directory(&self) -> Result<(), Error> {
        self.directory_handle.sync_all().map_err(Error::io("sync", &self.directory))
    }

    /// A reader of this log. It also sees later entries, is cheap to clone, and can be used by any thread.
    pub fn reader(&self) -> WalReader {
        WalReader::new(Arc::clone(&self.shared))
    }

    /// Number of the last group. The next group has the next number.
    pub fn last_group(&self) -> u64 {
        self.tail.group
    }

    /// The highest durable commit index.
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// The durable hard state.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Bytes of all segments with entries.
    pub fn bytes(&self) -> u64 {
        self.shared.read().segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The term of an entry, like `WalReader::term`.
    pub fn term(&self, index: Index) -> Option<Term> {
        self.shared.read().index.term(index)
    }
}
