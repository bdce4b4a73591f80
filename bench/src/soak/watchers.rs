//! Watchers of every prefix on every member, as the caches of API servers are. Each sees every change once and in order.

use std::rc::Rc;
use std::time::Duration;

use quorate_api::etcdserverpb::watch_request::RequestUnion;
use quorate_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use quorate_api::mvccpb::Event;
use quorate_api::mvccpb::event::EventType;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::changes::{Change, Changes, Seen};
use super::cluster::{Cluster, MEMBERS};
use super::connection::{Connection, Method, read, wrong};
use super::keys::{self, EVENTS, PREFIXES};
use super::load::Load;
use crate::error::Result;
use crate::grpc::Stream;

/// The number of watchers.
pub const WATCHERS: usize = MEMBERS * PREFIXES;
/// Connections to each member that its watchers share.
const CONNECTIONS: usize = 4;
/// How far behind the last write a watcher may be.
const END_LIMIT: Duration = Duration::from_secs(60);

/// The changes that one watcher saw, up to the last write below its prefix.
pub struct Account {
    /// Number of its member.
    pub member: usize,
    /// Its prefix.
    pub of: usize,
    /// All changes, or why it saw no more.
    pub seen: Result<Changes>,
}

/// They end with this value.
pub struct Watchers(JoinSet<Account>);

impl Watchers {
    /// Starts all, from the first revision that is not yet known.
    pub async fn start(cluster: &Cluster, load: &Rc<Load>) -> Result<Self> {
        let start_revision = load.ledger.borrow().revision + 1;
        let mut watchers = JoinSet::new();
        for (member, server) in cluster.members.iter().enumerate() {
            let mut connections = Vec::new();
            for _ in 0..CONNECTIONS {
                connections.push(Connection::open(server.address).await?);
            }
            for (of, connection) in (0..PREFIXES).zip(connections.iter().cycle()) {
                let (key, range_end) = keys::range(of);
                // An API server also requests the previous value.
                let create = WatchCreateRequest {
                    key,
                    range_end,
                    start_revision,
                    prev_kv: true,
                    ..WatchCreateRequest::default()
                };
                let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
                let stream = connection.stream(Method::Watch, &create).await?;
                // One watcher counts the deletions by lease expiry, which no client is notified of.
                let counts = (member == 0 && of == EVENTS).then(|| load.clone());
                watchers.spawn_local(async move { Account { member, of, seen: follow(stream, of, counts).await } });
            }
        }
        Ok(Self(watchers))
    }

    /// Waits for all to come to the last write below their prefix. Those that do not come are missing.
    pub async fn end(mut self) -> Vec<Account> {
        let (deadline, mut accounts) = (Instant::now() + END_LIMIT, Vec::new());
        while let Ok(Some(account)) = timeout_at(deadline, self.0.join_next()).await {
            accounts.push(account.expect("a watcher does not panic"));
        }
        accounts
    }
}

async fn follow(mut stream: Stream, of: usize, counts: Option<Rc<Load>>) -> Result<Changes> {
    let (closing, mut seen) = (keys::closing(of), Seen::default());
    loop {
        let response: WatchResponse = read(stream.next().await?)?;
        if response.canceled {
            return Err(wrong("a watch", format!("its end: {}", response.cancel_reason)));
        }
        let is_last = |event: &Event| event.kv.as_ref().is_some_and(|pair| pair.key == closing);
        let last = response.events.iter().position(is_last);
        let events = &response.events[..last.unwrap_or(response.events.len())];
        let before = seen.changes.deletes.count;
        seen.take(events.iter().map(change)).map_err(|disorder| wrong("a watch", disorder))?;
        if let Some(load) = &counts {
            load.ledger.borrow_mut().superseded += 2 * (seen.changes.deletes.count - before);
        }
        if last.is_some() {
            return Ok(seen.changes);
        }
    }
}

fn change(event: &Event) -> (Change, i64) {
    let change = if event.r#type() == EventType::Delete { Change::Delete } else { Change::Put };
    (change, event.kv.as_ref().map_or(0, |pair| pair.mod_revision))
}
