//! Fault tolerance: whether the cluster can do without a pod for a while, or without a voter permanently.

use jiff::SignedDuration;
use quorate_api::slow_member::advice;

use crate::observed::{Observed, ObservedPod};
use crate::reason::WaitReason;

use super::facts::{is_full, state, staying};
use super::guard::{self, Guard, Rejection, VOTERS_MIN, Votes, is_removed};
use super::health::{self, await_member, is_ready, is_whole};
use super::{Context, Facts, Step, resize, terminating};

/// How long a drained member waits for another member's transient problem before it returns to service.
pub(super) const AWAY_MAX: SignedDuration = SignedDuration::from_mins(1);

/// Why a pod may not be deleted right now.
pub(super) enum Obstacle {
    /// A transient obstacle, such as a leader change or one missed response.
    Passing(Box<Step>),
    /// An obstacle of unknown duration.
    Lasting(String),
}

/// Whether a pod may be deleted so that it is recreated. A serving pod may be deleted only while all other members
/// serve. A pod that is not running may be deleted unless the quorum depends on members that the operator cannot reach.
/// A full disk counts as a missing member: writes need a majority with free space, and a member that starts on a full
/// disk waits for space.
pub(super) fn may_go(context: Context<'_>, ordinal: u32, pod: &ObservedPod) -> Result<(), Obstacle> {
    let Context { desired, observed, facts, .. } = context;
    let holds_data = pod.node.is_some() && terminating::includes(observed, ordinal);
    if !holds_data && (health::problem(observed, ordinal).is_some() || pod.node.is_none()) {
        // If the configuration is readable, the other members have a quorum and will respond shortly. Ending the
        // replacement on every missed response would restart it in an endless loop.
        if observed.configuration.is_none() || facts.healthy.len() >= facts.quorum() {
            return Ok(());
        }
        let message = format!("{} is recreated once more of the other members respond", desired.pod(ordinal));
        return Err(Obstacle::Passing(Box::new(Step::wait(WaitReason::AwaitMember, message))));
    }
    if let Some(why) = terminating::hindrance(context).or_else(|| only_link(context, ordinal)) {
        return Err(Obstacle::Lasting(why));
    }
    if facts.voters.len() == 2 && facts.voters.contains_key(&ordinal) {
        return Err(Obstacle::Lasting("a cluster of two voters needs both for a quorum".to_owned()));
    }
    // Some drivers expand a volume only when its pod restarts.
    let gains_space = |voter: u32| voter == ordinal && resize::is_expanding(context, ordinal);
    if let Some(full) = facts.voters.keys().find(|voter| is_full(observed, **voter) && !gains_space(**voter)) {
        return Err(Obstacle::Lasting(format!("the disk of {} is full", desired.pod(*full))));
    }
    let others = || facts.voters.keys().filter(move |other| **other != ordinal && !is_removed(Guard::OneAtATime));
    if let Some(other) = others().find(|other| !is_ready(context, **other)) {
        return Err(Obstacle::Lasting(format!("{} is not ready", desired.pod(*other))));
    }
    let Some(other) = others().find(|other| !is_whole(context, **other)) else { return Ok(()) };
    let operation = observed.record.record().and_then(|record| record.operation.as_ref());
    let is_away = operation.filter(|operation| operation.ordinal == ordinal);
    if is_away.is_some_and(|operation| context.now.duration_since(operation.started_at) >= AWAY_MAX) {
        return Err(Obstacle::Lasting(format!("{} does not respond, or is lagging", desired.pod(*other))));
    }
    Err(Obstacle::Passing(Box::new(await_member(context, *other))))
}

/// Why this member must keep leading, if the other voters may reach each other only through it.
pub(super) fn only_link(context: Context<'_>, ordinal: u32) -> Option<String> {
    let Context { desired, observed, facts, .. } = context;
    let cause = |one: u32| state(observed, one).and_then(|state| state.slow.as_deref());
    let others = || facts.healthy.iter().copied().filter(|other| *other != ordinal);
    let cut_off = others().find(|other| cause(*other) == Some("network"))?;
    let is_needed =
        facts.leads(ordinal) && cause(ordinal) != Some("network") && others().all(|one| cause(one).is_some());
    let ((problem, remedy), leader) = (advice("network"), desired.pod(ordinal));
    is_needed
        .then(|| format!("cannot transfer leadership from {leader}: {} has {problem}; {remedy}", desired.pod(cut_off)))
}

/// Why the cluster cannot do without a voter.
pub(super) enum Needed {
    /// The member with this ordinal is ready, but lags or did not respond. That may be transient.
    Until(u32),
    Because(String),
}

/// Whether the cluster can do without a voter and its data. Removing an unhealthy voter costs no vote, so it needs only a quorum of other voters
/// that are up to date. A healthy voter needs all others to be.
pub(super) fn dispensable(context: Context<'_>, ordinal: u32) -> Result<(), Needed> {
    let Context { desired, observed, facts, .. } = context;
    let (voters, is_healthy) = (facts.voters.len(), facts.healthy.contains(&ordinal));
    if voters < VOTERS_MIN as usize {
        return Err(Needed::Because(format!("a cluster of size {voters} cannot spare a voter")));
    }
    let is_safe_copy = is_ready(context, ordinal) && !terminating::includes(observed, ordinal);
    if let Some(why) = terminating::hindrance(context).filter(|_| is_safe_copy) {
        return Err(Needed::Because(why));
    }
    let tolerated = if is_healthy { 0 } else { voters - 1 - facts.quorum() };
    let others = facts.voters.keys().copied().filter(|other| *other != ordinal);
    let (up, down): (Vec<u32>, Vec<u32>) = others.partition(|one| is_ready(context, *one) && !is_full(observed, *one));
    if let Some(other) = down.get(tolerated) {
        return Err(Needed::Because(format!("{} is not ready, or its disk is full", desired.pod(*other))));
    }
    let mut lagging = up.into_iter().filter(|other| !is_whole(context, *other));
    lagging.nth(tolerated - down.len()).map_or(Ok(()), |other| Err(Needed::Until(other)))
}

/// Why removing this voter now would cost the quorum or the fault tolerance, if it would.
pub(super) fn rejection(observed: &Observed, facts: &Facts, ordinal: u32) -> Option<Rejection> {
    facts.voters.get(&ordinal)?;
    let others = staying(observed, facts).filter(|other| *other != ordinal).count();
    let before = Votes { voters: facts.voters.len(), healthy: others + usize::from(facts.healthy.contains(&ordinal)) };
    let after = Votes { voters: before.voters - 1, healthy: others };
    guard::votes(before, after).err().filter(|_| !is_removed(Guard::Votes))
}
