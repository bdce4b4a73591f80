//! Validates version changes. Members move one minor version at a time, and never to a version that cannot read the
//! features in use. The image must also match the version.

use std::collections::BTreeSet;

use crate::desired::version::Minor;
use crate::desired::{Desired, Template};
use crate::observed::{MemberPhase, MemberState, Observed};
use crate::reason::StallReason;
use crate::record::{Phase, Record};

use super::facts::{responding, state};
use super::guard::{Guard, is_removed};
use super::{Context, Facts, Step};

/// Stalls if the members cannot move to the spec's version. No pod is created from the spec until that is corrected.
pub(super) fn rejected(context: Context<'_>, record: &Record) -> Option<Step> {
    let Context { desired, observed, facts, .. } = context;
    let version = &desired.template.version;
    // A cluster can bootstrap with any version, and the last known good revision needs no check.
    if record.phase == Phase::Founding || record.template_revision(&desired.template) == Some(record.editions.proven) {
        return None;
    }
    let too_far = || {
        let wanted = Minor::of(version)?;
        let (far, _) = in_use(observed, record).into_iter().find(|(_, runs)| !runs.is_near(wanted))?;
        let near = allowed(observed, facts).join(", ");
        Some(format!(
            "spec.version is {version}, but members run {far} and can change by only one minor version at a \
             time. Allowed versions: {near}"
        ))
    };
    // The image that already runs needs no check either, whatever else has changed.
    let image = |template: &Template| (template.version.clone(), template.image.digest.clone());
    let is_other = || image(&desired.template) != image(&record.template);
    let misnamed = || misnamed(desired, observed, record).filter(|_| is_other());
    let rejection = unreadable(context, record, version).or_else(too_far).or_else(misnamed);
    rejection.map(|why| Step::stall(StallReason::VersionRefused, why))
}

/// An error message if a running member shows that the spec's image does not have the spec's version. A digest
/// overrides the tag, and may be left over from the previous version.
pub fn misnamed(desired: &Desired, observed: &Observed, record: &Record) -> Option<String> {
    let Template { version, image, .. } = &desired.template;
    let digest = image.digest.as_ref()?;
    let (pod, runs) = observed.pods.iter().find_map(|(ordinal, pod)| {
        let made_of =
            record.template_of(pod.edition).filter(|made_of| made_of.image.digest.as_ref() == Some(digest))?;
        let runs = state(observed, *ordinal).map(|state| state.version.as_str()).filter(|runs| !runs.is_empty())?;
        // A custom image may have a different patch version, but one image cannot have two versions.
        let is_of_it =
            if made_of.version == *version { Minor::of(runs) == Minor::of(version) } else { runs == version };
        (!is_of_it).then(|| (desired.pod(*ordinal), runs))
    })?;
    Some(format!(
        "spec.image.digest is the image of version {runs}, which {pod} runs, but spec.version is {version}: set \
         the digest of {version}, or remove it"
    ))
}

/// Whether the spec downgrades past the last finalized upgrade, and every disk is prepared for that. The finalization
/// is then removed from the record, because each member is unresponsive for a while during the downgrade.
pub(super) fn goes_back(context: Context<'_>, record: &Record) -> bool {
    let version = &context.desired.template.version;
    let finalized = record.editions.finalized.as_ref().and_then(|one| Minor::of(&one.version));
    finalized > Minor::of(version) && unreadable(context, record, version).is_none()
}

/// Why members of this version could not read their disks.
pub(super) fn unreadable(context: Context<'_>, record: &Record, version: &str) -> Option<String> {
    let wanted = Minor::of(version)?;
    let oldest = oldest(context.observed, context.facts, record)?;
    (oldest > wanted && !is_removed(Guard::Readable)).then(|| {
        format!(
            "version {version} cannot read the members' disks, because they use features of {oldest}: set \
             spec.version to a version of {oldest} or later. To prepare the disks for an earlier version, see \
             \"Downgrade\" in docs/operations.md"
        )
    })
}

/// The minor versions to which the spec can be changed now; none while there is no cluster.
pub fn allowed(observed: &Observed, facts: &Facts) -> Vec<String> {
    let Some(record) = observed.record.record().filter(|record| record.phase == Phase::Founded) else {
        return Vec::new();
    };
    let (oldest, in_use) = (oldest(observed, facts, record), in_use(observed, record));
    let is_allowed = |one: &Minor| Some(*one) >= oldest && in_use.iter().all(|(_, runs)| runs.is_near(*one));
    let near = Minor::of(&record.template.version).into_iter().flat_map(Minor::near);
    near.filter(is_allowed).map(|one| one.to_string()).collect()
}

/// The versions of the existing pods and of the last known good revision.
fn in_use<'a>(observed: &Observed, record: &'a Record) -> Vec<(&'a str, Minor)> {
    let revisions = observed.pods.values().map(|pod| pod.edition).chain([record.editions.proven]);
    let revisions: BTreeSet<u32> = revisions.collect();
    let versions = revisions.into_iter().filter_map(|revision| Some(record.template_of(revision)?.version.as_str()));
    versions.filter_map(|version| Some((version, Minor::of(version)?))).collect()
}

/// The oldest minor version that can read the disks, assuming that the last finalized upgrade takes effect on all
/// members.
fn oldest(observed: &Observed, facts: &Facts, record: &Record) -> Option<Minor> {
    let of_disk = |state: &MemberState| {
        let is_ours = state.phase == MemberPhase::Running && state.cluster_id == Some(record.cluster_id);
        Minor::of(&state.oldest_release).filter(|_| is_ours)
    };
    let reported = responding(observed).filter_map(|(_, state)| of_disk(state)).max();
    // Only a downgrade reverts a finalized upgrade. Every member then reports that, and supports no higher feature
    // level than it uses.
    let is_settled = |state: &MemberState| of_disk(state).is_some() && state.known_feature_level <= state.feature_level;
    let is_certain = facts.voters.keys().all(|ordinal| state(observed, *ordinal).is_some_and(is_settled));
    let finalized = record.editions.finalized.as_ref().filter(|_| !is_certain);
    reported.max(finalized.and_then(|one| Minor::of(&one.version)))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::observed::{ObservedMember, ObservedPod, ObservedRecord};
    use crate::plan::{Action, fixture, plan};
    use crate::record::{Finalized, Work};

    /// Three members of `version`, with disks that release `oldest` and later ones can read.
    fn members(version: &str, oldest: &str) -> (Desired, Observed) {
        let mut desired = fixture::desired(3);
        desired.template.version = version.to_owned();
        let mut observed = fixture::running(&desired, 3);
        states(&mut observed).for_each(|state| state.oldest_release = oldest.to_owned());
        (desired, observed)
    }

    fn states(observed: &mut Observed) -> impl Iterator<Item = &mut MemberState> {
        observed.members.values_mut().filter_map(|seen| match seen {
            ObservedMember::Answered(state) => Some(&mut **state),
            ObservedMember::Silent { .. } => None,
        })
    }

    fn record(observed: &mut Observed) -> &mut Record {
        let ObservedRecord::Present { record, .. } = &mut observed.record else { panic!("no record") };
        record
    }

    fn possible(desired: &Desired, observed: &Observed) -> Vec<String> {
        allowed(observed, &Facts::new(desired, observed))
    }

    /// The stall message if this version is rejected.
    fn rejection(desired: &Desired, observed: &Observed, version: &str) -> Option<String> {
        let mut desired = desired.clone();
        desired.template.version = version.to_owned();
        match plan(&desired, observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Stall(stall) => {
                assert_eq!(stall.reason, "VersionRefused");
                Some(stall.message)
            }
            Step::Act { action: Action::ProposeTemplate { .. }, .. } => None,
            other => panic!("{version}: {other:?}"),
        }
    }

    #[test]
    fn members_change_by_one_minor_version_at_a_time() {
        let (desired, observed) = members("0.2.1", "0.0.1");
        assert_eq!(possible(&desired, &observed), ["0.1", "0.2", "0.3"]);
        for version in ["0.3.5", "0.1.0", "0.2.0", "0.2.2-rc.1"] {
            assert_eq!(rejection(&desired, &observed, version), None, "{version}");
        }
        for version in ["0.4.0", "0.0.9", "1.2.1"] {
            let why = rejection(&desired, &observed, version).unwrap();
            assert!(why.contains("members run 0.2.1") && why.ends_with("Allowed versions: 0.1, 0.2, 0.3"), "{why}");
        }
    }

    #[test]
    fn no_member_goes_to_a_version_that_cannot_read_its_disk() {
        let (desired, observed) = members("0.2.0", "0.2.0");
        assert_eq!(possible(&desired, &observed), ["0.2", "0.3"]);
        let why = rejection(&desired, &observed, "0.1.0").unwrap();
        assert!(why.contains("they use features of 0.2: set spec.version to a version of 0.2 or later"), "{why}");
    }

    #[test]
    fn digest_of_another_version_is_rejected_at_the_latest_after_the_first_pod() {
        let (mut desired, mut observed) = members("0.1.0", "0.1.0");
        let digest = |digit: &str| Some(format!("sha256:{}", digit.repeat(64)));
        desired.template.image.digest = digest("a");
        record(&mut observed).template = desired.template.clone();
        let why = rejection(&desired, &observed, "0.2.0").unwrap();
        assert!(why.starts_with("spec.image.digest is the image of version 0.1.0, which main-0 runs"), "{why}");
        (desired.template.image.digest, desired.template.version) = (digest("b"), "0.2.0".to_owned());
        assert_eq!(rejection(&desired, &observed, "0.2.0"), None, "nobody runs it yet");
        let revision = record(&mut observed).add_template_revision(desired.template.clone());
        observed.pods.insert(2, ObservedPod { edition: revision, ..fixture::pod(2) });
        let why = rejection(&desired, &observed, "0.2.0").unwrap();
        assert!(why.contains("which main-2 runs"), "{why}");
        fixture::state_of(&mut observed, 2).version = "0.2.0".to_owned();
        assert_eq!(misnamed(&desired, &observed, observed.record.record().unwrap()), None);
    }

    #[test]
    fn members_whose_image_never_matched_spec_version_still_get_other_settings() {
        let (mut desired, mut observed) = members("0.1.0", "0.1.0");
        desired.template.image.digest = Some(format!("sha256:{}", "a".repeat(64)));
        record(&mut observed).template = desired.template.clone();
        states(&mut observed).for_each(|state| state.version = "0.2.0".to_owned());
        assert!(misnamed(&desired, &observed, observed.record.record().unwrap()).is_some());
        desired.template.pods.termination_grace_period_seconds += 1;
        assert_eq!(rejection(&desired, &observed, "0.1.0"), None);
        assert!(rejection(&desired, &observed, "0.1.1").is_some());
    }

    #[test]
    fn finalized_upgrade_is_reverted_only_when_every_disk_is_prepared_for_that() {
        let (mut desired, mut observed) = members("0.2.0", "0.1.0");
        assert_eq!(possible(&desired, &observed), ["0.1", "0.2", "0.3"]);
        record(&mut observed).editions.finalized = Some(Finalized { version: "0.2.0".to_owned(), level: 3 });
        let mut reported = observed.clone();
        states(&mut reported).for_each(|state| state.known_feature_level = 3);
        assert_eq!(possible(&desired, &reported), ["0.2", "0.3"], "the members are about to use new features");
        let mut silent = observed.clone();
        silent.members.insert(1, ObservedMember::Silent { reason: "refused".to_owned() });
        assert!(rejection(&desired, &silent, "0.1.0").is_some(), "nobody knows what is on its disk");
        assert_eq!(possible(&desired, &observed), ["0.1", "0.2", "0.3"], "a downgrade is enabled");
        desired.template.version = "0.1.0".to_owned();
        match plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::WriteRecord { record, resource_version, .. }, .. } => {
                assert_eq!(record.editions.finalized, None);
                silent.record = ObservedRecord::Present { record, resource_version };
            }
            other => panic!("the record forgets the upgrade first, and not {other:?}"),
        }
        assert_eq!(rejection(&desired, &silent, "0.1.0"), None, "a member that goes back restarts");
    }

    #[test]
    fn retained_disks_are_not_taken_over_by_a_version_that_cannot_read_them() {
        let (mut desired, observed) = members("0.2.0", "0.2.0");
        let mut retained = Observed { record: observed.record, volumes: observed.volumes, ..fixture::nothing() };
        record(&mut retained).editions.finalized = Some(Finalized { version: "0.2.0".to_owned(), level: 3 });
        (desired.uid, desired.adopt) = ("uid-2".to_owned(), Some(fixture::CLUSTER));
        assert!(rejection(&desired, &retained, "0.1.0").is_some());
        let step = plan(&desired, &retained, Timestamp::UNIX_EPOCH, 7).step;
        assert!(matches!(step, Step::Act { action: Action::WriteRecord { .. }, .. }), "it is adopted: {step:?}");
    }

    #[test]
    fn half_an_update_is_finished_before_the_next_minor_version() {
        let (mut desired, mut observed) = members("0.1.0", "0.1.0");
        desired.template.version = "0.2.0".to_owned();
        record(&mut observed).add_template_revision(desired.template.clone());
        observed.pods.insert(2, ObservedPod { edition: 1, ..fixture::pod(2) });
        assert_eq!(possible(&desired, &observed), ["0.1", "0.2"]);
        assert!(rejection(&desired, &observed, "0.3.0").unwrap().contains("members run 0.1.0"));
    }

    #[test]
    fn drained_member_returns_to_service_when_the_next_version_is_rejected() {
        let (mut desired, mut observed) = members("0.1.0", "0.1.0");
        record(&mut observed).operation = Some(fixture::operation(2, Work::Update { edition: 1 }));
        desired.template.version = "0.9.0".to_owned();
        match plan(&desired, &observed, Timestamp::UNIX_EPOCH, 7).step {
            Step::Act { action: Action::WriteRecord { record, .. }, .. } => assert_eq!(record.operation, None),
            other => panic!("its update is called off first, and not {other:?}"),
        }
    }
}
