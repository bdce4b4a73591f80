//! Gives each thread a place in which it counts by itself, because processors that write to the same cache line wait for each other. Whoever needs
//! the sum adds the places up.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of places. With more threads, some share one.
pub(crate) const PLACES: usize = 8;

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static PLACE: usize = THREADS.fetch_add(1, Ordering::Relaxed) % PLACES;
}

/// The place of the calling thread, below [`PLACES`]. Threads that first ask one after the other get different ones.
pub(crate) fn place() -> usize {
    PLACE.with(|place| *place)
}

/// One of a thing for each place.
#[derive(Debug, Default)]
pub(crate) struct Places<T>([Apart<T>; PLACES]);

/// Shares no cache line with anything else.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct Apart<T>(pub T);

impl<T> Places<T> {
    pub fn new(mut make: impl FnMut() -> T) -> Places<T> {
        Places(std::array::from_fn(|_| Apart(make())))
    }

    /// That of the calling thread.
    pub fn here(&self) -> &T {
        &self.0[place()].0
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|apart| &apart.0)
    }
}
