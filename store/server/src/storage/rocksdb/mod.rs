//! The ordered key-value store on RocksDB. RocksDB's WAL is disabled: the Raft log is the write-ahead log, and all column families are flushed atomically, so
//! that after a crash they are at the same log index. Design: `docs/design/mvcc.md`, "MVCC on RocksDB".
//!
//! Invariant: `meta` holds the applied row (`APPLIED_KEY`). The other column families all hold a copy of it, or none does. Opening the database verifies this.

mod background_error;
mod batch;
mod compaction;
mod counts;
mod cursor;
mod deferred;
#[cfg(test)]
mod deferred_tests;
mod flush_gate;
mod key_cache;
mod key_gaps;
mod l0_trigger;
mod live_files;
mod metrics;
mod open_error;
mod options;
mod parts;
mod pinned;
mod renewing;
mod shared;
mod small_files;
#[cfg(test)]
mod space_tests;
#[cfg(test)]
mod tests;
mod value_cache;
mod verify;
mod view;
#[cfg(test)]
mod write_stop_tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::apply::AppliedIndex;
use quorate_core::backend::{Error, Family, WriteBatch};
use quorate_core::integrity::SnapshotSource;
use quorate_core::log::{Index, Term};
use quorate_core::mvcc::APPLIED_KEY;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::properties::{self, PropName};
use rocksdb::{ColumnFamily, ColumnFamilyDescriptor, DB, ErrorKind, FlushOptions, ReadOptions, ReadTier, WriteOptions};

use crate::storage::datadir::{Directory, labels};
use crate::sys::pinned_dir::{UserPath, with_user_paths};
use crate::sys::volume::Volume;

pub use background_error::{BackgroundError, BackgroundErrors, is_corruption, is_no_space, remedy};
pub use counts::Counts;
pub use metrics::Metrics;
pub use open_error::OpenError;
pub use options::Options;
pub(crate) use options::{FLUSHED_FROM_DELETED_KEYS, compaction_space};
pub use view::{Live, Newest, Snapshot};

use options::{LEVEL0_FILES_MAX, MEMTABLES_MAX, Tuning};

/// Retry interval for a failed flush.
const FLUSH_RETRY: Duration = Duration::from_secs(1);
/// Retry interval for a flush that ran out of space, while free space has not increased.
const FLUSH_RETRY_FULL: Duration = Duration::from_secs(10);
/// Poll interval for the completion of a flush. A flush takes longer than this.
const FLUSH_POLL: Duration = Duration::from_millis(2);
/// Retry interval for a stalled write.
pub const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// How long a restore waits for a disk that accepts no data.
const STALL_MAX: Duration = Duration::from_secs(2);
/// The amount of unflushed data is checked each time this many bytes were written. A memtable holds at least this much.
const CHECK_BYTES: u64 = 4 << 20;

/// The number of databases that this process has opened.
static OPENED: AtomicU64 = AtomicU64::new(0);

/// A database handle; clones share the database. It closes when the last clone, view and snapshot is dropped.
#[derive(Clone)]
pub struct Backend {
    database: Arc<Database>,
}

pub(crate) struct Database {
    /// Invariant: declared before `rocks`, as it may hold a snapshot of it.
    parts: parts::Parts,
    /// The snapshot that reads share.
    shared: shared::Shared,
    deferred: deferred::Deferred,
    /// The count index.
    counts: Counts,
    /// Cache of recently written key rows, used by `Live`.
    written: key_cache::Written,
    /// Cache of ranges without keys, used by all cursors.
    gaps: key_gaps::KeyGaps,
    /// Cache of values, used by readers.
    values: value_cache::Values,
    /// Column families with a compaction backlog.
    behind: l0_trigger::Behind,
    rocks: DB,
    path: PathBuf,
    source: OnceLock<SnapshotSource>,
    /// The crc32c of the verified SST files that have none in the MANIFEST, by name.
    older_tables: OnceLock<BTreeMap<String, u32>>,
    manifest_repair: Mutex<()>,
    /// The number of databases that this process opened or cleared before this one.
    serial: AtomicU64,
    /// The sequence number of the last batch that cleared the rows; 0 if there was none.
    cleared_at: AtomicU64,
    /// Invariant: declared after `rocks`, so that the files are removed only after the database is closed.
    removal: Removal,
    /// The enclosing data directory, if a member runs on it. Invariant: declared after `rocks`, so that the directory stays locked until the database is
    /// closed, regardless of which thread closes it.
    directory: OnceLock<Directory>,
    write_options: WriteOptions,
    /// Owns the block cache and memtable budget that the database was opened with.
    tuning: Tuning,
    /// Set when the database is closing: writes and flushes stop waiting for free space.
    abandoned: AtomicBool,
    /// Bytes of the batches written since the last flush that this type requested.
    unflushed: AtomicU64,
    /// Bytes written since the amount of unflushed data was last checked.
    unseen: AtomicU64,
}

/// The flush and compaction backlog, as fractions of the limits at which writes stall.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Backlog {
    /// Written but not flushed.
    pub memory: f64,
    /// Flushed but not compacted.
    pub files: f64,
}

/// Removes the files of a replaced database once it is no longer in use.
struct Removal {
    path: PathBuf,
    wanted: AtomicBool,
}

impl Drop for Removal {
    fn drop(&mut self) {
        if !self.wanted.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            // The next start removes every database that the pointer file does not name.
            tracing::warn!(path = %self.path.user_path(), %error, "cannot remove the replaced database");
        }
    }
}

impl Database {
    /// Opens with the options of `Tuning`; `read_only` neither creates nor changes a file.
    fn open(directory: &Path, options: Options, read_only: bool) -> Result<Database, OpenError> {
        let failed = |error: rocksdb::Error| OpenError::of(directory, error.to_string());
        let mut tuning = Tuning::new(options);
        if !read_only {
            tuning.claim_threads().map_err(|source| OpenError::Thread { path: directory.to_owned(), source })?;
        }
        let descriptors = Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), tuning.family(family)));
        open_error::ensure_openable(directory, &tuning.database())?;
        let opened = if read_only {
            DB::open_cf_descriptors_read_only(&tuning.database(), directory, descriptors, false)
        } else {
            labels::remove_manifest_records(directory);
            DB::open_cf_descriptors(&tuning.database(), directory, descriptors)
        };
        let rocks = opened.map_err(failed)?;
        if let Some(reason) = background_error::missing_file(&rocks, directory).map_err(failed)? {
            let reason = format!("the MANIFEST does not match the files: {reason}");
            return Err(OpenError::Damaged { path: directory.to_owned(), reason });
        }
        let mut write_options = WriteOptions::default();
        write_options.disable_wal(true);
        write_options.set_no_slowdown(true);
        let path = directory.to_owned();
        let removal = Removal { path: path.clone(), wanted: AtomicBool::new(false) };
        Ok(Database {
            parts: parts::Parts::default(),
            shared: shared::Shared::default(),
            deferred: deferred::Deferred::default(),
            counts: Counts::default(),
            written: key_cache::Written::new(options.memory_bytes),
            gaps: key_gaps::KeyGaps::default(),
            values: value_cache::Values::new(options.memory_bytes),
            behind: l0_trigger::Behind::default(),
            rocks,
            path,
            source: labels::source(directory).map_or_else(OnceLock::new, OnceLock::from),
            older_tables: OnceLock::new(),
            manifest_repair: Mutex::default(),
            serial: AtomicU64::new(OPENED.fetch_add(1, Ordering::Relaxed)),
            cleared_at: AtomicU64::new(0),
            removal,
            directory: OnceLock::new(),
            write_options,
            tuning,
            abandoned: AtomicBool::new(false),
            unflushed: AtomicU64::new(0),
            unseen: AtomicU64::new(0),
        })
    }

    fn is_replaced(&self) -> bool {
        self.removal.wanted.load(Ordering::Relaxed)
    }

    pub(crate) fn family(&self, family: Family) -> &ColumnFamily {
        self.rocks.cf_handle(family.name()).expect("opening the database creates every column family")
    }
}

impl Backend {
    /// Opens the database in `directory`, creating it when there is none (its parent must exist).
    ///
    /// # Errors
    /// The database is corrupt, locked or from a newer version, or its column families are at different log indexes.
    pub fn open(directory: &Path, options: Options) -> Result<Backend, OpenError> {
        let backend = Backend { database: Arc::new(Database::open(directory, options, false)?) };
        backend.assert_one_point()?;
        Ok(backend)
    }

    /// Makes every later flush call `wait` before it writes anything. Only the first call has an effect.
    pub(crate) fn delay_flushes(&self, wait: impl Fn() + Send + Sync + 'static) {
        self.database.tuning.flush_gate.set(Box::new(wait));
    }

    /// Opens a database read-only: nothing in its directory changes.
    ///
    /// # Errors
    /// As `open`, or the database does not exist.
    pub fn inspect(directory: &Path, options: Options) -> Result<Live, OpenError> {
        let backend = Backend::open_read_only(directory, options)?;
        backend.assert_one_point()?;
        Ok(backend.live())
    }

    /// Like `inspect`, also if the column families are at different applied indexes.
    ///
    /// # Errors
    /// RocksDB cannot open the database.
    pub(crate) fn inspect_unchecked(directory: &Path, options: Options) -> Result<Live, OpenError> {
        Ok(Backend::open_read_only(directory, options)?.live())
    }

    fn open_read_only(directory: &Path, options: Options) -> Result<Backend, OpenError> {
        Ok(Backend { database: Arc::new(Database::open(directory, options, true)?) })
    }

    /// Keeps the data directory locked until the last clone, view and snapshot is dropped, so that the next process never finds it in use.
    pub fn keep_locked(&self, directory: &Directory) {
        self.database.directory.get_or_init(|| directory.clone());
    }

    /// Marks the database as replaced: its files are removed when the last clone, view and snapshot is dropped.
    pub fn remove_when_closed(&self) {
        self.database.removal.wanted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_replaced(&self) -> bool {
        self.database.is_replaced()
    }

    /// The snapshot that this database was created from.
    pub(crate) fn source(&self) -> Option<SnapshotSource> {
        self.database.source.get().copied()
    }

    /// Records that this database came from a snapshot at or before this revision, unless its source is known.
    pub(crate) fn assume_unknown_source(&self, revision: i64) {
        let source = SnapshotSource::new(SnapshotSource::UNKNOWN_SENDER, revision);
        if self.database.source.set(source).is_ok() {
            // After a failure, the next start assumes a later revision.
            let _ = labels::set_source(self.path(), source);
        }
    }

    fn assert_one_point(&self) -> Result<(), OpenError> {
        let mut points = Vec::new();
        for family in Family::ALL {
            points.push((family.name(), self.read_applied(family, ReadTier::Persisted)?));
        }
        let [copies @ .., (_, applied)] = &points[..] else { unreachable!("`meta` is the last column family") };
        if [*applied, None].iter().any(|expected| copies.iter().all(|(_, copy)| copy == expected)) {
            return Ok(());
        }
        let points = points.iter().map(|(name, point)| match point {
            Some((index, term)) => format!("{name} at {index} of term {term}"),
            None => format!("{name} empty"),
        });
        let points = points.collect::<Vec<_>>().join(", ");
        Err(OpenError::FamiliesDiffer { path: self.database.path.clone(), points })
    }

    /// The applied row of a column family: the current one or the one on disk, depending on `tier`.
    fn read_applied(&self, family: Family, tier: ReadTier) -> Result<Option<(Index, Term)>, Error> {
        let failed = |reason: String| Error { operation: "read of the applied row", family: family.name(), reason };
        let mut options = ReadOptions::default();
        options.set_read_tier(tier);
        let handle = self.database.family(family);
        let row = self.database.rocks.get_pinned_cf_opt(handle, APPLIED_KEY, &options);
        let Some(row) = row.map_err(|error| failed(with_user_paths(error)))? else { return Ok(None) };
        let applied = AppliedIndex::decode(family, &row).map_err(|error| failed(error.to_string()))?;
        Ok(Some((applied.index, applied.term)))
    }

    /// Index and term of the last applied entry *on disk*; (0, 0) in a new database. The log may be truncated below it.
    pub fn durable_applied(&self) -> Result<(Index, Term), Error> {
        Ok(self.read_applied(Family::Meta, ReadTier::Persisted)?.unwrap_or((0, 0)))
    }

    /// Applies the batch atomically. It is visible on return, and durable after the next flush or through the Raft log. Blocks during a write stall.
    pub fn write(&self, batch: &WriteBatch) -> Result<(), Error> {
        while !self.try_write(batch)? {
            self.fail_if_abandoned("write")?;
            std::thread::sleep(WRITE_RETRY_INTERVAL);
        }
        Ok(())
    }

    /// Like `write`, but fails if the disk accepts no data. Used by a restore, where nothing else would free space.
    pub fn write_or_fail(&self, batch: &WriteBatch) -> Result<(), Error> {
        let began = Instant::now();
        while !self.try_write(batch)? {
            // Nothing else retries a failed flush.
            self.flush_or_fail()?;
            self.fail_if_stalled("write", began)?;
            std::thread::sleep(WRITE_RETRY_INTERVAL);
        }
        Ok(())
    }

    /// Like `flush`, but fails like `write_or_fail`.
    pub fn flush_or_fail(&self) -> Result<(), Error> {
        let began = Instant::now();
        self.flush_unless(|| self.fail_if_stalled("flush", began).map(|()| false))
    }

    fn fail_if_stalled(&self, operation: &'static str, began: Instant) -> Result<(), Error> {
        match self.background_error() {
            Some(
                BackgroundError::Full(reason) | BackgroundError::Corrupt(reason) | BackgroundError::Failed(reason),
            ) if began.elapsed() >= STALL_MAX => Err(Error { operation, family: "all", reason }),
            _ => Ok(()),
        }
    }

    fn fail_if_abandoned(&self, operation: &'static str) -> Result<(), Error> {
        if self.database.abandoned.load(Ordering::Relaxed) || self.is_replaced() {
            return Err(Error { operation, family: "all", reason: "the database is closing".to_owned() });
        }
        Ok(())
    }

    /// Like `write`, but never blocks: returns false if writes are stalled until a flush or compaction finishes.
    pub fn try_write(&self, batch: &WriteBatch) -> Result<bool, Error> {
        if !self.has_memory_left() || !self.try_write_deferred()? {
            return Ok(false);
        }
        let rocks = self.prepare(batch)?;
        let no_writes = self.database.deferred.lock();
        // Held until both the cache and the database have the batch, so that the cache never returns a row that is not in the database.
        let mut written = self.database.written.lock();
        let result = self.database.write_rocks(batch, rocks);
        if !matches!(result, Ok(true)) {
            written.forget();
            return result;
        }
        written.wrote(batch);
        drop((written, no_writes));
        self.database.accepted(batch);
        Ok(true)
    }

    fn has_memory_left(&self) -> bool {
        if self.database.unseen.load(Ordering::Relaxed) < CHECK_BYTES {
            return true;
        }
        let has_left = self.unflushed_part() < 1.0;
        if has_left {
            self.database.unseen.store(0, Ordering::Relaxed);
        }
        has_left
    }

    /// The row of `keys` that `Live` returns without reading RocksDB, if there is one.
    pub(crate) fn cached_key(&self, key: &[u8]) -> Option<Bytes> {
        self.database.written.get(key)
    }

    /// A view that sees each write as soon as it returns. For the writer thread.
    pub fn live(&self) -> Live {
        Live::new(Arc::clone(&self.database))
    }

    /// A point-in-time view, usable from any thread. Old rows stay on disk while it exists. A turn that is written in parts is invisible until it is complete.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(Arc::clone(&self.database))
    }

    /// Runs a read of a few rows on the same rows that a snapshot would show now.
    pub fn look<T>(&self, read: impl FnOnce(&Newest<'_>) -> T) -> T {
        Newest::look(&self.database, read)
    }

    /// The count index, which all snapshots use.
    pub fn counts(&self) -> &Counts {
        &self.database.counts
    }

    /// The current error of background flushes and compactions, if any.
    pub fn background_error(&self) -> Option<BackgroundError> {
        self.database.tuning.background_errors().current()
    }

    /// Whether writes are stalled until space is freed, because both the disk and the memtables are full.
    pub fn is_stuck(&self) -> bool {
        matches!(self.background_error(), Some(BackgroundError::Full(_))) && self.unflushed_part() >= 1.0
    }

    /// Free bytes on the database's volume; `u64::MAX` if the system does not report them.
    pub fn free_bytes(&self) -> u64 {
        Volume::of(&self.database.path).map_or(u64::MAX, |volume| volume.free_bytes)
    }

    /// A handle to the background error that does not keep the database open.
    pub fn background_errors(&self) -> BackgroundErrors {
        self.database.tuning.background_errors().clone()
    }

    /// Cancels background jobs, including those waiting for free space, so that the database can close. Unflushed data remains in the Raft log.
    pub fn abandon(&self) {
        self.database.abandoned.store(true, Ordering::Relaxed);
        self.database.rocks.cancel_all_background_work(false);
    }

    /// Makes all earlier writes durable, with all column families at the same log index. On a full disk it waits for free space and retries every second,
    /// because RocksDB does not retry a failed flush.
    pub fn flush(&self) -> Result<(), Error> {
        self.flush_unless(|| Ok(false))
    }

    /// Like `flush`, but does not wait for a full, failing or missing disk. Unflushed data remains in the Raft log.
    pub fn flush_into_free_space(&self) -> Result<(), Error> {
        self.flush_unless(|| Ok(self.background_error().is_some()))
    }

    fn flush_unless(&self, gives_up: impl Fn() -> Result<bool, Error>) -> Result<(), Error> {
        let before = self.database.unflushed.load(Ordering::Relaxed);
        let stops = || -> Result<bool, Error> {
            if gives_up()? {
                return Ok(true);
            }
            self.fail_if_abandoned("flush")?;
            Ok(false)
        };
        let mut tried = Instant::now();
        while !self.try_write_deferred()? {
            if stops()? {
                return Ok(());
            }
            self.flush_again(&mut tried)?;
            std::thread::sleep(WRITE_RETRY_INTERVAL);
        }
        let written = self.read_applied(Family::Meta, ReadTier::All)?.unwrap_or((0, 0));
        fail::fail_point!("backend::before_flush");
        let mut space = self.free_bytes();
        // Only the tuning of compactions needs the list, so a flush does not fail without it.
        let files = self.database.rocks.live_files().ok();
        if let Some(files) = &files {
            self.merge_small_files(files);
            self.database.schedule_compactions(files, l0_trigger::BASE_BYTES);
        }
        while !self.try_begin_flush()? {
            if stops()? {
                return Ok(());
            }
            std::thread::sleep(WRITE_RETRY_INTERVAL);
        }
        let mut began = Instant::now();
        let mut looked = began;
        // During a burst there is always an immutable memtable, so the flush also counts as done once the disk has a later log index. The loop is bounded by
        // `abandon`, and by the driver, which exits on any background error other than lack of space.
        while self.immutable_memtables() > 0 && self.durable_applied()? <= written {
            if stops()? {
                return Ok(());
            }
            if looked.elapsed() >= FLUSH_RETRY
                && let Some(error) = self.background_error()
            {
                looked = Instant::now();
                let free = self.free_bytes();
                // Each attempt seals the active memtable, and the number of memtables is limited.
                if !matches!(error, BackgroundError::Full(_)) || free > space || began.elapsed() >= FLUSH_RETRY_FULL {
                    self.begin_flush()?;
                    (began, space) = (looked, free);
                }
            }
            std::thread::sleep(FLUSH_POLL);
        }
        fail::fail_point!("backend::after_flush");
        self.database.unflushed.fetch_sub(before, Ordering::Relaxed);
        self.database.tuning.background_errors().flushed();
        self.label_manifest();
        Ok(())
    }

    /// Seals the memtables and starts flushing them, along with those left by a failed flush. Does not wait, and does nothing during a write stop.
    pub fn begin_flush(&self) -> Result<(), Error> {
        self.try_begin_flush().map(|_| ())
    }

    /// Returns false if RocksDB has stopped writes until a compaction reduces the L0 files. It starts no flush then.
    fn try_begin_flush(&self) -> Result<bool, Error> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let families = Family::ALL.map(|family| self.database.family(family));
        let families: Vec<_> = families.iter().collect();
        match self.database.rocks.flush_cfs_opt(&families, &options) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::TryAgain => Ok(false),
            Err(error) => Err(Error { operation: "flush", family: "all", reason: with_user_paths(error) }),
        }
    }

    /// For a writer stalled since `tried`: starts a flush every second, because RocksDB does not retry a failed one.
    pub fn flush_again(&self, tried: &mut Instant) -> Result<(), Error> {
        if tried.elapsed() >= FLUSH_RETRY {
            self.begin_flush()?;
            *tried = Instant::now();
        }
        Ok(())
    }

    /// The number of memtables that are sealed but not yet on disk.
    fn immutable_memtables(&self) -> u64 {
        self.of_families(properties::NUM_IMMUTABLE_MEM_TABLE).sum()
    }

    fn of_families(&self, name: &PropName) -> impl Iterator<Item = u64> {
        Family::ALL.into_iter().map(move |family| {
            let value = self.database.rocks.property_int_value_cf(self.database.family(family), name);
            value.ok().flatten().unwrap_or(0)
        })
    }

    /// Upper bound on the batch bytes that would be replayed from the Raft log after a crash. It ignores the flushes that RocksDB starts automatically when its
    /// memory budget is used up.
    pub fn unflushed_bytes(&self) -> u64 {
        self.database.unflushed.load(Ordering::Relaxed)
    }

    /// How far writes are ahead of flushes and compactions.
    pub fn backlog(&self) -> Backlog {
        let files = self.database.unmerged_files() as f64 / f64::from(LEVEL0_FILES_MAX);
        Backlog { memory: self.unflushed_part(), files }
    }

    /// The larger of two fractions: memtable bytes over the memory budget, and immutable memtables over their limit.
    fn unflushed_part(&self) -> f64 {
        let bytes = self.of_families(properties::CUR_SIZE_ALL_MEM_TABLES).sum::<u64>();
        let memtables = self.of_families(properties::NUM_IMMUTABLE_MEM_TABLE).max().unwrap_or(0);
        let part = bytes as f64 / self.database.tuning.memory_bytes() as f64;
        part.max(memtables as f64 / f64::from(MEMTABLES_MAX))
    }

    /// Flushes and creates a hard-link copy of the database in `directory`, which must not exist and must be on the same file system. Writes continue
    /// concurrently, so the caller must read the applied index from the copy.
    pub fn checkpoint(&self, directory: &Path) -> Result<(), Error> {
        let _whole = self.whole()?;
        self.flush()?;
        fail::fail_point!("backend::before_checkpoint");
        Checkpoint::new(&self.database.rocks)
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory))
            .map_err(|error| Error { operation: "checkpoint", family: "all", reason: with_user_paths(error) })
    }

    /// RocksDB's own metrics.
    pub fn metrics(&self) -> Metrics {
        Metrics::read(&self.database)
    }

    /// The database's directory.
    pub fn path(&self) -> &Path {
        &self.database.path
    }
}
