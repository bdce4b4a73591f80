//! Simulated clients: they choose a member, send a request and wait until a timeout. Each has one operation in flight
//! at a time.

use std::collections::BTreeMap;

use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::command::{self, Command, CommandId, Origin, Request};
use quorate_core::log::MemberId;
use quorate_core::mvcc::{self, State};
use quorate_core::node::{Event, Payload, Proposal};

use crate::checkers::history;
use crate::cluster::Cluster;
use crate::env::{CALM_MICROS, Env};
use crate::event::What;
use crate::host::{Host, Process};
use crate::hosts::Hosts;
use crate::leases::is_lease_request;
use crate::model::Response;
use crate::options::Bug;
use crate::requests::Requests;
use crate::taint;
use crate::timeouts::{give_up, patience_ms};
use crate::world::Floor;

/// Client timeouts, typical of client libraries. After the faults have ended, all clients use the longest.
const TIMEOUTS_MICROS: [u64; 3] = [300_000, 1_000_000, TIMEOUT_MICROS_MAX];
const TIMEOUT_MICROS_MAX: u64 = 3_000_000;
/// The client of the operations that come from outside the cluster's simulation.
const EXTERNAL: u64 = u64::MAX;

pub(crate) enum Asked {
    Write {
        request: Request,
        id: CommandId,
    },
    Linearizable(pb::RangeRequest),
    Serializable(pb::RangeRequest),
    /// Renews this lease. Like `TimeToLive`, it is served from the leader's memory.
    KeepAlive(i64),
    TimeToLive(i64),
}

pub(crate) struct Operation {
    client: u64,
    pub asked: Asked,
    floor: Floor,
    pub began: u64,
    /// The client's timeout, in microseconds.
    pub timeout_micros: u64,
}

/// The clients' operations, in flight and finished.
#[derive(Default)]
pub(crate) struct Clients {
    pub operations: BTreeMap<u64, Operation>,
    next_operation: u64,
    /// By client: the lease that it has just revoked, and will query next.
    ended: BTreeMap<u64, i64>,
    /// The responses to the operations of `submit`.
    responses: BTreeMap<u64, Response>,
    history: Vec<history::Call>,
}

/// Serves a range from a member's current state.
///
/// # Errors
/// A row cannot be read. Errors that a client can cause are returned as an `Response`.
pub(crate) fn read(process: &Process, request: &pb::RangeRequest) -> Result<Response, mvcc::Error> {
    let view = process.counting.view(&process.live);
    let responded = State::load(&view).and_then(|state| mvcc::range(&view, &state, request));
    match responded {
        Ok(response) => Ok(Response::of_range(&response)),
        Err(mvcc::Error::Compacted) => Ok(Response::of_error(ApiError::Compacted)),
        Err(mvcc::Error::FutureRevision) => Ok(Response::of_error(ApiError::FutureRev)),
        Err(error) => Err(error),
    }
}

impl Cluster {
    pub(crate) fn begin_operation(&mut self, client: u64) {
        if self.env.now >= self.env.settled_at() + CALM_MICROS || client == EXTERNAL {
            return;
        }
        let think = self.env.chance.between(5_000, 120_000);
        let (clients, Env { chance, world, .. }) = (self.env.options.clients, &mut self.env);
        let mut requests = Requests { chance, world, next_operation: self.clients.next_operation };
        let asked = match self.clients.ended.remove(&client) {
            Some(lease) => Asked::TimeToLive(lease),
            None if client < clients => requests.ask(),
            None => requests.ask_of_lease(client == clients),
        };
        let chosen = if is_lease_request(&asked) {
            self.hosts.choose_leader(&self.env)
        } else {
            self.hosts.choose_member(&mut self.env)
        };
        if chosen.and_then(|id| self.send_to(id, client, asked)).is_none() {
            self.env.after(think, What::Client { client });
        }
    }

    /// Starts an operation for a caller outside this cluster, at a random member unless one is given. Returns its number, if it is accepted.
    pub(crate) fn submit(&mut self, member: Option<MemberId>, asked: Asked) -> Option<u64> {
        let id = member.or_else(|| self.hosts.choose_member(&mut self.env))?;
        self.send_to(id, EXTERNAL, asked)
    }

    fn send_to(&mut self, id: MemberId, client: u64, asked: Asked) -> Option<u64> {
        let operation = self.clients.next_operation;
        self.clients.next_operation += 1;
        let timeout_micros = if self.env.faults { self.env.chance.pick(&TIMEOUTS_MICROS) } else { TIMEOUT_MICROS_MAX };
        let mut host = self.hosts.remove(&id)?;
        let accepted = host.accept(self, operation, client, asked, timeout_micros);
        self.hosts.insert(host);
        accepted.then(|| {
            self.env.after(timeout_micros, What::Timeout { operation });
            operation
        })
    }
}

impl Clients {
    /// The response to an operation of `submit`, once it has ended. The inner `None` is a timeout.
    pub(crate) fn response(&self, operation: u64) -> Option<Option<Response>> {
        (!self.operations.contains_key(&operation)).then(|| self.responses.get(&operation).cloned())
    }

    /// Ends an operation without a checked response: the member rejected it, or the member has undetected corruption.
    pub(crate) fn unheard(&mut self, env: &mut Env, operation: u64) {
        let Some(Operation { client, asked, began, .. }) = self.operations.remove(&operation) else { return };
        if let Asked::Write { id, .. } = &asked {
            // The command history has the outcome, so the linearizability checker need not guess it.
            let executed = env.world.executed.get(id).map(|executed| (env.now, executed.response.clone()));
            self.record(&asked, began, executed);
        }
        let think = env.chance.between(5_000, 120_000);
        env.after(think, What::Client { client });
    }

    pub(crate) fn receive_response(&mut self, env: &mut Env, operation: u64, response: Response) {
        let Some(Operation { client, asked, floor, began, .. }) = self.operations.remove(&operation) else { return };
        env.note(0, "operation {} answers revision {}", [operation, response.revision.unsigned_abs(), 0]);
        self.record(&asked, began, Some((env.now, response.clone())));
        if client == EXTERNAL {
            self.responses.insert(operation, response.clone());
        }
        let mut think = env.chance.between(5_000, 120_000);
        if let Asked::Write { request: Request::LeaseRevoke { id, .. }, .. } = &asked
            && response.error.is_none()
        {
            // Next, check that the leader also considers the lease revoked. It may apply later than the member that
            // responded.
            self.ended.insert(client, *id);
            think = 0;
        }
        match asked {
            Asked::Write { id, .. } => env.world.acknowledged(id, response, floor),
            Asked::Linearizable(_) => env.world.read(&response, floor),
            Asked::KeepAlive(lease) | Asked::TimeToLive(lease) => {
                env.world.lease_response_received(began, lease, &response)
            }
            // A stale member still shows committed data, so no later response may have a lower revision.
            Asked::Serializable(_) => env.world.floor.revision = env.world.floor.revision.max(response.revision),
        }
        env.after(think, What::Client { client });
    }

    /// Records a call for the linearizability checker.
    fn record(&mut self, asked: &Asked, began: u64, responded: Option<(u64, Response)>) {
        let asked = match asked {
            Asked::Write { request, .. } => history::Asked::Write(request.clone()),
            Asked::Linearizable(range) => history::Asked::Read(range.clone()),
            Asked::Serializable(_) | Asked::KeepAlive(_) | Asked::TimeToLive(_) => return,
        };
        self.history.push(history::Call { asked, began, responded });
    }

    /// Checks that the clients' history is linearizable.
    pub(crate) fn check_history(&mut self, env: &mut Env) {
        let open: Vec<u64> = self.operations.keys().copied().collect();
        for operation in open {
            if let Some(Operation { asked, began, .. }) = self.operations.remove(&operation) {
                self.record(&asked, began, None);
            }
        }
        match history::judge(&self.history) {
            history::Verdict::Explained => env.count("histories of clients explained"),
            history::Verdict::TooAmbiguous => env.note(0, "the history of the clients is too ambiguous", [0; 3]),
            history::Verdict::Unexplained { revision } => {
                env.violate(format!("no order of the clients' requests explains what they saw of revision {revision}"))
            }
        }
    }

    pub(crate) fn time_out(&mut self, env: &mut Env, operation: u64) {
        let Some(Operation { client, asked, began, .. }) = self.operations.remove(&operation) else { return };
        self.record(&asked, began, None);
        env.note(0, "operation {} times out", [operation, 0, 0]);
        env.count("operations timed out");
        give_up(env, &asked);
        // Requests for a lease that expires under CORRUPT get no response until the alarm is disarmed.
        if began >= env.settled_at() && env.now > env.world.corrupt_at + TIMEOUT_MICROS_MAX {
            env.violate(format!("operation {operation} was not answered although the faults ended long ago"));
        }
        env.after(1_000, What::Client { client });
    }
}

impl Hosts {
    /// A serving member. After the faults have ended, it must also be a voter according to the leader.
    fn choose_member(&self, env: &mut Env) -> Option<MemberId> {
        let known = if env.faults { None } else { self.leading() };
        let belongs = |id| known.is_none_or(|leader| leader.machine.membership().get(id).is_some_and(|m| !m.learner));
        let up = |host: &&Host| host.serves() && host.paused_until <= env.now && belongs(host.id);
        let members: Vec<MemberId> = self.values().filter(up).map(|host| host.id).collect();
        (!members.is_empty()).then(|| env.chance.pick(&members))
    }

    /// The member with the oldest term among those that believe they own the lease timers. It may have been deposed
    /// long ago.
    fn choose_leader(&self, env: &Env) -> Option<MemberId> {
        let term = |host: &&Host| host.process.as_ref().and_then(|process| process.lessor.term());
        let up = self.values().filter(|host| host.paused_until <= env.now && term(host).is_some());
        up.min_by_key(term).map(|host| host.id)
    }
}

impl Host {
    /// Hands a request to a member; false when it does not serve.
    fn accept(
        &mut self,
        cluster: &mut Cluster,
        operation: u64,
        client: u64,
        mut asked: Asked,
        timeout_micros: u64,
    ) -> bool {
        let (bug, patience_ms) = (cluster.env.options.bug, patience_ms(&cluster.env, timeout_micros));
        let Some(process) = &mut self.process else { return false };
        if !process.readiness.is_open() {
            return false;
        }
        if process.rejects_requests(&cluster.env) && !matches!(asked, Asked::Write { request: Request::Alarm(_), .. }) {
            cluster.env.count("integrity: requests refused by a member with wrong data");
            return false;
        }
        let (floor, began) = (cluster.env.world.floor, cluster.env.now);
        let event = match &mut asked {
            Asked::Write { request, id } => {
                process.next_counter += 1;
                *id = CommandId { member: self.id, boot: process.boot, counter: process.next_counter };
                process.waiting.insert(id.counter, operation);
                // Every second command has an origin, which must change nothing but the recorded author.
                let origin = if id.counter % 2 == 0 { Origin::new(None, "client") } else { Origin::default() };
                let command = Command { origin, ..Command::anonymous(*id, request.clone()) };
                let proposal = Proposal { id: *id, payload: Payload::Command(command::encode(&command)), patience_ms };
                if bug == Some(Bug::ProposeTwice) && cluster.env.chance.percent(10) {
                    process.events.push(Event::Propose(proposal.clone()));
                }
                Some(Event::Propose(proposal))
            }
            // The server does the same.
            Asked::Linearizable(_) if process.node.status().alone > 0 => {
                cluster.env.count("linearizable reads without a round");
                None
            }
            Asked::Linearizable(_) if bug != Some(Bug::LocalRead) => {
                process.next_token += 1;
                let token = process.next_token;
                process.unconfirmed.push_back((token, operation));
                Some(Event::Read { token })
            }
            Asked::Linearizable(_) | Asked::Serializable(_) => None,
            Asked::KeepAlive(lease) | Asked::TimeToLive(lease) => {
                let lease = *lease;
                cluster.clients.operations.insert(operation, Operation { client, asked, floor, began, timeout_micros });
                process.ask_lessor(cluster, operation, lease);
                self.turn(cluster);
                return true;
            }
        };
        let early = match &asked {
            Asked::Write { request, .. } if bug == Some(Bug::AnswerAtPropose) => {
                Some(cluster.env.world.model.clone().apply(cluster.env.world.last() + 1, 0, request))
            }
            _ => None,
        };

        cluster.clients.operations.insert(operation, Operation { client, asked, floor, began, timeout_micros });
        match event {
            Some(event) => self.notify(cluster, event),
            None => self.serve_read(cluster, operation),
        }
        if let Some(response) = early {
            reply(&mut cluster.env, operation, response);
        }
        true
    }

    /// Serves a read from the member's state, and immediately checks it against the history.
    pub(crate) fn serve_read(&mut self, cluster: &mut Cluster, operation: u64) {
        let Some(process) = &mut self.process else { return };
        if process.lease_request_applied(cluster, operation) {
            return;
        }
        if process.rejects_requests(&cluster.env) {
            return cluster.clients.unheard(&mut cluster.env, operation);
        }
        let known = process.is_quarantined();
        let Some(Operation { asked: Asked::Linearizable(range) | Asked::Serializable(range), .. }) =
            cluster.clients.operations.get(&operation)
        else {
            return;
        };
        let response = match read(process, range) {
            Ok(response) => response,
            Err(error) => {
                cluster.clients.unheard(&mut cluster.env, operation);
                return self.cannot_read(cluster, &format!("cannot read: {error}"));
            }
        };
        if taint::is_diverged(&process.live) && !known {
            return cluster.clients.unheard(&mut cluster.env, operation);
        }
        if let Err(why) = process.readiness.judge(process.machine.revision()) {
            cluster.env.violate(format!("member {} {why}", self.id));
        }
        cluster.env.world.served(self.id, process.machine.applied().index, range, &response);
        if process.counting.take_used() {
            cluster.env.count("counts by the index checked");
        }
        process.responded = process.responded.max(response.revision);
        reply(&mut cluster.env, operation, response);
    }
}

/// Schedules the delivery of a response.
pub(crate) fn reply(env: &mut Env, operation: u64, response: Response) {
    let at = env.now + env.chance.between(50, 3_000);
    env.at(at, What::Response { operation, response });
}
