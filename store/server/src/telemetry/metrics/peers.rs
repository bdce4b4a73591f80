//! Peer traffic metrics, by member ID. Link state is read at scrape time; the connections count the rest.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};
use quorate_core::log::MemberId;

use super::registry::Registry;
use super::{counters, gauges, histograms};
use crate::peer::Link;

pub struct Peers {
    sent_bytes: IntCounterVec,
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
