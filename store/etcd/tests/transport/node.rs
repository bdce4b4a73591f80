//! A raft-rs node that keeps its log in memory, and applies only membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use prost::Message as _;
use quorate_etcd::formats::{ConfChange, MemberJson};
use quorate_etcd::transport::{Database, Host, Identity, Transport};
use quorate_testkit::TIMEOUT;
use raft::eraftpb::{self, ConfChangeType, EntryType, MessageType};
use raft::storage::MemStorage;
use raft::{RawNode, SnapshotStatus};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

enum Input {
    Message(eraftpb::Message),
    Snapshot(eraftpb::Message, Bytes),
    SnapshotSent(u64, SnapshotStatus),
    Unreachable(u64),
    Removed,
}

struct Inbox(mpsc::Sender<Input>);

impl Host for Inbox {
    type Connection = TcpStream;

    async fn connect(&self, url: &str) -> io::Result<TcpStream> {
        TcpStream::connect(url.trim_start_matches("http://")).await
    }

    fn receive(&self, message: eraftpb::Message) {
        let _ = self.0.try_send(Input::Message(message));
    }

    async fn receive_snapshot(&self, message: eraftpb::Message, database: Database) -> io::Result<()> {
        let chunks: Vec<Bytes> = database.try_collect().await?;
        self.0.try_send(Input::Snapshot(message, chunks.concat().into())).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn report_unreachable(&self, id: u64) {
        let _ = self.0.try_send(Input::Unreachable(id));
    }

    fn report_removal(&self, _: u64) {
        let _ = self.0.try_send(Input::Removed);
    }
}

pub struct State {
    pub raft: RawNode<MemStorage>,
    pub applied: Vec<eraftpb::Entry>,
    pub read_indexes: Vec<u64>,
    /// The last one that was received, which is also the one that is sent.
    pub snapshot: Option<(eraftpb::Snapshot, Bytes)>,
    pub is_reported_removed: bool,
    urls: BTreeMap<u64, Vec<String>>,
    removed: BTreeSet<u64>,
}

pub struct Node {
    pub id: u64,
    state: Arc<Mutex<State>>,
    turns: watch::Receiver<()>,
    _tasks: JoinSet<()>,
}

impl Node {
    pub fn start(identity: Identity, listener: TcpListener, urls: BTreeMap<u64, Vec<String>>) -> Node {
        let (id, (inbox, inputs), (turn, turns)) = (identity.member_id, mpsc::channel(4_096), watch::channel(()));
        let config = raft::Config { id, election_tick: 500, heartbeat_tick: 5, pre_vote: true, ..Default::default() };
        let raft = RawNode::new(&config, MemStorage::new(), &slog::Logger::root(slog::Discard, slog::o!())).unwrap();
        let transport = Arc::new(Transport::new(identity, Inbox(inbox.clone())));
        transport.set_members(&urls, &BTreeSet::new());
        let (applied, read_indexes, removed) = Default::default();
        let state = State { raft, applied, read_indexes, snapshot: None, is_reported_removed: false, urls, removed };
        let (state, mut tasks) = (Arc::new(Mutex::new(state)), JoinSet::new());
        tasks.spawn(listen(listener, transport.clone()));
        tasks.spawn(drive(state.clone(), transport, (inbox, inputs), turn));
        Node { id, state, turns, _tasks: tasks }
    }

    pub fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.state.lock().unwrap())
    }

    pub async fn until(&self, what: &str, wanted: impl Fn(&State) -> bool) {
        let mut turns = self.turns.clone();
        let found = tokio::time::timeout(TIMEOUT, turns.wait_for(|()| self.with(|state| wanted(state)))).await;
        assert!(matches!(found, Ok(Ok(_))), "not in time: {what}");
    }

    /// Waits for an entry that contains this text.
    pub async fn until_applied(&self, text: &str) {
        let contains = |entry: &eraftpb::Entry| entry.data.windows(text.len()).any(|part| part == text.as_bytes());
        self.until(text, |state| state.applied.iter().any(contains)).await;
    }
}

async fn listen(listener: TcpListener, transport: Arc<Transport<Inbox>>) {
    let mut connections = JoinSet::new();
    while let Ok((socket, _)) = listener.accept().await {
        let transport = transport.clone();
        let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let (transport, request) =
                (transport.clone(), request.map(|body| body.map_err(io::Error::other).boxed_unsync()));
            async move { io::Result::Ok(transport.serve(request).await) }
        });
        connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}

async fn drive(
    state: Arc<Mutex<State>>,
    transport: Arc<Transport<Inbox>>,
    (inbox, mut inputs): (mpsc::Sender<Input>, mpsc::Receiver<Input>),
    turn: watch::Sender<()>,
) {
    let (mut ticks, mut snapshots) = (tokio::time::interval(Duration::from_millis(20)), JoinSet::new());
    loop {
        let input = tokio::select! {
            _ = ticks.tick() => None,
            input = inputs.recv() => input,
        };
        let mut locked = state.lock().unwrap();
        locked.step(input);
        for mut message in locked.advance() {
            if message.msg_type != MessageType::MsgSnapshot {
                transport.send(message).unwrap();
                continue;
            }
            let ((snapshot, file), to) = (locked.snapshot.clone().unwrap(), message.to);
            let (transport, inbox) = (transport.clone(), inbox.clone());
            message.set_snapshot(snapshot);
            snapshots.spawn(async move {
                let sent = transport.send_snapshot(message, futures::stream::iter([Ok(file)]).boxed()).await;
                let _ = inbox.try_send(Input::SnapshotSent(
                    to,
                    sent.map_or(SnapshotStatus::Failure, |()| SnapshotStatus::Finish),
                ));
            });
        }
        transport.set_members(&locked.urls, &locked.removed);
        drop(locked);
        turn.send_replace(());
    }
}

impl State {
    fn step(&mut self, input: Option<Input>) {
        match input {
            None => _ = self.raft.tick(),
            Some(Input::Message(message)) => _ = self.raft.step(message),
            Some(Input::Snapshot(message, file)) => {
                self.snapshot = Some((message.get_snapshot().clone(), file));
                self.raft.step(message).unwrap();
            }
            Some(Input::SnapshotSent(to, status)) => self.raft.report_snapshot(to, status),
            Some(Input::Unreachable(id)) => self.raft.report_unreachable(id),
            Some(Input::Removed) => self.is_reported_removed = true,
        }
    }

    /// Returns the messages to send.
    fn advance(&mut self) -> Vec<eraftpb::Message> {
        let (mut ready, store) = (self.raft.ready(), self.raft.store().clone());
        if !ready.snapshot().is_empty() {
            store.wl().apply_snapshot(ready.snapshot().clone()).unwrap();
        }
        store.wl().append(ready.entries()).unwrap();
        self.read_indexes.extend(ready.read_states().iter().map(|read| read.index));
        ready.take_committed_entries().into_iter().for_each(|entry| self.apply(entry));
        let messages = [ready.take_messages(), ready.take_persisted_messages()].concat();
        let mut rest = self.raft.advance(ready);
        rest.take_committed_entries().into_iter().for_each(|entry| self.apply(entry));
        self.raft.advance_apply();
        [messages, rest.take_messages()].concat()
    }

    fn apply(&mut self, entry: eraftpb::Entry) {
        if entry.entry_type == EntryType::EntryConfChange {
            let wrapper = ConfChange::decode(entry.data.clone()).unwrap();
            let types = [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode];
            let (change_type, node_id) = (types[wrapper.kind as usize], wrapper.member_id);
            let ConfChange { kind, context, .. } = ConfChange::decode(wrapper.context).unwrap();
            if kind == ConfChange::REMOVE {
                self.urls.remove(&node_id);
                self.removed.insert(node_id);
            } else if let Some(urls) = serde_json::from_slice::<MemberJson>(&context).unwrap().peer_urls {
                self.urls.insert(node_id, urls);
            }
            self.raft.apply_conf_change(&eraftpb::ConfChange { change_type, node_id, ..Default::default() }).unwrap();
        }
        self.applied.push(entry);
    }
}
