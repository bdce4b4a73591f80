//! Snapshot transfer between members, each over a dedicated connection: builds a snapshot when raft asks for one, sends
//! it, and receives it for raft. A follower that cannot be dialled is asked to open the connection itself.
//!
//! Wire format after the handshake, with a u32 length before every part: the sender writes the raft message and the
//! manifest. The receiver responds with the position at which an interrupted transfer resumes (file u32, offset u64).
//! The sender then writes the chunks and an empty part as the terminator, and the receiver responds with one byte once
//! everything is verified and durable. Only then does the receiver step the raft message, so raft learns of a snapshot
//! only when it is complete.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_core::integrity::SourceCheck;
use quorate_core::log::{MemberId, SnapshotMeta, Term};
use quorate_core::node::Event;
use quorate_core::replica::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

use super::handshake::Channel;
use super::schedule::{self, Schedule, Transfer};
use super::{IncomingSnapshot, Peers, SpaceShortage, Stream, connect};
use crate::peer::inbox::{Inbox, Input};
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::{Backend, is_no_space};
use crate::storage::snapshot::{
    self, CHUNK_BYTES_MAX, Chunk, Incoming, MANIFEST_BYTES_MAX, Manifest, Outgoing, Progress, Received,
};
use crate::storage::verify::{Verifier, VerifyError};
use crate::sys::rate_limit::RateLimit;

/// Delay before retrying a failed snapshot build, for example on a full disk.
const BUILD_RETRY: Duration = Duration::from_secs(1);
/// A part is a chunk with its header, a manifest, or a raft message.
const PART_BYTES_MAX: usize =
    if MANIFEST_BYTES_MAX > 2 * CHUNK_BYTES_MAX { MANIFEST_BYTES_MAX } else { 2 * CHUNK_BYTES_MAX };
/// How long a partially received snapshot, which may be as large as the database, is kept for resuming. A leader that
/// cannot send its snapshot deletes it sooner than that.
const RESUME_WINDOW: Duration = Duration::from_secs(600);
/// Maximum number of received snapshots that wait for raft to accept them.
const RECEIVED_MAX: usize = 2;
/// A sender that is silent for this long is dropped in favor of the next. Its machine may keep responding while its
/// process hangs, for example on a stalled disk. The received part is kept for `RESUME_WINDOW`.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long the sender waits for the transfer to start. The receiver handles one snapshot at a time, and may still
/// be syncing the previous one.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How fast the sender verifies its files under the highest write pressure: four times as fast as it sends them then.
const VERIFIED_BYTES_PER_SECOND_MIN: u64 = 128 << 20;
const VERIFIED: u8 = 1;
/// Earlier versions take this response for a timeout.
const CORRUPT: u8 = 2;
/// The receiver verifies and syncs everything before it responds.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the requested snapshot is not available")]
    NotBuilt,
    #[error("cannot connect to any of the follower's peer URLs, and the follower did not connect either: {0}")]
    Connect(String),
    #[error("a part of {length} bytes exceeds the limit of {PART_BYTES_MAX}")]
    TooLong { length: usize },
    #[error("the first part is not a valid snapshot message: {0}")]
    Message(String),
    #[error("timed out waiting for the receiver to start the transfer")]
    NotBegun,
    #[error("the follower no longer needs the snapshot from this member")]
    NotNeeded,
    #[error("the receiver did not verify the snapshot in time")]
    NotVerified,
    #[error("the receiver found the snapshot corrupt")]
    Corrupt,
    #[error(
        "this member's data is disputed, so it replaces no other member's until the wrong copy is outvoted or rebuilt"
    )]
    Disputed,
    #[error("member {0:x} has not reported a hash to compare yet, because it lags or does not respond; will retry")]
    NotCompared(MemberId),
    #[error("the sender has been silent for {0:?}; aborting so that another member can send its snapshot")]
    Silent(Duration),
    #[error("the sender's term {0} is over; aborting so that the new leader can send its snapshot")]
    FormerLeader(Term),
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Builds, sends and receives this member's snapshots. Clones share the same state.
#[derive(Clone)]
pub struct Snapshots(Arc<Shared>);

struct Shared {
    directory: Directory,
    peers: Peers,
    inbox: Arc<Inbox>,
    runtime: Handle,
    schedule: Schedule,
    /// `SILENCE_MAX`, or less in tests.
    silence_max: Duration,
    /// This member's current term.
    term: watch::Sender<Term>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    built: Option<Arc<Outgoing>>,
    /// Received snapshots that wait for raft, in arrival order. Raft may still accept one after the next has arrived.
    received: VecDeque<Received>,
    /// Rate-limits error logs, because raft retries at every heartbeat while a follower has no space for the snapshot.
    failing: RateLimit,
}

impl Snapshots {
    /// `schedule` paces the transfer to each follower.
    pub fn new(
        directory: Directory,
        peers: Peers,
        inbox: Arc<Inbox>,
        runtime: Handle,
        schedule: Schedule,
    ) -> Snapshots {
        let (silence_max, term, state) = (SILENCE_MAX, watch::Sender::new(0), Mutex::default());
        Snapshots(Arc::new(Shared { directory, peers, inbox, runtime, schedule, silence_max, term, state }))
    }

    /// Sets this member's term, which aborts an incoming transfer of an earlier term. Raft would ignore that snapshot,
    /// and the new leader may need this member for its quorum.
    pub(crate) fn set_term(&self, term: Term) {
        self.0.term.send_replace(term);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether to log the error.
    fn should_log(&self, error: &Error) -> bool {
        self.state().failing.allows(&error.to_string(), Instant::now())
    }

    /// Builds and verifies a snapshot on a blocking thread, and reports it to the driver. Retries while the disk is full.
    pub fn build(&self, backend: Arc<Backend>) {
        let this = self.clone();
        self.0.runtime.spawn_blocking(move || {
            let event = this.build_verified(&backend).map_or(Event::SnapshotFailed, |built| {
                let meta = built.manifest().meta.clone();
                tracing::info!(index = meta.index, bytes = built.manifest().bytes(), "built a snapshot");
                let before = this.state().built.replace(Arc::new(built));
                // Delete its files outside the lock, which the driver also takes.
                drop(before);
                Event::SnapshotBuilt { meta }
            });
            this.0.inbox.push(Input::Event(event));
        });
    }

    /// `None` if the database is corrupt or no longer in use.
    fn build_verified(&self, backend: &Backend) -> Option<Outgoing> {
        let Shared { directory, peers, inbox, schedule, .. } = &*self.0;
        let is_needed = || !inbox.is_closed() && !backend.is_replaced();
        let throttle = |bytes| {
            if let Some(pressure) = schedule.pressure.as_ref().filter(|_| !schedule.stall.lasts()) {
                std::thread::sleep(pressure.scale(schedule::due(bytes, VERIFIED_BYTES_PER_SECOND_MIN), Instant::now()));
            }
            is_needed()
        };
        let verifier = Verifier { direct: false, throttle: &throttle };
        while is_needed() {
            let error =
                match Outgoing::build(backend, directory).and_then(|built| built.verify(verifier).map(|()| built)) {
                    Ok(built) => return Some(built),
                    Err(error) => error,
                };
            tracing::error!(%error, "cannot build a snapshot for a follower");
            // The corrupt file may have become obsolete, so the database itself decides.
            if !is_no_space(&error.to_string())
                && let Err(VerifyError::Corrupt(reason)) = backend
                    .verify(verifier)
                    .map(|is_replaced| peers.local().metrics.disk.corrupt_files.inc_by(u64::from(is_replaced)))
                    .and_then(|()| backend.verify_older_tables())
                    .and_then(|()| backend.verify_rows(verifier))
            {
                inbox.push(Input::Corrupt { database: backend.path().to_owned(), reason });
                break;
            }
            std::thread::sleep(BUILD_RETRY);
        }
        None
    }

    /// Deletes the built snapshot, which no follower needs any more. A transfer that is still running, because this
    /// member was just the leader, stops first.
    pub fn drop_built(&self) {
        let Some(built) = self.state().built.take() else { return };
        tracing::info!(index = built.manifest().meta.index, "no follower needs the snapshot any more");
        // Deleting files is slow, and the driver must not wait for it.
        self.0.runtime.spawn_blocking(move || drop(built));
    }

    /// Sends the snapshot that belongs to this raft message, and reports the outcome to the driver.
    pub fn send(&self, message: Message) {
        let this = self.clone();
        let id = message.to();
        // Reading files blocks, so the whole transfer, including its network writes, runs on a blocking thread.
        self.0.runtime.spawn_blocking(move || {
            let handle = this.0.runtime.clone();
            let metrics = this.0.peers.local().metrics.clone();
            let transfer = metrics.transfers.send(id);
            let sent = handle.block_on(this.transfer(id, &message));
            match &sent {
                Ok(bytes) => {
                    transfer.done();
                    tracing::info!(to = format!("{id:x}"), bytes, "sent database snapshot");
                }
                Err(error) => {
                    drop(transfer);
                    // The next build verifies this member's files.
                    if matches!(error, Error::Corrupt | Error::Snapshot(_)) {
                        this.0.inbox.push(Input::Event(Event::SnapshotFailed));
                    }
                    this.log_failure(id, error);
                }
            }
            this.0.inbox.push(Input::Event(Event::SnapshotSent { id, installed: sent.is_ok() }));
        });
    }

    /// Like `send`, but the transfer fails immediately unless the comparison of hashes has passed.
    pub(crate) fn send_if_passed(&self, message: Message, check: SourceCheck) {
        let to = message.to();
        match check {
            SourceCheck::Passed => return self.send(message),
            SourceCheck::Disputed => self.log_failure(to, &Error::Disputed),
            SourceCheck::Pending(id) => self.log_failure(to, &Error::NotCompared(id)),
        }
        self.0.inbox.push(Input::Event(Event::SnapshotSent { id: to, installed: false }));
    }

    fn log_failure(&self, to: MemberId, error: &Error) {
        if self.should_log(error) {
            tracing::warn!(to = format!("{to:x}"), %error, "cannot send a snapshot");
        }
    }

    async fn transfer(&self, to: MemberId, message: &Message) -> Result<u64, Error> {
        let built = self.state().built.clone().ok_or(Error::NotBuilt)?;
        if message.snapshot().map(|meta| meta.index) != Some(built.manifest().meta.index) {
            return Err(Error::NotBuilt);
        }
        if let Some(transport) = self.0.peers.etcd_transport().filter(|_| self.0.peers.is_mixed()) {
            return Ok(transport.send_snapshot(message.clone(), built).await?);
        }
        let mut stream = self.connect(to).await?;
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        write_part(&mut stream, &encoded).await?;
        write_part(&mut stream, &built.manifest().encode()).await?;
        let progress = begun(&mut stream, START_TIMEOUT).await?;
        let bytes = self.send_files(&mut stream, &built, progress).await?;
        write_part(&mut stream, &[]).await?;
        stream.flush().await?;
        match tokio::time::timeout(VERIFY_TIMEOUT, stream.read_u8()).await {
            Ok(Ok(VERIFIED)) => Ok(bytes),
            Ok(Ok(CORRUPT)) => Err(Error::Corrupt),
            Ok(Ok(_)) | Err(_) => Err(Error::NotVerified),
            Ok(Err(error)) => Err(error.into()),
        }
    }

    /// Sends everything from `progress` on, paced by the schedule. Returns the number of bytes sent.
    async fn send_files(&self, stream: &mut Stream, built: &Outgoing, progress: Progress) -> Result<u64, Error> {
        let (index, total) = (built.manifest().meta.index, built.manifest().bytes());
        let mut bytes = 0;
        let mut started = Instant::now();
        for chunk in built.chunks(progress) {
            let chunk = chunk?;
            // Stop early: an older receiver lets the next leader's snapshot wait behind this one.
            if self.state().built.is_none() {
                return Err(Error::NotNeeded);
            }
            let length = chunk.data.len() as u64;
            bytes += length;
            write_part(stream, &chunk.encode()).await?;
            let sent = schedule::Chunk { bytes: length, took: started.elapsed() };
            let pause = self.0.schedule.pause(index, Transfer { sent: bytes, total }, sent);
            // A timer is late by up to a millisecond, which the next pause makes up for.
            started = match pause {
                Duration::ZERO => Instant::now(),
                pause => {
                    let due = started + sent.took + pause;
                    tokio::time::sleep_until(due.into()).await;
                    due
                }
            };
        }
        Ok(bytes)
    }

    async fn connect(&self, to: MemberId) -> Result<Stream, Error> {
        let mut last = "the member has no peer URL".to_owned();
        for url in self.0.peers.urls(to) {
            match connect(self.0.peers.local(), to, &url, Channel::Snapshot).await {
                Ok(connected) => return Ok(connected.stream),
                Err(error) => last = error.to_string(),
            }
        }
        self.0.peers.ask_to_fetch(to).await.ok_or(Error::Connect(last))
    }

    /// Receives snapshots one at a time. An interrupted transfer resumes if the same snapshot is sent again.
    pub async fn receive_all(self, mut incoming: mpsc::Receiver<IncomingSnapshot>) {
        let mut partial: Option<Incoming> = None;
        while let Some(IncomingSnapshot { from, stream }) = next(&mut incoming, &mut partial, RESUME_WINDOW).await {
            let this = self.clone();
            let runtime = self.0.runtime.clone();
            let before = partial.take();
            let task = tokio::task::spawn_blocking(move || {
                let mut partial = before;
                let metrics = this.0.peers.local().metrics.clone();
                let transfer = metrics.transfers.receive(from);
                let result = runtime.block_on(this.receive(stream, &mut partial));
                match &result {
                    Ok(_) => transfer.done(),
                    // The next leader has a different snapshot, or catches this member up from its log.
                    Err(Error::FormerLeader(_)) => partial.take().into_iter().for_each(Incoming::discard),
                    &Err(Error::Snapshot(snapshot::Error::NoSpace { needed, available, .. })) => {
                        let shortage =
                            SpaceShortage { needed_bytes: needed, free_bytes: available, found: Some(Instant::now()) };
                        this.0.peers.0.snapshot_shortage.send_replace(shortage);
                    }
                    Err(_) => {}
                }
                (result, partial)
            });
            match task.await {
                Ok((Ok(meta), _)) => {
                    tracing::info!(from = format!("{from:x}"), index = meta.index, "received a snapshot");
                }
                Ok((Err(error), left)) => {
                    if self.should_log(&error) {
                        tracing::warn!(from = format!("{from:x}"), %error, "an incoming snapshot transfer failed");
                    }
                    partial = left;
                }
                Err(error) => tracing::error!(%error, "receiving a snapshot failed"),
            }
        }
    }

    async fn receive(&self, mut stream: Stream, partial: &mut Option<Incoming>) -> Result<SnapshotMeta, Error> {
        // A leader sends a snapshot only to a member that has responded in its term.
        let term = *self.0.term.borrow();
        let message = Message::decode(self.next_part(&mut stream, term).await?)
            .map_err(|error| Error::Message(error.to_string()))?;
        if message.snapshot().is_none() {
            return Err(Error::Message("wrong message type".to_owned()));
        }
        let manifest = Manifest::decode(&self.next_part(&mut stream, message.term()).await?)?;
        let incoming = match partial.take() {
            Some(incoming) if incoming.is_of(&manifest) => partial.insert(incoming),
            other => {
                if let Some(other) = other {
                    other.discard();
                }
                partial.insert(Incoming::begin(&self.0.directory, manifest)?)
            }
        };
        // Subscribers wait only for a shortage.
        self.0.peers.0.snapshot_shortage.send_if_modified(|shortage| {
            *shortage = SpaceShortage::default();
            false
        });
        let progress = incoming.progress();
        stream.write_u32(progress.file).await?;
        stream.write_u64(progress.offset).await?;
        stream.flush().await?;
        let saving = self.0.peers.local().metrics.transfers.save.start_timer();
        loop {
            let part = self.next_part(&mut stream, message.term()).await?;
            if part.is_empty() {
                break;
            }
            incoming.write(&Chunk::decode(part)?)?;
        }
        let received = incoming.finish();
        if received.as_ref().is_err_and(snapshot::Error::is_permanent) {
            // The sender may be gone.
            let _ = (stream.write_u8(CORRUPT).await, stream.flush().await);
        }
        let received = received?;
        saving.observe_duration();
        self.0.peers.local().metrics.transfers.sync.observe(incoming.synced().as_secs_f64());
        *partial = None;
        let meta = received.meta().clone();
        self.offer(received, message)?;
        stream.write_u8(VERIFIED).await?;
        stream.flush().await?;
        Ok(meta)
    }

    /// Passes a snapshot to Raft, with the message that it belongs to.
    pub(crate) fn offer(&self, received: Received, message: Message) -> Result<(), snapshot::Error> {
        if let Err(error) = received.set_sender(message.from()) {
            received.discard();
            return Err(error);
        }
        self.keep(received);
        self.0.inbox.push(Input::Event(Event::Message(message)));
        Ok(())
    }

    /// Reads the next part from the leader of `term`, until it is silent for too long or that term is over.
    async fn next_part(&self, stream: &mut Stream, term: Term) -> Result<Bytes, Error> {
        let (silence_max, mut current) = (self.0.silence_max, self.0.term.subscribe());
        tokio::select! {
            biased;
            _ = current.wait_for(|current| *current > term) => Err(Error::FormerLeader(term)),
            part = tokio::time::timeout(silence_max, read_part(stream)) => part.unwrap_or(Err(Error::Silent(silence_max))),
        }
    }

    fn keep(&self, received: Received) {
        let mut state = self.state();
        state.received.push_back(received);
        // Raft has had time to accept the oldest one, and did not.
        let old = if state.received.len() > RECEIVED_MAX { state.received.pop_front() } else { None };
        // Release the lock before deleting files, because the driver also takes it.
        drop(state);
        if let Some(old) = old {
            old.discard();
        }
    }

    /// Removes and returns the snapshot that raft accepted. It was received before raft learned of it.
    pub fn take_received(&self, meta: &SnapshotMeta) -> Option<Received> {
        let mut state = self.state();
        let at = state.received.iter().rposition(|received| is_at(received, meta))?;
        state.received.remove(at)
    }

    /// Discards a snapshot that raft ignored, because a former leader sent it or the log caught up first. Its files are
    /// deleted immediately: they are as large as the database, and might leave no space for the next snapshot.
    pub fn give_up(&self, meta: &SnapshotMeta) {
        let mut state = self.state();
        // Take the oldest match, because raft sees snapshots in arrival order.
        let at = state.received.iter().position(|received| is_at(received, meta));
        let given_up = at.and_then(|at| state.received.remove(at));
        drop(state);
        let Some(given_up) = given_up else { return };
        tracing::info!(index = meta.index, "deleting a snapshot that is not needed any more");
        // Deleting files is slow, and the driver must not wait for it.
        self.0.runtime.spawn_blocking(move || given_up.discard());
    }
}

fn is_at(received: &Received, meta: &SnapshotMeta) -> bool {
    (received.meta().index, received.meta().term) == (meta.index, meta.term)
}

/// Waits for the receiver to start the transfer, and returns the position to resume from.
async fn begun(stream: &mut Stream, wait: Duration) -> Result<Progress, Error> {
    let progress = async {
        let file = stream.read_u32().await?;
        let offset = stream.read_u64().await?;
        Ok::<Progress, io::Error>(Progress { file, offset })
    };
    match tokio::time::timeout(wait, progress).await {
        Ok(progress) => Ok(progress?),
        Err(_) => Err(Error::NotBegun),
    }
}

/// Waits for the next incoming snapshot. Deletes the partial one if none arrives within `resume_window`.
async fn next(
    incoming: &mut mpsc::Receiver<IncomingSnapshot>,
    partial: &mut Option<Incoming>,
    resume_window: Duration,
) -> Option<IncomingSnapshot> {
    if partial.is_some() {
        if let Ok(next) = tokio::time::timeout(resume_window, incoming.recv()).await {
            return next;
        }
        if let Some(left) = partial.take() {
            tracing::info!(index = left.meta().index, "deleting a partial snapshot whose transfer was not resumed");
            // Deleting files is slow, so it runs on a blocking thread.
            drop(tokio::task::spawn_blocking(move || left.discard()).await);
        }
    }
    incoming.recv().await
}

async fn write_part(stream: &mut Stream, part: &[u8]) -> Result<(), Error> {
    let length = u32::try_from(part.len()).map_err(|_| Error::TooLong { length: part.len() })?;
    stream.write_u32(length).await?;
    stream.write_all(part).await?;
    Ok(())
}

async fn read_part(stream: &mut Stream) -> Result<Bytes, Error> {
    let length = stream.read_u32().await? as usize;
    if length > PART_BYTES_MAX {
        return Err(Error::TooLong { length });
    }
    let mut part = vec![0; length];
    stream.read_exact(&mut part).await?;
    Ok(part.into())
}

#[cfg(test)]
mod tests;
