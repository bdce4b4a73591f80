//! The content of a small file, held in memory. Readers run on the async runtime, so they must not wait for a writer: a stalled sync would
//! block the runtime's threads, and the member could neither report the stall nor send its clients elsewhere.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::ArcSwap;

use super::lock_ignoring_poison;

#[derive(Debug)]
pub(super) struct Cached<T> {
    durable: ArcSwap<T>,
    writer: Mutex<()>,
}

/// Exclusive access to the file. Dereferences to its content.
pub(super) struct Locked<'a, T> {
    cached: &'a Cached<T>,
    content: Arc<T>,
    _writer: MutexGuard<'a, ()>,
}

impl<T> Cached<T> {
    pub(super) fn new(content: T) -> Cached<T> {
        Cached { durable: ArcSwap::from_pointee(content), writer: Mutex::new(()) }
    }

    /// The content after the last finished write. Never blocks.
    pub(super) fn get(&self) -> Arc<T> {
        self.durable.load_full()
    }

    /// Waits for other writers, and thus for the disk.
    pub(super) fn lock(&self) -> Locked<'_, T> {
        let writer = lock_ignoring_poison(&self.writer);
        Locked { cached: self, content: self.get(), _writer: writer }
    }
}

impl<T> Locked<'_, T> {
    /// Makes `content` visible to readers. It must be durable.
    pub(super) fn publish(self, content: T) {
        self.cached.durable.store(Arc::new(content));
    }
}

impl<T> Deref for Locked<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.content
    }
}
