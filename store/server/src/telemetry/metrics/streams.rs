//! Counters of client streams that failed for a reason other than a client disconnect.

use prometheus::IntCounter;

use super::counters;
use super::registry::Registry;

/// Updated where stream messages are read and encoded. A keep-alive response always fits into a message, so keep-alives
/// have no counter for failed sends.
pub struct Streams {
    pub watch_receive: IntCounter,
    pub watch_send: IntCounter,
    pub keep_alive_receive: IntCounter,
}

impl Streams {
    pub(super) fn new(registry: &Registry) -> Streams {
        let failures = counters(
            registry,
            "etcd_network_server_stream_failures_total",
            "Watch and lease keep-alive streams that failed, excluding client disconnects.",
            &["Type", "API"],
        );
        let failures = |kind: &str, api: &str| failures.with_label_values(&[kind, api]);
        Streams {
            watch_receive: failures("receive", "watch"),
            watch_send: failures("send", "watch"),
            keep_alive_receive: failures("receive", "lease-keepalive"),
        }
    }
}
