//! Brings the number of voters to `spec.replicas`, one operation after the other.

use crate::observed::RecordSeen;
use crate::record::{Operation, Record, RemovalReason, Work};

use super::facts::has_its_claims;
use super::operation::{self, begin};
use super::{Context, Step, order, pending, rebalance, remove, replace, terminating, update};

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let RecordSeen::Present { record, resource_version } = &context.observed.record else { return None };
    if update::is_between(context, record) {
        return None;
    }
    let wanted = stray_learner(context, record).or_else(|| surplus(context, record));
    let wanted = wanted.or_else(|| missing(context, record));
    let is_busy = record.operation.is_some() || update::is_under_way(context);
    let mut record = record.clone();
    pending::postpone(context, &mut record);
    let operation = match postponed(&mut record, wanted.as_ref()) {
        Some(postponed) if is_busy && pending::hangs(context, &postponed) => return None,
        Some(postponed) => operation::resume(context, &postponed),
        None => wanted?,
    };
    if matches!(operation.work, Work::Remove { .. }) {
        rebalance::note_scale_in(context, &mut record);
    }
    let what = match &operation.work {
        Work::Join { .. } => "a member is being added",
        Work::Remove { .. } => "a member is being removed",
        Work::Retire { .. } | Work::Update { .. } | Work::Recover { .. } => "what is left of a member is dealt with",
    };
    Some(Step::act(operation::write(&record, resource_version, Some(operation), what), what))
}

/// What had given way to a replacement goes on when nothing else is to be done, or before another member takes the place.
fn postponed(record: &mut Record, wanted: Option<&Operation>) -> Option<Operation> {
    let index = match wanted {
        Some(wanted) => record.postponed.iter().position(|one| one.ordinal == wanted.ordinal),
        None => (!record.postponed.is_empty()).then_some(0),
    }?;
    Some(record.postponed.remove(index))
}

/// A learner without an operation is one whose operation was lost with an edited record: it is taken up again.
fn stray_learner(context: Context<'_>, record: &Record) -> Option<Operation> {
    let learner = context.observed.configuration.as_ref()?.learner()?;
    let ordinal = context.desired.ordinal(&learner.name)?;
    let disk = record.member(ordinal)?.disk.clone();
    Some(begin(context, ordinal, Work::Join { disk: Some(disk) }))
}

/// The next voter above the wanted size, but not while a member that stays has to come back first: `guard::votes` would
/// refuse it later, and starting would only take the place of the repair.
fn surplus(context: Context<'_>, record: &Record) -> Option<Operation> {
    let ordinal = leaves_next(context).filter(|_| !are_needed(context))?;
    let disk = record.member(ordinal)?.disk.clone();
    Some(begin(context, ordinal, Work::Remove { disk, reason: RemovalReason::ScaleIn }))
}

/// The highest voter above the wanted size. While its removal would be refused, one that does not run goes before it, because it has to go as
/// well; and none does while a member is being replaced, which may restore the margin.
pub(super) fn leaves_next(context: Context<'_>) -> Option<u32> {
    let Context { desired, observed, facts, .. } = context;
    let mut unwanted = facts.voters.keys().rev().copied().filter(|ordinal| *ordinal >= desired.replicas);
    let highest = unwanted.next()?;
    let may_go = |ordinal: u32| remove::refusal(observed, facts, ordinal).is_none();
    if may_go(highest) {
        return Some(highest);
    }
    let away = unwanted.find(|ordinal| !update::is_ready(context, *ordinal) && may_go(*ordinal));
    let is_repairing = order::open_replacements(observed).next().is_some() || vacancies(context).next().is_some();
    away.or_else(|| (!is_repairing).then_some(highest))
}

/// Whether members above the wanted size have to stay until one that was replaced is back below it: else voters would be fewer than the spec
/// asks for, and the last one could never go. They also stay while a PVC is terminating.
pub(super) fn are_needed(context: Context<'_>) -> bool {
    context.facts.voters.len() <= context.desired.replicas as usize || terminating::any(context.observed)
}

/// Ordinals below the wanted size that have no voter.
pub(super) fn vacancies(context: Context<'_>) -> impl Iterator<Item = u32> {
    (0..context.desired.replicas).filter(move |ordinal| !context.facts.voters.contains_key(ordinal))
}

/// The lowest ordinal without a voter. After a recovery the old disks are the only other copies of the data: they go last.
fn missing(context: Context<'_>, record: &Record) -> Option<Operation> {
    let is_copy = |ordinal: &u32| {
        let mut left = record.postponed.iter().filter(|one| one.ordinal == *ordinal);
        left.any(|one| match &one.work {
            Work::Retire { disk, .. } => has_its_claims(context.observed, *ordinal, disk),
            _ => false,
        })
    };
    let ordinal = vacancies(context).min_by_key(is_copy).filter(|_| !replace::is_imminent(context))?;
    Some(begin(context, ordinal, Work::Join { disk: None }))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{MemberSeen, Observed, OrderSeen, Task};
    use crate::plan::{Action, fixture, plan};

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step
    }

    /// Five members, of which the spec asks for three, while this one does not run.
    fn shrinking(away: u32) -> (Desired, Observed) {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 5);
        observed.members.insert(away, MemberSeen::Silent { reason: "refused".to_owned() });
        observed.pods.get_mut(&away).unwrap().ready = false;
        (desired, observed)
    }

    /// Ordinal and work of what is under way after this round, which has to write the record.
    fn written(desired: &Desired, observed: &mut Observed) -> Option<(u32, Work)> {
        let Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } = step(desired, observed)
        else {
            panic!("the record was to be written, not {:?}", step(desired, observed))
        };
        let operation = record.operation.as_ref().map(|operation| (operation.ordinal, operation.work.clone()));
        observed.record = RecordSeen::Present { record, resource_version };
        operation
    }

    /// Takes a member out of the configuration, and has that recorded.
    fn leave(desired: &Desired, observed: &mut Observed, ordinal: u32) {
        let configuration = observed.configuration.as_mut().unwrap();
        configuration.members.retain(|member| member.id != fixture::member(ordinal));
        assert!(matches!(written(desired, observed), Some((of, Work::Retire { .. })) if of == ordinal));
    }

    #[test]
    fn member_that_does_not_run_leaves_first_and_its_volume_goes_when_its_pod_does() {
        let (desired, mut observed) = shrinking(3);
        assert!(matches!(written(&desired, &mut observed), Some((3, Work::Remove { .. }))));
        leave(&desired, &mut observed, 3);
        // Its pod would be made anew while there is a higher one.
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
    fn removal_that_is_refused_gives_way_to_the_replacement_of_the_member_that_is_missing() {
        let (desired, mut observed) = shrinking(1);
        assert!(matches!(written(&desired, &mut observed), Some((4, Work::Remove { .. }))));
        let refused = step(&desired, &observed);
        assert_eq!(refused.stalled().map(|stall| stall.reason), Some("MembershipGuard"));
        observed.orders.push(OrderSeen {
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
