//! The two clusters, the link between them, and the administrator who promotes the standby.

use std::collections::BTreeMap;

use quorate_api::admin::{Attempt, PromoteRequest, Promotion};
use quorate_api::etcdserverpb as pb;
use quorate_core::command::{CommandId, Request};
use quorate_core::feature;
use quorate_core::log::{MemberId, Term};
use quorate_core::standby::{self, Phase, StandbyStep, Step};

use super::leader::Identity;
use crate::chance::Chance;
use crate::clients::Asked;
use crate::cluster::Cluster;
use crate::env::CALM_MICROS;
use crate::event::What;
use crate::host::{Host, Process};
use crate::model::Response;
use crate::options::Options;
use crate::plan::{Fault, Kind};

/// The faults of both clusters. Those that raise alarms are omitted, because an alarm prevents a promotion.
const KINDS: [Kind; 14] = [
    Kind::Crash,
    Kind::Crash,
    Kind::CrashSoon,
    Kind::CutInSync,
    Kind::Partition,
    Kind::OneWay,
    Kind::Pause,
    Kind::SlowDisk,
    Kind::Storm,
    Kind::HandOver,
    Kind::LoseDisk,
    Kind::ClockJump,
    Kind::StrandLeader,
    Kind::SlowLeader,
];
/// The faults that are injected in the middle of a promotion.
const AIMED: [Kind; 5] = [Kind::Crash, Kind::CrashSoon, Kind::Pause, Kind::StrandLeader, Kind::SlowLeader];
/// The longest delay of a request to the source, and the longest outage of the link.
const LINK_MICROS_MAX: u64 = 8_000_000;

/// What the administrator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// Requests promotions until one succeeds.
    Promote,
    /// Stops requesting them when the faults end.
    GiveUp,
    /// Like `Promote`, but the source is lost at this time, and later promotions are forced.
    LoseSource(u64),
}

pub(super) struct Sites {
    pub source: Cluster,
    pub standby: Cluster,
    pub now: u64,
    pub chance: Chance,
    pub plan: Plan,
    /// The link is down until this time.
    cut_until: u64,
    /// Requests to the source, by arrival time and ticket. They arrive even if their sender has stopped.
    in_flight: BTreeMap<(u64, u64), Asked>,
    /// The source's operation for each ticket, or `None` if the request was not accepted.
    arrived: BTreeMap<u64, Option<u64>>,
    tickets: u64,
    next_request: u64,
    next_write: u64,
    /// The operations that wrote directly to the standby.
    pub writes: Vec<u64>,
    /// Set as soon as any member has applied it.
    pub promotion: Option<Promotion>,
    /// The revision and the compaction at which each member of the standby was last checked.
    pub checked: BTreeMap<MemberId, (i64, i64)>,
}

pub(super) fn write(request: Request) -> Asked {
    Asked::Write { request, id: CommandId::default() }
}

pub(super) fn step(term: Term, step: Step) -> Asked {
    write(Request::Standby(Box::new(StandbyStep { term, kind: Some(step) })))
}

/// The running members of a cluster.
pub(super) fn processes(cluster: &Cluster) -> impl Iterator<Item = (MemberId, &Process)> {
    cluster.hosts.values().filter_map(|host| Some((host.id, host.process.as_deref()?)))
}

fn advance_to(cluster: &mut Cluster, now: u64) {
    cluster.run_until(now);
    (cluster.env.now, cluster.env.world.now) = (now, now);
}

impl Sites {
    pub fn new(seed: u64, options: &Options) -> Sites {
        let mut chance = Chance::new(seed ^ options.salt ^ 0x7369_7465);
        let mut source = Cluster::new(seed, Options { kinds: &KINDS, ..options.clone() });
        let mut standby = Cluster::new(!seed, Options { kinds: &KINDS, behind: chance.percent(30), ..options.clone() });
        standby.hosts.values_mut().for_each(|host| host.knows = feature::KNOWN);
        standby.env.world.is_unmodeled = true;
        for cluster in [&mut source, &mut standby] {
            cluster.env.world.quota_bytes = None;
            // With all faults on both sides, few promotions would get as far as the fence.
            let percent = chance.pick(&[10, 25, 50, 100]);
            cluster.plan.retain(|fault| fault.seed % 100 < percent);
            cluster.schedule_faults();
        }
        source.schedule_clients();
        let plan = match chance.between(0, 10) {
            0..6 => Plan::Promote,
            6..8 => Plan::GiveUp,
            _ => Plan::LoseSource(chance.between(options.fault_micros / 2, options.fault_micros)),
        };
        Sites {
            next_request: chance.between(0, options.fault_micros),
            source,
            standby,
            now: 0,
            chance,
            plan,
            cut_until: 0,
            in_flight: BTreeMap::new(),
            arrived: BTreeMap::new(),
            tickets: 0,
            next_write: 0,
            writes: Vec::new(),
            promotion: None,
            checked: BTreeMap::new(),
        }
    }

    pub fn count(&mut self, name: &'static str) {
        self.standby.env.count(name);
    }

    pub fn is_source_lost(&self) -> bool {
        matches!(self.plan, Plan::LoseSource(at) if at <= self.now)
    }

    pub fn is_paused(&self, member: MemberId) -> bool {
        self.standby.hosts.get(&member).is_some_and(|host| host.paused_until > self.now)
    }

    /// The members of the standby that believe that they lead it.
    pub fn leaders(&self) -> Vec<Identity> {
        let identity = |(member, process): (MemberId, &Process)| {
            let (status, machine) = (process.node.status(), &process.machine);
            let is_needed = machine.feature_level() >= feature::STANDBY && machine.standby().promotion.is_none();
            (status.leads_with_commit && is_needed).then_some(Identity {
                member,
                boot: process.boot,
                term: status.term,
            })
        };
        processes(&self.standby).filter_map(identity).collect()
    }

    /// Advances the time. Returns false when the run is over.
    pub fn advance(&mut self, micros: u64) -> bool {
        self.now += micros;
        advance_to(&mut self.standby, self.now);
        if !self.is_source_lost() {
            advance_to(&mut self.source, self.now);
            self.deliver();
        }
        if self.standby.env.faults && self.chance.between(0, 2 * LINK_MICROS_MAX) < micros {
            self.cut_link();
        }
        self.administer();
        self.now < self.standby.env.ends_at() && !self.standby.env.world.is_over() && !self.source.env.world.is_over()
    }

    fn cut_link(&mut self) {
        self.cut_until = self.now + self.chance.between(10_000, LINK_MICROS_MAX / 2);
        self.count("standby: outages of the link");
        self.standby.env.mark(0, "the link to the source is down until {}", [self.cut_until, 0, 0]);
    }

    pub fn is_connected(&self) -> bool {
        self.cut_until <= self.now && !self.is_source_lost()
    }

    /// Sends a request to the source, and returns the ticket for its response.
    pub fn send(&mut self, asked: Asked) -> u64 {
        self.tickets += 1;
        let is_alarm = matches!(asked, Asked::Write { .. });
        let mut delay = self.chance.between(100, 5_000);
        if self.standby.env.faults && self.chance.percent(if is_alarm { 10 } else { 2 }) {
            self.count("standby: requests to the source delayed");
            delay = self.chance.between(0, LINK_MICROS_MAX);
        }
        if self.is_connected() {
            self.in_flight.insert((self.now + delay, self.tickets), asked);
        } else {
            self.arrived.insert(self.tickets, None);
        }
        self.tickets
    }

    fn deliver(&mut self) {
        while let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= self.now) {
            let ((_, ticket), asked) = next.remove_entry();
            self.arrived.insert(ticket, self.source.submit(None, asked));
        }
    }

    /// The source's response, once it is known. The inner `None` is a failed call.
    pub fn response(&mut self, ticket: u64) -> Option<Option<Response>> {
        match *self.arrived.get(&ticket)? {
            Some(operation) if self.is_connected() => self.source.clients.response(operation),
            _ => Some(None),
        }
    }

    /// A random member of the source that a call can reach. It may lag.
    pub fn reach_source(&mut self) -> Option<&Process> {
        let serves = |host: &&Host| host.serves() && host.paused_until <= self.now;
        let members: Vec<MemberId> = self.source.hosts.values().filter(serves).map(|host| host.id).collect();
        let member = (self.is_connected() && !members.is_empty()).then(|| self.chance.pick(&members))?;
        self.source.hosts.process(member)
    }

    /// May inject a fault into either cluster or the link now, because random faults rarely hit the short steps of a promotion.
    pub fn aim_fault(&mut self) {
        if !self.standby.env.faults || !self.chance.percent(30) {
            return;
        }
        self.count("standby: faults during a promotion");
        let fault = Fault { number: 0, at_micros: self.now, kind: self.chance.pick(&AIMED), seed: self.chance.next() };
        match self.chance.between(0, 5) {
            0 => self.cut_link(),
            1 => self.source.env.at(self.now, What::Fault(fault)),
            _ => self.standby.env.at(self.now, What::Fault(fault)),
        }
    }

    /// Requests promotions, and tries to write to the standby in every phase.
    fn administer(&mut self) {
        let Some(process) = self.standby.hosts.leading() else { return };
        let (state, level) = (process.machine.standby().clone(), process.machine.feature_level());
        if level < feature::KNOWN && self.chance.percent(5) {
            self.standby.submit(None, write(Request::FeatureLevel(level + 1)));
        }
        let is_over = self.now >= self.standby.env.settled_at() + CALM_MICROS;
        if is_over || !(standby::is_standby(&state) || state.promotion.is_some()) {
            return;
        }
        if self.now >= self.next_write {
            self.next_write = self.now + self.chance.between(10_000, 400_000);
            let put = pb::PutRequest { key: "z".into(), ..Default::default() };
            self.writes.extend(self.standby.submit(None, write(Request::Put(put))));
        }
        let has_given_up = self.plan == Plan::GiveUp && !self.standby.env.faults;
        if self.now >= self.next_request && state.phase() == Phase::Following && !has_given_up {
            self.next_request = self.now + self.chance.between(10_000, 1_000_000);
            let request = Some(PromoteRequest { force: self.is_source_lost(), ..Default::default() });
            let attempt = Attempt { number: state.attempt + 1, request, ..Default::default() };
            self.standby.submit(None, step(0, Step::Request(attempt)));
        }
    }
}
