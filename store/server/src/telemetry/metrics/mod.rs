//! The server's Prometheus metrics. They use etcd's names, so that existing dashboards and alerts work.
//!
//! Each component gets its handles here and updates them. Gauges that only mirror the member's state are set at scrape
//! time (`http`). Every registered metric is updated somewhere, except the stubs for events that cannot happen in
//! Quorate (`stubs`).

mod buffered;
mod disk;
mod grpc;
mod mvcc;
mod network;
mod process;
mod proxy;
mod registry;
mod requests;
mod server;
mod slowness;
mod standby;
mod stubs;
mod v2;

use prometheus::core::{Collector, Desc};
use prometheus::{
    Encoder, Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    TextEncoder,
};
use tokio::runtime::Handle;

pub use disk::{Disk, Disks, Rocksdb};
pub use grpc::{Grpc, Kind, Method};
pub use mvcc::{Keys, Lease, Mvcc, SendLoop, Watch};
pub use network::{Network, Peers, Streams, Transfers};
pub use process::Memory;
pub(crate) use proxy::ProxyMetrics;
use registry::Registry;
pub use server::{Alarms, Health, Scrapes, Server};

/// All metrics of one server.
pub struct Metrics {
    registry: Registry,
    pub server: Server,
    pub alarms: Alarms,
    pub disk: Disk,
    pub mvcc: Mvcc,
    pub lease: Lease,
    pub watch: Watch,
    pub peers: Peers,
    pub transfers: Transfers,
    pub rocksdb: Rocksdb,
    pub network: Network,
    pub streams: Streams,
    pub memory: Memory,
    pub health: Health,
    pub scrapes: Scrapes,
    pub grpc: Grpc,
    pub(crate) slowness: slowness::Slowness,
    pub(crate) standby: standby::Standby,
    pub(crate) v2: v2::V2,
    process: process::Process,
}

impl Metrics {
    /// `extensive` adds a histogram of every gRPC method (`--metrics=extensive`).
    pub fn new(extensive: bool) -> Metrics {
        let registry = Registry::default();
        register(&registry, process::ThisProcess::new());
        stubs::register(&registry);
        Metrics {
            server: Server::new(&registry),
            alarms: Alarms::new(&registry),
            disk: Disk::new(&registry),
            mvcc: Mvcc::new(&registry),
            lease: Lease::new(&registry),
            watch: Watch::new(&registry),
            peers: Peers::new(&registry),
            transfers: Transfers::new(&registry),
            rocksdb: Rocksdb::new(&registry),
            network: Network::new(&registry),
            streams: Streams::new(&registry),
            memory: Memory::new(&registry),
            health: Health::new(&registry),
            scrapes: Scrapes::new(&registry),
            grpc: Grpc::new(&registry, extensive),
            slowness: slowness::Slowness::new(&registry),
            standby: standby::Standby::new(&registry),
            v2: v2::V2::new(&registry),
            process: process::Process::new(&registry),
            registry,
        }
    }

    /// Registers a collector that another component defines.
    pub fn add(&self, collector: impl Collector + 'static) {
        register(&self.registry, collector);
    }

    pub(crate) fn descriptors(&self) -> Vec<Desc> {
        self.registry.descriptors()
    }

    /// Sets the runtimes in which the tasks of this server run.
    pub fn runs_in(&self, runtimes: Vec<Handle>) {
        self.process.runs_in(runtimes);
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self) -> Vec<u8> {
        self.process.look();
        self.grpc.show();
        self.server.show();
        self.watch.send_loop.show();
        encode(&self.registry)
    }
}

/// The content type of [`Metrics::render`].
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const DISTINCT: &str = "metric names are valid and unique (covered by a test)";

fn encode(registry: &Registry) -> Vec<u8> {
    let mut text = Vec::with_capacity(128 * 1024);
    TextEncoder::new()
        .encode(&registry.gather(), &mut text)
        .expect("every metric family has a sample, and writing to a Vec cannot fail");
    text
}

fn register(registry: &Registry, collector: impl Collector + 'static) {
    registry.register(Box::new(collector)).expect(DISTINCT);
}

fn gauge(registry: &Registry, name: &str, help: &str) -> IntGauge {
    let gauge = IntGauge::new(name, help).expect(DISTINCT);
    register(registry, gauge.clone());
    gauge
}

fn float_gauge(registry: &Registry, name: &str, help: &str) -> Gauge {
    let gauge = Gauge::new(name, help).expect(DISTINCT);
    register(registry, gauge.clone());
    gauge
}

/// Registers a gauge with the constant value 1 and this label.
fn labelled_one(registry: &Registry, name: &str, help: &str, label: &str, value: &str) {
    let gauge = IntGauge::with_opts(Opts::new(name, help).const_label(label, value)).expect(DISTINCT);
    gauge.set(1);
    register(registry, gauge);
}

fn counter(registry: &Registry, name: &str, help: &str) -> IntCounter {
    let counter = IntCounter::new(name, help).expect(DISTINCT);
    register(registry, counter.clone());
    counter
}

/// Registers a histogram whose buckets start at `start` and grow by `factor`.
fn histogram(registry: &Registry, name: &str, help: &str, (start, factor, count): (f64, f64, usize)) -> Histogram {
    let buckets =
        prometheus::exponential_buckets(start, factor, count).expect("bucket bounds are positive and increasing");
    let histogram = Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets)).expect(DISTINCT);
    register(registry, histogram.clone());
    histogram
}

fn counters(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    let vec = IntCounterVec::new(Opts::new(name, help), labels).expect(DISTINCT);
    register(registry, vec.clone());
    vec
}

fn gauges(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    let vec = IntGaugeVec::new(Opts::new(name, help), labels).expect(DISTINCT);
    register(registry, vec.clone());
    vec
}

/// Like [`histogram`], with labels.
fn histograms(
    registry: &Registry,
    name: &str,
    help: &str,
    (start, factor, count): (f64, f64, usize),
    labels: &[&str],
) -> HistogramVec {
    let buckets =
        prometheus::exponential_buckets(start, factor, count).expect("bucket bounds are positive and increasing");
    let vec = HistogramVec::new(HistogramOpts::new(name, help).buckets(buckets), labels).expect(DISTINCT);
    register(registry, vec.clone());
    vec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fresh_metrics_render_every_family_with_etcds_names() {
        let metrics = Metrics::new(true);
        metrics.server.identify(0x628170c800dbcee, 0x3b4724535c52f6bb);
        metrics.disk.wal_fsync.observe(0.0005);
        metrics.grpc.method("/etcdserverpb.KV/Put").unwrap().started();
        let text = String::from_utf8(metrics.render()).unwrap();
        for line in [
            "etcd_server_has_leader 0",
            "etcd_server_id{server_id=\"628170c800dbcee\"} 1",
            "quorate_cluster_id{cluster_id=\"3b4724535c52f6bb\"} 1",
            "etcd_server_version{server_version=\"3.7.4\"} 1",
            "etcd_cluster_version{cluster_version=\"3.7\"} 1",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 1",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"8.192\"} 1",
            "etcd_mvcc_put_total 0",
            "# TYPE etcd_server_proposals_committed_total gauge",
            "grpc_server_started_total{grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1",
            "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"} 0",
            "# TYPE grpc_server_handling_seconds histogram",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        assert!(text.contains("process_resident_memory_bytes ") && text.contains("os_fd_used "));
    }

    #[test]
    fn excess_client_versions_are_counted_together() {
        let metrics = Metrics::new(false);
        metrics.server.asked(false, Some("3.7"));
        (0..1_000).for_each(|made_up| metrics.server.asked(false, Some(&format!("x{made_up}"))));
        metrics.server.asked(true, Some("3.7"));
        metrics.server.asked(true, Some(&"9".repeat(1_000)));
        metrics.server.asked(true, None);
        let text = String::from_utf8(metrics.render()).unwrap();
        let shown = |kind: &str, version: &str| {
            let series =
                format!("etcd_server_client_requests_total{{client_api_version=\"{version}\",type=\"{kind}\"}} ");
            text.lines().find_map(|line| line.strip_prefix(series.as_str())?.parse::<u64>().ok())
        };
        assert_eq!(
            (shown("unary", "3.7"), shown("stream", "3.7"), shown("stream", "unknown")),
            (Some(1), Some(1), Some(2))
        );
        assert_eq!(text.lines().filter(|line| line.starts_with("etcd_server_client_requests_total{")).count(), 64 + 3);
    }
}
