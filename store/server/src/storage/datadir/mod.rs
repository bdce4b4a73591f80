//! The data directory: its layout, its lock, and the member-local file.
//!
//! As in etcd, all data of a member are in `member` below the data directory:
//!
//! ```text
//! FORMAT          version of these files; checked before anything else is read
//! LOCK            held by the one process that uses the directory
//! member.json     member-local state (see `member`)
//! member.json.copy, repair.json   what a start needs to repair the other files (see `metadata`)
//! corrupt/        reasons and samples of repairs (see `incidents`)
//! database.json   pointer: the name of the database directory in use
//! db/<name>/      databases; more than one only while a snapshot is installed
//! wal/            the write-ahead log, unless it is on another disk
//! snapshots/      checkpoints being sent (`out/`) and snapshots being received (`in/`)
//! snap            a file that stops an etcd which is started here by mistake (see `etcd`)
//! etcd/           the files of an etcd that this member was converted from (see `conversion`)
//! restore_unfinished   exists while a backup is being restored (see `restore`)
//! forced_new_cluster   the last start had --force-new-cluster
//! force_new_cluster_rejected   that flag was rejected, and the member has had no leader since (see `markers`)
//! ```
//!
//! Earlier versions store these files in the data directory itself. `flat` converts that layout, and `links` lets them run on this one.
//!
//! Invariant: `FORMAT`, `member.json` and `database.json` are only ever replaced atomically and durably.

mod aside;
mod atomic;
mod cached;
mod conversion;
mod error;
mod etcd;
mod flat;
mod incidents;
pub(crate) mod labels;
mod layout;
#[cfg(test)]
mod layout_tests;
mod links;
mod locate;
mod lock;
mod log;
mod markers;
mod member;
mod metadata;
mod purge;
mod restore;
mod revert;
#[cfg(test)]
mod tests;

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::command::next_boot;

use crate::storage::wal;
use crate::sys::clock::{since_1970, unix_seconds};
use crate::sys::pinned_dir::{self, UserPath};

pub use atomic::{replace, sync_directory};
pub(crate) use conversion::{EtcdDirectory, is_etcds, kept_files};
pub use error::Error;
pub(crate) use incidents::{REPAIRS_MAX, RepairHistory};
pub(crate) use locate::{database_of, default_log_of, etcd_files_of, has_member};
pub(crate) use markers::ForceRejection;
pub use member::{Admission, Identity, Limits, Member, Origin, Owner, Recovery, Seed, Setting, Timers, Tombstone};
pub(crate) use member::{Fork, Mixed};
pub(crate) use revert::{Reversal, finish_reversal};

use cached::Cached;
use lock::{Lock, LockedDir};
use metadata::{read_format, read_member, read_pointer, write_member, write_pointer};

/// Suffix of the file next to the database directory `<name>` that holds its manifest, with the checksums of all files.
pub(super) const MANIFEST_SUFFIX: &str = ".manifest";
/// Version of the layout.
pub const FORMAT: u32 = 1;

const MEMBER_DIR: &str = "member";
const FORMAT_FILE: &str = "FORMAT";
const FORMAT_WORD: &str = "quorate-data";
const LOCK_FILE: &str = "LOCK";
const MEMBER_FILE: &str = "member.json";
const POINTER_FILE: &str = "database.json";
const DATABASES: &str = "db";
const LOG: &str = "wal";
/// The exports of a standby (`state/exports`).
pub(crate) const EXPORTS: &str = "standby-exports";
const SNAPSHOTS: &str = "snapshots";
const FULL_FILE: &str = "disk_full";
const FORCED_FILE: &str = "forced_new_cluster";
/// Name of a new directory's database; each installed snapshot gets the next number.
pub(crate) const FIRST_DATABASE: &str = "0000000000000001";
/// A start writes small files to this directory and to the database. With less free space than this, it uses the space of the log's spare
/// segments.
const START_BYTES: u64 = 8 << 20;
/// A newly formatted volume already contains this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// A locked data directory; clones share it.
#[derive(Debug, Clone)]
pub struct Directory {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    path: PathBuf,
    /// `member` below `path`, or `path` itself if a flat directory could not be converted.
    member_dir: PathBuf,
    log: PathBuf,
    pinned: Pinned,
    member: Cached<Member>,
    /// The pointer, once it was read.
    database: Mutex<Option<String>>,
    policy: Cached<metadata::StoredPolicy>,
    /// Held while the links change. True if the last change failed, so that a lasting failure is logged once.
    links_failed: Mutex<bool>,
    has_links: AtomicBool,
    /// Released with the last clone.
    _locks: Vec<Lock>,
}

/// The paths through which all files are opened. `db` and the WAL are pinned separately, because a restore into a mount point replaces only
/// the content of `member`.
#[derive(Debug)]
struct Pinned {
    member_dir: LockedDir,
    databases: PathBuf,
    log: PathBuf,
}

/// [`pinned`] for a member's process, and [`unpinned`] for tools, which may open any number of data directories.
type Pin = fn(&Path) -> Result<PathBuf, Error>;

fn pinned(path: &Path) -> Result<PathBuf, Error> {
    pinned_dir::pin(path).map_err(Error::writing("opening", path))
}

fn check_pinned(pinned: &Path, path: &Path) -> Result<(), Error> {
    if pinned_dir::is_replaced(pinned.metadata(), path) { Err(Error::Replaced { path: path.into() }) } else { Ok(()) }
}

fn is_gone(error: io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle)
}

/// RocksDB's retries may create other files in an emptied directory.
pub(crate) fn is_database_deleted(path: &Path) -> bool {
    ["LOCK", "CURRENT"].iter().all(|name| path.join(name).metadata().is_err_and(is_gone))
}

fn unpinned(path: &Path) -> Result<PathBuf, Error> {
    Ok(path.to_owned())
}

impl Directory {
    /// Opens the data directory, or creates one with a new disk id if it is missing or empty. Takes the lock and
    /// durably increases the boot counter. `log` is `--wal-dir`; `None` means inside the data directory.
    ///
    /// # Errors
    /// The directory is unusable; each error names its remedy. Nothing was changed, except that the layout may be
    /// partially created.
    pub fn open(path: &Path, log: Option<&Path>) -> Result<Directory, Error> {
        Directory::open_with(path, log, unpinned)
    }

    /// Like `open`, but this process never writes to a directory that replaces `member`, `db` or the WAL.
    pub(crate) fn open_pinned(path: &Path, log: Option<&Path>) -> Result<Directory, Error> {
        Directory::open_with(path, log, pinned)
    }

    fn open_with(path: &Path, log: Option<&Path>, pin: Pin) -> Result<Directory, Error> {
        restore::reject_unfinished(path)?;
        create(path)?;
        let lock = Lock::take_directory(path)?;
        // A restore may have been interrupted while this process waited for the lock.
        restore::reject_unfinished(path)?;
        metadata::restore(&pin(&path.join(MEMBER_DIR))?)?;
        let was_readable_as_flat = flat::is_flat(path) || links::is_link(path, FORMAT_FILE);
        let directory = Directory::open_locked(path, log, lock, pin)?;
        // The feature level is not known yet. Until it is, the previous version must be able to take over if it could before.
        if directory.member().identity.is_none() || was_readable_as_flat {
            directory.set_links(true);
        }
        Ok(directory)
    }

    fn open_locked(path: &Path, log: Option<&Path>, lock: Lock, pin: Pin) -> Result<Directory, Error> {
        let mut locks = vec![lock];
        let (member_dir, lock) = layout::prepare(path, log, &mut locks)?;
        let files = pin(&member_dir)?;
        let locked = LockedDir { path: files.clone(), lock };
        locked.check_in_place()?;
        let format = read_format(&files)?;
        let log = log.map_or_else(|| layout::default_log(path, &member_dir), Path::to_owned);
        if log.starts_with(member_dir.join(DATABASES)) {
            return Err(Error::LogInDatabase { path: log });
        }
        if !log.starts_with(path) {
            create(&log)?;
            locks.push(Lock::take(&log.join(LOCK_FILE))?);
        }
        let wal_dir = pin(&log.strip_prefix(&member_dir).map_or_else(|_| log.clone(), |inside| files.join(inside)))?;
        let member = read_member(&files)?;
        if member.is_none() && files.join(DATABASES).exists() {
            return Err(Error::MemberMissing { path: member_dir });
        }
        log::reject_other(path, &wal_dir, member.as_ref())?;
        if wal::share_volume(&wal_dir, &files)
            && let Err(error) = wal::free_spare_segments(&wal_dir, START_BYTES)
        {
            tracing::warn!(%error, log = %log.user_path(), "cannot free the WAL's spare segments");
        }
        if format.is_none() {
            metadata::write_format(&locked)?;
        }
        if member_dir != path {
            etcd::keep_out(&files)?;
        }
        let mut member = member.unwrap_or_else(|| Member::born(rand::random(), unix_seconds()));
        let now_micros = u64::try_from(since_1970().as_micros()).unwrap_or(0);
        member.boot = next_boot(member.boot, now_micros);
        write_member(&locked, &member)?;
        // The database directory is created last: until it exists, a missing member file means an interrupted creation.
        create(&files.join(SNAPSHOTS))?;
        if !files.join(DATABASES).exists() {
            write_pointer(&locked, FIRST_DATABASE)?;
        }
        create(&files.join(DATABASES))?;
        if member.identity.is_none() {
            // Otherwise the previous version would create its WAL outside `member`.
            create(&wal_dir)?;
        }
        let shared = Shared {
            path: path.to_owned(),
            database: Mutex::default(),
            policy: Cached::new(metadata::read_policy(&files)),
            pinned: Pinned { databases: pin(&files.join(DATABASES))?, log: pin(&wal_dir)?, member_dir: locked },
            member_dir,
            log,
            member: Cached::new(member),
            links_failed: Mutex::new(false),
            has_links: AtomicBool::new(false),
            _locks: locks,
        };
        shared.pinned.member_dir.check_in_place()?;
        Ok(Directory { shared: Arc::new(shared) })
    }

    /// Creates or removes the links through which the previous version uses this directory. A failure is logged, and the call may be repeated.
    pub(crate) fn set_links(&self, wanted: bool) {
        let Shared { path, member_dir, log, links_failed, has_links, .. } = &*self.shared;
        if member_dir == path {
            return;
        }
        let mut failed = lock_ignoring_poison(links_failed);
        let changed = if wanted {
            etcd::create_former_guard(member_dir).and_then(|()| links::create(path, *log == member_dir.join(LOG)))
        } else {
            has_links.store(false, Ordering::Relaxed);
            links::remove(path).and_then(|()| etcd::remove_former_guard(member_dir))
        };
        has_links.store(wanted && changed.is_ok(), Ordering::Relaxed);
        if let (Err(error), false) = (&changed, *failed) {
            tracing::warn!(%error, wanted, "cannot update the links that the previous version needs to start on this data directory");
        }
        *failed = changed.is_err();
    }

    /// Whether the previous version would find the member's files. Does no I/O.
    pub(crate) fn is_readable_as_flat(&self) -> bool {
        self.shared.member_dir == self.shared.path || self.shared.has_links.load(Ordering::Relaxed)
    }

    /// # Errors
    /// `Replaced` if the member directory was removed, moved or replaced since it was opened.
    pub(crate) fn check_in_place(&self) -> Result<(), Error> {
        self.shared.pinned.member_dir.check_in_place()
    }

    /// # Errors
    /// `Replaced` if `db` or the WAL directory was removed, moved or replaced, so that the next start would not find what is written now.
    pub(crate) fn check_subdirectories(&self) -> Result<(), Error> {
        let Shared { member_dir, log, pinned, .. } = &*self.shared;
        check_pinned(&pinned.databases, &member_dir.join(DATABASES)).and_then(|()| check_pinned(&pinned.log, log))
    }

    /// Whether the database's files or the WAL directory are deleted, wherever they were moved. False if a failing disk prevents the check.
    pub(crate) fn is_deleted(&self) -> bool {
        let Pinned { databases, log, .. } = &self.shared.pinned;
        databases.read_dir().map_or_else(is_gone, |mut entries| {
            entries.all(|entry| entry.is_ok_and(|entry| is_database_deleted(&entry.path())))
        }) || log.metadata().map_or_else(is_gone, |metadata| metadata.nlink() == 0)
    }

    /// Whether `db` is missing from a member directory that is still in place.
    pub(crate) fn lacks_databases(&self) -> bool {
        !self.member_dir().join(DATABASES).exists() && self.check_in_place().is_ok()
    }

    /// The member-local state, as it is on disk. Does not wait for an update in progress.
    pub fn member(&self) -> Member {
        Member::clone(&self.shared.member.get())
    }

    /// Changes the member-local file; durable on return. An error of `change` leaves it as it was.
    ///
    /// # Errors
    /// `change` fails, or the file cannot be written.
    pub fn update(&self, change: impl FnOnce(&mut Member) -> Result<(), Error>) -> Result<(), Error> {
        let current = self.shared.member.lock();
        let mut next = current.clone();
        change(&mut next)?;
        if next != *current {
            next.format = next.needed_format();
            write_member(&self.shared.pinned.member_dir, &next)?;
            current.publish(next);
        }
        Ok(())
    }

    /// Writes `member.json` unchanged, to find out whether an update would succeed.
    pub(crate) fn ensure_writable(&self) -> Result<(), Error> {
        write_member(&self.shared.pinned.member_dir, &self.shared.member.lock())
    }

    /// Binds the directory to a cluster, once: later calls with the same identity change nothing.
    ///
    /// # Errors
    /// `OtherCluster` or `OtherMember` if it is bound to another identity; `Removed` if it has a tombstone.
    pub fn bind(&self, identity: &Identity, admission: Admission, owner: Option<Owner>) -> Result<(), Error> {
        self.bind_as(identity, admission, owner, None)
    }

    /// Like `bind`, also for a member of a mixed cluster.
    pub(crate) fn bind_as(
        &self,
        identity: &Identity,
        admission: Admission,
        owner: Option<Owner>,
        mixed: Option<Mixed>,
    ) -> Result<(), Error> {
        let path = self.shared.path.clone();
        self.update(|member| {
            member.reject_other(&path, identity.cluster_id, Some(identity.member_id))?;
            if member.identity.is_none() {
                member.identity = Some(identity.clone());
                member.admission = Some(admission);
                (member.owner, member.mixed) = (owner, mixed);
            }
            Ok(())
        })
    }

    /// Rejects a directory that is bound to a cluster other than `cluster_id`.
    ///
    /// # Errors
    /// `OtherCluster`, naming both.
    pub fn check_cluster(&self, cluster_id: u64) -> Result<(), Error> {
        self.shared.member.get().reject_other(&self.shared.path, cluster_id, None)
    }

    /// Records that the first group of the log is durable. From then on, an empty log means that the log was lost.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note_log_begun(&self) -> Result<(), Error> {
        self.update(|member| {
            member.log_begun = true;
            Ok(())
        })
    }

    /// Rejects a WAL directory without segments if this member has written a log, before anything is created in it. A
    /// wrong `--wal-dir` or a lost disk must not make the member forget its Raft state.
    ///
    /// # Errors
    /// `LogLost`, or the directory cannot be read.
    pub fn check_log_is_there(&self) -> Result<(), Error> {
        match log::first_segment(self.log())? {
            Some(_) => Ok(()),
            None => self.check_log(0),
        }
    }

    /// Rejects an empty log (`last_group` 0) if this member has written one.
    ///
    /// # Errors
    /// `LogLost`.
    pub fn check_log(&self, last_group: u64) -> Result<(), Error> {
        if last_group == 0 && self.shared.member.get().log_begun {
            return Err(Error::LogLost { path: self.shared.log.clone() });
        }
        Ok(())
    }

    /// Writes the tombstone of a member that was removed: raft does not run on a directory that has one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn bury(&self, tombstone: Tombstone) -> Result<(), Error> {
        self.update(|member| {
            member.tombstone.get_or_insert(tombstone);
            Ok(())
        })
    }

    /// Deletes the tombstone, for a recovery that makes this member the only one.
    pub(crate) fn clear_tombstone(&self) -> Result<(), Error> {
        self.update(|member| {
            member.tombstone = None;
            Ok(())
        })
    }

    /// Renames the data directory (and a separate WAL directory) of a removed member, so that the volume can be reused.
    /// Returns the new name, in the same parent directory. The process must restart afterwards.
    ///
    /// # Errors
    /// `NotRemoved` without a tombstone, `OtherOwner` if the owner differs, or a directory cannot be renamed.
    pub fn set_aside(&self, owner_uid: &str) -> Result<PathBuf, Error> {
        let member = self.shared.member.lock();
        let path = &self.shared.path;
        if member.tombstone.is_none() {
            return Err(Error::NotRemoved { path: path.clone() });
        }
        let owner = member.owner.as_ref().map_or("", |owner| owner.uid.as_str());
        if owner != owner_uid {
            return Err(Error::OtherOwner { owner: owner.to_owned(), given: owner_uid.to_owned() });
        }
        aside::rename(path, &self.shared.log, &member.disk_id)
    }

    /// The data directory itself.
    pub fn path(&self) -> &Path {
        &self.shared.path
    }

    /// The directory that holds the member's files.
    pub(crate) fn member_dir(&self) -> &Path {
        &self.shared.pinned.member_dir.path
    }

    /// The directory of the write-ahead log.
    pub fn log(&self) -> &Path {
        &self.shared.pinned.log
    }

    /// The parent directory of the databases.
    pub fn databases(&self) -> PathBuf {
        self.shared.pinned.databases.clone()
    }

    /// The directory in which snapshots are built and received.
    pub fn snapshots(&self) -> PathBuf {
        self.member_dir().join(SNAPSHOTS)
    }

    /// The disk id in the binary form that the write-ahead log stores.
    ///
    /// # Errors
    /// A member file whose disk id is malformed.
    pub fn disk_id(&self) -> Result<[u8; 16], Error> {
        let member = self.shared.member.get();
        let mut id = [0; 16];
        hex::decode_to_slice(&member.disk_id, &mut id).map_err(|error| Error::Malformed {
            path: self.shared.member_dir.join(MEMBER_FILE),
            reason: format!("disk_id {:?}: {error}", member.disk_id),
        })?;
        Ok(id)
    }

    /// The name of the active database directory, from the pointer file.
    ///
    /// # Errors
    /// A pointer that is missing or cannot be read.
    pub fn database(&self) -> Result<String, Error> {
        match &mut *lock_ignoring_poison(&self.shared.database) {
            Some(name) => Ok(name.clone()),
            unknown => Ok(unknown.insert(read_pointer(self.member_dir())?).clone()),
        }
    }

    /// Switches the pointer file to another database; durable on return.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_database(&self, name: &str) -> Result<(), Error> {
        let mut current = lock_ignoring_poison(&self.shared.database);
        // After a failure, the file may have either name.
        *current = None;
        write_pointer(&self.shared.pinned.member_dir, name)?;
        *current = Some(name.to_owned());
        Ok(())
    }
}

/// No lock of a directory is held during a partial change.
fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The directory whose volume holds the member's files: `member` may be a mount point.
pub(crate) fn volume_of(data: &Path) -> PathBuf {
    Some(data.join(MEMBER_DIR)).filter(|dir| dir.is_dir()).unwrap_or_else(|| data.to_owned())
}

/// Whether this is a valid name for a database directory: 16 lower-case hexadecimal digits, which rules out path
/// traversal.
pub fn is_database_name(name: &str) -> bool {
    name.len() == 16 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether a member creates this name in `db`: a database, its snapshot's manifest, or the temporary name of either. Any other may be an
/// administrator's copy.
pub(crate) fn is_database_entry(name: &str) -> bool {
    is_database_name(name.trim_end_matches(atomic::TEMPORARY).trim_end_matches(MANIFEST_SUFFIX))
}

/// Creates a directory with mode 0700, or restricts an existing one to that mode.
pub(super) fn create(path: &Path) -> Result<(), Error> {
    if let Ok(metadata) = path.metadata() {
        if !metadata.is_dir() {
            return Err(Error::NotADirectory { path: path.to_owned() });
        }
        harden(path, metadata.mode());
        return Ok(());
    }
    // Every new directory entry must be durable, including those of missing parents.
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if !parent.exists() {
        create(parent)?;
    }
    DirBuilder::new().mode(0o700).create(path).map_err(Error::writing("creation", path))?;
    sync_directory(parent)
}

fn harden(path: &Path, mode: u32) {
    if mode & 0o077 == 0 {
        return;
    }
    match std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700)) {
        Ok(()) => {
            tracing::info!(path = %path.user_path(), before = format!("{mode:o}"), "restricted the directory to its owner")
        }
        Err(error) => {
            tracing::warn!(path = %path.user_path(), mode = format!("{mode:o}"), %error, "cannot restrict the directory's permissions, so other users can access it");
        }
    }
}

fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, Error> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::writing("reading", path)(error)),
    }
}

/// The names in a directory; none if it does not exist.
fn names(path: &Path) -> Result<Vec<String>, Error> {
    let name = |entry: io::Result<std::fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    match std::fs::read_dir(path).and_then(|entries| entries.map(name).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(Error::writing("listing", path)),
    }
}

/// Removes a file, a link or a directory tree, if it exists.
fn remove(path: &Path) -> Result<(), Error> {
    // `remove_dir_all` does not follow a link.
    let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(Error::writing("removal", path)),
    }
}
