//! The snapshots that a member keeps of data that a seeding has replaced. Only an administrator deletes them.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::PathBuf;

use bytes::Bytes;
use futures::Stream;
use prometheus::IntGauge;
use quorate_core::auth::Auth;
use quorate_core::changes::users_hash;
use quorate_core::mvcc;
use sha2::{Digest, Sha256};

use crate::config::Config;
use crate::etcd::snapshot::buckets;
use crate::state::store::{ReadView, Store};

/// Next to `member`, so that rebuilding the member keeps the exports.
const DIRECTORY: &str = "standby-exports";
const CHUNK_BYTES: u64 = 256 << 10;
/// One large sync at the end would delay the member's own writes.
const SYNC_BYTES: usize = 4 << 20;

#[derive(Debug, Clone)]
pub(crate) struct Exports {
    directory: PathBuf,
    /// Set whenever the exports are listed.
    count: IntGauge,
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

impl Exports {
    pub fn of(config: &Config, store: &Store) -> Exports {
        Exports { directory: config.data_dir.join(DIRECTORY), count: store.metrics().standby.exports.clone() }
    }

    /// Saves a view durably, and returns the export's name. That depends only on the data, so a repeated seeding adds no file.
    pub(super) fn write(&self, view: &ReadView, version: &str) -> Result<String, buckets::Error> {
        let hash = mvcc::hash_kv(&**view, &view.state, 0)?.hash ^ users_hash(&Auth::load(&**view)?) as u32;
        let name = format!("revision-{}-{hash:08x}.db", view.state.revision);
        let (path, part, failed) =
            (self.directory.join(&name), self.directory.join(format!("{name}.part")), quorate_bolt::Error::Io);
        if !path.exists() {
            let created = std::fs::create_dir_all(&self.directory)
                .and_then(|()| File::options().append(true).create(true).open(&part));
            // The thread of an earlier term may still be writing this file.
            let file = created.and_then(|file| Ok(file.try_lock().map(|()| file)?)).map_err(failed)?;
            file.set_len(0).map_err(failed)?;
            let mut out = Hashed { file, hash: Sha256::new() };
            let written = buckets::plan(&**view, version, || true)
                .and_then(|layout| {
                    buckets::write(&**view, version, layout, BufWriter::with_capacity(SYNC_BYTES, &mut out))
                })
                .and_then(|()| Ok(out.finish().and_then(|()| std::fs::rename(&part, &path)).map_err(failed)?));
            written.inspect_err(|_| _ = std::fs::remove_file(&part))?;
        }
        [self.directory.clone(), self.directory.join("..")]
            .iter()
            .try_for_each(|directory| File::open(directory)?.sync_all())
            .map_err(failed)?;
        Ok(name)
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

    pub async fn read(&self, name: &str) -> io::Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
        let path = self.path(name).await?;
        Ok(futures::stream::try_unfold(blocking(move || File::open(path)).await?, |file| {
            blocking(move || {
                let mut chunk = Vec::new();
                Ok(((&file).take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0).then(|| (chunk.into(), file)))
            })
        }))
    }

    pub async fn delete(&self, name: &str) -> io::Result<()> {
        let path = self.path(name).await?;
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
    fn finish(&mut self) -> io::Result<()> {
        self.file.write_all(&std::mem::take(&mut self.hash).finalize())?;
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
