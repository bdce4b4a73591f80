//! Detects stalled commits. The catch-up rate limit for followers exists to protect writes, so it is lifted during a
//! stall: the quorum may depend on the follower that is behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_core::log::Index;

/// Commits count as stalled when entries have waited this many ticks without any being committed. A normal sync takes
/// far fewer.
const TICKS_MIN: u32 = 5;

/// Whether commits have stalled. Readable from any thread.
#[derive(Debug, Clone, Default)]
pub struct Stall {
    ticks: Arc<AtomicU32>,
}

impl Stall {
    pub fn lasts(&self) -> bool {
        self.ticks.load(Ordering::Relaxed) >= TICKS_MIN
    }
}

/// Updates a `Stall` from the log's state on every tick of the driver.
#[derive(Debug)]
pub struct StallDetector {
    stall: Stall,
    commit: Index,
}

impl StallDetector {
    pub fn new(stall: Stall) -> StallDetector {
        StallDetector { stall, commit: 0 }
    }

    pub fn tick(&mut self, commit: Index, last_index: Index) {
        let waits = std::mem::replace(&mut self.commit, commit) == commit && last_index > commit;
        let ticks = &self.stall.ticks;
        ticks.store(if waits { ticks.load(Ordering::Relaxed).saturating_add(1) } else { 0 }, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_stall_only_while_entries_wait_and_none_is_committed() {
        let stall = Stall::default();
        let mut detector = StallDetector::new(stall.clone());
        let mut after = |ticks, commit, last_index| {
            (0..ticks).for_each(|_| detector.tick(commit, last_index));
            stall.lasts()
        };
        assert!(!after(100, 7, 7), "nothing waits");
        assert!(!after(TICKS_MIN - 1, 7, 9));
        assert!(after(1, 7, 9));
        assert!(!after(1, 8, 9), "one was committed");
    }
}
