//! A histogram for frequent observations. Each thread buffers its values separately (`places`), and the buffers are
//! flushed to the histogram at scrape time.

use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus::Histogram;
use prometheus::local::LocalHistogram;

use crate::sys::per_thread::PerThread;

/// Per-thread buffers in front of a histogram.
pub(super) struct BufferedHistogram(PerThread<Mutex<LocalHistogram>>);

fn lock(slot: &Mutex<LocalHistogram>) -> MutexGuard<'_, LocalHistogram> {
    // The lock cannot be poisoned, because a panic aborts the process.
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BufferedHistogram {
    pub fn new(histogram: &Histogram) -> BufferedHistogram {
        BufferedHistogram(PerThread::new(|| Mutex::new(histogram.local())))
    }

    pub fn observe(&self, value: f64) {
        lock(self.0.here()).observe(value);
    }

    /// Flushes all buffered values to the histogram.
    pub fn show(&self) {
        self.0.all().for_each(|slot| lock(slot).flush());
    }
}
