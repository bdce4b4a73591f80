//! Replaces a standby's data: by a staged seeding, which continues its history, or by a reset, which deletes it.
//!
//! Rows of `meta`: `standby+` ∥ number → a `StandbyStep` of a seeding that is not applied yet.

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::timeline::Cause;
use quorate_api::admin::{SourceChange, StagedSeed, StagedStep, TaskResult};

use super::{Transition, require};
use crate::apply::checks::Rejection;
use crate::apply::{LeaseChange, Turn};
use crate::backend::{Family, RowRange, View};
use crate::history::HistoryState;
use crate::mvcc::size::Superseded;
use crate::mvcc::{Error, Position, State};
use crate::standby::epoch::is_newer;
use crate::standby::{self, Phase, StandbyStep, Step, group};

fn step_key(number: u32) -> Bytes {
    [&b"standby+"[..], &number.to_be_bytes()].concat().into()
}

impl Transition<'_, '_> {
    pub(super) fn add_task_result(&mut self, result: TaskResult) -> Result<(), Rejection> {
        let Some(task) = self.group().task.as_mut().filter(|task| task.id == result.task) else {
            return require(false);
        };
        task.results.retain(|earlier| earlier.member_id != result.member_id);
        task.results.push(result);
        Ok(())
    }

    /// Stores a step. The data stays promotable until the last one, after which any leader can finish the seeding without the source.
    pub(super) fn stage(&mut self, staged: StagedStep) -> Result<(), Rejection> {
        let StagedStep { seed: id, number, after, step, last, unproven } = staged;
        require(self.state.phase() != Phase::Seeding && !self.state.diverged && after == self.turn.machine.revision())?;
        require(number == 0 || group(&self.state).seed.is_some_and(|seed| (seed.id, seed.steps) == (id, number)))?;
        if number == 0 {
            self.discard_seed();
        }
        self.turn.rows.put(Family::Meta, step_key(number), step);
        self.group().seed = Some(StagedSeed { id, steps: number + 1, applied: 0 });
        if last && unproven {
            self.group().watch_floor = after + 2;
        }
        let cause = if unproven { Cause::Replacement } else { Cause::Restore };
        if last { self.seed(self.state.source_cluster_id, cause) } else { Ok(()) }
    }

    pub(super) fn unstage(&mut self, number: u32) -> Result<(), Rejection> {
        let seed = group(&self.state).seed.unwrap_or_default();
        require(standby::is_unstaging(&self.state) && seed.applied == number)?;
        let key = step_key(number);
        let row = self.turn.rows.get(Family::Meta, &key).map_err(Error::from)?;
        let row = row.ok_or_else(|| Error::malformed(Family::Meta, &key, "a staged step is missing"))?;
        // The seed is complete, whatever has happened to the source since.
        let diverged = std::mem::take(&mut self.state.diverged);
        let applied = match StandbyStep::decode(row).ok().and_then(|step| step.kind) {
            step @ Some(Step::Users(_) | Step::Leases(_) | Step::Replay(_) | Step::Seeded(_)) => self.apply(step),
            _ => require(false),
        };
        self.state.diverged = diverged;
        self.turn.rows.delete(Family::Meta, key);
        self.group().seed = Some(StagedSeed { applied: number + 1, ..seed });
        match applied {
            Ok(()) if number + 1 < seed.steps => {}
            // After an invalid step, the leader resumes the seeding from a new snapshot.
            Ok(()) | Err(Rejection::Client(_)) => self.discard_seed(),
            Err(fatal) => return Err(fatal),
        }
        Ok(())
    }

    pub(super) fn discard_seed(&mut self) {
        let StagedSeed { steps, applied, .. } = self.group().seed.take().unwrap_or_default();
        (applied..steps).for_each(|number| self.turn.rows.delete(Family::Meta, step_key(number)));
    }

    /// Deletes data that was exported, or that is an incomplete first seeding, and starts to seed.
    pub(super) fn reset(&mut self, change: SourceChange) -> Result<(), Rejection> {
        let (epoch, group) = (self.check(&change)?, group(&self.state));
        let is_exported = group.rejoining && change.revision == self.turn.machine.revision();
        require(is_exported || (self.state.phase() == Phase::Seeding && change.revision == 0))?;
        require(group.successor.is_none_or(|known| !is_newer(&known, &epoch)))?;
        if is_exported {
            (self.group().discarded_revision, self.group().watch_floor) = (change.revision, 0);
        }
        self.leave_timeline(Cause::Replacement);
        self.enter(Phase::Seeding, change.source_cluster_id, change.epochs);
        self.turn.delete_data();
        let group = self.group();
        (group.unattached, group.resets) =
            (change.unattached || (group.unattached && !is_exported), group.resets.wrapping_add(1));
        Ok(())
    }
}

impl Turn<'_> {
    /// Returns to revision 1, without keys, history or leases. The users stay until the seeding replaces them, so that the cluster is never
    /// open to anonymous clients.
    fn delete_data(&mut self) {
        let families = [Family::Keys, Family::Values, Family::Log, Family::Lease].map(|family| RowRange {
            family,
            lower: &[],
            upper: None,
        });
        families
            .into_iter()
            .chain(HistoryState::ROWS)
            .chain([Superseded::ROWS])
            .for_each(|range| self.rows.clear(range));
        let (key, value) = Position::behind(-1).row();
        self.rows.put(Family::Meta, key, value);
        let machine = &mut *self.machine;
        self.leases.extend(std::mem::take(&mut machine.leases).into_keys().map(|id| LeaseChange::Revoked { id }));
        (machine.core.state, machine.core.logical_bytes) = (State::default(), 0);
        (machine.superseded, machine.history) = Default::default();
        machine.integrity.restart(machine.applied.index);
        self.event_buffer.events.clear();
        self.event_buffer.left_out.clear();
        self.compactions.clear();
        self.keys_change = 0;
    }
}
