//! One cluster, as its state machine and rows.

use quorate_api::admin::ClusterInfo;
use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;
use quorate_core::apply::{Adopted, Limits, Machine, Response, Turn};
use quorate_core::changes::{auth_rows, lease_row};
use quorate_core::command::{BatchBuilder, Command, CommandId, Request};
use quorate_core::membership::Member;
use quorate_core::memory::Memory;
use quorate_core::standby::{self, Phase, StandbyState, StandbyStep, Step, group, peers};
use quorate_core::{feature, mvcc};

use crate::standby::{Error, rows};

pub(super) fn step(term: u64, step: Step) -> Request {
    Request::Standby(Box::new(StandbyStep { term, kind: Some(step) }))
}

#[derive(Clone)]
pub(super) struct Site {
    pub machine: Machine,
    pub rows: Memory,
    pub cluster_id: u64,
    /// It has no epochs and no change log, and serves reads and keep-alives while it is fenced.
    pub is_etcd: bool,
    /// Whether `--standby-source` names the other sites.
    pub has_flag: bool,
    /// Increases with each restart, which also ends all connections.
    pub term: u64,
}

impl Site {
    pub fn new(cluster_id: u64, is_etcd: bool, has_flag: bool) -> Site {
        let rows = Memory::default();
        Site {
            machine: Machine::open(&rows).expect("an empty store opens"),
            rows,
            cluster_id,
            is_etcd,
            has_flag,
            term: 1,
        }
    }

    pub fn initial_level(&self) -> Request {
        Request::FeatureLevel(if self.is_etcd { feature::USERS } else { feature::KNOWN })
    }

    /// A new cluster from a snapshot of this one.
    pub fn restored(&self, cluster_id: u64) -> Site {
        let (mut site, machine) = (Site::new(cluster_id, false, self.has_flag), &self.machine);
        let import = |turn: &mut Turn<'_>| {
            if machine.compact_revision() > 0 {
                turn.adopt_compaction(machine.compact_revision())?;
            }
            for (_, key, value) in auth_rows(machine.auth()).into_iter().filter(|(bucket, ..)| *bucket == "authRoles") {
                turn.adopt_role(&key, value)?;
            }
            for (key, value) in machine.leases().iter().map(|(id, lease)| lease_row(*id, *lease)) {
                turn.adopt_lease(&key, value.into())?;
            }
            let mut last = mvcc::Revision::default();
            rows(&self.rows).into_iter().try_for_each(|(key, value)| turn.adopt_version(&mut last, &key, value))?;
            turn.adopt_auth(false, machine.auth().revision())?;
            turn.adopt_timeline(None);
            turn.adopt_end(Adopted::default())
        };
        let mut turn = site.machine.turn(&site.rows, Limits::default());
        import(&mut turn).expect("a snapshot can be restored");
        let batch = turn.finish().batch;
        site.rows.write(&batch);
        site
    }

    pub fn apply(&mut self, request: Request, now_ms: u64) -> Result<Response, Error> {
        let (index, mut batch) = (self.machine.applied().index + 1, BatchBuilder::default());
        batch.push(&Command::stamp(now_ms.cast_signed()));
        batch
            .push(&Command::anonymous(CommandId { member: self.cluster_id, boot: self.term, counter: index }, request));
        let mut turn = self.machine.turn(&self.rows, Limits::default());
        turn.entry(index, self.term, batch.finish()).expect("no fault corrupts a site");
        let mut applied = turn.finish();
        self.rows.write(&applied.batch);
        if !applied.compactions.is_empty() {
            let position = mvcc::Position::load(&self.rows);
            let sweep =
                position.and_then(|position| mvcc::sweep(&self.rows, &self.machine.state(), position, usize::MAX));
            self.rows.write(&sweep.expect("no fault corrupts a site").batch);
        }
        applied.outcomes.remove(0).result.map_err(|_| Error::Call)
    }

    /// For a planted bug.
    pub fn apply_despite_fence(&mut self, request: Request, now_ms: u64) -> Result<(), Error> {
        let epoch = group(self.state()).reserved.ok_or(Error::Call)?;
        let [lift, raise] =
            [FenceKind::Lift(epoch.id), FenceKind::Raise(epoch)].map(|kind| step(0, peers::fence_step(kind)));
        [lift, request, raise].into_iter().try_for_each(|request| self.apply(request, now_ms).map(drop))
    }

    /// Like `--force-new-cluster`.
    pub fn recover(&mut self) {
        self.term += 1;
        let index = self.machine.applied().index + 1;
        let mut turn = self.machine.turn(&self.rows, Limits::default());
        turn.mark_unattached();
        turn.recover(index, self.term, Member { id: 1, ..Member::default() });
        let batch = turn.finish().batch;
        self.rows.write(&batch);
    }

    pub fn state(&self) -> &StandbyState {
        self.machine.standby()
    }

    pub fn phase(&self) -> Phase {
        if self.has_flag && self.machine.is_pristine() { Phase::Seeding } else { self.state().phase() }
    }

    pub fn fences(&self) -> Vec<u64> {
        standby::fences(self.machine.alarms(), self.machine.membership()).collect()
    }

    pub fn is_writable(&self) -> bool {
        self.phase() == Phase::Primary && self.machine.alarms().is_empty()
    }

    /// The source and the number of resets, while the site is a standby.
    pub fn followed(&self) -> Option<(u64, u32)> {
        standby::is_standby(self.state()).then(|| (self.state().source_cluster_id, group(self.state()).resets))
    }

    pub fn info(&self) -> ClusterInfo {
        ClusterInfo {
            cluster_id: self.cluster_id,
            state: Some(StandbyState { phase: self.phase().into(), ..self.state().clone() }),
            revision: self.machine.revision(),
            fences: self.fences(),
            has_epochs: !self.is_etcd,
            ..Default::default()
        }
    }

    /// All keys at a revision, or at the newest for 0; `None` if it is not readable.
    pub fn keys(&self, revision: i64) -> Option<Vec<KeyValue>> {
        let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
        Some(mvcc::range(&self.rows, &self.machine.state(), &all).ok()?.kvs)
    }
}
