//! Metrics of the traffic with clients and peers, including Raft snapshots.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use quorate_core::log::MemberId;

use super::disk::DISK;
use super::registry::Registry;
use super::{counter, counters, gauge, gauges, histogram, histograms};
use crate::telemetry::link::Link;

/// Client traffic; updated by the listeners. Peer traffic has separate metrics.
pub struct Network {
    pub client_received_bytes: IntCounter,
    pub client_sent_bytes: IntCounter,
    pub client_connections: IntGauge,
}

impl Network {
    pub(super) fn new(r: &Registry) -> Network {
        Network {
            client_received_bytes: counter(
                r,
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes received from gRPC clients.",
            ),
            client_sent_bytes: counter(r, "etcd_network_client_grpc_sent_bytes_total", "Bytes sent to gRPC clients."),
            client_connections: gauge(r, "quorate_network_client_connections", "Open client connections."),
        }
    }
}

pub struct Peers {
    sent_bytes: IntCounterVec,
    sent_messages: IntCounterVec,
    received_bytes: IntCounterVec,
    active: IntGaugeVec,
    /// The members whose connections are exported.
    shown: Mutex<BTreeSet<MemberId>>,
    known: IntGaugeVec,
    round_trip: HistogramVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    disconnected: IntCounterVec,
}

/// From a tenth of a millisecond to 3.3 s, as etcd's.
const ROUND_TRIP: (f64, f64, usize) = (0.0001, 2.0, 16);

impl Peers {
    pub(super) fn new(registry: &Registry) -> Peers {
        let r = registry;
        let between = ["Local", "Remote"];
        Peers {
            sent_bytes: counters(r, "etcd_network_peer_sent_bytes_total", "Bytes sent to a peer.", &["To"]),
            sent_messages: counters(
                r,
                "quorate_network_peer_sent_messages_total",
                "Messages sent to a peer: those of Raft, forwarded requests, health reports and pings.",
                &["To"],
            ),
            received_bytes: counters(
                r,
                "etcd_network_peer_received_bytes_total",
                "Bytes received from a peer.",
                &["From"],
            ),
            active: gauges(r, "etcd_network_active_peers", "1 while a peer is connected.", &between),
            shown: Mutex::default(),
            known: gauges(r, "etcd_network_known_peers", "1 for each current or former member seen.", &between),
            round_trip: histograms(
                r,
                "etcd_network_peer_round_trip_time_seconds",
                "Round-trip time to a peer.",
                ROUND_TRIP,
                &["To"],
            ),
            sent_failures: counters(
                r,
                "etcd_network_peer_sent_failures_total",
                "Failed sends to a peer: dropped frames and broken connections.",
                &["To"],
            ),
            received_failures: counters(
                r,
                "etcd_network_peer_received_failures_total",
                "Connections from a peer that closed with an error.",
                &["From"],
            ),
            disconnected: counters(
                r,
                "etcd_network_disconnected_peers_total",
                "Times that the connection to a peer was lost.",
                &between,
            ),
        }
    }

    pub fn round_trip(&self, to: MemberId, took: Duration) {
        self.round_trip.with_label_values(&[&format!("{to:x}")]).observe(took.as_secs_f64());
    }

    pub fn not_sent(&self, to: MemberId, frames: u64) {
        self.sent_failures.with_label_values(&[&format!("{to:x}")]).inc_by(frames);
    }

    pub fn not_received(&self, from: MemberId) {
        self.received_failures.with_label_values(&[&format!("{from:x}")]).inc();
    }

    pub fn disconnected(&self, local: MemberId, remote: MemberId) {
        self.disconnected.with_label_values(&[&format!("{local:x}"), &format!("{remote:x}")]).inc();
    }

    /// Exports the connections of member `local`. A removed member is not exported as a disconnected peer.
    pub fn set<'a>(&self, local: MemberId, links: impl IntoIterator<Item = (&'a MemberId, &'a Link)>) {
        let local = format!("{local:x}");
        // etcd includes the local member among the known peers.
        self.known.with_label_values(&[&local, &local]).set(1);
        let mut shown = self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        let mut gone = std::mem::take(&mut *shown);
        for (remote, link) in links {
            gone.remove(remote);
            shown.insert(*remote);
            let remote = format!("{remote:x}");
            let sent = self.sent_bytes.with_label_values(&[&remote]);
            sent.inc_by(link.sent_bytes.saturating_sub(sent.get()));
            let messages = self.sent_messages.with_label_values(&[&remote]);
            messages.inc_by(link.sent_messages.saturating_sub(messages.get()));
            let received = self.received_bytes.with_label_values(&[&remote]);
            received.inc_by(link.received_bytes.saturating_sub(received.get()));
            let between = [local.as_str(), remote.as_str()];
            self.active.with_label_values(&between).set(i64::from(link.connected_since.is_some()));
            self.known.with_label_values(&between).set(1);
            // Export these from the start: a series that first appears with a failure shows no rate for it.
            self.sent_failures.with_label_values(&[&remote]).inc_by(0);
            self.received_failures.with_label_values(&[&remote]).inc_by(0);
            self.disconnected.with_label_values(&between).inc_by(0);
        }
        for remote in gone {
            // The series exists, because the member was shown.
            let _ = self.active.remove_label_values(&[local.as_str(), &format!("{remote:x}")]);
        }
    }
}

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

/// From a tenth of a second to 51 s, as etcd's.
const TRANSFER: (f64, f64, usize) = (0.1, 2.0, 10);

pub struct Transfers {
    sent: Direction,
    received: Direction,
    /// From a received snapshot's first chunk until all of it is verified and durable.
    pub save: Histogram,
    /// The part of `save` spent in fsync.
    pub sync: Histogram,
}

struct Direction {
    inflight: IntGaugeVec,
    success: IntCounterVec,
    failures: IntCounterVec,
    seconds: HistogramVec,
}

/// A transfer in progress. It counts as failed if it is dropped before `done`.
pub struct Transfer<'a> {
    direction: &'a Direction,
    other: String,
    began: Instant,
    succeeded: bool,
}

impl Direction {
    fn new(r: &Registry, verb: &str, label: &str) -> Direction {
        let name = |rest: &str| format!("etcd_network_snapshot_{verb}_{rest}");
        Direction {
            inflight: gauges(r, &name("inflights_total"), "Raft snapshot transfers in progress.", &[label]),
            success: counters(r, &name("success"), "Successful Raft snapshot transfers.", &[label]),
            failures: counters(r, &name("failures"), "Failed Raft snapshot transfers.", &[label]),
            seconds: histograms(
                r,
                &name("total_duration_seconds"),
                "Duration of successful Raft snapshot transfers.",
                TRANSFER,
                &[label],
            ),
        }
    }

    fn begin(&self, other: MemberId) -> Transfer<'_> {
        let other = format!("{other:x}");
        self.inflight.with_label_values(&[&other]).inc();
        Transfer { direction: self, other, began: Instant::now(), succeeded: false }
    }
}

impl Transfers {
    pub(super) fn new(r: &Registry) -> Transfers {
        Transfers {
            sent: Direction::new(r, "send", "To"),
            received: Direction::new(r, "receive", "From"),
            save: histogram(
                r,
                "etcd_snap_db_save_total_duration_seconds",
                "Time to receive, verify and persist a Raft snapshot.",
                TRANSFER,
            ),
            sync: histogram(
                r,
                "etcd_snap_db_fsync_duration_seconds",
                "Total fsync time for the files of a received Raft snapshot.",
                DISK,
            ),
        }
    }

    pub fn send(&self, to: MemberId) -> Transfer<'_> {
        self.sent.begin(to)
    }

    pub fn receive(&self, from: MemberId) -> Transfer<'_> {
        self.received.begin(from)
    }
}

impl Transfer<'_> {
    /// Records the transfer as successful.
    pub fn done(mut self) {
        self.succeeded = true;
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let label = [self.other.as_str()];
        self.direction.inflight.with_label_values(&label).dec();
        if self.succeeded {
            self.direction.success.with_label_values(&label).inc();
            self.direction.seconds.with_label_values(&label).observe(self.began.elapsed().as_secs_f64());
        } else {
            self.direction.failures.with_label_values(&label).inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector;

    use super::*;

    #[test]
    fn a_removed_member_is_not_exported_as_disconnected() {
        let (peers, link) = (Peers::new(&Registry::default()), Link::default());
        let away = || peers.active.collect().iter().map(|family| family.get_metric().len()).sum::<usize>();
        peers.set(1, [(&2, &link), (&3, &link)]);
        assert_eq!(away(), 2);
        peers.set(1, [(&3, &link)]);
        assert_eq!(away(), 1);
    }
}
