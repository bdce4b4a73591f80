//! Transitions of the model that do not involve the operator: Kubernetes' own steps, faults, and user actions.

use crate::crd::VolumePolicy;
use crate::crd::raft::Timers;
use crate::desired::claim::Claim;

use super::acts::ENDING;
use super::{ClaimObject, Content, Log, Node, Owner, Pod, Set, Volume, World};

/// Twice what profile LowLatency has, so that the order of pushes matters.
const SLOW: Timers = Timers { heartbeat_milliseconds: 500, election_milliseconds: 5_000 };

impl World {
    /// Steps that Kubernetes could take next, one ordinal at a time.
    pub fn environment(&self) -> Vec<World> {
        let mut next = self.disruption_steps();
        next.extend(self.without_orphans());
        if let Some(set) = self.set.filter(|set| self.is_owned(set.owner)) {
            let absent = (0..set.replicas).filter(|ordinal| !self.pods.contains_key(ordinal));
            next.extend(absent.filter_map(|ordinal| self.with_pod(ordinal, set)));
        }
        for (ordinal, pod) in &self.pods {
            let kept = self.set.is_some_and(|set| set.owner == pod.owner && *ordinal < set.replicas);
            if !kept && !pod.deleting {
                next.push(self.with_pod_deleted(*ordinal));
            }
        }
        let deleted = self.claims().filter(|(_, ordinal, claim)| claim.deleting && !self.pods.contains_key(ordinal));
        next.extend(deleted.map(|(claim, ordinal, _)| self.without_volume(claim, ordinal)));
        next.extend(self.with_expanded_volume());
        next
    }

    /// The driver expands a volume to its requested size.
    fn with_expanded_volume(&self) -> Option<World> {
        let mut world = self.clone();
        let small = world.volumes.values_mut().map(|volume| &mut volume.claim).find(|one| one.size.0 > one.size.1)?;
        small.size.1 = small.size.0;
        Some(world)
    }

    fn is_owned(&self, owner: Owner) -> bool {
        self.exists && self.owner == owner
    }

    /// The garbage collector deletes the children of a deleted object. CA Secrets have no owner reference.
    fn without_orphans(&self) -> Option<World> {
        use crate::observed::Child;
        let mut world = self.clone();
        world
            .children
            .retain(|child, owner| self.is_owned(*owner) || matches!(child, Child::Secret(kind) if kind.is_retained()));
        world.set = self.set.filter(|set| self.is_owned(set.owner));
        world.budget = self.budget.filter(|(_, owner)| self.is_owned(*owner));
        let changed = (world.children.len(), world.set, world.budget) != (self.children.len(), self.set, self.budget);
        changed.then_some(world)
    }

    fn with_pod(&self, ordinal: u32, Set { owner, made, .. }: Set) -> Option<World> {
        if self.has_terminating_claim(ordinal) {
            return None;
        }
        let mut world = self.clone();
        let is_stranded = self.volumes.get(&ordinal).is_some_and(|volume| volume.claim.node != Node::Up);
        let node = if is_stranded { Node::Absent } else { Node::Up };
        world.pods_made += 1;
        world.pods.insert(
            ordinal,
            Pod {
                uid: world.pods_made,
                version: 1,
                made,
                owner,
                serving: true,
                draining: false,
                deleting: false,
                node,
            },
        );
        let template = self.record.as_ref().map_or(&self.desired.template, |(record, _)| &record.template);
        // Flags seed an empty directory only.
        let (timers, limits) = ((None, template.timers), (None, template.limits));
        let is_aside = self.volumes.get(&ordinal).is_some_and(|volume| matches!(volume.content, Content::SetAside(_)));
        let has_all = Claim::ALL
            .into_iter()
            .all(|claim| self.has_claim(claim, ordinal) || claim == Claim::Wal && self.desired.storage.wal.is_none());
        let uid = if is_aside || !has_all { world.uid() } else { 0 };
        let fresh = Volume { claim: ClaimObject::new(uid), disk: uid, content: Content::Empty, timers, limits };
        let volume = world.volumes.entry(ordinal).or_insert(fresh);
        if is_aside {
            (volume.claim.uid, volume.claim.marked) = (uid, uid);
            *volume = Volume { claim: volume.claim.clone(), disk: uid, content: Content::Empty, timers, limits };
        }
        if self.desired.storage.wal.is_some() {
            let log = world.logs.entry(ordinal).or_insert(Log { claim: ClaimObject::new(uid), of: None });
            log.of = log.of.take().filter(|_| !is_aside);
        }
        world.elect();
        Some(world)
    }

    /// The pod is gone; its volume stays.
    pub fn without_pod(&self, ordinal: u32) -> World {
        let mut world = self.clone();
        world.pods.remove(&ordinal);
        world.elect();
        world
    }

    /// The pod and one of its volumes are permanently lost.
    pub fn without_disk(&self, claim: Claim, ordinal: u32) -> World {
        self.without_pod(ordinal).without_volume(claim, ordinal)
    }

    fn without_volume(&self, claim: Claim, ordinal: u32) -> World {
        let mut world = self.clone();
        match claim {
            Claim::Data => {
                world.volumes.remove(&ordinal);
                world.fences.remove(&ordinal);
            }
            Claim::Wal => drop(world.logs.remove(&ordinal)),
        }
        world
    }

    /// All PVCs, with their ordinals.
    pub fn claims(&self) -> impl Iterator<Item = (Claim, u32, &ClaimObject)> {
        let data = self.volumes.iter().map(|(ordinal, volume)| (Claim::Data, *ordinal, &volume.claim));
        data.chain(self.logs.iter().map(|(ordinal, log)| (Claim::Wal, *ordinal, &log.claim)))
    }

    /// A user deletes the record's ConfigMap.
    pub fn without_record(&self) -> World {
        World { record: None, ..self.clone() }
    }

    /// All volumes are restored from copies, including their PVC annotations.
    pub fn restored(&self) -> World {
        let mut world = World { copied: true, ..self.clone() };
        let data = world.volumes.values_mut().map(|volume| &mut volume.claim);
        for claim in data.chain(world.logs.values_mut().map(|log| &mut log.claim)) {
            world.next_uid += 1;
            claim.uid = world.next_uid;
        }
        world
    }

    /// The spec requests another size.
    pub fn resized(&self, replicas: u32) -> World {
        let mut world = self.clone();
        world.desired.replicas = replicas;
        world.replicas_min = world.replicas_min.min(replicas);
        world
    }

    /// The spec requests other timers and limits.
    pub fn retuned(&self) -> World {
        let mut world = self.clone();
        let first = crate::plan::fixture::desired(1);
        let is_first = self.desired.timers == first.timers;
        world.desired.timers = if is_first { SLOW } else { first.timers };
        world.desired.limits.txn_ops_max =
            if is_first { first.limits.txn_ops_max * 2 } else { first.limits.txn_ops_max };
        (world.desired.template.timers, world.desired.template.limits) = (world.desired.timers, world.desired.limits);
        world
    }

    /// The spec requests another version.
    pub fn edited(&self, version: &str) -> World {
        let mut world = self.clone();
        world.desired.template.version = version.to_owned();
        world
    }

    /// The user pauses or resumes the cluster.
    pub fn paused(&self) -> World {
        let mut world = self.clone();
        world.desired.paused = !self.desired.paused;
        world
    }

    /// The user toggles `spec.hibernated`.
    pub fn turned(&self) -> World {
        let mut world = self.clone();
        world.desired.hibernated = !self.desired.hibernated;
        world
    }

    /// The spec requests larger volumes.
    pub fn enlarged(&self) -> World {
        let mut world = self.clone();
        world.desired.storage.size = "2Gi".to_owned();
        world
    }

    /// The peer certificate, if there is one, is about to expire.
    pub fn ending(&self) -> World {
        World { expires: self.children.contains_key(&ENDING), ..self.clone() }
    }

    /// The user deletes the object. Without a finalizer it disappears immediately.
    pub fn deleted(&self) -> World {
        let mut world = self.clone();
        world.desired.deleting = true;
        world.exists = self.finalizer;
        world
    }

    /// The user recreates the object, with or without adopting the retained volumes.
    pub fn created_again(&self, adopts: bool) -> World {
        let mut world = self.clone();
        world.owner += 1;
        world.exists = true;
        (world.finalizer, world.status) = (false, None);
        let recorded = self.record.as_ref().map(|(record, _)| record.cluster_id);
        let cluster = recorded.or_else(|| self.raft.as_ref().map(|raft| raft.cluster_id));
        let desired = &mut world.desired;
        (desired.deleting, desired.uid, desired.adopt) = (false, uid(world.owner), cluster.filter(|_| adopts));
        desired.storage.when_deleted = VolumePolicy::Retain;
        world
    }
}

/// UID of an object.
pub fn uid(owner: Owner) -> String {
    format!("uid-{owner}")
}
