//! Scales the number of voters to `spec.replicas`, one operation at a time.

use crate::observed::ObservedRecord;
use crate::record::{Operation, Record, RemovalReason, RestoreStage, Work};

use super::facts::{has_its_claims, vacancies};
use super::operation::{self, begin};
use super::{Context, Step, health, open_requests, rebalance, replace, size, stuck, terminating, tolerance, update};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    if update::is_between(context, record) {
        return None;
    }
    let wanted = stray_learner(context, record).or_else(|| surplus(context, record));
    let wanted = wanted.or_else(|| missing(context, record));
    let is_busy = record.operation.is_some() || update::is_under_way(context);
    let mut record = record.clone();
    stuck::postpone(context, &mut record);
    let operation = match postponed(&mut record, wanted.as_ref()) {
        Some(postponed) if is_busy && stuck::hangs(context, &postponed) => return None,
        Some(postponed) => operation::resume(context, &postponed),
        None => wanted?,
    };
    if matches!(operation.work, Work::Remove { .. }) {
        rebalance::note_scale_in(context, &mut record);
    }
    let what = match &operation.work {
        Work::Join { .. } => "a member is being added",
        Work::Remove { .. } => "a member is being removed",
        Work::Retire { .. } | Work::Update { .. } | Work::Recover { .. } => "a removed member is being cleaned up",
    };
    Some(Step::act(operation::write(&record, resource_version, Some(operation), what), what))
}

/// The postponed operation to resume: any one if there is nothing else to do, otherwise the one for the ordinal that is
/// needed next.
fn postponed(record: &mut Record, wanted: Option<&Operation>) -> Option<Operation> {
    let index = match wanted {
        Some(wanted) => record.postponed.iter().position(|one| one.ordinal == wanted.ordinal),
        None => (!record.postponed.is_empty()).then_some(0),
    }?;
    Some(record.postponed.remove(index))
}

/// Resumes the join of a learner that has no operation, which happens if the record was edited.
fn stray_learner(context: Context<'_>, record: &Record) -> Option<Operation> {
    let learner = context.observed.configuration.as_ref()?.learner()?;
    let ordinal = context.desired.ordinal(&learner.name)?;
    let disk = record.member(ordinal)?.disk.clone();
    Some(begin(context, ordinal, Work::Join { disk: Some(disk) }))
}

/// Starts removing the next voter above `spec.replicas`, unless a member below it must return first. `guard::votes`
/// would reject the removal later, and starting it would only block the repair.
fn surplus(context: Context<'_>, record: &Record) -> Option<Operation> {
    let ordinal = leaves_next(context).filter(|_| !are_needed(context))?;
    let disk = record.member(ordinal)?.disk.clone();
    Some(begin(context, ordinal, Work::Remove { disk, reason: RemovalReason::ScaleIn }))
}

/// The highest voter above `spec.replicas`. If its removal would be rejected, a surplus voter that is down goes first.
/// Otherwise none is chosen while a member is being replaced, which may restore the fault tolerance.
pub(super) fn leaves_next(context: Context<'_>) -> Option<u32> {
    let Context { desired, observed, facts, .. } = context;
    let mut unwanted = facts.voters.keys().rev().copied().filter(|ordinal| *ordinal >= desired.replicas);
    let highest = unwanted.next()?;
    let may_go = |ordinal: u32| tolerance::rejection(observed, facts, ordinal).is_none();
    if may_go(highest) {
        return Some(highest);
    }
    let away = unwanted.find(|ordinal| !health::is_ready(context, *ordinal) && may_go(*ordinal));
    let is_repairing =
        open_requests::open_replacements(observed).next().is_some() || vacancies(context).next().is_some();
    away.or_else(|| (!is_repairing).then_some(highest))
}

/// Whether the surplus members must stay until a replaced member below `spec.replicas` has rejoined. Otherwise there
/// would be fewer voters than the spec requests, and the last surplus one could never be removed. They also stay while
/// a PVC is terminating. The spare member of an in-place restore leaves as soon as one other member has its data.
pub(super) fn are_needed(context: Context<'_>) -> bool {
    let Context { desired, observed, facts, .. } = context;
    let is_moving = observed.record.record().is_some_and(|record| record.restore_at(RestoreStage::Moving).is_some());
    let wanted = if is_moving { 1 } else { desired.replicas as usize };
    facts.voters.len() <= wanted || terminating::any(observed)
}

/// Starts a join for the lowest ordinal without a voter. After a recovery, ordinals that still have old disks come
/// last, because these are the only other copies of the data.
fn missing(context: Context<'_>, record: &Record) -> Option<Operation> {
    let is_copy = |ordinal: &u32| {
        let mut left = record.postponed.iter().filter(|one| one.ordinal == *ordinal);
        left.any(|one| match &one.work {
            Work::Retire { disk, .. } => has_its_claims(context.observed, *ordinal, disk),
            _ => false,
        })
    };
    let first = size::first_ordinal(context.desired, context.observed);
    let ordinal = vacancies(context)
        .filter(|ordinal| *ordinal >= first)
        .min_by_key(is_copy)
        .filter(|_| !replace::is_imminent(context))?;
    Some(begin(context, ordinal, Work::Join { disk: None }))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{Observed, ObservedMember, OperationRequest, Task};
    use crate::plan::{Action, fixture, plan};

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    /// Five members of a spec that requests three, one of which is down.
    fn shrinking(away: u32) -> (Desired, Observed) {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 5);
        observed.members.insert(away, ObservedMember::Silent { reason: "refused".to_owned() });
        observed.pods.get_mut(&away).unwrap().ready = false;
        (desired, observed)
    }

    /// Ordinal and work of the operation after this reconcile, which must write the record.
    fn written(desired: &Desired, observed: &mut Observed) -> Option<(u32, Work)> {
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(desired, observed)
        else {
            panic!("the record was to be written, not {:?}", step(desired, observed))
        };
        let operation = record.operation.as_ref().map(|operation| (operation.ordinal, operation.work.clone()));
        observed.record = ObservedRecord::Present { record, resource_version };
        operation
    }

    /// Removes a member from the configuration, and lets the planner record that.
    fn leave(desired: &Desired, observed: &mut Observed, ordinal: u32) {
        let configuration = observed.configuration.as_mut().unwrap();
        configuration.members.retain(|member| member.id != fixture::member(ordinal));
        assert!(matches!(written(desired, observed), Some((of, Work::Retire { .. })) if of == ordinal));
    }

    #[test]
    fn member_that_is_down_is_removed_first_and_its_volume_is_deleted_with_its_pod() {
        let (desired, mut observed) = shrinking(3);
        assert!(matches!(written(&desired, &mut observed), Some((3, Work::Remove { .. }))));
        leave(&desired, &mut observed, 3);
        // Its pod would be recreated while a higher ordinal exists.
        assert!(matches!(written(&desired, &mut observed), Some((4, Work::Remove { .. }))));
        leave(&desired, &mut observed, 4);
        observed.pods.remove(&4);
        observed.members.remove(&4);
        observed.volumes.remove(&4);
        assert_eq!(written(&desired, &mut observed), None);
        assert!(matches!(written(&desired, &mut observed), Some((3, Work::Retire { .. }))));
        let goes = step(&desired, &observed);
        assert!(matches!(goes, Step::Act { action: Action::DeleteVolume { ordinal: 3, .. }, .. }), "{goes:?}");
    }

    #[test]
    fn rejected_removal_yields_to_the_replacement_of_the_member_that_is_down() {
        let (desired, mut observed) = shrinking(1);
        assert!(matches!(written(&desired, &mut observed), Some((4, Work::Remove { .. }))));
        let rejected = step(&desired, &observed);
        assert_eq!(rejected.stalled().map(|stall| stall.reason), Some("MembershipGuard"));
        observed.orders.push(OperationRequest {
            name: "replace".to_owned(),
            uid: "order".to_owned(),
            resource_version: "1".to_owned(),
            created_at: Some(Timestamp::UNIX_EPOCH),
            is_owned: true,
            task: Task::Replace { member: "main-1".to_owned(), id: fixture::member(1) },
            kept: None,
            status: None,
        });
        assert_eq!(written(&desired, &mut observed), None);
        let Step::Act { action: Action::WriteOrderStatus { status, .. }, .. } = step(&desired, &observed) else {
            panic!("it begins, and not {:?}", step(&desired, &observed))
        };
        observed.orders[0].status = Some(*status);
        let removal = written(&desired, &mut observed);
        assert!(matches!(removal, Some((1, Work::Remove { reason: RemovalReason::Asked, .. }))), "{removal:?}");
    }
}
