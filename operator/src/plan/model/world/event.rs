//! What happens to the model from outside: faults, and the actions of users.

use jiff::Timestamp;

use crate::crd::VolumePolicy;
use crate::crd::raft::Timers;
use crate::desired::claim::Claim;
use crate::observed::{OperationRequest, Task};
use crate::plan::fixture;

use super::api_server::ENDING;
use super::environment::uid;
use super::{Node, World};

/// Twice what profile LowLatency has, so that the order of pushes matters.
const SLOW: Timers = Timers { heartbeat_milliseconds: 500, election_milliseconds: 5_000 };

/// A fault, or the action of a user. Pods and PVCs are given by their ordinal.
pub enum Event {
    /// The pod and one of its volumes are permanently lost.
    LoseDisk(Claim, u32),
    /// The node of a pod fails, with the local volume on it. Kubernetes notices immediately: no operator can guard the time until it does.
    FailNode(u32, Node),
    /// The peer certificate, if there is one, is about to expire.
    AgeCertificate,
    /// `kubectl delete pvc --wait=false`.
    DeleteClaim(Claim, u32),
    /// The record's ConfigMap is deleted.
    DeleteRecord,
    /// All volumes are restored from copies, including their PVC annotations.
    CopyVolumes,
    /// The spec requests this number of members.
    Scale(u32),
    /// The spec requests this version.
    Update(&'static str),
    /// The spec requests other timers and limits.
    Retune,
    /// The spec requests larger volumes.
    Expand,
    TogglePause,
    ToggleHibernation,
    /// A `QuorateOperation` is created.
    Request(Task),
    DeleteRequests,
    /// The object is deleted. Without a finalizer it disappears immediately.
    Delete,
    /// The object is recreated, with or without adopting the retained volumes.
    Recreate {
        adopts: bool,
    },
}

impl World {
    pub fn after(&self, event: Event) -> World {
        let mut world = self.clone();
        match event {
            Event::LoseDisk(claim, ordinal) => return self.without_pod(ordinal).without_volume(claim, ordinal),
            Event::FailNode(ordinal, node) => {
                if node == Node::Absent {
                    world = self.without_pod(ordinal);
                }
                world.pods.entry(ordinal).and_modify(|pod| pod.node = node);
                world.volumes.entry(ordinal).and_modify(|volume| volume.claim.node = node);
                world.elect();
                return world.recounted();
            }
            Event::AgeCertificate => world.expires = self.children.contains_key(&ENDING),
            Event::DeleteClaim(claim, ordinal) => {
                if let Some(object) = world.claim_mut(claim, ordinal) {
                    (object.deleting, object.version) = (true, object.version + 1);
                }
            }
            Event::DeleteRecord => world.record = None,
            Event::CopyVolumes => {
                world.copied = true;
                let data = world.volumes.values_mut().map(|volume| &mut volume.claim);
                for claim in data.chain(world.logs.values_mut().map(|log| &mut log.claim)) {
                    world.next_uid += 1;
                    claim.uid = world.next_uid;
                }
            }
            Event::Scale(replicas) => {
                (world.desired.replicas, world.replicas_min) = (replicas, self.replicas_min.min(replicas));
            }
            Event::Update(version) => world.desired.template.version = version.to_owned(),
            Event::Retune => {
                let (first, desired) = (fixture::desired(1), &mut world.desired);
                (desired.timers, desired.limits.txn_ops_max) = match desired.timers == first.timers {
                    true => (SLOW, first.limits.txn_ops_max * 2),
                    false => (first.timers, first.limits.txn_ops_max),
                };
                (desired.template.timers, desired.template.limits) = (desired.timers, desired.limits);
            }
            Event::Expand => world.desired.storage.size = "2Gi".to_owned(),
            Event::TogglePause => world.desired.paused = !self.desired.paused,
            Event::ToggleHibernation => world.desired.hibernated = !self.desired.hibernated,
            Event::Request(task) => world.requests.push(OperationRequest {
                name: format!("request-{}", self.requests.len()),
                uid: format!("request-uid-{}", self.requests.len()),
                resource_version: "1".to_owned(),
                created_at: Some(Timestamp::UNIX_EPOCH),
                is_owned: true,
                kept: None,
                task,
                status: None,
            }),
            Event::DeleteRequests => world.requests.clear(),
            Event::Delete => (world.desired.deleting, world.exists) = (true, self.finalizer),
            Event::Recreate { adopts } => {
                (world.owner, world.exists, world.finalizer, world.status) = (self.owner + 1, true, false, None);
                let recorded = self.record.as_ref().map(|(record, _)| record.cluster_id);
                let cluster = recorded.or_else(|| self.raft.as_ref().map(|raft| raft.cluster_id));
                let desired = &mut world.desired;
                (desired.deleting, desired.uid, desired.adopt) = (false, uid(world.owner), cluster.filter(|_| adopts));
                desired.storage.when_deleted = VolumePolicy::Retain;
            }
        }
        world
    }
}
