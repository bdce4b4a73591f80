//! Tests of an in-place restore, stage by stage.

use jiff::Timestamp;
use serde_json::json;

use super::*;
use crate::backup::fixture::asks;
use crate::desired::Desired;
use crate::observed::{Configuration, FollowReport, ObservedContinuousBackup, ObservedJob, ObservedPod};
use crate::plan::request::tests::{asked, shown};
use crate::plan::{first_ordinal, fixture, plan, statefulset_replicas};

const SPARE: u32 = 3;
const RESTORED: id::Id = id::Id(0xc7);

/// A cluster of three members, and a request to restore it.
struct World {
    desired: Desired,
    observed: Observed,
}

impl World {
    fn new(cluster: id::Id) -> Self {
        let restore = serde_json::from_value(json!({"clusterID": cluster.to_string(), "backup": {}})).unwrap();
        let (mut desired, observed) = asked(3, [Task::Restore(restore)]);
        desired.backup = Some(asks("0 0 * * *"));
        desired.backup.as_mut().unwrap().continuous = false;
        Self { desired, observed }
    }

    /// Applies the writes to the record and the request, and returns the first other step.
    fn step(&mut self) -> Step {
        for _ in 0..20 {
            match plan(&self.desired, &self.observed, Timestamp::UNIX_EPOCH, 7).step {
                Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } => {
                    self.observed.orders[0].status = Some(*status)
                }
                Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } => {
                    let record = Box::new(Record::parse(&record.to_text()).unwrap());
                    self.observed.record = ObservedRecord::Present { record, resource_version };
                }
                step => return step,
            }
        }
        panic!("the writes do not end")
    }

    fn act(&mut self) -> Option<Action> {
        if let Step::Act { action, .. } = self.step() { Some(action) } else { None }
    }

    fn stage(&self) -> Option<RestoreStage> {
        self.observed.record.record()?.restore.as_ref().map(|restore| restore.stage)
    }

    fn pods(&self) -> std::ops::Range<u32> {
        first_ordinal(&self.desired, &self.observed)..statefulset_replicas(&self.desired, &self.observed)
    }

    /// Starts the restore, and finishes its Job.
    fn staged(state: JobState) -> Self {
        let mut world = Self::new(fixture::CLUSTER);
        assert!(matches!(world.act(), Some(Action::RestoreInPlace { ordinal: SPARE, seen_revision: 1, .. })));
        assert_eq!(world.pods(), 0..3);
        world.observed.volumes.insert(SPARE, ObservedVolume { marked: None, ..fixture::volume(SPARE) });
        let (uid, owner_uid, made_of) = ("job".to_owned(), world.desired.uid.clone(), "uid-0".to_owned());
        world.observed.restoration = Some(ObservedJob { uid, owner_uid, deleting: false, made_of, state });
        world
    }

    /// The restored pod is waiting for adoption, and the old pods still run.
    fn switching() -> Self {
        let mut world = Self::staged(JobState::Complete { said: Some(r#"{"name":"b","revision":9}"#.to_owned()) });
        assert_eq!((world.act(), world.pods()), (None, SPARE..SPARE + 1));
        let member_id = Some(id::bootstrap_member_id(&world.desired.peer_url(SPARE), "uid-0"));
        let state = MemberState {
            phase: MemberPhase::AwaitingAdoption,
            cluster_id: Some(RESTORED),
            member_id,
            leader_id: member_id,
            ..fixture::state(&world.desired, SPARE, 1)
        };
        world.observed.pods.insert(SPARE, fixture::pod(SPARE));
        world.observed.members.insert(SPARE, fixture::responding(state));
        world
    }

    fn stop_old_pods(&mut self) {
        self.observed.pods.retain(|ordinal, _| *ordinal == SPARE);
        self.observed.members.retain(|ordinal, _| *ordinal == SPARE);
        self.observed.configuration = None;
    }

    /// Performs the deletions of Jobs and PVCs and the annotation of PVCs. Returns the ordinals whose PVCs were deleted.
    fn clean_up(&mut self) -> Vec<u32> {
        let mut deleted = Vec::new();
        loop {
            match self.act() {
                Some(Action::DeleteRestoration { .. }) => self.observed.restoration = None,
                Some(Action::MarkVolume { ordinal, mark, .. }) => {
                    self.observed.volumes.get_mut(&ordinal).unwrap().marked = Some(mark)
                }
                Some(Action::DeleteVolume { ordinal, .. }) => {
                    deleted.extend(self.observed.volumes.remove(&ordinal).map(|_| ordinal))
                }
                _ => return deleted,
            }
        }
    }
}

#[test]
fn old_volumes_are_deleted_only_after_the_restored_member_served_a_read() {
    let mut world = World::switching();
    assert_eq!(world.act(), None, "it is not adopted while an old member runs");
    world.stop_old_pods();
    assert_eq!(world.act(), Some(Action::Adopt { ordinal: SPARE, cluster_id: RESTORED }));
    fixture::state_of(&mut world.observed, SPARE).phase = MemberPhase::Running;
    assert_eq!((world.clean_up(), world.stage()), (vec![], Some(RestoreStage::Cleanup)));

    let mut member = fixture::running(&world.desired, 4).configuration.unwrap().members.remove(3);
    member.id = world.observed.record.record().unwrap().founder.member_id;
    world.observed.configuration = Some(Configuration { cluster_id: RESTORED, index: 1, members: vec![member] });
    assert_eq!((world.clean_up(), world.stage()), (vec![0, 1, 2], Some(RestoreStage::Moving)));
    let (phase, _, message) = shown(&world.observed);
    assert!(phase == OperationPhase::Complete && message.starts_with("restored b up to revision 9."), "{message}");
    let joining = world.observed.record.record().unwrap().operation.as_ref().map(|operation| operation.ordinal);
    assert_eq!((joining, world.pods()), (Some(2), 2..4), "the other pods are placed after the spare one has left");
}

#[test]
fn old_members_run_until_continuous_backup_has_stored_their_data() {
    let mut world = World::staged(JobState::Complete { said: None });
    world.desired.backup.as_mut().unwrap().continuous = true;
    for (behind_seconds, expected) in
        [(None, RestoreStage::Staging), (Some(60), RestoreStage::Staging), (Some(3), RestoreStage::Switching)]
    {
        let report = Some(FollowReport { behind_seconds, ..FollowReport::default() });
        world.observed.continuous = Some(ObservedContinuousBackup { report, ..ObservedContinuousBackup::default() });
        world.step();
        assert_eq!(world.stage(), Some(expected), "{behind_seconds:?}");
    }
}

#[test]
fn pause_during_the_switch_is_reported_as_a_stall() {
    let mut world = World::switching();
    world.desired.paused = true;
    assert!(matches!(world.step(), Step::Stall(stall) if stall.message.contains("quorate.io/paused")));
    assert!(world.observed.orders[0].status.as_ref().unwrap().message.contains("paused"));
}

#[test]
fn failed_job_leaves_the_cluster_as_it_was() {
    let job_report = Some(r#"{"reason":"Damaged","message":"a part is corrupt"}"#.to_owned());
    let mut world = World::staged(JobState::Failed { said: job_report, why: String::new() });
    assert_eq!((world.clean_up(), world.stage(), world.pods()), (vec![SPARE], None, 0..3));
    let (phase, _, message) = shown(&world.observed);
    assert!(phase == OperationPhase::Failed && message.ends_with("a part is corrupt"), "{message}");
}

#[test]
fn deleted_request_aborts_the_restore_until_the_restored_member_may_have_served() {
    let mut world = World::switching();
    world.observed.orders.clear();
    assert_eq!((world.clean_up(), world.stage(), world.pods()), (vec![], Some(RestoreStage::Aborting), 0..3));

    let mut world = World::switching();
    world.stop_old_pods();
    world.step();
    world.observed.orders.clear();
    assert!(matches!(world.act(), Some(Action::Adopt { .. })));
    world.observed.volumes.get_mut(&SPARE).unwrap().deleting = true;
    assert_eq!((world.clean_up(), world.stage(), world.pods()), (vec![], Some(RestoreStage::Aborting), 0..3));
}

#[test]
fn old_pod_on_an_unreachable_node_stalls_the_switch() {
    let mut world = World::switching();
    world.stop_old_pods();
    let grace_ends_at = Some(Timestamp::UNIX_EPOCH - jiff::SignedDuration::from_mins(1));
    world.observed.pods.insert(1, ObservedPod { deleting: true, grace_ends_at, ..fixture::pod(1) });
    assert!(world.step().stalled().is_some_and(|stall| stall.message.contains("kubectl delete pod main-1 --force")));
}

#[test]
fn request_for_an_earlier_cluster_restores_nothing() {
    let mut world = World::new(RESTORED);
    assert_eq!((world.act(), shown(&world.observed).1), (None, "AnotherCluster"));
}

#[test]
fn restore_needs_no_quorum_and_avoids_retained_volumes() {
    let mut world = World::new(fixture::CLUSTER);
    (world.observed.members, world.observed.configuration) = Default::default();
    world.observed.volumes.insert(4, fixture::volume(4));
    assert!(matches!(world.act(), Some(Action::RestoreInPlace { ordinal: 5, .. })));
}

#[test]
fn a_serving_cluster_is_not_stopped_while_a_node_may_be_dead() {
    for (node, problem, has_quorum, expected) in [
        (Some("dead"), "", true, RestoreStage::Staging),
        (Some("dead"), "", false, RestoreStage::Switching),
        (Some("alive"), "ImagePullBackOff", true, RestoreStage::Switching),
        (None, "", true, RestoreStage::Switching),
    ] {
        let mut world = World::staged(JobState::Complete { said: None });
        world.observed.members.remove(&1);
        world.observed.configuration.take_if(|_| !has_quorum);
        world
            .observed
            .pods
            .insert(1, ObservedPod { node: node.map(str::to_owned), trouble: problem.to_owned(), ..fixture::pod(1) });
        world.step();
        assert_eq!(world.stage(), Some(expected), "{node:?}, {has_quorum}");
    }
}

#[test]
fn users_in_an_unwatched_namespace_prevent_a_restore() {
    let mut world = World::new(fixture::CLUSTER);
    world.desired.auth =
        serde_json::from_value(json!({"allowedNamespaces": [{"name": "shop", "root": true}]})).unwrap();
    world.desired.platform.watched_namespaces = vec![world.desired.namespace.clone()];
    world.step();
    let status = world.observed.orders[0].status.as_ref().unwrap();
    assert!(shown(&world.observed).0 == OperationPhase::Failed && format!("{status:?}").contains("namespace shop"));
}
