//! Metrics of the v2 API. They count the requests that this member has served.

use prometheus::{HistogramVec, IntCounter, IntCounterVec, IntGauge};

use super::registry::Registry;
use super::{counter, counters, gauge, histograms};

pub(crate) struct V2 {
    pub received: IntCounterVec,
    /// By status and method.
    pub failed: IntCounterVec,
    pub duration: HistogramVec,
    pub expired: IntCounter,
    pub watchers: IntGauge,
    watch_requests: IntCounter,
    /// Those that succeeded, and those that failed.
    reads: [IntCounterVec; 2],
    writes: [IntCounterVec; 2],
}

/// Counts a waiting client until it is dropped.
pub(crate) struct Waiting(IntGauge);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.dec();
    }
}

const READS: [&str; 2] = ["get", "getRecursive"];

impl V2 {
    pub(super) fn new(r: &Registry) -> V2 {
        let by_outcome = |what: &str| {
            [("total", "succeeded"), ("failed_total", "failed")].map(|(suffix, outcome)| {
                counters(
                    r,
                    &format!("etcd_debugging_store_{what}_{suffix}"),
                    &format!("v2 {what} that {outcome}."),
                    &["action"],
                )
            })
        };
        V2 {
            received: counters(r, "etcd_http_received_total", "Requests for /v2/keys.", &["method"]),
            failed: counters(r, "etcd_http_failed_total", "Requests for /v2/keys that failed.", &["code", "method"]),
            duration: histograms(
                r,
                "etcd_http_successful_duration_seconds",
                "Latency of successful requests for /v2/keys, until the response headers.",
                (0.0005, 2.0, 13),
                &["method"],
            ),
            expired: counter(
                r,
                "etcd_debugging_store_expires_total",
                "v2 nodes that this member has expired as the leader.",
            ),
            watchers: gauge(r, "etcd_debugging_store_watchers", "v2 requests that are waiting for an event."),
            watch_requests: counter(
                r,
                "etcd_debugging_store_watch_requests_total",
                "v2 requests that have waited for an event.",
            ),
            reads: by_outcome("reads"),
            writes: by_outcome("writes"),
        }
    }

    pub fn read(&self, is_recursive: bool, succeeded: bool) {
        self.reads[usize::from(!succeeded)].with_label_values(&[READS[usize::from(is_recursive)]]).inc();
    }

    pub fn written(&self, action: &str, succeeded: bool) {
        self.writes[usize::from(!succeeded)].with_label_values(&[action]).inc();
    }

    pub fn waiting(&self) -> Waiting {
        self.watch_requests.inc();
        self.watchers.inc();
        Waiting(self.watchers.clone())
    }

    /// The numbers of reads that succeeded and that failed.
    pub fn reads(&self) -> [u64; 2] {
        self.reads
            .each_ref()
            .map(|counters| READS.iter().map(|action| counters.with_label_values(&[action]).get()).sum())
    }

    /// The same for the writes with this action.
    pub fn writes(&self, action: &str) -> [u64; 2] {
        self.writes.each_ref().map(|counters| counters.with_label_values(&[action]).get())
    }
}
