//! Expands data and WAL volumes to the sizes in the spec, one at a time. If an expansion does not happen and the spec
//! is reverted, the request is reverted too. Full volumes may have grown beyond the spec (`space`).
//!
//! The StatefulSet's volume claim templates are immutable, so the PVCs that it creates later start small and are then
//! expanded. Where volumes have grown, the PVCs of additional pods are created in advance (`render::claims_to_come`).
//! The PVCs for a restore are also created in advance, and may turn out to be too small for the restored data.

use jiff::SignedDuration;

use crate::desired::claim::Claim;
use crate::desired::{Desired, quantity_bytes};
use crate::observed::{Observed, ObservedRecord, ObservedVolume};
use crate::reason::{StallReason, WaitReason};
use crate::record::Record;

use super::facts::{is_full, state, staying};
use super::{Action, Context, Step, is_hibernating, restore, terminating};

/// An online expansion takes less time than this.
const EXPANSION_TIMEOUT: SignedDuration = SignedDuration::from_mins(3);

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let ordinals: Vec<u32> = match &observed.record {
        ObservedRecord::Present { record, .. } => record.members.iter().map(|member| member.ordinal).collect(),
        ObservedRecord::Absent if observed.restoration.is_some() => vec![restore::FIRST],
        _ => return None,
    };
    let claims = ordinals.into_iter().flat_map(|ordinal| Claim::ALL.map(|claim| (claim, ordinal)));
    let volumes: Vec<(Claim, u32, &ObservedVolume)> =
        claims.filter_map(|(claim, ordinal)| Some((claim, ordinal, observed.claim(claim, ordinal)?))).collect();
    // During hibernation all volumes expand concurrently: they are unused, and some finish only when the next pod
    // starts.
    let is_awaited = |(claim, _, volume): &&(Claim, u32, &ObservedVolume)| {
        !is_hibernating(desired, observed)
            && !volume.deleting
            && volume.is_resizing()
            && reverted_size(context, *claim, volume).is_none()
    };
    let wait =
        |(claim, ordinal, volume): &(Claim, u32, &ObservedVolume)| await_expansion(context, *claim, *ordinal, volume);
    // These wait for no other volume: that one may need a restart, which is not possible while a member is full or joining.
    let urgent =
        || volumes.iter().filter(|(_, ordinal, _)| is_full(observed, *ordinal) || is_joining(context, *ordinal));
    let first = urgent().find_map(|(claim, ordinal, volume)| request(context, *claim, *ordinal, volume));
    let responds = |(_, ordinal, _): &&(Claim, u32, &ObservedVolume)| state(observed, *ordinal).is_some();
    if let Some(step) = first.or_else(|| urgent().filter(responds).find(is_awaited).map(wait)) {
        return Some(step);
    }
    // The volume of a member that is down may finish expanding only with its next pod. It must not block the other
    // volumes, which could fill up.
    let is_in_use = |ordinal: u32| observed.pods.get(&ordinal).is_some_and(|pod| !pod.deleting && pod.node.is_some());
    if let Some(awaited) = volumes.iter().filter(is_awaited).find(|(_, ordinal, _)| is_in_use(*ordinal)) {
        return Some(wait(awaited));
    }
    let asked = volumes.iter().find_map(|(claim, ordinal, volume)| request(context, *claim, *ordinal, volume));
    asked.or_else(|| volumes.iter().find(is_awaited).map(wait))
}

fn await_expansion(context: Context<'_>, claim: Claim, ordinal: u32, volume: &ObservedVolume) -> Step {
    let Context { desired, observed, now, .. } = context;
    let (claim, given) = (desired.claim(claim, ordinal), volume.capacity.as_deref().unwrap_or("nothing"));
    let message = format!("PVC {claim} requests {} and has {given}: {}", volume.request, volume.growth);
    let is_urgent =
        is_joining(context, ordinal) || is_full(observed, ordinal) && !terminating::includes(observed, ordinal);
    if !is_urgent {
        return Step::wait(WaitReason::AwaitResize, message);
    }
    // A QuorateOperation waits for a joining member, and fails if another volume is full too.
    let (namespace, pod) = (&desired.namespace, desired.pod(ordinal));
    let others = staying(observed, context.facts).filter(|other| *other != ordinal).count();
    let cost = match context.facts.voters.contains_key(&ordinal) && others < context.facts.quorum() {
        true => " The other voters are not a quorum, so a restart also interrupts reads.",
        false => "",
    };
    let message = format!(
        "{message}.{cost} {pod} acknowledges no writes now, so restart it directly: `kubectl delete pod -n {namespace} {pod}`"
    );
    match is_full(observed, ordinal) && volume.resized_at.is_some_and(|at| now.duration_since(at) >= EXPANSION_TIMEOUT)
    {
        true => Step::stall(StallReason::DiskFull, message),
        false => Step::wait(WaitReason::AwaitResize, message),
    }
}

fn is_joining(context: Context<'_>, ordinal: u32) -> bool {
    context.observed.record.record().and_then(Record::joining) == Some(ordinal)
        && !context.facts.voters.contains_key(&ordinal)
}

/// The largest size beyond the spec's to which a full data volume has grown. A new member needs as much for the same data.
pub(crate) fn grown_size<'a>(desired: &Desired, observed: &'a Observed) -> Option<&'a str> {
    let (least, most) = (quantity_bytes(&desired.storage.size).ok()?, desired.storage.max_bytes?);
    let volumes = observed.record.record()?.members.iter().filter_map(|member| observed.volumes.get(&member.ordinal));
    let has_grown = |volume: &&ObservedVolume| {
        volume
            .request_bytes()
            .is_some_and(|bytes| least < bytes && bytes <= most && Some(bytes) <= volume.capacity_bytes())
    };
    volumes.filter(has_grown).max_by_key(|volume| volume.request_bytes()).map(|volume| volume.request.as_str())
}

/// Whether a volume of this member is being expanded.
pub(super) fn is_expanding(context: Context<'_>, ordinal: u32) -> bool {
    Claim::ALL.iter().any(|claim| context.observed.claim(*claim, ordinal).is_some_and(ObservedVolume::is_resizing))
}

/// Requests a new size for a volume, if it needs one.
fn request(context: Context<'_>, claim: Claim, ordinal: u32, volume: &ObservedVolume) -> Option<Step> {
    if volume.deleting {
        return None;
    }
    let grown =
        grown_size(context.desired, context.observed).filter(|_| claim == Claim::Data && is_joining(context, ordinal));
    let (field, size) = grown.map(|size| ("the largest member volume", size)).or_else(|| wanted(context, claim))?;
    let (size, why) = if let Some(less) = reverted_size(context, claim, volume) {
        (less, format!("it was not expanded to {}, and {field} is {size} again", volume.request))
    } else if volume.request_bytes()? < quantity_bytes(size).ok()? {
        (size.to_owned(), format!("{field} is {size}"))
    } else {
        return None;
    };
    let (uid, resource_version) = (volume.uid.clone(), volume.resource_version.clone());
    Some(Step::act(Action::ResizeVolume { claim, ordinal, uid, resource_version, size }, why))
}

/// The spec field that sets the size of this kind of volume, and its value.
fn wanted<'a>(context: Context<'a>, claim: Claim) -> Option<(&'static str, &'a str)> {
    let storage = &context.desired.storage;
    match claim {
        Claim::Data => Some(("spec.storage.size", storage.size.as_str())),
        Claim::Wal => Some(("spec.storage.walStorage.size", storage.wal.as_ref()?.size.as_str())),
    }
}

/// The size to revert to if a pending expansion exceeds what the spec now allows. It is the spec's size or, if the
/// volume already has that, the smallest size above its capacity that the API server accepts. Such a small remainder is
/// not awaited (`ObservedVolume::is_resizing`).
fn reverted_size(context: Context<'_>, claim: Claim, volume: &ObservedVolume) -> Option<String> {
    // Only data volumes grow automatically.
    let limit = context.desired.storage.max_bytes.filter(|_| claim == Claim::Data);
    let (_, size) = wanted(context, claim)?;
    let bytes = quantity_bytes(size).ok()?;
    if !volume.is_resizing() || volume.request_bytes()? <= limit.unwrap_or(bytes).max(bytes) {
        return None;
    }
    let least = volume.least_request_mebibytes()?;
    Some(if volume.capacity_bytes()? < bytes { size.to_owned() } else { format!("{least}Mi") })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::backup::fixture::asks;
    use crate::desired::Desired;
    use crate::observed::{JobState, Observed, ObservedJob};
    use crate::plan::{fixture, plan};
    use crate::record::Work;

    /// The resize of this reconcile: the PVC, the size and the reason.
    fn asked(desired: &Desired, observed: &Observed) -> Option<(Claim, String, String)> {
        match plan(desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::ResizeVolume { claim, ordinal: 0, size, .. }, why } => Some((claim, size, why)),
            Step::Wait { reason: "AwaitResize", .. } | Step::Steady => None,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn volume_that_is_too_small_for_a_restore_grows_before_there_is_a_member() {
        let mut desired = fixture::desired(3);
        desired.backup = Some(asks("0 0 * * *"));
        desired.bootstrap = Some(serde_json::from_value(json!({"backup": {}})).unwrap());
        let report = r#"{"reason":"NotRestored","message":"no space for the restored state in /data"}"#.to_owned();
        let failed = ObservedJob {
            uid: "job".to_owned(),
            owner_uid: desired.uid.clone(),
            deleting: false,
            made_of: crate::desired::restore::restore_made_of(&desired),
            state: JobState::Failed { said: Some(report), why: String::new() },
        };
        let volumes = [(0, ObservedVolume { marked: None, ..fixture::volume(0) })].into();
        let observed = Observed { restoration: Some(failed), volumes, ..fixture::nothing() };
        let Step::Stall(stall) = plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step else { panic!("it failed") };
        assert!(stall.message.contains("raise spec.storage.size"), "{}", stall.message);
        desired.storage.size = "2Gi".to_owned();
        let grows = (Claim::Data, "2Gi".to_owned(), "spec.storage.size is 2Gi".to_owned());
        assert_eq!(asked(&desired, &observed), Some(grows));
    }

    #[test]
    fn volumes_expand_while_that_of_a_member_that_is_down_waits_for_its_pod() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.storage.size = "2Gi".to_owned();
        observed.volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
        let grown = |observed: &Observed| match plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::ResizeVolume { ordinal, .. }, .. } => Some(ordinal),
            Step::Wait { reason: "AwaitResize", .. } => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(grown(&observed), None, "one after the other");
        // Its node is gone.
        observed.pods.get_mut(&0).unwrap().deleting = true;
        for ordinal in [1, 2] {
            assert_eq!(grown(&observed), Some(ordinal));
            let volume = observed.volumes.get_mut(&ordinal).unwrap();
            (volume.request, volume.capacity) = ("2Gi".to_owned(), Some("2Gi".to_owned()));
        }
        assert_eq!(grown(&observed), None, "the first one is still waited for");
    }

    #[test]
    fn wal_volume_expands_like_the_data_volume_and_a_failed_expansion_is_reverted() {
        let mut desired = fixture::desired_with_wal(1);
        let mut observed = fixture::running(&desired, 1);
        assert_eq!(asked(&desired, &observed), None);
        let mut asks = |size: &str, observed: &Observed| {
            desired.storage.wal.as_mut().unwrap().size = size.to_owned();
            asked(&desired, observed)
        };
        let grows = (Claim::Wal, "2Gi".to_owned(), "spec.storage.walStorage.size is 2Gi".to_owned());
        assert_eq!(asks("2Gi", &observed), Some(grows));
        observed.wal_volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
        assert_eq!(asks("2Gi", &observed), None, "it is being given");
        let why = "it was not expanded to 2Gi, and spec.storage.walStorage.size is 1Gi again";
        assert_eq!(asks("1Gi", &observed), Some((Claim::Wal, "1025Mi".to_owned(), why.to_owned())));
        let why = "it was not expanded to 2Gi, and spec.storage.walStorage.size is 1.5Gi again";
        assert_eq!(asks("1.5Gi", &observed), Some((Claim::Wal, "1.5Gi".to_owned(), why.to_owned())));
        observed.wal_volumes.get_mut(&0).unwrap().request = "1025Mi".to_owned();
        assert_eq!(asks("1Gi", &observed), None, "as little is neither waited for nor taken back");
        observed.wal_volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
        observed.wal_volumes.get_mut(&0).unwrap().capacity = Some("2Gi".to_owned());
        assert_eq!(asks("1Gi", &observed), None, "what was given stays");
    }

    #[test]
    fn a_full_volume_grows_first_and_stalls_with_the_command_that_restarts_its_pod() {
        let mut desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        desired.storage.size = "2Gi".to_owned();
        observed.volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
        fixture::state_of(&mut observed, 2).disk_full = true;
        let start = Timestamp::UNIX_EPOCH;
        let step = plan(&desired, &observed, start, 7).step;
        assert!(matches!(step, Step::Act { action: Action::ResizeVolume { ordinal: 2, .. }, .. }), "{step:?}");
        let volume = observed.volumes.get_mut(&2).unwrap();
        (volume.request, volume.resized_at) = ("2Gi".to_owned(), Some(start));
        assert!(matches!(plan(&desired, &observed, start, 7).step, Step::Wait { reason: "AwaitResize", .. }));
        let Step::Stall(stall) = plan(&desired, &observed, start + EXPANSION_TIMEOUT, 7).step else { panic!() };
        assert!(stall.message.ends_with(&format!("`kubectl delete pod -n {} main-2`", desired.namespace)), "{stall:?}");
        assert!(!stall.message.contains("interrupts reads"), "{stall:?}");
        observed.members.remove(&1);
        let Step::Stall(stall) = plan(&desired, &observed, start + EXPANSION_TIMEOUT, 7).step else { panic!() };
        assert!(stall.message.contains("interrupts reads"), "{stall:?}");
    }

    #[test]
    fn a_full_member_may_restart_only_while_its_volume_is_expanded() {
        for replicas in [1, 3] {
            let desired = fixture::desired(replicas);
            let mut observed = fixture::running(&desired, replicas);
            fixture::state_of(&mut observed, 0).disk_full = true;
            let may_restart = |observed: &Observed| {
                let facts = &crate::plan::Facts::new(&desired, observed);
                let context = Context { desired: &desired, observed, facts, now: Timestamp::UNIX_EPOCH, entropy: 7 };
                observed
                    .pods
                    .iter()
                    .filter(|(ordinal, pod)| crate::plan::tolerance::may_go(context, **ordinal, pod).is_ok())
                    .map(|(ordinal, _)| *ordinal)
                    .collect::<Vec<_>>()
            };
            assert!(may_restart(&observed).is_empty());
            observed.volumes.get_mut(&0).unwrap().request = "2Gi".to_owned();
            assert_eq!(may_restart(&observed), [0]);
        }
    }

    #[test]
    fn a_joining_member_gets_the_size_to_which_a_full_volume_has_grown() {
        let mut desired = fixture::desired(3);
        desired.storage.max_bytes = Some(4 << 30);
        let mut observed = fixture::running(&desired, 3);
        let volume = observed.volumes.get_mut(&0).unwrap();
        (volume.request, volume.capacity) = ("2Gi".to_owned(), Some("2Gi".to_owned()));
        assert_eq!(asked(&desired, &observed), None, "voters grow when they are full");
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record.operation = Some(fixture::operation(2, Work::Join { disk: None }));
        let mut facts = crate::plan::Facts::new(&desired, &observed);
        facts.voters.remove(&2);
        let step = |observed: &Observed| {
            next(Context { desired: &desired, observed, facts: &facts, now: Timestamp::UNIX_EPOCH, entropy: 7 })
        };
        let Some(Step::Act { action: Action::ResizeVolume { ordinal: 2, size, .. }, .. }) = step(&observed) else {
            panic!()
        };
        assert_eq!(size, "2Gi");
        observed.volumes.get_mut(&2).unwrap().request = size;
        let Some(Step::Wait { message, .. }) = step(&observed) else { panic!() };
        assert!(message.ends_with("`kubectl delete pod -n team main-2`"), "{message}");
    }

    #[test]
    fn a_terminating_pvc_delays_no_other_expansion() {
        let desired = fixture::desired(3);
        let mut observed = fixture::running(&desired, 3);
        for (ordinal, deleting) in [(0, true), (1, false)] {
            fixture::state_of(&mut observed, ordinal).disk_full = true;
            let volume = observed.volumes.get_mut(&ordinal).unwrap();
            (volume.capacity, volume.deleting) = (Some("512Mi".to_owned()), deleting);
        }
        let facts = &crate::plan::Facts::new(&desired, &observed);
        let step =
            next(Context { desired: &desired, observed: &observed, facts, now: Timestamp::UNIX_EPOCH, entropy: 7 });
        let Some(Step::Wait { message, .. }) = step else { panic!("{step:?}") };
        assert!(message.ends_with("`kubectl delete pod -n team main-1`"), "{message}");
    }
}
