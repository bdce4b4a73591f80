//! Settings that the operator changes while the driver runs: raft's timers, and the fence.

use quorate_core::node::Event;
use tokio::sync::oneshot;

use super::{Fatal, Loop};
use crate::config::Timers;

impl Loop {
    /// Changes heartbeat interval and election timeout in one turn. The next tick uses the new interval.
    pub(super) fn set_timers(&mut self, timers: Timers, done: oneshot::Sender<()>) {
        let Timers { heartbeat, election } = timers;
        tracing::info!(?heartbeat, ?election, "raft's timers changed");
        self.driver.heartbeat = heartbeat;
        let (tick_ms, election_ticks) = (timers.tick_ms(), timers.election_ticks());
        self.events.push(Event::Timers { tick_ms, election_ticks });
        self.store.publisher().publish_timers(timers);
        // The caller may have stopped waiting.
        let _ = done.send(());
    }

    /// Sets or lifts the fence, and responds once the node has done so. By then all earlier Raft messages have been
    /// sent.
    pub(super) fn fence(&mut self, fenced: bool, done: oneshot::Sender<bool>) -> Result<(), Fatal> {
        let store = self.store.clone();
        if fenced {
            tracing::warn!(
                "this member is fenced: it does not participate in raft or serve clients until the fence is lifted"
            );
            store.publisher().publish_fenced(true);
        }
        self.events.push(Event::Fence { fenced: fenced || store.serving_state().moved });
        self.turn()?;
        if !fenced {
            tracing::info!("the fence is lifted");
            store.publisher().publish_fenced(false);
        }
        // Notify even if neither role nor leader changed, because this signal closes the clients' streams.
        store.publisher().notify_changes();
        let _ = done.send(self.driver.node.is_leaderless());
        Ok(())
    }

    pub(super) fn update_fence(&mut self) {
        self.events.push(Event::Fence { fenced: self.store.serving_state().is_raft_fenced() });
    }
}
