//! What pods are made of. At rest the StatefulSet holds the proven template, so that a pod that is made anew at any moment runs. Another
//! edition stands there only from right before the pod whose turn it is is deleted until that pod is there again.
//!
//! A pod that does not run takes its turn here, whatever else is under way and without a quorum, as long as nothing speaks against what the
//! spec asks for; members that serve take theirs in `update`.

use jiff::SignedDuration;

use crate::desired::{Desired, Template};
use crate::observed::{MemberPhase, Observed, PodSeen, RecordSeen, RefusedPod};
use crate::record::{Record, Turn, Work};
use crate::render::Child;

use super::facts::state;
use super::founding::await_pod;
use super::update::Hindrance;
use super::{Action, Context, Step, backup_first, disruption, is_lenient, operation, terminating, update, version};

/// For a pod to end and the next one to be made, beside the time that it is given to end.
const TURN_MAX: SignedDuration = SignedDuration::from_mins(2);
/// For the StatefulSet to take a template, after which the pod is deleted.
const TAKING_MAX: SignedDuration = SignedDuration::from_secs(30);
/// Turns in a row in which it does not, after which it is not tried again: each sends clients away. One may end like this because the API server
/// is away.
const NOT_TAKEN_MAX: u32 = 3;
/// A webhook that is restarted, or a registry that hiccups, is back by then.
const PATIENCE: SignedDuration = SignedDuration::from_mins(1);
/// How long a pod that fails is left to its kubelet while there is a quorum. Until then the kubelet has tried four times.
const FAILING_MAX: SignedDuration = SignedDuration::from_mins(4);

/// The edition that the StatefulSet makes pods of right now, and its number.
pub fn in_force<'a>(desired: &'a Desired, observed: &'a Observed) -> (u32, &'a Template) {
    let Some(record) = observed.record.record() else { return (0, &desired.template) };
    let turn = record.editions.turn.filter(|turn| is_open(desired, observed, record, turn));
    let edition = turn.and_then(|turn| record.other_edition(turn.edition));
    edition.map_or((record.editions.proven, &record.template), |edition| (edition.number, &edition.template))
}

/// Whether the pod is still to be made, and the spec still asks for it like that.
fn is_open(desired: &Desired, observed: &Observed, record: &Record, turn: &Turn) -> bool {
    record.edition(&desired.template) == Some(turn.edition) && !is_made(observed, turn)
}

/// Whether the pod is there as its turn was to make it.
fn is_made(observed: &Observed, turn: &Turn) -> bool {
    let is_it = |pod: &&PodSeen| !pod.deleting && pod.edition == turn.edition && !is_too_strict(observed, pod);
    observed.pods.get(&turn.ordinal).filter(is_it).is_some()
}

/// Whether it has no node, and would have one if the spec's rules between pods were wishes, or were rules again.
fn is_too_strict(observed: &Observed, pod: &PodSeen) -> bool {
    pod.node.is_none() && pod.lenient != is_lenient(observed)
}

/// Members whose disks an earlier release adopted are left as that release left them: it did not make their pods as their new object asks, and
/// this one begins with no more than its people ask of it. Its StatefulSet does not yet say which edition it makes pods of.
pub(super) fn pass_over(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let RecordSeen::Present { record, resource_version } = &observed.record else { return None };
    let is_earlier = observed.statefulset.as_ref().is_some_and(|set| set.ours && set.made_of.is_none());
    let is_left =
        record.adopted_from.is_some() && record.editions.is_first() && !record.template.is_alike(&desired.template);
    (is_earlier && is_left).then(|| {
        let mut record = record.clone();
        record.editions.passed_over = Some(desired.template.clone());
        let action = Action::write_record(record, resource_version, "pods stay as an earlier release left them");
        Step::act(action, "an update of the operator changes no pod")
    })
}

/// Ends a turn in time, whatever else cannot be done: the StatefulSet may not take what the turn asks for, and be written for ever.
pub(super) fn late(context: Context<'_>) -> Option<Step> {
    is_late(context).then(|| next(context)).flatten()
}

/// Whether the pod whose turn it is should have been deleted, or made, by now.
fn is_late(context: Context<'_>) -> bool {
    let turn = context.observed.record.record().and_then(|record| record.editions.turn);
    turn.is_some_and(|turn| match context.observed.pods.get(&turn.ordinal) {
        Some(pod) if !pod.deleting => context.now.duration_since(turn.since) >= TAKING_MAX,
        _ => turn.until <= context.now,
    })
}

pub(super) fn next(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let RecordSeen::Present { record, resource_version } = &observed.record else { return None };
    let write = |record: Record, what: &'static str, why: &str| {
        Some(Step::act(Action::write_record(record, resource_version, what), why))
    };
    let mut changed = (**record).clone();
    if let Some(turn) = &record.editions.turn {
        return match go_on(context, record, turn) {
            Ok(step) => Some(step),
            Err(ended) => {
                let why = ended.record(turn, &mut changed);
                write(changed, "the turn of a pod ends", &why)
            }
        };
    }
    if version::goes_back(context, record) {
        changed.editions.finalized = None;
        return write(changed, "a finalized upgrade is taken back", "every disk is prepared for an earlier version");
    }
    if let Some(refused) = version::refused(context, record) {
        // A member that was sent away for an update comes back.
        changed.operation.take_if(|operation| matches!(operation.work, Work::Update { .. }));
        if changed != **record {
            let why = "members cannot go to the version in the spec";
            return write(changed, "the update of a member is called off", why);
        }
        // A pod that does not run with what was asked for before gets back what ran: nobody knows how long this takes.
        let proven = record.editions.proven;
        let Some(ordinal) = to_be_repaired(context, record, proven) else { return Some(refused) };
        changed.editions.turn = Some(turn(context, ordinal, proven));
        let why = "it does not run, and members cannot go to the version in the spec";
        return write(changed, "a pod is taken back to what ran", why);
    }
    let Some(wanted) = record.edition(&desired.template) else {
        changed.add_edition(desired.template.clone());
        let (record, resource_version) = (Box::new(changed), resource_version.clone());
        return Some(Step::act(Action::ProposeTemplate { record, resource_version }, "the spec asks for other pods"));
    };
    let is_used = |number: u32| observed.pods.values().any(|pod| pod.edition == number);
    changed.tidy_editions(wanted, &desired.template, is_used);
    if changed != **record {
        return write(changed, "templates are forgotten", "no pod is made of them any more");
    }
    // What the spec says now is tried before one goes back.
    if let Some(ordinal) = to_be_repaired(context, record, wanted) {
        // Without a quorum nothing can be backed up, and this pod may bring it back.
        let backup = || backup_first::of_update(context, record, wanted);
        if let Some(step) = observed.configuration.as_ref().and_then(|_| backup()) {
            return Some(step);
        }
        changed.editions.turn = Some(turn(context, ordinal, wanted));
        return write(
            changed,
            "a pod is made anew",
            "it does not run, and the spec asks for something else than it was made of",
        );
    }
    let taken_back = to_be_taken_back(context, record).or_else(|| failing_for_long(context, record, wanted));
    if let Some(TakenBack { ordinal, edition, failed, trouble, why }) = taken_back {
        changed.prove(edition);
        if failed == wanted {
            changed.give_up(wanted, &format!("{}: {trouble}", desired.pod(ordinal)));
        }
        changed.editions.turn = Some(turn(context, ordinal, edition));
        return write(changed, "a pod is taken back to what ran", why);
    }
    stopped(context, record, wanted)
}

/// A turn that begins now.
pub(super) fn turn(context: Context<'_>, ordinal: u32, edition: u32) -> Turn {
    let (since, limit) = (context.now, TURN_MAX + operation::grace(context.desired));
    Turn { ordinal, edition, since, until: since.saturating_add(limit).unwrap_or(jiff::Timestamp::MAX) }
}

/// Why a turn is over.
enum Ended {
    /// The pod is there, or shall not be made like this, or not now.
    Over(String),
    /// It took too long. Whoever was sent away for it comes back.
    Late,
    /// The StatefulSet was not brought to make a pod of its edition.
    NotTaken(String),
    /// What speaks against its edition.
    Failed(String),
    /// The pod was to be taken back, and runs after all with this edition.
    Recovered(u32),
}

impl Ended {
    /// Says it in the record, and returns why.
    fn record(self, turn: &Turn, record: &mut Record) -> String {
        record.editions.turn = None;
        let mut own = record.editions.others.iter_mut().filter(|one| one.number == turn.edition);
        match self {
            Self::Over(why) => {
                own.for_each(|one| one.not_taken = 0);
                why
            }
            Self::Late => {
                record.call_off(turn.edition);
                "it took too long".to_owned()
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
            Self::Recovered(edition) => {
                let given_up = record.editions.others.iter_mut().filter(|one| one.number == edition);
                given_up.for_each(|one| one.failure = None);
                "the pod runs after all".to_owned()
            }
        }
    }
}

fn go_on(context: Context<'_>, record: &Record, turn: &Turn) -> Result<Step, Ended> {
    let Context { desired, observed, .. } = context;
    let over = |why: &str| Ended::Over(why.to_owned());
    let is_proven = turn.edition == record.editions.proven;
    if is_made(observed, turn) {
        return Err(over("the pod is there"));
    }
    let is_wanted = record.edition(&desired.template) == Some(turn.edition);
    let is_taken_back = is_proven && trouble(observed, turn.ordinal).is_some();
    if !is_wanted && !is_taken_back {
        let ready = observed.pods.get(&turn.ordinal).filter(|pod| is_proven && pod.ready && !pod.deleting);
        let other = || over("the spec asks for something else");
        return Err(ready.map_or_else(other, |pod| Ended::Recovered(pod.edition)));
    }
    let name = desired.pod(turn.ordinal);
    let Some(pod) = observed.pods.get(&turn.ordinal).filter(|pod| !pod.deleting) else {
        // The proven one may be made.
        let speaks = |refused: &&RefusedPod| refused.at >= turn.since && speaks_against(record, turn.edition, refused);
        let refused = observed.refused_pods.get(&turn.ordinal).filter(|_| !is_proven).filter(speaks);
        return match refused {
            Some(refused) if is_late(context) || is_lasting(context, refused.since.max(turn.since)) => {
                Err(Ended::Failed(format!("{name} cannot be made: {}", refused.why)))
            }
            _ if is_late(context) => Err(Ended::Late),
            _ => Ok(await_pod(context, turn.ordinal)),
        };
    };
    match update::may_go(context, turn.ordinal, pod) {
        Ok(()) => {}
        Err(Hindrance::Passing(_)) if is_late(context) => return Err(Ended::Late),
        Err(Hindrance::Passing(step)) => return Ok(*step),
        Err(Hindrance::Lasting(why)) => return Err(Ended::Over(why)),
    }
    let drift = observed.drift.iter().find(|drift| drift.child == Child::StatefulSet);
    if is_late(context) {
        let why = match drift {
            Some(drift) => format!("the StatefulSet is not as it is written ({})", drift.reason),
            None => format!("Kubernetes does not see what {name} shall be made of"),
        };
        return Err(Ended::NotTaken(why));
    }
    if observed.statefulset.as_ref().is_none_or(|set| !set.settled) {
        let message = format!("Kubernetes has not yet seen what {name} shall be made of");
        return Ok(Step::wait("AwaitTemplate", message));
    }
    let why = if is_wanted { "it is made anew from the spec" } else { "it is made anew from what ran" };
    let delete = || Step::act(Action::delete_pod(turn.ordinal, pod), why);
    Ok(disruption::await_closed(context, turn.ordinal).unwrap_or_else(delete))
}

/// Whether a refusal says anything about what the pod is made of. A webhook that cannot be reached has judged nothing, and a quota that others have
/// used up refuses what ran before as well, unless this edition asks for more.
fn speaks_against(record: &Record, edition: u32, refused: &RefusedPod) -> bool {
    let asks_alike = || {
        let own = record.template_of(edition).map(|template| &template.pods.resources);
        own == Some(&record.template.pods.resources)
    };
    let is = |words: &str| refused.why.contains(words);
    !(is("failed calling webhook") || is("exceeded quota") && asks_alike())
}

/// Whether it has been so for long enough to be no accident.
fn is_lasting(context: Context<'_>, since: jiff::Timestamp) -> bool {
    context.now.duration_since(since) >= PATIENCE
}

/// What keeps a pod from running, if it does not and will not by itself.
pub(super) fn trouble(observed: &Observed, ordinal: u32) -> Option<String> {
    let pod = observed.pods.get(&ordinal).filter(|pod| !pod.ready && !pod.deleting)?;
    match state(observed, ordinal) {
        Some(state) if state.phase == MemberPhase::Refused => Some(state.refusal.clone()),
        Some(_) => None,
        None => Some(pod.trouble.clone()).filter(|trouble| !trouble.is_empty()),
    }
}

/// What keeps a pod from running, if it may run when it is made of this instead. No template gives it a volume that is still attached to another
/// node, or the node that is away.
fn trouble_without(observed: &Observed, record: &Record, ordinal: u32, other: &Template) -> Option<String> {
    let pod =
        observed.pods.get(&ordinal).filter(|pod| !pod.awaits_volume && !terminating::includes(observed, ordinal))?;
    // Of a pod that no node takes only other rules for nodes make another one.
    let is_helped = || record.template_of(pod.edition).is_none_or(|own| !own.is_placed_alike(other));
    trouble(observed, ordinal).filter(|_| pod.node.is_some() || is_helped() && !lacks_its_node(pod))
}

/// Whether, by the scheduler's account, a pod only lacks the node of its volume, or one that is not cordoned. That has to come back, whatever the
/// spec says.
fn lacks_its_node(pod: &PodSeen) -> bool {
    let says = |words: &str| pod.trouble.contains(words);
    let is_cordoned = says("were unschedulable") && !says("Insufficient");
    (pod.lacks_its_volume() || is_cordoned) && !says("Pod's node affinity")
}

/// Whether its server answers, whatever it waits for.
fn answers(observed: &Observed, ordinal: u32) -> bool {
    state(observed, ordinal).is_some_and(|state| state.phase != MemberPhase::Refused)
}

/// A pod that does not run and is made of something else than the spec asks for. One is tried first: until somebody answers who was made of
/// that, nobody knows whether it helps.
fn to_be_repaired(context: Context<'_>, record: &Record, wanted: u32) -> Option<u32> {
    let Context { observed, facts, .. } = context;
    let is_given_up = record.other_edition(wanted).is_some_and(|edition| edition.failure.is_some());
    let strict = observed.pods.iter().find(|(_, pod)| pod.edition == wanted && is_too_strict(observed, pod));
    if let Some((ordinal, _)) = strict.filter(|_| wanted != record.editions.proven) {
        return Some(*ordinal);
    }
    // Somebody who does not answer us may be needed by those who do.
    let is_needed = observed.configuration.is_some() && facts.healthy.len() < facts.quorum();
    // One that waits for a node, or for its volume, has tried nothing.
    let has_tried = |pod: &PodSeen| pod.edition == wanted && pod.node.is_some() && !pod.awaits_volume;
    let is_tried = observed.pods.values().any(has_tried);
    if is_given_up || is_needed || is_tried && !runs(observed, wanted) {
        return None;
    }
    let template = record.template_of(wanted)?;
    let mut pods = observed.pods.iter().filter(|(_, pod)| pod.edition != wanted);
    let is_helped = |ordinal: u32| trouble_without(observed, record, ordinal, template).is_some();
    pods.find(|(ordinal, _)| is_helped(**ordinal)).map(|(ordinal, _)| *ordinal)
}

/// Whether a pod of this edition answers.
fn runs(observed: &Observed, edition: u32) -> bool {
    observed.pods.iter().any(|(ordinal, pod)| pod.edition == edition && answers(observed, *ordinal))
}

/// A pod that does not run.
struct TakenBack {
    ordinal: u32,
    /// What it is made of next.
    edition: u32,
    /// What it is made of now, and what keeps it from running.
    failed: u32,
    trouble: String,
    why: &'static str,
}

/// Without a quorum a pod that does not run for a while goes back to what others run with; where no pod is left of what ran, to that.
fn to_be_taken_back(context: Context<'_>, record: &Record) -> Option<TakenBack> {
    let Context { observed, facts, .. } = context;
    // While a leader is elected nobody answers for the configuration either.
    if observed.configuration.is_some() || facts.healthy.len() >= facts.quorum() {
        return None;
    }
    let proven = record.editions.proven;
    // What was proven may fail later, while somebody still runs with what was proven before.
    let others = record.editions.others.iter().filter(|one| one.failure.is_none()).map(|one| one.number);
    // One that is killed again and again answers in between.
    let is_sound = |(ordinal, pod): (&u32, &PodSeen)| pod.trouble.is_empty() && answers(observed, *ordinal);
    let sound: Vec<u32> = observed.pods.iter().filter(|one| is_sound(*one)).map(|(_, pod)| pod.edition).collect();
    let remembered = || observed.pods.values().all(|pod| pod.edition != proven).then_some(proven);
    let edition = std::iter::once(proven).chain(others).find(|edition| sound.contains(edition)).or_else(remembered)?;
    let template = readable(context, record, edition)?;
    observed.pods.iter().filter(|(_, pod)| pod.edition != edition).find_map(|(ordinal, pod)| {
        let is_due = pod.readiness_since.is_some_and(|since| is_lasting(context, since));
        let trouble = trouble_without(observed, record, *ordinal, template).filter(|_| is_due)?;
        let why = "the quorum is lost without it";
        Some(TakenBack { ordinal: *ordinal, edition, failed: pod.edition, trouble, why })
    })
}

/// With a quorum, a pod goes back only if it has failed for a while with what the spec asks for, and others still serve with something else.
fn failing_for_long(context: Context<'_>, record: &Record, wanted: u32) -> Option<TakenBack> {
    let Context { observed, facts, .. } = context;
    let serves = |edition: u32| {
        let is_of_it = |ordinal: &u32| observed.pods.get(ordinal).is_some_and(|pod| pod.edition == edition);
        facts.voters.keys().any(|ordinal| is_of_it(ordinal) && update::is_whole(context, *ordinal))
    };
    let others = record.editions.others.iter().filter(|one| one.failure.is_none()).map(|one| one.number);
    let before = std::iter::once(record.editions.proven).chain(others).filter(|edition| *edition != wanted);
    let (edition, template) =
        before.filter(|edition| serves(*edition)).find_map(|one| Some((one, readable(context, record, one)?)))?;
    observed.pods.iter().filter(|(_, pod)| pod.edition == wanted && pod.node.is_some()).find_map(|(ordinal, pod)| {
        let has_failed = pod.readiness_since.is_some_and(|since| context.now.duration_since(since) >= FAILING_MAX);
        let trouble = trouble_without(observed, record, *ordinal, template).filter(|_| has_failed)?;
        // The registry is away, and the kubelet goes on trying.
        if is_pulled(&trouble) && runs(observed, wanted) {
            return None;
        }
        let why = "it fails with what the spec asks for, and others serve with what was before";
        let taken_back = TakenBack { ordinal: *ordinal, edition, failed: wanted, trouble, why };
        update::may_go(context, *ordinal, pod).is_ok().then_some(taken_back)
    })
}

/// Whether an image is still being pulled, and nobody says that there is none.
fn is_pulled(trouble: &str) -> bool {
    trouble.contains("ImagePull") && !trouble.contains("not found")
}

/// The template of an edition, if its version can read the members' disks.
fn readable<'a>(context: Context<'_>, record: &'a Record, edition: u32) -> Option<&'a Template> {
    record.template_of(edition).filter(|template| version::unreadable(context, record, &template.version).is_none())
}

/// Says why no further pod is made as the spec asks.
fn stopped(context: Context<'_>, record: &Record, wanted: u32) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let is_proven = wanted == record.editions.proven;
    let is_through = is_proven && observed.pods.values().all(|pod| pod.edition == wanted);
    let given_up = record.other_edition(wanted).and_then(|edition| edition.failure.clone());
    let mut failing = observed.pods.iter().filter(|(_, pod)| pod.edition == wanted && !is_through);
    let failing = failing.find_map(|(ordinal, _)| {
        // What is proven has found nodes: one that finds none waits for its own.
        let trouble = trouble_without(observed, record, *ordinal, &record.template)?;
        Some(format!("{} does not run: {trouble}", desired.pod(*ordinal)))
    });
    let why = given_up.or(failing)?;
    Some(Step::stall(
        "UpdateStopped",
        format!(
            "made as the spec asks, {why}. {}. Change the spec, or put back what it said before, and the pod is made anew from that",
            meanwhile(context, record, wanted)
        ),
    ))
}

/// What becomes of the cluster until the spec is another one.
fn meanwhile(context: Context<'_>, record: &Record, wanted: u32) -> String {
    let (pods, proven) = (&context.observed.pods, record.editions.proven);
    if pods.len() != 1 {
        return "The other members stay as they are".to_owned();
    }
    if pods.values().all(|pod| pod.edition != wanted) {
        return "The only member has its old settings again".to_owned();
    }
    // `to_be_taken_back` does that.
    if wanted != proven && readable(context, record, proven).is_some() {
        let seconds = PATIENCE.as_secs();
        return format!("If the only member does not run for {seconds} s, it gets its old settings back");
    }
    "There is no other member, and nobody serves".to_owned()
}

#[cfg(test)]
mod tests;
