//! Charges the memory budget for events that are queued for clients. Messages share the events' bytes, so the bytes are
//! charged once, however many watchers and streams hold them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::watch::Message;

use super::lock;
use crate::sys::memory::{Budget, Charge, Part};
use crate::sys::per_thread::CachePadded;

/// A smaller message is charged as if it shared nothing. That is at most a few times what it takes anyway, and needs no lock.
const MESSAGE_BYTES_MIN: usize = 1 << 10;
/// The same for an event or a previous value.
const PIECE_BYTES_MIN: usize = 64;
/// Smaller copies are not worth comparing: the connection holds as much for a stream anyway.
const LARGE_BYTES_MIN: usize = 16 << 10;
/// Each shard has a separate lock.
const SHARDS: usize = 16;
/// The capacity, in pieces, that an emptied shard retains.
const CAPACITY_KEPT: usize = 64;

/// Reference counts of the event bytes that queued messages share.
pub(super) struct Shares {
    shards: [CachePadded<Shard>; SHARDS],
    budget: Arc<Budget>,
    /// Large pieces that are held, by their [`fingerprint`]. Each stream that reads the log gets a separate copy at first.
    large: Mutex<HashMap<(usize, u32), Bytes>>,
}

struct Shard {
    /// The number of messages that hold each piece, by its address and length. Invariant: at least one does, so the
    /// address is not reused.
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

/// `None` for a small piece. The key and the revision are at the start.
fn fingerprint(piece: &Bytes) -> Option<(usize, u32)> {
    (piece.len() >= LARGE_BYTES_MIN).then(|| (piece.len(), crc32c::crc32c(&piece[..MESSAGE_BYTES_MIN])))
}

impl Shares {
    pub fn new(budget: &Arc<Budget>) -> Shares {
        let shard = |_| CachePadded(Shard { holders: Mutex::default(), charge: budget.charge(Part::Watches, 0) });
        Shares { shards: std::array::from_fn(shard), budget: Arc::clone(budget), large: Mutex::default() }
    }

    /// While memory is short, replaces large pieces by equal ones that other messages hold. The message must be added next.
    pub fn deduplicate(&self, message: &mut Message) {
        if !self.budget.is_short() {
            return;
        }
        for piece in
            message.events.iter_mut().flat_map(|event| std::iter::once(&mut event.body).chain(&mut event.previous))
        {
            let Some(fingerprint) = fingerprint(piece) else { continue };
            let held = lock(&self.large).entry(fingerprint).or_insert_with(|| piece.clone()).clone();
            if held.as_ptr() != piece.as_ptr() && held == *piece {
                *piece = held;
            }
        }
    }

    /// Counts a message as a holder of its pieces, until `remove`. Returns the part of its charge that those pieces
    /// make up.
    pub fn add(&self, message: &Message) -> usize {
        self.each(message, |holders, piece, charge| {
            *holders.or_insert_with(|| {
                charge.add(piece.len());
                0
            }) += 1;
        })
    }

    /// Undoes `add`, and returns the same amount.
    pub fn remove(&self, message: &Message) -> usize {
        self.each(message, |holders, piece, charge| match holders {
            Entry::Occupied(mut holders) if *holders.get() > 1 => *holders.get_mut() -= 1,
            Entry::Occupied(last) => {
                last.remove();
                charge.take(piece.len());
                if let Some(fingerprint) = fingerprint(piece)
                    && let Entry::Occupied(held) = lock(&self.large).entry(fingerprint)
                    && held.get().as_ptr() == piece.as_ptr()
                {
                    held.remove();
                }
            }
            Entry::Vacant(_) => unreachable!("a message is removed only after it was added"),
        })
    }

    fn each(&self, message: &Message, count: impl Fn(Entry<'_, (usize, usize), usize>, &Bytes, &Charge)) -> usize {
        let one = |piece: &Bytes| {
            let address = piece.as_ptr().addr();
            // The allocator gives each thread its own blocks of this size, so threads mostly keep to their shards.
            let Shard { holders, charge } = &self.shards[(address >> 16) % SHARDS].0;
            let mut holders = lock(holders);
            count(holders.entry((address, piece.len())), piece, charge);
            if holders.is_empty() {
                holders.shrink_to(CAPACITY_KEPT);
            }
            piece.len()
        };
        pieces(message).map(one).sum()
    }

    pub fn hold(self: &Arc<Self>, mut message: Message) -> Held {
        self.deduplicate(&mut message);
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
