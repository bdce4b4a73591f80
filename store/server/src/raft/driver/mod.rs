//! The driver thread: it takes events from the inbox, passes them to `core/node`, and performs the resulting effects.
//!
//! In a multi-member cluster the driver never blocks on a disk, so heartbeats are never late: the WAL (`log_thread`)
//! and the database (`storage`) have dedicated threads. It applies small batches itself if they need only memory.
//! A sole voter sends no heartbeats, so it does the work of both threads while they are idle, which saves four
//! thread handoffs per put. While the driver waits, its thread serves the peer connections (`runtime`).

mod downgrade;
mod flush;
mod full;
mod health;
mod install;
mod live;
mod log_reads;
mod pause;
mod publish;
mod rebuild;
mod removal;
mod remover;
mod runtime;
mod trace;
mod wal_thread;

pub use flush::{Flusher, flush_policy};
pub use log_reads::LogReads;
pub use runtime::DriverRuntime;
pub use wal_thread::LogThread;

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_api::Error as ApiError;
use quorate_core::apply::ChangeOutcome;
use quorate_core::log::{Index, MemberId, SnapshotMeta};
use quorate_core::node::{Effect, Event, Node, Status as NodeStatus};
use quorate_core::replica::Role;
use quorate_core::wal_format::Persist;

use crate::peer::inbox::{Awaited, Input, Inspection};
use crate::peer::{Snapshots, StallDetector};
use crate::raft::apply::{Blocking, StorageThread, Work};
use crate::raft::fatal::Fatal;
use crate::state::call::Call;
use crate::state::store::{Inner, Store};
use crate::state::waiters::Confirmed;
use crate::storage::datadir::Directory;
use crate::storage::rocksdb::BackgroundErrors;
use crate::sys::clock::{micros, millis, unix_millis};
use crate::sys::cpu_wait::CpuWait;

/// How long a stopping leader waits for its leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the driver exited.
#[derive(Debug)]
pub enum Ended {
    Stopped,
    /// This member was removed from the configuration.
    Removed,
    /// Other members report that this member was removed, but too few for it to be certain (`raft/driver/removal.rs`).
    SentAway,
    Failed(Fatal),
}

/// Everything that the thread owns.
pub struct Driver {
    pub inner: Arc<Inner>,
    pub node: Node,
    pub storage: StorageThread,
    /// Errors that the database in use has reported.
    pub troubles: BackgroundErrors,
    pub log: LogThread,
    pub log_reads: LogReads,
    pub stall: StallDetector,
    pub flusher: Flusher,
    pub snapshots: Snapshots,
    pub directory: Directory,
    pub heartbeat: Duration,
    /// Applied entries that stay in the log for followers that were disconnected. Only whole segments are deleted, so usually far more
    /// stay.
    pub catch_up_entries: u64,
}

/// The state of the driver's loop.
struct Loop {
    driver: Driver,
    store: Store,
    /// Results of effects, for the next turn of the node.
    events: Vec<Event>,
    /// Snapshots that have arrived, until raft has decided on them.
    offered: Vec<SnapshotMeta>,
    read_token: u64,
    published: Option<NodeStatus>,
    leader_lost: Option<Instant>,
    /// The last term for which a leadership transfer asked this member to campaign.
    transferred_term: Option<u64>,
    /// Since when this member counts as removed.
    removed_at: Option<Instant>,
    stopping: Option<Instant>,
    began: Instant,
    has_just_stalled: bool,
    cpu_wait: CpuWait,
    full: full::Full,
    rebuild: rebuild::Rebuild,
    older: downgrade::Older,
    /// Counts changes that must be published although no index moved.
    changes: u64,
}

impl Driver {
    /// Starts the thread, for peers whose connections run elsewhere.
    ///
    /// # Errors
    /// A thread or a file descriptor cannot be created.
    pub fn spawn(self) -> std::io::Result<JoinHandle<Ended>> {
        self.spawn_in(DriverRuntime::new()?)
    }

    /// Starts the thread, which also runs the tasks of this runtime.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn spawn_in(self, runtime: DriverRuntime) -> std::io::Result<JoinHandle<Ended>> {
        std::thread::Builder::new().name("driver".into()).spawn(move || {
            let store = Store::from(self.inner.clone());
            let full = full::Full::open(&self.directory);
            let mut driver_loop = Loop {
                driver: self,
                store: store.clone(),
                events: Vec::new(),
                offered: Vec::new(),
                read_token: 0,
                published: None,
                leader_lost: None,
                transferred_term: None,
                removed_at: None,
                stopping: None,
                began: Instant::now(),
                has_just_stalled: false,
                cpu_wait: CpuWait::of_this_thread(),
                full,
                rebuild: rebuild::Rebuild::default(),
                older: downgrade::Older::default(),
                changes: 0,
            };
            let ended = runtime.block_on(driver_loop.run()).unwrap_or_else(Ended::Failed);
            // Write the frames of the last turn now, because a connection closes when the inbox rejects its input.
            runtime.block_on(tokio::task::yield_now());
            store.inbox().close();
            store.read_waiters().set_alone(0);
            runtime.linger();
            store.publisher().stop_waiting();
            if !matches!(ended, Ended::Failed(_))
                && let Err(error) = driver_loop.close()
            {
                return Ended::Failed(error);
            }
            ended
        })
    }
}

impl Loop {
    /// Stops the storage and WAL threads and flushes the database. A full disk or a corrupt database skips the flush, which could block
    /// indefinitely.
    fn close(self) -> Result<(), Fatal> {
        let is_full = self.disk_full().is_some();
        let Loop { store, driver: Driver { storage, log, .. }, .. } = self;
        if is_full {
            // The storage thread may be blocked inside RocksDB on a compaction that lacks space.
            store.backend().abandon();
        }
        storage.close();
        log.close();
        let backend = store.backend();
        if is_full || store.serving_state().corruption_detected {
            backend.abandon();
            return Ok(());
        }
        if store.status_ref().is_downgrading()
            && let Err(error) = backend.take_back_unfinished()
        {
            tracing::warn!(%error, "cannot roll back a partially applied large request: start this version once more before the older \
                one, which would reject that state");
        }
        // This flush may be the first to find the disk full.
        backend.flush_into_free_space()?;
        if backend.background_error().is_some() {
            backend.abandon();
        } else if let Err(error) = backend.restore_manifest() {
            tracing::warn!(%error, "cannot verify the database's MANIFEST at shutdown");
        }
        Ok(())
    }

    async fn run(&mut self) -> Result<Ended, Fatal> {
        self.delay_flushes();
        self.update_fence();
        // Committed entries that are not applied are replayed before the first tick.
        self.turn()?;
        let mut next_tick = Instant::now() + self.driver.heartbeat;
        let (store, mut waiter) = (self.store.clone(), runtime::Waiter::new());
        let mut has_ticked_early = false;
        loop {
            // Only once, so that the node's clock stays right if something else keeps this member from leading.
            if !has_ticked_early && self.leads_at_next_tick() {
                (next_tick, has_ticked_early) = (Instant::now(), true);
            }
            // A member that is not serving yet waits until its log is applied.
            let applied = self.driver.node.awaits_applied()
                || store.serving_state().joining
                || store.traces().is_some_and(|traces| traces.is_applying());
            let awaited = Awaited { read_after: self.read_token, applied };
            waiter.wait(next_tick, |context| store.inbox().poll_filled(context, awaited)).await;
            let drained = store.inbox().take();
            // One timestamp for the whole iteration. The next iteration detects a pause that starts later.
            let now = Instant::now();
            let paused_ms = pause::pause_length_ms(next_tick, self.driver.heartbeat, now);
            if paused_ms > 0 {
                self.events.push(Event::Paused { ms: paused_ms });
            }
            for input in drained.items {
                let input = match input {
                    Input::Event(event) if paused_ms > 0 => self.after_pause(event, paused_ms).map(Input::Event),
                    input => Some(input),
                };
                if let Some(input) = input {
                    self.take(input)?;
                }
            }
            if drained.read_token != self.read_token {
                self.read_token = drained.read_token;
                self.events.push(Event::Read { token: self.read_token });
            }
            // A shorter heartbeat interval applies immediately.
            next_tick = next_tick.min(now + self.driver.heartbeat);
            let is_tick = now >= next_tick;
            if is_tick {
                self.measure(now - next_tick);
                self.note_late_heartbeat(now.saturating_duration_since(next_tick));
                self.update_fence();
                self.events.push(Event::Tick);
                // Missed ticks are not repeated: after a pause the leader must not seem to have been silent.
                next_tick = (next_tick + self.driver.heartbeat).max(now);
                self.every_tick()?;
            }
            self.turn()?;
            if is_tick {
                self.publish_health();
            }
            if let Some(ended) = self.ended() {
                return Ok(ended);
            }
        }
    }

    /// Whether this is a sole voter that has replayed its log and is not yet leader. It need not wait for an election
    /// timeout.
    fn leads_at_next_tick(&self) -> bool {
        self.published.is_some_and(|now| now.sole_voter && now.role != Role::Leader && now.applied >= now.commit)
    }

    /// Counts heartbeats that a leader sends a whole interval too late, as etcd does: the member is overloaded.
    fn note_late_heartbeat(&self, late: Duration) {
        if late >= self.driver.heartbeat && self.driver.node.status().role == Role::Leader {
            self.store.metrics().server.heartbeats_late.inc();
        }
    }

    /// Whether this member's whole log shows that its cluster never had another member. A leader's log is complete.
    fn has_always_been_alone(&self) -> bool {
        let status = self.store.status();
        let membership = self.store.membership();
        status.is_leader()
            && status.applied == self.driver.node.last_index()
            && membership.members().count() == 1
            && membership.removed().next().is_none()
    }

    fn take(&mut self, input: Input) -> Result<(), Fatal> {
        match input {
            Input::Event(Event::Refused { mut proposals }) => {
                let store = &self.store;
                store.proposals().keep_wanted(store.identity().member_id, store.identity().boot, &mut proposals);
                self.events.push(Event::Refused { proposals });
            }
            // A copy of the data directory must not be readmitted next to its original.
            Input::Event(Event::Message(_))
                if self.driver.node.is_recovering_log() && !*self.store.peers().is_dialed().borrow() => {}
            Input::Event(event) => {
                self.note_offer(&event);
                if let Event::Message(message) = &event {
                    self.transferred_term = self.transferred_term.max(message.transferred_term());
                }
                self.events.push(event);
            }
            Input::ChangeApplied { index, outcome } => self.change_applied(index, outcome),
            Input::Installed { number, troubles } => self.installed(number, troubles),
            Input::Flushed { applied } => self.flushed(applied),
            Input::LogFull(shortage) => self.log_full(shortage),
            Input::Corrupt { database, reason } => self.store.health().report_corruption_of(&database, &reason),
            Input::Failed(reason) => return Err(Fatal::Told(reason)),
            Input::UnknownPeer(peer) if self.has_always_been_alone() => return Err(Fatal::UnknownPeer { peer }),
            Input::UnknownPeer(_) => {}
            Input::Inspect(reply) => {
                let store = &self.store;
                let inspection = Inspection {
                    membership: store.membership().as_ref().clone(),
                    progress: self.driver.node.progress(),
                    hears: self.driver.node.hears(),
                    last_index: self.driver.node.last_index(),
                    last_term: self.driver.node.last_term(),
                    leaderless: self.driver.node.is_leaderless(),
                    integrity: store.health().hashes(),
                };
                // The caller may have stopped waiting.
                let _ = reply.send(inspection);
            }
            Input::Rebuild(done) => self.begin_rebuild(done),
            Input::SweepTo { revision, done } => self.driver.storage.hand_over(Work::SweepTo { revision, done }),
            Input::Defragmented(done) => self.driver.storage.hand_over(Work::Defragmented(done)),
            Input::PurgeLog(done) => self.driver.log.purge(done)?,
            Input::SetTimers { timers, done } => self.set_timers(timers, done),
            Input::Fence { fenced, done } => self.fence(fenced, done)?,
            Input::Stop => self.stop(),
        }
        Ok(())
    }

    /// Handles an applied membership change. Raft adopts it in the next turn, which is before the requesting client can
    /// send another request.
    fn change_applied(&mut self, index: Index, outcome: ChangeOutcome) {
        let ChangeOutcome { id, result } = outcome;
        self.events.push(Event::ChangeApplied { index, accepted: result.as_ref().ok().cloned() });
        let store = &self.store;
        if id.member == store.identity().member_id && id.boot == store.identity().boot {
            store.proposals().respond_to_change(id.counter, result.map(|_| ()));
        }
    }

    /// Runs the node, and performs its effects, until no event is left.
    fn turn(&mut self) -> Result<(), Fatal> {
        loop {
            let events = std::mem::take(&mut self.events);
            self.trace_events(&events);
            self.driver.node.set_mixed(self.store.peers().is_mixed());
            self.driver.node.set_clock(unix_millis(), self.store.status_ref().feature_level);
            self.driver.node.set_monotonic_clock(micros(self.began.elapsed()));
            let mut effects: VecDeque<Effect> = self.driver.node.turn(events).into();
            self.publish_term();
            while let Some(effect) = effects.pop_front() {
                self.trace_effect(&effect);
                self.perform(effect)?;
            }
            if self.events.is_empty() {
                break;
            }
        }
        self.discard_rejected_snapshots();
        self.trace_replication();
        self.publish();
        Ok(())
    }

    fn perform(&mut self, effect: Effect) -> Result<(), Fatal> {
        let store = self.store.clone();
        match effect {
            Effect::Send(message) => match message.snapshot() {
                Some(_) => self.send_snapshot(message),
                None => store.peers().send(message),
            },
            Effect::ReportHealth { to, report } => store.peers().report_health(to, report),
            Effect::Transferring { to, reason } => self.note_transfer(to, reason),
            Effect::Forward { to, sequence, term, mut proposals } => {
                store.proposals().keep_wanted(store.identity().member_id, store.identity().boot, &mut proposals);
                if !proposals.is_empty() {
                    store.peers().forward(to, sequence, term, proposals);
                }
            }
            Effect::Refuse { to, proposals } => store.peers().reject(to, proposals),
            Effect::Persist { number, hard_state, entries, snapshot } => {
                if let Some(meta) = snapshot {
                    return self.install(Persist { number, hard_state, entries }, meta, true);
                }
                if let Some(last) = entries.last() {
                    store.write_pressure().appended(last.index, Instant::now());
                }
                let inline = self.driver.node.status().may_write_inline();
                if self.driver.log.persist(number, hard_state, entries, inline)? {
                    self.events.push(Event::Persisted { number });
                }
            }
            Effect::ReplaceDatabase { number, hard_state, entries, snapshot } => {
                self.install(Persist { number, hard_state, entries }, snapshot, false)?;
            }
            Effect::Apply(entries) => self.apply(Work::Apply(entries))?,
            Effect::ApplyChange { entry, payload } => self.apply(Work::ApplyChange { entry, payload })?,
            Effect::ReadReady { token, index, term, leads } => {
                // A leader that confirms no reads for this long would have been replaced in etcd.
                if leads
                    && let blocked = store.read_waiters().blocked_for()
                    && blocked > store.election_timeout()
                {
                    store.lessor().exclude_outage(blocked);
                }
                store.read_waiters().confirm(token, index, Confirmed { term, leads });
            }
            Effect::Overloaded(id) => {
                store.proposals().reject(id.counter, ApiError::RequestTooManyRequests);
            }
            Effect::OutcomeUnknown(id) => store.proposals().reject(id.counter, ApiError::TimeoutDueToLeaderFail),
            Effect::ReadLog(range) => self.driver.log_reads.read(range)?,
            Effect::CutLog { below, wanted_from } => self.driver.log.cut(below, wanted_from)?,
            Effect::BuildSnapshot => self.driver.snapshots.build(store.backend()),
            Effect::DropSnapshot => self.driver.snapshots.drop_built(),
            Effect::Flush => self.driver.flusher.begin(store.backend())?,
            Effect::End(loss) => return Err(loss.into()),
        }
        Ok(())
    }

    /// Applies entries here if that cannot delay a heartbeat, and otherwise on the storage thread.
    fn apply(&mut self, work: Work) -> Result<(), Fatal> {
        let blocking = if self.driver.node.status().may_write_inline() { Blocking::OnDisk } else { Blocking::Never };
        self.driver.storage.try_inline(work, blocking)?.into_iter().try_for_each(|report| self.take(report))
    }

    /// Starts the shutdown. A leader first transfers leadership to another voter, if there is one.
    fn stop(&mut self) {
        if self.stopping.is_some() {
            return;
        }
        self.stopping = Some(Instant::now());
        if let Some(to) = self.successor() {
            self.events.push(Event::Transfer { to });
        }
    }

    /// Milliseconds since this process started; never decreases.
    fn now_ms(&self) -> u64 {
        millis(self.began.elapsed())
    }

    /// The most caught-up other voter, when this member leads.
    fn successor(&self) -> Option<MemberId> {
        self.store.cluster(Call::internal()).successor_among(&self.driver.node.progress())
    }

    fn ended(&mut self) -> Option<Ended> {
        if let Some(since) = self.stopping {
            let leads = self.driver.node.status().role == Role::Leader;
            let waits = leads && self.successor().is_some() && since.elapsed() < TRANSFER_TIMEOUT;
            if !waits {
                return Some(Ended::Stopped);
            }
        }
        let peers = self.store.peers().local();
        if let Some(refusal) = peers.other_disk() {
            return Some(Ended::Failed(Fatal::OtherDisk { refusal, member: peers.member_id }));
        }
        self.removed()
    }
}
