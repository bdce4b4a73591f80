//! The soak's clients: they send the request mix over connections to all members, and check every response against the
//! acknowledged writes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest, RangeRequest, RangeResponse,
    RequestOp, TxnRequest, TxnResponse,
};
use quorate_api::mvccpb::KeyValue;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::changes::Change;
use super::cluster::{Cluster, MEMBERS};
use super::connection::{Connection, Method, wrong};
use super::keys;
use super::ledger::{Complaints, Ledger, Object, Shared};
use super::mix::{Mix, OBJECTS, Operation};
use crate::error::{Error, Result};
use crate::tasks::all_well;
use crate::window::histogram;
use crate::workload::KEYS_PER_TXN;

/// Connections for requests, to each member alike.
const CONNECTIONS: usize = 4 * MEMBERS;
/// Objects in one page of a list.
pub const PAGE: i64 = 100;
/// Transactions in flight while the first objects are written.
const PREPARERS: usize = 8;
/// A write is retried only when an earlier one, which had no response, turns out to have happened.
const ATTEMPTS_MAX: usize = 3;
/// An API server shares a lease between events: at most this many, and for this fraction of their lifetime.
const EVENTS_PER_LEASE: u32 = 1000;
const LEASE_SHARED_FOR: u32 = 10;

/// The responses since the last row of results.
#[derive(Debug)]
pub struct Meter {
    /// From the moment at which a request was due to its response, ns.
    pub latencies: Histogram<u64>,
    /// Transactions that wrote.
    pub writes: u64,
}

impl Meter {
    fn new() -> Self {
        Self { latencies: histogram(), writes: 0 }
    }

    fn record_response(&mut self, due: Instant) {
        self.latencies.saturating_record(u64::try_from(due.elapsed().as_nanos()).unwrap_or(u64::MAX));
    }
}

struct Lease {
    id: i64,
    until: Instant,
    events: u32,
}

/// The clients' shared state. All of it lives on one thread.
pub struct Load {
    /// The first ones lead to the members in their order.
    connections: Vec<Connection>,
    turn: Cell<usize>,
    mix: RefCell<Mix>,
    event_ttl: Duration,
    lease: Mutex<Option<Lease>>,
    meter: RefCell<Meter>,
    /// The writes that the store acknowledged.
    pub ledger: RefCell<Ledger>,
    /// Requests without a response, or with an error.
    pub refused: RefCell<Complaints>,
    /// Incorrect responses.
    pub wrong: RefCell<Complaints>,
}

impl Load {
    /// Connects and writes the first objects.
    pub async fn prepare(cluster: &Cluster, seed: u64, event_ttl: Duration) -> Result<Rc<Self>> {
        let mut connections = Vec::new();
        for member in cluster.members.iter().cycle().take(CONNECTIONS) {
            connections.push(Connection::open(member.address).await?);
        }
        let load = Rc::new(Self {
            connections,
            turn: Cell::new(0),
            mix: RefCell::new(Mix::new(seed)),
            event_ttl,
            lease: Mutex::new(None),
            meter: RefCell::new(Meter::new()),
            ledger: RefCell::default(),
            refused: RefCell::default(),
            wrong: RefCell::default(),
        });
        let next = Rc::new(Cell::new(0));
        let mut preparers = JoinSet::new();
        for _ in 0..PREPARERS {
            preparers.spawn_local(load.clone().write_first(next.clone()));
        }
        all_well(preparers).await?;
        Ok(load)
    }

    async fn write_first(self: Rc<Self>, next: Rc<Cell<u64>>) -> Result<()> {
        while next.get() < OBJECTS {
            let first = next.replace(next.get() + KEYS_PER_TXN);
            let written: Vec<(u64, Bytes)> = (first..(first + KEYS_PER_TXN).min(OBJECTS))
                .map(|number| (number, self.mix.borrow().first_content(number)))
                .collect();
            let puts =
                written.iter().map(|(number, content)| operation(put(keys::object(*number), content.clone(), 0)));
            let request = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
            let response: TxnResponse = self.connection().call(Method::Txn, &request).await?;
            let header = response.header.unwrap_or_default();
            let mut ledger = self.ledger.borrow_mut();
            ledger.hear(&header);
            for (number, content) in written {
                let object = Object { revision: header.revision, content, unsure: false };
                *ledger.object(number).try_lock().expect("nobody uses objects yet") = object;
            }
        }
        Ok(())
    }

    /// Draws the next request; the future carries it out. Those that are drawn first must be polled first.
    pub fn begin(self: &Rc<Self>, due: Instant) -> impl Future<Output = ()> + use<> {
        let operation = self.mix.borrow_mut().draw();
        let load = self.clone();
        async move {
            if let Err(error) = load.carry_out(operation, due).await {
                load.complain(&error);
            }
        }
    }

    async fn carry_out(&self, operation: Operation, due: Instant) -> Result<()> {
        match operation {
            Operation::Update(number, content) | Operation::Create(number, content) => {
                self.write(number, Some(content)).await?;
            }
            Operation::Delete(number) => self.write(number, None).await?,
            Operation::Event(number, content) => self.record(number, content).await?,
            Operation::Read(number) => self.read(number).await?,
            // Each page counts as a request.
            Operation::List(number) => {
                let (key, range_end) = keys::range(keys::kind(number));
                let all = RangeRequest { key, range_end, limit: PAGE, ..RangeRequest::default() };
                return self.list(all, due).await.map(drop);
            }
        }
        self.meter.borrow_mut().record_response(due);
        Ok(())
    }

    /// Counts a failure.
    pub fn complain(&self, error: &Error) {
        let complaints = if matches!(error, Error::WrongAnswer { .. }) { &self.wrong } else { &self.refused };
        complaints.borrow_mut().add(error.to_string());
    }

    /// The responses since the last call.
    pub fn take_meter(&self) -> Meter {
        self.meter.replace(Meter::new())
    }

    /// A connection to this member.
    pub fn connection_to(&self, member: usize) -> &Connection {
        &self.connections[member]
    }

    fn connection(&self) -> &Connection {
        let turn = self.turn.replace(self.turn.get() + 1);
        &self.connections[turn % self.connections.len()]
    }

    /// Writes an object, or deletes it without a content, if it is as the last writer left it.
    async fn write(&self, number: u64, content: Option<Bytes>) -> Result<()> {
        let (of, key) = (keys::kind(number), keys::object(number));
        let shared: Shared = self.ledger.borrow_mut().object(number);
        let mut object = shared.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let write = match &content {
                Some(content) => put(key.clone(), content.clone(), 0),
                None => Request::RequestDeleteRange(DeleteRangeRequest { key: key.clone(), ..Default::default() }),
            };
            let outcome = self.write_if_unchanged(&key, object.revision, write).await;
            let outcome = outcome.inspect_err(|_| {
                object.unsure = true;
                self.ledger.borrow_mut().lost(of);
            })?;
            match outcome {
                Outcome::Written(revision) => {
                    let existed = object.revision > 0;
                    let mut ledger = self.ledger.borrow_mut();
                    if let Some(content) = content {
                        ledger.wrote(of, Change::Put, revision);
                        ledger.superseded += u64::from(existed);
                        *object = Object { revision, content, unsure: false };
                    } else {
                        ledger.forget(number);
                        if existed {
                            ledger.wrote(of, Change::Delete, revision);
                            ledger.superseded += 2;
                        }
                    }
                    return Ok(());
                }
                Outcome::Changed(revision) => {
                    let acknowledged = std::mem::replace(&mut object.revision, revision);
                    if !object.unsure {
                        let key = String::from_utf8_lossy(&key);
                        let found = format!("{key} has revision {revision}, and {acknowledged} was acknowledged");
                        return Err(wrong("a write on condition", found));
                    }
                }
            }
        }
        Err(wrong("a write on condition", "a new revision at every try, and nobody else writes"))
    }

    async fn write_if_unchanged(&self, key: &Bytes, revision: i64, write: Request) -> Result<Outcome> {
        let unchanged = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let read = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
        let request =
            TxnRequest { compare: vec![unchanged], success: vec![operation(write)], failure: vec![operation(read)] };
        let response: TxnResponse = self.connection().call(Method::Txn, &request).await?;
        let header = response.header.unwrap_or_default();
        self.ledger.borrow_mut().hear(&header);
        if response.succeeded {
            self.meter.borrow_mut().writes += 1;
            return Ok(Outcome::Written(header.revision));
        }
        match response.responses.into_iter().next().and_then(|first| first.response) {
            Some(Response::ResponseRange(range)) => {
                Ok(Outcome::Changed(range.kvs.first().map_or(0, |pair| pair.mod_revision)))
            }
            other => Err(wrong("a write on condition", format!("{other:?} and not the key"))),
        }
    }

    async fn record(&self, number: u64, content: Bytes) -> Result<()> {
        let lease = self.lease().await?;
        let key = keys::event(number);
        let outcome = self.write_if_unchanged(&key, 0, put(key.clone(), content, lease)).await;
        match outcome.inspect_err(|_| self.ledger.borrow_mut().lost(keys::EVENTS))? {
            Outcome::Written(revision) => {
                self.ledger.borrow_mut().wrote(keys::EVENTS, Change::Put, revision);
                Ok(())
            }
            Outcome::Changed(revision) => Err(wrong("an event", format!("revision {revision} before it was written"))),
        }
    }

    /// The lease of the next event.
    async fn lease(&self) -> Result<i64> {
        let mut shared = self.lease.lock().await;
        if let Some(lease) = shared.as_mut()
            && lease.events < EVENTS_PER_LEASE
            && Instant::now() < lease.until
        {
            lease.events += 1;
            return Ok(lease.id);
        }
        let ttl = i64::try_from(self.event_ttl.as_secs()).expect("an event lives for minutes");
        let asked = Instant::now();
        let request = LeaseGrantRequest { ttl, id: 0 };
        let response: LeaseGrantResponse = self.connection().call(Method::LeaseGrant, &request).await?;
        *shared = Some(Lease { id: response.id, until: asked + self.event_ttl / LEASE_SHARED_FOR, events: 1 });
        Ok(response.id)
    }

    async fn read(&self, number: u64) -> Result<()> {
        let shared: Shared = self.ledger.borrow_mut().object(number);
        let object = shared.lock().await;
        let request = RangeRequest { key: keys::object(number), ..RangeRequest::default() };
        let response: RangeResponse = self.connection().call(Method::Range, &request).await?;
        let is_as_written = |pair: &KeyValue| pair.mod_revision == object.revision && pair.value == object.content;
        if object.unsure || response.kvs.first().is_some_and(is_as_written) {
            return Ok(());
        }
        let found = response.kvs.first().map_or(0, |pair| pair.mod_revision);
        Err(wrong("a read", format!("object {number} at revision {found}, and {} was acknowledged", object.revision)))
    }

    /// All pairs of a range, page by page and of one revision. The first page was due at this moment, each other when the one before came.
    pub async fn list(&self, mut request: RangeRequest, mut due: Instant) -> Result<Vec<KeyValue>> {
        let (connection, mut pairs) = (self.connection(), Vec::new());
        loop {
            let page: RangeResponse = connection.call(Method::Range, &request).await?;
            self.meter.borrow_mut().record_response(due);
            due = Instant::now();
            if request.revision == 0 {
                request.revision = page.header.unwrap_or_default().revision;
            }
            pairs.extend(page.kvs);
            match pairs.last() {
                Some(last) if page.more => request.key = keys::behind(&last.key),
                _ => return Ok(pairs),
            }
        }
    }

    /// Writes the last key below a prefix; its revision.
    pub async fn close(&self, of: usize) -> Result<i64> {
        let key = keys::closing(of);
        match self.write_if_unchanged(&key, 0, put(key.clone(), Bytes::new(), 0)).await? {
            Outcome::Written(revision) => Ok(revision),
            Outcome::Changed(revision) => Err(wrong("the last write", format!("revision {revision} before it"))),
        }
    }
}

/// The outcome of a write that is conditional on the key's revision.
enum Outcome {
    /// It has this revision.
    Written(i64),
    /// Nothing: the key is at this one, 0 being none.
    Changed(i64),
}

fn put(key: Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
