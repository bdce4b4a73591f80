//! Reports the progress of traced writes to `telemetry/write_traces`. Each method returns immediately if tracing is off.

use quorate_core::node::{Effect, Event, Proposal};
use quorate_core::replica::Role;

use super::Loop;

impl Loop {
    /// Call this before the node handles the events.
    pub(super) fn trace_events(&self, events: &[Event]) {
        let Some(traces) = self.store.traces() else { return };
        for event in events {
            match event {
                Event::Persisted { number } => traces.synced(*number),
                Event::Applied { index } => traces.applied(*index),
                Event::Forwarded { from, proposals, .. } => {
                    for Proposal { id, .. } in proposals {
                        if let Some(parent) = traces.parent_of(*id) {
                            self.store.peers().announce_trace(*id, &parent, |peer| peer != *from);
                        }
                    }
                }
                Event::Tick => traces.expire(std::time::Instant::now()),
                _ => {}
            }
        }
    }

    /// Call this before the effect is performed.
    pub(super) fn trace_effect(&self, effect: &Effect) {
        let Some(traces) = self.store.traces() else { return };
        match effect {
            Effect::Forward { to, proposals, .. } => traces.forwarding(*to, proposals),
            Effect::Persist { number, entries, .. } => traces.appending(*number, entries, || {
                let (this, leads) = (self.store.identity().member_id, self.driver.node.status().role == Role::Leader);
                self.store.membership().members().map(|member| member.id).filter(|id| leads && *id != this).collect()
            }),
            Effect::Apply(entries) => entries.last().into_iter().for_each(|last| traces.applying(last.index)),
            _ => {}
        }
    }

    /// Call this after a turn.
    pub(super) fn trace_replication(&self) {
        let Some(traces) = self.store.traces() else { return };
        traces.committed(self.driver.node.status().commit);
        if traces.is_replicating() {
            for progress in self.driver.node.progress() {
                traces.replicated(progress.id, progress.match_index);
            }
        }
    }
}
