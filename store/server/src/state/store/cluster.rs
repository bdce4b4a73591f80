//! Membership and leadership operations: membership changes with etcd's strict checks, learner promotion, and
//! leadership transfer.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_api::Error as ApiError;
use quorate_api::etcdserverpb as pb;
use quorate_core::log::{Index, MemberId, Progress};
use quorate_core::membership::{self, Change, Proposed, Refused, Succession};
use quorate_core::node::{Event, Payload, Proposal};

use super::corruption::Condition;
use super::{Begun, Store};
use crate::peer::inbox::Input;
use crate::peer::{self, Reply};
use crate::state::call::Call;
use crate::state::reconfig;
use crate::state::serving::Operation;

/// A member that does not list its exports within this time counts as down.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// Changes the members or the leader for one call.
#[derive(Clone, Copy)]
pub(crate) struct Cluster<'a> {
    pub(super) store: &'a Store,
    pub(super) call: &'a Call,
}

impl Cluster<'_> {
    /// Changes the membership, and waits until this member has applied the change. `expected_index` guards against
    /// concurrent changes.
    ///
    /// # Errors
    /// An error of etcd's Cluster service, or the guard failed.
    pub async fn change(self, change: Change, expected_index: Option<Index>) -> Result<(), Refused> {
        self.store.serving_state().check(Operation::AwaitApply).map_err(ApiError::from)?;
        if self.store.peers().is_mixed()
            && (expected_index.is_some() || matches!(change, Change::Joint(_) | Change::Leave))
        {
            return Err(quorate_core::command::etcd::not_finalized().into());
        }
        if self.store.peers().is_mixed() && !quorate_etcd::change::has_safe_urls(&change) {
            return Err(ApiError::MemberBadURLs.into());
        }
        let id = self.store.writer(self.call).next_id();
        // A joint change promotes two learners, so that the number of voters stays odd.
        let learners_max = match &change {
            Change::Joint(_) => self.store.0.learners_max.max(membership::JOINT_LEARNERS_MAX),
            _ => self.store.0.learners_max,
        };
        let proposed = Proposed { id, change, expected_index, learners_max };
        self.store.0.membership.load().check(&proposed, self.store.status().feature_level)?;
        self.ensure_intact_voter_remains(&proposed.change).await?;
        self.ensure_exports_remain(&proposed.change).await?;
        let begun = Begun::now(&self.store.status());
        let until = self.call.deadline_within(self.store.request_timeout());
        let (waiting, response) = self.store.0.proposals.wait_change(&self.store.0.inbox, id, until);
        let patience_ms = Some(waiting.timeout_ms());
        self.store.writer(self.call).enqueue(Proposal { id, payload: Payload::Change(proposed), patience_ms }).await?;
        match tokio::time::timeout_at(until, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(ApiError::Stopped.into()),
            Err(_) => Err(begun.overdue(&self.store.status()).into()),
        }
    }

    async fn ensure_intact_voter_remains(self, change: &Change) -> Result<(), ApiError> {
        let (membership, this) = (self.store.membership(), self.store.identity().member_id);
        if membership.voters_after(std::slice::from_ref(change)).contains(&this) && !self.store.serving_state().corrupt
        {
            return Ok(());
        }
        let conditions = self.store.health().conditions(membership.members().map(|member| member.id).collect()).await;
        if membership.removes_last_intact_voter(change, |id| Some(*conditions.get(&id)? != Condition::CorruptDatabase))
        {
            tracing::warn!(
                "rejected the removal of the last intact voter; repair or replace the corrupt members first"
            );
            return Err(ApiError::Unhealthy);
        }
        Ok(())
    }

    /// The exports of the members that respond, each with its size on those that have it; 0 if that copy is not verified yet.
    pub async fn exports(self) -> BTreeMap<String, BTreeMap<MemberId, u64>> {
        let ids: Vec<MemberId> = self.store.membership().members().map(|member| member.id).collect();
        let mut holders: BTreeMap<String, BTreeMap<MemberId, u64>> = BTreeMap::new();
        for (id, exports) in ids.iter().zip(join_all(ids.iter().map(|id| self.exports_of(*id))).await) {
            for (name, bytes) in exports.unwrap_or_default() {
                holders.entry(name).or_default().insert(*id, bytes);
            }
        }
        holders
    }

    async fn exports_of(self, id: MemberId) -> Option<Vec<(String, u64)>> {
        if id == self.store.identity().member_id {
            return self.store.exports().sizes().await.ok();
        }
        let peers = Some(self.store.peers()).filter(|peers| peers.serves_exports(id))?;
        match peers.call(id, peer::Call::ListExports, LIST_TIMEOUT).await {
            Ok(Reply::Exports(exports)) => Some(exports),
            _ => None,
        }
    }

    async fn ensure_exports_remain(self, change: &Change) -> Result<(), ApiError> {
        let changes = if let Change::Joint(changes) = change { changes } else { std::slice::from_ref(change) };
        if !self.store.standby().role().may_have_exports()
            || !changes.iter().any(|change| matches!(change, Change::Remove(_)))
        {
            return Ok(());
        }
        let is_removed = |id: &MemberId| changes.contains(&Change::Remove(*id));
        let is_lost = |holders: &BTreeMap<MemberId, u64>| {
            holders.keys().any(is_removed) && holders.iter().all(|(id, bytes)| is_removed(id) || *bytes == 0)
        };
        match self.exports().await.into_iter().find(|(_, holders)| is_lost(holders)) {
            None => Ok(()),
            Some((name, _)) => Err(ApiError::Unmapped(format!(
                "etcdserver: no remaining member has a verified copy of the export {name}: retry when one has copied it, or run `quoratectl standby export save` and then delete it"
            ))),
        }
    }

    /// Changes the membership as etcd's Cluster service does: with the strict checks, and without a guard. Returns all
    /// members.
    ///
    /// # Errors
    /// An error of etcd's Cluster service.
    pub async fn change_membership(self, change: Change) -> Result<Vec<pb::Member>, ApiError> {
        let promotes = matches!(change, Change::Promote(_));
        let known = self.store.membership();
        let mut changed = self.change_checked(change.clone()).await;
        // This member may have missed the change that makes the request valid.
        if let Err(
            ApiError::MemberNotFound | ApiError::MemberNotLearner | ApiError::PeerURLExist | ApiError::TooManyLearners,
        ) = changed
        {
            self.store.reader(self.call).linearizable().await?;
            if self.store.membership() != known {
                changed = self.change_checked(change).await;
            }
        }
        if promotes {
            self.note_promotion(changed.as_ref().err());
        }
        changed
    }

    /// Records the outcome of a promotion in the metrics. As in etcd, only the leader does so.
    pub fn note_promotion(self, failed: Option<&impl std::fmt::Display>) {
        if !self.store.status().is_leader() {
            return;
        }
        match failed {
            None => self.store.metrics().server.promotions.inc(),
            Some(error) => self.store.metrics().server.promotion_failed(&error.to_string()),
        }
    }

    async fn check_strictly(self, change: &Change) -> Result<(), ApiError> {
        let (membership, this) = (self.store.membership(), self.store.identity().member_id);
        let asked: Vec<_> = match change {
            // These changes never make the quorum depend on more of the current voters.
            Change::AddLearner(_) | Change::Promote(_) | Change::UpdatePeerUrls { .. } => Vec::new(),
            _ => membership.voter_ids().filter(|id| *change != Change::Remove(*id)).collect(),
        };
        let mut conditions = self.store.health().conditions(asked).await;
        conditions.retain(|_, condition| *condition != Condition::Intact);
        let repairing = conditions.into_keys().collect();
        reconfig::check_with_repairs(
            &self.store.membership(),
            change,
            this,
            &self.store.peers().connected(),
            &repairing,
        )
    }

    async fn change_checked(self, change: Change) -> Result<Vec<pb::Member>, ApiError> {
        if self.store.0.strict_reconfig {
            self.check_strictly(&change).await?;
        }
        match change {
            Change::Promote(id) if self.store.peers().is_mixed() && !self.store.is_leader() => {
                return self.promote_at_leader(id).await;
            }
            Change::Promote(id) => self.check_caught_up(id).await?,
            // A leader that has applied its own removal can no longer tell the others that it is committed. With two
            // voters, the remaining one could then wait indefinitely for the removed one's vote.
            Change::Remove(id) if id == self.store.0.identity.member_id => self.step_down().await,
            _ => {}
        }
        self.change(change, None).await.map_err(|rejected| match rejected {
            Refused::Api(error) => error,
            other => ApiError::Unmapped(other.to_string()),
        })?;
        Ok(self.store.members())
    }

    async fn promote_at_leader(self, id: MemberId) -> Result<Vec<pb::Member>, ApiError> {
        let (reader, token) = (self.store.reader(self.call), self.call.credentials.token.as_deref());
        // This waits for a leader.
        reader.linearizable().await?;
        self.store
            .peers()
            .forward_promotion((self.store.status().leader, id), token, self.store.request_timeout())
            .await?;
        reader.linearizable().await?;
        Ok(self.store.members())
    }

    /// Changes several members in one guarded joint change, and waits until the cluster has left the joint
    /// configuration. If that exceeds the request timeout, the change continues in the background, and the
    /// configuration shows that it is joint.
    ///
    /// # Errors
    /// As [`Cluster::change`]; learners that have not caught up, or an old or new majority that is not alive.
    pub async fn change_jointly(self, changes: Vec<Change>, expected_index: Index) -> Result<(), Refused> {
        for change in &changes {
            if let Change::Promote(id) = change
                && !self.is_caught_up(*id).await?
            {
                return Err(ApiError::LearnerNotReady.into());
            }
        }
        if self.store.0.strict_reconfig {
            let progress = self.store.inspect().await?.progress;
            let active = progress.iter().filter(|one| one.recently_active).map(|one| one.id).collect();
            reconfig::check_joint(&self.store.membership(), &changes, &active)?;
        }
        self.change(Change::Joint(changes), Some(expected_index)).await?;
        let mut changes = self.store.changes();
        let left = async {
            while self.store.membership().is_joint() {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        // A timeout is not an error, because the caller reads the configuration.
        let _ = tokio::time::timeout(self.store.request_timeout(), left).await;
        Ok(())
    }

    /// Transfers leadership if another member can take it. Otherwise the removal proceeds anyway.
    async fn step_down(self) {
        if let Ok(successor) = self.successor().await
            && let Err(error) = self.move_leader(successor).await
        {
            tracing::warn!(%error, "cannot transfer leadership before this member's removal");
        }
    }

    /// A learner may be promoted once it has 90% of the leader's log.
    async fn check_caught_up(self, id: MemberId) -> Result<(), ApiError> {
        if !self.store.membership().get(id).is_some_and(|member| member.learner) {
            // The change itself reports the right error for an unknown member or a voter.
            return Ok(());
        }
        if !self.store.status().is_leader() {
            return match self.store.call_leader(peer::Call::IsCaughtUp { member: id }).await? {
                Reply::CaughtUp(true) => Ok(()),
                _ => Err(ApiError::LearnerNotReady),
            };
        }
        if self.is_caught_up(id).await? { Ok(()) } else { Err(ApiError::LearnerNotReady) }
    }

    /// Whether a member's log has reached 90 % of this leader's, its disk does not hang, and it needs no repair.
    ///
    /// # Errors
    /// The server is stopping.
    pub async fn is_caught_up(self, id: MemberId) -> Result<bool, ApiError> {
        let inspection = self.store.inspect().await?;
        let progress = inspection.progress.iter().find(|progress| progress.id == id);
        Ok(progress.is_some_and(|progress| progress.match_index * 10 >= inspection.last_index * 9)
            && !self.store.slowness().assessment().hanging.contains(&id)
            && !self.store.health().needs_repair(id).await)
    }

    /// The most caught-up other voter.
    ///
    /// # Errors
    /// This member is not the leader, or no other member can become the leader.
    pub async fn successor(self) -> Result<MemberId, ApiError> {
        let best = self.successor_among(&self.store.inspect().await?.progress);
        best.ok_or(if self.store.status().is_leader() { ApiError::BadLeaderTransferee } else { ApiError::NotLeader })
    }

    /// Chooses the successor from the leader's progress of each member.
    pub fn successor_among(self, progress: &[Progress]) -> Option<MemberId> {
        self.choose_successor(progress, |succession| succession.best())
    }

    /// Like `successor_among`, by the given rule.
    pub(crate) fn choose_successor(
        self,
        progress: &[Progress],
        choose: impl FnOnce(Succession<'_>) -> Option<MemberId>,
    ) -> Option<MemberId> {
        let (this, connected) = (self.store.0.identity.member_id, self.store.peers().connected());
        let (membership, alarms) = (&self.store.membership(), &self.store.status().alarms);
        let (is_connected, preferred) =
            (&|id| connected.contains_key(&id), &self.store.slowness().assessment().successors);
        choose(Succession { this, progress, membership, alarms, is_connected, preferred })
    }

    /// Transfers leadership to `target`, and waits until it is the leader.
    ///
    /// # Errors
    /// The errors of etcd's MoveLeader.
    pub async fn move_leader(self, target: MemberId) -> Result<(), ApiError> {
        let status = self.store.status();
        if !status.is_leader() {
            return Err(ApiError::NotLeader);
        }
        if target == self.store.0.identity.member_id {
            return Ok(());
        }
        if !self.store.membership().is_lasting_voter(target) {
            return Err(ApiError::BadLeaderTransferee);
        }
        self.push(Event::Transfer { to: target })?;
        let moved = self.store.wait_status(|status| status.leader == target);
        let transferred = tokio::select! {
            transferred = tokio::time::timeout(self.store.request_timeout(), moved) => transferred,
            // The node ignores a transfer to such a member.
            true = self.store.health().needs_repair(target) => return Err(ApiError::BadLeaderTransferee),
        };
        transferred
            .map_err(|_| ApiError::Unmapped("etcdserver: request timed out, leader transfer took too long".into()))
    }

    /// Asks the leader to transfer leadership to this member, without waiting for the result.
    pub fn request_leadership(self) {
        // This fails only while the member stops.
        let _ = self.push(Event::Transfer { to: self.store.0.identity.member_id });
    }

    fn push(self, event: Event) -> Result<(), ApiError> {
        if self.store.0.inbox.push(Input::Event(event)) { Ok(()) } else { Err(ApiError::Stopped) }
    }
}
