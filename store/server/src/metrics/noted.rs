//! A histogram of something frequent. Threads note its values in places of their own (`places`), from which they come into the histogram when the
//! metrics are requested.

use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus::Histogram;
use prometheus::local::LocalHistogram;

use crate::places::Places;

/// See the module.
pub(super) struct Noted(Places<Mutex<LocalHistogram>>);

fn lock(place: &Mutex<LocalHistogram>) -> MutexGuard<'_, LocalHistogram> {
    // A panic ends the process.
    place.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Noted {
    pub fn new(histogram: &Histogram) -> Noted {
        Noted(Places::new(|| Mutex::new(histogram.local())))
    }

    pub fn observe(&self, value: f64) {
        lock(self.0.here()).observe(value);
    }

    /// Brings everything that was noted into the histogram.
    pub fn show(&self) {
        self.0.all().for_each(|place| lock(place).flush());
    }
}
