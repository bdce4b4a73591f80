//! Backups that must complete before a version change (`spec.backup.beforeUpdate`) or before hibernation
//! (`beforeHibernation`).

use sha2::{Digest as _, Sha256};

use crate::crd::backup::{BackupPhase, ClusterBackupSpec, OF_HIBERNATION, OF_UPDATE, QuorateBackupSpec};
use crate::desired::Desired;
use crate::observed::{BackupListError, Observed};
use crate::reason::{StallReason, WaitReason};
use crate::record::Record;

use super::{Action, Context, Step};

/// A backup that must complete before an operation.
struct RequiredBackup<'a> {
    desired: &'a Desired,
    observed: &'a Observed,
    spec: &'a ClusterBackupSpec,
    /// The spec field that requires it.
    field: &'static str,
    /// Distinguishes it from the backups for earlier operations.
    key: String,
    /// The operation that waits for it, as the start of a sentence.
    next: &'static str,
}

/// The next step, if any, before the first member is updated to this template revision.
pub(super) fn of_update(context: Context<'_>, record: &Record, revision: u32) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let spec = desired.backup.as_ref().filter(|backup| backup.before_update)?;
    let has_begun = observed.pods.values().any(|pod| pod.edition == revision);
    if has_begun || record.template.version == desired.template.version {
        return None;
    }
    let (key, next) = (format!("{revision} {}", desired.template.version), "the version change starts");
    RequiredBackup { desired, observed, spec, field: OF_UPDATE, key, next }.step()
}

/// The next step, if any, before the pods are stopped for hibernation.
pub(super) fn of_hibernation(context: Context<'_>) -> Option<Step> {
    hibernation(context.desired, context.observed)?.step()
}

/// Whether hibernation is still waiting for its backup.
pub(super) fn delays_hibernation(desired: &Desired, observed: &Observed) -> bool {
    hibernation(desired, observed).is_some_and(|first| first.phase().is_none_or(|phase| !has_succeeded(phase)))
}

/// Once the StatefulSet has no replicas, no backup is required, even if the spec or the backup changes afterwards.
fn hibernation<'a>(desired: &'a Desired, observed: &'a Observed) -> Option<RequiredBackup<'a>> {
    let spec = desired.backup.as_ref().filter(|backup| backup.before_hibernation && desired.hibernated)?;
    observed.statefulset.as_ref().filter(|set| set.replicas > 0)?;
    let (key, next) = (format!("hibernation {}", desired.generation), "the cluster will hibernate");
    Some(RequiredBackup { desired, observed, spec, field: OF_HIBERNATION, key, next })
}

/// `Deleted` counts too, because later backups may have superseded this one.
fn has_succeeded(phase: BackupPhase) -> bool {
    matches!(phase, BackupPhase::Complete | BackupPhase::Deleted)
}

impl RequiredBackup<'_> {
    /// Includes the UID, because an earlier cluster of the same name may have left backups.
    fn name(&self) -> String {
        let hash = Sha256::digest(format!("{} {}", self.desired.uid, self.key));
        format!("{}-before-{}", self.desired.name, hex::encode(&hash[..4]))
    }

    /// `None` if the backup has not been created yet.
    fn phase(&self) -> Option<BackupPhase> {
        let name = self.name();
        self.observed.backups.iter().find(|made| made.name == name).map(|made| made.status.phase)
    }

    /// Creates the backup, or waits for it to complete.
    fn step(&self) -> Option<Step> {
        let (Self { field, next, spec, .. }, name) = (self, self.name());
        if let Some(BackupListError { why, may_pass }) = &self.observed.unread_backups {
            let message = format!("{next} only after a successful backup: {}", why.message);
            return Some(if *may_pass {
                Step::wait(WaitReason::AwaitBackup, message)
            } else {
                Step::stall(StallReason::BackupFailed, message)
            });
        }
        let Some(made) = self.observed.backups.iter().find(|made| made.name == name) else {
            let spec = Box::new(QuorateBackupSpec {
                cluster: self.desired.name.clone(),
                destination: Some(spec.destination.clone()),
                retention: spec.retention.clone(),
                etcd_snapshot: spec.etcd_snapshot,
                schedule: Some((*field).to_owned()),
                scheduled_at: None,
                verification: None,
            });
            return Some(Step::act(Action::AskBackup { name, spec }, format!("{field} is true")));
        };
        let reported = &made.status.message;
        match made.status.phase {
            phase if has_succeeded(phase) => None,
            BackupPhase::Failed => Some(Step::stall(
                StallReason::BackupFailed,
                format!(
                    "{next} only after a successful backup, but {name} failed ({reported}). Delete this \
                     QuorateBackup to retry, or set {field} to false"
                ),
            )),
            _ if reported.is_empty() => {
                Some(Step::wait(WaitReason::AwaitBackup, format!("{next} after the backup {name}")))
            }
            _ => Some(Step::wait(WaitReason::AwaitBackup, format!("{next} after the backup {name}: {reported}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::backup::fixture::{asks, backup};
    use crate::crd::UpdateStrategy;
    use crate::observed::{Failure, ObservedBackup, ObservedMember, ObservedRecord, OperationRequest, Task};
    use crate::plan::{Stall, fixture, is_hibernating, plan, statefulset_replicas};

    /// Three members at 0.1.0 whose spec requests 0.2.0 after a backup, and the number of that template revision.
    fn outdated() -> (Desired, Observed, u32) {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let mut asked = asks("0 0 * * *");
        asked.before_update = true;
        (desired.backup, desired.template.version) = (Some(asked), "0.2.0".to_owned());
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        let revision = record.add_template_revision(desired.template.clone());
        (desired, observed, revision)
    }

    fn decide(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    /// Creates the backup that the plan requests.
    fn ask(desired: &Desired, observed: &mut Observed) {
        let Step::Act { action: Action::AskBackup { name, spec }, .. } = decide(desired, observed) else {
            panic!("{:?}", decide(desired, observed))
        };
        observed.backups.push(ObservedBackup { spec: *spec, ..backup(&name) });
    }

    fn set_phase(observed: &mut Observed, phase: BackupPhase) {
        observed.backups.last_mut().unwrap().status.phase = phase;
    }

    #[test]
    fn only_the_first_member_waits_for_a_successful_backup() {
        let (desired, mut observed, revision) = outdated();
        ask(&desired, &mut observed);
        let made = &observed.backups[0];
        assert!(made.name.starts_with("main-before-"), "{}", made.name);
        assert_eq!(made.spec.schedule.as_deref(), Some("spec.backup.beforeUpdate"));
        set_phase(&mut observed, BackupPhase::Running);
        let Step::Wait { reason: "AwaitBackup", message } = decide(&desired, &observed) else { panic!("it waits") };
        assert!(message.starts_with("the version change starts after the backup"), "{message}");
        set_phase(&mut observed, BackupPhase::Failed);
        let Step::Stall(stall) = decide(&desired, &observed) else { panic!("a person has to look") };
        assert!(stall.message.ends_with("set spec.backup.beforeUpdate to false"), "{}", stall.message);
        set_phase(&mut observed, BackupPhase::Complete);
        let why = Failure { reason: "NotRead".to_owned(), message: "nobody answers".to_owned() };
        let unread = |may_pass| {
            let unread_backups = Some(BackupListError { why: why.clone(), may_pass });
            decide(&desired, &Observed { backups: Vec::new(), unread_backups, ..observed.clone() })
        };
        let Step::Wait { reason: "AwaitBackup", message } = unread(true) else { panic!("it may be there") };
        assert!(message.ends_with("only after a successful backup: nobody answers"), "{message}");
        let Step::Stall(Stall { reason: "BackupFailed", message }) = unread(false) else {
            panic!("a person has to help")
        };
        assert!(message.ends_with("only after a successful backup: nobody answers"), "{message}");
        let begins = |step| matches!(step, Step::Act { action: Action::WriteRecord { .. }, .. });
        assert!(begins(decide(&desired, &observed)), "the update begins");
        observed.backups.clear();
        observed.pods.get_mut(&2).unwrap().edition = revision;
        let step = decide(&desired, &observed);
        assert!(!matches!(step, Step::Act { action: Action::AskBackup { .. }, .. }), "{step:?}");
    }

    #[test]
    fn member_that_is_down_waits_for_the_backup_unless_quorum_depends_on_it() {
        let (desired, mut observed, revision) = outdated();
        let pod = observed.pods.get_mut(&2).unwrap();
        (pod.ready, pod.trouble) = (false, "ImagePullBackOff".to_owned());
        observed.members.insert(2, ObservedMember::Silent { reason: "refused".to_owned() });
        ask(&desired, &mut observed);
        assert!(matches!(decide(&desired, &observed), Step::Wait { reason: "AwaitBackup", .. }));
        observed.configuration = None;
        let Step::Act { action: Action::WriteRecord { record, .. }, .. } = decide(&desired, &observed) else {
            panic!("nothing can be backed up: {:?}", decide(&desired, &observed))
        };
        assert_eq!(record.editions.turn.map(|turn| (turn.ordinal, turn.edition)), Some((2, revision)));
    }

    #[test]
    fn restart_that_changes_the_version_starts_after_the_backup() {
        let (mut desired, mut observed, _) = outdated();
        desired.strategy = UpdateStrategy::Manual;
        observed.orders.push(OperationRequest {
            name: "restart".to_owned(),
            uid: "order".to_owned(),
            resource_version: "1".to_owned(),
            created_at: Some(Timestamp::UNIX_EPOCH),
            is_owned: true,
            task: Task::Restart { member: "main-1".to_owned() },
            kept: None,
            status: None,
        });
        ask(&desired, &mut observed);
        let reported = |observed: &Observed| match decide(&desired, observed) {
            Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } => status.reason,
            other => panic!("{other:?}"),
        };
        assert_eq!(reported(&observed), "Waiting");
        set_phase(&mut observed, BackupPhase::Complete);
        assert_eq!(reported(&observed), "Begun");
    }

    #[test]
    fn cluster_serves_until_its_pre_hibernation_backup_is_complete() {
        let mut asked = asks("0 0 * * *");
        asked.before_hibernation = true;
        let mut desired = Desired { hibernated: true, backup: Some(asked), ..fixture::desired(3) };
        let mut observed = fixture::running(&desired, 3);
        ask(&desired, &mut observed);
        for phase in [BackupPhase::Waiting, BackupPhase::Verifying, BackupPhase::Failed] {
            set_phase(&mut observed, phase);
            assert_eq!((is_hibernating(&desired, &observed), statefulset_replicas(&desired, &observed)), (false, 3));
        }
        assert!(matches!(decide(&desired, &observed), Step::Stall(stall) if stall.reason == "BackupFailed"));
        set_phase(&mut observed, BackupPhase::Complete);
        assert_eq!((is_hibernating(&desired, &observed), statefulset_replicas(&desired, &observed)), (true, 0));
        // An edit never wakes it.
        observed.statefulset.as_mut().unwrap().replicas = 0;
        (desired.generation, observed.backups) = (9, Vec::new());
        assert!(is_hibernating(&desired, &observed));
    }
}
