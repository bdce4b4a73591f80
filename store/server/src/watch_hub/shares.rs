//! Charges the memory budget for the bytes of events that wait for clients. Messages share these bytes, so they are charged once, however many watchers
//! and streams wait for them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::watch::Message;

use super::lock;
use crate::memory::{Budget, Charge, Part};
use crate::places::Apart;

/// A smaller message is charged as if it shared nothing. That is at most a few times what it takes anyway, and needs no lock.
const MESSAGE_BYTES_MIN: usize = 1 << 10;
/// The same for an event or a previous value.
const PIECE_BYTES_MIN: usize = 64;
/// Each has a lock of its own.
const SHARDS: usize = 16;
/// A shard that was emptied keeps room for so many pieces.
const ROOM_KEPT: usize = 64;

/// See the module.
pub(super) struct Shares {
    shards: [Apart<Shard>; SHARDS],
    budget: Arc<Budget>,
}

struct Shard {
    /// How many messages hold a piece, by its address and length. Invariant: one of them does, so nothing else has this address.
    holders: Mutex<HashMap<(usize, usize), usize>>,
    charge: Charge,
}

/// A message that has left its queue. It is charged until this is dropped.
pub struct Held {
    message: Message,
    shares: Arc<Shares>,
    _own: Charge,
}

fn pieces(message: &Message) -> impl Iterator<Item = &Bytes> {
    let events = if message.charge() >= MESSAGE_BYTES_MIN { &message.events[..] } else { &[] };
    let all = events.iter().flat_map(|event| std::iter::once(&event.body).chain(&event.previous));
    all.filter(|piece| piece.len() >= PIECE_BYTES_MIN)
}

impl Shares {
    pub fn new(budget: &Arc<Budget>) -> Shares {
        let shard = |_| Apart(Shard { holders: Mutex::default(), charge: budget.charge(Part::Watches, 0) });
        Shares { shards: std::array::from_fn(shard), budget: Arc::clone(budget) }
    }

    /// Counts a message as a holder of its pieces, until `remove`. Returns the part of its charge that they have.
    pub fn add(&self, message: &Message) -> usize {
        self.each(message, |holders, bytes, charge| {
            *holders.or_insert_with(|| {
                charge.add(bytes);
                0
            }) += 1;
        })
    }

    /// Returns what `add` did.
    pub fn remove(&self, message: &Message) -> usize {
        self.each(message, |holders, bytes, charge| match holders {
            Entry::Occupied(mut holders) if *holders.get() > 1 => *holders.get_mut() -= 1,
            Entry::Occupied(last) => {
                last.remove();
                charge.take(bytes);
            }
            Entry::Vacant(_) => unreachable!("a message is removed as it was added"),
        })
    }

    fn each(&self, message: &Message, count: impl Fn(Entry<'_, (usize, usize), usize>, usize, &Charge)) -> usize {
        let one = |piece: &Bytes| {
            let address = piece.as_ptr().addr();
            // The allocator gives each thread its own blocks of this size, so threads mostly keep to their shards.
            let Shard { holders, charge } = &self.shards[(address >> 16) % SHARDS].0;
            let mut holders = lock(holders);
            count(holders.entry((address, piece.len())), piece.len(), charge);
            if holders.is_empty() {
                holders.shrink_to(ROOM_KEPT);
            }
            piece.len()
        };
        pieces(message).map(one).sum()
    }

    pub fn hold(self: &Arc<Self>, message: Message) -> Held {
        let own = self.budget.charge(Part::Watches, message.charge() - self.add(&message));
        Held { message, shares: Arc::clone(self), _own: own }
    }
}

impl Deref for Held {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.message
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shares.remove(&self.message);
    }
}
