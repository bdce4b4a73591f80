//! Corruption of a member's last log group while it is down. This is the only part of a log where corruption can look
//! like a torn write.
//!
//! If the group is proven to have been synced, the member must refuse to start. Otherwise it cannot know whether it
//! acknowledged the group, and drops it. That breaks Raft's durability assumption, and a second fault could lose
//! committed entries. So this case is injected only if all other disks hold the group's entries, the group holds
//! nothing else, and this member is not the only voter. Then no member without the entries can be elected, however this
//! member votes. Its leader notifies it (`core/replica/loss.rs`), or the next leader sends it the missing entries.

use quorate_core::log::{Index, MemberId, Term};
use quorate_core::replica::Loss;

use crate::chance::Chance;
use crate::cluster::Cluster;
use crate::host::{Host, open_machine};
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

impl Cluster {
    /// Corrupts the last group of a member that has just crashed, if that fault is pending.
    pub(crate) fn corrupt_last_group(&mut self, host: &mut Host) {
        let Some(seed) = host.last_group_fails.take() else { return };
        let Some((group, corruption)) = self.last_group_of(host) else { return };
        host.last_group = corruption;
        host.log.lock().corrupt_last_group(&group, &mut Chance::new(seed));
        self.world.counts.add("last groups of logs damaged");
        let (reaches, proven) = (group.entries.last().map_or(0, |(index, _)| *index), u64::from(group.is_proven));
        self.mark(host.id, "has a damaged last group up to {} (proven {})", [reaches, proven, 0]);
    }

    /// A member's last synced group, and the expected effect of corrupting it. `None` if it must not be corrupted.
    fn last_group_of(&self, host: &Host) -> Option<(LastGroup, LastGroupCorruption)> {
        let durable = open_machine(&host.database).ok()?;
        let group = host.log.lock().last_group_on_disk(durable.applied().index)?;
        let needs_others = durable.membership().voters() > 1 && !durable.membership().is_joint();
        let corruption = match group.entries.last() {
            _ if group.is_proven => LastGroupCorruption::Proven,
            Some((index, _)) if needs_others && group.only_appends && self.is_held_by_all(&group.entries) => {
                LastGroupCorruption::Unproven(*index)
            }
            _ => return None,
        };
        Some((group, corruption))
    }

    /// Crashes a member that has just synced a group, if there is no proof of the sync and the other members hold its
    /// entries. Otherwise tries again after the next sync.
    pub(crate) fn die_after_sync(&mut self, host: &mut Host, seed: u64) {
        if !self.faults {
            return;
        }
        match self.last_group_of(host) {
            Some((_, LastGroupCorruption::Unproven(_))) => {
                host.last_group_fails = Some(seed);
                let power = host.chance.percent(50);
                self.crash(host, power);
            }
            _ => host.dies_after_sync = Some(seed),
        }
    }

    /// Whether the disks of all other machines hold these entries.
    fn is_held_by_all(&self, entries: &[(Index, Term)]) -> bool {
        let mut others = self.hosts.values().filter(|host| !host.removed);
        let holds = |host: &Host| {
            let log = host.log.lock();
            let index = log.index();
            let has = |(at, term): &(Index, Term)| *at < index.first() || index.term(*at) == Some(*term);
            host.broken.is_none() && !log.is_corrupt() && entries.iter().all(has)
        };
        others.all(holds)
    }

    /// Checks that the member was allowed to start on a log with this corruption.
    pub(crate) fn started_on(&mut self, host: &mut Host, corruption: LastGroupCorruption) {
        match corruption {
            LastGroupCorruption::None => {}
            LastGroupCorruption::Proven => self.world.violate(format!(
                "member {} starts although the last group of its log, which it had synced, is damaged",
                host.id
            )),
            LastGroupCorruption::Unproven(index) => {
                self.world.counts.add("damaged last groups taken for torn");
                (host.dropped, host.is_old_copy) = (index, false);
            }
        }
    }

    /// Checks that the member was right to reject a log with this corruption.
    pub(crate) fn rejected_on(&mut self, host: &Host, corruption: LastGroupCorruption, error: &str) {
        match corruption {
            LastGroupCorruption::None => {}
            LastGroupCorruption::Proven => self.world.counts.add("damaged last groups refused"),
            LastGroupCorruption::Unproven(_) => self
                .world
                .violate(format!("member {} refuses a last group that it may never have synced: {error}", host.id)),
        }
    }

    /// Stops a member that acknowledged entries which are missing from its log. It is replaced like a member with a
    /// corrupt disk. After the faults, when members are no longer replaced, a new leader sends it the missing entries.
    pub(crate) fn end_on_loss(&mut self, host: &mut Host, loss: &Loss) {
        let (leader, acknowledged) = match *loss {
            Loss::Own { leader, acknowledged, last } if last < host.dropped => (leader, acknowledged),
            Loss::Own { .. } => return self.world.violate(format!("member {} ends: {loss}", host.id)),
            Loss::Others { .. } if self.world.is_forgotten => return self.end_with_the_rest(host, loss),
            // A majority never loses entries in this phase, so the leader must have applied a different entry at that
            // index.
            Loss::Others { index, term, .. } => {
                let found = format!("member {} applies an entry of term {term} at {index}", host.id);
                return self.world.violate(format!("{found}, and its leader has another one: {loss}"));
            }
        };
        self.world.counts.add(match host.is_old_copy {
            true => "old copies found by a leader",
            false => "dropped groups found by a leader",
        });
        self.mark(host.id, "lacks what it acknowledged up to {}, and ends", [acknowledged, 0, 0]);
        self.crash(host, false);
        if self.faults {
            host.broken = Some(loss.to_string());
        } else {
            self.end_leadership(leader);
        }
    }

    fn end_leadership(&mut self, id: MemberId) {
        self.with(id, |cluster, leader| cluster.crash(leader, false));
    }
}
