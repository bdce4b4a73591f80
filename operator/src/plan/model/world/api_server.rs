//! The effect of actions on Kubernetes in the model, and the invariants that they must keep.

use crate::crd::VolumePolicy;
use crate::desired::claim::Claim;
use crate::observed::{Child, OperationRequest, OperationRequestStatus};
use crate::plan::Action;
use crate::tls::{LeafKind, SecretKind};

use super::members::Members;
use super::{ClaimObject, Planned, Pod, Set, Violation, Volume, World, violation};

/// The certificate that expires first in this world.
pub const ENDING: Child = Child::Secret(SecretKind::Leaf(LeafKind::Peer));
/// Far more than the record writes of one exploration.
const VERSIONS_MAX: u32 = 1_000;

/// The API server, while it handles one action.
pub(super) struct ApiServer<'a> {
    pub world: &'a mut World,
    pub planned: &'a Planned,
}

impl ApiServer<'_> {
    /// Passes an action that is not for Kubernetes on to the members.
    pub fn apply(mut self) -> Result<(), Violation> {
        let planned = self.planned;
        match &planned.action {
            Action::AddFinalizer => {
                self.world.finalizer |= self.world.is_owned(planned.owner) && !self.world.desired.deleting;
            }
            Action::RemoveFinalizer if self.world.is_owned(planned.owner) => {
                self.world.finalizer = false;
                self.world.exists = !self.world.desired.deleting;
            }
            Action::RemoveFinalizer => {}
            Action::Apply(Child::StatefulSet) => self.apply_set()?,
            Action::Apply(Child::Budget) => {
                let before = self.world.budget;
                if before.is_none_or(|(_, owner)| owner == planned.owner) {
                    self.world.budget = planned.budget.map(|available| (available, planned.owner));
                }
                if let Some(status) = &mut self.world.budget_status {
                    status.current &= self.world.budget == before;
                }
            }
            Action::Apply(Child::AwaitUsers) if !planned.awaits_users => {
                self.world.children.remove(&Child::AwaitUsers);
            }
            Action::RestoreInPlace { ordinal, request_uid, .. } => self.world.start_job(*ordinal, request_uid),
            Action::DeleteRestoration { .. } => self.world.job = None,
            Action::Apply(child) => {
                self.world.expires &= *child != ENDING;
                self.apply_child(child);
            }
            Action::CreateRecord(record) | Action::RestoreRecord(record) => {
                // The API server never reuses a resource version.
                if self.world.record.is_none() {
                    self.world.records += 1;
                    self.world.record = Some(((**record).clone(), self.world.records * VERSIONS_MAX));
                }
            }
            Action::WriteRecord { record, resource_version, .. }
            | Action::ProposeTemplate { record, resource_version } => {
                if let Some(version) = self.record_version(resource_version) {
                    self.world.record = Some(((**record).clone(), version + 1));
                }
            }
            Action::DeleteRecord { resource_version } => {
                if self.record_version(resource_version).is_some() {
                    self.check_deletion("the record")?;
                    // The volumes were deleted earlier, so deleting the record ends the cluster.
                    (self.world.record, self.world.raft, self.world.leader) = (None, None, None);
                }
            }
            Action::DeleteAuthority { name, uid } => self.delete_authority(name, uid)?,
            Action::DeleteStatefulSet { uid } => {
                if self.world.set.is_some_and(|set| format!("set-{}", set.owner) == *uid) {
                    self.world.set = None;
                }
            }
            Action::MarkVolume { claim, ordinal, uid, resource_version, mark } => {
                if let Some(claim) = self.matching_claim(*claim, *ordinal, uid, resource_version) {
                    claim.mark = Some((mark.cluster_id, mark.member_id, mark.disk_id.clone()));
                    claim.marked = claim.uid;
                    claim.version += 1;
                }
            }
            Action::ResizeVolume { claim, ordinal, uid, resource_version, size } => {
                if let Some(claim) = self.matching_claim(*claim, *ordinal, uid, resource_version) {
                    let wanted = if size == "1Gi" { 1 } else { 2 };
                    if wanted < claim.size.1 {
                        return violation(format!("a volume that holds {:?} is asked for {size}", claim.size));
                    }
                    claim.size.0 = wanted;
                    claim.version += 1;
                }
            }
            Action::DeleteVolume { claim, ordinal, uid, resource_version } => {
                self.delete_volume(*claim, *ordinal, uid, resource_version)?;
            }
            Action::SetServing { uid, serving, .. } => {
                let pods = self.world.pods.values_mut().filter(|pod| pod.uid.to_string() == *uid);
                pods.for_each(|pod| (pod.serving, pod.version) = (*serving, pod.version + 1));
            }
            Action::DeletePod { ordinal, uid, resource_version } => {
                self.delete_pod(*ordinal, uid, resource_version)?;
            }
            Action::ForceDeletePod { ordinal, uid } => {
                if self.world.pods.get(ordinal).is_some_and(|pod| pod.uid.to_string() == *uid) {
                    let disk_id = self.world.volumes.get(ordinal).map(Volume::disk_id);
                    if disk_id.is_some_and(|disk_id| self.world.configured(&disk_id).is_some()) {
                        return violation(format!("the pod of member {ordinal} is force-deleted"));
                    }
                    self.world.pods.remove(ordinal);
                }
            }
            Action::WriteOrderStatus { uid, resource_version, status, .. } => {
                self.write_request_status(uid, resource_version, status);
            }
            _ => Members { world: self.world, planned }.call()?,
        }
        Ok(())
    }

    fn record_version(&self, resource_version: &str) -> Option<u32> {
        let (_, version) = self.world.record.as_ref()?;
        (version.to_string() == resource_version).then_some(*version)
    }

    fn write_request_status(&mut self, uid: &str, version: &str, status: &OperationRequestStatus) {
        let is_it = |one: &&mut OperationRequest| one.uid == uid && one.resource_version == version;
        if let Some(request) = self.world.requests.iter_mut().find(is_it) {
            request.status = Some(status.clone());
            request.resource_version.push('1');
        }
    }

    /// A cluster may be destroyed only by deleting its own object, with a policy that allows it.
    fn check_deletion(&self, what: &str) -> Result<(), Violation> {
        let asked = self.world.is_owned(self.planned.owner)
            && self.world.desired.deleting
            && self.world.desired.storage.when_deleted == VolumePolicy::Delete;
        // Before bootstrap there is nothing to lose.
        if asked || self.world.raft.is_none() {
            return Ok(());
        }
        violation(format!("{what} is deleted and nobody asked for that"))
    }

    fn apply_child(&mut self, child: &Child) {
        let owner = self.planned.owner;
        let live = self.world.children.get(child).copied();
        // A second controller reference is rejected; an object without an owner reference is taken over.
        let is_retained = matches!(child, Child::Secret(kind) if kind.is_retained());
        if live.is_none_or(|live| live == owner) || is_retained {
            self.world.children.insert(child.clone(), owner);
        }
    }

    fn delete_authority(&mut self, name: &str, uid: &str) -> Result<(), Violation> {
        let found = self.world.children.iter().find(|(child, owner)| {
            let named = matches!(child, Child::Secret(kind) if kind.name(&self.world.desired) == name);
            named && format!("secret-{owner}") == uid
        });
        if let Some(child) = found.map(|(child, _)| child.clone()) {
            if !self.world.volumes.is_empty() && self.world.record.is_some() {
                self.check_deletion("an authority")?;
            }
            self.world.children.remove(&child);
        }
        Ok(())
    }

    fn apply_set(&mut self) -> Result<(), Violation> {
        let (world, planned) = (&mut *self.world, self.planned);
        // Create and update both carry their preconditions.
        if world.set != planned.set {
            return Ok(());
        }
        let members = world.raft.iter().flat_map(|raft| &raft.members);
        let cut = members
            .filter_map(|member| world.desired.ordinal(&member.name))
            .find(|ordinal| *ordinal >= planned.replicas);
        // Zero replicas means hibernation, and only one of several copies continues.
        if let Some(ordinal) = cut.filter(|_| world.set.is_some() && planned.replicas > 0 && !world.copied) {
            return violation(format!("the StatefulSet is cut to {} below member {ordinal}", planned.replicas));
        }
        let version = world.set.map_or(1, |set| set.version + 1);
        world.set = Some(Set {
            made: planned.made,
            first: planned.first,
            replicas: planned.replicas,
            version,
            owner: planned.owner,
        });
        world.check_readable()
    }

    fn matching_claim(&mut self, claim: Claim, ordinal: u32, uid: &str, version: &str) -> Option<&mut ClaimObject> {
        let object = self.world.claim_mut(claim, ordinal);
        object.filter(|object| object.uid.to_string() == uid && object.version.to_string() == version)
    }

    fn delete_volume(&mut self, claim: Claim, ordinal: u32, uid: &str, version: &str) -> Result<(), Violation> {
        let Some(object) = self.matching_claim(claim, ordinal, uid, version) else { return Ok(()) };
        object.deleting = true;
        object.version += 1;
        self.world.check_old_volume(ordinal)?;
        let disk_id = match claim {
            Claim::Data => self.world.volumes.get(&ordinal).map(Volume::disk_id),
            Claim::Wal => self.world.logs.get(&ordinal).and_then(|log| log.of.clone()),
        };
        match disk_id.and_then(|disk_id| self.world.configured(&disk_id)) {
            Some(member) => self.check_deletion(&format!("a volume of member {}", member.id)),
            None => Ok(()),
        }
    }

    fn delete_pod(&mut self, ordinal: u32, uid: &str, version: &str) -> Result<(), Violation> {
        let is_it = |pod: &Pod| pod.uid.to_string() == uid && pod.version.to_string() == version;
        if self.world.pods.get(&ordinal).is_some_and(is_it) {
            let (had, voters) = (self.world.has_quorum(&self.world.voters()), self.world.voters());
            *self.world = self.world.with_pod_deleted(ordinal);
            // A single member cannot be recreated without downtime.
            let is_alone = self.planned.is_turn && voters.len() == 1;
            if had && !is_alone && !voters.is_empty() && !self.world.has_quorum(&voters) {
                return violation(format!("deleting pod {ordinal} takes the quorum away"));
            }
        }
        Ok(())
    }
}
