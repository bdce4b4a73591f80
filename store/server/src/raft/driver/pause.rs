//! Handles a pause of the process or of the whole machine: events that waited during the pause are older than they claim.
//!
//! The node learns of the pause before it gets any of these events. Proposals in the inbox are checked again: one that no client waits for
//! any more must not be accepted.

use std::time::{Duration, Instant};

use quorate_core::node::{Event, Proposal};

use super::Loop;
use crate::sys::clock::millis;

/// How long the driver was paused, in milliseconds, seen at `now`. A tick may be late by up to one interval; only the rest counts.
pub(super) fn pause_length_ms(next_tick: Instant, heartbeat: Duration, now: Instant) -> u64 {
    millis(now.saturating_duration_since(next_tick).saturating_sub(heartbeat))
}

/// Subtracts the pause from the remaining client timeout of each proposal, then removes and returns those that have
/// expired. Proposals without a timeout are left to the node.
fn age(proposals: &mut Vec<Proposal>, ms: u64) -> Vec<Proposal> {
    let ms = u32::try_from(ms).unwrap_or(u32::MAX);
    for proposal in proposals.iter_mut() {
        proposal.patience_ms = proposal.patience_ms.map(|patience_ms| patience_ms.saturating_sub(ms));
    }
    proposals.extract_if(.., |proposal| proposal.patience_ms == Some(0)).collect()
}

impl Loop {
    /// What remains of an event that may have waited during a pause of `ms`; `None` if nothing does.
    pub(super) fn after_pause(&self, event: Event, ms: u64) -> Option<Event> {
        let store = &self.store;
        match event {
            Event::Propose(proposal) => {
                let mut wanted = vec![proposal];
                store.proposals().keep_wanted(store.identity().member_id, store.identity().boot, &mut wanted);
                wanted.pop().map(Event::Propose)
            }
            Event::Forwarded { from, boot, sequence, term, mut proposals } => {
                let expired = age(&mut proposals, ms);
                if !expired.is_empty() {
                    store.peers().reject(from, expired);
                }
                (!proposals.is_empty()).then_some(Event::Forwarded { from, boot, sequence, term, proposals })
            }
            other => Some(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::node::Payload;

    use super::*;

    #[test]
    fn a_tick_that_is_late_by_less_than_an_interval_is_not_a_pause() {
        let (now, heartbeat) = (Instant::now(), Duration::from_millis(100));
        let after = |ms| pause_length_ms(now, heartbeat, now + Duration::from_millis(ms));
        assert_eq!([after(0), after(100), after(101), after(5_100)], [0, 0, 1, 5_000]);
        assert_eq!(pause_length_ms(now + heartbeat, heartbeat, now), 0, "it is not due");
    }

    #[test]
    fn proposals_that_expired_during_a_pause_are_returned() {
        let of =
            |patience_ms| Proposal { id: Default::default(), payload: Payload::Command(Bytes::new()), patience_ms };
        let mut proposals = vec![of(Some(400)), of(Some(900)), of(None)];
        assert_eq!(age(&mut proposals, 500), [of(Some(0))]);
        assert_eq!(proposals, [of(Some(400)), of(None)]);
    }
}
