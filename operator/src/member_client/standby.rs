//! The calls and the state that concern a cluster's role in its replication group.

use quorate_api::admin as proto;

use super::{CHANGE_TIMEOUT, Error, Member, timed};
use crate::crd::id::Id;
use crate::crd::standby::Promote;
use crate::observed::{Standby, StandbyPhase};

impl Member {
    /// Starts this attempt to promote a standby.
    pub(crate) async fn start_promotion(&mut self, number: u32, options: Promote) -> Result<(), Error> {
        let Promote { force, allow_clients, skip_hash_check, ignore_fence, allow_user_changes: _, users_hash } =
            options;
        let request = Some(proto::PromoteRequest { force, allow_clients, skip_hash_check, ignore_fence, users_hash });
        let attempt = proto::Attempt { number, request, ..Default::default() };
        self.client.start_promotion(timed(attempt, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    pub(crate) async fn start_rejoin(&mut self, request: proto::StartRejoinRequest) -> Result<(), Error> {
        self.client.start_rejoin(timed(request, CHANGE_TIMEOUT)).await?;
        Ok(())
    }

    pub(crate) async fn promote_restored(&mut self, cluster: Id) -> Result<(), Error> {
        self.client
            .promote_restored(timed(proto::PromoteRestoredRequest { cluster_id: cluster.0 }, CHANGE_TIMEOUT))
            .await?;
        Ok(())
    }
}

pub(super) fn of(member: &proto::MemberStateResponse) -> Standby {
    use proto::standby_state::Phase;
    let state = member.standby.clone().unwrap_or_default();
    let group = state.group.clone().unwrap_or_default();
    Standby {
        epoch: group.epochs.last().copied().unwrap_or_default(),
        is_fenced: member.cluster_fenced,
        is_replaced: group.successor.is_some(),
        is_restored: state.is_restored(),
        resets: group.resets,
        rejoin: member.rejoin.clone(),
        phase: match state.phase() {
            Phase::Primary => StandbyPhase::Primary,
            Phase::Seeding => StandbyPhase::Seeding,
            Phase::Following => StandbyPhase::Following,
            Phase::Checking | Phase::Fencing => StandbyPhase::Promoting,
        },
        attempt: state.attempt,
        failure: state.failure,
        was_forced: state.promotion.as_ref().is_some_and(|promotion| promotion.forced),
        promoted_at: state.promotion.map(|promotion| promotion.revision),
        differs: !state.mismatch.is_empty(),
        problem: if state.mismatch.is_empty() { state.problem } else { state.mismatch },
        lag_seconds: member.standby_lag_seconds,
    }
}
