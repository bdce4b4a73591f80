//! One raft peer. This type wraps the raft crate, so that no other code uses that crate, and works around its defects.
//!
//! Follows the Raft thesis (pre-vote 9.6, leadership transfer 3.10, ReadIndex 6.4, writing to the leader's disk in parallel 10.2.1).

mod bootstrap;
mod clock;
mod commits;
mod convert;
mod database_repair;
mod departure;
mod direct_read;
mod early_commit;
mod failover;
mod fetch;
mod followers;
mod log_recovery;
mod log_transfer;
mod loss;
mod message;
mod mixed;
mod snapshot_request;
mod start;
mod store;
#[cfg(test)]
mod tests;
mod unsynced;

pub use crate::compat::in_replica::*;
pub use crate::log::Progress;
pub use bootstrap::{bootstrap_entry_data, change_entry_data, first_group};
pub use clock::ELECTION_TICKS_MAX;
pub use convert::{etcd_change, etcd_change_data, log_entry, raft_entry};
pub use database_repair::DatabaseState;
pub use departure::Departure;
pub(crate) use direct_read::ReadResponse;
pub use fetch::{LOG_READS_MAX, LogRange};
pub use loss::Loss;
pub use message::{DecodeError, Message};
pub use start::{Start, Timing, Window};
pub use store::{LogReadError, LogReader};

use raft::StateRole;
use raft::eraftpb::{EntryType, MessageType};

use crate::log::{ConfState, Entry, EntryKind, HardState, Index, MemberId, SnapshotMeta, Term};
use crate::membership::Change;
use store::LogStore;

type Raft = raft::Raft<LogStore>;
type RawNode = raft::RawNode<LogStore>;

/// Default bytes of applied entries to keep in memory. Only the newest are sent to followers from memory (`store.rs`);
/// older ones are read from the WAL, so more memory would not help.
pub const MEMORY_BYTES_MAX: usize = 4 << 20;
/// Maximum bytes of committed entries returned in one turn. It also limits how much this thread reads from the log at a
/// time.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;
/// Maximum bytes of uncommitted entries. Above this limit raft rejects proposals, and they stay in the queue.
const UNCOMMITTED_BYTES_MAX: u64 = 128 << 20;
/// A campaign reads all entries between the applied and the commit index in one step, so none starts with more than
/// this many.
const CAMPAIGN_GAP_ENTRIES_MAX: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// Why raft did not accept a proposal. It may be proposed again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    #[error("not the leader, or leadership is being transferred")]
    NotLeader,
    #[error("{UNCOMMITTED_BYTES_MAX} bytes are waiting to be committed")]
    OverLimit,
    #[error("another membership change is in flight")]
    ChangeInFlight,
}

/// The work that raft requests after a step. `persist` must be durable before its `messages_after` are sent and before
/// `Replica::persisted(number)` is called.
#[derive(Debug)]
pub struct Output {
    pub messages: Vec<Message>,
    pub persist: Persist,
    pub committed: Vec<Entry>,
    pub reads: Vec<ReadReady>,
}

#[derive(Debug)]
pub struct Persist {
    /// Increases. When a number is durable, all smaller ones are, too.
    pub number: u64,
    pub hard_state: Option<HardState>,
    pub entries: Vec<Entry>,
    pub snapshot: Option<SnapshotMeta>,
    /// A snapshot that replaces the database, but not the log. Never set together with `snapshot`.
    pub database: Option<SnapshotMeta>,
    pub messages_after: Vec<Message>,
    /// False if only the commit index changed. That needs no sync, unless a membership change was committed by it.
    pub must_sync: bool,
    /// The term or the vote changed.
    pub term_moved: bool,
    /// The first membership change that was committed.
    pub change_committed: Option<Index>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadReady {
    pub context: Vec<u8>,
    pub index: Index,
}

pub struct Replica {
    node: RawNode,
    clock: clock::ElectionClock,
    pre_vote: bool,
    window: Window,
    /// The commit index at startup. Raft's clock is paused until it is applied, because raft uses the configuration at
    /// the applied index.
    replay_until: Index,
    /// Committed entries are no longer applied, because the database is corrupt.
    halted: bool,
    announcements: departure::Announcements,
    commits: commits::CommitBroadcast,
    asked: snapshot_request::Asked,
    /// See `set_installing`.
    installing: bool,
    log_reports: loss::LogReports,
    failover: Option<failover::Failover>,
    repair: database_repair::DatabaseRepair,
    log_recovery: log_recovery::LogRecovery,
    cursors: unsynced::Cursors,
    is_mixed: bool,
    /// See `allow_shortcuts`.
    has_shortcuts: bool,
    early_commit: early_commit::EarlyCommit,
    read_responses: Vec<ReadResponse>,
}

impl Replica {
    /// Builds the peer. `reader` serves entries that memory no longer holds.
    ///
    /// Invariant: applied ≤ commit ≤ last index; a commit behind applied is raised (the commit index is not synced with every batch).
    pub fn new(start: Start, reader: Box<dyn LogReader>) -> Replica {
        let Start { id, mut hard_state, conf_state, applied, truncated, last_index, memory_bytes_max, .. } = start;
        let Start { seed, timing, window, .. } = start;
        hard_state.commit = hard_state.commit.max(applied);
        assert!(hard_state.commit <= last_index, "commit {} beyond the log's end {last_index}", hard_state.commit);
        assert!(truncated.0 <= applied, "log starts at {} after applied {applied}", truncated.0);
        let config = raft::Config {
            id,
            election_tick: clock::TIMEOUT_UNITS,
            heartbeat_tick: 1,
            applied,
            max_size_per_msg: window.message_bytes_max,
            max_inflight_msgs: window.messages_max,
            check_quorum: true,
            pre_vote: timing.pre_vote,
            // Raft 0.7 merges entries into a pending empty append regardless of its index: after a rejection, a
            // follower would get entries 39.. under index 43 and acknowledge entries that it does not have. `node`
            // batches entries anyway.
            batch_append: false,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: COMMITTED_BYTES_MAX,
            ..Default::default()
        };
        let store = LogStore::new(hard_state, conf_state, truncated, last_index, memory_bytes_max, applied, reader);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, store, &logger).expect("the configuration above is valid");
        let mut replica = Replica {
            node,
            clock: clock::ElectionClock { ticks: timing.election_ticks, rng: seed | 1 },
            pre_vote: timing.pre_vote,
            window,
            replay_until: hard_state.commit,
            halted: false,
            announcements: departure::Announcements::default(),
            commits: commits::CommitBroadcast::default(),
            asked: snapshot_request::Asked::default(),
            installing: false,
            log_reports: loss::LogReports::default(),
            failover: None,
            repair: database_repair::DatabaseRepair::default(),
            log_recovery: log_recovery::LogRecovery::default(),
            cursors: unsynced::Cursors::new(applied),
            is_mixed: false,
            has_shortcuts: false,
            early_commit: early_commit::EarlyCommit::default(),
            read_responses: Vec::new(),
        };
        replica.clock.draw_timeout(&mut replica.node.raft);
        // As in etcd, a starting member waits only for the random part of the timeout plus one tick before it
        // campaigns, because a live leader sends a heartbeat within that time.
        replica.node.raft.election_elapsed = clock::TIMEOUT_UNITS - clock::units_per_tick(timing.election_ticks);
        replica
    }

    /// Makes the first campaign wait for a whole timeout, like each later one.
    pub fn await_leader(&mut self) {
        self.node.raft.election_elapsed = 0;
    }

    pub fn id(&self) -> MemberId {
        self.node.raft.id
    }

    pub fn role(&self) -> Role {
        match self.node.raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }

    /// 0 when unknown.
    pub fn leader(&self) -> MemberId {
        self.node.raft.leader_id
    }

    pub fn term(&self) -> Term {
        self.node.raft.term
    }

    pub fn commit(&self) -> Index {
        self.node.raft.raft_log.committed
    }

    pub fn last_index(&self) -> Index {
        self.node.raft.raft_log.last_index()
    }

    /// Term of the last entry; 0 for an empty log.
    pub fn last_term(&self) -> Term {
        self.node.raft.raft_log.term(self.last_index()).unwrap_or(0)
    }

    /// Whether this member leads and has committed an entry of its own term. Only then does it know the commit index.
    pub fn leads_with_commit(&self) -> bool {
        self.role() == Role::Leader && self.has_commit_in_term()
    }

    /// Whether this member knows of a committed entry of the current term.
    pub(crate) fn has_commit_in_term(&self) -> bool {
        self.node.raft.commit_to_current_term()
    }

    /// Whether this member is the only voter. False on a learner in a cluster with one voter.
    pub fn is_sole_voter(&self) -> bool {
        let raft = &self.node.raft;
        raft.prs().is_singleton() && raft.promotable()
    }

    /// Whether this member votes and there is no other member, not even a learner.
    pub fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.node.raft.prs().iter().count() == 1
    }

    /// Whether the applied configuration is a joint one.
    pub fn is_joint(&self) -> bool {
        !self.node.raft.prs().conf().to_conf_state().voters_outgoing.is_empty()
    }

    pub(crate) fn conf_state(&self) -> ConfState {
        convert::conf_state(&self.node.raft.prs().conf().to_conf_state())
    }

    pub(crate) fn has_unapplied_change(&self) -> bool {
        self.node.raft.raft_log.store.first_change_above(0).is_some()
    }

    pub fn election_ticks(&self) -> usize {
        self.clock.ticks
    }

    pub fn transferring_to(&self) -> Option<MemberId> {
        self.node.raft.lead_transferee
    }

    /// Advances raft's clock by one heartbeat interval.
    pub fn tick(&mut self) {
        self.asked.lapse_requests(&mut self.node.raft, self.clock.ticks);
        self.tick_failover();
        self.tick_repair();
        self.tick_log_transfer();
        self.tick_early_commit();
        self.repeat_transfer();
        if self.role() != Role::Leader {
            if !self.may_campaign() {
                // This member must not campaign. Its promise to the lost leader still has to expire, because others may need its vote.
                let elapsed = &mut self.node.raft.election_elapsed;
                *elapsed = (*elapsed + clock::units_per_tick(self.clock.ticks)).min(clock::TIMEOUT_UNITS);
                return;
            }
            let log = &self.node.raft.raft_log;
            if self.is_sole_voter() && log.persisted < log.last_index() {
                // Raft 0.7 asserts that the log is durable when a member becomes leader, and the sync is still pending.
                return;
            }
            if self.is_sole_voter() {
                // No other member can lead, so waiting for a timeout would only delay the start.
                let _ = self.node.campaign();
            }
        }
        self.clock.advance(&mut self.node.raft);
        self.node.tick();
        clock::forget_silent_leader(&mut self.node.raft);
        self.window.adjust(&mut self.node.raft);
        self.clock.overwrite_timeout(&mut self.node.raft);
    }

    /// Whether this member may campaign. It may not during replay, because it does not yet know the newest committed
    /// configuration. A member with a corrupt database never finishes its replay, but may campaign anyway, because it
    /// may hold the only copy of an acknowledged entry among the live members. Raft allows that only if the committed
    /// but unapplied entries contain no membership change; their number is limited (`node/space.rs`).
    fn may_campaign(&self) -> bool {
        if self.is_installing() || self.is_recovering_log() {
            return false;
        }
        let applied = self.node.raft.raft_log.applied;
        self.halted || (applied >= self.replay_until && self.commit() - applied <= CAMPAIGN_GAP_ENTRIES_MAX)
    }

    /// Sets whether apply has halted because the database is corrupt.
    pub fn set_halted(&mut self, halted: bool) {
        self.halted = halted;
    }

    /// Whether a snapshot was accepted but has not yet replaced the database. Raft's log and configuration are already
    /// those of the snapshot. This member must not lead during that time.
    pub fn is_installing(&self) -> bool {
        self.installing || self.repair.accepted.is_some() || self.node.raft.raft_log.unstable_snapshot().is_some()
    }

    /// Sets whether a snapshot waits to replace the database.
    pub fn set_installing(&mut self, installing: bool) {
        self.installing = installing;
    }

    /// Passes a peer's message to raft. Raft drops messages that it cannot use (from an unknown peer, or of an old
    /// term).
    ///
    /// # Errors
    /// The message proves that this log lacks entries that it acknowledged, or that the leader's log lacks committed
    /// entries. Raft does not get the message, and this member must exit.
    pub fn step(&mut self, message: Message) -> Result<(), Loss> {
        let mut message = message.into_raft();
        self.serve_repair(&message);
        if !self.filter_for_log_recovery(&mut message) {
            return Ok(());
        }
        if let Some(loss) = self.log_reports.loss(&self.node.raft, &message) {
            return Err(loss);
        }
        let gap = self.commit() - self.node.raft.raft_log.applied;
        let cannot_lead = gap > CAMPAIGN_GAP_ENTRIES_MAX || self.is_installing() || !self.is_intact();
        if message.get_msg_type() == MessageType::MsgTimeoutNow && cannot_lead {
            return Ok(());
        }
        if !self.filter_for_early_commit(&message) || !self.filter_for_direct_read(&mut message) {
            return Ok(());
        }
        if self.role() != Role::Leader && is_for_leader(message.get_msg_type()) {
            return Ok(());
        }
        self.announcements.hear_commit(&self.node.raft, message.get_msg_type(), message.term, message.commit);
        loss::distrust(&self.node.raft, &mut message);
        departure::on_rejection(&self.node.raft, &mut message);
        if self.log_reports.is_ahead(&self.node.raft, &message)
            || !self.asked.on_response(&mut self.node.raft, &message)
            || self.is_for_worse_candidate(&message)
        {
            return Ok(());
        }
        self.asked.drop_former_request(&mut self.node.raft, &message);
        self.accept_database(&message);
        snapshot_request::respond_to_heartbeat(&mut self.node, &message);
        let transfer = self.is_for_log_transfer(&message).then(|| message.clone());
        self.commits.advance(&mut self.node, |node| commits::step_quietly(node, message, snapshot_request::step_asked));
        if let Some(message) = transfer {
            self.transfer_log(&message);
        }
        self.clock.overwrite_timeout(&mut self.node.raft);
        Ok(())
    }

    /// Proposes the data of one normal entry.
    ///
    /// # Errors
    /// Raft did not accept the proposal.
    pub fn propose(&mut self, data: bytes::Bytes) -> Result<(), Dropped> {
        self.propose_entry(EntryType::EntryNormal, data)
    }

    /// Proposes a membership change. `payload` is a part of the entry.
    ///
    /// # Errors
    /// Raft did not accept the proposal, or another change is pending (raft would replace this one with an empty
    /// entry).
    pub fn propose_change(&mut self, change: &Change, payload: bytes::Bytes) -> Result<(), Dropped> {
        // In a joint configuration, only the change that ends it is allowed, and that one is allowed nowhere else. Raft would replace such
        // an entry by an empty one.
        if self.node.raft.has_pending_conf() || self.is_joint() != matches!(change, Change::Leave) {
            return Err(Dropped::ChangeInFlight);
        }
        let learner = |id| self.node.raft.prs().conf().learners().contains(&id);
        let data = convert::encode_change(change, learner, payload);
        self.propose_entry(EntryType::EntryConfChangeV2, data)
    }

    fn propose_entry(&mut self, kind: EntryType, data: bytes::Bytes) -> Result<(), Dropped> {
        if self.role() != Role::Leader || self.node.raft.lead_transferee.is_some() {
            return Err(Dropped::NotLeader);
        }
        let mut entry = raft::eraftpb::Entry::default();
        entry.set_entry_type(kind);
        entry.data = data;
        let mut message = raft::eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.id();
        message.set_entries(vec![entry].into());
        self.node.raft.step(message).map_err(|_| Dropped::OverLimit)?;
        // The appends for this entry carry the commit index.
        self.commits.is_deferred = false;
        Ok(())
    }

    /// Requests an index at which a linearizable read can be served. `context` must be unique, because reusing one can
    /// cause a stale read. The request is lost without a leader, or if the leader has not committed an entry in its
    /// term.
    pub fn read_index(&mut self, context: Vec<u8>) {
        self.node.read_index(context);
    }

    /// Transfers leadership. Raft aborts the transfer after one election timeout. A follower that needs a repair would ignore it.
    pub fn transfer_leader(&mut self, to: MemberId) {
        // A follower may request leadership only for itself: see `is_for_leader`.
        if (self.role() != Role::Leader && to != self.id()) || self.needs_repair(to) {
            return;
        }
        self.send_deferred_commit();
        self.node.transfer_leader(to);
    }

    /// Reports that a message to this peer was lost. Its progress is probed again.
    pub fn report_unreachable(&mut self, id: MemberId) {
        self.node.report_unreachable(id);
    }

    /// Reports whether this peer installed a snapshot. No entries are sent to it before this call.
    pub fn report_snapshot(&mut self, id: MemberId, installed: bool) {
        self.asked.note_arrival(&self.node.raft, self.clock.ticks, id, installed);
        self.repair.snapshot_sent(id, self.clock.ticks);
        let status = if installed { raft::SnapshotStatus::Finish } else { raft::SnapshotStatus::Failure };
        self.node.report_snapshot(id, status);
    }

    /// Whether a member needs a snapshot, and there is none that is new enough.
    pub fn snapshot_wanted(&self) -> bool {
        self.node.raft.raft_log.store.snapshot_wanted()
    }

    /// Records that a snapshot at this position was built and can be sent.
    pub fn snapshot_built(&mut self, meta: SnapshotMeta) {
        self.node.mut_store().set_snapshot(meta);
    }

    pub fn has_snapshot(&self) -> bool {
        self.node.raft.raft_log.store.has_snapshot()
    }

    /// Whether a snapshot was sent to a follower that has not yet responded.
    pub fn sends_snapshot(&self) -> bool {
        let is_sent = |progress: &raft::Progress| progress.state == raft::ProgressState::Snapshot;
        self.role() == Role::Leader
            && (self.repair.is_sending() || self.node.raft.prs().iter().any(|(_, progress)| is_sent(progress)))
    }

    /// Forgets the built snapshot. A follower that needs one makes raft request a new one.
    pub fn drop_snapshot(&mut self) {
        self.node.mut_store().drop_snapshot();
    }

    /// Records that the log was truncated below `first`. The term of the entry before `first` is kept, because raft
    /// compares it.
    pub fn log_cut(&mut self, first: Index) {
        self.node.mut_store().cut(first);
    }

    /// Everything up to persist number `number` is durable.
    pub fn persisted(&mut self, number: u64) {
        self.commits.advance(&mut self.node, |node| node.on_persist_ready(number));
        self.log_recovery.finish_if_durable(&self.node.raft);
        self.use_synced_entries();
        self.advance_raft_applied();
    }

    /// Applies a membership change to raft. Returns the new configuration.
    pub fn apply_change(&mut self, entry: &Entry) -> ConfState {
        assert_eq!(entry.kind, EntryKind::Membership, "entry {} is not a membership change", entry.index);
        let change = convert::decode_change(&entry.data).expect("the state machine decoded and accepted it before");
        let state =
            self.node.apply_conf_change(&change.raft).expect("membership allows only changes that raft can make");
        departure::depart(&mut self.node.raft, &mut self.clock);
        convert::conf_state(&state)
    }

    /// Whether raft has something to do.
    pub fn has_output(&self) -> bool {
        self.node.has_ready()
    }

    /// Returns the work that raft requests. Raft can read the entries from now on, but they are durable only after `persisted`.
    pub fn output(&mut self) -> Output {
        self.send_deferred_commit();
        let mut ready = self.node.ready();
        let (mut messages, mut messages_after) = (ready.take_messages(), ready.take_persisted_messages());
        if !self.is_mixed {
            self.announcements.withhold(&self.node.raft, &mut messages);
            self.announcements.withhold(&self.node.raft, &mut messages_after);
        }
        self.log_reports.report_ahead(&self.node.raft, &mut messages);
        messages.iter_mut().chain(&mut messages_after).for_each(|message| self.annotate(message));
        let is_own = |message: &raft::eraftpb::Message| message.from == self.id();
        debug_assert!(
            messages.iter().chain(&messages_after).all(is_own),
            "a member must send messages only under its own id"
        );
        let (messages, messages_after) = (convert::messages(messages), convert::messages(messages_after));
        let hard_state = ready.hs().map(convert::hard_state);
        let stored = self.node.raft.raft_log.store.hard_state();
        let term_moved = hard_state.is_some_and(|now| now.term != stored.term || now.vote != stored.vote);
        let entries: Vec<Entry> = ready.take_entries().into_iter().map(convert::log_entry).collect();
        let snapshot = (!ready.snapshot().is_empty()).then(|| convert::snapshot_meta(ready.snapshot()));
        let database = self.repair.accepted.take().filter(|_| snapshot.is_none());
        let committed = ready.take_committed_entries().into_iter().map(convert::log_entry).collect();
        let reads = ready
            .take_read_states()
            .into_iter()
            .map(|state| ReadReady { context: state.request_ctx, index: state.index })
            .collect();
        let number = ready.number();
        if let Some(meta) = &snapshot {
            self.node.mut_store().install(meta.clone());
            self.cursors.skip_to(meta.index);
        }
        self.node.mut_store().append(&entries);
        let change = |now: HardState| self.node.raft.raft_log.store.first_change_in(stored.commit, now.commit);
        let change_committed = hard_state.and_then(change);
        let must_sync = ready.must_sync() || change_committed.is_some() || database.is_some();
        if let Some(now) = hard_state {
            self.node.mut_store().set_hard_state(now);
        }
        // A new commit index alone is not written, so the next group carries it. After a crash, it reveals a majority's loss (`loss.rs`).
        let hard_state = hard_state.or(must_sync.then_some(stored));
        self.node.advance_append_async(ready);
        let committed = self.hand_out(committed);
        self.advance_raft_applied();
        self.clock.overwrite_timeout(&mut self.node.raft);
        let persist = Persist {
            number,
            hard_state,
            entries,
            snapshot,
            database,
            messages_after,
            must_sync,
            term_moved,
            change_committed,
        };
        Output { messages, persist, committed, reads }
    }
}

/// Whether only a leader handles this kind of message. Raft 0.7 makes a follower forward it to the leader under the
/// original sender's id. Peers close a connection that carries another member's id, and lose all other messages on it.
/// A member that asked a former leader retries.
fn is_for_leader(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgReadIndex | MessageType::MsgTransferLeader)
}

/// The payload of a membership entry, as it was given to `propose_change`. It is for the state machine.
///
/// # Errors
/// The entry is not a valid membership entry.
pub fn change_payload(data: &bytes::Bytes) -> Result<bytes::Bytes, DecodeError> {
    Ok(convert::decode_change(data)?.payload)
}
