//! The event loop: one time-ordered queue of events for all machines, clients and faults.

use std::collections::BTreeMap;

use quorate_core::feature;
use quorate_core::health::Preference;
use quorate_core::log::{ConfState, MemberId};
use quorate_core::membership::Membership;
use quorate_core::node::Event;

use crate::aftermath::Aftermath;
use crate::chance::Chance;
use crate::clients::Clients;
use crate::copies::Directory;
use crate::env::{Env, REST_MICROS};
use crate::event::What;
use crate::host::{Host, member};
use crate::hosts::Hosts;
use crate::membership::Operator;
use crate::network::Network;
use crate::observers::{OBSERVERS, Observers};
use crate::options::Options;
use crate::plan::{self, Fault};
use crate::requests::KEEPERS;

/// The heartbeat interval, equal to the server's default.
pub(crate) const TICK_MICROS: u64 = 100_000;

/// The part of `SETTLE_MICROS` in which halted members may be rebuilt automatically, before they are repaired manually.
const REBUILD_MICROS: u64 = 3_000_000;
/// When leadership is transferred to the newest voter. Later a member joins, and must catch up like all others.
const YOUNGEST_LEADS_MICROS: u64 = 3_500_000;
const JOIN_MICROS: u64 = 5_000_000;

/// A whole cluster with its clients. Everything in it follows from the seed and the options.
pub struct Cluster {
    pub(crate) env: Env,
    /// The faults to inject.
    pub(crate) plan: Vec<Fault>,
    pub(crate) hosts: Hosts,
    /// A copy that runs concurrently with the member whose data directory it was taken from.
    pub(crate) beside: Option<Box<Host>>,
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) observers: Observers,
    pub(crate) operator: Operator,
    /// Randomness for the versions that the initial members start with.
    older: Chance,
    /// The leader's term when the cluster had settled.
    pub(crate) settled_term: u64,

    /// The revision some time before the end. Every watcher must have reached it at the end.
    pub(crate) settled_revision: i64,
    /// The log index at the same time. Every member must have applied it at the end.
    pub(crate) settled_index: u64,
    /// The scenario that follows the final checks.
    pub(crate) aftermath: Aftermath,
    /// Earlier copies of the data directories.
    pub(crate) old_copies: BTreeMap<MemberId, Directory>,
    /// The member that was started with `--force-new-cluster`, and tells the others that they were removed.
    pub(crate) alone: Option<MemberId>,
    /// The last configuration that any member has applied, with its index.
    pub(crate) newest_configuration: (u64, ConfState),
}

impl Cluster {
    pub fn new(seed: u64, options: Options) -> Cluster {
        let mut plan = plan::draw(seed, options.fault_micros, options.kinds);
        plan.retain(|fault| options.only.as_ref().is_none_or(|only| only.contains(&fault.number)));
        let grows = Chance::new(seed ^ 0x6772_6f77).percent(30);
        let aftermath = Aftermath::of(seed, options.bug);
        let seed = seed ^ options.salt.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        // Some clusters start with one member and grow.
        let initial_members: Vec<MemberId> = if grows { vec![1] } else { (1..=options.members).collect() };
        let mut cluster = Cluster {
            plan,
            hosts: Hosts::default(),
            beside: None,
            network: Network::new(seed),
            clients: Clients::default(),
            observers: Observers::new(seed),
            operator: Operator::new(options.members, initial_members.len() as u64),
            older: Chance::new(seed ^ 0x6f6c_6465),
            settled_term: 0,
            settled_revision: 0,
            settled_index: 0,
            aftermath,
            old_copies: BTreeMap::new(),
            alone: None,
            newest_configuration: Default::default(),
            env: Env::new(seed, options),
        };
        for id in &initial_members {
            cluster.add_host(*id, Membership::seeded(initial_members.iter().copied().map(member)), true);
        }
        cluster
    }

    /// Adds a machine for a member that bootstraps this configuration, or was admitted to it.
    pub(crate) fn add_host(&mut self, id: MemberId, seeds: Membership, bootstraps: bool) {
        let skew = self.env.chance.between(85, 116);
        if skew != 100 {
            self.env.count("clocks skewed");
        }
        let mut host = Host::new(id, seeds, bootstraps, self.env.seed, TICK_MICROS * skew / 100);
        // In half of the clusters, some initial members start with the older version. Members that join later run the
        // newer one.
        if bootstraps && self.env.seed.is_multiple_of(2) && self.older.percent(50) {
            host.knows = feature::BASE_LEVEL;
        }
        self.hosts.insert(Box::new(host));
        let at = self.env.now + self.env.chance.between(0, 50_000);
        self.env.at(at, What::Start { id });
    }

    /// Runs the fault, calm and idle phases. A violation, if any, is stored in the world.
    pub fn run(&mut self) {
        self.draw_preferences();
        self.schedule_faults();
        self.schedule_clients();
        self.prepare_aftermath();
        self.run_until(self.env.ends_at());
        if !self.env.world.is_over() {
            self.check_converged();
            self.env.world.finish();
        }
        if !self.env.world.is_over() {
            self.suffer_aftermath();
        }
        if self.env.world.violation.is_some() {
            self.hosts.show_members(&self.env);
        }
    }

    /// Gives the initial members of some clusters a leader preference.
    fn draw_preferences(&mut self) {
        let mut chance = Chance::new(self.env.seed ^ 0x7072_6566);
        if chance.percent(30) {
            for host in self.hosts.values_mut() {
                host.preference = if chance.percent(50) { Preference::Preferred } else { Preference::LastResort };
            }
        }
    }

    /// Schedules the faults, and the repairs after them.
    pub(crate) fn schedule_faults(&mut self) {
        let calm = self.env.options.fault_micros;
        for fault in std::mem::take(&mut self.plan) {
            self.env.at(fault.at_micros, What::Fault(fault));
        }
        self.env.at(500_000, What::Administer);
        self.env.at(calm, What::Calm);
        self.env.at(calm + REBUILD_MICROS, What::Repair);
        self.env.at(calm + YOUNGEST_LEADS_MICROS, What::YoungestLeads);
        self.env.at(calm + JOIN_MICROS, What::Join);
        self.env.at(self.env.settled_at(), What::Settled);
        self.env.at(self.env.ends_at() - REST_MICROS / 2, What::Settle);
    }

    pub(crate) fn schedule_clients(&mut self) {
        for client in 0..self.env.options.clients + KEEPERS {
            self.env.at(300_000, What::Client { client });
        }
        for number in 0..OBSERVERS {
            self.env.at(400_000, What::Observe { number });
        }
    }

    /// Processes all events that are due before this time.
    pub(crate) fn run_until(&mut self, end: u64) {
        while let Some(what) = self.env.next_before(end) {
            self.happen(what);
        }
    }

    /// Takes a machine out of the map, so that it and the rest of the cluster can both be borrowed mutably.
    pub(crate) fn with(&mut self, id: MemberId, what: impl FnOnce(&mut Cluster, &mut Host)) {
        if let Some(mut host) = self.hosts.remove(&id) {
            // The closure may look up the boot of a receiver or sender. That is safe, because a machine never sends to
            // itself.
            what(self, &mut host);
            self.hosts.insert(host);
        }
    }

    pub(crate) fn happen(&mut self, what: What) {
        if self.is_for_copy(&what) {
            return self.happen_to_copy(what);
        }
        if let Some((id, boot)) = what.target() {
            let Some(host) = self.hosts.get(&id) else { return };
            if boot.is_some_and(|boot| host.process.as_ref().is_none_or(|process| process.boot != boot)) {
                return;
            }
            if host.paused_until > self.env.now && host.process.is_some() {
                let until = host.paused_until;
                return self.env.at(until, what);
            }
        }
        match what {
            What::Tick { id, boot } => self.with(id, |cluster, host| host.tick(cluster, boot)),
            What::Deliver { from, to, boot, packet } => {
                self.with(to, |cluster, host| host.deliver(cluster, from, boot, packet));
            }
            What::Synced { id, .. } => self.with(id, |cluster, host| {
                host.synced(cluster);
                host.turn(cluster);
            }),
            What::Worked { id, .. } => self.with(id, |cluster, host| host.worked(cluster)),
            What::Flushed { id, flushing, .. } => self.with(id, |cluster, host| {
                let Some(process) = &mut host.process else { return };
                process.flushed(&mut cluster.env, &mut host.dir, flushing);
                host.turn(cluster);
            }),
            What::SnapshotBuilt { id, .. } => self.with(id, |cluster, host| {
                host.process.iter_mut().for_each(|process| process.snapshot_built(cluster));
                host.turn(cluster);
            }),
            What::SnapshotSent { id, to, installed, .. } => {
                self.notify_member(id, Event::SnapshotSent { id: to, installed })
            }
            What::LogRead { id, range, read, .. } => self.with(id, |cluster, host| {
                let read = read.unwrap_or_else(|| host.dir.read_log(range));
                if read.is_err() && host.dir.log.lock().is_corrupt() {
                    // The follower is sent a snapshot.
                    cluster.env.count("damaged entries met while running");
                }
                host.notify(cluster, Event::LogRead { range, read });
            }),
            What::Unreachable { id, to } => self.notify_member(id, Event::Unreachable { id: to }),
            What::PeerDown { id, peer } => self.notify_member(id, Event::PeerDown { id: peer }),
            What::GivenBack { id, proposals, .. } => {
                let proposals = self.hosts.process(id).map(|process| process.keep_wanted(self, proposals));
                self.notify_member(id, Event::Refused { proposals: proposals.unwrap_or_default() });
            }
            What::HungUp { from, to, line } => {
                self.hosts.process_mut(to).into_iter().for_each(|process| process.lines.hung_up(from, line));
            }
            What::Start { id } => self.with(id, |cluster, host| host.start(cluster)),
            What::Die { id, seed, .. } => self.with(id, |cluster, host| host.die_after_sync(cluster, seed)),
            What::DiskBack { id } => self.with(id, |cluster, host| host.disk_back(cluster)),
            What::Gone { id } => self.with(id, |cluster, host| {
                host.removed = true;
                host.crash(cluster, false);
            }),
            What::OtherDisk { id, by, .. } => self.with(id, |cluster, host| host.other_disk(cluster, Some(by))),
            What::RemovalReported { id, by, .. } => self.with(id, |cluster, host| host.removal_reported(cluster, by)),
            What::CopyAll => self.copy_all(),
            What::UseCopy { id, copy, way, looks } => self.use_copy(id, copy, way, looks),
            What::StopCopy { id, .. } => self.with(id, |cluster, host| host.crash(cluster, false)),
            What::RemoveLost => self.remove_lost(),
            What::Move { id } => self.with(id, Cluster::relocate),
            What::LookForMoved => self.look_for_moved(),
            What::Client { client } => self.begin_operation(client),
            What::Streams { id, .. } => self.with(id, |cluster, host| host.serve_streams(cluster)),
            What::Observe { number } => self.observers.observe(&mut self.env, &mut self.hosts, number),
            What::Settle => {
                (self.settled_revision, self.settled_index) = (self.env.world.model.revision, self.env.world.last());
            }
            What::Response { operation, response } => self.clients.receive_response(&mut self.env, operation, response),
            What::Timeout { operation } => self.clients.time_out(&mut self.env, operation),
            What::Withdraw { command } => self.notify_member(command.member, Event::Withdraw(command)),
            What::Fault(fault) => self.fault(fault),
            What::Heal { number } => self.network.heal(number),
            What::Administer => self.administer(),
            What::Calm => self.calm(),
            What::Repair => self.repair_halted(),
            What::YoungestLeads => self.youngest_leads(),
            What::Join => self.join(),
            What::Settled => {
                self.settled_term = self.hosts.leader_term();
                self.give_up_without_intact_majority();
            }
        }
    }
}
