//! Sends the state of this member as etcd's database file, in pieces, with its checksum behind it.
//!
//! One snapshot of the database is walked twice, for the layout and for the file, on a thread that waits for its client: what it holds is a
//! page for each level of a tree, the longest value, and the pieces that the client has yet to take.

use std::io::{self, Write};
use std::time::{Duration, Instant};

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
use super::pace::{self, Unhurried};
use super::refusal::{refusal, replaced};
use super::slots::Slots;
use crate::store::{ReadView, Store, patience_left};

/// Of the file in one message, as etcd.
const PIECE_BYTES: usize = 32 << 10;
/// Pieces that wait for their client: half a MiB, enough to go on while one is on its way.
const PIECES_WAITING_MAX: usize = 16;
/// Files that are sent at the same time. Each keeps rows alive that were compacted since it began, for as long as its client takes.
const STREAMS_MAX: usize = 4;

type Piece = Result<SnapshotResponse, Status>;

/// Bounds the files that are sent.
pub struct Snapshots(Slots);

impl Default for Snapshots {
    fn default() -> Snapshots {
        Snapshots(Slots::new(STREAMS_MAX))
    }
}

impl Snapshots {
    /// Begins to send the state as it is now.
    ///
    /// # Errors
    /// This member serves no data, or too many files are being sent.
    pub fn send(&self, store: &Store) -> Result<impl Stream<Item = Piece> + use<>, ApiError> {
        let slot = self.0.acquire()?;
        let view = store.served_view()?.past_the_cache();
        let (pieces, waiting) = mpsc::channel(PIECES_WAITING_MAX);
        let (store, patience) = (store.clone(), patience_left());
        let client = Client::new(pieces.clone(), &store, slot);
        pace::spawn(pieces, move || send(&store, view, patience, client));
        Ok(ReceiverStream::new(waiting))
    }
}

fn send(store: &Store, view: ReadView, patience: Option<Duration>, client: Client<SnapshotResponse>) {
    let began = Instant::now();
    let failure = match write(store, &view, patience, &client) {
        Ok(Err(refusal)) => Some(refusal),
        Ok(Ok(bytes)) => {
            let seconds = began.elapsed().as_secs_f64();
            store.metrics().disk.snapshot.observe(seconds);
            tracing::info!(bytes, seconds, "successfully sent database snapshot to client");
            None
        }
        // Whatever was wrong with them, it is no damage of the present data.
        Err(_) if view.is_replaced() => Some(replaced()),
        Err(buckets::Error::State(apply::Error::Rows(error))) if store.report_damage_of(&error) => {
            Some(ApiError::Corrupt.into())
        }
        Err(_) if store.0.read_waiters.is_closed() => Some(ApiError::Stopped.into()),
        Err(_) if !client.is_there() => {
            tracing::info!("a client ended the database snapshot that it was being sent");
            None
        }
        Err(error) => {
            tracing::error!(%error, "a database snapshot cannot be sent");
            Some(Status::unknown(error.to_string()))
        }
    };
    drop(view);
    if let Some(status) = failure {
        client.fail(status);
    }
}

/// Sends the file. Returns its length, or why it is no snapshot.
fn write(
    store: &Store,
    view: &ReadView,
    patience: Option<Duration>,
    client: &Client<SnapshotResponse>,
) -> Result<Result<u64, Status>, buckets::Error> {
    let is_there = || client.is_there();
    let rows = Unhurried::new(view, store, patience, is_there);
    // While a downgrade is enabled, the etcd before this one takes the file, too.
    let version = store.status().cluster_version().to_owned();
    let layout = buckets::plan(&rows, &version, is_there)?;
    let bytes = layout.bytes();
    tracing::info!(bytes, revision = view.state.revision, "sending database snapshot to client");
    let mut out = Pieces::new(client, &version, bytes);
    buckets::write(&rows, &version, layout, &mut out)?;
    // Without its checksum it is no snapshot: what has turned out to be wrong meanwhile is nobody's backup.
    if let Some(refusal) = refusal(store, view) {
        return Ok(Err(refusal));
    }
    out.finish().map_err(quorate_bolt::Error::Io)?;
    Ok(Ok(bytes))
}

/// Cuts what is written into messages. Its only error is a client that is gone, or takes nothing.
struct Pieces<'a> {
    client: &'a Client<SnapshotResponse>,
    version: &'a str,
    piece: Vec<u8>,
    hash: Sha256,
    remaining: u64,
}

impl Pieces<'_> {
    fn new<'a>(client: &'a Client<SnapshotResponse>, version: &'a str, bytes: u64) -> Pieces<'a> {
        Pieces { client, version, piece: Vec::with_capacity(PIECE_BYTES), hash: Sha256::new(), remaining: bytes }
    }

    fn send(&mut self, remaining_bytes: u64, blob: Vec<u8>) -> io::Result<()> {
        let version = self.version.to_owned();
        self.client.send(SnapshotResponse { header: None, remaining_bytes, blob: blob.into(), version })
    }

    /// Sends the checksum, behind everything.
    fn finish(mut self) -> io::Result<()> {
        let hash = std::mem::take(&mut self.hash).finalize();
        self.send(0, hash.to_vec())
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..length]);
        if self.piece.len() == PIECE_BYTES {
            self.flush()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let piece = std::mem::replace(&mut self.piece, Vec::with_capacity(PIECE_BYTES));
        self.hash.update(&piece);
        self.remaining = self.remaining.saturating_sub(piece.len() as u64);
        self.send(self.remaining, piece)
    }
}
