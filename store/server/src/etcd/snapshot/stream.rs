//! Streams this member's state as etcd's database file, in chunks, followed by its checksum.
//!
//! A thread scans one database snapshot twice, for the layout and for the content, and blocks on its client. It holds
//! only one batch of versions, one page per tree level, the longest value, and the chunks that the client has not read.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::Stream;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb::SnapshotResponse;
use quorate_core::apply;
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::buckets;
use super::client::Client;
use super::slots::{STREAMS_MAX, Slots};
use super::throttle::{self, ThrottledView};
use super::validity::{invalidity, replaced};
use crate::state::call::Call;
use crate::state::serving::Operation;
use crate::state::store::{ReadView, Store};

/// Bytes of the file per message, as in etcd.
const PIECE_BYTES: usize = 32 << 10;
/// Messages are passed to the connection's thread in batches of this size, so that it wakes up less often.
const BATCH_BYTES: usize = 8 * PIECE_BYTES;
/// Chunks that may wait for their client: half a MiB, enough to continue while one is being sent.
const PIECES_WAITING_MAX: usize = 16;

type Piece = Result<SnapshotResponse, Status>;

/// Limits the number of concurrent snapshot streams.
pub struct Snapshots(Slots);

impl Default for Snapshots {
    fn default() -> Snapshots {
        Snapshots(Slots::new(STREAMS_MAX))
    }
}

impl Snapshots {
    /// Starts sending the current state.
    ///
    /// # Errors
    /// This member serves no data, or too many files are being sent.
    pub(crate) fn start(&self, store: &Store, call: &Call) -> Result<impl Stream<Item = Piece> + use<>, ApiError> {
        let slot = self.0.acquire()?;
        // Not `served_view`, after whose error `etcdctl snapshot save` would retry indefinitely.
        store.serving_state().check(Operation::Stream)?;
        let view = store.reader(call).view()?.past_the_cache();
        let (pieces, waiting) = mpsc::channel(PIECES_WAITING_MAX);
        let (store, timeout) = (store.clone(), call.timeout_left());
        let client = Client::new(pieces.clone(), &store, slot);
        throttle::spawn(pieces, move || send(&store, view, timeout, client));
        Ok(ReceiverStream::new(waiting))
    }
}

fn send(store: &Store, view: ReadView, timeout: Option<Duration>, client: Client<SnapshotResponse>) {
    let began = Instant::now();
    let failure = match write(store, &view, timeout, &client) {
        Ok(Err(invalid)) => Some(invalid),
        Ok(Ok(bytes)) => {
            let seconds = began.elapsed().as_secs_f64();
            store.metrics().disk.snapshot.observe(seconds);
            tracing::info!(bytes, seconds, "successfully sent database snapshot to client");
            None
        }
        // An error in a replaced database does not mean that the current data is corrupt.
        Err(_) if view.is_replaced() => Some(replaced()),
        Err(buckets::Error::State(apply::Error::Rows(error))) if store.health().report_read_error(&error) => {
            Some(ApiError::Corrupt.into())
        }
        Err(_) if store.read_waiters().is_closed() => Some(ApiError::Stopped.into()),
        Err(_) if !client.is_there() => {
            tracing::info!("client canceled the database snapshot");
            None
        }
        Err(error) => {
            tracing::error!(%error, "cannot send the database snapshot");
            Some(Status::unknown(error.to_string()))
        }
    };
    drop(view);
    if let Some(status) = failure {
        client.fail(status);
    }
}

/// Sends the file. Returns its length, or the error that invalidates the snapshot.
fn write(
    store: &Store,
    view: &ReadView,
    timeout: Option<Duration>,
    client: &Client<SnapshotResponse>,
) -> Result<Result<u64, Status>, buckets::Error> {
    let is_there = || client.is_there();
    let rows = ThrottledView::new(view, store, timeout, is_there);
    // While a downgrade is enabled, the previous etcd version accepts the file too.
    let version = store.status().cluster_version().to_owned();
    let layout = buckets::plan(&rows, version.as_str().into(), is_there)?;
    let bytes = layout.bytes();
    tracing::info!(bytes, revision = view.state.revision, "sending database snapshot to client");
    let mut out = Pieces::new(client, &version, bytes);
    buckets::write(&rows, version.as_str().into(), layout, &mut out)?;
    // A file without its checksum is invalid. So data that was found to be corrupt during the scan never becomes a
    // backup.
    if let Some(error) = invalidity(store, view) {
        return Ok(Err(error));
    }
    out.finish().map_err(quorate_bolt::Error::Io)?;
    Ok(Ok(bytes))
}

/// Splits the written bytes into messages. It fails only if the client has disconnected or stopped reading.
struct Pieces<'a> {
    client: &'a Client<SnapshotResponse>,
    version: &'a str,
    batch: Vec<u8>,
    hash: Sha256,
    remaining: u64,
}

impl Pieces<'_> {
    fn new<'a>(client: &'a Client<SnapshotResponse>, version: &'a str, bytes: u64) -> Pieces<'a> {
        Pieces { client, version, batch: Vec::with_capacity(BATCH_BYTES), hash: Sha256::new(), remaining: bytes }
    }

    fn send(&mut self, remaining_bytes: u64, blob: Bytes) -> io::Result<()> {
        let version = self.version.to_owned();
        self.client.send(SnapshotResponse { header: None, remaining_bytes, blob, version })
    }

    /// Sends the checksum as the last message.
    fn finish(mut self) -> io::Result<()> {
        let hash = std::mem::take(&mut self.hash).finalize();
        self.send(0, hash.to_vec().into())
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(BATCH_BYTES - self.batch.len());
        self.batch.extend_from_slice(&bytes[..length]);
        if self.batch.len() == BATCH_BYTES {
            self.flush()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        let batch = Bytes::from(std::mem::replace(&mut self.batch, Vec::with_capacity(BATCH_BYTES)));
        self.hash.update(&batch);
        for piece in batch.chunks(PIECE_BYTES) {
            self.remaining = self.remaining.saturating_sub(piece.len() as u64);
            self.send(self.remaining, batch.slice_ref(piece))?;
        }
        Ok(())
    }
}
