//! Corruption of a member's last log group while it is down. This is the only part of a log where corruption can look
//! like a torn write.
//!
//! If the group is proven to have been synced, the member must refuse to start. Otherwise it cannot know whether it
//! acknowledged the group, and drops it. That breaks Raft's durability assumption, and a second fault could lose
//! committed entries. So this case is injected only if all other disks hold the group's entries, the group holds
//! nothing else, and this member is not the only voter. Then no member without the entries can be elected, however this
//! member votes. Its leader notifies it (`core/replica/loss.rs`), or the next leader sends it the missing entries.

use quorate_core::log::{Index, Term};
use quorate_core::replica::Loss;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::data_dir::DataDir;
use crate::env::Env;
use crate::host::{Host, open_machine};
use crate::hosts::Hosts;
use crate::log::LastGroup;

/// The expected effect of the corruption when the member starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LastGroupCorruption {
    #[default]
    None,
    /// The member must not start.
    Proven,
    /// The member drops the group, which reached up to this entry.
    Unproven(Index),
}

impl DataDir {
    /// Corrupts the last group of a member that has just crashed, if that fault is pending.
    pub(crate) fn corrupt_last_group(&mut self, cluster: &mut Cluster) {
        let Some(seed) = self.last_group_fails.take() else { return };
        let Some((group, corruption)) = self.last_group_of(cluster) else { return };
        self.last_group = corruption;
        self.log.lock().corrupt_last_group(&group, &mut Chance::new(seed));
        cluster.env.count("last groups of logs damaged");
        let (reaches, proven) = (group.entries.last().map_or(0, |(index, _)| *index), u64::from(group.is_proven));
        cluster.env.mark(self.id, "has a damaged last group up to {} (proven {})", [reaches, proven, 0]);
    }

    /// A member's last synced group, and the expected effect of corrupting it. `None` if it must not be corrupted.
    fn last_group_of(&self, cluster: &Cluster) -> Option<(LastGroup, LastGroupCorruption)> {
        let durable = open_machine(&self.database).ok()?;
        let group = self.log.lock().last_group_on_disk(durable.applied().index)?;
        let needs_others = durable.membership().voters() > 1 && !durable.membership().is_joint();
        let corruption = match group.entries.last() {
            _ if group.is_proven => LastGroupCorruption::Proven,
            Some((index, _)) if needs_others && group.only_appends && cluster.hosts.is_held_by_all(&group.entries) => {
                LastGroupCorruption::Unproven(*index)
            }
            _ => return None,
        };
        Some((group, corruption))
    }

    /// Checks that the member was allowed to start on a log with this corruption.
    pub(crate) fn started_on(&mut self, env: &mut Env, corruption: LastGroupCorruption) {
        match corruption {
            LastGroupCorruption::None => {}
            // The proof may be in the lost database. A rejection would only start the recovery that this member is already in.
            LastGroupCorruption::Proven if self.repair.recovering_log && self.repair.quarantined => {}
            LastGroupCorruption::Proven => env.violate(format!(
                "member {} starts although the last group of its log, which it had synced, is damaged",
                self.id
            )),
            LastGroupCorruption::Unproven(index) => {
                env.count("damaged last groups taken for torn");
                (self.dropped, self.is_old_copy) = (index, false);
            }
        }
    }

    /// Checks that the member was right to reject a log with this corruption.
    pub(crate) fn rejected_on(&self, env: &mut Env, corruption: LastGroupCorruption, error: &str) {
        match corruption {
            LastGroupCorruption::None => {}
            LastGroupCorruption::Proven => env.count("damaged last groups refused"),
            LastGroupCorruption::Unproven(_) => {
                env.violate(format!("member {} refuses a last group that it may never have synced: {error}", self.id))
            }
        }
    }
}

impl Host {
    /// Crashes a member that has just synced a group, if there is no proof of the sync and the other members hold its
    /// entries. Otherwise tries again after the next sync.
    pub(crate) fn die_after_sync(&mut self, cluster: &mut Cluster, seed: u64) {
        if !cluster.env.faults {
            return;
        }
        match self.dir.last_group_of(cluster) {
            Some((_, LastGroupCorruption::Unproven(_))) => {
                self.dir.last_group_fails = Some(seed);
                let power = self.chance.percent(50);
                self.crash(cluster, power);
            }
            _ => self.dies_after_sync = Some(seed),
        }
    }

    /// Stops a member that acknowledged entries which are missing from its log. It recovers, or is
    /// replaced. After the faults, when members are no longer replaced, a new leader sends it the missing entries.
    pub(crate) fn end_on_loss(&mut self, cluster: &mut Cluster, loss: &Loss) {
        let (leader, acknowledged) = match *loss {
            Loss::Own { leader, acknowledged, last } if last < self.dir.dropped => (leader, acknowledged),
            Loss::Own { .. } => return cluster.env.violate(format!("member {} ends: {loss}", self.id)),
            Loss::Others { .. } if cluster.env.world.is_forgotten => return self.end_with_the_rest(cluster, loss),
            // A majority never loses entries in this phase, so the leader must have applied a different entry at that
            // index.
            Loss::Others { index, term, .. } => {
                let found = format!("member {} applies an entry of term {term} at {index}", self.id);
                return cluster.env.violate(format!("{found}, and its leader has another one: {loss}"));
            }
        };
        cluster.env.count(match self.dir.is_old_copy {
            true => "old copies found by a leader",
            false => "dropped groups found by a leader",
        });
        cluster.env.mark(self.id, "lacks what it acknowledged up to {}, and ends", [acknowledged, 0, 0]);
        self.crash(cluster, false);
        if self.begin_log_recovery(cluster) {
            return;
        }
        if cluster.env.faults {
            self.broken = Some(loss.to_string());
        } else {
            cluster.with(leader, |cluster, leader| leader.crash(cluster, false));
        }
    }
}

impl Hosts {
    /// Whether the disks of all other machines hold these entries.
    fn is_held_by_all(&self, entries: &[(Index, Term)]) -> bool {
        let mut others = self.present();
        let holds = |host: &Host| {
            let log = host.dir.log.lock();
            let index = log.index();
            let has = |(at, term): &(Index, Term)| *at < index.first() || index.term(*at) == Some(*term);
            host.broken.is_none() && !log.is_corrupt() && entries.iter().all(has)
        };
        others.all(holds)
    }
}
