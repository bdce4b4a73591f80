//! The global checker: the ground truth outside the members, and the invariants for everything that they do and return.
//!
//! Committed entries extend one history and one `Model`, in log order. That order is the linearization: each response
//! must match the model at its position, and the positions must agree with real time (an operation that started after
//! another's response comes after it). A history with revisions needs no search for this.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::etcdserverpb as pb;
use quorate_core::apply::Compaction;
use quorate_core::command::{self, CommandId};
use quorate_core::integrity::CLUSTER_WIDE_ALARM_ID;
use quorate_core::log::{Entry, EntryKind, Index, MemberId, Term};
use quorate_core::memory::Memory;
use quorate_core::mvcc::{self, HashKv, State};

use crate::checkers::alarms::{AlarmJudge, Size};
use crate::checkers::leases::LeaseJudge;
use crate::checkers::quorums::SyncJudge;
use crate::checkers::timeouts::TimeoutJudge;
use crate::counts::Counts;
use crate::model::{Model, Response, cost_bytes};

/// Maximum age of the hash reports behind an accusation, which were in flight for a while.
const ACCUSED_MICROS_MAX: u64 = 2_000_000;

/// The newest state that any client had seen before an operation started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Floor {
    pub index: Index,
    pub revision: i64,
}

/// What the history says about a command.
#[derive(Debug, Clone)]
pub(crate) struct Executed {
    pub index: Index,
    pub response: Response,
    pub size: Size,
}

/// How much smaller a member's quota is than the world's, so that the members' quotas differ.
pub fn quota_cut_bytes(member: MemberId) -> u64 {
    member % 4 * 700
}

/// The ground truth of a run, and its checkers.
#[derive(Default)]
pub struct World {
    pub counts: Counts,
    pub violation: Option<String>,
    /// Too many members are corrupt, so no guarantee holds any more.
    given_up: bool,
    /// A majority lost committed entries, so violations are ignored.
    pub is_forgotten: bool,
    /// The cluster is a standby. Its members are compared with each other and with the source, instead of with `model`.
    pub is_unmodeled: bool,
    /// When each member's data was last seen to be corrupt.
    last_corrupt: BTreeMap<MemberId, u64>,
    /// When a CORRUPT alarm was last raised.
    pub corrupt_at: u64,
    pub model: Model,
    pub floor: Floor,
    /// Simulated time, in microseconds.
    pub now: u64,
    pub leases: LeaseJudge,
    pub timeouts: TimeoutJudge,
    pub alarms: AlarmJudge,
    pub syncs: SyncJudge,
    /// The size at which writes start to fail with NoSpace.
    pub quota_bytes: Option<u64>,
    /// Term and data of every committed entry.
    entries: BTreeMap<Index, (Term, Bytes)>,
    /// Revision and compact revision after each entry.
    states: BTreeMap<Index, (i64, i64)>,
    pub(crate) executed: BTreeMap<CommandId, Executed>,
    /// Commands that got a response before any member applied them.
    promised: BTreeMap<CommandId, (Response, Floor)>,
    leaders: BTreeMap<Term, MemberId>,
    /// By revision, watermark, and whether the hash is that of a compaction.
    hashes: BTreeMap<(i64, i64, bool), u32>,
}

impl World {
    /// Records a violation, which ends the run. Only the first is kept. An abandoned run still finishes its current
    /// event, in which no guarantee holds.
    pub fn violate(&mut self, what: String) {
        if !self.is_forgotten && !self.given_up {
            self.violation.get_or_insert(what);
        }
    }

    /// The run ends early.
    pub fn give_up(&mut self) {
        if !std::mem::replace(&mut self.given_up, true) {
            self.counts.add("integrity: runs given up with too many wrong");
        }
    }

    pub fn is_over(&self) -> bool {
        self.given_up || self.violation.is_some()
    }

    /// Records that a member's data is corrupt now.
    pub fn record_corrupt(&mut self, member: MemberId) {
        self.last_corrupt.insert(member, self.now);
    }

    /// Checks a proposed CORRUPT alarm for a member, or for an unidentified one (0).
    pub(crate) fn accused(&mut self, member: MemberId) {
        let lately = |at: &u64| self.now < at + ACCUSED_MICROS_MAX;
        let is_right = if member == CLUSTER_WIDE_ALARM_ID {
            self.last_corrupt.values().any(lately)
        } else {
            self.last_corrupt.get(&member).is_some_and(lately)
        };
        self.counts.add(if member == CLUSTER_WIDE_ALARM_ID {
            "integrity: accusations of nobody"
        } else {
            "integrity: accusations checked"
        });
        if !is_right {
            self.violate(format!("member {member} is said to have wrong data (0: somebody), and all are right"));
        }
    }

    /// Index of the last entry that is known to be committed.
    pub fn last(&self) -> Index {
        self.entries.keys().next_back().copied().unwrap_or(0)
    }

    /// A member hands this entry to its state machine.
    pub fn committed(&mut self, member: MemberId, entry: &Entry) {
        let last = self.last();
        if let Some((term, data)) = self.entries.get(&entry.index) {
            self.counts.add("committed entries compared");
            if *term != entry.term || *data != entry.data {
                let (found, index) = (entry.term, entry.index);
                self.violate(format!(
                    "member {member} applies an entry of term {found} at {index}, where another applied one of term {term}"
                ));
            }
            return;
        }
        if entry.index != last + 1 {
            return self.violate(format!("member {member} applies entry {} but {last} is the last", entry.index));
        }
        self.entries.insert(entry.index, (entry.term, entry.data.clone()));
        if self.is_unmodeled {
            return;
        }
        if entry.kind == EntryKind::Normal {
            match command::decode(entry.data.clone()) {
                Ok(commands) => {
                    let proposed = commands.iter().filter(|command| !command.is_stamp());
                    proposed.for_each(|command| self.execute(entry, command));
                }
                Err(error) => self.violate(format!("entry {} does not decode: {error}", entry.index)),
            }
        }
        self.states.insert(entry.index, (self.model.revision, self.model.compacted));
    }

    fn execute(&mut self, entry: &Entry, command: &command::Command) {
        let index = entry.index;
        self.counts.add("executions told apart");
        let id = command.id;
        if let Some(Executed { index: before, .. }) = self.executed.get(&id) {
            let before = *before;
            return self.violate(format!("{id:?} is executed at {before} and again at {index}"));
        }
        if let Err(why) = self.timeouts.executed(id) {
            return self.violate(why);
        }
        let size = Size { before_bytes: self.model.size_in_use_bytes(), cost_bytes: cost_bytes(&command.request) };
        self.judge_before(entry, &command.request);
        let revision = self.model.revision;
        let response = self.model.apply(index, entry.term, &command.request);
        self.judge_after(index, &command.request, &response);
        if response.error.is_some() && revision != self.model.revision {
            return self.violate(format!("{id:?} was refused and took effect"));
        }
        self.executed.insert(id, Executed { index, response, size });
        if let Some((response, floor)) = self.promised.remove(&id) {
            self.acknowledged(id, response, floor);
        }
    }

    /// Checks a client's response to a command. `floor` is the newest state that any client had seen when it was sent.
    pub fn acknowledged(&mut self, id: CommandId, response: Response, floor: Floor) {
        let Some((expected, index)) = self.expected(id.member, id) else {
            self.promised.insert(id, (response, floor));
            return;
        };
        if *expected != response {
            let why = format!("{id:?} at {index} was answered {response:?}, the history says {expected:?}");
            return self.violate(why);
        }
        self.counts.add("acknowledged writes checked");
        if index <= floor.index {
            let floor = floor.index;
            return self.violate(format!("{id:?} has its place at {index}, but {floor} was answered before it began"));
        }
        match response.error {
            Some(_) => self.counts.add("refusals checked"),
            None if response.revision < floor.revision => {
                let (found, floor) = (response.revision, floor.revision);
                return self.violate(format!("{id:?} answered revision {found} after {floor} was answered"));
            }
            None => self.floor.revision = self.floor.revision.max(response.revision),
        }
        self.floor.index = self.floor.index.max(index);
    }

    /// Checks a range that a member serves from its state at `applied`.
    pub fn served(&mut self, member: MemberId, applied: Index, request: &pb::RangeRequest, response: &Response) {
        if self.is_unmodeled {
            return;
        }
        let (revision, compacted) = self.states.get(&applied).copied().unwrap_or((1, -1));
        let wanted = if request.revision <= 0 { revision } else { request.revision };
        let expected = self.model.range(&pb::RangeRequest { revision: wanted, ..request.clone() }, revision, compacted);
        let expected = expected.map_or_else(Response::of_error, |found| Response { revision, ..found });
        let holds = expected == *response;
        match request.revision - compacted {
            0 if compacted > 0 => self.counts.add("reads at the watermark checked"),
            -1 if compacted > 1 => self.counts.add("reads right below the watermark refused"),
            _ => {}
        }
        self.counts.add(match (&expected.error, request.revision) {
            (Some(_), _) => "reads of compacted or future revisions checked",
            (None, 0) => "reads checked against the state at their revision",
            (None, _) => "reads of old revisions checked",
        });
        if !holds {
            self.violate(format!(
                "member {member} at entry {applied} answers {request:?} with {response:?}, the history says {expected:?} at \
                 revision {revision}"
            ));
        }
    }

    /// Checks a client's response to a linearizable read.
    pub fn read(&mut self, response: &Response, floor: Floor) {
        self.counts.add("linearizable reads checked");
        if response.revision < floor.revision {
            let (found, floor) = (response.revision, floor.revision);
            return self.violate(format!("a linearizable read sees revision {found}, but {floor} was answered before"));
        }
        self.floor.revision = self.floor.revision.max(response.revision);
    }

    /// A member has applied everything up to `index`.
    pub fn applied(&mut self, member: MemberId, index: Index, revision: i64, compacted: i64) {
        if self.is_unmodeled {
            self.states.entry(index).or_insert((revision, compacted));
        }
        let expected = self.states.get(&index).copied();
        self.counts.add("revisions compared");
        if expected != Some((revision, compacted)) {
            self.violate(format!(
                "member {member} stands at revision {revision} (compacted {compacted}) after entry {index}, the history \
                 says {expected:?}"
            ));
        }
    }

    pub fn leads(&mut self, member: MemberId, term: Term) {
        let first = *self.leaders.entry(term).or_insert(member);
        self.counts.add("leaders of a term compared");
        self.leases.leads(self.now, term);
        if first != member {
            self.violate(format!("members {first} and {member} both lead term {term}"));
        }
    }

    /// Compares a member's HashKV with that of every other at the same revision and watermark.
    pub fn hash(&mut self, member: MemberId, rows: &Memory) {
        let hashed = State::load(rows).and_then(|state| mvcc::hash_kv(rows, &state, 0));
        self.compare_hash(member, false, hashed);
    }

    /// The same for the hash that a member keeps of a compaction.
    pub fn compacted(&mut self, member: MemberId, rows: &Memory, compaction: Compaction) {
        let Compaction { previous, revision } = compaction;
        self.compare_hash(member, true, mvcc::hash_compaction(rows, previous, revision));
    }

    fn compare_hash(&mut self, member: MemberId, compacts: bool, hashed: Result<HashKv, mvcc::Error>) {
        let hashed = match hashed {
            Ok(hashed) => hashed,
            Err(error) => return self.violate(format!("member {member} cannot hash its rows: {error}")),
        };
        let key = (hashed.hash_revision, hashed.compact_revision, compacts);
        let Some(first) = self.hashes.get(&key) else {
            self.hashes.insert(key, hashed.hash);
            return;
        };
        self.counts.add(if compacts { "hashes of compactions compared" } else { "HashKV compared" });
        if *first != hashed.hash {
            let first = *first;
            let hash = hashed.hash;
            self.violate(format!("member {member} has HashKV {hash:x} at revision {}, another {first:x}", key.0));
        }
    }

    /// Final check: every acknowledged command is in the history.
    pub fn finish(&mut self) {
        if self.timeouts.without_effect() > 0 {
            self.counts.add("clusters with requests that were given up in time");
        }
        if let Some((id, (response, _))) = self.promised.first_key_value() {
            let lost = format!("{id:?} was answered {response:?}, and is lost");
            self.violate(lost);
        }
    }
}
