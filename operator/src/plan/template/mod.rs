//! Manages the pod template revisions (`TemplateRevision`) and pod replacements (`PodReplacement`). Normally the StatefulSet has the last
//! known good template, so that a pod that is recreated at any moment runs. It has another revision only during a
//! replacement, from just before the pod is deleted until the new pod exists.
//!
//! This module replaces pods that are not running, even during other operations or without a quorum, unless the spec's
//! revision is known to fail. `update` replaces the members that serve.

use jiff::SignedDuration;

use crate::desired::{Desired, Template};
use crate::observed::{Child, MemberPhase, Observed, ObservedPod, ObservedRecord, RejectedPod};
use crate::reason::{StallReason, WaitReason};
use crate::record::{PodReplacement, Record, Work};

use super::bootstrap::await_pod;
use super::facts::state;
use super::health::{self, problem};
use super::tolerance::{self, Obstacle};
use super::{Action, Context, Step, backup_first, disruption, is_lenient, operation, terminating, version};

/// Time for a pod to terminate and be recreated, excluding its grace period.
const REPLACEMENT_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// Time for the StatefulSet to accept a template, after which the pod is deleted.
const ACCEPT_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// A revision is abandoned after this many consecutive replacements in which the StatefulSet did not accept it, because
/// each attempt drains clients. A single failure may be an API server outage.
const NOT_TAKEN_MAX: u32 = 3;
/// A restarting webhook or a flaky registry recovers within this time.
const TRANSIENT_MAX: SignedDuration = SignedDuration::from_mins(1);
/// How long a failing pod is left to its kubelet while there is a quorum. By then the kubelet has tried four times.
const FAILING_MAX: SignedDuration = SignedDuration::from_mins(4);

/// The number and template of the revision that the StatefulSet must have right now.
pub fn in_force<'a>(desired: &'a Desired, observed: &'a Observed) -> (u32, &'a Template) {
    let Some(record) = observed.record.record() else { return (0, &desired.template) };
    let turn = record.editions.turn.filter(|turn| is_open(desired, observed, record, turn));
    let revision = turn.and_then(|turn| record.other_template_revision(turn.edition));
    revision.map_or((record.editions.proven, &record.template), |revision| (revision.number, &revision.template))
}

/// Whether the pod has yet to be recreated, and the spec still requests that revision.
fn is_open(desired: &Desired, observed: &Observed, record: &Record, turn: &PodReplacement) -> bool {
    record.template_revision(&desired.template) == Some(turn.edition) && !is_recreated(observed, turn)
}

/// Whether the replacement pod exists, with the intended revision.
fn is_recreated(observed: &Observed, turn: &PodReplacement) -> bool {
    let is_it = |pod: &&ObservedPod| !pod.deleting && pod.edition == turn.edition && !is_too_strict(observed, pod);
    observed.pods.get(&turn.ordinal).filter(is_it).is_some()
}

/// Whether the pod is unscheduled and its inter-pod scheduling rules differ from the current choice of required or
/// preferred.
fn is_too_strict(observed: &Observed, pod: &ObservedPod) -> bool {
    pod.node.is_none() && pod.lenient != is_lenient(observed)
}

/// Defers the update of members that an earlier operator release adopted without applying the new object's spec, so
/// that an operator upgrade alone restarts no pod. The StatefulSet of such a release does not name its template
/// revision.
pub(super) fn pass_over(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    let is_earlier = observed.statefulset.as_ref().is_some_and(|set| set.ours && set.made_of.is_none());
    let is_left =
        record.adopted_from.is_some() && record.editions.is_first() && !record.template.is_alike(&desired.template);
    (is_earlier && is_left).then(|| {
        let mut record = record.clone();
        record.editions.passed_over = Some(desired.template.clone());
        let action = Action::write_record(
            record,
            resource_version,
            "the update of pods from an earlier operator release is deferred",
        );
        Step::act(action, "an operator upgrade must not restart pods")
    })
}

/// Ends an overdue replacement regardless of other work. Otherwise a StatefulSet that never accepts the template would
/// be written indefinitely.
pub(super) fn late(context: Context<'_>) -> Option<Step> {
    is_late(context).then(|| next(context)).flatten()
}

/// Whether the pod that is being replaced should have been deleted, or recreated, by now.
fn is_late(context: Context<'_>) -> bool {
    let turn = context.observed.record.record().and_then(|record| record.editions.turn);
    turn.is_some_and(|turn| match context.observed.pods.get(&turn.ordinal) {
        Some(pod) if !pod.deleting => context.now.duration_since(turn.since) >= ACCEPT_TIMEOUT,
        _ => turn.until <= context.now,
    })
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let ObservedRecord::Present { record, resource_version } = &observed.record else { return None };
    let write = |record: Record, what: &'static str, why: &str| {
        Some(Step::act(Action::write_record(record, resource_version, what), why))
    };
    let mut changed = (**record).clone();
    if let Some(turn) = &record.editions.turn {
        return match go_on(context, record, turn) {
            Ok(step) => Some(step),
            Err(ended) => {
                let why = ended.record(turn, &mut changed);
                write(changed, "the pod replacement ends", &why)
            }
        };
    }
    if version::goes_back(context, record) {
        changed.editions.finalized = None;
        return write(changed, "a finalized upgrade is reverted", "every disk is prepared for an earlier version");
    }
    if let Some(rejected) = version::rejected(context, record) {
        // A member that was drained for an update returns to service.
        changed.operation.take_if(|operation| matches!(operation.work, Work::Update { .. }));
        if changed != **record {
            let why = "the version in the spec is rejected";
            return write(changed, "the member update is cancelled", why);
        }
        // The rejection may last indefinitely, so a pod that fails with an earlier edit is rolled back to the last
        // known good revision.
        let last_good = record.editions.proven;
        let Some(ordinal) = to_be_repaired(context, record, last_good) else { return Some(rejected) };
        changed.editions.turn = Some(turn(context, ordinal, last_good));
        let why = "the pod is not running, and the version in the spec is rejected";
        return write(changed, "a pod is rolled back", why);
    }
    let Some(wanted) = record.template_revision(&desired.template) else {
        changed.add_template_revision(desired.template.clone());
        let (record, resource_version) = (Box::new(changed), resource_version.clone());
        return Some(Step::act(
            Action::ProposeTemplate { record, resource_version },
            "the spec requests a new pod template",
        ));
    };
    let is_used = |number: u32| observed.pods.values().any(|pod| pod.edition == number);
    changed.prune_template_revisions(wanted, &desired.template, is_used);
    if changed != **record {
        return write(changed, "unused template revisions are removed", "no pod uses them any more");
    }
    // The current spec is tried before a rollback.
    if let Some(ordinal) = to_be_repaired(context, record, wanted) {
        // No backup is possible without a quorum, and this pod may restore the quorum.
        let backup = || backup_first::of_update(context, record, wanted);
        if let Some(step) = observed.configuration.as_ref().and_then(|_| backup()) {
            return Some(step);
        }
        changed.editions.turn = Some(turn(context, ordinal, wanted));
        return write(
            changed,
            "a pod is being recreated",
            "the pod is not running, and its template differs from the spec",
        );
    }
    let rollback = rollback_for_quorum(context, record).or_else(|| failing_for_long(context, record, wanted));
    if let Some(Rollback { ordinal, revision, failed, problem, why }) = rollback {
        changed.prove(revision);
        if failed == wanted {
            changed.give_up(wanted, &format!("{}: {problem}", desired.pod(ordinal)));
        }
        changed.editions.turn = Some(turn(context, ordinal, revision));
        return write(changed, "a pod is rolled back", why);
    }
    stopped(context, record, wanted)
}

/// A pod replacement that starts now.
pub(super) fn turn(context: Context<'_>, ordinal: u32, revision: u32) -> PodReplacement {
    let (since, limit) = (context.now, REPLACEMENT_TIMEOUT + operation::grace(context.desired));
    PodReplacement {
        ordinal,
        edition: revision,
        since,
        until: since.saturating_add(limit).unwrap_or(jiff::Timestamp::MAX),
    }
}

/// Why a pod replacement ends.
enum Ended {
    /// The pod exists, or must not be recreated with this revision or at this time.
    Over(String),
    /// The replacement timed out. The drained member returns to service.
    Late,
    /// The StatefulSet did not accept the revision.
    NotTaken(String),
    /// The revision failed, for this reason.
    Failed(String),
    /// The pod was about to be rolled back, but now runs with this revision.
    Recovered(u32),
}

impl Ended {
    /// Updates the record accordingly, and returns the reason.
    fn record(self, turn: &PodReplacement, record: &mut Record) -> String {
        record.editions.turn = None;
        let mut own = record.editions.others.iter_mut().filter(|one| one.number == turn.edition);
        match self {
            Self::Over(why) => {
                own.for_each(|one| one.not_taken = 0);
                why
            }
            Self::Late => {
                record.call_off(turn.edition);
                "the replacement timed out".to_owned()
            }
            Self::NotTaken(why) => {
                let not_taken = own.next().map_or(0, |one| {
                    one.not_taken += 1;
                    one.not_taken
                });
                record.call_off(turn.edition);
                if not_taken >= NOT_TAKEN_MAX {
                    record.give_up(turn.edition, &why);
                }
                why
            }
            Self::Failed(why) => {
                record.give_up(turn.edition, &why);
                why
            }
            Self::Recovered(revision) => {
                let given_up = record.editions.others.iter_mut().filter(|one| one.number == revision);
                given_up.for_each(|one| one.failure = None);
                "the pod has recovered".to_owned()
            }
        }
    }
}

fn go_on(context: Context<'_>, record: &Record, turn: &PodReplacement) -> Result<Step, Ended> {
    let Context { desired, observed, .. } = context;
    let over = |why: &str| Ended::Over(why.to_owned());
    let is_last_good = turn.edition == record.editions.proven;
    if is_recreated(observed, turn) {
        return Err(over("the pod was recreated"));
    }
    let is_wanted = record.template_revision(&desired.template) == Some(turn.edition);
    let is_rollback = is_last_good && problem(observed, turn.ordinal).is_some();
    if !is_wanted && !is_rollback {
        let ready = observed.pods.get(&turn.ordinal).filter(|pod| is_last_good && pod.ready && !pod.deleting);
        let other = || over("the spec requests a different template");
        return Err(ready.map_or_else(other, |pod| Ended::Recovered(pod.edition)));
    }
    let name = desired.pod(turn.ordinal);
    let Some(pod) = observed.pods.get(&turn.ordinal).filter(|pod| !pod.deleting) else {
        // After a failure, the pod can be created from the last known good revision.
        let speaks =
            |rejected: &&RejectedPod| rejected.at >= turn.since && counts_as_failure(record, turn.edition, rejected);
        let rejected = observed.refused_pods.get(&turn.ordinal).filter(|_| !is_last_good).filter(speaks);
        return match rejected {
            Some(rejected) if is_late(context) || is_lasting(context, rejected.since.max(turn.since)) => {
                Err(Ended::Failed(format!("{name} cannot be created: {}", rejected.why)))
            }
            _ if is_late(context) => Err(Ended::Late),
            _ => Ok(await_pod(context, turn.ordinal)),
        };
    };
    match tolerance::may_go(context, turn.ordinal, pod) {
        Ok(()) => {}
        Err(Obstacle::Passing(_)) if is_late(context) => return Err(Ended::Late),
        Err(Obstacle::Passing(step)) => return Ok(*step),
        Err(Obstacle::Lasting(why)) => return Err(Ended::Over(why)),
    }
    let drift = observed.drift.iter().find(|drift| drift.child == Child::StatefulSet);
    if is_late(context) {
        let why = match drift {
            Some(drift) => format!("the StatefulSet differs from what the operator applied ({})", drift.reason),
            None => format!("the StatefulSet controller does not pick up the template for {name}"),
        };
        return Err(Ended::NotTaken(why));
    }
    if observed.statefulset.as_ref().is_none_or(|set| !set.settled) {
        let message = format!("the StatefulSet controller has not yet seen the template for {name}");
        return Ok(Step::wait(WaitReason::AwaitTemplate, message));
    }
    let why =
        if is_wanted { "it is recreated from the spec" } else { "it is recreated from the last known good template" };
    let delete = || Step::act(Action::delete_pod(turn.ordinal, pod), why);
    Ok(disruption::await_closed(context, turn.ordinal).unwrap_or_else(delete))
}

/// Whether a rejected pod counts as a failure of its revision. An unreachable webhook has not evaluated the pod. An
/// exhausted quota would reject the old revision too, unless this one changes the resources.
fn counts_as_failure(record: &Record, revision: u32, rejected: &RejectedPod) -> bool {
    let asks_alike = || {
        let own = record.template_of(revision).map(|template| &template.pods.resources);
        own == Some(&record.template.pods.resources)
    };
    let is = |words: &str| rejected.why.contains(words);
    !(is("failed calling webhook") || is("exceeded quota") && asks_alike())
}

/// Whether a problem has lasted too long to be transient.
fn is_lasting(context: Context<'_>, since: jiff::Timestamp) -> bool {
    context.now.duration_since(since) >= TRANSIENT_MAX
}

/// Why a pod is not running, if recreating it from `other` might help. No template helps a pod whose volume is still
/// attached to another node, or whose node is down.
fn problem_without(observed: &Observed, record: &Record, ordinal: u32, other: &Template) -> Option<String> {
    let pod =
        observed.pods.get(&ordinal).filter(|pod| !pod.awaits_volume && !terminating::includes(observed, ordinal))?;
    // Only different scheduling rules can help an unscheduled pod.
    let is_helped = || record.template_of(pod.edition).is_none_or(|own| !own.is_placed_alike(other));
    problem(observed, ordinal).filter(|_| pod.node.is_some() || is_helped() && !lacks_its_node(pod))
}

/// Whether the scheduler reports only that the pod's volume node is missing, or that nodes are cordoned. No spec change
/// can fix that.
fn lacks_its_node(pod: &ObservedPod) -> bool {
    let mentions = |words: &str| pod.trouble.contains(words);
    let is_cordoned = mentions("were unschedulable") && !mentions("Insufficient");
    (pod.lacks_its_volume() || is_cordoned) && !mentions("Pod's node affinity")
}

/// Whether its server responds and accepts its data directory.
fn responds(observed: &Observed, ordinal: u32) -> bool {
    state(observed, ordinal).is_some_and(|state| state.phase != MemberPhase::Refused)
}

/// A pod that is not running and whose revision differs from `wanted`. Only one pod is tried first: it is unknown
/// whether the revision helps until a member with it responds.
fn to_be_repaired(context: Context<'_>, record: &Record, wanted: u32) -> Option<u32> {
    let Context { observed, facts, .. } = context;
    let is_given_up = record.other_template_revision(wanted).is_some_and(|revision| revision.failure.is_some());
    let strict = observed.pods.iter().find(|(_, pod)| pod.edition == wanted && is_too_strict(observed, pod));
    if let Some((ordinal, _)) = strict.filter(|_| wanted != record.editions.proven) {
        return Some(*ordinal);
    }
    // A member that the operator cannot reach may be part of the current quorum.
    let is_needed = observed.configuration.is_some() && facts.healthy.len() < facts.quorum();
    // A pod that waits for a node or a volume has not tested the revision.
    let has_tried = |pod: &ObservedPod| pod.edition == wanted && pod.node.is_some() && !pod.awaits_volume;
    let is_tried = observed.pods.values().any(has_tried);
    if is_given_up || is_needed || is_tried && !runs(observed, wanted) {
        return None;
    }
    let template = record.template_of(wanted)?;
    let mut pods = observed.pods.iter().filter(|(_, pod)| pod.edition != wanted);
    let is_helped = |ordinal: u32| problem_without(observed, record, ordinal, template).is_some();
    pods.find(|(ordinal, _)| is_helped(**ordinal)).map(|(ordinal, _)| *ordinal)
}

/// Whether a pod with this revision responds.
fn runs(observed: &Observed, revision: u32) -> bool {
    observed.pods.iter().any(|(ordinal, pod)| pod.edition == revision && responds(observed, *ordinal))
}

/// A failing pod that is to be rolled back.
struct Rollback {
    ordinal: u32,
    /// The revision to roll back to.
    revision: u32,
    /// Its current revision. `problem` says why it is not running.
    failed: u32,
    problem: String,
    why: &'static str,
}

/// Without a quorum, a pod that has been failing for a while is rolled back to a revision that other members run.
/// Failing that, it gets the last known good revision, if no pod has that any more.
fn rollback_for_quorum(context: Context<'_>, record: &Record) -> Option<Rollback> {
    let Context { observed, facts, .. } = context;
    // The configuration is also unreadable during a leader election.
    if observed.configuration.is_some() || facts.healthy.len() >= facts.quorum() {
        return None;
    }
    let last_good = record.editions.proven;
    // The last known good revision may fail later, while a member still runs the previous one.
    let others = record.editions.others.iter().filter(|one| one.failure.is_none()).map(|one| one.number);
    // A crash-looping member responds between crashes.
    let is_sound = |(ordinal, pod): (&u32, &ObservedPod)| pod.trouble.is_empty() && responds(observed, *ordinal);
    let sound: Vec<u32> = observed.pods.iter().filter(|one| is_sound(*one)).map(|(_, pod)| pod.edition).collect();
    let remembered = || observed.pods.values().all(|pod| pod.edition != last_good).then_some(last_good);
    let revision =
        std::iter::once(last_good).chain(others).find(|revision| sound.contains(revision)).or_else(remembered)?;
    let template = readable(context, record, revision)?;
    observed.pods.iter().filter(|(_, pod)| pod.edition != revision).find_map(|(ordinal, pod)| {
        let is_due = pod.readiness_since.is_some_and(|since| is_lasting(context, since));
        let problem = problem_without(observed, record, *ordinal, template).filter(|_| is_due)?;
        let why = "the quorum is lost without it";
        Some(Rollback { ordinal: *ordinal, revision, failed: pod.edition, problem, why })
    })
}

/// With a quorum, a pod is rolled back only if it has been failing for a while with the spec's revision, and other
/// members still serve with another one.
fn failing_for_long(context: Context<'_>, record: &Record, wanted: u32) -> Option<Rollback> {
    let Context { observed, facts, .. } = context;
    let serves = |revision: u32| {
        let is_of_it = |ordinal: &u32| observed.pods.get(ordinal).is_some_and(|pod| pod.edition == revision);
        facts.voters.keys().any(|ordinal| is_of_it(ordinal) && health::is_whole(context, *ordinal))
    };
    let others = record.editions.others.iter().filter(|one| one.failure.is_none()).map(|one| one.number);
    let before = std::iter::once(record.editions.proven).chain(others).filter(|revision| *revision != wanted);
    let (revision, template) =
        before.filter(|revision| serves(*revision)).find_map(|one| Some((one, readable(context, record, one)?)))?;
    observed.pods.iter().filter(|(_, pod)| pod.edition == wanted && pod.node.is_some()).find_map(|(ordinal, pod)| {
        let has_failed = pod.readiness_since.is_some_and(|since| context.now.duration_since(since) >= FAILING_MAX);
        let problem = problem_without(observed, record, *ordinal, template).filter(|_| has_failed)?;
        // The registry is unavailable, and the kubelet keeps retrying.
        if is_pulled(&problem) && runs(observed, wanted) {
            return None;
        }
        let why = "it fails with the current spec, and other members serve with an earlier template";
        let rollback = Rollback { ordinal: *ordinal, revision, failed: wanted, problem, why };
        tolerance::may_go(context, *ordinal, pod).is_ok().then_some(rollback)
    })
}

/// Whether an image pull is being retried, and the image is not reported as missing.
fn is_pulled(problem: &str) -> bool {
    problem.contains("ImagePull") && !problem.contains("not found")
}

/// The template of a revision, if its version can read the members' disks.
fn readable<'a>(context: Context<'_>, record: &'a Record, revision: u32) -> Option<&'a Template> {
    record.template_of(revision).filter(|template| version::unreadable(context, record, &template.version).is_none())
}

/// Reports why the rolling update has stopped.
fn stopped(context: Context<'_>, record: &Record, wanted: u32) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let is_last_good = wanted == record.editions.proven;
    let is_through = is_last_good && observed.pods.values().all(|pod| pod.edition == wanted);
    let given_up = record.other_template_revision(wanted).and_then(|revision| revision.failure.clone());
    let mut failing = observed.pods.iter().filter(|(_, pod)| pod.edition == wanted && !is_through);
    let failing = failing.find_map(|(ordinal, _)| {
        // The last known good revision is schedulable, so an unscheduled pod with it only waits for its own node.
        let problem = problem_without(observed, record, *ordinal, &record.template)?;
        Some(format!("{} is not running: {problem}", desired.pod(*ordinal)))
    });
    let why = given_up.or(failing)?;
    Some(Step::stall(
        StallReason::UpdateStopped,
        format!(
            "the update failed: {why}. {}. Change or revert the spec, and the pod is recreated from it",
            describe_state(context, record, wanted)
        ),
    ))
}

/// Describes the state of the cluster until the spec changes.
fn describe_state(context: Context<'_>, record: &Record, wanted: u32) -> String {
    let (pods, last_good) = (&context.observed.pods, record.editions.proven);
    if pods.len() != 1 {
        return "The other members are not updated".to_owned();
    }
    if pods.values().all(|pod| pod.edition != wanted) {
        return "The only member was rolled back".to_owned();
    }
    // `rollback_for_quorum` does that.
    if wanted != last_good && readable(context, record, last_good).is_some() {
        let seconds = TRANSIENT_MAX.as_secs();
        return format!("If the only member does not run for {seconds} s, it is rolled back");
    }
    "There is no other member, so the cluster is unavailable".to_owned()
}

#[cfg(test)]
mod tests;
