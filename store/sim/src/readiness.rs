//! Readiness of a started member, as `quorate_core::startup` decides it. It serves clients once it has joined the cluster
//! or, if so configured, after a timeout without a quorum. A restarted member has an old state and knows no leader,
//! while its clients may have seen a newer state.

use std::time::Duration;

use quorate_core::command::Request;
use quorate_core::feature;
use quorate_core::log::Index;
use quorate_core::replica::Role;
use quorate_core::startup::{self, Attributes, Publication, ReadyTimeout};

use crate::env::Env;
use crate::host::{Host, Process};
use crate::leases::{confirm, propose};
use crate::options::Bug;
use crate::world::Floor;

/// How long a member waits for a quorum before it serves requests that need none, if enabled
/// (`--wait-cluster-ready-timeout`).
const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval after which a member publishes its attributes again, if the proposal had no effect.
const REPUBLISH_MICROS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Applying the entries that it may have responded to before the restart.
    CatchingUp,
    /// Waiting for a quorum to confirm this read.
    Confirming(u64),
    /// Waiting for this index to be applied.
    Applying(Index),
    /// Publishing its attributes to the cluster.
    Publishing,
    Joined,
}

/// The readiness state of one process.
#[derive(Debug)]
pub struct Readiness {
    attributes: Attributes,
    stage: Stage,
    is_open: bool,
    /// The member started serving without a quorum.
    alone: bool,
    /// The highest index that this member may have responded to before the restart.
    serve_from: Index,
    began: u64,
    /// The newest state that any client had seen when the process started.
    floor: Floor,
    has_known_leader: bool,
    /// When the member last published its attributes.
    published: u64,
}

impl Readiness {
    pub fn new(host: &Host, serve_from: Index, env: &Env) -> Readiness {
        let (id, client_urls) = (host.id, vec![format!("http://client-{}:2379", host.id)]);
        let attributes = Attributes { id, disk_id: host.dir.disk_id(), name: format!("m{id}"), client_urls };
        let (stage, began, floor, published) = (Stage::CatchingUp, env.now, env.world.floor, 0);
        let (is_open, alone, has_known_leader) = (false, false, false);
        Readiness { attributes, stage, is_open, alone, serve_from, began, floor, has_known_leader, published }
    }

    /// Whether clients are served.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Reads up to `token` are confirmed at `index`.
    pub fn confirmed(&mut self, token: u64, index: Index) {
        if matches!(self.stage, Stage::Confirming(waiting) if waiting <= token) {
            self.stage = Stage::Applying(index);
        }
    }

    /// Checks that a client may be served from the state at this revision.
    pub fn judge(&self, revision: i64) -> Result<(), String> {
        let Floor { revision: floor, .. } = self.floor;
        if !self.alone && revision < floor {
            return Err(format!("serves revision {revision}, but {floor} had been answered when it was started"));
        }
        Ok(())
    }

    /// Checks that a client that requires a leader may be rejected here for lack of one.
    pub fn judge_leaderless(&self) -> Result<(), String> {
        if !self.alone && !self.has_known_leader {
            return Err("ends the watch of a client that wants a leader: it serves and has not heard of one".to_owned());
        }
        Ok(())
    }
}

impl Process {
    /// Advances the member's readiness. Called on every tick.
    pub(crate) fn advance_readiness(&mut self, env: &mut Env) {
        let (status, applied, now) = (self.node.status(), self.machine.applied().index, env.now);
        let (membership, level) = (self.machine.membership(), self.machine.feature_level());
        let readiness = &mut self.readiness;
        let has_reached =
            |index| startup::is_caught_up(applied, index, status.role == Role::Leader, membership, self.id);
        let caught_up = has_reached(readiness.serve_from);
        let caught_up_alone =
            has_reached(startup::serve_alone_from(readiness.serve_from, status.commit, status.leader));
        let next = match readiness.attributes.next(status.leader, (level > 0).then_some(level), membership) {
            Publication::InitialLevel => Publication::Propose(Request::FeatureLevel(feature::BASE_LEVEL)),
            next => next,
        };
        readiness.has_known_leader |= status.leader != 0;
        match readiness.stage {
            Stage::CatchingUp if caught_up => {
                readiness.is_open |= env.has(Bug::ServeEarly);
                self.readiness.stage = Stage::Confirming(confirm(self));
            }
            Stage::Applying(index) if applied >= index => readiness.stage = Stage::Publishing,
            _ => {}
        }
        let readiness = &mut self.readiness;
        match (readiness.stage, next) {
            (Stage::Publishing, Publication::Done) => {
                (readiness.stage, readiness.is_open, readiness.alone) = (Stage::Joined, true, false);
                env.count("members that joined before they served");
            }
            // Also after joining: the cluster may since have reached the feature level that records disk ids.
            (Stage::Publishing | Stage::Joined, Publication::Propose(request))
                if now >= readiness.published + REPUBLISH_MICROS =>
            {
                readiness.published = now;
                propose(self, request);
            }
            _ => {}
        }
        let readiness = &mut self.readiness;
        let timeout = ReadyTimeout((env.seed & 8 == 0).then_some(READY_TIMEOUT));
        let has_read_index = !matches!(readiness.stage, Stage::CatchingUp | Stage::Confirming(_));
        if !readiness.is_open
            && (caught_up_alone || self.disk.is_stuck)
            && now >= readiness.began + timeout.duration().as_micros() as u64
            && timeout.serves_alone(self.disk.rejects_growth, status.leader, has_read_index)
        {
            (readiness.is_open, readiness.alone) = (true, true);
            env.count("members that served without a quorum");
        }
        if env.has(Bug::EarlyTerm) && applied >= readiness.serve_from {
            // This bug only shows when requests are waiting for the term.
            (readiness.is_open, readiness.alone) = (true, true);
        }
    }
}
