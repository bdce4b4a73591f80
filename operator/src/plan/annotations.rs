//! Maintains the metadata of objects that outlive their `QuorateCluster`. PVCs are annotated with their member. GitOps
//! tracking labels are removed, because the objects are in no repository and the next sync would prune them.

use crate::record::Record;

use super::facts::has_its_claims;
use super::{Action, Context, Step, bootstrap, rebind};

/// Precondition: `identity` has checked that the record is ours.
pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let record = context.observed.record.record()?;
    tracked(context).or_else(|| unmarked(context, record)).or_else(|| rebind::remember(context))
}

fn tracked(context: Context<'_>) -> Option<Step> {
    let tracked = context.observed.tracked.first()?;
    Some(Step::act(Action::Untrack(tracked.clone()), "a GitOps tool would otherwise prune it"))
}

/// Restores missing PVC annotations, from which a lost record is rebuilt.
fn unmarked(context: Context<'_>, record: &Record) -> Option<Step> {
    let mut recorded = record.members.iter().filter(|one| has_its_claims(context.observed, one.ordinal, &one.disk));
    recorded.find_map(|member| bootstrap::mark(context, record.cluster_id, member.ordinal, &member.disk))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::{Observed, ObservedVolume, Tracked};
    use crate::plan::{fixture, plan};

    #[test]
    fn retained_objects_lose_gitops_labels_and_get_their_annotations_back() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        let step = |observed: &Observed| plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step;
        observed.tracked = vec![Tracked::Record];
        assert!(matches!(step(&observed), Step::Act { action: Action::Untrack(Tracked::Record), .. }));
        observed.tracked.clear();
        observed.volumes.get_mut(&2).unwrap().marked = None;
        assert!(matches!(step(&observed), Step::Act { action: Action::MarkVolume { ordinal: 2, .. }, .. }));
        observed.volumes.insert(2, ObservedVolume { names_claim: false, ..fixture::volume(2) });
        let marks = step(&observed);
        assert!(
            matches!(marks, Step::Act { action: Action::MarkVolume { ordinal: 2, .. }, .. }),
            "by an earlier release"
        );
        // A PVC other than the recorded one is not annotated.
        observed.volumes.get_mut(&2).unwrap().uid = "pvc-new".to_owned();
        observed.members.insert(2, fixture::awaiting(&desired, 2, "disk-new"));
        assert!(!matches!(step(&observed), Step::Act { action: Action::MarkVolume { .. }, .. }));
    }
}
