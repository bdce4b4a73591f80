//! The send queue for one peer, bounded in frames and bytes. A frame that does not fit is dropped: raft retransmits its
//! messages, and a forwarded proposal returns to the member's own queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use quorate_core::node::Proposal;
use tokio::sync::mpsc;

use super::Frame;
use crate::sys::memory::{Budget, Charge, Part};

const FRAMES_MAX: usize = 4_096;
/// Limit on the entries and commands in the queued frames. A larger frame is accepted only if no other payload is
/// queued.
const BYTES_MAX: usize = 64 << 20;
/// With a small budget, a stalled peer gets only this fraction of it.
const BUDGET_PART: usize = 4;
/// More than the appends in flight to a follower that catches up.
const BYTES_MIN: usize = 20 << 20;

/// The sending end of a peer's queue.
pub(super) struct Queue {
    frames: mpsc::Sender<Queued>,
    bytes: Arc<AtomicUsize>,
}

/// A queued frame. Small frames cost almost nothing.
pub(super) struct Queued {
    pub frame: Frame,
    since: Instant,
    _charge: Charge,
    _reservation: Reservation,
}

/// Counts a frame's bytes against its queue until the frame is dropped.
struct Reservation {
    of: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.of.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Queued {
    /// The remaining client timeouts of forwarded proposals, in milliseconds; `None` for any other frame.
    pub fn timeouts_ms(&self) -> Option<Vec<u32>> {
        let Frame::Forward { proposals, .. } = &self.frame else { return None };
        let waited_ms = u32::try_from(self.since.elapsed().as_millis()).unwrap_or(u32::MAX);
        let left = |proposal: &Proposal| proposal.patience_ms.map_or(u32::MAX, |ms| ms.saturating_sub(waited_ms));
        Some(proposals.iter().map(left).collect())
    }
}

impl Queue {
    pub fn new() -> (Queue, mpsc::Receiver<Queued>) {
        let (frames, receiver) = mpsc::channel(FRAMES_MAX);
        (Queue { frames, bytes: Arc::default() }, receiver)
    }

    /// Queues a frame and charges it to `budget` while it is queued. If the queue is full, drops the frame and returns
    /// false.
    pub fn push(&self, frame: Frame, budget: &Arc<Budget>) -> bool {
        let bytes = frame.payload_bytes();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation { of: self.bytes.clone(), bytes };
        if before > 0 && before + bytes > (budget.bytes_max() / BUDGET_PART).clamp(BYTES_MIN, BYTES_MAX) {
            return false;
        }
        let charge = budget.charge(Part::Peers, bytes);
        self.frames
            .try_send(Queued { frame, since: Instant::now(), _charge: charge, _reservation: reservation })
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_core::node::Payload;

    fn frame(bytes: usize) -> Frame {
        let payload = Payload::Command(Bytes::from(vec![0; bytes]));
        Frame::Refused { proposals: vec![Proposal { id: Default::default(), payload, patience_ms: None }] }
    }

    #[test]
    fn the_queue_is_bounded_in_bytes_and_holds_a_larger_frame_only_alone() {
        let budget = Budget::new(1 << 30);
        let (queue, mut receiver) = Queue::new();
        let push = |bytes| queue.push(frame(bytes), &budget);
        // A proposal counts for a little more than its payload.
        let half = BYTES_MAX / 2 - (1 << 10);
        assert!(push(half) && push(half), "both fit");
        assert!(!push(4 << 10), "no room is left");
        drop(receiver.try_recv());
        assert!(push(4 << 10), "there is room again");
        drop((receiver.try_recv(), receiver.try_recv()));
        assert_eq!((queue.bytes.load(Ordering::Relaxed), budget.charged(Part::Peers)), (0, 0), "nothing waits");
        assert!(push(2 * BYTES_MAX) && !push(1), "a large frame waits alone");
    }

    #[test]
    fn frames_without_payload_are_bounded_in_number() {
        let budget = Budget::new(1);
        let (queue, _receiver) = Queue::new();
        let push = || queue.push(Frame::Ping { sent: 1 }, &budget);
        assert!((0..FRAMES_MAX).all(|_| push()) && !push());
    }

    #[test]
    fn a_stalled_peer_leaves_most_of_a_small_budget_to_clients() {
        let (budget, (queue, _receiver)) = (Budget::new(64 << 20), Queue::new());
        while queue.push(frame(1 << 20), &budget) {}
        assert!(!budget.is_short());
    }
}
