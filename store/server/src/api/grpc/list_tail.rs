//! Reads the end of a long list from its RocksDB snapshot while the client receives it, so that a list of any size takes bounded memory.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Error;
use quorate_core::mvcc::ListTail;
use tokio::sync::mpsc;

use super::memory::Read;
use super::read_pool::ReadPool;
use crate::state::call::Call;
use crate::state::store::{ReadView, Store};
use crate::sys::memory::{Budget, Part};

/// A list keeps this fraction of the budget in memory. Only longer lists pay for reading their tail twice.
const HEAD_PART: usize = 16;
/// A list that runs out of memory before this length waits instead. Every reader that has its turn may hold more.
const HEAD_BYTES_MIN: usize = 256 << 10;
/// Large enough that the cost of a new iterator does not matter.
const PIECE_BYTES: usize = 256 << 10;
/// The snapshot keeps compacted rows on disk, so it is released if the client reads nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The length at which a list stops keeping its keys.
pub(super) fn head_bytes(budget: &Budget) -> RangeInclusive<usize> {
    HEAD_BYTES_MIN..=(budget.bytes_max() / HEAD_PART).max(HEAD_BYTES_MIN)
}

/// The receiving end of a tail. The channel closes early if the client has stalled.
pub(super) struct Tail {
    /// The bytes that have yet to be received.
    pub bytes: usize,
    pub pieces: mpsc::Receiver<Result<Read<Bytes>, Error>>,
}

impl Tail {
    pub fn spawn(store: Store, call: &Call, pool: ReadPool, view: ReadView, tail: ListTail) -> Tail {
        let ((sender, pieces), bytes) = (mpsc::channel(1), tail.bytes());
        tokio::spawn(send(store, call.detached(), pool, view, tail, sender));
        Tail { bytes, pieces }
    }
}

async fn send(
    store: Store,
    call: Call,
    pool: ReadPool,
    mut view: ReadView,
    mut tail: ListTail,
    sender: mpsc::Sender<Result<Read<Bytes>, Error>>,
) {
    while tail.bytes() > 0
        && let Ok(Ok(slot)) = tokio::time::timeout(STALL_TIMEOUT, sender.reserve()).await
    {
        let piece;
        (piece, view, tail) = match pool.run(move || (tail.read(&view, &view.state, PIECE_BYTES), view, tail)).await {
            Ok(read) => read,
            Err(error) => return slot.send(Err(error)),
        };
        match piece {
            Ok(piece) => {
                let charge = store.budget().charge_for(call.share(), Part::Answers, piece.len());
                slot.send(Ok(Read::new(piece, Some(charge))));
            }
            // An error in a replaced database is not corruption of the current one.
            Err(_) if view.is_replaced() => return slot.send(Err(Error::NoConnection)),
            Err(error) => return slot.send(Err(store.health().client_error(error))),
        }
    }
}
