//! Faults with copies of data directories: an administrator rolls a member back to an old copy, or starts a copy next
//! to its original.
//!
//! An old copy lacks entries that the member has acknowledged, and the member cannot know that. A leader that received
//! the acknowledgements notifies it (`core/replica/loss.rs`), and it recovers or exits; any other leader sends it the missing
//! entries. Until then its votes are unsafe, and no other member can detect this. So a member is only rolled back if a
//! majority of the voters, not counting it, has everything that it acknowledged, and if the voters are still those that
//! the copy knows.
//!
//! A copy that runs next to its original sends under the original's identity and receives nothing, because peers
//! respond to the address in the configuration (`core/membership/reach.rs`). Peers that cannot reach the original would
//! respond to the copy, which is the rollback case above.
//!
//! Rolling back a majority is tested after all other checks (`forgotten`).

use std::ops::Range;

use quorate_core::log::{Index, MemberId};
use quorate_core::memory::Memory;

use crate::chance::Chance;
use crate::cluster::{Cluster, TICK_MICROS};
use crate::data_dir::{DataDir, Received};
use crate::event::What;
use crate::host::{Host, open_machine};
use crate::hosts::Hosts;
use crate::log::Backup;
use crate::loss::LastGroupCorruption;
use crate::self_repair::RepairRecord;
use crate::taint::is_diverged;

/// How old a copy is when it is used.
const AGE_MICROS: Range<u64> = 100_000..5_000_000;
/// Number of attempts to use a copy, and the interval between them.
const LOOKS: u8 = 10;
const LOOK_MICROS: u64 = 200_000;
/// How long a copy runs next to its original.
const BESIDE_MICROS: Range<u64> = 1_000_000..4_000_000;
/// Share of the data directories displaced by an old copy that are later restored themselves.
const RETURNS_PERCENT: u64 = 30;

/// What a copy of a member's directory holds.
pub struct Directory {
    log: Backup,
    name: String,
    database: Memory,
    repair: RepairRecord,
    received: Option<Received>,
    marked: Vec<Received>,
    /// The value of `DataDir::disks`, which determines the disk id.
    disks: u64,
    boot: u64,
}

impl Directory {
    /// Whether its member knew these voters, in ascending order.
    pub fn knows(&self, voters: &[MemberId]) -> bool {
        open_machine(&self.database).is_ok_and(|machine| machine.conf_state().voters == voters)
    }
}

/// How a copy is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// It replaces the member's data directory.
    PutBack,
    /// It is started next to the member.
    Beside,
}

impl DataDir {
    pub fn copy_directory(&self) -> Directory {
        Directory {
            log: self.log.lock().backup(),
            name: self.name.clone(),
            database: self.database.clone(),
            received: self.received.clone(),
            marked: self.marked.clone(),
            repair: self.repair.clone(),
            disks: self.disks,
            boot: self.boot,
        }
    }

    pub fn put_back(&mut self, copy: Directory) {
        let Directory { log, name, database, received, marked, repair, disks, boot } = copy;
        (self.repair, self.source) = (repair, None);
        self.log.lock().restore(log);
        (self.name, self.database, self.received, self.marked) = (name, database, received, marked);
        (self.disks, self.boot) = (disks, boot);
    }

    /// Whether the disk is free of corruption. A copy of a corrupt disk would wrongly appear to be sound.
    fn has_right_disk(&self) -> bool {
        self.repair.is_intact()
            && !self.database.is_damaged()
            && !is_diverged(&self.database)
            && !self.log.lock().is_corrupt()
    }

    fn has_entry(&self, index: Index, term: u64) -> bool {
        self.last_group == LastGroupCorruption::None && self.log.lock().index().term(index) == Some(term)
    }
}

impl Host {
    /// Whether the member is running on a sound disk, has applied every membership change in its log, and is not the
    /// only voter. A copy of a sole voter would elect itself.
    pub fn is_worth_a_copy(&self) -> bool {
        let knows_others = open_machine(&self.dir.database).is_ok_and(|machine| {
            machine.membership().voters() > 1 && !self.dir.holds_change_after(machine.applied().index)
        });
        self.process.is_some() && !self.dir.lost && self.dir.has_right_disk() && knows_others
    }
}

impl Cluster {
    pub(crate) fn copy_directory(&mut self, id: MemberId, way: Use, chance: &mut Chance) {
        let Some(host) = self.hosts.get(&id).filter(|host| host.is_worth_a_copy()) else { return };
        let copy = Box::new(host.dir.copy_directory());
        let at = self.env.now + chance.between(AGE_MICROS.start, AGE_MICROS.end);
        self.env.at(at, What::UseCopy { id, copy, way, looks: LOOKS });
    }

    /// Uses the copy now if that is safe, and otherwise retries later.
    pub(crate) fn use_copy(&mut self, id: MemberId, copy: Box<Directory>, way: Use, looks: u8) {
        if !self.env.faults || looks == 0 {
            return;
        }
        match way {
            Use::PutBack if self.hosts.may_put_back(id, &copy) => self.put_back(id, *copy),
            Use::Beside if self.beside.is_none() && self.hosts[&id].process.is_some() => self.start_beside(id, *copy),
            _ => self.env.after(LOOK_MICROS, What::UseCopy { id, copy, way, looks: looks - 1 }),
        }
    }

    /// The member is stopped, and started again on the copy.
    pub(crate) fn put_back(&mut self, id: MemberId, copy: Directory) {
        self.env.count("old copies put back");
        self.with(id, |cluster, host| {
            host.dir.last_group_fails = None;
            host.crash(cluster, false);
            let last = host.dir.log.lock().index().last();
            cluster.env.mark(host.id, "has its log up to {} replaced by an old copy", [last, 0, 0]);
            if host.chance.percent(RETURNS_PERCENT) && host.dir.has_right_disk() {
                let (copy, way) = (Box::new(host.dir.copy_directory()), Use::PutBack);
                let at = cluster.env.now + host.chance.between(AGE_MICROS.start, AGE_MICROS.end);
                cluster.env.at(at, What::UseCopy { id, copy, way, looks: LOOKS });
            }
            host.dir.put_back(copy);
            (host.dir.dropped, host.dir.is_old_copy) = (last.max(host.dir.dropped), true);
        });
    }

    fn start_beside(&mut self, id: MemberId, copy: Directory) {
        let original = &self.hosts[&id];
        let seed = self.env.seed ^ self.env.now;
        let mut host = Host::new(id, original.seeds.clone(), original.bootstraps, seed, TICK_MICROS);
        host.knows = original.knows;
        host.url = format!("http://copy-of-peer-{id}:2380");
        host.dir.put_back(copy);
        self.env.count("copies started beside their original");
        self.env.mark(id, "has a copy beside it", [0, 0, 0]);
        host.start(self);
        let at = self.env.now + host.chance.between(BESIDE_MICROS.start, BESIDE_MICROS.end);
        self.env.at(at, What::StopCopy { id, boot: host.dir.boot });
        self.beside = Some(Box::new(host)).filter(|host| host.process.is_some());
    }

    /// Whether this event is for the copy that runs next to its original.
    pub(crate) fn is_for_copy(&self, what: &What) -> bool {
        let target = match what {
            What::Deliver { to, boot, .. } => Some((*to, Some(*boot))),
            what => what.target(),
        };
        self.beside.as_ref().is_some_and(|copy| target == Some((copy.id, Some(copy.dir.boot))))
    }

    /// Processes an event with the copy temporarily substituted for the original.
    pub(crate) fn happen_to_copy(&mut self, what: What) {
        let Some(copy) = self.beside.take() else { return };
        let id = copy.id;
        let original = self.hosts.insert(copy);
        self.happen(what);
        let copy = self.hosts.remove(&id);
        original.and_then(|original| self.hosts.insert(original));
        self.beside = copy.filter(|copy| copy.process.is_some());
    }
}

impl Hosts {
    fn may_put_back(&self, id: MemberId, copy: &Directory) -> bool {
        let Some(leader) = self.leading() else { return false };
        let (applied, voters) = (leader.machine.applied().index, leader.machine.conf_state().voters);
        let mut others = self.present();
        self[&id].process.is_some()
            && self.may_corrupt(id, 3)
            && copy.knows(&voters)
            && others.all(|host| !host.dir.holds_change_after(applied))
            && self.is_held_without(id, &voters)
    }

    /// Whether a majority of the voters, not counting this one, has everything that it acknowledged, up to an entry of
    /// the current term. Then no member can be elected without those entries, or in that term or an earlier one,
    /// however this member votes. The leader itself may have acknowledged less, if its disk is slower than theirs.
    fn is_held_without(&self, id: MemberId, voters: &[MemberId]) -> bool {
        let Some(status) = self.leading().map(|process| process.node.status()) else { return false };
        let (own_last, own_term) = {
            let log = self[&id].dir.log.lock();
            (log.index().last(), log.hard_state().term)
        };
        let index = status.commit.max(own_last);
        let has = |voter: &&MemberId| **voter != id && self[*voter].dir.has_entry(index, status.term);
        own_term <= status.term && 2 * voters.iter().filter(has).count() > voters.len()
    }
}
