//! `QuorateOperation`s in the model: fencing a member, and recovering from permanent quorum loss.

use crate::crd::id::Id;
use crate::observed::{Configuration, LostMember, Task};
use crate::plan::guard::quorum;
use crate::record::Disk;

use super::members::Members;
use super::{Content, Fence, Violation, Volume, World, violation};

impl World {
    /// Requests a recovery that lists all permanently lost members. If these are not a majority, the user is mistaken
    /// and lists all but the first.
    pub fn confirmation(&self) -> Task {
        let voters: Vec<_> = self.raft.iter().flat_map(Configuration::voters).collect();
        let lost = voters.iter().filter(|member| !self.has_disk(&member.disk_id)).count();
        let is_right = voters.len() - lost < quorum(voters.len());
        let named = voters.iter().enumerate();
        let named = named.filter(|(at, member)| if is_right { !self.has_disk(&member.disk_id) } else { *at > 0 });
        let named = named.map(|(_, member)| LostMember { member: member.name.clone(), id: member.id });
        Task::RecoverQuorum { lost: named.collect() }
    }

    /// Whether a member's disk and WAL exist.
    fn has_disk(&self, disk_id: &str) -> bool {
        let is_it = |(of, volume): (&u32, &Volume)| volume.disk_id() == disk_id && self.has_its_log(*of, volume);
        self.volumes.iter().any(is_it)
    }
}

impl Members<'_> {
    pub(super) fn put_fence(
        &mut self,
        ordinal: u32,
        disk_id: &str,
        generation: u64,
        stands: bool,
    ) -> Result<(), Violation> {
        let runs = self.world.pods.get(&ordinal).is_some_and(|pod| !pod.made.fails());
        let volume = self.world.volumes.get(&ordinal).filter(|volume| volume.disk_id() == disk_id);
        let is_member = matches!(volume, Some(Volume { content: Content::Member(..), .. }));
        if !runs || !is_member || generation <= self.world.fence(ordinal).generation {
            return Ok(());
        }
        let voters = self.world.voters();
        let had = self.world.has_quorum(&voters);
        // A member that is not running has heard from no leader, which proves nothing.
        let leaderless = stands && self.world.leader.is_none() && self.world.running(ordinal).is_some();
        self.world.fences.insert(ordinal, Fence { generation, stands, leaderless });
        if had && !voters.is_empty() && !self.world.has_quorum(&voters) {
            return violation(format!("the fence of {ordinal} takes the quorum away"));
        }
        Ok(())
    }

    /// The member checks the preconditions that it can. The caller must ensure that the other members do not return.
    pub(super) fn recover(
        &mut self,
        ordinal: u32,
        disk: &Disk,
        (from, to): (Id, Id),
        is_copy: bool,
    ) -> Result<(), Violation> {
        let fence = self.world.fence(ordinal);
        let is_it = self.world.volumes.get(&ordinal).is_some_and(|volume| volume.disk_id() == disk.disk_id);
        let Some(raft) = self.world.raft.clone().filter(|raft| raft.cluster_id == from && is_it) else { return Ok(()) };
        let voters: Vec<_> = raft.voters().cloned().collect();
        let Some(survivor) = voters.iter().find(|member| member.id == disk.member_id) else { return Ok(()) };
        let is_apart = fence.stands && (fence.leaderless || is_copy);
        if !is_apart || voters.len() == 1 || !self.world.pods.contains_key(&ordinal) {
            return Ok(());
        }
        let there = voters.iter().filter(|member| self.world.has_disk(&member.disk_id)).count();
        let is_copied = std::mem::take(&mut self.world.copied);
        if there >= quorum(voters.len()) && !is_copied {
            return violation(format!("{from} is recovered although {there} of {} have their disks", voters.len()));
        }
        let others = raft.members.iter().filter(|member| member.id != survivor.id);
        self.world.former.extend(others.map(|member| (member.id, from)));
        self.world.fences.insert(ordinal, Fence { stands: false, ..fence });
        let members = vec![survivor.clone()];
        self.world.raft = Some(Configuration { cluster_id: to, index: raft.index + 1, members });
        self.world.leader = None;
        Ok(())
    }
}
