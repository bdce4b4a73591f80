//! Raft snapshots in a mixed cluster, which are etcd's database files. One that arrives is stored and then imported, and one that is
//! sent is written from a checkpoint while it is sent.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_bolt::Layout;
use quorate_core::apply::{AppliedIndex, EtcdState, Machine};
use quorate_core::backend::View;
use quorate_core::membership::Membership;
use quorate_core::replica::Message;
use quorate_etcd::formats::V2Tree;
use quorate_etcd::transport::Chunks;
use quorate_etcd::{files, release};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::etcd::conversion::{self, Database, V2Store};
use crate::etcd::snapshot::buckets::{self, Versions};
use crate::peer::Snapshots;
use crate::peer::inbox::Input;
use crate::state::store::Store;
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{self, Backend};
use crate::storage::snapshot::{self, OwnCopy, needed_space};
use crate::sys::volume::Volume;

const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that wait for the connection.
const CHUNKS_MAX: usize = 4;
/// A received file is synced in pieces of this size, because a long writeback would delay the syncs of the WAL.
const SYNC_BYTES: u64 = 4 << 20;
/// The oldest version that a file may state as its storage version.
const STORAGE_VERSION_MIN: &str = "3.6.0";
/// The problem and the remedy once a client has used the v2 API of an etcd member.
pub(super) const V2_DATA: &str = "etcd's v2 store has been written, maybe long ago, and Quorate does not keep its keys. Remove any --enable-v2 \
    from etcd, save the keys that you need, and restart the Quorate members with --v2-deprecation=write-only-drop-data";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the cluster is finalized, so its state no longer fits into etcd's database")]
    Finalized,
    #[error("the name of the user or role {0:?} is not UTF-8: delete it through a member that runs etcd")]
    Name(String),
    #[error("{V2_DATA}")]
    V2Data,
    #[error("its v2 store is unreadable: {0}")]
    V2Store(#[from] serde_json::Error),
    #[error("the database is at index {found}, but its message names {expected}")]
    Index { found: u64, expected: u64 },
    #[error(transparent)]
    Export(#[from] buckets::Error),
    #[error(transparent)]
    Import(#[from] conversion::Error),
    #[error(transparent)]
    Open(#[from] rocksdb::OpenError),
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A state that is ready to be written as the database of an etcd member.
pub(crate) struct Export<V> {
    view: V,
    state: EtcdState,
    storage_version: String,
    layout: Layout,
    pub v2_store: Bytes,
}

impl<V: View> Export<V> {
    /// Reads the whole state once. `release` is the one that this member reports.
    ///
    /// # Errors
    /// The state is finalized or unreadable, or lacks some of etcd's.
    pub fn plan(view: V, release: &semver::Version, drops_v2_data: bool) -> Result<Export<V>, Error> {
        let machine = Machine::open(&view).map_err(buckets::Error::from)?;
        if machine.feature_level() > 0 {
            return Err(Error::Finalized);
        }
        let auth = machine.auth();
        if let Some(name) =
            auth.users().chain(auth.roles()).find(|name| quorate_core::command::etcd::is_substitute(name))
        {
            return Err(Error::Name(name.to_owned()));
        }
        let state = machine.etcd().cloned().unwrap_or_default();
        if state.has_v2_data && !drops_v2_data {
            return Err(Error::V2Data);
        }
        let storage_version = match &*state.cluster_version {
            _ if release::is_3_5(release) => String::new(),
            STORAGE_VERSION_MIN => STORAGE_VERSION_MIN.to_owned(),
            _ => format!("{}.{}.0", release.major, release.minor),
        };
        let layout = buckets::plan(&view, Versions { storage: &storage_version, cluster: Some(&state) }, || true)?;
        let v2_store = files::v2_store(machine.membership(), &state.cluster_version);
        Ok(Export { view, state, storage_version, layout, v2_store })
    }

    pub fn bytes(&self) -> u64 {
        self.layout.bytes()
    }

    /// # Errors
    /// A read or a write fails.
    pub fn write(self, out: impl Write) -> Result<(), Error> {
        let versions = Versions { storage: &self.storage_version, cluster: Some(&self.state) };
        Ok(buckets::write(&self.view, versions, self.layout, BufWriter::with_capacity(CHUNK_BYTES, out))?)
    }

    /// Writes the file on a blocking thread, until the stream is dropped.
    pub(super) fn into_chunks(self) -> Chunks
    where
        V: Send + 'static,
    {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = self.write(ChunkWriter(&sender)) {
                // The stream may be gone.
                let _ = sender.blocking_send(Err(io::Error::other(error)));
            }
        });
        ReceiverStream::new(chunks).boxed()
    }
}

struct ChunkWriter<'a>(&'a mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Receives one snapshot at a time.
#[derive(Clone)]
pub(super) struct Receiver {
    directory: Directory,
    snapshots: Snapshots,
    store: Store,
    turn: Arc<Semaphore>,
}

impl Receiver {
    pub fn new(directory: Directory, snapshots: Snapshots, store: Store) -> Receiver {
        Receiver { directory, snapshots, store, turn: Arc::new(Semaphore::new(1)) }
    }

    /// Returns when Raft has been offered the snapshot.
    pub async fn receive(&self, message: Message, chunks: Chunks) -> io::Result<()> {
        let turn = self
            .turn
            .clone()
            .try_acquire_owned()
            .map_err(|_| io::Error::other("another snapshot is being received"))?;
        let (this, from) = (self.clone(), message.from());
        let received = tokio::task::spawn_blocking(move || {
            let (_turn, transfer) = (turn, this.store.metrics().transfers.receive(from));
            this.import(message, chunks).inspect(|()| transfer.done())
        });
        let error = match received.await? {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        tracing::warn!(from = format!("{from:x}"), %error, "an incoming snapshot transfer failed");
        // The leader would send its whole database again and again.
        if matches!(error, Error::Import(conversion::Error::NotMixable(_) | conversion::Error::V2Data { .. })) {
            self.store.inbox().push(Input::Failed(format!("{error}. Remove this member from the cluster first")));
        }
        Err(io::Error::other(error))
    }

    fn import(&self, message: Message, chunks: Chunks) -> Result<(), Error> {
        let meta = message.snapshot().unwrap_or_default();
        let file = self.download(chunks)?;
        let source = Database::open(file.path())?;
        if source.applied != meta.index {
            return Err(Error::Index { found: source.applied, expected: meta.index });
        }
        let listed = self.members(&source, &message)?;
        let copy = OwnCopy::empty(&self.directory);
        let database = Backend::open(copy.path(), rocksdb::Options::for_budget(self.store.budget().bytes_max()))?;
        let applied = AppliedIndex { index: meta.index, term: meta.term };
        conversion::import_mixed(&source, &database, applied, listed, &meta.conf_state)
            .inspect_err(|_| database.abandon())?;
        let received = copy.finish(&database)?;
        tracing::info!(from = format!("{:x}", message.from()), index = meta.index, "received a snapshot");
        Ok(self.snapshots.offer(received, message)?)
    }

    /// etcd's member list. That in the database of etcd 3.5 may be stale.
    fn members(&self, source: &Database, message: &Message) -> Result<Membership, Error> {
        if source.owns_members {
            return Ok(source.membership()?);
        }
        let v2_store = V2Store::from(serde_json::from_slice::<V2Tree>(message.snapshot_data())?);
        if !self.store.drops_v2_data() {
            v2_store.reject_user_data()?;
        }
        Ok(v2_store.membership().unwrap_or_default())
    }

    /// The size is not announced, so the space for the import is checked as the file grows.
    fn download(&self, mut chunks: Chunks) -> Result<tempfile::NamedTempFile, Error> {
        let path = self.directory.snapshots();
        let (mut file, mut bytes) = (tempfile::NamedTempFile::new_in(&path)?, 0);
        while let Some(chunk) = self.store.runtime().block_on(chunks.next()) {
            let chunk = chunk?;
            file.write_all(&chunk)?;
            let before = bytes;
            bytes += chunk.len() as u64;
            if before / SYNC_BYTES != bytes / SYNC_BYTES {
                file.as_file().sync_data()?;
                let (needed, available) = (needed_space(bytes), Volume::of(&path)?.free_bytes);
                if available < needed {
                    return Err(snapshot::Error::NoSpace { path, needed, available }.into());
                }
            }
        }
        Ok(file)
    }
}
