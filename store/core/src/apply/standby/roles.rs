//! The steps that change a cluster's role, epoch or fence.
//!
//! Invariant: a primary with a `reserved` epoch or a `successor` has the CORRUPT alarm of that epoch, which rejects its writes.

use quorate_api::admin::fence_change::Kind as FenceKind;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{Demotion, Epoch, GroupEndpoint, GroupState, Promotion, SourceChange};

use super::{Transition, require};
use crate::apply::checks::Rejection;
use crate::log::MemberId;
use crate::mvcc::rows::NEVER_REACHED;
use crate::standby::epoch::{
    EPOCHS_MAX, bumped_revision, fork_revision, is_forced, is_newer, is_same, next_generation, outranks_group,
};
use crate::standby::{self, OWN_FENCE, Phase, StandbyState, group};
use crate::{feature, integrity};

const ENDPOINTS_MAX: usize = 128;

const RESTORED: &str = "this cluster was restored and has --standby-source, so it accepts no writes: run `quoratectl standby rejoin` to follow \
    the source, or `quoratectl standby detach` if it is a test copy. If no primary is left, run `quoratectl standby attach`, \
    and promote it with --force";
const REJOINING: &str = "a rejoin waits for this cluster's data to be exported: run `quoratectl standby rejoin` again if it was interrupted";

impl Transition<'_, '_> {
    fn stored_epoch(&self) -> Option<Epoch> {
        group(&self.state).epochs.last().copied()
    }

    fn newest_epoch(&self) -> Option<Epoch> {
        group(&self.state).successor.or(self.stored_epoch())
    }

    fn fences(&self) -> Vec<MemberId> {
        standby::fences(&self.turn.machine.alarms, &self.turn.machine.membership).collect()
    }

    /// Returns the new epoch, if the cluster's has not changed since the step was made.
    pub(super) fn check(&self, change: &SourceChange) -> Result<Epoch, Rejection> {
        require(
            change.expected == self.stored_epoch() && !change.epochs.is_empty() && !standby::is_unstaging(&self.state),
        )?;
        Ok(change.epochs.last().copied().unwrap_or_default())
    }

    /// Starts a role, without the fences and the progress of the previous one.
    pub(super) fn enter(&mut self, phase: Phase, source_cluster_id: u64, mut epochs: Vec<Epoch>) {
        self.discard_staged();
        self.discard_seed();
        if self.turn.machine.feature_level() >= feature::EPOCHS {
            self.fences().into_iter().for_each(|id| self.turn.lift_fence(id));
        }
        if phase == Phase::Primary {
            // No client could renew a lease here so far.
            self.turn.restart_leases();
        }
        epochs.drain(..epochs.len().saturating_sub(EPOCHS_MAX));
        let is_same_group = self.stored_epoch().zip(epochs.last()).is_some_and(|(old, new)| old.group == new.group);
        let endpoints = if is_same_group { std::mem::take(&mut self.group().endpoints) } else { Vec::new() };
        let GroupState { unattached, lease_changes, resets, discarded_revision, watch_floor, .. } = *group(&self.state);
        let group = Some(GroupState {
            epochs,
            unattached,
            lease_changes,
            resets,
            discarded_revision,
            watch_floor,
            endpoints,
            ..Default::default()
        });
        let StandbyState { attempt, fence_owner, .. } = self.state;
        self.state =
            StandbyState { phase: phase.into(), source_cluster_id, attempt, fence_owner, group, ..Default::default() };
    }

    pub(super) fn promote(&mut self, mut promotion: Promotion) -> Result<(), Rejection> {
        let (revision, phase, group) = (self.turn.machine.revision(), self.state.phase(), group(&self.state));
        let mut epochs = Vec::new();
        if let Some(epoch) = &mut promotion.epoch {
            require(
                !group.unattached
                    && self.newest_epoch().is_none_or(|known| is_newer(epoch, &known))
                    && group.reserved.is_none_or(|reserved| !is_newer(&reserved, epoch)),
            )?;
            let is_forked = self.state.diverged || group.fork_revision > 0;
            (epoch.revision, epoch.shared_revision) =
                (revision, if is_forked { group.fork_revision } else { revision });
            epochs.extend(promotion.previous_epoch.filter(|_| group.epochs.is_empty()));
            // A standby may have adopted epochs that its data never reached.
            let is_reached = |known: &&Epoch| group.fork_revision == 0 || known.revision < group.fork_revision;
            epochs.extend(group.epochs.iter().take_while(is_reached).chain([&*epoch]));
        } else {
            require(phase != Phase::Primary && self.newest_epoch().is_none())?;
        }
        if promotion.forced {
            require(phase != Phase::Seeding && (phase != Phase::Primary || self.turn.machine.is_fenced()))?;
            self.bump_revision(promotion.epoch.unwrap_or_default())?;
            promotion = Promotion { attempt: self.state.attempt, revision, ..promotion };
        } else {
            require(
                phase == Phase::Fencing
                    && group.successor.is_none()
                    && !(self.state.diverged && promotion.epoch.is_some()),
            )?;
            require((promotion.attempt, promotion.revision) == (self.state.attempt, revision))?;
        }
        promotion.verified_revision = promotion.verified_revision.max(self.state.verified_revision);
        let GroupState { successor, reserved, .. } = *standby::group(&self.state);
        let replaced = match (phase, successor.or(reserved)) {
            (Phase::Primary, epoch) => epoch.map_or(0, |epoch| epoch.cluster_id),
            _ => self.state.source_cluster_id,
        };
        self.enter(Phase::Primary, replaced, epochs);
        self.state.promotion = Some(promotion);
        Ok(())
    }

    fn bump_revision(&mut self, epoch: Epoch) -> Result<(), Rejection> {
        let bumped = bumped_revision(&Epoch { revision: self.turn.machine.revision(), ..epoch });
        require(bumped < NEVER_REACHED)?;
        self.leave_timeline(Cause::Restore);
        self.turn.adopt_revision(bumped);
        self.turn.skips_history = true;
        self.compact_to(bumped)
    }

    pub(super) fn demote(&mut self, demotion: Demotion) -> Result<(), Rejection> {
        let (Demotion { source_cluster_id, fence, revision }, machine) = (demotion, &self.turn.machine);
        require(
            self.state.phase() == Phase::Primary && machine.alarms.is_corrupt(fence) && revision == machine.revision(),
        )?;
        require(group(&self.state).successor.is_none())?;
        self.turn.lift_fence(fence);
        self.enter(Phase::Following, source_cluster_id, Vec::new());
        Ok(())
    }

    pub(super) fn change_fence(&mut self, change: Option<FenceKind>) -> Result<(), Rejection> {
        let is_primary = self.state.phase() == Phase::Primary;
        let raised = match change {
            Some(FenceKind::Raise(epoch)) => {
                let current = self.stored_epoch().unwrap_or(Epoch { number: 0, ..epoch });
                require(
                    is_primary && (current.group, current.number.checked_add(1)) == (epoch.group, Some(epoch.number)),
                )?;
                require(standby::is_fence_id(epoch.id) && self.fences().iter().all(|id| *id == epoch.id))?;
                require(epoch.id != OWN_FENCE || group(&self.state).unattached)?;
                self.group().reserved = Some(epoch);
                epoch
            }
            Some(FenceKind::Supersede(epoch)) => {
                let is_news = |known: Epoch| is_newer(&epoch, &known) || outranks_group(&epoch, &known);
                require(standby::is_fence_id(epoch.id) && self.newest_epoch().is_none_or(is_news))?;
                self.group().successor = Some(epoch);
                epoch
            }
            Some(FenceKind::Lift(id)) => {
                if standby::is_fence_id(id) && group(&self.state).successor.is_none_or(|successor| successor.id != id) {
                    self.group().reserved.take_if(|reserved| reserved.id == id);
                    self.turn.lift_fence(id);
                }
                return Ok(());
            }
            None => return require(false),
        };
        if is_primary {
            self.turn.alarm(&integrity::corrupt(raised.id, true));
        }
        Ok(())
    }

    pub(super) fn follow(&mut self, change: SourceChange) -> Result<(), Rejection> {
        let (epoch, source, group) = (self.check(&change)?, change.source_cluster_id, group(&self.state));
        let (phase, revision) = (self.state.phase(), self.turn.machine.revision());
        require(
            !group.rejoining && group.successor.is_none_or(|known| is_same(&epoch, &known) || is_newer(&epoch, &known)),
        )?;
        if self.turn.machine.is_pristine() {
            self.fences().into_iter().for_each(|id| self.turn.lift_fence(id));
            self.seed(source, Cause::Restore)?;
            (self.group().epochs, self.group().unattached) = (change.epochs, change.unattached);
        } else if phase == Phase::Primary {
            require(!is_forced(&epoch) && self.fences().contains(&epoch.id) && epoch.revision == revision)?;
            self.enter(Phase::Following, source, change.epochs);
        } else {
            require(phase != Phase::Fencing && self.state.source_cluster_id != 0)?;
            let is_known = |epoch: &Epoch| group.epochs.iter().any(|known| is_same(known, epoch));
            let was_forced =
                !group.epochs.is_empty() && change.epochs.iter().any(|epoch| is_forced(epoch) && !is_known(epoch));
            if source == self.state.source_cluster_id && !was_forced {
                (self.group().epochs, self.group().successor) = (change.epochs, None);
                return Ok(());
            }
            require(phase != Phase::Checking)?;
            let earlier = Some(group.fork_revision).filter(|fork| *fork > 0).unwrap_or(revision);
            let (fork, denied) = (fork_revision(&group.epochs, &change.epochs).min(earlier), group.denied);
            self.enter(phase, source, change.epochs);
            (self.group().fork_revision, self.group().denied) = (fork, denied);
        }
        Ok(())
    }

    pub(super) fn renumber(&mut self, change: SourceChange) -> Result<(), Rejection> {
        self.check(&change)?;
        require(self.state.phase() == Phase::Primary && !self.turn.machine.is_fenced())?;
        (self.state.source_cluster_id, self.group().epochs) = (change.source_cluster_id, change.epochs);
        Ok(())
    }

    pub(super) fn restored(&mut self) -> Result<(), Rejection> {
        require(self.turn.machine.is_fresh_restore())?;
        self.enter(Phase::Following, 0, Vec::new());
        (self.state.diverged, self.state.mismatch, self.group().unattached) = (true, RESTORED.to_owned(), true);
        Ok(())
    }

    pub(super) fn attach(&mut self) -> Result<(), Rejection> {
        let is_primary = self.state.phase() == Phase::Primary && group(&self.state).successor.is_none();
        let (timeline, group) = (self.turn.machine.change_log.head.timeline, self.group());
        if std::mem::take(&mut group.unattached)
            && let Some(epoch) = group.epochs.last_mut().filter(|epoch| is_primary && epoch.number > 0)
        {
            epoch.generation = next_generation(epoch, timeline);
        }
        self.change_fence(Some(FenceKind::Lift(OWN_FENCE)))
    }

    pub(super) fn add_endpoint(&mut self, found: GroupEndpoint) -> Result<(), Rejection> {
        require(self.stored_epoch().is_some_and(|epoch| epoch.group == found.group))?;
        let endpoints = &mut self.group().endpoints;
        endpoints.retain(|known| *known != found.endpoint);
        endpoints.insert(0, found.endpoint);
        endpoints.truncate(ENDPOINTS_MAX);
        Ok(())
    }

    pub(super) fn detach(&mut self, epoch: Epoch) -> Result<(), Rejection> {
        require(matches!(self.state.phase(), Phase::Primary | Phase::Following))?;
        if epoch.extra_bump > 0 {
            self.bump_revision(epoch)?;
        }
        self.enter(Phase::Primary, self.state.source_cluster_id, vec![epoch]);
        self.group().unattached = false;
        Ok(())
    }

    pub(super) fn freeze(&mut self, change: SourceChange) -> Result<(), Rejection> {
        let epoch = self.check(&change)?;
        require(matches!(self.state.phase(), Phase::Primary | Phase::Following))?;
        let GroupState { successor, denied, .. } = *group(&self.state);
        let source_fence = self.fences().first().copied().unwrap_or(self.state.source_fence);
        match epoch.group {
            // A restored standby stays without a group until its data is replaced.
            0 => self.enter(Phase::Following, 0, Vec::new()),
            _ => self.enter(Phase::Following, change.source_cluster_id, change.epochs),
        }
        (self.state.diverged, self.state.mismatch, self.state.source_fence) =
            (true, REJOINING.to_owned(), source_fence);
        let fork_revision = change.revision.min(self.turn.machine.revision());
        let group = self.group();
        (group.rejoining, group.successor, group.fork_revision, group.denied) =
            (true, successor, fork_revision, denied);
        Ok(())
    }
}
