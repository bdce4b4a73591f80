//! What the driver exchanges with other threads about this member's health (`quorate_core::health`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};

use arc_swap::ArcSwap;
use quorate_core::health::{Assessment, Preference};

#[derive(Debug)]
pub(crate) struct Slowness {
    assessment: ArcSwap<Assessment>,
    preference: AtomicI32,
    is_draining: AtomicBool,
    /// `--transfer-from-slow-leader` is false.
    pub keeps_leadership: bool,
}

impl Slowness {
    pub fn new(preference: Preference, keeps_leadership: bool) -> Slowness {
        let preference = AtomicI32::new(preference.into());
        Slowness { assessment: ArcSwap::default(), preference, is_draining: AtomicBool::new(false), keeps_leadership }
    }

    pub fn assessment(&self) -> Arc<Assessment> {
        self.assessment.load_full()
    }

    /// Returns the previous one.
    pub fn publish(&self, assessment: Assessment) -> Arc<Assessment> {
        self.assessment.swap(Arc::new(assessment))
    }

    pub fn preference(&self) -> Preference {
        Preference::try_from(self.preference.load(Ordering::Relaxed)).unwrap_or_default()
    }

    pub fn set_preference(&self, preference: Preference) {
        self.preference.store(preference.into(), Ordering::Relaxed);
    }

    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    pub fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Ordering::Relaxed);
    }
}
