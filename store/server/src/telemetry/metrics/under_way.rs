//! Guards that count requests and proposals when they end. A client that times out drops its call, which counts as a
//! failure, as in etcd. Otherwise an outage would be invisible when clients have shorter timeouts than this member.

use std::time::Instant;

use prometheus::IntCounter;

use super::Server;

/// A client request in flight. It counts as failed if it is dropped before `ended`.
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
    is_answered: bool,
}

impl Proposal<'_> {
    /// Records that the proposal has a result, successful or not.
    pub fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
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
        Proposal { failed: &self.proposals_failed, is_answered: false }
    }
}

#[cfg(test)]
mod tests {
    use crate::telemetry::metrics::Metrics;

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
