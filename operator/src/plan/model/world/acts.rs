//! The effect of actions on Kubernetes in the model, and the invariants that they must keep.

use crate::crd::VolumePolicy;
use crate::desired::claim::Claim;
use crate::observed::Child;
use crate::plan::Action;
use crate::tls::{LeafKind, SecretKind};

use super::environment::uid;
use super::{ClaimObject, Owner, Planned, Pod, Set, Violation, Volume, World, violation};

/// The certificate that expires first in this world.
pub const ENDING: Child = Child::Secret(SecretKind::Leaf(LeafKind::Peer));
/// Far more than the record writes of one exploration.
const VERSIONS_MAX: u32 = 1_000;

impl World {
    /// Every reconcile writes the status before it acts.
    pub fn with_status(&self) -> World {
        let record =
            self.record.as_ref().map(|(record, _)| record).filter(|record| record.owner_uid == self.desired.uid);
        World { status: record.map(|record| record.cluster_id).or(self.status), ..self.clone() }
    }

    /// Performs an action as Kubernetes and the members would, or returns the violation.
    pub fn act(&self, planned: &Planned) -> Result<World, Violation> {
        let mut world = if planned.owner == self.owner { self.with_status() } else { self.clone() };
        self.check_consent(planned)?;
        match &planned.action {
            Action::AddFinalizer => world.finalizer |= self.is_that(planned.owner) && !self.desired.deleting,
            Action::RemoveFinalizer if self.is_that(planned.owner) => {
                world.finalizer = false;
                world.exists = !self.desired.deleting;
            }
            Action::RemoveFinalizer => {}
            Action::Apply(Child::StatefulSet) => world.apply_set(planned)?,
            Action::Apply(Child::Budget) => {
                if self.budget.is_none_or(|(_, owner)| owner == planned.owner) {
                    world.budget = planned.budget.map(|available| (available, planned.owner));
                }
                if let Some(status) = &mut world.budget_status {
                    status.current &= world.budget == self.budget;
                }
            }
            Action::Apply(child) => {
                world.expires &= *child != ENDING;
                world.apply_child(child, planned.owner);
            }
            Action::CreateRecord(record) | Action::RestoreRecord(record) => {
                // The API server never reuses a resource version.
                if self.record.is_none() {
                    world.records += 1;
                    world.record = Some(((**record).clone(), world.records * VERSIONS_MAX));
                }
            }
            Action::WriteRecord { record, resource_version, .. }
            | Action::ProposeTemplate { record, resource_version } => {
                if let Some(version) = self.record_version(resource_version) {
                    world.record = Some(((**record).clone(), version + 1));
                }
            }
            Action::DeleteRecord { resource_version } => {
                if self.record_version(resource_version).is_some() {
                    self.check_deletion(planned, "the record")?;
                    // The volumes were deleted earlier, so deleting the record ends the cluster.
                    (world.record, world.raft, world.leader) = (None, None, None);
                }
            }
            Action::DeleteAuthority { name, uid } => world.delete_authority(planned, name, uid)?,
            Action::DeleteStatefulSet { uid } => {
                if self.set.is_some_and(|set| format!("set-{}", set.owner) == *uid) {
                    world.set = None;
                }
            }
            Action::MarkVolume { claim, ordinal, uid, resource_version, mark } => {
                if let Some(claim) = world.matching_claim(*claim, *ordinal, uid, resource_version) {
                    claim.mark = Some((mark.cluster_id, mark.member_id, mark.disk_id.clone()));
                    claim.marked = claim.uid;
                    claim.version += 1;
                }
            }
            Action::ResizeVolume { claim, ordinal, uid, resource_version, size } => {
                if let Some(claim) = world.matching_claim(*claim, *ordinal, uid, resource_version) {
                    let wanted = if size == "1Gi" { 1 } else { 2 };
                    if wanted < claim.size.1 {
                        return violation(format!("a volume that holds {:?} is asked for {size}", claim.size));
                    }
                    claim.size.0 = wanted;
                    claim.version += 1;
                }
            }
            Action::DeleteVolume { claim, ordinal, uid, resource_version } => {
                world.delete_volume(planned, *claim, *ordinal, uid, resource_version)?;
            }
            Action::SetServing { uid, serving, .. } => {
                world
                    .pods
                    .values_mut()
                    .filter(|pod| pod.uid.to_string() == *uid)
                    .for_each(|pod| (pod.serving, pod.version) = (*serving, pod.version + 1));
            }
            Action::DeletePod { ordinal, uid, resource_version } => {
                world.delete_pod(planned, *ordinal, uid, resource_version)?;
            }
            Action::ForceDeletePod { ordinal, uid } => {
                if self.pods.get(ordinal).is_some_and(|pod| pod.uid.to_string() == *uid) {
                    if self.volumes.get(ordinal).is_some_and(|volume| self.configured(&volume.disk_id()).is_some()) {
                        return violation(format!("the pod of member {ordinal} is force-deleted"));
                    }
                    world.pods.remove(ordinal);
                }
            }
            Action::WriteOrderStatus { uid, resource_version, status, .. } => {
                world.write_request_status(uid, resource_version, status);
            }
            _ => world.call(planned)?,
        }
        world.elect();
        if self.budget_status.is_some() {
            self.check_quorum_kept(&world, planned.action.name())?;
            self.check_copies_kept(&world, planned.action.name())?;
        }
        if world.copied && world.leader.is_some() && world.voters().len() > 1 {
            return violation("members decide together on copies of different moments");
        }
        Ok(world)
    }

    /// The state after the first request of an action that consists of two.
    pub fn half(&self, planned: &Planned) -> Option<World> {
        let Action::SetAside { ordinal, owner_uid } = &planned.action else { return None };
        let mut world = self.with_status();
        world.set_aside(*ordinal, owner_uid);
        Some(world)
    }

    fn is_that(&self, owner: Owner) -> bool {
        self.exists && self.owner == owner
    }

    fn record_version(&self, resource_version: &str) -> Option<u32> {
        self.record.as_ref().map(|(_, version)| *version).filter(|version| version.to_string() == resource_version)
    }

    /// Nothing retained from an earlier object is modified before the record shows its adoption.
    fn check_consent(&self, planned: &Planned) -> Result<(), Violation> {
        let Some((record, _)) = &self.record else { return Ok(()) };
        let touches = match &planned.action {
            Action::WriteRecord { record: next, .. } => {
                next.owner_uid != record.owner_uid && self.desired.adopt.is_none()
            }
            Action::AddFinalizer
            | Action::RemoveFinalizer
            | Action::Apply(_)
            | Action::CreateRecord(_)
            | Action::RestoreRecord(_)
            | Action::DeleteStatefulSet { .. } => false,
            _ => true,
        };
        if touches && planned.owner == self.owner && record.owner_uid != uid(self.owner) {
            return violation(format!("{} of what belongs to {}", planned.action.name(), record.owner_uid));
        }
        Ok(())
    }

    /// A cluster may be destroyed only by deleting its own object, with a policy that allows it.
    fn check_deletion(&self, planned: &Planned, what: &str) -> Result<(), Violation> {
        let asked = self.is_that(planned.owner)
            && self.desired.deleting
            && self.desired.storage.when_deleted == VolumePolicy::Delete;
        // Before bootstrap there is nothing to lose.
        if asked || self.raft.is_none() {
            return Ok(());
        }
        violation(format!("{what} is deleted and nobody asked for that"))
    }

    fn apply_child(&mut self, child: &Child, owner: Owner) {
        let live = self.children.get(child).copied();
        // A second controller reference is rejected; an object without an owner reference is taken over.
        let is_retained = matches!(child, Child::Secret(kind) if kind.is_retained());
        if live.is_none_or(|live| live == owner) || is_retained {
            self.children.insert(child.clone(), owner);
        }
    }

    fn delete_authority(&mut self, planned: &Planned, name: &str, uid: &str) -> Result<(), Violation> {
        let found = self.children.iter().find(|(child, owner)| {
            let named = matches!(child, Child::Secret(kind) if kind.name(&self.desired) == name);
            named && format!("secret-{owner}") == uid
        });
        if let Some(child) = found.map(|(child, _)| child.clone()) {
            if !self.volumes.is_empty() && self.record.is_some() {
                self.check_deletion(planned, "an authority")?;
            }
            self.children.remove(&child);
        }
        Ok(())
    }

    fn apply_set(&mut self, planned: &Planned) -> Result<(), Violation> {
        // Create and update both carry their preconditions.
        if self.set != planned.set {
            return Ok(());
        }
        let members = self.raft.iter().flat_map(|raft| &raft.members);
        let cut = members
            .filter_map(|member| self.desired.ordinal(&member.name))
            .find(|ordinal| *ordinal >= planned.replicas);
        // Zero replicas means hibernation, and only one of several copies continues.
        if let Some(ordinal) = cut.filter(|_| self.set.is_some() && planned.replicas > 0 && !self.copied) {
            return violation(format!("the StatefulSet is cut to {} below member {ordinal}", planned.replicas));
        }
        let version = self.set.map_or(1, |set| set.version + 1);
        self.set = Some(Set { made: planned.made, replicas: planned.replicas, version, owner: planned.owner });
        self.check_readable()
    }

    pub(super) fn claim_mut(&mut self, claim: Claim, ordinal: u32) -> Option<&mut ClaimObject> {
        match claim {
            Claim::Data => self.volumes.get_mut(&ordinal).map(|volume| &mut volume.claim),
            Claim::Wal => self.logs.get_mut(&ordinal).map(|log| &mut log.claim),
        }
    }

    fn matching_claim(&mut self, claim: Claim, ordinal: u32, uid: &str, version: &str) -> Option<&mut ClaimObject> {
        let object = self.claim_mut(claim, ordinal);
        object.filter(|object| object.uid.to_string() == uid && object.version.to_string() == version)
    }

    fn delete_volume(
        &mut self,
        planned: &Planned,
        claim: Claim,
        ordinal: u32,
        uid: &str,
        version: &str,
    ) -> Result<(), Violation> {
        let Some(object) = self.matching_claim(claim, ordinal, uid, version) else { return Ok(()) };
        object.deleting = true;
        object.version += 1;
        let disk_id = match claim {
            Claim::Data => self.volumes.get(&ordinal).map(Volume::disk_id),
            Claim::Wal => self.logs.get(&ordinal).and_then(|log| log.of.clone()),
        };
        match disk_id.and_then(|disk_id| self.configured(&disk_id)) {
            Some(member) => self.check_deletion(planned, &format!("a volume of member {}", member.id)),
            None => Ok(()),
        }
    }

    fn delete_pod(&mut self, planned: &Planned, ordinal: u32, uid: &str, version: &str) -> Result<(), Violation> {
        let is_it = |pod: &Pod| pod.uid.to_string() == uid && pod.version.to_string() == version;
        if self.pods.get(&ordinal).is_some_and(is_it) {
            let (had, voters) = (self.has_quorum(&self.voters()), self.voters());
            *self = self.with_pod_deleted(ordinal);
            // A single member cannot be recreated without downtime.
            let is_alone = planned.is_turn && voters.len() == 1;
            if had && !is_alone && !voters.is_empty() && !self.has_quorum(&voters) {
                return violation(format!("deleting pod {ordinal} takes the quorum away"));
            }
        }
        Ok(())
    }
}
