//! Adds a member, one learner at a time. The pod starts on an empty disk, which is recorded and annotated. The member
//! is then added as a learner with that disk, admitted, and promoted once it has caught up.

use crate::crd::{VolumePolicy, id};
use crate::observed::{Configuration, ConfiguredMember, MemberPhase, MemberState, ObservedRecord};
use crate::reason::{StallReason, WaitReason};
use crate::record::{Disk, Operation, Record, RemovalReason, Work};

use super::bootstrap::{self, await_pod, mark};
use super::facts::{has_caught_up, has_its_claims, state, staying};
use super::guard::{self, Guard, Votes, guard, is_removed};
use super::{
    Action, Context, MembershipChange, Step, advice, disruption, operation, remove, replace, stuck, terminating, update,
};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    go_on(context).filter(|step| !stuck::gives_way(context, step))
}

/// The next step of the current operation if it is a join, even if other work takes precedence.
pub(super) fn go_on(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let operation = record.operation.as_ref()?;
    let Work::Join { disk } = &operation.work else { return None };
    let configuration = context.observed.configuration.as_ref()?;
    let (ordinal, disk) = (operation.ordinal, disk.as_ref());
    Some(Join { context, record, resource_version, configuration, operation, ordinal, disk }.next())
}

struct Join<'a> {
    context: Context<'a>,
    record: &'a Record,
    resource_version: &'a str,
    configuration: &'a Configuration,
    operation: &'a Operation,
    ordinal: u32,
    disk: Option<&'a Disk>,
}

impl<'a> Join<'a> {
    fn next(&self) -> Step {
        let learner = self.configuration.learner();
        let is_wanted = self.ordinal < self.context.desired.replicas;
        let must_yield = replace::candidate(self.context).is_some();
        match (learner, self.disk) {
            (Some(learner), Some(disk)) if learner.id == disk.member_id => {
                if !is_wanted {
                    return self.roll_back(disk, "the spec no longer requests this member");
                }
                match self.bring_up(learner, disk) {
                    step if must_yield && self.hangs(&step) => {
                        self.roll_back(disk, "a voter must be replaced, and this learner makes no progress")
                    }
                    Step::Wait { .. } if self.blocks_an_update() => {
                        self.roll_back(disk, "a rolling update is due, and this learner makes no progress")
                    }
                    step => step,
                }
            }
            (Some(learner), _) => Step::stall(
                StallReason::UnknownMember,
                format!(
                    "learner {} is not the member that the operator is adding: remove it with `quoratectl member \
                     remove {}`",
                    learner.id, learner.id
                ),
            ),
            (None, disk) if !is_wanted || must_yield => self.give_up(disk),
            (None, disk) => self.add(disk),
        }
    }

    /// Whether the learner is stuck. Only a learner that is catching up within its deadline counts as making progress.
    fn hangs(&self, step: &Step) -> bool {
        let is_late = self.operation.deadline.is_some_and(|deadline| deadline <= self.context.now);
        match step {
            Step::Wait { reason, .. } => *reason != WaitReason::AwaitCatchUp || is_late,
            Step::Stall(_) => true,
            _ => false,
        }
    }

    /// Whether a rolling update is due while the learner's pod is pending indefinitely.
    fn blocks_an_update(&self) -> bool {
        stuck::hangs(self.context, self.operation) && update::is_under_way(self.context)
    }

    /// The steps up to adding the learner, starting with its pod.
    fn add(&self, disk: Option<&Disk>) -> Step {
        if self.context.observed.claims().any(|(_, of, volume)| of == self.ordinal && volume.deleting) {
            return remove::release_volumes(self.context, self.ordinal);
        }
        let Some(state) = state(self.context.observed, self.ordinal) else {
            return await_pod(self.context, self.ordinal);
        };
        let pod = self.context.desired.pod(self.ordinal);
        match state.phase {
            MemberPhase::AwaitingAdmission => {}
            MemberPhase::Removed => {
                // `identity` has checked that the disk belongs to this cluster. A removed member's disk keeps its old
                // owner after adoption.
                let action = Action::SetAside { ordinal: self.ordinal, owner_uid: state.owner_uid.clone() };
                return Step::act(action, "the disk belongs to a removed member");
            }
            MemberPhase::Refused => {
                return Step::stall(StallReason::DirectoryRefused, format!("{pod}: {}", state.refusal));
            }
            MemberPhase::Starting => {
                return Step::wait(WaitReason::AwaitPod, format!("{pod} is opening its data directory"));
            }
            MemberPhase::Running | MemberPhase::AwaitingAdoption | MemberPhase::Fenced => {
                return Step::stall(
                    StallReason::DiskInUse,
                    format!(
                        "{pod} must join on an empty disk, but its disk belongs to a member that is not in the \
                         configuration: {}",
                        advice::set_aside(self.context.desired, self.ordinal)
                    ),
                );
            }
        }
        let peer_url = self.context.desired.peer_url(self.ordinal);
        let member_id = id::joining_member(&peer_url, &state.disk_id, self.configuration.index);
        let found = match bootstrap::disk(self.context, self.ordinal, member_id, state.disk_id.clone()) {
            Ok(found) => found,
            Err(step) => return *step,
        };
        // Ignore the member id, which was derived from an earlier configuration index.
        match disk.filter(|disk| **disk == Disk { member_id: disk.member_id, ..found.clone() }) {
            None => self.record_disk(found),
            Some(disk) => {
                mark(self.context, self.record.cluster_id, self.ordinal, disk).unwrap_or_else(|| self.add_learner(disk))
            }
        }
    }

    fn record_disk(&self, disk: Disk) -> Step {
        let work = Work::Join { disk: Some(disk) };
        let operation = match self.disk {
            None => operation::advance(self.context, self.operation, work),
            Some(_) => operation::try_again(self.operation, work),
        };
        self.write(Some(operation), "the joining member's data directory is recorded")
    }

    fn add_learner(&self, disk: &Disk) -> Step {
        let desired = self.context.desired;
        let learner = ConfiguredMember {
            id: disk.member_id,
            name: desired.pod(self.ordinal),
            learner: true,
            disk_id: disk.disk_id.clone(),
            peer_urls: vec![desired.peer_url(self.ordinal)],
            client_urls: vec![desired.client_url(self.ordinal)],
        };
        // Invariant: at most one learner.
        assert!(self.configuration.learner().is_none());
        self.change(MembershipChange::AddLearner(learner), "its pod waits for admission")
    }

    /// Takes the learner through admission and promotion.
    fn bring_up(&self, learner: &ConfiguredMember, disk: &Disk) -> Step {
        if terminating::has_claim(self.context.observed, self.ordinal, disk) {
            return self.roll_back(disk, "the learner's PVC is terminating");
        }
        let Some(state) = state(self.context.observed, self.ordinal) else {
            return await_pod(self.context, self.ordinal);
        };
        let has_its_claims = has_its_claims(self.context.observed, self.ordinal, disk);
        let is_its_disk = state.disk_id == learner.disk_id && has_its_claims;
        match state.phase {
            MemberPhase::AwaitingAdmission if guard(Guard::DiskIdentity, is_its_disk) => Step::act(
                Action::Admit {
                    ordinal: self.ordinal,
                    member_id: learner.id,
                    disk_id: state.disk_id.clone(),
                    configuration: self.configuration.clone(),
                },
                "the membership includes the joining member's data directory",
            ),
            MemberPhase::AwaitingAdmission => {
                self.roll_back(disk, "the learner's disk is lost, and its pod has a new one")
            }
            MemberPhase::Running if state.member_id == Some(learner.id) => self.promote(learner, state),
            MemberPhase::Removed => self.roll_back(disk, "the learner's data directory is marked as removed"),
            MemberPhase::Refused if !has_its_claims => self.roll_back(disk, "the learner's WAL is lost"),
            MemberPhase::Refused => {
                Step::stall(StallReason::DirectoryRefused, format!("{}: {}", learner.name, state.refusal))
            }
            _ => Step::wait(WaitReason::AwaitPod, format!("{} is starting", learner.name)),
        }
    }

    fn promote(&self, learner: &ConfiguredMember, state: &MemberState) -> Step {
        // A voter with a full volume raises the quorum, and acknowledges no writes.
        if state.disk_full {
            let message = format!("{} is not promoted while its volume is full; see StorageHealthy", learner.name);
            return Step::wait(WaitReason::AwaitCatchUp, message);
        }
        if !has_caught_up(self.context.observed, learner.id, state) {
            return Step::wait(WaitReason::AwaitCatchUp, format!("{} is {}", learner.name, state.behind()));
        }
        if let Some(step) = super::tune::before_vote(self.context, self.record, self.ordinal, state) {
            return step;
        }
        let Context { observed, facts, .. } = self.context;
        if observed.pods.get(&self.ordinal).is_some_and(|pod| pod.deleting) {
            return Step::wait(WaitReason::AwaitPod, format!("{} is terminating", learner.name));
        }
        if let Some(step) = disruption::await_settled(self.context) {
            return step;
        }
        let before = Votes { voters: facts.voters.len(), healthy: staying(observed, facts).count() };
        let after = Votes { voters: before.voters + 1, healthy: before.healthy + 1 };
        match guard::votes(before, after) {
            Err(rejection) if !is_removed(Guard::Votes) => {
                Step::wait(WaitReason::AwaitVoters, format!("{} is not promoted: {rejection}", learner.name))
            }
            _ => self.change(MembershipChange::Promote(learner.id), "the learner has caught up"),
        }
    }

    /// Aborts the join by removing the learner from the configuration.
    fn roll_back(&self, disk: &Disk, why: &'static str) -> Step {
        let reason =
            if self.ordinal < self.context.desired.replicas { RemovalReason::DiskLost } else { RemovalReason::ScaleIn };
        let work = Work::Remove { disk: disk.clone(), reason };
        self.write(Some(operation::begin(self.context, self.ordinal, work)), why)
    }

    /// Aborts the join before the learner was added. Only the volume needs cleanup, and only if the ordinal is no
    /// longer desired. A volume on which the server found data was not created for this member, and is kept.
    fn give_up(&self, disk: Option<&Disk>) -> Step {
        let Context { desired, observed, .. } = self.context;
        let holds_data =
            |state: &MemberState| !matches!(state.phase, MemberPhase::AwaitingAdmission | MemberPhase::Starting);
        let is_foreign = disk.is_none() && state(observed, self.ordinal).is_some_and(holds_data);
        let operation = (self.ordinal >= desired.replicas && !is_foreign).then(|| {
            // The retention policy protects only volumes that held a member, and their annotations show that.
            let disk = disk.filter(|_| desired.storage.when_scaled == VolumePolicy::Delete);
            let disk = disk.cloned().unwrap_or_else(|| self.placeholder_disk());
            operation::begin(self.context, self.ordinal, Work::Retire { disk, reason: RemovalReason::ScaleIn })
        });
        self.write(operation, "the join is aborted before the member was added")
    }

    /// A placeholder for a disk that was never observed and may not exist yet. Its id matches no member, and its UID no
    /// PVC.
    fn placeholder_disk(&self) -> Disk {
        let member_id = id::joining_member(&self.context.desired.peer_url(self.ordinal), "", self.configuration.index);
        Disk { member_id, disk_id: String::new(), pvc_uid: String::new(), wal_pvc_uid: None }
    }

    fn change(&self, change: MembershipChange, why: &'static str) -> Step {
        Step::act(Action::ChangeMembership { expected_index: self.configuration.index, change }, why)
    }

    fn write(&self, operation: Option<Operation>, what: &'static str) -> Step {
        Step::act(operation::write(self.record, self.resource_version, operation, what), what)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::desired::claim::Claim;
    use crate::observed::{Observed, ObservedVolume};
    use crate::plan::{fixture, plan};

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    /// The operation after this reconcile, which must write the record.
    fn written(desired: &Desired, observed: &mut Observed) -> Option<Work> {
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(desired, observed)
        else {
            panic!("the record was to be written, not {:?}", step(desired, observed))
        };
        let work = record.operation.as_ref().map(|operation| operation.work.clone());
        observed.record = ObservedRecord::Present { record, resource_version };
        work
    }

    /// Three members whose spec briefly requested five, so that a fourth pod was about to join.
    fn reverted(policy: VolumePolicy, disk: Option<Disk>) -> (Desired, Observed) {
        let mut desired = fixture::desired_with_wal(3);
        desired.storage.when_scaled = policy;
        let mut observed = fixture::running(&desired, 3);
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(3, Work::Join { disk }));
        (desired, observed)
    }

    #[test]
    fn volumes_of_an_aborted_join_are_deleted_regardless_of_the_retention_policy() {
        use VolumePolicy::{Delete, Retain};
        for (policy, is_recorded) in [(Retain, false), (Retain, true), (Delete, false), (Delete, true)] {
            let disk = is_recorded.then(|| fixture::disk_of(&fixture::desired_with_wal(3), 3));
            let (desired, mut observed) = reverted(policy, disk);
            assert!(matches!(written(&desired, &mut observed), Some(Work::Retire { .. })), "{policy:?}");
            // The StatefulSet controller has not seen the scale-in yet, and creates the PVCs only now.
            observed.statefulset.as_mut().unwrap().settled = false;
            let waits = step(&desired, &observed);
            assert!(matches!(waits, Step::Wait { reason: "AwaitPod", .. }), "{waits:?}");
            let made = ObservedVolume { marked: None, ..fixture::volume(3) };
            observed.wal_volumes.insert(3, ObservedVolume { uid: "wal-3".to_owned(), ..made.clone() });
            observed.volumes.insert(3, made);
            for expected in Claim::ALL {
                match step(&desired, &observed) {
                    Step::Act { action: Action::DeleteVolume { claim, ordinal: 3, .. }, .. } => {
                        assert_eq!(claim, expected);
                    }
                    other => panic!("{other:?}"),
                }
                let volumes = if expected == Claim::Data { &mut observed.volumes } else { &mut observed.wal_volumes };
                volumes.get_mut(&3).unwrap().deleting = true;
            }
            observed.volumes.remove(&3);
            observed.wal_volumes.remove(&3);
            observed.statefulset.as_mut().unwrap().settled = true;
            assert_eq!(written(&desired, &mut observed), None);
            assert!(matches!(step(&desired, &observed), Step::Steady));
        }
    }

    #[test]
    fn preexisting_volume_with_data_is_kept_when_its_join_is_aborted() {
        for phase in [MemberPhase::AwaitingAdoption, MemberPhase::Refused, MemberPhase::Removed] {
            let (desired, mut observed) = reverted(VolumePolicy::Delete, None);
            observed.volumes.insert(3, ObservedVolume { marked: None, ..fixture::volume(3) });
            observed.pods.insert(3, fixture::pod(3));
            let found = MemberState { phase, refusal: "it holds data".to_owned(), ..fixture::state(&desired, 3, 3) };
            observed.members.insert(3, fixture::responding(found));
            assert_eq!(written(&desired, &mut observed), None, "{phase:?}");
        }
    }

    #[test]
    fn volumes_of_an_earlier_member_are_kept_when_the_next_join_is_aborted() {
        let (desired, mut observed) = reverted(VolumePolicy::Retain, None);
        observed.volumes.insert(3, fixture::volume(3));
        observed.wal_volumes.insert(3, ObservedVolume { uid: "wal-3".to_owned(), ..fixture::volume(3) });
        written(&desired, &mut observed);
        assert_eq!(written(&desired, &mut observed), None);
    }

    #[test]
    fn a_learner_without_data_has_not_caught_up_with_a_short_log_and_says_why() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let learner = fixture::state_of(&mut observed, 2);
        (learner.applied_index, learner.snapshot_rejection) = (0, Some("it lacks space".to_owned()));
        let learner = learner.clone();
        assert!(!has_caught_up(&observed, fixture::member(2), &learner) && learner.behind().contains("it lacks space"));
    }

    #[test]
    fn a_learner_with_a_full_volume_is_not_promoted() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        observed.configuration.as_mut().unwrap().members[2].learner = true;
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(2, Work::Join { disk: Some(fixture::disk_of(&desired, 2)) }));
        for is_full in [false, true] {
            fixture::state_of(&mut observed, 2).disk_full = is_full;
            let facts = &crate::plan::Facts::new(&desired, &observed);
            let step = go_on(Context {
                desired: &desired,
                observed: &observed,
                facts,
                now: Timestamp::UNIX_EPOCH,
                entropy: 7,
            });
            let promotes = matches!(&step, Some(Step::Act { action, .. }) if action.name() == "Promote");
            assert_eq!(promotes, !is_full, "{step:?}");
        }
    }
}
