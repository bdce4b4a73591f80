//! The snapshots that a member keeps of data that a seeding has replaced. Only an administrator deletes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures::Stream;
use prometheus::IntGauge;
use quorate_bolt::HASH_BYTES;
use sha2::{Digest, Sha256};

use crate::storage::datadir::{Directory, EXPORTS};

/// An unchanged file is verified again after this time.
const VERIFY_INTERVAL: Duration = Duration::from_hours(24);
/// Such a file stays, because it may be the only copy.
const CORRUPT_SUFFIX: &str = ".corrupt";
const PART_SUFFIX: &str = ".part";
const CHUNK_BYTES: u64 = 256 << 10;
/// One large sync at the end would delay the member's own writes.
const SYNC_BYTES: usize = 4 << 20;

/// The size and the modification time of a file.
type Version = (u64, SystemTime);

#[derive(Debug, Clone)]
pub(crate) struct Exports {
    directory: PathBuf,
    /// Set whenever the exports are listed.
    count: IntGauge,
    /// What an administrator has deleted here since the start. The other members may still have it, but it is not copied again.
    deleted: Arc<Mutex<BTreeSet<String>>>,
    /// The version of each file that has matched its checksum, and when.
    verified: Arc<Mutex<BTreeMap<String, (Version, Instant)>>>,
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn is_export(name: &str) -> bool {
    name.starts_with("revision-") && name.ends_with(".db") && !name.contains('/')
}

fn version(path: &Path) -> io::Result<Version> {
    path.metadata().and_then(|found| Ok((found.len(), found.modified()?)))
}

fn matches_checksum(path: &Path, bytes: u64) -> io::Result<bool> {
    let (file, mut hash, mut chunk) = (File::open(path)?, Sha256::new(), Vec::new());
    let mut database = (&file).take(bytes.saturating_sub(HASH_BYTES));
    while (&mut database).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        hash.update(&chunk);
        chunk.clear();
    }
    (&file).take(HASH_BYTES).read_to_end(&mut chunk)?;
    Ok(hash.finalize()[..] == chunk)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Exports {
    /// Also deletes the files of interrupted writes.
    pub fn open(data: &Directory, count: IntGauge) -> Exports {
        let (earlier, mut directory) = (data.path().join(EXPORTS), data.member_dir().join(EXPORTS));
        // Earlier builds kept the directory next to `member`, which may be on another file system.
        if earlier.is_dir() && std::fs::rename(&earlier, &directory).is_err() && !directory.exists() {
            directory = earlier;
        }
        let files = directory.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        files
            .filter(|path| path.to_string_lossy().ends_with(PART_SUFFIX))
            .for_each(|part| _ = std::fs::remove_file(part));
        Exports { directory, count, deleted: Arc::default(), verified: Arc::default() }
    }

    /// Saves an export durably, unless it exists. `fill` writes the database, and returns the checksum that it must have, if that is known.
    pub fn write(&self, name: &str, fill: impl FnOnce(&mut dyn Write) -> io::Result<Option<Bytes>>) -> io::Result<()> {
        let (path, part) = (self.directory.join(name), self.directory.join(format!("{name}{PART_SUFFIX}")));
        if !path.exists() {
            std::fs::create_dir_all(&self.directory)?;
            let file = File::options().append(true).create(true).open(&part)?;
            // Another thread may be writing this file.
            file.try_lock()?;
            if path.exists() {
                // That thread has finished, and `file` may be its result.
                let _ = std::fs::remove_file(&part);
            } else {
                file.set_len(0)?;
                let mut out = BufWriter::with_capacity(SYNC_BYTES, Hashed { file, hash: Sha256::new() });
                let written = fill(&mut out).and_then(|checksum| {
                    out.flush()?;
                    out.get_mut().finish(checksum)?;
                    std::fs::rename(&part, &path)
                });
                written.inspect_err(|_| _ = std::fs::remove_file(&part))?;
                lock(&self.verified).insert(name.to_owned(), (version(&path)?, Instant::now()));
            }
        }
        [self.directory.clone(), self.directory.join("..")]
            .iter()
            .try_for_each(|directory| File::open(directory)?.sync_all())
    }

    /// The name and size of each complete export. The size is 0 until the file is verified.
    pub async fn sizes(&self) -> io::Result<Vec<(String, u64)>> {
        let (names, this) = (self.list().await?, self.clone());
        let sized = move |name: String| {
            let found = version(&this.directory.join(&name))?;
            let is_verified = lock(&this.verified).get(&name).is_some_and(|(version, _)| *version == found);
            Ok((name, if is_verified { found.0 } else { 0 }))
        };
        blocking(move || names.into_iter().filter(|name| is_export(name)).map(sized).collect()).await
    }

    /// Verifies the files that are due. A corrupt one is renamed, so that it is copied again.
    pub async fn verify(&self) -> io::Result<()> {
        lock(&self.verified).retain(|_, (_, at)| at.elapsed() < VERIFY_INTERVAL);
        for (name, _) in self.sizes().await?.into_iter().filter(|(_, bytes)| *bytes == 0) {
            let (this, path) = (self.clone(), self.directory.join(&name));
            blocking(move || {
                let found = version(&path)?;
                if matches_checksum(&path, found.0)? {
                    lock(&this.verified).insert(name, (found, Instant::now()));
                    return Ok(());
                }
                tracing::error!(export = name, "the export is corrupt; it is copied again if another member has it");
                std::fs::rename(&path, this.directory.join(name + CORRUPT_SUFFIX))
            })
            .await?;
        }
        Ok(())
    }

    /// Whether another member's export of this name may be copied.
    pub fn accepts(&self, name: &str) -> bool {
        is_export(name) && !lock(&self.deleted).contains(name)
    }

    pub async fn list(&self) -> io::Result<Vec<String>> {
        let directory = self.directory.clone();
        let name = |entry: io::Result<std::fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> = match blocking(move || directory.read_dir()?.map(name).collect()).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        names.sort_by_key(|name| (name.len(), name.clone()));
        self.count.set(names.len() as i64);
        Ok(names)
    }

    /// Accepts only a listed name, so that a client cannot reach other files.
    async fn path(&self, name: &str) -> io::Result<PathBuf> {
        match self.list().await?.iter().any(|listed| listed == name) {
            true => Ok(self.directory.join(name)),
            false => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("this member has no export {name:?}: see `quoratectl standby status` on each member"),
            )),
        }
    }

    pub async fn read(&self, name: &str, offset: u64) -> io::Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
        let path = self.path(name).await?;
        let open = move || File::open(path).and_then(|mut file| file.seek(SeekFrom::Start(offset)).map(|_| file));
        Ok(futures::stream::try_unfold(blocking(open).await?, |file| {
            blocking(move || {
                let mut chunk = Vec::new();
                Ok(((&file).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0).then(|| (chunk.into(), file)))
            })
        }))
    }

    pub async fn delete(&self, name: &str) -> io::Result<()> {
        let path = self.path(name).await?;
        lock(&self.deleted).insert(name.to_owned());
        blocking(move || std::fs::remove_file(path)).await?;
        self.list().await.map(drop)
    }
}

/// Syncs each write, and ends the file with the checksum of a snapshot.
struct Hashed {
    file: File,
    hash: Sha256,
}

impl Hashed {
    fn finish(&mut self, expected: Option<Bytes>) -> io::Result<()> {
        let checksum = std::mem::take(&mut self.hash).finalize();
        if expected.is_some_and(|expected| expected[..] != checksum[..]) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the export is corrupt"));
        }
        self.file.write_all(&checksum)?;
        self.file.sync_all()
    }
}

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.hash.update(bytes);
        self.file.write_all(bytes).and_then(|()| self.file.sync_data()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
