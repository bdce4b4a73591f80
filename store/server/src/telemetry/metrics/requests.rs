//! Counters and timers that every request updates.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use arc_swap::ArcSwap;
use prometheus::{Histogram, IntCounter, IntCounterVec};

use super::buffered::BufferedHistogram;
use super::registry::Registry;
use super::{Server, counters};

/// The number of versions that are counted separately: far more than a cluster sees, and few enough that no client can fill the memory.
const VERSIONS_MAX: usize = 64;
const VERSION_BYTES_MAX: usize = 32;

/// The counters of all versions.
///
/// Every request is counted here, so counting takes no shared lock.
pub(super) struct Clients {
    all: IntCounterVec,
    known: ArcSwap<Vec<Arc<Client>>>,
    others: Client,
}

/// The counters of one version.
struct Client {
    version: String,
    /// Counters of unary requests and of streams. Each appears in the metrics after the first request.
    requests: [OnceLock<IntCounter>; 2],
}

impl Client {
    fn new(version: &str) -> Client {
        Client { version: version.to_owned(), requests: Default::default() }
    }
}

fn find<'a>(known: &'a [Arc<Client>], version: &str) -> Option<&'a Client> {
    known.iter().find(|client| client.version == version).map(|client| &**client)
}

impl Clients {
    pub(super) fn new(registry: &Registry) -> Clients {
        let all = counters(
            registry,
            "etcd_server_client_requests_total",
            "Client requests, by the API version that the client reports.",
            &["type", "client_api_version"],
        );
        Clients { all, known: ArcSwap::default(), others: Client::new("unknown") }
    }

    /// Counts a request, with the version that its client reports, if any. Clients can report anything, so only the first few versions are
    /// counted separately.
    pub fn asked(&self, is_stream: bool, version: Option<&str>) {
        let version = version.filter(|version| version.len() <= VERSION_BYTES_MAX);
        let mut known = self.known.load();
        if let Some(version) = version
            && known.len() < VERSIONS_MAX
            && find(&known, version).is_none()
        {
            self.add_version(version);
            known = self.known.load();
        }
        let client = version.and_then(|version| find(&known, version)).unwrap_or(&self.others);
        let count = client.requests[usize::from(is_stream)].get_or_init(|| {
            let kind = if is_stream { "stream" } else { "unary" };
            self.all.with_label_values(&[kind, client.version.as_str()])
        });
        count.inc();
    }

    /// Adds a version, unless other threads have taken the last slots.
    fn add_version(&self, version: &str) {
        self.known.rcu(|known| {
            let mut known = Vec::clone(known);
            if known.len() < VERSIONS_MAX && find(&known, version).is_none() {
                known.push(Arc::new(Client::new(version)));
            }
            known
        });
    }
}

/// Two histograms. Each appears in the metrics after its first value.
///
/// Each histogram is looked up by its labels only once.
#[derive(Default)]
pub(super) struct Outcomes([OnceLock<BufferedHistogram>; 2]);

impl Outcomes {
    /// Adds a duration; `look_up` finds the histogram at its first use.
    pub fn observe(&self, succeeded: bool, seconds: f64, look_up: impl FnOnce() -> Histogram) {
        self.0[usize::from(succeeded)].get_or_init(|| BufferedHistogram::new(&look_up())).observe(seconds);
    }

    /// Flushes all buffered values to the histograms.
    pub fn show(&self) {
        self.0.iter().filter_map(OnceLock::get).for_each(BufferedHistogram::show);
    }
}

/// A client request in flight. It counts as failed if it is dropped before `ended`.
///
/// A client that times out drops its call, which counts as a failure, as in etcd. Otherwise an outage would be invisible
/// when clients have shorter timeouts than this member.
pub struct Request<'a> {
    server: &'a Server,
    kind: &'static str,
    began: Instant,
    succeeded: bool,
}

impl Request<'_> {
    /// Records it with this outcome.
    pub fn ended(mut self, succeeded: bool) {
        self.succeeded = succeeded;
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.server.requested(self.kind, self.began, self.succeeded);
    }
}

/// A proposal that awaits its result. It counts as failed if it is dropped before `answered`.
pub struct Proposal<'a> {
    failed: &'a IntCounter,
    is_applied: bool,
}

impl Proposal<'_> {
    /// Records that the proposal has a result, successful or not.
    pub fn answered(mut self) {
        self.is_applied = true;
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        if !self.is_applied {
            self.failed.inc();
        }
    }
}

impl Server {
    /// Times a request of an etcd type (`Put`, `Range`, …) until the returned guard ends.
    pub fn request(&self, kind: &'static str) -> Request<'_> {
        Request { server: self, kind, began: Instant::now(), succeeded: false }
    }

    /// Counts a proposal as failed unless `answered` is called on the returned guard.
    pub fn proposal(&self) -> Proposal<'_> {
        Proposal { failed: &self.proposals_failed, is_applied: false }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::HistogramOpts;

    use super::*;
    use crate::sys::per_thread::THREAD_SLOTS;
    use crate::telemetry::metrics::Metrics;

    #[test]
    fn durations_of_many_threads_are_counted_once_each() {
        let succeeded = Histogram::with_opts(HistogramOpts::new("a", "b")).unwrap();
        let outcomes = Outcomes::default();
        for round in 1..=2 {
            std::thread::scope(|scope| {
                for _ in 0..2 * THREAD_SLOTS {
                    scope.spawn(|| outcomes.observe(true, 0.5, || succeeded.clone()));
                }
            });
            outcomes.show();
            outcomes.show();
            let threads = round * 2 * THREAD_SLOTS as u64;
            assert_eq!((succeeded.get_sample_count(), succeeded.get_sample_sum()), (threads, threads as f64 / 2.0));
        }
    }

    #[test]
    fn abandoned_requests_and_proposals_count_as_failed() {
        let metrics = Metrics::new(false);
        metrics.server.request("Put").ended(true);
        drop(metrics.server.request("Put"));
        metrics.server.proposal().answered();
        drop(metrics.server.proposal());
        let text = String::from_utf8(metrics.render()).unwrap();
        for line in [
            "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 1",
            "etcd_server_request_duration_seconds_count{success=\"false\",type=\"Put\"} 1",
            "etcd_server_proposals_failed_total 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
    }
}
