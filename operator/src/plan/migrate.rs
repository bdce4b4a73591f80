//! Moves a cluster to volumes of another class or a smaller size (`spec.storage.replaceVolumes`), and applies `spec.storage.metadata`.
//!
//! Volume claim templates are immutable, so the StatefulSet is deleted without its pods and created again. Members are then replaced one at a
//! time, the leader last.

use crate::desired::claim::Claim;
use crate::desired::{Desired, quantity_bytes};
use crate::observed::{MEBIBYTE, ObservedRecord, ObservedVolume};
use crate::reason::{StallReason, WaitReason};
use crate::record::{RemovalReason, Work};

use super::facts::responding;
use super::health::is_whole;
use super::tolerance::{Needed, dispensable};
use super::{Action, Context, Step, delete, operation};

/// Space that a data volume needs in addition to twice its database, for the WAL.
const SPARE_BYTES: i64 = 256 * MEBIBYTE;

fn has_other_class(desired: &Desired, claim: Claim, volume: &ObservedVolume) -> bool {
    desired.storage.of(claim).is_some_and(|(_, class)| class.is_some() && class != volume.class.as_ref())
}

fn is_too_large(desired: &Desired, claim: Claim, volume: &ObservedVolume) -> bool {
    let size = desired.storage.of(claim).and_then(|(size, _)| quantity_bytes(size).ok());
    let allowed = size.max(desired.storage.max_bytes.filter(|_| claim == Claim::Data));
    // A canceled expansion leaves a request of up to 1 MiB above the capacity.
    let provided = volume.request_bytes().min(volume.capacity_bytes());
    allowed.zip(provided).is_some_and(|(allowed, provided)| provided > allowed.saturating_add(MEBIBYTE))
}

/// Updates the StatefulSet's volume claim templates, and the PVCs that need no replacement for it.
pub(super) fn claims(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let (record, set) = observed.record.record().zip(observed.statefulset.as_ref().filter(|set| set.ours))?;
    if set.has_outdated_claims {
        if set.deleting {
            return Some(Step::wait(
                WaitReason::AwaitTemplate,
                "the StatefulSet is being recreated for the new storage settings",
            ));
        }
        let action = Action::OrphanStatefulSet { uid: set.uid.clone() };
        return record.editions.turn.is_none().then(|| Step::act(action, "its volume claim templates are outdated"));
    }
    let live = || observed.claims().filter(|(.., volume)| !volume.deleting);
    // After a mistyped class was corrected.
    let is_stuck = |(claim, ordinal, volume): &(Claim, u32, &ObservedVolume)| {
        volume.is_empty() && record.member(*ordinal).is_none() && has_other_class(desired, *claim, volume)
    };
    if let Some(found) = live().find(is_stuck).filter(|_| desired.storage.replaces_volumes) {
        return Some(delete::delete_claim(found, "it was never provisioned, and the spec now requests another class"));
    }
    let wanted = desired.storage.metadata_annotation();
    let (claim, ordinal, volume) = live().find(|(.., volume)| volume.metadata != wanted)?;
    let (uid, resource_version, before) =
        (volume.uid.clone(), volume.resource_version.clone(), volume.metadata.clone());
    Some(Step::act(
        Action::LabelVolume { claim, ordinal, uid, resource_version, before },
        "spec.storage.metadata has changed",
    ))
}

/// Replaces the next member whose volumes differ from the spec.
pub(super) fn members(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    observed.statefulset.as_ref().filter(|set| desired.storage.replaces_volumes && !set.has_outdated_claims)?;
    let differs = |(claim, ordinal, volume): &(Claim, u32, &ObservedVolume)| {
        facts.voters.contains_key(ordinal)
            && (has_other_class(desired, *claim, volume) || is_too_large(desired, *claim, volume))
    };
    let ordinal =
        observed.claims().filter(differs).map(|(_, ordinal, _)| ordinal).min_by_key(|ordinal| facts.leads(*ordinal))?;
    let (pod, stall) = (desired.pod(ordinal), |why: String| {
        Some(Step::stall(
            StallReason::VolumesNotReplaced,
            format!("cannot replace the volumes of {}: {why}", desired.pod(ordinal)),
        ))
    });
    if desired.replicas == 1 {
        return stall(
            "a replacement needs other members to copy from: set spec.replicas to 3 until it is done".to_owned(),
        );
    }
    let database = responding(observed).map(|(_, state)| state.db_size_bytes).max().unwrap_or(0);
    // Rounded up, so that the message is stable.
    let needed = ((database.saturating_mul(2) + SPARE_BYTES) / SPARE_BYTES + 1) * SPARE_BYTES;
    if quantity_bytes(&desired.storage.size).is_ok_and(|size| size < needed) {
        return stall(format!(
            "raise spec.storage.size to at least {}Mi, twice the database and space for the WAL",
            needed / MEBIBYTE
        ));
    }
    let is_calm = record.operation.is_none() && facts.voters.len() == desired.replicas as usize;
    let awaited =
        Step::wait(WaitReason::AwaitMembers, format!("the volumes of {pod} are replaced once all members are healthy"));
    match dispensable(context, ordinal) {
        _ if !is_calm || !facts.voters.keys().all(|voter| is_whole(context, *voter)) => Some(awaited),
        Err(Needed::Until(_)) => Some(awaited),
        Err(Needed::Because(why)) => stall(why),
        Ok(()) => {
            let work = Work::Remove { disk: record.member(ordinal)?.disk.clone(), reason: RemovalReason::Asked };
            let what = "a member is being replaced, because its volumes have another class or size than the spec";
            Some(Step::act(
                operation::write(record, resource_version, Some(operation::begin(context, ordinal, work)), what),
                what,
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::Observed;
    use crate::plan::{fixture, plan};

    fn step(desired: &Desired, observed: &Observed) -> Step {
        plan(desired, observed, Timestamp::UNIX_EPOCH, 0).step
    }

    fn replaced(desired: &Desired, observed: &Observed) -> Option<u32> {
        let Step::Act { action: Action::WriteRecord { record, .. }, .. } = step(desired, observed) else { return None };
        record
            .operation
            .filter(|operation| matches!(operation.work, Work::Remove { .. }))
            .map(|operation| operation.ordinal)
    }

    #[test]
    fn members_move_to_another_class_only_on_request_after_the_statefulset_and_the_leader_last() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.storage.class = Some("fast".to_owned());
        assert!(matches!(step(&desired, &observed), Step::Steady));
        desired.storage.replaces_volumes = true;
        observed.statefulset.as_mut().unwrap().has_outdated_claims = true;
        assert!(matches!(step(&desired, &observed), Step::Act { action: Action::OrphanStatefulSet { .. }, .. }));
        observed.statefulset.as_mut().unwrap().has_outdated_claims = false;
        for ordinal in [1, 2, 0] {
            assert_eq!(replaced(&desired, &observed), Some(ordinal));
            observed.volumes.get_mut(&ordinal).unwrap().class = desired.storage.class.clone();
        }
        assert!(matches!(step(&desired, &observed), Step::Steady));
    }

    #[test]
    fn volumes_do_not_shrink_below_the_data_or_while_a_member_is_unready() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        (desired.storage.size, desired.storage.replaces_volumes) = ("512Mi".to_owned(), true);
        assert_eq!(replaced(&desired, &observed), Some(1));
        observed.pods.get_mut(&2).unwrap().ready = false;
        assert_eq!(replaced(&desired, &observed), None);
        observed.pods.get_mut(&2).unwrap().ready = true;
        fixture::state_of(&mut observed, 0).db_size_bytes = 200 * MEBIBYTE;
        assert!(step(&desired, &observed).stalled().unwrap().message.contains("at least 768Mi"));
    }
}
