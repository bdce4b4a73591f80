//! The phases of a standby cluster. Each step is valid only in certain phases, so a step that is committed late has no effect.
//!
//! Row of `meta`: `standby` → `StandbyState`.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_api::Error as ApiError;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{Attempt, Demotion, HashComparison, Promotion, Seeded};
use quorate_api::etcdserverpb as pb;

use super::checks::Rejection;
use super::{Machine, Turn};
use crate::auth::{Auth, Change};
use crate::backend::{Family, View};
use crate::command::Request;
use crate::integrity;
use crate::mvcc::rows::{FORMAT, NEVER_REACHED, encode};
use crate::mvcc::{Error, Position};
use crate::standby::{self, ATTEMPTS_MAX, FORCED_BUMP, Phase, StandbyState, StandbyStep, Step};

const KEY: &[u8] = b"standby";

pub(super) fn load(view: &dyn View) -> Result<StandbyState, Error> {
    let Some(row) = view.get(Family::Meta, KEY)? else { return Ok(StandbyState::default()) };
    let state = row.strip_prefix(&[FORMAT]).and_then(|body| StandbyState::decode(body).ok());
    let state = state.filter(|state| Phase::try_from(state.phase).is_ok());
    state.ok_or_else(|| Error::malformed(Family::Meta, KEY, "it is not the state of a standby"))
}

/// Rejects a step unless `condition` holds. Call it before the step changes anything.
pub(super) fn require(condition: bool) -> Result<(), Rejection> {
    match condition {
        true => Ok(()),
        false => Err(ApiError::Unmapped("etcdserver: the standby's state has changed; retry".to_owned()).into()),
    }
}

impl Machine {
    pub fn standby(&self) -> &Arc<StandbyState> {
        &self.standby
    }

    /// Whether the keys are an incomplete copy of a source, which must not be served.
    pub fn is_seeding(&self) -> bool {
        self.standby.phase() == Phase::Seeding
    }

    /// Whether no client has ever changed the state. Only such a cluster can start as a standby.
    pub fn is_pristine(&self) -> bool {
        self.revision() == 1
            && self.compact_revision() < 0
            && self.leases.is_empty()
            && *self.auth == Auth::default()
            && *self.standby == StandbyState { problem: self.standby.problem.clone(), ..Default::default() }
    }
}

impl Turn<'_> {
    /// Rejects commands that would make a standby differ from its source, or that an older version would not reject.
    pub(super) fn ensure_primary(&self, request: &Request) -> Result<(), ApiError> {
        if !standby::is_standby(&self.machine.standby) {
            return Ok(());
        }
        match request {
            Request::Auth(Change::Authenticate(_))
            | Request::Alarm(_)
            | Request::MemberAttributes { .. }
            | Request::MemberDisk { .. }
            | Request::FeatureLevel(_)
            | Request::CommitTime { .. }
            | Request::PurgeHistory { .. }
            | Request::Standby(_) => Ok(()),
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke { .. }
            | Request::Auth(_)
            | Request::Downgrade { .. } => Err(standby::rejection()),
        }
    }

    pub(super) fn standby_step(&mut self, step: StandbyStep) -> Result<(), Rejection> {
        require(step.term == 0 || step.term == self.machine.applied.term)?;
        let (state, before) = (StandbyState::clone(&self.machine.standby), self.machine.standby.phase());
        let state = Transition { turn: self, state }.apply(step.kind)?;
        self.skips_history |= [before, state.phase()].contains(&Phase::Seeding);
        if state != *self.machine.standby {
            self.rows.put(Family::Meta, Bytes::from_static(KEY), encode(&state));
            self.machine.standby = Arc::new(state);
        }
        Ok(())
    }
}

/// One step of a standby, with the copy of the standby's state that it changes. A rejected step discards the copy.
pub(super) struct Transition<'t, 'a> {
    pub turn: &'t mut Turn<'a>,
    pub state: StandbyState,
}

impl Transition<'_, '_> {
    /// Returns the new state.
    fn apply(mut self, step: Option<Step>) -> Result<StandbyState, Rejection> {
        let (state, machine) = (&mut self.state, &*self.turn.machine);
        let phase = state.phase();
        match step {
            Some(Step::Seed(source)) => self.seed(source)?,
            Some(Step::Demote(demotion)) => self.demote(demotion)?,
            Some(Step::Users(users)) if machine.is_converting() => self.copy_users(users)?,
            Some(Step::Problem(problem)) if phase != Phase::Primary || machine.is_pristine() => state.problem = problem,
            Some(Step::Problem(_)) | None => require(false)?,
            _ if phase == Phase::Primary => require(false)?,
            Some(Step::Replay(chunk)) => self.replay(chunk)?,
            Some(Step::Seeded(seeded)) => self.seeded(seeded)?,
            Some(Step::Compact(revision)) => {
                require(phase != Phase::Seeding)?;
                self.compact_to(revision)?;
            }
            Some(Step::Leases(leases)) => self.copy_leases(leases)?,
            Some(Step::Users(users)) => self.copy_users(users)?,
            Some(Step::Compared(HashComparison { revision, mismatch, diverged })) => {
                if mismatch.is_empty() {
                    state.verified_revision = revision;
                }
                (state.mismatch, state.diverged) = (mismatch, state.diverged || diverged);
                if diverged {
                    state.problem.clear();
                }
            }
            Some(Step::Request(Attempt { number, request, .. })) => {
                require(phase == Phase::Following && number == state.attempt + 1 && number <= ATTEMPTS_MAX)?;
                (state.attempt, state.request, state.failure) = (number, request, String::new());
                state.set_phase(Phase::Checking);
            }
            Some(Step::Fence(Attempt { number, fence_owner, .. })) => {
                require(phase == Phase::Checking && number == state.attempt)?;
                if state.fence_owner == 0 {
                    state.fence_owner = fence_owner;
                }
                state.set_phase(Phase::Fencing);
            }
            Some(Step::Abort(Attempt { number, failure, .. })) => {
                require(matches!(phase, Phase::Checking | Phase::Fencing) && number == state.attempt)?;
                state.failure = failure;
                state.set_phase(Phase::Following);
            }
            Some(Step::Promote(promotion)) => self.promote(promotion)?,
            Some(Step::SourceFenced(fence)) => state.source_fence = fence,
            Some(Step::SourceUnfenced(fence)) => {
                // A delayed step must not clear a later fence.
                require(fence == state.source_fence)?;
                state.source_fence = 0;
            }
        }
        Ok(self.state)
    }

    fn seed(&mut self, source: u64) -> Result<(), Rejection> {
        let follows_source = standby::is_standby(&self.state) && source == self.state.source_cluster_id;
        require(follows_source || self.turn.machine.is_pristine())?;
        // This aborts a promotion. Otherwise attempts that cannot catch up, one after another, would prevent the seeding that they need.
        if matches!(self.state.phase(), Phase::Checking | Phase::Fencing) {
            "the source has compacted revisions that the standby lacks, so it is seeded again"
                .clone_into(&mut self.state.failure);
        }
        self.leave_timeline();
        self.state.source_cluster_id = source;
        self.state.problem.clear();
        self.state.set_phase(Phase::Seeding);
        Ok(())
    }

    fn seeded(&mut self, seeded: Seeded) -> Result<(), Rejection> {
        let Seeded { revision, compact_revision, unverifiable } = seeded;
        require(self.state.phase() == Phase::Seeding && compact_revision <= revision)?;
        require((self.turn.machine.revision()..NEVER_REACHED).contains(&revision))?;
        self.turn.adopt_revision(revision);
        self.compact_to(compact_revision)?;
        // The source has deleted versions below its compaction, so that history must not be retained or read here.
        if let Some(sweep) = Position::load(&self.turn.rows)?.committed_to(compact_revision) {
            let (key, value) = sweep.row();
            self.turn.rows.put(Family::Meta, key, value);
        }
        self.state.unverifiable = unverifiable;
        self.state.set_phase(Phase::Following);
        Ok(())
    }

    fn promote(&mut self, mut promotion: Promotion) -> Result<(), Rejection> {
        let revision = self.turn.machine.revision();
        if promotion.forced {
            require(self.state.phase() != Phase::Seeding && revision < NEVER_REACHED - FORCED_BUMP)?;
            self.leave_timeline();
            self.turn.adopt_revision(revision + FORCED_BUMP);
            self.compact_to(revision + FORCED_BUMP)?;
            self.turn.skips_history = true;
            promotion = Promotion { attempt: self.state.attempt, revision, ..promotion };
        } else {
            require(self.state.phase() == Phase::Fencing)?;
            require((promotion.attempt, promotion.revision) == (self.state.attempt, revision))?;
        }
        self.discard_staged();
        // The source has renewed the leases so far.
        self.turn.restart_leases();
        let StandbyState { source_cluster_id, attempt, fence_owner, .. } = self.state;
        promotion.verified_revision = promotion.verified_revision.max(self.state.verified_revision);
        self.state =
            StandbyState { source_cluster_id, attempt, fence_owner, promotion: Some(promotion), ..Default::default() };
        Ok(())
    }

    fn demote(&mut self, demotion: Demotion) -> Result<(), Rejection> {
        let Demotion { source_cluster_id, fence, revision } = demotion;
        let machine = &self.turn.machine;
        require(
            self.state.phase() == Phase::Primary && machine.alarms.is_corrupt(fence) && revision == machine.revision(),
        )?;
        self.turn.alarm(&integrity::corrupt(fence, false));
        let StandbyState { attempt, fence_owner, .. } = self.state;
        self.state = StandbyState { source_cluster_id, attempt, fence_owner, ..Default::default() };
        self.state.set_phase(Phase::Following);
        Ok(())
    }

    /// Compacts at this revision, unless the history is already compacted that far.
    fn compact_to(&mut self, revision: i64) -> Result<(), Rejection> {
        if revision > self.turn.machine.compact_revision().max(0) {
            self.turn.compact(&pb::CompactionRequest { revision, physical: false })?;
        }
        Ok(())
    }

    /// Ends the change log's timeline, because the following changes cannot be replayed from it.
    fn leave_timeline(&mut self) {
        self.turn.commit_changes();
        self.turn.end_timeline(Cause::Restore);
    }
}
