//! Kubernetes' own steps in the model.

use crate::desired::claim::Claim;
use crate::observed::Child;

use super::{ClaimObject, Content, Log, Node, Owner, Pod, Set, Volume, World};

impl World {
    /// Steps that Kubernetes could take next, one ordinal at a time.
    pub fn environment(&self) -> Vec<World> {
        let mut next = self.disruption_steps();
        next.extend(self.without_orphans());
        if let Some(set) = self.set.filter(|set| self.is_owned(set.owner)) {
            let absent = (set.first..set.replicas).filter(|ordinal| !self.pods.contains_key(ordinal));
            next.extend(absent.filter_map(|ordinal| self.with_pod(ordinal, set)));
        }
        for (ordinal, pod) in &self.pods {
            let kept =
                self.set.is_some_and(|set| set.owner == pod.owner && (set.first..set.replicas).contains(ordinal));
            if !kept && !pod.deleting {
                next.push(self.with_pod_deleted(*ordinal));
            }
        }
        let deleted = self.claims().filter(|(_, ordinal, claim)| claim.deleting && !self.pods.contains_key(ordinal));
        next.extend(deleted.map(|(claim, ordinal, _)| self.without_volume(claim, ordinal)));
        next.extend(self.with_expanded_volume());
        next.extend(self.job_steps());
        next.extend(self.users_step());
        next
    }

    /// The driver expands a volume to its requested size.
    fn with_expanded_volume(&self) -> Option<World> {
        let mut world = self.clone();
        let small = world.volumes.values_mut().map(|volume| &mut volume.claim).find(|one| one.size.0 > one.size.1)?;
        small.size.1 = small.size.0;
        Some(world)
    }

    pub(super) fn is_owned(&self, owner: Owner) -> bool {
        self.exists && self.owner == owner
    }

    /// The garbage collector deletes the children of a deleted object. CA Secrets have no owner reference.
    fn without_orphans(&self) -> Option<World> {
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
                awaits_users: self.children.contains_key(&Child::AwaitUsers),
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

    pub(super) fn without_volume(&self, claim: Claim, ordinal: u32) -> World {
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
}

/// UID of an object.
pub fn uid(owner: Owner) -> String {
    format!("uid-{owner}")
}
