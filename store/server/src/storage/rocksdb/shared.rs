//! One snapshot of the database that all reads between two writes share. Taking a snapshot locks the whole database, and so does releasing
//! it, which is too much for the read of a single key.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use quorate_core::backend::View;
use quorate_core::mvcc::{Error, State};

use super::pinned::Pinned;

/// The current shared snapshot.
#[derive(Default)]
pub(super) struct Shared {
    /// The number of visible changes. Incremented when a change becomes visible, before any client is notified of it.
    changes: AtomicU64,
    last: ArcSwapOption<Observed>,
}

/// The snapshot after this number of changes.
pub(super) struct Observed {
    pub rocks: Arc<Pinned>,
    changes: u64,
    /// The state in these rows, loaded at its first use.
    state: OnceLock<State>,
}

impl Observed {
    /// The current and the compacted revision. `view` must show the same rows.
    pub fn state(&self, view: &dyn View) -> Result<State, Error> {
        if let Some(state) = self.state.get() {
            return Ok(*state);
        }
        State::load(view).map(|state| *self.state.get_or_init(|| state))
    }
}

fn address(seen: &Option<Arc<Observed>>) -> Option<*const Observed> {
    seen.as_ref().map(Arc::as_ptr)
}

impl Shared {
    /// Runs `read` on the current snapshot. The read only borrows it, which avoids a reference count that all threads
    /// would contend on.
    pub fn glance<T>(&self, pin: impl Fn() -> Arc<Pinned>, read: impl FnOnce(&Observed) -> T) -> T {
        let changes = self.changes.load(Ordering::SeqCst);
        let last = self.last.load();
        if let Some(seen) = &*last
            && seen.changes == changes
        {
            return read(seen);
        }
        read(&self.look(pin))
    }

    /// Called when a change becomes visible: later reads need a new snapshot.
    pub fn changed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
        // Old rows stay on the disk as long as the snapshot exists.
        if self.last.load().is_some() {
            self.last.store(None);
        }
    }

    /// The snapshot for a read that starts now. It contains all earlier writes.
    ///
    /// Invariant: every read uses the shared snapshot, so no client sees older rows than another client has seen before.
    pub fn look(&self, pin: impl Fn() -> Arc<Pinned>) -> Arc<Observed> {
        loop {
            let changes = self.changes.load(Ordering::SeqCst);
            let last = self.last.load();
            if let Some(seen) = &*last
                && seen.changes == changes
            {
                return Arc::clone(seen);
            }
            let seen = Arc::new(Observed { rocks: pin(), changes, state: OnceLock::new() });
            let before = self.last.compare_and_swap(&last, Some(Arc::clone(&seen)));
            // Otherwise another read or a write won the race: retry with its result.
            if address(&before) == address(&last) {
                return seen;
            }
        }
    }
}
