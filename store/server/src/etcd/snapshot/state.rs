//! Sends the state of this member for a backup: rows of etcd's database at one revision, with their hash.
//!
//! A thread reads one snapshot of the database and waits for its client. So only the longest row and the blocks that the client has not
//! read yet are in memory.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::Stream;
use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{ReadStateRequest, StateBegin, StateBlock, StateEnd, StateRow, StateRows};
use quorate_core::apply;
use quorate_core::changes::{ChangeLog, uncompacted_records};
use quorate_core::mvcc::{self, KeyCount, Wanted};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::buckets::{self, Target, fill};
use super::client::Client;
use super::slots::{STREAMS_MAX, Slots};
use super::throttle::{self, ThrottledView};
use super::validity::{invalidity, replaced};
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};
use crate::version;

/// Size of a block of rows: small enough that a few can wait in memory, and large enough that the cost of messages does not matter.
const BLOCK_BYTES: usize = 64 << 10;
/// Blocks that may wait for their client: half a MiB, enough to continue while one is being sent.
const BLOCKS_WAITING_MAX: usize = 8;

type Block = Result<StateBlock, Status>;

/// Limits the number of states that are sent at the same time.
pub struct States {
    whole: Slots,
    /// Continuous backup polls these, which must not replace a running backup.
    without_keys: Slots,
}

impl Default for States {
    fn default() -> States {
        States { whole: Slots::new(STREAMS_MAX), without_keys: Slots::new(STREAMS_MAX) }
    }
}

impl States {
    /// Starts sending the current state, which must have everything that was acknowledged by `time_ms`.
    ///
    /// # Errors
    /// This member serves no data, or too many states are being sent.
    pub(crate) fn start(
        &self,
        store: &Store,
        call: &Call,
        request: ReadStateRequest,
        time_ms: i64,
    ) -> Result<impl Stream<Item = Block> + use<>, ApiError> {
        let slot = if request.without_keys { &self.without_keys } else { &self.whole }.acquire()?;
        let view = store.reader(call).served_view()?.past_the_cache();
        let (blocks, waiting) = mpsc::channel(BLOCKS_WAITING_MAX);
        let (store, timeout) = (store.clone(), call.timeout_left());
        let client = Client::new(blocks.clone(), &store, slot);
        throttle::spawn(blocks, move || send(&store, view, timeout, client, (request, time_ms)));
        Ok(ReceiverStream::new(waiting))
    }
}

fn send(
    store: &Store,
    view: ReadView,
    timeout: Option<Duration>,
    client: Client<StateBlock>,
    (request, time_ms): (ReadStateRequest, i64),
) {
    let (began, revision) = (Instant::now(), view.state.revision);
    let failure = match write(store, &view, timeout, time_ms, &mut Blocks::new(&client, request)) {
        Ok(None) if !request.without_keys => {
            let seconds = began.elapsed().as_secs_f64();
            tracing::info!(revision, seconds, "sent the data for a backup");
            None
        }
        Ok(invalid) => invalid,
        // An error in a replaced database does not mean that the current data is corrupt.
        Err(_) if view.is_replaced() => Some(replaced()),
        Err(buckets::Error::State(apply::Error::Rows(error))) if store.health().report_read_error(&error) => {
            Some(ApiError::Corrupt.into())
        }
        Err(_) if store.read_waiters().is_closed() => Some(ApiError::Stopped.into()),
        Err(_) if !client.is_there() => None,
        Err(error) => {
            tracing::error!(%error, "cannot send the state for a backup");
            Some(Status::unknown(error.to_string()))
        }
    };
    // The view is dropped first, so that old rows can be deleted before another state is sent.
    drop(view);
    if let Some(status) = failure {
        client.fail(status);
    }
}

/// Sends the whole state. Returns the error that invalidates the backup, if any.
fn write(
    store: &Store,
    view: &ReadView,
    timeout: Option<Duration>,
    time_ms: i64,
    blocks: &mut Blocks<'_>,
) -> Result<Option<Status>, buckets::Error> {
    let mvcc::State { revision, compact_revision } = view.state;
    let cluster_id = store.identity().cluster_id;
    let version = version::ETCD_CLUSTER.to_owned();
    let disks = disks(store);
    let log = ChangeLog::load(view)?;
    let (timeline, position) = (log.timeline(), log.current().map(|(_, position)| position));
    let begin = StateBegin { cluster_id, revision, compact_revision, version, disks, ..StateBegin::default() };
    let begin = StateBegin { timeline, position, time_ms, ..begin };
    blocks.send(Content::Begin(begin))?;
    let client = blocks.client;
    let rows = ThrottledView::new(view, store, timeout, || client.is_there());
    fill(&rows, version::ETCD_CLUSTER.into(), blocks)?;
    if blocks.request.with_changes {
        blocks.bucket(quorate_api::changes::BUCKET)?;
        uncompacted_records(&rows, |sequence, record| {
            let value = record.encode_to_vec();
            Ok::<(), buckets::Error>(blocks.row(&sequence.to_be_bytes(), value.len(), &value)?)
        })?;
    }
    blocks.flush()?;
    let mut end = StateEnd::default();
    if blocks.wants_keys() {
        let hashed = mvcc::hash_kv(&rows, &view.state, revision)?;
        let keys = match KeyCount::load(&rows)? {
            Some(count) => Some(count.keys),
            None => KeyCount::walk(&rows, || client.is_there())?,
        };
        end = StateEnd { hash_revision: hashed.hash_revision, hash: hashed.hash, keys: keys.unwrap_or(0), check: None };
    }
    // A state without its end block is invalid. So data that was found to be corrupt during the scan never becomes a
    // backup.
    let error = invalidity(store, view);
    if error.is_none() {
        blocks.send(Content::End(end))?;
    }
    Ok(error)
}

/// The disk ids of this member, and of the others that have registered theirs. The members of a mixed cluster register none, so
/// they share an ID that stands for their cluster.
fn disks(store: &Store) -> Vec<String> {
    let own = store.peers().local().disk_id.clone();
    let membership = store.membership();
    let known = membership.members().map(|member| member.disk_id.clone());
    let shared = store.peers().is_mixed().then(|| format!("mixed-{:x}", store.identity().cluster_id));
    let disks: BTreeSet<String> = known.chain([own]).chain(shared).filter(|disk| !disk.is_empty()).collect();
    disks.into_iter().collect()
}

/// Collects rows into messages. It fails only if the client has disconnected or stopped reading.
struct Blocks<'a> {
    client: &'a Client<StateBlock>,
    request: ReadStateRequest,
    bucket: &'static str,
    rows: Vec<StateRow>,
    bytes: usize,
}

impl Blocks<'_> {
    fn new(client: &Client<StateBlock>, request: ReadStateRequest) -> Blocks<'_> {
        Blocks { client, request, bucket: "", rows: Vec::new(), bytes: 0 }
    }

    fn send(&self, content: Content) -> Result<(), quorate_bolt::Error> {
        Ok(self.client.send(StateBlock { content: Some(content) })?)
    }

    fn flush(&mut self) -> Result<(), quorate_bolt::Error> {
        if self.rows.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let rows = std::mem::take(&mut self.rows);
        self.send(Content::Rows(StateRows { bucket: self.bucket.to_owned(), rows }))
    }
}

impl Target for Blocks<'_> {
    const WANTED: Wanted = Wanted::Values;

    fn wants_keys(&self) -> bool {
        !self.request.without_keys
    }

    fn bucket(&mut self, name: &'static str) -> Result<(), quorate_bolt::Error> {
        self.flush()?;
        self.bucket = name;
        Ok(())
    }

    fn row(&mut self, key: &[u8], _: usize, value: &[u8]) -> Result<(), quorate_bolt::Error> {
        self.bytes += key.len() + value.len();
        self.rows.push(StateRow { key: key.to_vec().into(), value: value.to_vec().into() });
        if self.bytes >= BLOCK_BYTES { self.flush() } else { Ok(()) }
    }
}
