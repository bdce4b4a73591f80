//! Gives the node's health monitor what only the server can measure, and publishes its findings.

use std::time::Duration;

use quorate_api::slow_member::advice;
use quorate_core::health::{Local, TransferReason};
use quorate_core::log::MemberId;
use quorate_core::node::Event;
use quorate_core::standby::Phase;

use super::Loop;
use crate::state::serving::Operation;
use crate::sys::clock::micros;

impl Loop {
    /// Call it before each tick, with the time by which that is late.
    pub(super) fn measure(&mut self, late: Duration) {
        let (store, slowness) = (&self.store, self.store.slowness());
        let state = store.serving_state();
        let has_other_fault = state.joining
            || state.quarantined
            || state.rebuilding
            || state.left_behind
            || store.status_ref().disk_full.is_some();
        self.events.push(Event::Measured(Local {
            apply_us: self.driver.storage.take_mean_apply_us(),
            scheduling_us: micros(late),
            cpu_wait_us: micros(self.cpu_wait.take()),
            preference: slowness.preference(),
            has_other_fault,
            declines_leadership: self.stopping.is_some()
                || slowness.is_draining()
                || state.check(Operation::Admit).is_err()
                || (state.is_standby() && store.standby().settings().is_none()),
            is_busy: state
                .standby
                .is_some_and(|one| matches!(one.phase, Phase::Seeding | Phase::Checking | Phase::Fencing)),
            keeps_leadership: slowness.keeps_leadership,
        }));
    }

    /// Call it after each tick.
    pub(super) fn publish_health(&mut self) {
        let (assessment, is_stalled) = (self.driver.node.assessment(), self.driver.node.is_stalled());
        let (slow, delays) = (assessment.slow, assessment.delays);
        match (self.store.slowness().publish(assessment).slow, slow) {
            (before, Some(cause)) if before != slow => {
                let (problem, remedy) = advice(cause.name());
                tracing::warn!(
                    cause = cause.name(),
                    sync_ms = delays.sync_us / 1_000,
                    apply_ms = delays.apply_us / 1_000,
                    scheduling_ms = delays.scheduling_us / 1_000,
                    network_ms = delays.network_us / 1_000,
                    "this member is slower than its peers, with {problem}: {remedy}"
                );
            }
            (Some(_), None) => tracing::info!("this member is no longer slower than its peers"),
            _ => {}
        }
        let was_stalled = self.store.health().set_stalled(is_stalled);
        // The requests that were in flight have had one more tick to finish.
        if std::mem::replace(&mut self.has_just_stalled, is_stalled && !was_stalled) && is_stalled {
            self.store.health().fail_waiting_requests();
        }
    }

    pub(super) fn note_transfer(&self, to: MemberId, reason: TransferReason) {
        tracing::info!(to = format!("{to:x}"), reason = reason.name(), "transferring leadership to a better member");
        self.store.metrics().slowness.transferred(reason);
    }
}
