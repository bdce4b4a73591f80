//! Fault injection: applies the faults of the plan, each with its own random seed, and heals everything at the end.

use quorate_core::log::MemberId;
use quorate_core::node::Event;

use crate::chance::Chance;
use crate::cluster::{Cluster, TICK_MICROS};
use crate::copies::Use;
use crate::env::Env;
use crate::event::What;
use crate::full_disk::FullDisk;
use crate::host::Host;
use crate::log::Tear;
use crate::loss::LastGroupCorruption;
use crate::options::Bug;
use crate::plan::{Fault, Kind};

/// A pause beyond this outlasts every election timeout.
const LONG_PAUSE_MICROS: u64 = 2_000_000;
/// Number of preallocated log segments.
const SPARE_SEGMENTS: u8 = 2;
/// Tick interval of the slowest clock, in percent of the correct interval.
const SLOWEST_PERCENT: u64 = 115;
/// Share of crashes that corrupt the last group of the log.
const LAST_GROUP_PERCENT: u64 = 15;
/// Share of corruption faults that hit the leader, if there is one.
const LEADER_CORRUPTED_PERCENT: u64 = 50;
/// Maximum size of a clock jump, in ticks.
const JUMP_TICKS_MAX: u64 = 25;

impl Cluster {
    /// Injects one fault of the plan.
    pub(crate) fn fault(&mut self, fault: Fault) {
        if !self.env.faults {
            return;
        }
        let mut chance = Chance::new(fault.seed);
        let ids = self.hosts.ids();
        if ids.is_empty() {
            return;
        }
        let leader = self.hosts.leader().map(|leader| leader.id);
        let followers: Vec<MemberId> = ids.iter().copied().filter(|id| Some(*id) != leader).collect();
        let id = match leader {
            Some(leader) if fault.kind.is_for_leader() => leader,
            Some(_) if fault.kind.is_for_follower() && !followers.is_empty() => chance.pick(&followers),
            _ => chance.pick(&ids),
        };
        self.env.mark(id, fault.kind.line(), [u64::from(fault.number), 0, 0]);
        match fault.kind {
            Kind::Crash => self.crash_one(id, &mut chance),
            Kind::Partition => self.network.partition(&mut self.env, &ids, id, &mut chance),
            Kind::StrandLeader => {
                self.with(id, |_, host| host.tick_micros = TICK_MICROS * SLOWEST_PERCENT / 100);
                self.network.isolate(&mut self.env, &ids, id, &mut chance);
            }
            Kind::OneWay => self.network.one_way(&mut self.env, &ids, id, &mut chance),
            Kind::Storm => self.network.storm(&mut self.env, &mut chance),
            Kind::HandOver => self.transfer_leadership(id),
            Kind::LoseDisk => self.lose_disk(id, &mut chance),
            Kind::PutBack => self.copy_directory(id, Use::PutBack, &mut chance),
            Kind::RunCopy => self.copy_directory(id, Use::Beside, &mut chance),
            Kind::Move => self.move_member(id, &mut chance),
            Kind::FullDisk => self.fill_disk(id, &mut chance),
            Kind::DestroyFiles => self.destroy_files(id, &mut chance),
            Kind::Damage => self.corrupt_disk(id, &mut chance),
            Kind::Rot => self.rot(id, &mut chance),
            Kind::Diverge => self.diverge(id, &mut chance),
            Kind::ClockJump => {
                // Several ticks arrive in a burst, as from a delayed timer.
                (0..chance.between(2, JUMP_TICKS_MAX)).for_each(|_| self.notify_member(id, Event::Tick));
                self.env.count("clocks that jump");
            }
            kind => self.afflict(id, kind, &mut chance),
        }
        self.keep_backup(id);
    }

    /// Faults that only change what a machine does later.
    fn afflict(&mut self, id: MemberId, kind: Kind, chance: &mut Chance) {
        let now = self.env.now;
        let Some(host) = self.hosts.get_mut(&id) else { return };
        match kind {
            Kind::CrashSoon => host.crash_in = Some((chance.between(0, 40), chance.percent(80))),
            Kind::CrashAfterSync => host.dies_after_sync = Some(chance.next()),
            Kind::Pause => {
                let longest = if chance.percent(30) { 5_000_000 } else { 2_000_000 };
                let micros = chance.between(100_000, longest);
                // Events are deferred to this time, so a pause that was cut short would leave a running process without ticks.
                host.paused_until = (now + micros).min(self.env.options.fault_micros).max(host.paused_until);
                self.env.world.timeouts.paused(host.id, host.paused_until);
                self.env.count("pauses");
                if micros > LONG_PAUSE_MICROS {
                    self.env.count("pauses longer than an election");
                }
            }
            Kind::SlowDisk => {
                host.fsync_micros = chance.pick(&[1_000, 20_000, 100_000, 300_000]);
                if host.fsync_micros > 1_000 {
                    self.env.count("slow disks");
                }
            }
            Kind::SlowLeader => {
                host.fsync_micros = chance.pick(&[100_000, 300_000, 1_000_000]);
                self.env.count("slow disks");
            }
            Kind::CutInSync => host.cut_in_sync = true,
            Kind::FailSync => host.sync_fails = true,
            Kind::TearSegment => {
                host.dir.log.lock().arm_tear(chance.pick(&[Tear::BeforeName, Tear::BeforeDirectorySync]));
            }
            Kind::ClockRate => {
                host.tick_micros = TICK_MICROS * chance.between(85, SLOWEST_PERCENT + 1) / 100;
                self.env.count("clocks that change their rate");
            }
            other => unreachable!("{other:?} is not of this kind"),
        }
    }

    fn keep_backup(&mut self, id: MemberId) {
        if self.env.has(Bug::StaleDisk)
            && let Some(host) = self.hosts.get_mut(&id)
            && host.dir.backup.is_none()
        {
            host.dir.back_up();
        }
    }

    fn crash_one(&mut self, id: MemberId, chance: &mut Chance) {
        let power = chance.percent(80);
        let last_group = chance.percent(LAST_GROUP_PERCENT).then(|| chance.next());
        self.with(id, |cluster, host| {
            host.dir.last_group_fails = host.dir.last_group_fails.or(last_group);
            host.crash(cluster, power);
        });
    }

    /// Flips bits in the log or in a row. The corruption is detected on the next read.
    fn corrupt_disk(&mut self, id: MemberId, chance: &mut Chance) {
        let leader = self.hosts.leader().map(|leader| leader.id);
        // A leader reads old entries at run time, for its followers.
        let id = leader.filter(|_| chance.percent(LEADER_CORRUPTED_PERCENT)).unwrap_or(id);
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.broken.is_none()) else { return };
        if matches!(host.dir.last_group, LastGroupCorruption::Unproven(_)) {
            // More corruption could reveal that the group was synced, which must stay unknown here.
            return;
        }
        if chance.percent(30) {
            if host.dir.log.lock().flip(chance) {
                self.env.count("bits flipped in a log");
            }
        } else if chance.percent(30) {
            if host.dir.log.lock().misdirect(chance) {
                self.env.count("reads of a log misdirected");
            }
        } else {
            if host.corrupt_row(chance) {
                self.env.count("rows damaged");
            }
            if chance.percent(50) {
                host.dir.last_group_fails = Some(chance.next());
            }
        }
    }

    /// Fills the disk. The log cannot grow beyond its two preallocated segments, and the database cannot be flushed. A
    /// database that has noticed rejects all writes.
    fn fill_disk(&mut self, id: MemberId, chance: &mut Chance) {
        let at = self.env.now + chance.between(500_000, 6_000_000);
        let Some(host) = self.hosts.get_mut(&id).filter(|host| !host.dir.log.lock().is_full()) else { return };
        host.dir.log.lock().fill(SPARE_SEGMENTS);
        host.dir.takes_nothing = self.env.falls_behind && chance.percent(50);
        self.env.count("full disks");
        self.notify_member(id, Event::DiskFull);
        self.env.at(at, What::DiskBack { id });
    }

    pub(crate) fn transfer_leadership(&mut self, to: MemberId) {
        let Some(leader) = self.hosts.leader().map(|leader| leader.id).filter(|leader| *leader != to) else { return };
        self.env.count("leaderships handed over");
        self.notify_member(leader, Event::Transfer { to });
    }

    pub(crate) fn notify_member(&mut self, id: MemberId, event: Event) {
        if self.hosts.get(&id).is_some_and(|host| host.paused_until <= self.env.now) {
            self.with(id, |cluster, host| host.notify(cluster, event));
        }
    }

    /// Heals all faults, and restarts the members that are down.
    pub(crate) fn calm(&mut self) {
        self.env.faults = false;
        self.network.heal_all();
        let mut down = Vec::new();
        for host in self.hosts.values_mut() {
            (host.crash_in, host.paused_until, host.fsync_micros) = (None, 0, 1_000);
            (host.sync_fails, host.cut_in_sync, host.dies_after_sync) = (false, false, None);
            (host.dir.last_group_fails, host.dir.last_group, host.diverges) = (None, LastGroupCorruption::None, false);
            host.dir.log.lock().repair();
            host.repair_rows();
            if !host.dir.lost && host.broken.take().is_some() && !host.removed {
                self.env.count("damaged disks repaired");
            }
            if host.process.is_none() {
                down.push(host.id);
            }
        }
        self.env.mark(0, "the faults end, {} members are down", [down.len() as u64, 0, 0]);
        for id in down {
            self.env.after(1_000, What::Start { id });
        }
        for id in self.hosts.ids() {
            self.env.at(self.env.now, What::DiskBack { id });
        }
        self.env.at(self.env.now, What::RemoveLost);
    }

    /// Manually repairs halted members that have not been rebuilt by now. With two voters, the removal of one may be
    /// committed, and Raft lets no member campaign until such a change is applied.
    pub(crate) fn repair_halted(&mut self) {
        for id in self.hosts.ids() {
            self.with(id, |cluster, host| {
                if host.process.as_ref().is_some_and(|process| process.halted)
                    && !host.removed
                    && !host.dir.repair.quarantined
                {
                    cluster.env.count("damaged disks repaired");
                    host.crash(cluster, false);
                }
            });
        }
    }
}

impl Host {
    /// Frees disk space, and resumes the blocked work.
    pub(crate) fn disk_back(&mut self, cluster: &mut Cluster) {
        if self.free_space(&mut cluster.env) {
            self.begin_sync(cluster);
            self.turn(cluster);
        }
    }

    /// Frees disk space. Returns false if the disk was not full.
    pub(crate) fn free_space(&mut self, env: &mut Env) -> bool {
        if !self.dir.log.lock().free_space() {
            return false;
        }
        env.mark(self.id, "has room on its disk again", [0, 0, 0]);

        self.dir.has_free_space_since = env.now;
        if let Some(process) = &mut self.process {
            process.begin_flush(env, &self.dir, &mut self.chance);
            process.events.push(Event::DiskBack);
            process.disk = FullDisk::default();
        }
        true
    }
}
