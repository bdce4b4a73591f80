//! A member's control logic. `turn(events) -> effects` is pure: it takes events and returns effects as values. It alone
//! decides the order in which entries are persisted, sent, applied and acknowledged, when membership changes take
//! effect, when the database is flushed and when the log is truncated. The server's threads perform the effects and
//! report the results as events.
//!
//! Guarantees:
//! - a message that makes a promise (a vote, an append response) is sent only after the promised state is durable;
//! - an entry is applied once, in order, after it is committed, even if only other members have synced it; a membership change is applied
//!   alone, after everything before it and after its sync;
//! - the log is truncated only below what the database holds durably, and not where a connected follower still needs
//!   it;
//! - a removed voter leaves only when a majority of the remaining voters knows of its removal;
//! - a proposal is passed to raft only while its client waits, and a second time only if the first can never commit;
//! - a linearizable read is served at an index confirmed by a ReadIndex round that started after the read arrived.

mod alone;
mod apply;
mod fence;
mod flush;
mod health;
mod in_flight;
mod mixed;
mod persist;
mod propose;
mod read;
mod repair;
mod snapshot;
mod space;
#[cfg(test)]
mod tests;
mod truncate;

pub use flush::FlushPolicy;
pub use propose::{Payload, Proposal};

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::command::CommandId;
use crate::health::{Cause, Local, Monitor, Report, TransferReason};
use crate::log::{ConfState, Entry, HardState, Index, MemberId, SnapshotMeta, Term};
use crate::replica::{DatabaseState, LogRange, LogReadError, LogReader, Loss, Message, Progress, Replica, Role, Start};

/// A follower responds to every heartbeat, so a member that is silent for this many election timeouts is considered
/// down.
const HEARS_ELECTION_TIMEOUTS: u64 = 2;

/// An input to the node.
#[derive(Debug)]
pub enum Event {
    /// One heartbeat interval passed.
    Tick,
    Message(Message),
    /// What the server has measured since the last tick.
    Measured(Local),
    Health {
        from: MemberId,
        report: Report,
    },
    /// The process or its machine was paused for this long, without ticks. Raft does not count this time, but waiting
    /// proposals age by it.
    Paused {
        ms: u64,
    },
    /// A proposal of this member's own clients.
    Propose(Proposal),
    /// The client stopped waiting for this proposal. It is dropped if it is still in the queue.
    Withdraw(CommandId),
    /// Proposals that another member forwarded to the leader of `term`. `sequence` increases per (from, boot).
    Forwarded {
        from: MemberId,
        boot: u64,
        sequence: u64,
        term: Term,
        proposals: Vec<Proposal>,
    },
    /// The leader rejected these proposals; they have had no effect.
    Refused {
        proposals: Vec<Proposal>,
    },
    /// A linearizable read arrived. Tokens increase; confirming one confirms all smaller ones.
    Read {
        token: u64,
    },
    /// Every `Persist` up to this number is durable. A snapshot counts as durable when a restart would install it.
    Persisted {
        number: u64,
    },
    /// The database was replaced by the snapshot with this number, which was durable before.
    Installed {
        number: u64,
    },
    /// Apply is slow but making progress: part of a large request was written.
    Applying,
    /// Normal entries up to `index` are applied.
    Applied {
        index: Index,
    },
    /// The membership change at `index` is applied. `accepted` holds the new configuration; `None` if the change was
    /// rejected.
    ChangeApplied {
        index: Index,
        accepted: Option<ConfState>,
    },
    /// New timers: milliseconds between two ticks, and ticks in an election timeout (2 to `replica::ELECTION_TICKS_MAX`).
    Timers {
        tick_ms: u64,
        election_ticks: usize,
    },
    /// The last dispatched entries could not be applied, because rows that they need are corrupt. Nothing was changed.
    /// No further entries are dispatched until a snapshot replaces the database.
    CannotApply {
        entries: Vec<Entry>,
    },
    /// Stop or resume participating in raft (`node/fence.rs`).
    Fence {
        fenced: bool,
    },
    /// The log or the database cannot grow, or soon will not be able to. Reported once.
    DiskFull,
    /// Both can grow again.
    DiskBack,
    /// Whether the disk is full and the other members are continuing without this one.
    LeftBehind {
        left_behind: bool,
    },
    /// Whether this member may lead despite a full disk: no majority has free space and it still stores entries, so a
    /// new leader would not help.
    MayLead {
        may_lead: bool,
    },
    /// This member's data is corrupt: request a snapshot from the leader to replace it. Does nothing on a leader,
    /// without a leader, while a request is pending, or while a snapshot is being installed.
    RequestSnapshot,
    /// What this member knows about its database. An installed snapshot resets it.
    Database(DatabaseState),
    /// Transfer leadership.
    Transfer {
        to: MemberId,
    },
    /// A message to this member could not be sent.
    Unreachable {
        id: MemberId,
    },
    /// This member's connections have closed, and its address refuses new ones (`replica/failover.rs`).
    PeerDown {
        id: MemberId,
    },
    /// The snapshot for this member arrived, or failed.
    SnapshotSent {
        id: MemberId,
        installed: bool,
    },
    SnapshotBuilt {
        meta: SnapshotMeta,
    },
    /// No snapshot was built, or the built one is corrupt.
    SnapshotFailed,
    /// A defragmentation has rewritten the files of the database.
    Defragmented,
    /// The result of `Effect::ReadLog`.
    LogRead {
        range: LogRange,
        read: Result<Vec<Entry>, LogReadError>,
    },
    /// Flush as soon as possible, however little was applied.
    Flush,
    /// The flush is done: the state up to `applied` is durable without the log. The log still keeps `keep_entries` entries below that.
    Flushed {
        applied: Index,
        keep_entries: u64,
    },
    /// The log was truncated; `first` is now its first entry.
    LogCut {
        first: Index,
    },
}

/// An action for the server to perform. The effects of one turn are performed in order. `Persist` and `Apply` may be
/// passed to other threads, each of which works in order.
#[derive(Debug)]
pub enum Effect {
    Send(Message),
    /// Send this to a member that supports it. It may be lost.
    ReportHealth {
        to: MemberId,
        report: Report,
    },
    /// Only for logs and metrics: this leader has started a transfer that was not requested.
    Transferring {
        to: MemberId,
        reason: TransferReason,
    },
    Forward {
        to: MemberId,
        sequence: u64,
        term: Term,
        proposals: Vec<Proposal>,
    },
    /// Notify the member that forwarded these proposals that they were not proposed.
    Refuse {
        to: MemberId,
        proposals: Vec<Proposal>,
    },
    /// Make this durable, then report `Persisted`. A snapshot replaces the whole log. Once all previously dispatched
    /// entries are applied, it also replaces the database; then report `Installed`.
    Persist {
        number: u64,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        snapshot: Option<SnapshotMeta>,
    },
    /// Like `Persist` with a snapshot, but the log stays, because it contains the snapshot's entries. The database may be replaced only
    /// after the log is durable.
    ReplaceDatabase {
        number: u64,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        snapshot: SnapshotMeta,
    },
    /// Apply these in order, then report `Applied` with the last index, or `CannotApply` with all of them.
    Apply(Vec<Entry>),
    /// Apply this membership change, then report `ChangeApplied`, or `CannotApply` with its entry.
    ApplyChange {
        entry: Entry,
        payload: Bytes,
    },
    /// All reads up to `token` may be served once `index` is applied. `leads` = this member confirmed its own
    /// leadership of `term`.
    ReadReady {
        token: u64,
        index: Index,
        term: Term,
        leads: bool,
    },
    /// The queue of proposals is full, and this one was not accepted.
    Overloaded(CommandId),
    /// The leader that had this command was replaced, and this member will not learn whether it takes effect.
    OutcomeUnknown(CommandId),
    /// Read these entries for a follower, then report `LogRead`, also after an error. At most `replica::LOG_READS_MAX` reads are pending.
    ReadLog(LogRange),
    /// A follower needs a snapshot: build one and report `SnapshotBuilt` or `SnapshotFailed`.
    BuildSnapshot,
    /// No follower needs the built snapshot any more: delete its files.
    DropSnapshot,
    /// Flush the database, so that it is durable without the log, then report `Flushed`. A full disk may delay this. At most one flush is
    /// pending. Like any other flush, it must first wait for the earlier persists, because entries may be applied before they are synced.
    Flush,
    /// This member does not need the log below `below`; followers may still need it from `wanted_from`. Truncate as far
    /// as disk space requires, then report `LogCut`.
    CutLog {
        below: Index,
        wanted_from: Index,
    },
    /// This member's log lacks entries that it acknowledged, or its leader's log lacks committed entries: exit with
    /// this error. No later effect may be performed.
    End(Loss),
}

/// The member's status, which the server publishes when a turn changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    pub role: Role,
    /// 0 when unknown.
    pub leader: MemberId,
    pub term: Term,
    pub commit: Index,
    pub applied: Index,
    /// This member leads and has committed an entry in its own term, so it knows the commit index.
    pub leads_with_commit: bool,
    pub sole_voter: bool,
    /// The term in which this member is the only one and confirms linearizable reads locally, because it has applied
    /// every acknowledged write. 0 if reads need a ReadIndex round (`node/alone.rs`).
    pub alone: Term,
}

impl Status {
    /// Whether the driver may write to the WAL and the database itself while their threads are idle. A sole voter sends no
    /// heartbeats, so it may block on the disk. With threads for everything it would have a fifth less throughput, because
    /// each put would spend more time in the kernel.
    pub fn may_write_inline(&self) -> bool {
        self.sole_voter
    }
}

pub struct Node {
    replica: Replica,
    ticks: u64,
    /// Milliseconds between two ticks. Changing it does not affect time that has already passed.
    tick_ms: u64,
    /// The tick of the last message from each member. Only cluster members can send messages, so the map stays small.
    heard: BTreeMap<MemberId, u64>,
    proposals: propose::Queue,
    forwarded: mixed::Forwarded,
    in_flight: in_flight::InFlight,
    reads: read::Rounds,
    persists: persist::Order,
    apply: apply::Pipeline,
    flush: flush::Flush,
    space: space::Space,
    snapshot: snapshot::Retained,
    health: Monitor,
    /// The feature level lets a member recover if its database is ever ahead of its log.
    may_apply_unsynced: bool,
    fenced: bool,
    /// Consecutive unfenced ticks without a known leader.
    leaderless_ticks: u64,
    alone: Option<alone::Alone>,
    /// The commit time for new entries; `None` while the feature level has no commit times.
    commit_time_ms: Option<i64>,
}

impl Node {
    /// `boot` must never have been used by this member before.
    pub fn new(start: Start, boot: u64, reader: Box<dyn LogReader>, flush: FlushPolicy) -> Node {
        let applied = start.applied;
        let replica = Replica::new(start, reader);
        Node {
            ticks: 0,
            tick_ms: flush.tick_ms,
            heard: BTreeMap::new(),
            proposals: propose::Queue::default(),
            forwarded: mixed::Forwarded::default(),
            in_flight: in_flight::InFlight::default(),
            reads: read::Rounds::new(replica.id(), boot),
            persists: persist::Order::default(),
            apply: apply::Pipeline::new(applied),
            flush: flush::Flush::new(flush),
            space: space::Space::default(),
            snapshot: snapshot::Retained::default(),
            health: Monitor::default(),
            may_apply_unsynced: false,
            fenced: false,
            leaderless_ticks: 0,
            alone: None,
            commit_time_ms: None,
            replica,
        }
    }

    /// Delays the first campaign by a whole election timeout. Otherwise a starting member waits only part of one.
    pub fn await_leader(&mut self) {
        self.replica.await_leader();
    }

    /// Sets the wall clock for the entries that the next turns append, with the feature level that this member has applied.
    pub fn set_clock(&mut self, unix_ms: i64, feature_level: u32) {
        self.commit_time_ms = (feature_level >= crate::feature::CHANGE_LOG).then_some(unix_ms);
        self.in_flight.binds_terms = feature_level >= crate::feature::BOUND_PROPOSALS && !self.replica.is_mixed();
        self.may_apply_unsynced = feature_level >= crate::feature::SELF_REPAIR;
        self.replica.allow_shortcuts(feature_level >= crate::feature::ONE_ROUND_TRIP && !self.replica.is_mixed());
    }

    /// Processes events in order and returns the effects. The first turn, without events, dispatches the committed
    /// entries that are not yet applied.
    pub fn turn(&mut self, events: impl IntoIterator<Item = Event>) -> Vec<Effect> {
        let mut effects = Vec::new();
        for event in events {
            match self.fenced {
                true => self.step_fenced(event, &mut effects),
                false => self.step(event, &mut effects),
            }
        }
        if !self.fenced {
            self.leave_joint();
            self.settle_ended_terms(&mut effects);
            self.propose_waiting(&mut effects);
            self.start_read_round();
        }
        self.pump(&mut effects);
        self.suppress_catch_up_if_left_behind(&mut effects);
        if self.fenced {
            fence::silence(&mut effects);
        }
        self.update_alone();
        effects
    }

    pub fn status(&self) -> Status {
        // A fenced member reports no leader, whatever raft's state was when it was fenced.
        let (role, leader) =
            if self.fenced { (Role::Follower, 0) } else { (self.replica.role(), self.replica.leader()) };
        Status {
            role,
            leader,
            term: self.replica.term(),
            commit: self.replica.commit(),
            applied: self.apply.applied(),
            leads_with_commit: !self.fenced && self.replica.leads_with_commit(),
            sole_voter: self.replica.is_sole_voter(),
            alone: self.alone(),
        }
    }

    /// The progress of every member, as this leader knows it. Empty if this member does not lead.
    pub fn progress(&self) -> Vec<Progress> {
        self.replica.progress()
    }

    /// This member and the members that it has recently heard from.
    pub fn hears(&self) -> BTreeSet<MemberId> {
        let heard = self.heard.keys().copied().filter(|id| self.has_heard(*id, HEARS_ELECTION_TIMEOUTS));
        heard.chain([self.replica.id()]).collect()
    }

    /// Whether a message from a member arrived within this many election timeouts.
    fn has_heard(&self, id: MemberId, election_timeouts: u64) -> bool {
        let ticks = election_timeouts * self.replica.election_ticks() as u64;
        self.heard.get(&id).is_some_and(|at| at + ticks >= self.ticks)
    }

    pub fn last_index(&self) -> Index {
        self.replica.last_index()
    }

    /// Same as `Replica::last_term`.
    pub fn last_term(&self) -> Term {
        self.replica.last_term()
    }

    fn step(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Tick => self.tick(effects),
            Event::Measured(local) => self.health.observe(local),
            Event::Health { from, report } => self.health.receive(from, report),
            Event::Message(message) if message.is_proposal() => self.take_entries(message),
            Event::Message(message) => {
                self.heard.insert(message.from(), self.ticks);
                self.replica.set_dispatched(self.apply.dispatched());
                if self.has_capacity_for(&message)
                    && let Err(loss) = self.replica.step(message)
                {
                    effects.push(Effect::End(loss));
                }
            }
            Event::Paused { ms } => self.paused(ms),
            Event::Propose(proposal) => self.enqueue(proposal, effects),
            Event::Withdraw(id) => self.withdraw(id),
            Event::Forwarded { from, boot, sequence, term, proposals } => {
                self.take_forwarded(from, boot, sequence, term, proposals, effects);
            }
            Event::Refused { proposals } => self.take_back(proposals, effects),
            Event::Read { token } => self.reads.request(token),
            Event::Persisted { number } => self.persisted(number, effects),
            Event::Installed { number } => self.installed(number),
            Event::Applying => self.apply.goes_on(self.ticks),
            Event::Applied { index } => self.applied(index),
            Event::ChangeApplied { index, accepted } => self.change_applied(index, accepted),
            Event::CannotApply { entries } => self.cannot_apply(entries),
            Event::Timers { tick_ms, election_ticks } => {
                self.tick_ms = tick_ms;
                self.replica.set_election_ticks(election_ticks);
            }
            Event::Fence { fenced } => self.fence(fenced, effects),
            Event::DiskFull => self.disk_full(),
            Event::DiskBack => self.disk_back(),
            Event::MayLead { may_lead } => self.space.may_lead = may_lead,
            Event::LeftBehind { left_behind } => self.space.left_behind = left_behind,
            Event::RequestSnapshot => self.replica.request_snapshot(),
            Event::Database(state) => self.replica.set_database_state(state),
            Event::Defragmented => self.snapshot.is_outdated = true,
            Event::SnapshotFailed => self.snapshot_failed(effects),
            Event::Transfer { to } => {
                self.health.note_requested_transfer();
                self.replica.transfer_leader(to);
            }
            Event::Unreachable { id } => self.replica.report_unreachable(id),
            Event::PeerDown { id } => {
                self.in_flight.leader_down(id);
                self.replica.report_down(id, self.has_usable_disk());
            }
            Event::SnapshotSent { id, installed } => self.replica.report_snapshot(id, installed),
            Event::SnapshotBuilt { meta } => self.snapshot_built(meta, effects),
            Event::LogRead { range, read } => self.replica.log_read(range, read),
            Event::Flushed { applied, keep_entries } => self.flushed(applied, keep_entries, effects),
            Event::Flush => self.flush.hurry(),
            Event::LogCut { first } => {
                self.persists.disk_responded(self.ticks);
                self.replica.log_cut(first);
            }
        }
    }

    fn tick(&mut self, effects: &mut Vec<Effect>) {
        self.ticks += 1;
        self.replica.tick();
        self.leaderless_ticks = if self.replica.leader() == 0 { self.leaderless_ticks + 1 } else { 0 };
        self.flush.pass(self.tick_ms);
        self.tick_health(effects);
        if let Some(to) = self.transfer_leadership_if_disk_unusable() {
            effects.push(Effect::Transferring { to, reason: TransferReason::Slow(Cause::Disk) });
        }
        self.age_proposals(self.tick_ms);
    }

    /// Turns everything that raft has ready into effects.
    fn pump(&mut self, effects: &mut Vec<Effect>) {
        self.replica.allow_unsynced(self.may_apply_unsynced && !self.space.is_full());
        self.take_reads(Vec::new(), effects);
        loop {
            while self.replica.has_output() {
                let output = self.replica.output();
                self.take_reads(output.reads, effects);
                self.take_persist(output.messages, output.persist, effects);
                self.in_flight.commit(&output.committed);
                self.apply.push(output.committed);
            }
            if !self.notify_of_departure() {
                break;
            }
        }
        effects.extend(self.replica.take_wanted_log_reads().into_iter().map(Effect::ReadLog));
        self.manage_snapshot(effects);
        self.start_flush(effects);
        self.hand_to_apply(effects);
    }
}
