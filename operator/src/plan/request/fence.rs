//! Fencing on request. A fenced member serves no clients and takes no part in Raft, but keeps its process and its disk
//! for inspection. It stays fenced while its `QuorateOperation` exists, even during other operations, unless the other
//! members need it for a quorum.

use crate::observed::{MemberPhase, MemberState, OperationRequest, Task};
use crate::reason::RequestReason;

use super::{Progress, Rejection, Request};
use crate::plan::facts::{responding, state};
use crate::plan::open_requests::is_running;
use crate::plan::{Action, Context, Step};

/// Unfences members whose fence is no longer requested, or that are needed for a quorum. In the latter case the request
/// then fails, because the cluster cannot spare its member.
pub(in crate::plan) fn lift(context: Context<'_>) -> Option<Step> {
    let Context { desired, observed, .. } = context;
    let record = observed.record.record()?;
    let is_needed = are_needed_for_quorum(context);
    let is_asked_for = |ordinal: u32, state: &MemberState| {
        let is_it = |seen: &OperationRequest| match &seen.task {
            Task::Fence { member } => is_running(seen) && desired.ordinal(member) == Some(ordinal),
            _ => false,
        };
        let is_wanted = || observed.has_hidden_orders || observed.orders.iter().any(is_it);
        record.recovers(&state.disk_id) || !is_needed && is_wanted()
    };
    // An earlier release does not report the generation that the next request must exceed.
    let can_be_lifted = |state: &MemberState| state.phase == MemberPhase::Fenced && state.fence_generation > 0;
    let mut fenced = responding(observed).filter(|(_, state)| can_be_lifted(state));
    let (ordinal, state) = fenced.find(|(ordinal, state)| !is_asked_for(*ordinal, state))?;
    let why =
        if is_needed { "there is no quorum without it" } else { "no QuorateOperation requests its fence any more" };
    Some(Step::act(Action::fence(ordinal, state, false), why))
}

/// Whether the other members have no quorum, but would have one with the fenced members. The configuration is also
/// unreadable during an election, so every other member must report that it has been without a leader for long enough.
fn are_needed_for_quorum(context: Context<'_>) -> bool {
    let Context { observed, facts, .. } = context;
    let is = |ordinal: &u32, holds: fn(&MemberState) -> bool| state(observed, *ordinal).is_some_and(holds);
    let fenced = facts.voters.keys().filter(|ordinal| is(ordinal, |state| state.phase == MemberPhase::Fenced)).count();
    let healthy = facts.healthy.len();
    observed.configuration.is_none()
        && facts.healthy.iter().all(|ordinal| is(ordinal, |state| state.leaderless))
        && healthy < facts.quorum()
        && healthy + fenced >= facts.quorum()
}

impl Request<'_> {
    pub(super) fn fence(&self, member: &str) -> Result<Progress, Rejection> {
        let observed = self.context.observed;
        let (ordinal, id) = self.voter(member)?;
        let seen = state(observed, ordinal).zip(observed.pods.get(&ordinal));
        let Some(before) = self.before() else {
            let is_earlier = |state: &MemberState| state.phase == MemberPhase::Running && !state.reports_log_end();
            if let Some((state, _)) = seen.filter(|(state, _)| is_earlier(state)) {
                return self.not_yet(self.not_supported(ordinal, state, "raise spec.version"));
            }
            return Ok(self.spare(member, ordinal)?.unwrap_or_else(|| Progress::Begins(id.to_string())));
        };
        if before != id.to_string() {
            let message = format!("{member} is now member {id}, but member {before} was fenced");
            return Err(Rejection(RequestReason::AnotherMember, message));
        }
        let holds = || {
            let message = format!("{member} is fenced until this QuorateOperation is deleted; its volume is kept");
            Ok(Progress::Holds(message))
        };
        match seen {
            Some((state, _)) if state.phase == MemberPhase::Fenced => holds(),
            Some((state, pod)) if state.phase == MemberPhase::Running => match self.spare(member, ordinal)? {
                Some(progress) => Ok(progress),
                None => {
                    let fence = Action::fence(ordinal, state, true);
                    self.leave(ordinal, id, pod, fence, "a QuorateOperation requested its fence")
                }
            },
            // The fence is stored on the member's disk. Changing the status on every missed response would cause
            // endless writes.
            _ if self.is_beside() => holds(),
            _ => Ok(Progress::Waits(format!("{member} does not respond"))),
        }
    }
}
