//! A member's lessor: drives `quorate_core::lease` with leadership confirmations, in the same order as the server's
//! `lessor`. Clients ask any member that believes it is the leader, even one that was deposed long ago.

mod early;

use std::collections::BTreeMap;

use quorate_api::Error as ApiError;
use quorate_core::apply::{LeaseChange, Machine, NoSpace};
use quorate_core::command::{Command, CommandId, Expiry, Request, encode};
use quorate_core::lease::{Due, Duty, Found, Leases, Listed, Remaining, expiry};
use quorate_core::node::{Event, Payload, Proposal, Status};
use quorate_core::standby::is_standby;

use crate::chance::Chance;
use crate::checkers::leases::DRIFT_PERCENT;
use crate::clients::{Asked, reply};
use crate::cluster::Cluster;
use crate::env::Env;
use crate::host::Process;
use crate::model::Response;
use crate::options::Bug;

/// An election timeout, by which a new leader extends all leases.
const EXTENSION_MS: u64 = 1_000;
/// Timeout of the member's own proposals. Like `EXTENSION_MS`, it is the server's default.
const OWN_TIMEOUT_MS: u32 = 7_000;
/// An expiry whose outcome is known may be proposed again within this time.
const STRAY_MICROS_MAX: u64 = 3_000_000;

/// The state of a client's pending lease request.
#[derive(Debug, Clone, Copy)]
struct Waiting {
    lease: i64,
    /// Arrival time on the member's clock. `asked` is the true time.
    arrived_ms: u64,
    asked: u64,
    stage: Stage,
    /// It has waited long enough that an early renewal was attempted.
    is_hurried: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Confirming,
    /// Confirmed, with the term if this member is its leader. Waiting until everything committed by then is applied
    /// here.
    Applying(Option<u64>),
    /// Waiting for the outcome of the proposed expiry.
    AwaitingOutcome,
}

/// The lease timers and pending lease requests of one process.
#[derive(Default)]
pub struct Lessor {
    leases: Leases,
    seen: Option<Status>,
    /// The member's clock: its initial value, the true time of that value, and its rate in percent.
    base_ms: u64,
    started: u64,
    rate_percent: u64,
    /// By operation.
    waiting: BTreeMap<u64, Waiting>,
    /// Confirmations requested for early renewals: token and operation.
    hurried: Vec<(u64, u64)>,
    /// The confirmation requested for expiring these leases.
    round: Option<(u64, Vec<Due>)>,
    /// Proposed expiries: the term, the lease, and when to retry.
    proposed: Vec<(u64, Due, u64)>,
    pub no_space: NoSpace,
    chance: Chance,
}

impl Lessor {
    pub fn new(machine: &Machine, seed: u64, now: u64) -> Lessor {
        let mut chance = Chance::new(seed ^ 0x6c65_6173);
        let (base_ms, rate_percent) =
            (chance.between(0, 1_000_000), chance.between(100 - DRIFT_PERCENT + 1, 100 + DRIFT_PERCENT));
        let mut lessor = Lessor { base_ms, started: now, rate_percent, chance, ..Lessor::default() };
        lessor.reset(machine, now);
        lessor
    }

    /// Loads all leases from a state, at startup or after a snapshot.
    pub fn reset(&mut self, machine: &Machine, now: u64) {
        let now_ms = self.now_ms(now);
        assert_eq!(self.leases.term(), None, "a leader installs no snapshot");
        self.leases = Leases::default();
        for (id, lease) in machine.leases() {
            self.leases.grant(now_ms, *id, lease.ttl_seconds, lease.grant_index);
        }
    }

    /// The time on this member's clock.
    pub fn now_ms(&self, now: u64) -> u64 {
        self.base_ms + (now - self.started) * self.rate_percent / 100_000
    }

    /// The term in which this member owns the lease timers, or believes that it does.
    pub fn term(&self) -> Option<u64> {
        self.leases.term()
    }

    fn resume(&mut self, lease: i64) -> bool {
        let mut any = false;
        for waiting in self.waiting.values_mut() {
            if waiting.lease == lease && waiting.stage == Stage::AwaitingOutcome {
                waiting.stage = Stage::Confirming;
                any = true;
            }
        }
        any
    }
}

/// Requests a leadership confirmation, and returns its token.
pub(crate) fn confirm(process: &mut Process) -> u64 {
    process.next_token += 1;
    process.events.push(Event::Read { token: process.next_token });
    process.next_token
}

impl Process {
    /// Promotes or demotes the lessor if the node's last turn changed its leadership.
    pub(crate) fn notify_lessor(&mut self, env: &mut Env) {
        let status = self.node.status();
        let lessor = &mut self.lessor;
        let duty = Duty::after(lessor.seen.as_ref(), &status);
        lessor.seen = Some(status);
        let dropped = match duty {
            Duty::Promote { term } => {
                let known = self.machine.leases();
                assert_eq!(lessor.leases.len(), known.len(), "the lessor knows every lease that is applied");
                lessor.leases.promote(lessor.now_ms(env.now), term, EXTENSION_MS);
                env.world.leases.promoted(env.now, term);
                lessor.drop_awaiting()
            }
            Duty::Demote => {
                lessor.leases.demote();
                lessor.drop_awaiting()
            }
            Duty::Unchanged => return,
        };
        (lessor.round, lessor.proposed) = (None, Vec::new());
        for operation in dropped {
            reply(env, operation, Response::of_error(ApiError::NotLeader));
        }
    }

    /// Passes applied grants and revocations to the lessor. Called before the waiting clients get their responses.
    pub(crate) fn follow_leases(&mut self, env: &Env, changes: &[LeaseChange]) {
        let now_ms = self.lessor.now_ms(env.now);
        let mut resumed = false;
        for change in changes {
            match *change {
                LeaseChange::Granted { id, ttl_seconds, grant_index } => {
                    self.lessor.leases.grant(now_ms, id, ttl_seconds, grant_index);
                }
                LeaseChange::Revoked { id } => {
                    self.lessor.leases.revoke(id);
                    resumed |= self.lessor.resume(id);
                }
            }
        }
        if resumed {
            self.confirm_lease_requests();
        }
    }

    /// Starts a new ReadIndex round for every lease request that needs a confirmation.
    fn confirm_lease_requests(&mut self) {
        let asked = self.lessor.waiting.iter().filter(|(_, waiting)| waiting.stage == Stage::Confirming);
        let asked: Vec<u64> = asked.map(|(operation, _)| *operation).collect();
        for operation in asked {
            if !self.unconfirmed.iter().any(|(_, waiting)| *waiting == operation) {
                let token = confirm(self);
                self.unconfirmed.push_back((token, operation));
            }
        }
    }

    /// Accepts a lease request. It gets no response if this member does not believe that it is the leader.
    pub(crate) fn ask_lessor(&mut self, cluster: &mut Cluster, operation: u64, lease: i64) {
        let Some(term) = self.lessor.leases.term() else { return };
        let arrived_ms = self.lessor.now_ms(cluster.env.now);
        let waiting =
            Waiting { lease, arrived_ms, asked: cluster.env.now, stage: Stage::Confirming, is_hurried: false };
        self.lessor.waiting.insert(operation, waiting);
        match cluster.env.has(Bug::StaleKeepAlive) {
            true => self.respond_to_lease_request(cluster, operation, Some(term)),
            false => self.confirm_lease_requests(),
        }
    }

    /// A read of this operation was confirmed at `index`: in `term`, if this member leads it. Returns whether it was about a lease.
    pub(crate) fn lease_request_confirmed(
        &mut self,
        cluster: &mut Cluster,
        operation: u64,
        index: u64,
        term: Option<u64>,
    ) -> bool {
        let early = cluster.env.has(Bug::LeaseBeforeApply);
        let Some(waiting) = self.lessor.waiting.get_mut(&operation) else { return false };
        if waiting.stage == Stage::Confirming {
            waiting.stage = Stage::Applying(term);
            if early || index <= self.machine.applied().index {
                self.lease_request_applied(cluster, operation);
            } else {
                self.unapplied.push((index, operation));
            }
        }
        true
    }

    /// Responds to a lease request once everything committed at its confirmation is applied. Returns whether the
    /// operation is a lease request.
    pub(crate) fn lease_request_applied(&mut self, cluster: &mut Cluster, operation: u64) -> bool {
        let Some(waiting) = self.lessor.waiting.get(&operation) else { return false };
        if let Stage::Applying(term) = waiting.stage {
            self.respond_to_lease_request(cluster, operation, term);
        }
        true
    }

    fn respond_to_lease_request(&mut self, cluster: &mut Cluster, operation: u64, term: Option<u64>) {
        let now = cluster.env.now;
        let rejects_requests = self.rejects_requests(&cluster.env);
        let Some(waiting) = self.lessor.waiting.remove(&operation) else { return };
        let Waiting { lease, arrived_ms, .. } = waiting;
        if rejects_requests {
            return cluster.clients.unheard(&mut cluster.env, operation);
        }
        let Some((asked, began)) = cluster.clients.operations.get(&operation).map(|asked| (&asked.asked, asked.began))
        else {
            // The client has timed out.
            return;
        };
        let now_ms = self.lessor.now_ms(now);
        let known = &mut self.lessor.leases;
        let granted = self.machine.leases().get(&lease).map_or(0, |lease| lease.grant_index);
        let Some(term) = term else {
            return reply(&mut cluster.env, operation, Response::of_error(ApiError::NotLeader));
        };
        let found = match asked {
            Asked::KeepAlive(_) => known
                .keep_alive(now_ms, arrived_ms, term, lease)
                .map(|found| map(found, |ttl_s| (ttl_s * 1_000, ttl_s))),
            _ => known.time_to_live(now_ms, term, lease).map(|found| {
                map(found, |Remaining { granted_s, remaining_ms }| (remaining_ms.cast_signed(), granted_s))
            }),
        };
        let Ok(found) = found else {
            return reply(&mut cluster.env, operation, Response::of_error(ApiError::NotLeader));
        };
        let response = match found {
            Found::Known(response) => Some(response),
            Found::Missing => None,
            Found::Expiring => {
                self.lessor.waiting.insert(operation, Waiting { stage: Stage::AwaitingOutcome, ..waiting });
                return;
            }
        };
        if matches!(asked, Asked::KeepAlive(_)) && response.is_some() {
            cluster.env.world.leases.renewed((now, term), lease, granted);
        }
        cluster.env.world.lease_responded(began, term);
        let numbers = response.map_or(vec![-1, 0, 0], |(left_ms, ttl_s)| vec![left_ms, ttl_s, granted.cast_signed()]);
        reply(&mut cluster.env, operation, Response { numbers, ..Response::default() });
    }

    /// The leader looks for expired leases.
    pub(crate) fn look_for_expired(&mut self, env: &mut Env) {
        let now = env.now;
        let early = env.has(Bug::ExpireEarly);
        let lessor = &mut self.lessor;
        if lessor.term().is_none() || is_standby(self.machine.standby()) {
            return;
        }
        let again: Vec<(u64, Due)> = lessor.take_again(now);
        if lessor.round.is_none() {
            let now_ms = lessor.now_ms(now);
            let due = if early { lessor.soon(now_ms) } else { lessor.leases.due(now_ms, expiry::IN_FLIGHT_MAX) };
            let chosen =
                expiry::choose(&self.live, &due, expiry::IN_FLIGHT_MAX, true).expect("no fault corrupts lease rows");
            let due: Vec<Due> = chosen.into_iter().map(|(due, _)| due).collect();
            if !due.is_empty() {
                let token = confirm(self);
                self.lessor.round = Some((token, due));
            }
        }
        for (term, due) in again {
            env.count("leases: expiries proposed again");
            self.propose_expiry(env, term, due);
        }
    }

    /// Proposes the expiries that were waiting for a confirmation up to `token`.
    pub(crate) fn confirmed_expiries(&mut self, env: &mut Env, token: u64, term: Option<u64>) {
        let early = env.has(Bug::ExpireEarly);
        let lessor = &mut self.lessor;
        if lessor.round.as_ref().is_none_or(|(waiting, _)| *waiting > token) {
            return;
        }
        let (Some((_, due)), Some(term)) = (lessor.round.take(), term) else { return };
        let now_ms = lessor.now_ms(env.now);
        let begun = if early { due } else { lessor.leases.begin_expiry(now_ms, term, due) };
        for due in begun {
            self.propose_expiry(env, term, due);
        }
    }

    fn propose_expiry(&mut self, env: &mut Env, term: u64, due: Due) {
        let lessor = &mut self.lessor;
        lessor.proposed.push((term, due, env.now + expiry::RETRY_AFTER.as_micros() as u64));
        if lessor.chance.percent(30) {
            // Simulates a lost response: the proposal is repeated when the id may already belong to another grant.
            lessor.proposed.push((term, due, env.now + lessor.chance.between(50_000, STRAY_MICROS_MAX)));
        }
        let expiry = Some(Expiry { grant_index: due.grant_index, term });
        propose(self, Request::LeaseRevoke { id: due.id, expiry });
    }

    /// Proposes NOSPACE after a write exceeded this member's quota.
    pub(crate) fn propose_no_space(&mut self, env: &mut Env) {
        let now_ms = self.lessor.now_ms(env.now);
        if let Some(alarm) = self.lessor.no_space.alarm(now_ms, self.id, self.machine.alarms()) {
            env.world.alarms.proposed(env.now, self.id, self.boot);
            propose(self, Request::Alarm(alarm));
        }
    }
}

impl Lessor {
    /// Removes and returns the requests that wait for an outcome which this member will not see.
    fn drop_awaiting(&mut self) -> Vec<u64> {
        let awaiting = self.waiting.extract_if(.., |_, waiting| waiting.stage == Stage::AwaitingOutcome);
        awaiting.map(|(operation, _)| operation).collect()
    }

    /// The planted bug: leases that have more than a second left.
    fn soon(&self, now_ms: u64) -> Vec<Due> {
        let over = |lease: &Listed| lease.expires_ms <= now_ms + 1_500;
        let due = |lease: Listed| Due { id: lease.id, grant_index: lease.grant_index };
        self.leases.list().into_iter().filter(over).map(due).collect()
    }

    /// The expiries that are due for a retry: those without an outcome, and occasionally one with an outcome, because
    /// the response to a proposal may be lost.
    fn take_again(&mut self, now: u64) -> Vec<(u64, Due)> {
        let (ready, waiting): (Vec<_>, Vec<_>) = self.proposed.drain(..).partition(|(_, _, at)| *at <= now);
        self.proposed = waiting;
        let (leases, chance) = (&self.leases, &mut self.chance);
        let again = ready.into_iter().filter(|(term, due, _)| leases.awaits_outcome(*term, *due) || chance.percent(30));
        again.map(|(term, due, _)| (term, due)).collect()
    }
}

/// Proposes one of the member's own commands. No client waits for its outcome.
pub(crate) fn propose(process: &mut Process, request: Request) {
    process.next_counter += 1;
    let id = CommandId { member: process.id, boot: process.boot, counter: process.next_counter };
    let command = Command::anonymous(id, request);
    process.events.push(Event::Propose(Proposal {
        id,
        payload: Payload::Command(encode(&command)),
        patience_ms: Some(OWN_TIMEOUT_MS),
    }));
}

fn map<T, U>(found: Found<T>, change: impl FnOnce(T) -> U) -> Found<U> {
    match found {
        Found::Known(known) => Found::Known(change(known)),
        Found::Missing => Found::Missing,
        Found::Expiring => Found::Expiring,
    }
}

/// Whether this request is served from the leader's memory.
pub(crate) fn is_lease_request(asked: &Asked) -> bool {
    matches!(asked, Asked::KeepAlive(_) | Asked::TimeToLive(_))
}
