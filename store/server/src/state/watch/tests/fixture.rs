//! Test fixture: an in-memory store with a watch hub, and its clients.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_api::Error;
use quorate_api::etcdserverpb::{self as pb, request_op::Request as Op, watch_request::RequestUnion};
use quorate_core::apply::{Limits, Machine};
use quorate_core::backend::{self, Cursor, Family, View};
use quorate_core::command::{BatchBuilder, Command, CommandId, Request};
use quorate_core::memory::Memory;
use quorate_core::mvcc;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::state::watch::{Counts, Responses, Settings, Source, WatchHub};
use crate::sys::memory::{Budget, ReadAllowance};
use crate::telemetry::metrics::Metrics;

/// Nothing in these tests is slow, so anything that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Store {
    state: Arc<Mutex<State>>,
    pub hub: WatchHub,
    budget: Arc<Budget>,
    readers: Arc<Mutex<HashSet<ThreadId>>>,
}

/// A snapshot of the rows, the memory allowance for reading them, and the threads that have read them.
pub struct Rows(Memory, ReadAllowance, Arc<Mutex<HashSet<ThreadId>>>);

impl View for Rows {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, backend::Error> {
        self.2.lock().unwrap().insert(thread::current().id());
        self.0.get(family, key)
    }

    fn cursor(
        &self,
        family: Family,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> Result<Box<dyn Cursor + '_>, backend::Error> {
        self.0.cursor(family, lower, upper)
    }

    fn admits(&self, bytes: usize) -> bool {
        self.1.admits(bytes)
    }
}

pub struct State {
    pub rows: Memory,
    pub machine: Machine,
}

impl Source for Store {
    type View = Rows;

    fn view(&self) -> Result<(Rows, mvcc::State), Error> {
        let state = self.state.lock().unwrap();
        let rows = Rows(state.rows.clone(), ReadAllowance::new(&self.budget).for_watchers(), self.readers.clone());
        Ok((rows, state.machine.state()))
    }

    fn database(&self, _view: &Rows) -> Option<u64> {
        Some(1)
    }

    fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader { cluster_id: 1, member_id: 2, revision, raft_term: 3 }
    }
}

impl Store {
    pub fn new(settings: Settings) -> Store {
        Store::within(settings, Budget::new(usize::MAX))
    }

    pub fn within(settings: Settings, budget: Arc<Budget>) -> Store {
        let rows = Memory::default();
        let machine = Machine::open(&rows).unwrap();
        let send_loop = Metrics::new(false).watch.send_loop;
        let hub = WatchHub::start(machine.revision(), machine.compact_revision(), settings, budget.clone(), send_loop);
        Store { state: Arc::new(Mutex::new(State { rows, machine })), hub, budget, readers: Arc::default() }
    }

    fn run(&self, request: Request) -> Vec<mvcc::Event> {
        let mut state = self.state.lock().unwrap();
        let State { rows, machine } = &mut *state;
        let before = rows.clone();
        let index = machine.applied().index + 1;
        let mut turn = machine.turn(&before, Limits::default());
        let mut batch = BatchBuilder::default();
        let id = CommandId { member: 1, boot: 1, counter: index };
        batch.push(&Command::anonymous(id, request));
        turn.entry(index, 1, batch.finish()).unwrap();
        let applied = turn.finish();
        rows.write(&applied.batch);
        applied.outcomes[0].result.as_ref().unwrap();
        applied.events
    }

    fn publish(&self, events: Vec<mvcc::Event>) {
        let state = self.state.lock().unwrap();
        self.hub.publish(state.machine.revision(), state.machine.compact_revision(), events, &[]);
    }

    /// One transaction, published as the storage thread does.
    pub fn apply(&self, ops: &[pb::RequestOp]) {
        let events = self.run(Request::Txn(pb::TxnRequest { success: ops.to_vec(), ..Default::default() }));
        self.publish(events);
    }

    /// One transaction that this member gets only with the next snapshot.
    pub fn apply_unpublished(&self, ops: &[pb::RequestOp]) {
        self.run(Request::Txn(pb::TxnRequest { success: ops.to_vec(), ..Default::default() }));
    }

    pub fn compact(&self, revision: i64) {
        self.run(Request::Compact(pb::CompactionRequest { revision, physical: false }));
        self.publish(Vec::new());
    }

    /// A snapshot was installed.
    pub fn reset(&self) {
        let state = self.state.lock().unwrap();
        let (revision, compact_revision) = (state.machine.revision(), state.machine.compact_revision());
        self.hub.prepare_reset(revision, compact_revision);
        self.hub.reset(revision, compact_revision);
    }

    /// A snapshot of the other store was installed.
    pub fn replace(&self, other: &Store) {
        std::mem::swap(&mut *self.state.lock().unwrap(), &mut *other.state.lock().unwrap());
        self.reset();
    }

    /// The threads that have looked up rows for watchers since the last call.
    pub fn take_readers(&self) -> HashSet<ThreadId> {
        std::mem::take(&mut *self.readers.lock().unwrap())
    }

    pub fn revision(&self) -> i64 {
        self.state.lock().unwrap().machine.revision()
    }

    pub fn compact_revision(&self) -> i64 {
        self.state.lock().unwrap().machine.compact_revision()
    }
}

pub fn put(key: &str, value: &str) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() };
    pb::RequestOp { request: Some(Op::RequestPut(put)) }
}

/// Deletes the keys from `key` to the end that starts with it, which the checks for duplicate keys do not see.
pub fn delete(key: &str) -> pb::RequestOp {
    let delete = pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() };
    pb::RequestOp { request: Some(Op::RequestDeleteRange(delete)) }
}

pub fn key(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() }
}

pub fn from_key(key: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { range_end: "\0".into(), ..self::key(key) }
}

/// Lets the tasks of the hub run until its counts are as wanted.
pub async fn wait_until(store: &Store, wanted: impl Fn(&Counts) -> bool) {
    let reached = async {
        while !wanted(&store.hub.counts()) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reached).await.unwrap_or_else(|_| panic!("counts stay {:?}", store.hub.counts()));
}

pub struct Client {
    requests: Option<mpsc::Sender<Result<pb::WatchRequest, Status>>>,
    responses: Responses,
}

impl Client {
    pub fn open(store: &Store) -> Client {
        let (requests, receiver) = mpsc::channel(1024);
        let responses =
            store.hub.serve_for(None, store.clone(), ReceiverStream::new(receiver), std::future::pending::<Status>());
        Client { requests: Some(requests), responses }
    }

    fn send(&self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.requests.as_ref().unwrap().try_send(Ok(request)).unwrap();
    }

    pub fn create(&self, request: pb::WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
    }

    pub fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
    }

    pub fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
    }

    pub fn half_close(&mut self) {
        self.requests = None;
    }

    pub async fn next(&mut self) -> pb::WatchResponse {
        self.next_result().await.unwrap()
    }

    pub async fn next_result(&mut self) -> Result<pb::WatchResponse, Status> {
        let next = tokio::time::timeout(TIMEOUT, self.responses.next());
        let message = next.await.expect("a response comes").expect("the stream continues")?;
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        Ok(pb::WatchResponse::decode(&bytes[..]).unwrap())
    }
}
