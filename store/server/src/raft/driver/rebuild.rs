//! Replaces this member's corrupt data with a snapshot from its leader, automatically or on request. A requested rebuild
//! (`quorate_core::integrity::Rebuild`) then disarms its CORRUPT alarm. The leader first compares its own data.

use quorate_core::integrity::{self, Leader, RepairInputs, Step};
use quorate_core::node::Event;
use quorate_core::replica::{DatabaseState, Message};
use tokio::sync::oneshot;

use super::Loop;
use crate::peer::inbox::Rebuilt;
use crate::state::call::Call;

#[derive(Debug, Default)]
pub(super) struct Rebuild {
    steps: integrity::Rebuild,
    /// The caller that waits for the result.
    caller: Option<oneshot::Sender<Rebuilt>>,
}

impl Loop {
    pub(super) fn begin_rebuild(&mut self, done: oneshot::Sender<Rebuilt>) {
        tracing::warn!("rebuild requested: replacing this member's data with the leader's");
        self.rebuild.caller = Some(done);
        self.rebuild.steps.ask();
    }

    /// Called at every tick.
    pub(super) fn rebuild_step(&mut self) {
        let store = self.store.clone();
        let status = store.status();
        let leader = Leader::of(&self.driver.node.status(), &status.alarms);
        let corrupt = status.alarms.is_corrupt(store.identity().member_id);
        if !self.driver.node.is_recovering_log() {
            store.health().log_recovered();
        }
        store.health().update_chosen_source(false);
        let state = store.serving_state();
        let step = self.rebuild.steps.step(self.now_ms(), leader, state.corruption_detected, corrupt);
        store.health().set_rebuild_requested(step == Some(Step::AskForSnapshot));
        let inputs = RepairInputs {
            corruption_detected: state.corruption_detected,
            is_allowed: store.health().repairs_itself() && !store.health().repair_history().is_at_limit(),
            rebuild: step,
            feature_level: status.feature_level,
            leader,
            alarms: &status.alarms,
        };
        let database = inputs.database_state();
        self.events.push(Event::Database(database));
        let awaits_snapshot = database == DatabaseState::AwaitingSnapshot && leader != Leader::This;
        store.health().set_rebuilding(awaits_snapshot || state.incomplete || step == Some(Step::AskForSnapshot));
        match step {
            Some(Step::AskForSnapshot) if awaits_snapshot => {}
            Some(Step::AskForSnapshot) => self.events.push(Event::RequestSnapshot),
            Some(Step::HandOver) => {
                let (call, progress) = (Call::internal(), self.driver.node.progress());
                if let Some(to) = store.cluster(call).choose_successor(&progress, |succession| succession.for_rebuild())
                {
                    self.events.push(Event::Transfer { to });
                }
            }
            Some(Step::TakeAlarmBack) => {
                self.store.runtime().spawn(async move {
                    if let Err(error) = store.health().set_corrupt_alarm(false).await {
                        tracing::warn!(%error, "cannot disarm the CORRUPT alarm; will retry");
                    }
                });
            }
            None => {}
        }
    }

    pub(super) fn send_snapshot(&self, message: Message) {
        let (store, snapshots) = (self.store.clone(), self.driver.snapshots.clone());
        let is_repair = self.driver.node.needs_repair(message.to());
        self.store.runtime().spawn(async move {
            let check = store.health().check_source(message.to(), is_repair).await;
            snapshots.send_if_passed(message, check);
        });
    }

    /// A snapshot was installed.
    pub(super) fn rebuilt(&mut self) {
        let was_requested = self.rebuild.steps.installed();
        self.store.health().update_chosen_source(was_requested);
        if !was_requested && !self.store.serving_state().corruption_detected {
            return;
        }
        let status = self.store.status_ref();
        let rebuilt = Rebuilt { index: status.applied, revision: status.revision };
        tracing::info!(index = rebuilt.index, revision = rebuilt.revision, "this member's data was replaced");
        let store = self.store.clone();
        store.health().clear_corruption();
        store.health().set_rebuilding(false);
        if let Some(caller) = self.rebuild.caller.take() {
            // The caller may have stopped waiting.
            let _ = caller.send(rebuilt);
        }
    }
}
