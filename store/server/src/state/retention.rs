//! How far this member's sweep may advance. Retained history and the audit log both hold it back.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use quorate_api::admin::PurgeStatusResponse;
use quorate_core::history::RetentionSettings;
use tokio::sync::watch;

use crate::config::HistoryRetention;

/// The bounds of the sweep. `maintenance::retention` and `maintenance::audit` advance them.
#[derive(Debug)]
pub(crate) struct Retention {
    /// This member's flags, which apply even before they are replicated.
    own: Option<HistoryRetention>,
    retain_from: AtomicI64,
    audited: AtomicI64,
    /// The progress of `maintenance::purge`.
    pub purge: watch::Sender<PurgeStatusResponse>,
}

impl Retention {
    /// Nothing is swept until each enabled task has reported.
    pub fn new(own: Option<HistoryRetention>, is_audited: bool) -> Retention {
        let audited = AtomicI64::new(if is_audited { -1 } else { i64::MAX });
        Retention { own, retain_from: AtomicI64::new(-1), audited, purge: watch::Sender::default() }
    }

    /// The maximum age and size of the retained history; `None` if none is retained.
    pub fn limits(&self, replicated: &RetentionSettings, default_bytes: u64) -> Option<(Duration, u64)> {
        let own = self.own.map(|own| (own.age, own.bytes_max.unwrap_or(0)));
        let all = replicated.all().iter().map(|one| (Duration::from_millis(one.age_ms), one.bytes_max)).chain(own);
        all.map(|(age, bytes)| (age, if bytes == 0 { default_bytes } else { bytes }))
            .reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)))
    }

    /// The oldest revision that must stay readable. It has no effect above the compact revision.
    pub fn retain_from(&self, replicated: &RetentionSettings) -> i64 {
        if self.own.is_none() && replicated.all().is_empty() {
            i64::MAX
        } else {
            self.retain_from.load(Ordering::Acquire)
        }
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
