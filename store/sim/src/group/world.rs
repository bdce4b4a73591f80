//! The sites, the links between them, and the requests in flight.

use std::collections::BTreeMap;

use quorate_api::etcdserverpb as pb;
use quorate_core::apply::Response;
use quorate_core::command::Request;

use super::checks::Ledger;
use super::site::Site;
use crate::chance::Chance;
use crate::options::{Bug, Options};
use crate::standby::Error;
use crate::{Counts, trace};

pub(super) const SITES: usize = 3;
pub(super) const TICK_MS: u64 = 10;
/// After the faults, the administrator repairs the group for this long. Clients stop before the last part of it.
const CALM_MS: u64 = 60_000;
const QUIET_MS: u64 = 45_000;

type Delivery = Box<dyn FnOnce(&mut World)>;

pub(super) struct World {
    pub sites: [Site; SITES],
    pub backups: [Option<Site>; SITES],
    pub now_ms: u64,
    pub chance: Chance,
    pub counts: Counts,
    pub ledger: Ledger,
    pub bug: Option<Bug>,
    /// The administrator neither forces a promotion, nor restores a site, nor disarms an etcd.
    pub is_planned: bool,
    pub has_recoveries: bool,
    faults_until_ms: u64,
    pub down_until_ms: [u64; SITES],
    /// For each link, by the site that it does not connect.
    pub cut_until_ms: [u64; SITES],
    /// When the last proposal of each site is applied. Raft keeps them in order.
    pub applied_at_ms: [u64; SITES],
    in_flight: BTreeMap<(u64, u64), Delivery>,
    tickets: u64,
}

impl World {
    pub fn new(seed: u64, options: &Options) -> World {
        let mut chance = Chance::new(seed ^ options.salt);
        let is_etcd = chance.percent(50);
        let first = Site::new(1, is_etcd, !is_etcd && chance.percent(70));
        let mut world = World {
            sites: [first, Site::new(2, false, true), Site::new(3, false, true)],
            backups: Default::default(),
            now_ms: 0,
            is_planned: chance.percent(33),
            has_recoveries: Chance::new(!seed).percent(40),
            chance,
            counts: Counts::default(),
            ledger: Ledger::default(),
            bug: options.bug,
            // Failovers take longer than elections.
            faults_until_ms: 2 * options.fault_micros / 1_000,
            down_until_ms: [0; SITES],
            cut_until_ms: [0; SITES],
            applied_at_ms: [0; SITES],
            in_flight: BTreeMap::new(),
            tickets: 0,
        };
        for at in 0..SITES {
            world.apply(at, world.sites[at].initial_level()).expect("a new site takes its level");
        }
        world
            .apply(0, Request::Put(pb::PutRequest { key: "first".into(), ..Default::default() }))
            .expect("the first site is a primary");
        world
    }

    pub fn has_faults(&self) -> bool {
        self.now_ms < self.faults_until_ms
    }

    pub fn has_clients(&self) -> bool {
        self.now_ms < self.faults_until_ms + CALM_MS - QUIET_MS
    }

    pub fn is_up(&self, at: usize) -> bool {
        self.down_until_ms[at] <= self.now_ms
    }

    pub fn is_connected(&self, one: usize, other: usize) -> bool {
        self.is_up(one) && self.is_up(other) && (one == other || self.cut_until_ms[SITES - one - other] <= self.now_ms)
    }

    /// A number that no other call returns.
    pub fn unique(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Counts an event, and adds it to the trace.
    pub fn record(&mut self, at: usize, what: &'static str) {
        self.counts.add(what);
        self.mark(at, what, [0; 3]);
    }

    pub fn mark(&self, at: usize, what: &'static str, numbers: [u64; 3]) {
        trace::landmark(self.now_ms * 1_000, at as u64 + 1, what, numbers);
    }

    pub fn schedule(&mut self, at_ms: u64, delivery: Delivery) {
        let ticket = self.unique();
        self.in_flight.insert((at_ms, ticket), delivery);
    }

    /// Advances the time. Returns false when the run is over.
    pub fn advance(&mut self) -> bool {
        self.now_ms += TICK_MS;
        while let Some(next) = self.in_flight.first_entry().filter(|next| next.key().0 <= self.now_ms) {
            next.remove()(self);
        }
        self.now_ms < self.faults_until_ms + CALM_MS
    }

    pub fn apply(&mut self, at: usize, request: Request) -> Result<Response, Error> {
        let before = self.sites[at].info();
        let result = self.sites[at].apply(request, self.now_ms);
        self.check_site(at, &before, result.as_ref().ok());
        result
    }
}
