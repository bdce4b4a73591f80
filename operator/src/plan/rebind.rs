//! Recognizes a member's retained PersistentVolume (PV) under a new PVC. The record identifies a volume by the UID of
//! its PVC, so the volume would otherwise count as a copy. The PV's name is not evidence: backup tools restore copies
//! under the original name.

use crate::observed::ObservedRecord;
use crate::record::{BoundVolumes, Record, RecordedMember};

use super::facts::state;
use super::{Action, Context, Step};

/// Records the PVs of the members' PVCs, and forgets those of former members.
pub(super) fn remember(context: Context<'_>) -> Option<Step> {
    let observed = context.observed;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    let bound = |claim: &str| {
        let volume = record.bound_volumes.get(claim).or_else(|| observed.bound_volumes.get(claim))?;
        Some((claim.to_owned(), volume.clone()))
    };
    let claims = record.members.iter().flat_map(|member| member.disk.claims());
    let bound_volumes: BoundVolumes = claims.filter_map(|(_, uid)| bound(uid)).collect();
    (bound_volumes != record.bound_volumes).then(|| {
        let record = Record { bound_volumes, ..(**record).clone() };
        let action = Action::write_record(record, resource_version, "the PersistentVolumes are recorded");
        Step::act(action, "the members' PVCs have changed")
    })
}

/// Moves a member to a new PVC that is bound to its original PV.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let ObservedRecord::Present { record, resource_version } = &context.observed.record else { return None };
    let (index, old, new) = record.members.iter().enumerate().find_map(|(index, member)| {
        let (old, new) = rebound_claim(context, record, member)?;
        Some((index, old, new))
    })?;
    let mut written = record.clone();
    let member = &mut written.members[index];
    for uid in std::iter::once(&mut member.disk.pvc_uid).chain(&mut member.disk.wal_pvc_uid).filter(|uid| *uid == old) {
        new.clone_into(uid);
    }
    let why = format!("a new PVC of {} is bound to the original PersistentVolume", context.desired.pod(member.ordinal));
    let volume = written.bound_volumes.remove(old)?;
    written.bound_volumes.insert(new.to_owned(), volume);
    Some(Step::act(Action::write_record(written, resource_version, "the new PVC is recorded"), why))
}

/// The UIDs of the recorded PVC and of its successor. The member must report its data directory, because an
/// administrator may have erased the PV before making it available again.
fn rebound_claim<'a>(context: Context<'a>, record: &Record, member: &'a RecordedMember) -> Option<(&'a str, &'a str)> {
    let observed = context.observed;
    state(observed, member.ordinal).filter(|state| state.disk_id == member.disk.disk_id)?;
    member.disk.claims().find_map(|(claim, old)| {
        let new = observed.claim(claim, member.ordinal).filter(|volume| volume.uid != old)?.uid.as_str();
        let original = record.bound_volumes.get(old)?.as_ref()?;
        (observed.bound_volumes.get(new)?.as_ref()? == original).then_some((old, new))
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::desired::Desired;
    use crate::observed::{MemberPhase, Observed};
    use crate::plan::{fixture, plan};

    /// Applies the planner's record writes, and returns its first other step.
    fn settle(desired: &Desired, observed: &mut Observed) -> Step {
        for _ in 0..10 {
            match plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step {
                Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } => {
                    observed.record = ObservedRecord::Present { record, resource_version };
                }
                other => return other,
            }
        }
        panic!("the record keeps changing")
    }

    /// A cluster in which the data PVC of main-1 was replaced, with the PV UIDs before and after.
    fn replaced(before: Option<&str>, after: Option<&str>) -> (Desired, Observed) {
        let desired = fixture::desired_with_wal(3);
        let mut observed = fixture::running(&desired, 3);
        observed.bound_volumes = [("pvc-1".to_owned(), before.map(str::to_owned))].into();
        assert!(matches!(settle(&desired, &mut observed), Step::Steady));
        observed.bound_volumes = [("pvc-new".to_owned(), after.map(str::to_owned))].into();
        observed.volumes.get_mut(&1).unwrap().uid = "pvc-new".to_owned();
        observed.pods.get_mut(&1).unwrap().serving = false;
        (desired, observed)
    }

    #[test]
    fn a_member_continues_on_its_original_volume_under_a_new_pvc() {
        let (desired, mut observed) = replaced(Some("pv"), Some("pv"));
        let step = settle(&desired, &mut observed);
        assert!(matches!(step, Step::Act { action: Action::SetServing { serving: true, .. }, .. }), "{step:?}");
        let record = observed.record.record().unwrap();
        assert_eq!(record.members[1].disk.claims().map(|(_, uid)| uid).collect::<Vec<_>>(), ["pvc-new", "wal-1"]);
        assert_eq!(record.bound_volumes, [("pvc-new".to_owned(), Some("pv".to_owned()))].into());
        assert_eq!(Record::parse(&record.to_text()).as_ref(), Ok(record));
    }

    #[test]
    fn another_or_unreadable_volume_still_counts_as_a_copy() {
        for (before, after) in [(Some("pv"), Some("copy")), (None, None), (Some("pv"), None), (None, Some("pv"))] {
            let (desired, mut observed) = replaced(before, after);
            let step = settle(&desired, &mut observed);
            assert_eq!(step.stalled().map(|stall| stall.reason), Some("CopiedDisk"), "{before:?} {after:?}: {step:?}");
        }
    }

    #[test]
    fn an_erased_volume_is_not_taken_for_the_original() {
        let (desired, mut observed) = replaced(Some("pv"), Some("pv"));
        let state = fixture::state_of(&mut observed, 1);
        (state.phase, state.disk_id) = (MemberPhase::AwaitingAdmission, "empty".to_owned());
        settle(&desired, &mut observed);
        assert_eq!(observed.record.record().unwrap().members[1].disk.pvc_uid, "pvc-1");
    }
}
