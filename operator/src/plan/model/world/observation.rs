//! Builds the operator's observation of the model.

use std::collections::BTreeMap;

use crate::desired::Template;
use crate::desired::claim::Claim;
use crate::observed::{
    Child, Configuration, ConfiguredMember, Drift, MemberPhase, MemberState, Observed, ObservedCa, ObservedMember,
    ObservedPod, ObservedRecord, ObservedStatefulSet, ObservedVolume, Progress, VolumeAnnotations,
};
use crate::plan::{budget, first_ordinal, fixture, must_await_users, statefulset_replicas};
use crate::tls;

use super::api_server::ENDING;
use super::environment::uid;
use super::{ClaimObject, Content, FAILING, LEVEL, Node, Owner, Pod, Set, VERSIONS, World, made};

impl World {
    /// The observed state. One member may fail to respond.
    pub fn observe(&self, silent: Option<u32>) -> Observed {
        let mut observed = fixture::nothing();
        observed.finalizer = self.finalizer;
        observed.status_cluster_id = self.status;
        if let Some((record, version)) = &self.record {
            observed.record =
                ObservedRecord::Present { record: Box::new(record.clone()), resource_version: version.to_string() };
        }
        observed.statefulset = self.set.map(|set| ObservedStatefulSet {
            uid: format!("set-{}", set.owner),
            resource_version: set.version.to_string(),
            replicas: set.replicas,
            claim_sizes: BTreeMap::new(),
            ours: set.owner == self.owner,
            owned: true,
            deleting: false,
            lenient: set.made.lenient,
            update_revision: "r1".to_owned(),
            settled: true,
            made_of: Some(self.made_of(set)),
            retried_at: None,
            has_outdated_claims: false,
            first_ordinal: set.first,
        });
        for (ordinal, pod) in &self.pods {
            observed.pods.insert(*ordinal, ObservedPod { ready: self.is_ready(*ordinal), ..pod_seen(*ordinal, pod) });
            let seen = if pod.made.fails() || pod.node != Node::Up {
                ObservedMember::Silent { reason: "refused".to_owned() }
            } else if silent == Some(*ordinal) {
                ObservedMember::Silent { reason: "cut off".to_owned() }
            } else {
                let (draining, known_feature_level) = (pod.draining, pod.made.level());
                fixture::responding(MemberState {
                    draining,
                    known_feature_level,
                    awaits_users: pod.awaits_users,
                    auth_enabled: self.desired.auth.is_some(),
                    ..self.state(*ordinal, pod.owner)
                })
            };
            observed.members.insert(*ordinal, seen);
        }
        for (claim, ordinal, object) in self.claims() {
            let volumes = match claim {
                Claim::Data => &mut observed.volumes,
                Claim::Wal => &mut observed.wal_volumes,
            };
            volumes.insert(ordinal, seen_volume(object));
        }
        let voters = self.voters();
        // Members of a cluster other than the recorded one are not queried.
        let recorded = self.record.as_ref().map(|(record, _)| record.cluster_id);
        let is_asked = |raft: &Configuration| recorded.is_none_or(|cluster| cluster == raft.cluster_id);
        observed.configuration = self.raft.clone().filter(|raft| is_asked(raft) && self.has_quorum(&voters));
        observed.budget.closed = self.is_budget_closed();
        observed.budget.unsettled = self.budget.is_some()
            && self.budget_status.as_ref().is_some_and(|status| !status.current || !status.granted.is_empty());
        observed.deleted_nodes = self.deleted_nodes();
        observed.deleted_nodes.retain(|ordinal, _| self.pods.contains_key(ordinal));
        observed.orders = self.requests.clone();
        observed.restoration = self.observe_job();
        observed.has_await_users = self.children.contains_key(&Child::AwaitUsers);
        observed.drift = self.drift(&observed);
        observed.authorities = self.authorities();
        observed
    }

    /// Ordinals whose volume is on a deleted node, if the spec enables their replacement.
    pub(super) fn deleted_nodes(&self) -> BTreeMap<u32, String> {
        let lost = self.claims().filter(|(.., claim)| claim.node == Node::Absent && self.desired.lost_node.is_some());
        lost.map(|(_, ordinal, _)| (ordinal, format!("node{ordinal}"))).collect()
    }

    /// The fingerprint matters only when the record is lost.
    fn made_of(&self, set: Set) -> (u32, String) {
        let template = || Template { version: set.made.version.to_owned(), ..self.desired.template.clone() };
        let fingerprint = if self.record.is_none() { template().fingerprint() } else { String::new() };
        (set.made.revision, fingerprint)
    }

    fn authorities(&self) -> Vec<ObservedCa> {
        let of_child = |(child, owner): (&Child, &Owner)| match child {
            Child::Secret(kind) if kind.is_retained() => Some(ObservedCa {
                name: kind.name(&self.desired),
                uid: format!("secret-{owner}"),
                resource_version: "1".to_owned(),
                owner_uid: Some(uid(*owner)),
            }),
            _ => None,
        };
        self.children.iter().filter_map(of_child).collect()
    }

    fn drift(&self, observed: &Observed) -> Vec<Drift> {
        let adopted_from = self.record.as_ref().filter(|(record, _)| record.owner_uid == self.desired.uid);
        let adopted_from = adopted_from.and_then(|(record, _)| record.adopted_from.clone());
        let judge = |child: Child, owner: Option<Owner>, as_wanted: bool| {
            let others = owner.is_some_and(|owner| owner != self.owner);
            let is_adopted = matches!(&child, Child::Secret(_)) && owner.map(uid) == adopted_from;
            let conflict = (others && !is_adopted).then(|| "it is another's".to_owned());
            (others || !as_wanted).then(|| Drift { child, reason: "differs".to_owned(), conflict })
        };
        let secrets = tls::needed(&self.desired).into_iter().map(Child::Secret);
        let plain = secrets.chain([Child::PeersService, Child::ClientService]);
        let mut all: Vec<Drift> = plain
            .filter_map(|child| {
                let owner = self.children.get(&child).copied();
                judge(child, owner, owner.is_some())
            })
            .collect();
        if self.expires && all.iter().all(|drift| drift.child != ENDING) {
            all.insert(0, Drift { child: ENDING, reason: "it ends".to_owned(), conflict: None });
        }
        let available = budget(&self.desired, observed);
        let as_wanted = self.budget.map(|(available, _)| available) == available;
        all.extend(judge(Child::Budget, self.budget.map(|(_, owner)| owner), as_wanted));
        all.extend(judge(
            Child::AwaitUsers,
            None,
            observed.has_await_users == must_await_users(&self.desired, observed),
        ));
        let wanted = (
            first_ordinal(&self.desired, observed),
            statefulset_replicas(&self.desired, observed),
            made(&self.desired, observed),
        );
        let as_wanted = self.set.map(|set| (set.first, set.replicas, set.made)) == Some(wanted);
        all.extend(judge(Child::StatefulSet, self.set.map(|set| set.owner), as_wanted));
        all
    }

    fn state(&self, ordinal: u32, pod_owner: Owner) -> MemberState {
        let awaiting = |disk_id: &str| match fixture::awaiting(&self.desired, ordinal, disk_id) {
            ObservedMember::Answered(state) => *state,
            ObservedMember::Silent { .. } => unreachable!("the fixture answers"),
        };
        let Some(volume) = self.volumes.get(&ordinal) else { return awaiting("none") };
        let mut waiting = awaiting(&volume.disk_id());
        let (id, owner) = match volume.content {
            Content::Empty if self.has_a_foreign_log(ordinal) => {
                // It does not even have a disk id.
                return MemberState { phase: MemberPhase::Refused, disk_id: String::new(), ..waiting };
            }
            Content::Empty => return waiting,
            Content::Restored(id) => {
                return MemberState {
                    phase: MemberPhase::AwaitingAdoption,
                    cluster_id: Some(crate::crd::id::bootstrap_cluster_id(id)),
                    member_id: Some(id),
                    ..waiting
                };
            }
            Content::Tombstone(owner) | Content::SetAside(owner) => {
                return MemberState { phase: MemberPhase::Removed, owner_uid: uid(owner), ..waiting };
            }
            Content::Member(id, owner) => (id, owner),
        };
        let fence = self.fence(ordinal);
        let former = self.former.get(&id).copied();
        let raft = self.raft.as_ref().filter(|_| former.is_none());
        let cluster_id = former.or_else(|| raft.map(|raft| raft.cluster_id));
        if owner != pod_owner {
            (waiting.phase, waiting.cluster_id) = (MemberPhase::AwaitingAdoption, cluster_id);
            (waiting.fenced, waiting.fence_generation) = (fence.stands, fence.generation);
            return MemberState { member_id: Some(id), owner_uid: uid(owner), ..waiting };
        }
        if !self.has_its_log(ordinal, volume) {
            (waiting.phase, waiting.cluster_id) = (MemberPhase::Refused, cluster_id);
            return MemberState { member_id: Some(id), owner_uid: uid(owner), ..waiting };
        }
        let oldest_release = if self.level == LEVEL { VERSIONS[0] } else { FAILING };
        let progress = |member: &ConfiguredMember| Progress {
            member_id: member.id,
            match_index: 100,
            recently_active: true,
            round_trip_microseconds: 0,
        };
        let leader = self.leader.filter(|_| former.is_none() && !fence.stands);
        MemberState {
            phase: if fence.stands { MemberPhase::Fenced } else { MemberPhase::Running },
            cluster_id,
            member_id: Some(id),
            disk_id: volume.disk_id(),
            owner_uid: uid(owner),
            leader_id: leader,
            leaderless: if fence.stands { fence.leaderless } else { leader.is_none() },
            fence_generation: fence.generation,
            fenced: fence.stands,
            configuration: raft.cloned(),
            progress: raft.iter().flat_map(|raft| raft.members.iter().map(progress)).collect(),
            timers: volume.timers.1,
            timers_generation: volume.timers.0.unwrap_or(0),
            limits: volume.limits.1,
            feature_level: self.level,
            oldest_release: oldest_release.to_owned(),
            ..fixture::state(&self.desired, ordinal, 1)
        }
    }
}

fn pod_seen(ordinal: u32, pod: &Pod) -> ObservedPod {
    let (usual, unschedulable) = (fixture::pod(ordinal), pod.node == Node::Absent);
    let problem = match pod.node {
        Node::Absent => "not scheduled: volume node affinity conflict",
        _ if pod.made.fails() => "OOMKilled",
        _ => "",
    };
    ObservedPod {
        uid: pod.uid.to_string(),
        resource_version: pod.version.to_string(),
        deleting: pod.deleting,
        grace_ends_at: usual.readiness_since.filter(|_| pod.deleting),
        unschedulable,
        node: usual.node.filter(|_| !unschedulable),
        serving: pod.serving,
        edition: pod.made.revision,
        lenient: pod.made.lenient,
        trouble: problem.to_owned(),
        ..usual
    }
}

fn seen_volume(claim: &ClaimObject) -> ObservedVolume {
    ObservedVolume {
        uid: claim.uid.to_string(),
        resource_version: claim.version.to_string(),
        deleting: claim.deleting,
        lost: false,
        request: format!("{}Gi", claim.size.0),
        class: None,
        dynamic: true,
        capacity: Some(format!("{}Gi", claim.size.1)),
        growth: String::new(),
        resized_at: None,
        names_claim: true,
        metadata: None,
        copy_of: (claim.marked != claim.uid).then(|| claim.marked.to_string()),
        marked: claim.mark.as_ref().map(|(cluster_id, member_id, disk_id)| VolumeAnnotations {
            cluster_id: *cluster_id,
            member_id: *member_id,
            disk_id: disk_id.clone(),
        }),
    }
}
