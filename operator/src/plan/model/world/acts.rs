//! Performs an action in the model, and checks the invariants that every action must keep.

use crate::plan::Action;

use super::api_server::ApiServer;
use super::environment::uid;
use super::members::Members;
use super::{Planned, Violation, World, violation};

impl World {
    /// Every reconcile writes the status before it acts.
    pub fn with_status(&self) -> World {
        let record =
            self.record.as_ref().map(|(record, _)| record).filter(|record| record.owner_uid == self.desired.uid);
        World { status: record.map(|record| record.cluster_id).or(self.status), ..self.clone() }
    }

    /// Performs an action as Kubernetes and the members would, or returns the violation.
    pub fn act(&self, planned: &Planned) -> Result<World, Violation> {
        let mut world = if planned.owner == self.owner { self.with_status() } else { self.clone() };
        self.check_consent(planned)?;
        ApiServer { world: &mut world, planned }.apply()?;
        world.elect();
        if self.budget_status.is_some() {
            self.check_quorum_kept(&world, planned.action.name())?;
            self.check_copies_kept(&world, planned.action.name())?;
        }
        if world.copied && world.leader.is_some() && world.voters().len() > 1 {
            return violation("members decide together on copies of different moments");
        }
        Ok(world)
    }

    /// The state after the first request of an action that consists of two.
    pub fn half(&self, planned: &Planned) -> Option<World> {
        let Action::SetAside { ordinal, owner_uid } = &planned.action else { return None };
        let mut world = self.with_status();
        Members { world: &mut world, planned }.set_aside(*ordinal, owner_uid);
        Some(world)
    }

    /// Nothing retained from an earlier object is modified before the record shows its adoption.
    fn check_consent(&self, planned: &Planned) -> Result<(), Violation> {
        let Some((record, _)) = &self.record else { return Ok(()) };
        let touches = match &planned.action {
            Action::WriteRecord { record: next, .. } => {
                next.owner_uid != record.owner_uid && self.desired.adopt.is_none()
            }
            Action::AddFinalizer
            | Action::RemoveFinalizer
            | Action::Apply(_)
            | Action::CreateRecord(_)
            | Action::RestoreRecord(_)
            | Action::DeleteStatefulSet { .. } => false,
            _ => true,
        };
        if touches && planned.owner == self.owner && record.owner_uid != uid(self.owner) {
            return violation(format!("{} of what belongs to {}", planned.action.name(), record.owner_uid));
        }
        Ok(())
    }
}
