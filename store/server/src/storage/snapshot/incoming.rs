//! Receives a snapshot: writes its files to a new directory, and verifies and syncs them before they are used.

use std::fs::{DirBuilder, File, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate_core::apply::AppliedIndex;
use quorate_core::integrity::SnapshotSource;
use quorate_core::log::{MemberId, SnapshotMeta};
use quorate_core::wal_format::SnapshotMarker;
use quorate_core::{apply, mvcc};

use super::outgoing::remove;
use super::{Chunk, Error, FileEntry, Manifest, Progress};
use crate::storage::datadir::{self, Directory, MANIFEST_SUFFIX, is_database_name, sync_directory};
use crate::storage::rocksdb::{self, Backend};
use crate::storage::verify::{Verifier, VerifyError};
use crate::sys::volume::Volume;

/// The free space that a snapshot of this size needs. The margin is for the log, which grows during the transfer.
pub(crate) fn needed_space(bytes: u64) -> u64 {
    const MARGIN_BYTES: (u64, u64) = (64 << 20, 256 << 20);
    bytes.saturating_add(bytes.clamp(MARGIN_BYTES.0, MARGIN_BYTES.1))
}

/// Received data is synced in pieces of this size, because a long sync would delay all other syncs, including this
/// member's WAL.
const SYNC_BYTES: u64 = 1 << 20;

/// A snapshot being received. It survives broken connections: the sender resumes at `progress`.
#[derive(Debug)]
pub struct Incoming {
    directory: Directory,
    name: String,
    path: PathBuf,
    /// Gets the checksum of each file as it is completed.
    manifest: Manifest,
    next: Progress,
    open: Option<OpenFile>,
    /// A file is corrupt or the disk failed, so the transfer cannot be resumed.
    corrupt: bool,
    /// Time that syncs took.
    synced: Duration,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    checksum: u32,
}

impl Incoming {
    /// Checks the free space and creates the snapshot's directory next to the active database.
    ///
    /// # Errors
    /// `NoSpace`, or a failing disk.
    pub fn begin(directory: &Directory, manifest: Manifest) -> Result<Incoming, Error> {
        let parent = directory.databases();
        let available = Volume::of(&parent).map_err(Error::io("inspection", &parent))?.free_bytes;
        let needed = needed_space(manifest.bytes());
        if available < needed {
            return Err(Error::NoSpace { path: parent, needed, available });
        }
        let name = next_name(directory)?;
        let path = parent.join(&name);
        DirBuilder::new().mode(0o700).create(&path).map_err(Error::io("creation", &path))?;
        let manifest = without_checksums(manifest);
        let mut incoming = Incoming {
            directory: directory.clone(),
            name,
            path,
            manifest,
            next: Progress::default(),
            open: None,
            corrupt: false,
            synced: Duration::ZERO,
        };
        incoming.advance(Progress::default())?;
        Ok(incoming)
    }

    /// Whether this transfer is for the offered snapshot and can be resumed. Otherwise the caller must discard it.
    pub fn is_of(&self, offered: &Manifest) -> bool {
        !self.corrupt && without_checksums(self.manifest.clone()) == without_checksums(offered.clone())
    }

    /// What the sender must send next.
    pub fn progress(&self) -> Progress {
        self.next
    }

    pub fn meta(&self) -> &SnapshotMeta {
        &self.manifest.meta
    }

    /// The total time spent in syncs so far.
    pub fn synced(&self) -> Duration {
        self.synced
    }

    pub fn is_complete(&self) -> bool {
        self.manifest.file(self.next.file).is_none()
    }

    /// Writes the next chunk.
    ///
    /// # Errors
    /// `Order` if the chunk is out of order, `Checksum` if the file is corrupt, `Chunk` if the chunk extends beyond its
    /// file, or a failing disk.
    pub fn write(&mut self, chunk: &Chunk) -> Result<(), Error> {
        let result = self.add(chunk);
        // A chunk that does not fit is rejected before anything is written.
        self.corrupt |= !matches!(&result, Ok(()) | Err(Error::Order { .. } | Error::Chunk { .. }));
        result
    }

    fn add(&mut self, chunk: &Chunk) -> Result<(), Error> {
        let Chunk { place, file_checksum, data } = chunk;
        let Progress { file, offset } = *place;
        let entry = self.manifest.file(self.next.file).filter(|_| *place == self.next);
        let Some(entry) = entry else {
            let Progress { file: expected_file, offset: expected_offset } = self.next;
            return Err(Error::Order { file, offset, expected_file, expected_offset });
        };
        let end = offset + data.len() as u64;
        if data.is_empty() || end > entry.bytes {
            return Err(Error::Chunk {
                reason: format!("it ends at {end} of {} bytes in {}", entry.bytes, entry.name),
            });
        }
        let path = self.path.join(&entry.name);
        let mut open = match self.open.take() {
            Some(open) => open,
            None => OpenFile { file: create(&path)?, checksum: 0 },
        };
        open.file.write_all_at(data, offset).map_err(Error::io("writing", &path))?;
        open.checksum = crc32c::crc32c_append(open.checksum, data);
        let began = Instant::now();
        if offset / SYNC_BYTES != end / SYNC_BYTES {
            open.file.sync_data().map_err(Error::io("sync", &path))?;
        }
        if end == entry.bytes {
            complete(&open, &path, &entry.name, *file_checksum)?;
            self.manifest.files[file as usize].checksum = Some(open.checksum);
        } else {
            self.open = Some(open);
        }
        self.synced += began.elapsed();
        self.advance(Progress { file, offset: end })
    }

    /// Advances to the next position, creating any empty files on the way.
    fn advance(&mut self, behind: Progress) -> Result<(), Error> {
        let next = self.manifest.settle(behind);
        for number in behind.file..next.file {
            let entry = &mut self.manifest.files[number as usize];
            if entry.bytes == 0 {
                let path = self.path.join(&entry.name);
                create(&path)?.sync_all().map_err(Error::io("sync", &path))?;
                entry.checksum = Some(0);
            }
        }
        self.next = next;
        Ok(())
    }

    /// Verifies the files, makes them durable and checks that the database matches the manifest. After an error other than
    /// `Incomplete`, the caller must discard the snapshot.
    ///
    /// # Errors
    /// `Incomplete`, a database that cannot be opened or is at another index, or a failing disk.
    pub fn finish(&mut self) -> Result<Received, Error> {
        if !self.is_complete() {
            let Progress { file, offset } = self.next;
            return Err(Error::Incomplete { file, offset });
        }
        let verified = Backend::verify_checkpoint(&self.path, Verifier::UNTHROTTLED).map_err(Error::from);
        let result =
            verified.and_then(|_| settle_files(&self.directory, self.name.clone(), &self.path, &self.manifest));
        self.corrupt |= result.is_err();
        result
    }

    /// Aborts the transfer and deletes its files.
    pub fn discard(self) {
        remove(&self.path);
    }
}

/// Turns synced files with known checksums into a snapshot, after checking that the database matches the manifest.
pub(super) fn settle_files(
    directory: &Directory,
    name: String,
    path: &Path,
    manifest: &Manifest,
) -> Result<Received, Error> {
    sync_directory(path)?;
    check_content(path, manifest)?;
    datadir::replace(&directory.databases(), &format!("{name}{MANIFEST_SUFFIX}"), &manifest.encode())?;
    Ok(Received { directory: directory.clone(), name, meta: manifest.meta.clone() })
}

/// A snapshot whose files are verified and durable, but not yet in use.
#[derive(Debug)]
pub struct Received {
    directory: Directory,
    name: String,
    meta: SnapshotMeta,
}

impl Received {
    pub fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Records which member the data came from.
    pub(crate) fn set_sender(&self, sender: MemberId) -> Result<(), Error> {
        let path = self.directory.databases().join(&self.name);
        let state =
            mvcc::State::load(&Backend::inspect(&path, rocksdb::Options::INSPECTION)?).map_err(apply::Error::from)?;
        Ok(datadir::labels::set_source(&path, SnapshotSource::new(sender, state.revision))?)
    }

    /// The marker that must be durable in the log before `install`.
    pub fn marker(&self) -> SnapshotMarker {
        SnapshotMarker { meta: self.meta.clone(), directory: self.name.clone() }
    }

    /// Replaces the old database with the snapshot's. Call it after the marker is durable, then call
    /// `remove_when_closed` on the old backend.
    ///
    /// # Errors
    /// All errors are fatal: the marker has discarded the old state, and the next start retries.
    pub fn install(self, options: rocksdb::Options) -> Result<Backend, Error> {
        install(&self.directory, &self.name, &self.meta, options)
    }

    /// Removes a snapshot that Raft did not accept.
    pub fn discard(self) {
        // The manifest is removed first: once the directory is gone, the next snapshot may reuse its name. The next
        // start cleans up after a crash.
        drop(std::fs::remove_file(manifest_path(&self.directory, &self.name)));
        remove(&self.directory.databases().join(&self.name));
    }
}

pub(super) fn install(
    directory: &Directory,
    name: &str,
    meta: &SnapshotMeta,
    options: rocksdb::Options,
) -> Result<Backend, Error> {
    let path = directory.databases().join(name);
    datadir::labels::set_owner(&path, &directory.member().disk_id);
    fail::fail_point!("snapshot::before_pointer");
    directory.set_database(name)?;
    fail::fail_point!("snapshot::after_pointer");
    let backend = Backend::open(&path, options)?;
    backend.keep_locked(directory);
    fail::fail_point!("snapshot::after_opening");
    let (found, found_term) = backend.durable_applied()?;
    check_point(&path, AppliedIndex { index: found, term: found_term }, meta)?;
    let manifest = manifest_path(directory, name);
    std::fs::remove_file(&manifest).map_err(Error::io("removal", &manifest))?;
    tracing::info!(index = meta.index, term = meta.term, database = name, "installed a snapshot");
    Ok(backend)
}

/// Verifies every byte of a received snapshot after a crash between writing the marker and switching the pointer.
pub(super) fn verify(directory: &Directory, name: &str, meta: &SnapshotMeta) -> Result<(), Error> {
    let path = manifest_path(directory, name);
    let manifest = Manifest::decode(&std::fs::read(&path).map_err(Error::io("reading", &path))?)?;
    let path = directory.databases().join(name);
    for entry in &manifest.files {
        let found = checksum_of(&path.join(&entry.name))?;
        match entry.checksum {
            Some(expected) if expected == found => {}
            expected => {
                let (name, expected) = (entry.name.clone(), expected.unwrap_or(0));
                return Err(Error::Checksum { name, expected, found });
            }
        }
    }
    check_content(&path, &manifest)?;
    check_point(&path, AppliedIndex { index: manifest.meta.index, term: manifest.meta.term }, meta)
}

fn check_content(path: &Path, manifest: &Manifest) -> Result<(), Error> {
    let found = Manifest::of_checkpoint(path, rocksdb::Options::INSPECTION)?;
    let applied = AppliedIndex { index: found.meta.index, term: found.meta.term };
    check_point(path, applied, &manifest.meta)?;
    if found.meta.conf_state != manifest.meta.conf_state || found.members != manifest.members {
        return Err(Error::Configuration { path: path.to_owned() });
    }
    Ok(())
}

fn check_point(path: &Path, applied: AppliedIndex, meta: &SnapshotMeta) -> Result<(), Error> {
    let AppliedIndex { index: found, term: found_term } = applied;
    let SnapshotMeta { index: expected, term: expected_term, conf_state: _ } = *meta;
    if (found, found_term) == (expected, expected_term) {
        return Ok(());
    }
    Err(Error::Point { path: path.to_owned(), found, found_term, expected, expected_term })
}

pub(super) fn manifest_path(directory: &Directory, name: &str) -> PathBuf {
    directory.databases().join(format!("{name}{MANIFEST_SUFFIX}"))
}

fn without_checksums(mut manifest: Manifest) -> Manifest {
    manifest.files.iter_mut().for_each(|FileEntry { checksum, .. }| *checksum = None);
    manifest
}

fn create(path: &Path) -> Result<File, Error> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    opened.map_err(Error::io("creation", path))
}

fn complete(open: &OpenFile, path: &Path, name: &str, sent: Option<u32>) -> Result<(), Error> {
    match sent {
        Some(expected) if expected != open.checksum => {
            return Err(Error::Checksum { name: name.to_owned(), expected, found: open.checksum });
        }
        _ => {}
    }
    open.file.sync_all().map_err(Error::io("sync", path))
}

pub(super) fn checksum_of(path: &Path) -> Result<u32, Error> {
    let found = Verifier::UNTHROTTLED.checksum(path, u64::MAX).map_err(Error::io("reading", path))?;
    Ok(found.ok_or(VerifyError::Canceled)?.crc)
}

/// A name one above every existing database directory and the pointer. Names only increase, so a marker's name shows
/// whether it is newer.
pub(super) fn next_name(directory: &Directory) -> Result<String, Error> {
    let mut highest = directory.database()?;
    let parent = directory.databases();
    for entry in std::fs::read_dir(&parent).map_err(Error::io("listing", &parent))? {
        let name = entry.map_err(Error::io("listing", &parent))?.file_name().to_string_lossy().into_owned();
        if is_database_name(&name) && name > highest {
            highest = name;
        }
    }
    let number = u64::from_str_radix(&highest, 16).expect("a database is named by 16 hexadecimal digits");
    Ok(format!("{:016x}", number + 1))
}
