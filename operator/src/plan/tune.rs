//! Pushes Raft timers and limits to running members, which persist them, without a restart. The order avoids spurious
//! elections: first the election timeouts rise on all members, then the heartbeats change, then the election timeouts
//! fall.

use crate::crd::raft::Timers;
use crate::desired::Desired;
use crate::observed::{MemberPhase, MemberState, ObservedRecord};
use crate::reason::WaitReason;
use crate::record::{self, Record, Tuning};

use super::facts::responding;
use super::{Action, Context, Step};

/// Push generations per record generation: one for each phase and one for the limits.
pub(super) const PUSHES_PER_GENERATION: u64 = 4;

/// The phases of a timer change. Every member receives every phase, even one that changes nothing for it. It then
/// rejects delayed pushes for an earlier phase or change, from an operator that is no longer the leader.
///
/// Invariant: a phase starts only after every voter has completed the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    RaiseElection = 1,
    Heartbeat = 2,
    LowerElection = 3,
}

impl Phase {
    const ALL: [Phase; 3] = [Phase::RaiseElection, Phase::Heartbeat, Phase::LowerElection];

    /// A member's timers after this phase.
    fn timers(self, now: Timers, wanted: Timers) -> Timers {
        match self {
            Phase::RaiseElection => {
                let election_milliseconds = now.election_milliseconds.max(wanted.election_milliseconds);
                Timers { election_milliseconds, ..now }
            }
            Phase::Heartbeat => Timers { heartbeat_milliseconds: wanted.heartbeat_milliseconds, ..now },
            Phase::LowerElection => wanted,
        }
    }

    fn push(self, tuning: &Tuning) -> u64 {
        tuning.timers_generation * PUSHES_PER_GENERATION + self as u64
    }

    /// Whether the member has completed this phase. The bootstrap timers come from flags, so only a member that started
    /// with others needs a push.
    fn is_done(self, tuning: &Tuning, state: &MemberState) -> bool {
        let is_initial = tuning.timers_generation == 0;
        state.timers_generation >= self.push(tuning)
            || (is_initial && self.timers(state.timers, tuning.timers) == state.timers)
    }
}

/// Limits are pushed without a quorum, because a full database may be the reason that there is none.
pub(super) fn limits(context: Context<'_>) -> Option<Step> {
    let (record, resource_version) = bootstrapped(context)?;
    decide(context, record, resource_version).or_else(|| push_limits(context, record))
}

pub(super) fn timers(context: Context<'_>) -> Option<Step> {
    push_timers(context, bootstrapped(context)?.0)
}

/// The record, once the cluster is bootstrapped.
fn bootstrapped(context: Context<'_>) -> Option<(&Record, &str)> {
    match &context.observed.record {
        ObservedRecord::Present { record, resource_version } if record.phase == record::Phase::Founded => {
            Some((record, resource_version))
        }
        _ => None,
    }
}

/// Records the new settings under the next generation, before they are pushed.
fn decide(context: Context<'_>, record: &Record, resource_version: &str) -> Option<Step> {
    let desired = context.desired;
    if record.tuning.timers == desired.timers && record.tuning.limits == desired.limits {
        return None;
    }
    let mut record = record.clone();
    let generation = record.tuning.generation + 1;
    let changes_timers = record.tuning.timers != desired.timers;
    let timers_generation = if changes_timers { generation } else { record.tuning.timers_generation };
    let timers_changed_at = if changes_timers { Some(context.now) } else { record.tuning.timers_changed_at };
    let Desired { timers, limits, .. } = *desired;
    record.tuning = Tuning { generation, timers_generation, timers, timers_changed_at, limits };
    let what = "the desired timers or limits have changed";
    Some(Step::act(Action::write_record(record, resource_version, what), what))
}

/// Gives a learner the voters' timers before its promotion, or it would start elections against a live leader. A change
/// in progress is finished first, because an unresponsive voter may have any intermediate value. The learner gets the
/// final values directly.
pub(super) fn before_vote(context: Context<'_>, record: &Record, ordinal: u32, learner: &MemberState) -> Option<Step> {
    let (tuning, last) = (&record.tuning, Phase::LowerElection);
    let mut voters = running(context).filter(|(voter, _)| context.facts.voters.contains_key(voter));
    if !voters.all(|(_, state)| last.is_done(tuning, state)) {
        return push_timers(context, record);
    }
    let (generation, timers) = (last.push(tuning), tuning.timers);
    (!last.is_done(tuning, learner)).then(|| {
        Step::act(Action::SetTimers { ordinal, generation, timers }, "the learner's timers differ from the voters'")
    })
}

/// The running members of this cluster.
pub(super) fn running(context: Context<'_>) -> impl Iterator<Item = (u32, &MemberState)> {
    let cluster_id = context.observed.record.record().map(|record| record.cluster_id);
    responding(context.observed)
        .filter(move |(_, one)| one.phase == MemberPhase::Running && one.cluster_id == cluster_id)
}

fn push_limits(context: Context<'_>, record: &Record) -> Option<Step> {
    let limits = record.tuning.limits;
    let (ordinal, _) = running(context).find(|(_, state)| state.limits != limits)?;
    let generation = record.tuning.generation * PUSHES_PER_GENERATION;
    Some(Step::act(Action::SetLimits { ordinal, generation, limits }, "the member's limits are outdated"))
}

fn push_timers(context: Context<'_>, record: &Record) -> Option<Step> {
    let tuning = &record.tuning;
    let all_present = context.facts.healthy.len() == context.facts.voters.len();
    for phase in Phase::ALL {
        let Some((ordinal, state)) = running(context).find(|(_, state)| !phase.is_done(tuning, state)) else {
            continue;
        };
        if !all_present {
            return Some(Step::wait(WaitReason::AwaitMembers, "timers are changed only while all members are healthy"));
        }
        let (generation, timers) = (phase.push(tuning), phase.timers(state.timers, tuning.timers));
        return Some(Step::act(Action::SetTimers { ordinal, generation, timers }, "the timers of all members change"));
    }
    None
}
