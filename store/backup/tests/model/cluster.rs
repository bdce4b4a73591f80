//! A cluster of the model test: the real state machine in memory, and an oracle that knows nothing of the change log.

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{StateBegin, StateBlock, StateEnd, StateRow, StateRows};
use quorate_api::etcdserverpb::RangeRequest;
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::{Adopted, Limits, Machine, Turn};
use quorate_core::auth::{Auth, Caller};
use quorate_core::changes::{self, ChangeLog};
use quorate_core::command::{BatchBuilder, Command, CommandId, Request};
use quorate_core::membership::Member;
use quorate_core::memory::Memory;
use quorate_core::{feature, mvcc};

/// Everything that a restore must reproduce.
#[derive(Debug, Clone, PartialEq)]
pub struct State {
    pub revision: i64,
    keys: Vec<KeyValue>,
    leases: Vec<(i64, i64)>,
    auth: Auth,
}

/// The state after one command that has changed something.
#[derive(Debug, Clone, PartialEq)]
pub struct Moment {
    pub state: State,
    pub index: u64,
    pub time_ms: i64,
    /// Distinguishes entries of different histories.
    nonce: u64,
}

#[derive(Clone)]
pub struct Database {
    pub rows: Memory,
    pub machine: Machine,
}

impl Database {
    fn new() -> Database {
        let rows = Memory::default();
        Database { machine: Machine::open(&rows).unwrap(), rows }
    }

    fn turn(&mut self, work: impl FnOnce(&mut Turn<'_>)) {
        let mut turn = self.machine.turn(&self.rows, Limits::default());
        work(&mut turn);
        let batch = turn.finish().batch;
        self.rows.write(&batch);
    }

    fn entry(&mut self, term: u64, requests: impl IntoIterator<Item = Request>) {
        let (mut batch, Caller { user, auth_revision }) = (BatchBuilder::default(), Caller::MEMBER);
        for request in requests {
            batch.push(&Command {
                id: CommandId::default(),
                user: user.clone(),
                auth_revision,
                origin: Default::default(),
                request,
            });
        }
        let index = self.machine.applied().index + 1;
        self.turn(|turn| turn.entry(index, term, batch.finish()).unwrap());
    }

    pub fn state(&self) -> State {
        let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
        let keys = mvcc::range(&self.rows, &self.machine.state(), &all).unwrap().kvs;
        let leases = self.machine.leases().iter().map(|(id, lease)| (*id, lease.ttl_seconds)).collect();
        State { revision: self.machine.revision(), keys, leases, auth: Auth::clone(self.machine.auth()) }
    }

    /// Restores as `quorate snapshot restore -` does, and checks the cluster's hashes.
    pub fn restore(blocks: Vec<StateBlock>, bump: u64) -> Database {
        let (mut database, mut last, mut fork) = (Database::new(), mvcc::Revision::default(), None);
        let (mut is_enabled, mut auth_revision) = (false, 0);
        for content in blocks.into_iter().filter_map(|block| block.content) {
            match content {
                Content::Begin(begin) => {
                    fork = begin.position;
                    if begin.compact_revision >= 0 {
                        database.turn(|turn| turn.adopt_compaction(begin.compact_revision).unwrap());
                    }
                }
                Content::Rows(StateRows { bucket, rows }) => database.turn(|turn| {
                    for StateRow { key, value } in rows {
                        match (bucket.as_str(), &key[..]) {
                            ("auth", b"authEnabled") => is_enabled = true,
                            ("auth", _) => auth_revision = u64::from_be_bytes(*value.first_chunk().unwrap()),
                            ("authRoles", _) => turn.adopt_role(&key, value).unwrap(),
                            ("authUsers", _) => turn.adopt_user(&key, value).unwrap(),
                            ("lease", _) => turn.adopt_lease(&key, value).unwrap(),
                            ("key", _) => turn.adopt_version(&mut last, &key, value).unwrap(),
                            _ => {}
                        }
                    }
                }),
                Content::End(end) => {
                    database.turn(|turn| turn.adopt_auth(is_enabled, auth_revision).unwrap());
                    assert_eq!(
                        changes::mismatch(&database.rows, &database.machine, &end.check.unwrap()).unwrap(),
                        None
                    );
                }
            }
        }
        database.turn(|turn| turn.adopt_timeline(fork));
        database
            .turn(|turn| turn.adopt_end(Adopted { scheduled_compaction: 0, bump, mark_compacted: bump > 0 }).unwrap());
        database
    }
}

/// A clone is a copy of its data directories.
#[derive(Clone)]
pub struct Cluster {
    pub database: Database,
    /// Applies the same commands one at a time, without commit times.
    oracle: Database,
    pub term: u64,
    pub disk: u64,
    /// The history of the current timeline, and the timeline and revision at which it has forked.
    pub moments: Vec<Moment>,
    pub fork: Option<(u64, i64)>,
    /// After a forced new cluster, its history on the parent timeline. A rollback makes that differ from the stored one.
    pub inherited: Option<Vec<Moment>>,
}

impl Cluster {
    pub fn new(disk: u64, clock_ms: i64) -> Cluster {
        Cluster::on(Database::new(), None, disk, clock_ms)
    }

    pub fn on(mut database: Database, fork: Option<(u64, i64)>, disk: u64, clock_ms: i64) -> Cluster {
        database.entry(1, [Request::FeatureLevel(feature::CHANGE_LOG)]);
        let mut cluster =
            Cluster { oracle: database.clone(), database, term: 1, disk, moments: Vec::new(), fork, inherited: None };
        cluster.start_timeline(clock_ms, clock_ms);
        cluster
    }

    fn start_timeline(&mut self, unix_ms: i64, time_ms: i64) {
        self.database.entry(self.term, [Request::CommitTime { unix_ms }]);
        let index = self.database.machine.applied().index;
        self.moments = vec![Moment { state: self.oracle.state(), index, time_ms, nonce: 0 }];
    }

    pub fn timeline(&self) -> u64 {
        ChangeLog::load(&self.database.rows).unwrap().current().unwrap().1.timeline
    }

    pub fn last(&self) -> &Moment {
        self.moments.last().unwrap()
    }

    pub fn force_new_cluster(&mut self, clock_ms: i64) {
        self.fork = Some((self.timeline(), self.last().state.revision));
        self.inherited = Some(self.moments.clone());
        self.term += 1;
        let (index, term) = (self.database.machine.applied().index + 1, self.term);
        self.database.turn(|turn| turn.recover(index, term, Member { id: 1, ..Member::default() }));
        self.start_timeline(clock_ms, clock_ms.max(self.last().time_ms));
    }

    /// Commits one entry.
    pub fn commit(&mut self, unix_ms: i64, nonce: u64, requests: Vec<Request>) {
        self.database.entry(self.term, [Request::CommitTime { unix_ms }].into_iter().chain(requests.clone()));
        let (index, time_ms) = (self.database.machine.applied().index, unix_ms.max(self.last().time_ms));
        for request in requests {
            let compacted = self.oracle.machine.compact_revision();
            self.oracle.entry(1, [request]);
            let state = self.oracle.state();
            if state != self.last().state || compacted != self.oracle.machine.compact_revision() {
                self.moments.push(Moment { state, index, time_ms, nonce });
            }
        }
    }

    pub fn sweep(&mut self) {
        let Database { rows, machine } = &mut self.database;
        while !mvcc::Position::load(rows).unwrap().is_done(&machine.state()) {
            let step = mvcc::sweep(rows, &machine.state(), mvcc::Position::load(rows).unwrap(), 1_000).unwrap();
            rows.write(&step.batch);
        }
    }

    pub fn begin(&self, time_ms: i64) -> StateBegin {
        let mvcc::State { revision, compact_revision } = self.database.machine.state();
        let (timeline, position) = ChangeLog::load(&self.database.rows).unwrap().current().unzip();
        let disks = vec![self.disk.to_string()];
        StateBegin {
            cluster_id: 1,
            revision,
            compact_revision,
            disks,
            timeline,
            position,
            time_ms,
            ..StateBegin::default()
        }
    }

    /// What `Backup.ReadState` sends.
    pub fn blocks(&self, time_ms: i64) -> Vec<StateBlock> {
        let Database { rows: view, machine } = &self.database;
        let mut rows = changes::auth_rows(machine.auth());
        let mut add = |bucket, key: &[u8], value: &[u8]| {
            rows.push((bucket, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            Ok::<(), mvcc::Error>(())
        };
        mvcc::versions(view, mvcc::Wanted::Values, |row| add("key", row.key, row.value)).unwrap();
        for (key, value) in machine.leases().iter().map(|(id, lease)| changes::lease_row(*id, *lease)) {
            add("lease", &key, &value).unwrap();
        }
        changes::uncompacted_records(view, |at, record| add("changes", &at.to_be_bytes(), &record.encode_to_vec()))
            .unwrap();
        let rows = rows.into_iter().map(|(bucket, key, value)| {
            Content::Rows(StateRows { bucket: bucket.to_owned(), rows: vec![StateRow { key, value }] })
        });
        let contents =
            [Content::Begin(self.begin(time_ms))].into_iter().chain(rows).chain([Content::End(StateEnd::default())]);
        contents.map(|content| StateBlock { content: Some(content) }).collect()
    }
}
