//! Streams the change log (`quorate_core::changes`) to a client.
//!
//! The stream polls on a low-priority thread. So a write costs the same whether or not a client follows the log, and a
//! slow client delays no other request.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt};
use quorate_api::Error as ApiError;
use quorate_api::admin::{ChangeBatch, Position};
use quorate_core::changes::{ReadError, Reader};
use tokio::sync::broadcast::{self, error::TryRecvError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::client::Client;
use super::slots::Slots;
use super::throttle;
use super::validity::replaced;
use crate::state::call::Call;
use crate::state::store::Store;
use crate::storage::rocksdb::Snapshot;

/// Size of a batch; only a single large value exceeds it.
const BATCH_BYTES: usize = 128 << 10;
/// Batches that may wait for their client.
const BATCHES_WAITING_MAX: usize = 4;
/// Concurrent streams: several continuous backups, and the short calls that check a position.
const STREAMS_MAX: usize = 16;
/// Time between two reads of a stream that has caught up. It adds to the RPO.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two checks that the member still follows a quorum. Otherwise a partitioned member would look like an idle cluster.
const QUORUM_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the number of concurrent streams.
pub(crate) struct ChangeStreams(Slots);

impl Default for ChangeStreams {
    fn default() -> ChangeStreams {
        ChangeStreams(Slots::new(STREAMS_MAX))
    }
}

impl ChangeStreams {
    /// Starts a stream for this user, who must have the role root for as long as it runs.
    ///
    /// # Errors
    /// The changes after the position cannot be read, or there are too many streams.
    pub(crate) fn send(
        &self,
        store: &Store,
        user: String,
        after: &Position,
    ) -> Result<impl Stream<Item = Result<ChangeBatch, Status>> + use<>, Status> {
        let slot = self.0.acquire()?;
        let compacted = store.compacted_views().subscribe();
        let reader = Reader::open(&store.reader(Call::internal()).served_view()?, after)
            .map_err(|error| status(store, error))?;
        let (batches, waiting) = mpsc::channel(BATCHES_WAITING_MAX);
        let (alive, canceled): (SyncSender<()>, _) = sync_channel(0);
        let client = Client::new(batches.clone(), store, slot);
        let stream = ChangeStream { store: store.clone(), user, reader, compacted, canceled };
        throttle::spawn(batches, move || {
            let ended = stream.run(&client);
            if let Err(status) = ended {
                client.fail(status);
            }
        });
        // Dropping the response wakes the thread.
        Ok(ReceiverStream::new(waiting).inspect(move |_| _ = &alive))
    }
}

struct ChangeStream {
    store: Store,
    user: String,
    reader: Reader,
    compacted: broadcast::Receiver<Arc<Snapshot>>,
    canceled: Receiver<()>,
}

impl ChangeStream {
    fn run(mut self, client: &Client<ChangeBatch>) -> Result<(), Status> {
        send(client, ChangeBatch { after: Some(self.reader.position()), changes: Vec::new() })?;
        let mut confirmed = Instant::now();
        loop {
            if self.store.read_waiters().is_closed() {
                return Err(ApiError::Stopped.into());
            }
            if confirmed.elapsed() >= QUORUM_INTERVAL {
                self.store.runtime().block_on(self.store.reader(Call::internal()).linearizable())?;
                confirmed = Instant::now();
            }
            // The current view is taken first: the view of every compaction that it may have swept is in the queue by then.
            let current = self.store.reader(Call::internal()).served_view()?.past_the_cache();
            loop {
                match self.compacted.try_recv() {
                    Ok(view) => self.drain(&view, client)?,
                    Err(TryRecvError::Lagged(_)) => {}
                    Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                }
            }
            self.drain(&current, client)?;
            drop(current);
            if self.canceled.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                return Ok(());
            }
        }
    }

    /// Sends all changes that a view has.
    fn drain(&mut self, view: &Snapshot, client: &Client<ChangeBatch>) -> Result<(), Status> {
        loop {
            let changes = self.reader.read(view, BATCH_BYTES);
            if view.is_replaced() {
                return Err(replaced());
            }
            let changes = changes.map_err(|error| status(&self.store, error))?;
            if changes.is_empty() {
                return Ok(());
            }
            if self.store.serving_state().quarantined {
                return Err(ApiError::Corrupt.into());
            }
            // Checked after the read, because permissions take effect before the rows that follow them become readable.
            drop(
                self.store
                    .permissions(Call::internal())
                    .permit_known(&self.user, |auth, caller| auth.permit_root(caller))?,
            );
            send(client, ChangeBatch { after: None, changes })?;
        }
    }
}

fn send(client: &Client<ChangeBatch>, batch: ChangeBatch) -> Result<(), Status> {
    client.send(batch).map_err(|error| Status::unavailable(error.to_string()))
}

fn status(store: &Store, error: ReadError) -> Status {
    match error {
        ReadError::OtherTimeline(_) => Status::aborted(error.to_string()),
        ReadError::Diverged(_) => Status::failed_precondition(error.to_string()),
        ReadError::Compacted(_) => Status::out_of_range(error.to_string()),
        ReadError::Rows(error) => store.health().client_error(error).into(),
    }
}
