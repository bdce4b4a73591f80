//! `QuorateOperation`s in the model: fencing a member, and recovering from permanent quorum loss.

use jiff::Timestamp;

use crate::crd::id::Id;
use crate::observed::{Configuration, LostMember, OperationRequest, OperationRequestStatus, Task};
use crate::plan::guard::quorum;
use crate::record::Disk;

use super::{Content, Fence, Violation, Volume, World, violation};

impl World {
    /// A user creates a request.
    pub fn ordered(&self, task: Task) -> World {
        let mut world = self.clone();
        let number = self.orders.len();
        world.orders.push(OperationRequest {
            name: format!("order-{number}"),
            uid: format!("order-uid-{number}"),
            resource_version: "1".to_owned(),
            created_at: Some(Timestamp::UNIX_EPOCH),
            is_owned: true,
            kept: None,
            task,
            status: None,
        });
        world
    }

    /// A user deletes all requests.
    pub fn without_requests(&self) -> World {
        World { orders: Vec::new(), ..self.clone() }
    }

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

    pub(super) fn write_request_status(&mut self, uid: &str, version: &str, status: &OperationRequestStatus) {
        let is_it = |one: &&mut OperationRequest| one.uid == uid && one.resource_version == version;
        if let Some(request) = self.orders.iter_mut().find(is_it) {
            request.status = Some(status.clone());
            request.resource_version.push('1');
        }
    }

    pub(super) fn put_fence(
        &mut self,
        ordinal: u32,
        disk_id: &str,
        generation: u64,
        stands: bool,
    ) -> Result<(), Violation> {
        let runs = self.pods.get(&ordinal).is_some_and(|pod| !pod.made.fails());
        let volume = self.volumes.get(&ordinal).filter(|volume| volume.disk_id() == disk_id);
        let is_member = matches!(volume, Some(Volume { content: Content::Member(..), .. }));
        if !runs || !is_member || generation <= self.fence(ordinal).generation {
            return Ok(());
        }
        let voters = self.voters();
        let had = self.has_quorum(&voters);
        // A member that is not running has heard from no leader, which proves nothing.
        let leaderless = stands && self.leader.is_none() && self.running(ordinal).is_some();
        self.fences.insert(ordinal, Fence { generation, stands, leaderless });
        if had && !voters.is_empty() && !self.has_quorum(&voters) {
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
        let fence = self.fence(ordinal);
        let is_it = self.volumes.get(&ordinal).is_some_and(|volume| volume.disk_id() == disk.disk_id);
        let Some(raft) = self.raft.clone().filter(|raft| raft.cluster_id == from && is_it) else { return Ok(()) };
        let voters: Vec<_> = raft.voters().cloned().collect();
        let Some(survivor) = voters.iter().find(|member| member.id == disk.member_id) else { return Ok(()) };
        let is_apart = fence.stands && (fence.leaderless || is_copy);
        if !is_apart || voters.len() == 1 || !self.pods.contains_key(&ordinal) {
            return Ok(());
        }
        let there = voters.iter().filter(|member| self.has_disk(&member.disk_id)).count();
        let is_copied = std::mem::take(&mut self.copied);
        if there >= quorum(voters.len()) && !is_copied {
            return violation(format!("{from} is recovered although {there} of {} have their disks", voters.len()));
        }
        let others = raft.members.iter().filter(|member| member.id != survivor.id);
        self.former.extend(others.map(|member| (member.id, from)));
        self.fences.insert(ordinal, Fence { stands: false, ..fence });
        let members = vec![survivor.clone()];
        self.raft = Some(Configuration { cluster_id: to, index: raft.index + 1, members });
        self.leader = None;
        Ok(())
    }
}
