//! Per-thread slots for counters and similar state, because CPUs that write to the same cache line contend with each
//! other. Readers add up all slots.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of slots. If there are more threads, some share a slot.
pub(crate) const THREAD_SLOTS: usize = 8;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SLOT: usize = THREADS.fetch_add(1, Ordering::Relaxed) % THREAD_SLOTS;
}

/// The calling thread's slot, below [`THREAD_SLOTS`]. Slots are assigned round-robin on first use.
pub(crate) fn slot() -> usize {
    SLOT.with(|slot| *slot)
}

/// One `T` per slot.
#[derive(Debug, Default)]
pub(crate) struct PerThread<T>([CachePadded<T>; THREAD_SLOTS]);

/// Pads a value so that it shares no cache line with anything else.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct CachePadded<T>(pub T);

impl<T> PerThread<T> {
    pub fn new(mut make: impl FnMut() -> T) -> PerThread<T> {
        PerThread(std::array::from_fn(|_| CachePadded(make())))
    }

    /// The calling thread's value.
    pub fn here(&self) -> &T {
        &self.0[slot()].0
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|apart| &apart.0)
    }
}
