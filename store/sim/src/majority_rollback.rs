//! Scenario: a majority is rolled back to old copies of its disks, elects a leader, and continues without the entries
//! committed since. A member that was not rolled back still has them. It must exit and explain how its data can be used
//! (`core/replica/loss.rs`). Otherwise its leader would count it towards the quorum for entries that it never receives,
//! and clients would read data there that no other member has. No other guarantee holds in this scenario, so nothing
//! else is checked.
//!
//! Only members that must detect the rollback are restarted (`DataDir::knows_better_than`), however much of their log was
//! truncated.

use quorate_core::apply::AppliedIndex;
use quorate_core::log::{Index, MemberId};
use quorate_core::replica::Loss;

use crate::cluster::Cluster;
use crate::data_dir::DataDir;
use crate::host::Host;

/// How long before the clients stop the data directories are copied. Enough is written afterwards that most logs are
/// truncated past the end of the copies.
pub const COPIED_MICROS: u64 = 3_000_000;
/// How often, and at what interval, the rolled-back members are polled for a leader.
const LOOKS: u64 = 20;
const LOOK_MICROS: u64 = 500_000;
/// Time limit for a member with newer data to detect the rollback.
const NOTICED_MICROS: u64 = 2_000_000;

impl DataDir {
    /// Whether this member must detect at startup that `other` leads without entries that are committed here. That is
    /// so if `other` has an entry of a later term than this member knows, at an index that is committed here. The log
    /// of `other` must reach back to before such terms. Otherwise it sends a snapshot, which may end above everything
    /// that is committed here and looks like that of any leader.
    fn knows_better_than(&self, other: &DataDir) -> bool {
        let applied = AppliedIndex::load(&self.database).map_or(0, |applied| applied.index);
        let (own, theirs) = (self.log.lock(), other.log.lock());
        let (known, theirs) = (own.hard_state().term, theirs.index());
        let is_later = |index: Index| theirs.term(index).is_some_and(|term| term > known);
        is_later(applied.max(own.commit()).min(theirs.last())) && !is_later(theirs.first() - 1)
    }
}

impl Cluster {
    pub(crate) fn copy_all(&mut self) {
        let worth = self.hosts.values().filter(|host| host.is_worth_a_copy());
        self.old_copies = worth.map(|host| (host.id, host.dir.copy_directory())).collect();
    }

    pub(crate) fn most_forget(&mut self) {
        let Some((_, voters)) = self.hosts.voters_at_rest() else { return };
        let mut copies = std::mem::take(&mut self.old_copies);
        copies.retain(|id, copy| voters.contains(id) && copy.knows(&voters));
        let most = voters.len() / 2 + 1;
        if copies.len() < most {
            return;
        }
        self.env.world.is_forgotten = true;
        for (id, copy) in copies.into_iter().take(most) {
            self.put_back(id, copy);
        }
        // The other members stay down until the rolled-back ones have a leader.
        let others: Vec<MemberId> =
            self.hosts.values().filter(|host| host.process.is_some()).map(|host| host.id).collect();
        for id in &others {
            self.with(*id, |cluster, host| {
                host.crash(cluster, false);
                host.broken = Some("it is away".to_owned());
            });
        }
        let began = self.env.now;
        let is_led = (1..=LOOKS).any(|look| {
            self.run_until(began + look * LOOK_MICROS);
            self.hosts.leader().is_some()
        });
        if is_led {
            self.others_return(&others);
        }
    }

    /// Restarts the members that have newer data than the leader. Each must detect the rollback.
    fn others_return(&mut self, others: &[MemberId]) {
        let Some(leader) = self.hosts.leader() else { return };
        let membership = leader.process.as_ref().map(|process| process.machine.membership());
        let belongs = |id: &MemberId| membership.is_some_and(|membership| membership.get(*id).is_some());
        let knows_better = |id: &MemberId| belongs(id) && self.hosts[id].dir.knows_better_than(&leader.dir);
        let knowing: Vec<MemberId> = others.iter().copied().filter(knows_better).collect();
        if knowing.is_empty() {
            return;
        }
        self.env.count("clusters in which most members were put back");
        for id in &knowing {
            self.with(*id, |cluster, host| {
                host.broken = None;
                host.start(cluster);
            });
        }
        self.run_until(self.env.now + NOTICED_MICROS);
        self.env.world.is_forgotten = false;
        if let Some(id) = knowing.into_iter().find(|id| self.hosts[id].broken.is_none()) {
            self.env.violate(format!("member {id} has committed entries that its leader lacks, and continues"));
        }
    }
}

impl Host {
    /// Stops a member that has committed entries which its leader and the majority lost.
    pub(crate) fn end_with_the_rest(&mut self, cluster: &mut Cluster, loss: &Loss) {
        cluster.env.count("members that ended with what most had forgotten");
        if let Loss::Others { index, .. } = loss
            && *index < self.dir.log.lock().index().first()
        {
            cluster.env.count("members that ended with what was cut from their log");
        }
        cluster.env.mark(self.id, "has committed entries that its leader lacks, and ends", [0, 0, 0]);
        self.crash(cluster, false);
        self.broken = Some(loss.to_string());
    }
}
