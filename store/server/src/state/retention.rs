//! How far this member's sweep may advance. Retained history and the audit log both hold it back.

use std::sync::atomic::{AtomicI64, Ordering};

use crate::config::HistoryRetention;

/// The bounds of the sweep. `maintenance::retention` and `maintenance::audit` advance them.
#[derive(Debug)]
pub(crate) struct Retention {
    settings: Option<HistoryRetention>,
    retain_from: AtomicI64,
    audited: AtomicI64,
}

impl Retention {
    /// Nothing is swept until each enabled task has reported.
    pub fn new(settings: Option<HistoryRetention>, is_audited: bool) -> Retention {
        let bound = |holds: bool| AtomicI64::new(if holds { -1 } else { i64::MAX });
        Retention { settings, retain_from: bound(settings.is_some()), audited: bound(is_audited) }
    }

    /// `None` if this member retains no history.
    pub fn settings(&self) -> Option<HistoryRetention> {
        self.settings
    }

    /// The oldest revision that must stay readable. It has no effect above the compact revision.
    pub fn retain_from(&self) -> i64 {
        self.retain_from.load(Ordering::Acquire)
    }

    pub fn set_retain_from(&self, revision: i64) {
        self.retain_from.store(revision, Ordering::Release);
    }

    /// The revision after which the audit log still needs all changes.
    pub fn audited(&self) -> i64 {
        self.audited.load(Ordering::Acquire)
    }

    /// `None` releases the sweep, while the audit log cannot be written.
    pub fn set_audited(&self, revision: Option<i64>) {
        self.audited.store(revision.unwrap_or(i64::MAX), Ordering::Release);
    }
}
