//! One simulated machine: a data directory that survives crashes, and a process that does not. Startup follows the server's
//! `member/open.rs` and `storage/snapshot/start.rs`.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::apply::{self, AppliedIndex, Machine};
use quorate_core::backend::{Family, View, WriteBatch};
use quorate_core::log::{HardState, Index, MemberId, SnapshotMeta};
use quorate_core::membership::{Member, Membership, SpaceResponder};
use quorate_core::memory::Memory;
use quorate_core::node::{Event, Node};
use quorate_core::replica::{self, MEMORY_BYTES_MAX, Start, Timing, Window};
use quorate_core::startup;
use quorate_core::wal_format::Persist;

use crate::chance::Chance;
use crate::checkers::quorums::ReadJudge;
use crate::connections::Lines;
use crate::contexts::Contexts;
use crate::counting::Counting;
use crate::data_dir::DataDir;
use crate::env::Env;
use crate::full_disk::FullDisk;
use crate::held::Held;
use crate::integrity::{HASHED_EVERY, Integrity};
use crate::leases::Lessor;
use crate::parts;
use crate::readiness::Readiness;
use crate::storage::Work;
use crate::watchers::Hub;

/// The election timeout in ticks of 100 ms, equal to the server's default.
const ELECTION_TICKS: usize = 10;

/// Half of all members cache almost none of the log in memory, so they read it from disk for followers.
fn memory_bytes_max(seed: u64) -> usize {
    if seed.is_multiple_of(2) { 256 } else { MEMORY_BYTES_MAX }
}

/// Half of all members have a small window of in-flight messages.
fn window(seed: u64) -> Window {
    if seed & 4 == 0 { Window { message_bytes_max: 1 << 10, messages_max: 4 } } else { Window::default() }
}

/// Column families to corrupt, weighted by repetition. The one that every write reads is the most likely.
const CORRUPTED_FAMILIES: [Family; 6] =
    [Family::Keys, Family::Keys, Family::Keys, Family::Values, Family::Log, Family::Meta];

#[derive(Default)]
pub struct Host {
    pub id: MemberId,
    pub dir: DataDir,
    /// The peer URL.
    pub url: String,
    /// The configuration that it was bootstrapped with or admitted to.
    pub seeds: Membership,

    /// Whether it bootstraps its log from `seeds`.
    pub bootstraps: bool,

    pub process: Option<Box<Process>>,
    /// Crash after this many effects. The flag selects a power cut.
    pub crash_in: Option<(u64, bool)>,
    pub paused_until: u64,
    pub removed: bool,
    /// The highest feature level that its version supports.
    pub knows: u32,
    /// The member's clock: microseconds between two ticks.
    pub tick_micros: u64,
    pub fsync_micros: u64,
    pub preference: quorate_core::health::Preference,
    /// The power fails in the next sync of the log.
    pub cut_in_sync: bool,
    /// The next sync of the log fails.
    pub sync_fails: bool,
    /// It crashes right after the next sync of the log. The seed decides what happens to its last group.
    pub dies_after_sync: Option<u64>,

    /// The planted bug: parts that a request had written before a crash are not rolled back.
    pub keeps_parts: bool,
    /// The next put that it applies gets a different value on this member.
    pub diverges: bool,
    /// It was sent a snapshot.
    pub was_sent_snapshot: bool,

    /// Why its disk is rejected. It does not start again until it is repaired.
    pub broken: Option<String>,
    /// Randomness for this machine and its disk.
    pub chance: Chance,
}

/// A running member. None of its state survives a crash.
pub struct Process {
    pub id: MemberId,
    pub boot: u64,
    pub node: Node,
    pub machine: Machine,
    pub live: Memory,
    /// The count index for the keys in `live`.
    pub counting: Counting,
    /// Written to `live` and not flushed, oldest first.
    pub unflushed: Vec<WriteBatch>,
    /// A flush was asked for and is not reported yet.
    pub flushing: bool,
    /// The flush is waiting for free disk space.
    pub flush_waits: bool,
    pub events: Vec<Event>,
    pub jobs: VecDeque<Persist>,
    /// Work queued for the storage thread.
    pub work: VecDeque<Work>,
    /// The batch that the database has not accepted yet. Invariant: nothing else is written to the database while this
    /// is set.
    pub held: Option<Box<Held>>,
    pub disk: FullDisk,
    /// Responds to other members whose disks are full.
    pub space_responder: SpaceResponder,
    /// When it last proposed to disarm its NOSPACE alarm.
    pub asked_back_ms: Option<u64>,
    /// Number of the persist whose sync is in progress.
    pub syncing: Option<u64>,
    /// Number of the last persist whose sync has completed.
    pub synced: u64,
    pub built: Option<(SnapshotMeta, Memory)>,
    /// When the next tick should come.
    pub tick_due: u64,
    pub next_counter: u64,
    /// Command counter → operation.
    pub waiting: BTreeMap<u64, u64>,
    pub next_token: u64,
    pub reads: ReadJudge,
    /// (token, operation), ascending.
    pub unconfirmed: VecDeque<(u64, u64)>,
    /// (index, operation) that wait for apply.
    pub unapplied: Vec<(Index, u64)>,
    pub readiness: Readiness,
    pub hub: Hub,
    pub lessor: Lessor,
    /// The newest revision in any response of this process.
    pub responded: i64,
    /// It found corruption, and applies nothing until it is rebuilt.
    pub halted: bool,
    pub lines: Lines,
    pub integrity: Integrity,
    /// For a planted bug.
    pub contexts: Contexts,
}

/// What recovery found at startup.
pub struct Found {
    pub torn: bool,
    pub skipped_segments: bool,
    pub completed: bool,
    /// Leftover parts of an unfinished request were rolled back.
    pub taken_back: bool,
}

/// The peer URL of a member after this many address changes.
pub fn peer_url(id: MemberId, moves: u64) -> String {
    format!("http://peer-{id}-{moves}:2380")
}

pub fn member(id: MemberId) -> Member {
    Member { id, peer_urls: vec![peer_url(id, 0)], ..Default::default() }
}

/// Opens the state machine on these rows, with a hash interval that suits short histories.
///
/// # Errors
/// As `Machine::open`.
pub fn open_machine(rows: &Memory) -> Result<Machine, apply::Error> {
    Machine::open_hashed_every(rows, HASHED_EVERY)
}

impl Host {
    pub fn new(id: MemberId, seeds: Membership, bootstraps: bool, seed: u64, tick_micros: u64) -> Host {
        Host {
            id,
            dir: DataDir::new(id, seed),
            url: peer_url(id, 0),
            seeds,

            bootstraps,

            knows: quorate_core::feature::KNOWN,
            tick_micros,
            fsync_micros: 1_000,

            chance: Chance::new(seed ^ id.rotate_left(40)),
            ..Host::default()
        }
    }

    /// Corrupts a row that is flushed and in use. Returns false if there is none.
    pub fn corrupt_row(&mut self, chance: &mut Chance) -> bool {
        let family = chance.pick(&CORRUPTED_FAMILIES);
        let rows: Vec<&Bytes> = self.dir.database.rows(family).map(|(key, _)| key).collect();
        if rows.is_empty() || self.dir.database.is_damaged() {
            return false;
        }
        let key = chance.pick(&rows).clone();
        if let Some(process) = &mut self.process {
            // A newer version of the row would hide the corrupt one.
            if process.live.get(family, &key).ok() != self.dir.database.get(family, &key).ok() {
                return false;
            }
            process.live.damage(family, key.clone());
        }
        self.dir.database.damage(family, key);
        true
    }

    pub fn repair_rows(&mut self) {
        self.dir.database.repair();
        if let Some(process) = &mut self.process {
            process.live.repair();
            process.built.iter_mut().for_each(|(_, rows)| rows.repair());
        }
        self.dir.received.iter_mut().chain(&mut self.dir.marked).for_each(|received| received.rows.repair());
    }

    /// Starts the process from the contents of the disk.
    ///
    /// # Errors
    /// The reason why the data on disk is rejected.
    pub fn open(&mut self, env: &Env) -> Result<Found, String> {
        let (seed, now, flush) = (env.seed, env.now, env.options.flush);
        let without_database = self.dir.repair.quarantined;
        let durable = match AppliedIndex::load(&self.dir.database) {
            // The log may have been restarted.
            _ if without_database && self.dir.repair.recovering_log => 0,
            Ok(applied) => applied.index,
            Err(_) if without_database => 0,
            Err(error) => return Err(error.to_string()),
        };
        let mut log = self.dir.log.lock();
        log.without_database = without_database;
        let opened = log.open(durable).map_err(|error| error.to_string())?;
        if without_database {
            self.dir.database = Memory::default();
        }
        let mut completed = false;
        if let Some(marker) = opened.marker.as_ref().filter(|_| !without_database) {
            if marker.is_pending(&self.dir.name) {
                let received = self.dir.marked.drain(..).find(|received| received.name == marker.directory);
                let received = received.ok_or_else(|| format!("snapshot {} is missing", marker.directory))?;
                (self.dir.name, self.dir.database, self.dir.source) = (received.name, received.rows, received.source);
                completed = true;
            } else if marker.is_ahead_of(&self.dir.name, durable) {
                return Err(format!("the database ends at {durable}, before its snapshot at {}", marker.meta.index));
            }
        }
        (self.dir.received, self.dir.marked) = (None, Vec::new());
        if log.last_group() == 0 {
            let initial_members = self.bootstraps.then_some(&self.seeds).into_iter().flat_map(Membership::members);
            let (hard_state, entries) = replica::first_group(initial_members.cloned());
            let _ = log.write(Some(hard_state), &entries, None);
            log.adopt(true);
        }
        let mut live = self.dir.database.clone();
        let unflushed = match self.keeps_parts {
            false => parts::take_back(&mut live).map_err(|error| error.to_string())?,
            true => Vec::new(),
        };
        let taken_back = !unflushed.is_empty();
        let machine = open_machine(&live).map_err(|error| error.to_string())?;
        let truncated = log.index().first() - 1;
        let start = Start {
            id: self.id,
            hard_state: HardState { commit: log.commit(), ..log.hard_state() },
            conf_state: machine.conf_state(),
            applied: machine.applied().index,
            truncated: (truncated, log.index().term(truncated).unwrap_or(0)),
            last_index: log.index().last(),
            memory_bytes_max: memory_bytes_max(seed ^ self.id),
            // The election clock ignores the lowest bit.
            seed: seed ^ (self.id << 1) ^ (self.dir.boot << 32),
            timing: Timing { election_ticks: ELECTION_TICKS, pre_vote: true },
            window: window(seed ^ self.id),
        };
        let serve_from = startup::serve_from(opened.hinted_commit, log.commit(), log.index().last());
        drop(log);
        let mut known = if machine.applied().index > 0 { machine.membership().clone() } else { self.seeds.clone() };
        if without_database {
            known.recall(&self.dir.repair.peer_urls, &self.dir.repair.disk_ids);
        }
        self.dir.note_disks(machine.applied().index.max(truncated), &mut known);
        let start = if without_database { start.without_database() } else { start };
        let mut node = Node::new(start, self.dir.boot, Box::new(self.dir.log.clone()), flush);
        node.set_hinted_commit(serve_from);
        if without_database {
            node.await_database();
        }
        if self.dir.repair.recovering_log {
            node.recover_log(self.dir.boot);
        }
        let personal = seed ^ self.id.rotate_left(24) ^ (self.dir.boot << 32);
        let (hub, lessor) = (Hub::new(&machine, personal), Lessor::new(&machine, personal, now));
        self.process = Some(Box::new(Process {
            id: self.id,
            boot: self.dir.boot,
            node,
            machine,
            live,
            counting: Counting::default(),
            unflushed,
            flushing: false,
            flush_waits: false,
            events: Vec::new(),
            jobs: VecDeque::new(),
            work: VecDeque::new(),
            held: None,
            disk: FullDisk::default(),
            space_responder: SpaceResponder::default(),
            asked_back_ms: None,
            syncing: None,
            synced: 0,
            built: None,
            tick_due: 0,
            next_counter: 0,
            waiting: BTreeMap::new(),
            next_token: 0,
            reads: ReadJudge::default(),
            unconfirmed: VecDeque::new(),
            unapplied: Vec::new(),
            readiness: Readiness::new(self, serve_from, env),
            hub,
            lessor,
            responded: 0,
            halted: without_database,
            lines: Lines::new(self, known),
            integrity: Integrity::new(without_database, self.dir.source),
            contexts: Contexts::new(self.id, self.dir.boot),
        }));
        Ok(Found { torn: opened.torn, skipped_segments: opened.skipped > 0, completed, taken_back })
    }

    /// Whether clients may be sent here: the member is running, is a voter, and has not been removed.
    pub fn serves(&self) -> bool {
        let votes = |process: &Process| process.machine.membership().get(self.id).is_some_and(|m| !m.learner);
        !self.removed && self.process.as_deref().is_some_and(votes)
    }
}
