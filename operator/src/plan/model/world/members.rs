//! The effect of actions on the members in the model, and the invariants that they must keep.

use crate::crd::id::Id;
use crate::crd::raft::Timers;
use crate::desired::Limits;
use crate::observed::{Configuration, ConfiguredMember, Task};
use crate::plan::{Action, MembershipChange};

use super::environment::uid;
use super::{Content, Planned, Violation, Volume, World, violation};

/// Minimum number of heartbeats per election timeout, as the schema requires of one member's timers.
const HEARTBEATS_MIN: u64 = 5;

/// The members, while they handle one action.
pub(super) struct Members<'a> {
    pub world: &'a mut World,
    pub planned: &'a Planned,
}

impl Members<'_> {
    /// Calls a member.
    pub(super) fn call(mut self) -> Result<(), Violation> {
        match &self.planned.action {
            Action::Found { ordinal, disk_id, cluster_id } => self.bootstrap(*ordinal, disk_id, *cluster_id),
            Action::Admit { ordinal, member_id, disk_id, .. } => self.admit(*ordinal, *member_id, disk_id),
            Action::Adopt { ordinal, cluster_id } => {
                self.adopt(*ordinal, *cluster_id);
                self.world.adopt_restored(*ordinal, *cluster_id)
            }
            Action::SetAside { ordinal, owner_uid } => {
                self.set_aside(*ordinal, owner_uid);
                self.world.pods.remove(ordinal);
                Ok(())
            }
            Action::ChangeMembership { expected_index, change } => self.change(*expected_index, change),
            Action::Drain { ordinal, draining } => {
                self.world.pods.entry(*ordinal).and_modify(|pod| pod.draining = *draining);
                Ok(())
            }
            Action::HandOver { to } => {
                if self.world.voters().contains(to) && self.world.alive().contains(to) && self.world.leader.is_some() {
                    self.world.leader = Some(*to);
                }
                Ok(())
            }
            Action::Fence { ordinal, disk_id, generation, fenced } => {
                self.put_fence(*ordinal, disk_id, *generation, *fenced)
            }
            Action::Recover { ordinal, disk, from, cluster_id, is_copy, .. } => {
                self.recover(*ordinal, disk, (*from, *cluster_id), *is_copy)
            }
            Action::SetTimers { ordinal, generation, timers } => self.set_timers(*ordinal, *generation, *timers),
            Action::SetLimits { ordinal, generation, limits } => {
                self.set_limits(*ordinal, *generation, *limits);
                Ok(())
            }
            Action::RaiseFeatureLevel { level } => self.raise(*level),
            other => violation(format!("{other:?} was not expected here")),
        }
    }

    /// The leader raises the feature level only if all members are running and support it.
    fn raise(&mut self, level: u32) -> Result<(), Violation> {
        let knows =
            |ordinal: u32| self.world.running(ordinal).is_some() && self.world.pods[&ordinal].made.level() >= level;
        let members = self.world.raft.iter().flat_map(|raft| &raft.members);
        let mut ordinals = members.filter_map(|member| self.world.desired.ordinal(&member.name));
        if self.world.leader.is_some() && ordinals.all(knows) {
            self.world.level = self.world.level.max(level);
        }
        self.world.check_readable()
    }

    fn set_timers(&mut self, ordinal: u32, generation: u64, timers: Timers) -> Result<(), Violation> {
        if self.world.running(ordinal).is_none() {
            return Ok(());
        }
        if let Some(volume) = self.world.volumes.get_mut(&ordinal).filter(|volume| volume.timers.0 < Some(generation)) {
            volume.timers = (Some(generation), timers);
        }
        self.check_timers()
    }

    fn set_limits(&mut self, ordinal: u32, generation: u64, limits: Limits) {
        if self.world.running(ordinal).is_none() {
            return;
        }
        if let Some(volume) = self.world.volumes.get_mut(&ordinal).filter(|volume| volume.limits.0 < Some(generation)) {
            volume.limits = (Some(generation), limits);
        }
    }

    /// Every voter's election timeout must span several heartbeats of every other voter, or it would start elections
    /// against a live leader.
    fn check_timers(&self) -> Result<(), Violation> {
        let voters = self.world.voters();
        let votes = |content: &Content| matches!(content, Content::Member(id, _) if voters.contains(id));
        let timers =
            || self.world.volumes.values().filter(|volume| votes(&volume.content)).map(|volume| volume.timers.1);
        let election = timers().map(|timers| timers.election_milliseconds).min();
        let heartbeat = timers().map(|timers| timers.heartbeat_milliseconds).max();
        match (election, heartbeat) {
            (Some(election), Some(heartbeat)) if election < HEARTBEATS_MIN * heartbeat => {
                let all: Vec<_> = timers().collect();
                violation(format!("a voter waits {election} ms while another may send each {heartbeat} ms: {all:?}"))
            }
            _ => Ok(()),
        }
    }

    fn adopt(&mut self, ordinal: u32, cluster_id: Id) {
        let is_that = self.world.raft.as_ref().is_some_and(|raft| raft.cluster_id == cluster_id);
        let runs = self.world.pods.contains_key(&ordinal);
        if let Some(volume) = self.world.volumes.get_mut(&ordinal).filter(|_| is_that && runs)
            && let Content::Member(id, _) = volume.content
        {
            volume.content = Content::Member(id, self.planned.owner);
        }
    }

    fn bootstrap(&mut self, ordinal: u32, disk_id: &str, cluster_id: Id) -> Result<(), Violation> {
        let (name, owner) = (self.world.desired.pod(ordinal), self.planned.owner);
        let Some(volume) = self.world.volumes.get(&ordinal).filter(|volume| volume.disk_id() == disk_id) else {
            return Ok(());
        };
        let is_empty = volume.content == Content::Empty && !self.world.has_a_foreign_log(ordinal);
        if !is_empty || self.world.pods.get(&ordinal).is_none_or(|pod| pod.owner != owner) {
            return Ok(());
        }
        if let Some(raft) = &self.world.raft {
            return violation(format!("cluster {} exists and another one is founded on {disk_id}", raft.cluster_id));
        }
        let id = crate::crd::id::bootstrap_member_id(&self.world.desired.peer_url(ordinal), &uid(owner));
        if crate::crd::id::bootstrap_cluster_id(id) != cluster_id {
            return Ok(());
        }
        self.begin(ordinal, Content::Member(id, owner));
        let member = ConfiguredMember {
            id,
            name,
            learner: false,
            disk_id: disk_id.to_owned(),
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
        };
        self.world.raft = Some(Configuration { cluster_id, index: 1, members: vec![member] });
        Ok(())
    }

    fn admit(&mut self, ordinal: u32, member_id: Id, disk_id: &str) -> Result<(), Violation> {
        let holds = self.world.configured(disk_id).is_some_and(|member| member.id == member_id);
        let was_added_for = self.world.raft.iter().flat_map(|raft| &raft.members).find(|member| member.id == member_id);
        if let Some(member) = was_added_for.filter(|member| member.disk_id != disk_id) {
            return violation(format!("{member_id} was added for {} and is admitted on {disk_id}", member.disk_id));
        }
        let here = self.world.volumes.get(&ordinal).filter(|volume| volume.disk_id() == disk_id);
        let is_empty =
            here.is_some_and(|volume| volume.content == Content::Empty) && !self.world.has_a_foreign_log(ordinal);
        if holds && is_empty {
            self.begin(ordinal, Content::Member(member_id, self.planned.owner));
        }
        Ok(())
    }

    /// Initializes a member and its WAL on an empty disk.
    fn begin(&mut self, ordinal: u32, content: Content) {
        let Some(volume) = self.world.volumes.get_mut(&ordinal) else { return };
        volume.content = content;
        if let Some(log) = self.world.logs.get_mut(&ordinal) {
            log.of = Some(volume.disk_id());
        }
    }

    /// Renames the directory of a removed member. The process continues with the files that it has open.
    pub(super) fn set_aside(&mut self, ordinal: u32, owner_uid: &str) {
        if let Some(volume) = self.world.volumes.get_mut(&ordinal)
            && let Content::Tombstone(owner) = volume.content
            && uid(owner) == owner_uid
        {
            volume.content = Content::SetAside(owner);
        }
    }

    fn change(&mut self, expected_index: u64, change: &MembershipChange) -> Result<(), Violation> {
        let before = self.world.voters();
        let Some(raft) = self.world.raft.as_ref().filter(|raft| raft.index == expected_index) else { return Ok(()) };
        if self.world.leader.is_none() {
            return Ok(());
        }
        let mut members = raft.members.clone();
        match change {
            MembershipChange::AddLearner(member) => {
                if raft.learner().is_some() || members.iter().any(|other| other.name == member.name) {
                    return violation(format!("{} is added beside a learner or itself", member.name));
                }
                members.push(member.clone());
            }
            MembershipChange::Promote(id) => {
                members.iter_mut().filter(|member| member.id == *id).for_each(|member| member.learner = false);
            }
            MembershipChange::Remove(id) => {
                self.check_removal(*id)?;
                members.retain(|member| member.id != *id);
                // A running member learns of its removal now; one that is down learns of it when it returns.
                for volume in self.world.volumes.values_mut() {
                    if let Content::Member(own, owner) = volume.content
                        && own == *id
                    {
                        volume.content = Content::Tombstone(owner);
                    }
                }
            }
        }
        let raft = self.world.raft.as_mut().expect("it was there a moment ago");
        raft.members = members;
        raft.index += 1;
        let after = self.world.voters();
        if before != after && !self.world.has_quorum(&after) {
            return violation(format!("{change:?} leaves {after:?} without a quorum"));
        }
        self.check_timers()
    }

    /// A voter may be removed only if its ordinal was scaled in, its disk is lost, or its replacement was requested.
    fn check_removal(&self, id: Id) -> Result<(), Violation> {
        let Some(member) = self.world.raft.iter().flat_map(Configuration::voters).find(|member| member.id == id) else {
            return Ok(());
        };
        let ordinal = self.world.desired.ordinal(&member.name).expect("members of this world have our names");
        let is_there =
            |(of, volume): (&u32, &_)| Volume::disk_id(volume) == member.disk_id && self.world.has_its_log(*of, volume);
        let disk_is_there = self.world.volumes.iter().any(is_there);
        let is_requested = self.world.has_terminating_claim(ordinal)
            || self
                .world
                .requests
                .iter()
                .any(|request| matches!(request.task, Task::Replace { id: of, .. } if of == id))
            || self.world.deleted_nodes().contains_key(&ordinal);
        if disk_is_there && !is_requested && ordinal < self.world.replicas_min {
            return violation(format!("{} is removed although it has its disk and its place", member.name));
        }
        Ok(())
    }
}
