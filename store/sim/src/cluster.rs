//! The event loop: one time-ordered queue of events for all machines, clients and faults.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::command::CommandId;
use quorate_core::feature;
use quorate_core::log::{Entry, MemberId, SnapshotMeta};
use quorate_core::membership::Membership;
use quorate_core::node::{Event, Proposal};
use quorate_core::replica::{LogRange, LogReadError};

use crate::aftermath::Aftermath;
use crate::chance::Chance;
use crate::checkers::history::Call;
use crate::clients::Operation;
use crate::connections::Caller;
use crate::copies::{Directory, Use};
use crate::effects::read_log;
use crate::flush::Flushing;
use crate::host::Host;
use crate::model::Response;
use crate::moves::Displaced;
use crate::network::{NetworkFaults, Packet};
use crate::observers::Observer;
use crate::options::Options;
use crate::plan::{self, Fault};
use crate::requests::KEEPERS;
use crate::trace;
use crate::world::World;

/// The heartbeat interval, equal to the server's default.
pub(crate) const TICK_MICROS: u64 = 100_000;
/// Time after the faults to elect a leader, install snapshots and catch up. Operations may still time out.
pub(crate) const SETTLE_MICROS: u64 = 8_000_000;
/// The part of that time in which halted members may be rebuilt automatically, before they are repaired manually.
const REBUILD_MICROS: u64 = 3_000_000;
/// When leadership is transferred to the newest voter. Later a member joins, and must catch up like all others.
const YOUNGEST_LEADS_MICROS: u64 = 3_500_000;
const JOIN_MICROS: u64 = 5_000_000;
/// Length of the next phase, in which every operation must get a response.
pub(crate) const CALM_MICROS: u64 = 6_000_000;
/// Length of the last phase, in which clients are idle and all members must converge.
const REST_MICROS: u64 = 5_000_000;

/// An event in the queue.
pub(crate) enum What {
    Tick {
        id: MemberId,
        boot: u64,
    },
    Deliver {
        from: MemberId,
        to: MemberId,
        boot: u64,
        packet: Packet,
    },
    Synced {
        id: MemberId,
        boot: u64,
    },
    /// The storage thread has finished its oldest work item.
    Worked {
        id: MemberId,
        boot: u64,
    },
    Flushed {
        id: MemberId,
        boot: u64,
        flushing: Flushing,
    },
    SnapshotBuilt {
        id: MemberId,
        boot: u64,
    },
    SnapshotSent {
        id: MemberId,
        boot: u64,
        to: MemberId,
        installed: bool,
    },
    LogRead {
        id: MemberId,
        boot: u64,
        range: LogRange,
        /// The entries that were read; `None` = they are read when this event fires.
        read: Option<Result<Vec<Entry>, LogReadError>>,
    },
    Unreachable {
        id: MemberId,
        to: MemberId,
    },
    /// The member finds that a peer's address refuses connections.
    PeerDown {
        id: MemberId,
        peer: MemberId,
    },
    /// Proposals that could not be forwarded.
    GivenBack {
        id: MemberId,
        boot: u64,
        proposals: Vec<Proposal>,
    },
    /// A connection was closed.
    HungUp {
        from: Caller,
        to: MemberId,
        line: u64,
    },
    Start {
        id: MemberId,
    },
    /// The member may crash shortly after a sync. The seed decides what happens to its last log group.
    Die {
        id: MemberId,
        boot: u64,
        seed: u64,
    },
    Gone {
        id: MemberId,
    },
    /// A peer knows this member by a different disk id.
    OtherDisk {
        id: MemberId,
        boot: u64,
        by: MemberId,
    },
    /// A peer claims that this member was removed.
    RemovalReported {
        id: MemberId,
        boot: u64,
        by: MemberId,
    },
    /// All data directories are copied, for the aftermath phase.
    CopyAll,
    /// Tries to use a copy of the member's data directory. `looks` attempts remain.
    UseCopy {
        id: MemberId,
        copy: Box<Directory>,
        way: Use,
        looks: u8,
    },
    /// The copy that runs concurrently with its original is stopped.
    StopCopy {
        id: MemberId,
        boot: u64,
    },
    /// Removes members that lost their disk, after the faults.
    RemoveLost,
    /// The member is started at another address.
    Move {
        id: MemberId,
    },
    /// Checks whether the configuration has the new address of the member that moved.
    LookForMoved,
    Client {
        client: u64,
    },
    /// The member serves its watch streams.
    Streams {
        id: MemberId,
        boot: u64,
    },
    /// A watching client takes its next step.
    Observe {
        number: usize,
    },
    /// Most of what was committed by now must be delivered at the end.
    Settle,
    Response {
        operation: u64,
        response: Response,
    },
    Timeout {
        operation: u64,
    },
    /// The member notices that this command's client has disconnected.
    Withdraw {
        command: CommandId,
    },
    Fault(Fault),
    /// Ends the partition or network degradation with this number.
    Heal {
        number: u64,
    },
    /// The disk has free space again.
    DiskBack {
        id: MemberId,
    },
    Administer,
    Calm,
    Repair,
    /// Transfers leadership to the newest voter, after the faults.
    YoungestLeads,
    Join,
    /// The faults ended long enough ago that no member may campaign any more.
    Settled,
}

/// A whole cluster with its clients. Everything in it follows from the seed and the options.
pub struct Cluster {
    /// Seeds the members' timeouts and disks. Derived from the run's seed and salt.
    pub(crate) seed: u64,
    pub(crate) options: Options,
    /// The faults to inject.
    pub(crate) plan: Vec<Fault>,
    /// Randomness for the clients and the operator.
    pub(crate) chance: Chance,
    /// Randomness for the network.
    pub(crate) network: Chance,
    pub(crate) now: u64,
    queue: BTreeMap<(u64, u64), What>,
    queued: u64,
    pub(crate) hosts: BTreeMap<MemberId, Host>,
    /// A copy that runs concurrently with the member whose data directory it was taken from.
    pub(crate) beside: Option<Box<Host>>,
    pub(crate) world: World,
    pub(crate) faults: bool,
    pub(crate) network_faults: NetworkFaults,
    pub(crate) network_fault_number: u64,
    /// One-way cuts (from, to).
    pub(crate) blocked: BTreeSet<(MemberId, MemberId)>,
    pub(crate) cut_number: u64,
    /// Last arrival by (from, to, ordered).
    pub(crate) arrivals: BTreeMap<(MemberId, MemberId, bool), u64>,
    /// Number of connections opened so far.
    pub(crate) lines: u64,
    /// Log indexes of the membership changes that were applied.
    pub(crate) changes: BTreeSet<u64>,
    /// How many voters the operator wants.
    pub(crate) wanted: u64,
    pub(crate) next_id: MemberId,
    pub(crate) displaced: Option<Displaced>,
    /// Number of address changes so far.
    pub(crate) moves: u64,
    /// Log index of the entry that adds the last initial member.
    pub(crate) bootstrapped: u64,
    /// Applied entries that stay in the log.
    pub(crate) keep_entries: u64,
    /// Whether members scrub their rows.
    pub(crate) scrubs: bool,
    /// Whether databases occasionally stall, requests are written in parts, and a member with a full disk queries its peers.
    pub(crate) falls_behind: bool,
    /// Randomness for the versions that the initial members start with.
    older: Chance,
    /// The leader's term when the cluster had settled.
    pub(crate) settled_term: u64,
    pub(crate) operations: BTreeMap<u64, Operation>,
    pub(crate) next_operation: u64,
    /// By client: the lease that it has just revoked, and will query next.
    pub(crate) ended: BTreeMap<u64, i64>,
    /// The responses to the operations of `submit`.
    pub(crate) responses: BTreeMap<u64, Response>,
    /// The clients' requests and responses.
    pub(crate) history: Vec<Call>,
    pub(crate) observers: Vec<Observer>,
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
            seed,
            plan,
            chance: Chance::new(seed),
            network: Chance::new(seed ^ 0x6e65_7477),
            now: 0,
            queue: BTreeMap::new(),
            queued: 0,
            hosts: BTreeMap::new(),
            beside: None,
            world: World::default(),
            faults: true,
            network_faults: NetworkFaults::default(),
            network_fault_number: 0,
            blocked: BTreeSet::new(),
            cut_number: 0,
            arrivals: BTreeMap::new(),
            lines: 0,
            changes: BTreeSet::new(),
            wanted: options.members,
            next_id: initial_members.len() as u64 + 1,
            displaced: None,
            moves: 0,
            bootstrapped: initial_members.len() as u64,
            scrubs: Chance::new(seed ^ 0x7363_7275).percent(50),
            falls_behind: options.behind
                || (options.kinds.len() == plan::KINDS.len() && Chance::new(seed ^ 0x6265_6869).percent(20)),
            older: Chance::new(seed ^ 0x6f6c_6465),
            settled_term: 0,
            operations: BTreeMap::new(),
            next_operation: 0,
            ended: BTreeMap::new(),
            responses: BTreeMap::new(),
            history: Vec::new(),
            observers: Observer::all(seed),
            settled_revision: 0,
            settled_index: 0,
            aftermath,
            old_copies: BTreeMap::new(),
            alone: None,
            // Some clusters never truncate their log, so a new member replays it from the start.
            keep_entries: if Chance::new(seed ^ 0x6b65_6570).percent(25) { u64::MAX } else { options.catch_up_entries },
            options,
        };
        // Some clusters have a quota that their clients exceed.
        let mut quota = Chance::new(seed ^ 0x7175_6f74);
        cluster.world.quota_bytes = quota.percent(40).then(|| quota.between(26_000, 70_000));
        for id in &initial_members {
            cluster.insert_host(*id, Host::initial_members(&initial_members), true);
        }
        cluster
    }

    fn insert_host(&mut self, id: MemberId, seeds: Membership, bootstraps: bool) {
        let skew = self.chance.between(85, 116);
        if skew != 100 {
            self.world.counts.add("clocks skewed");
        }
        let mut host = Host::new(id, seeds, bootstraps, self.seed, TICK_MICROS * skew / 100);
        // In half of the clusters, some initial members start with the older version. Members that join later run the
        // newer one.
        if bootstraps && self.seed.is_multiple_of(2) && self.older.percent(50) {
            host.knows = feature::BASE_LEVEL;
        }
        self.hosts.insert(id, host);
        let at = self.now + self.chance.between(0, 50_000);
        self.at(at, What::Start { id });
    }

    /// A machine for a member that was admitted to this configuration.
    pub(crate) fn add_host(&mut self, id: MemberId, seeds: Membership) {
        self.insert_host(id, seeds, false);
    }

    pub(crate) fn at(&mut self, at: u64, what: What) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), what);
    }

    pub(crate) fn note(&self, member: MemberId, what: &'static str, numbers: [u64; 3]) {
        trace::note(self.now, member, what, numbers);
    }

    /// Like `note`, for the major events that a reader of the trace looks for first.
    pub(crate) fn mark(&self, member: MemberId, what: &'static str, numbers: [u64; 3]) {
        trace::landmark(self.now, member, what, numbers);
    }

    /// Runs the fault, calm and idle phases. A violation, if any, is stored in the world.
    pub fn run(&mut self) {
        self.schedule_faults();
        self.schedule_clients();
        self.prepare_aftermath();
        self.run_until(self.ends_at());
        if !self.world.is_over() {
            self.check_converged();
            self.world.finish();
        }
        if !self.world.is_over() {
            self.suffer_aftermath();
        }
        if self.world.violation.is_some() {
            self.show_members();
        }
    }

    /// Schedules the faults, and the repairs after them.
    pub(crate) fn schedule_faults(&mut self) {
        let calm = self.options.fault_micros;
        for fault in std::mem::take(&mut self.plan) {
            self.at(fault.at_micros, What::Fault(fault));
        }
        self.at(500_000, What::Administer);
        self.at(calm, What::Calm);
        self.at(calm + REBUILD_MICROS, What::Repair);
        self.at(calm + YOUNGEST_LEADS_MICROS, What::YoungestLeads);
        self.at(calm + JOIN_MICROS, What::Join);
        self.at(self.settled_at(), What::Settled);
        self.at(self.ends_at() - REST_MICROS / 2, What::Settle);
    }

    pub(crate) fn schedule_clients(&mut self) {
        for client in 0..self.options.clients + KEEPERS {
            self.at(300_000, What::Client { client });
        }
        for number in 0..self.observers.len() {
            self.at(400_000, What::Observe { number });
        }
    }

    pub(crate) fn ends_at(&self) -> u64 {
        self.settled_at() + CALM_MICROS + REST_MICROS
    }

    /// Processes all events that are due before this time.
    pub(crate) fn run_until(&mut self, end: u64) {
        while let Some(next) = self.queue.first_entry() {
            let (at, _) = *next.key();
            if at >= end || self.world.is_over() {
                break;
            }
            let what = next.remove();
            self.now = at;
            self.world.now = at;
            self.happen(what);
        }
    }

    /// The time by which the cluster must have recovered from the faults.
    pub(crate) fn settled_at(&self) -> u64 {
        self.options.fault_micros + SETTLE_MICROS
    }

    /// The world with its findings, and the duration of the run in simulated microseconds.
    pub fn end(self) -> (World, u64) {
        (self.world, self.now)
    }

    /// Takes a machine out of the map, so that it and the rest of the cluster can both be borrowed mutably.
    pub(crate) fn with(&mut self, id: MemberId, what: impl FnOnce(&mut Cluster, &mut Host)) {
        if let Some(mut host) = self.hosts.remove(&id) {
            // The closure may look up the boot of a receiver or sender. That is safe, because a machine never sends to
            // itself.
            what(self, &mut host);
            self.hosts.insert(id, host);
        }
    }

    /// The machine that an event is for, and the boot that it was meant for.
    pub(crate) fn target(what: &What) -> Option<(MemberId, Option<u64>)> {
        match what {
            What::Tick { id, boot }
            | What::Synced { id, boot }
            | What::Worked { id, boot }
            | What::Flushed { id, boot, .. }
            | What::SnapshotBuilt { id, boot }
            | What::LogRead { id, boot, .. }
            | What::Streams { id, boot }
            | What::Die { id, boot, .. }
            | What::OtherDisk { id, boot, .. }
            | What::RemovalReported { id, boot, .. }
            | What::StopCopy { id, boot }
            | What::GivenBack { id, boot, .. }
            | What::SnapshotSent { id, boot, .. } => Some((*id, Some(*boot))),
            What::Withdraw { command } => Some((command.member, Some(command.boot))),
            What::Deliver { to, .. } | What::HungUp { to, .. } => Some((*to, None)),
            What::Start { id }
            | What::Move { id }
            | What::DiskBack { id }
            | What::Unreachable { id, .. }
            | What::PeerDown { id, .. } => Some((*id, None)),
            _ => None,
        }
    }

    pub(crate) fn happen(&mut self, what: What) {
        if self.is_for_copy(&what) {
            return self.happen_to_copy(what);
        }
        if let Some((id, boot)) = Cluster::target(&what) {
            let Some(host) = self.hosts.get(&id) else { return };
            if boot.is_some_and(|boot| host.process.as_ref().is_none_or(|process| process.boot != boot)) {
                return;
            }
            if host.paused_until > self.now && host.process.is_some() {
                let until = host.paused_until;
                return self.at(until, what);
            }
        }
        match what {
            What::Tick { id, boot } => self.with(id, |cluster, host| cluster.tick(host, boot)),
            What::Deliver { from, to, boot, packet } => {
                self.with(to, |cluster, host| cluster.deliver(host, from, boot, packet));
            }
            What::Synced { id, .. } => self.with(id, |cluster, host| {
                cluster.synced(host);
                cluster.turn(host);
            }),
            What::Worked { id, .. } => self.with(id, Cluster::worked),
            What::Flushed { id, flushing, .. } => self.with(id, |cluster, host| {
                cluster.flushed(host, flushing);
                cluster.turn(host);
            }),
            What::SnapshotBuilt { id, .. } => self.with(id, Cluster::snapshot_built),
            What::SnapshotSent { id, to, installed, .. } => {
                self.with(id, |cluster, host| cluster.notify(host, Event::SnapshotSent { id: to, installed }));
            }
            What::LogRead { id, range, read, .. } => self.with(id, |cluster, host| {
                let read = read.unwrap_or_else(|| read_log(host, range));
                if read.is_err() && host.log.lock().is_corrupt() {
                    // The follower is sent a snapshot.
                    cluster.world.counts.add("damaged entries met while running");
                }
                cluster.notify(host, Event::LogRead { range, read });
            }),
            What::Unreachable { id, to } => {
                self.with(id, |cluster, host| cluster.notify(host, Event::Unreachable { id: to }));
            }
            What::PeerDown { id, peer } => {
                self.with(id, |cluster, host| cluster.notify(host, Event::PeerDown { id: peer }))
            }
            What::GivenBack { id, proposals, .. } => {
                self.with(id, |cluster, host| {
                    let proposals = cluster.keep_wanted(host, proposals);
                    cluster.notify(host, Event::Refused { proposals });
                });
            }
            What::HungUp { from, to, line } => self.with(to, |cluster, host| cluster.hung_up(host, from, line)),
            What::Start { id } => self.with(id, Cluster::start),
            What::Die { id, seed, .. } => self.with(id, |cluster, host| cluster.die_after_sync(host, seed)),
            What::DiskBack { id } => self.with(id, Cluster::disk_back),
            What::Gone { id } => self.with(id, |cluster, host| {
                host.removed = true;
                if host.process.is_some() {
                    cluster.crash(host, false);
                }
            }),
            What::OtherDisk { id, by, .. } => self.with(id, |cluster, host| cluster.other_disk(host, Some(by))),
            What::RemovalReported { id, by, .. } => self.with(id, |cluster, host| cluster.removal_reported(host, by)),
            What::CopyAll => self.copy_all(),
            What::UseCopy { id, copy, way, looks } => self.use_copy(id, copy, way, looks),
            What::StopCopy { id, .. } => self.with(id, |cluster, host| cluster.crash(host, false)),
            What::RemoveLost => self.remove_lost(),
            What::Move { id } => self.with(id, Cluster::relocate),
            What::LookForMoved => self.look_for_moved(),
            What::Client { client } => self.begin_operation(client),
            What::Streams { id, .. } => self.with(id, Cluster::serve_streams),
            What::Observe { number } => self.observe(number),
            What::Settle => {
                (self.settled_revision, self.settled_index) = (self.world.model.revision, self.world.last());
            }
            What::Response { operation, response } => self.receive_response(operation, response),
            What::Timeout { operation } => self.time_out(operation),
            What::Withdraw { command } => {
                self.with(command.member, |cluster, host| cluster.notify(host, Event::Withdraw(command)));
            }
            What::Fault(fault) => self.fault(fault),
            What::Heal { number } => self.heal(number),
            What::Administer => self.administer(),
            What::Calm => self.calm(),
            What::Repair => self.repair_halted(),
            What::YoungestLeads => self.youngest_leads(),
            What::Join => self.join(),
            What::Settled => self.settled_term = self.leader_term(),
        }
    }

    pub(crate) fn notify(&mut self, host: &mut Host, event: Event) {
        let Some(process) = &mut host.process else { return };
        process.events.push(event);
        self.turn(host);
    }

    fn tick(&mut self, host: &mut Host, boot: u64) {
        self.every_tick(host);
        self.keep_lines(host);
        self.note_pause(host);
        if let Some(process) = &mut host.process {
            process.tick_due = self.now + host.tick_micros;
        }
        self.notify(host, Event::Tick);
        self.at(self.now + host.tick_micros, What::Tick { id: host.id, boot });
    }

    fn snapshot_built(&mut self, host: &mut Host) {
        let Some(process) = &mut host.process else { return };
        let (applied, conf_state) = (process.machine.applied(), process.machine.conf_state());
        let meta = SnapshotMeta { index: applied.index, term: applied.term, conf_state };
        process.built = Some((meta.clone(), process.live.clone()));
        self.note(host.id, "built a snapshot at {}", [meta.index, 0, 0]);
        self.notify(host, Event::SnapshotBuilt { meta });
    }
}
