//! The metrics of each component, with etcd's names and buckets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use prometheus::{Gauge, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};

use quorate_api::etcdserverpb::{self as pb, response_op::Response};
use quorate_core::apply::{Outcome, Response as Applied};

use super::buffered::BufferedHistogram;
use super::clients::Clients;
use super::outcomes::Outcomes;
use super::registry::Registry;
use super::{Keys, counter, counters, float_gauge, gauge, gauges, histogram, histograms, labelled_one, register};
use crate::version;

/// From a millisecond to eight seconds, as etcd's disk histograms.
pub(super) const DISK: (f64, f64, usize) = (0.001, 2.0, 14);
/// From a tenth of a millisecond to 52 s, as etcd's apply histograms.
const APPLY: (f64, f64, usize) = (0.0001, 2.0, 20);

/// The frequent requests, with etcd's names.
const FREQUENT: [&str; 5] = ["Range", "Put", "Txn", "ReadonlyTxn", "DeleteRange"];

/// Raft, leadership and limits. Gauges are set at scrape time; counters are updated by their components.
pub struct Server {
    registry: Registry,
    cluster_version: IntGaugeVec,
    pub has_leader: IntGauge,
    pub is_leader: IntGauge,
    pub is_learner: IntGauge,
    pub voters: IntGauge,
    /// Updated by the driver when the leader changes.
    pub leader_changes: IntCounter,
    pub proposals_committed: IntGauge,
    pub proposals_applied: IntGauge,
    /// Proposals that await their result.
    pub proposals_pending: IntGauge,
    /// Proposals that failed, timed out, or were abandoned by their clients (`under_way`).
    pub(super) proposals_failed: IntCounter,
    pub quota_bytes: Gauge,
    applies: HistogramVec,
    /// Applies above the warning duration; updated by apply.
    pub slow_apply: IntCounter,
    read_indexes_failed: IntCounter,
    read_indexes_slow: IntCounter,
    /// Heartbeats that the leader sent late; updated by the driver.
    pub heartbeats_late: IntCounter,
    /// Successful learner promotions; updated on the leader.
    pub promotions: IntCounter,
    promotions_failed: IntCounterVec,
    /// 1 while a snapshot replaces the state; updated by the driver.
    pub snapshot_applying: IntGauge,
    clients: Clients,
    requests: HistogramVec,
    /// The histograms of `requests` for each of `FREQUENT`.
    frequent: [Outcomes; FREQUENT.len()],
    ranges: HistogramVec,
    /// The histograms of `ranges`.
    ranged: Outcomes,
}

impl Server {
    pub(super) fn new(registry: &Registry) -> Server {
        let r = registry;
        let one = |name, help, label, value| labelled_one(r, name, help, label, value);
        one(
            "etcd_server_version",
            "Always 1. The label is the etcd version that this server is compatible with.",
            "server_version",
            version::ETCD,
        );
        one(
            "quorate_server_version",
            "Always 1. The label is the Quorate version.",
            "server_version",
            version::QUORATE,
        );
        let cluster_version = Opts::new("etcd_cluster_version", "Always 1. The label is the cluster version.");
        let cluster_version =
            IntGaugeVec::new(cluster_version, &["cluster_version"]).expect("the names are well-formed");
        register(r, cluster_version.clone());
        cluster_version.with_label_values(&[version::minor(version::ETCD_CLUSTER)]).set(1);
        one(
            "etcd_server_go_version",
            "Always 1. The label is the minimum Rust version of this build; Quorate does not use Go.",
            "server_go_version",
            concat!("rust", env!("CARGO_PKG_RUST_VERSION")),
        );
        Server {
            registry: registry.clone(),
            cluster_version,
            has_leader: gauge(r, "etcd_server_has_leader", "1 if this member has a leader."),
            is_leader: gauge(r, "etcd_server_is_leader", "1 if this member is the leader."),
            is_learner: gauge(r, "etcd_server_is_learner", "1 if this member is a learner."),
            voters: gauge(r, "quorate_server_voters", "Voting members known to this member."),
            leader_changes: counter(r, "etcd_server_leader_changes_seen_total", "Leader changes seen."),
            proposals_committed: gauge(r, "etcd_server_proposals_committed_total", "Raft commit index."),
            proposals_applied: gauge(r, "etcd_server_proposals_applied_total", "Raft applied index."),
            proposals_pending: gauge(r, "etcd_server_proposals_pending", "Raft proposals awaiting a result."),
            proposals_failed: counter(r, "etcd_server_proposals_failed_total", "Failed or abandoned proposals."),
            quota_bytes: float_gauge(r, "etcd_server_quota_backend_bytes", "Database quota; -1 if disabled."),
            applies: histograms(
                r,
                "etcd_server_apply_duration_seconds",
                "Time to apply a request. Requests in one batch each count an equal share.",
                APPLY,
                &["version", "op", "success"],
            ),
            slow_apply: counter(r, "etcd_server_slow_apply_total", "Applies that exceeded the warning duration."),
            read_indexes_failed: counter(r, "etcd_server_read_indexes_failed_total", "Failed ReadIndex rounds."),
            read_indexes_slow: counter(
                r,
                "etcd_server_slow_read_indexes_total",
                "ReadIndex rounds that timed out. Each also counts as a failed round.",
            ),
            heartbeats_late: counter(
                r,
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats that this member, as leader, sent more than one interval late.",
            ),
            promotions: counter(
                r,
                "etcd_server_learner_promote_successes",
                "Learners promoted while this member was leader.",
            ),
            promotions_failed: counters(
                r,
                "etcd_server_learner_promote_failures",
                "Failed learner promotions while this member was leader.",
                &["Reason"],
            ),
            snapshot_applying: gauge(
                r,
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while this member is applying a Raft snapshot.",
            ),
            clients: Clients::new(r),
            requests: histograms(
                r,
                "etcd_server_request_duration_seconds",
                "Latency of client requests, from arrival to response.",
                DISK,
                &["type", "success"],
            ),
            frequent: Default::default(),
            ranges: histograms(r, "etcd_server_range_duration_seconds", "Range execution time.", APPLY, &["success"]),
            ranged: Outcomes::default(),
        }
    }

    /// Exports the major and minor parts of the version.
    pub fn set_cluster_version(&self, version: &str) {
        self.cluster_version.reset();
        self.cluster_version.with_label_values(&[version::minor(version)]).set(1);
    }

    /// Counts a request, with the version that its client reports, if any.
    pub fn asked(&self, is_stream: bool, version: Option<&str>) {
        self.clients.asked(is_stream, version);
    }

    /// Records a request of etcd's type (`under_way`).
    pub(super) fn requested(&self, kind: &str, started: Instant, succeeded: bool) {
        let seconds = started.elapsed().as_secs_f64();
        let look_up = || self.requests.with_label_values(&[kind, bool_label(succeeded)]);
        match FREQUENT.iter().position(|known| *known == kind) {
            Some(at) => self.frequent[at].observe(succeeded, seconds, look_up),
            None => look_up().observe(seconds),
        }
    }

    /// Records the execution of a range.
    pub fn ranged(&self, started: Instant, succeeded: bool) {
        let look_up = || self.ranges.with_label_values(&[bool_label(succeeded)]);
        self.ranged.observe(succeeded, started.elapsed().as_secs_f64(), look_up);
    }

    /// Flushes the buffered durations to their histograms.
    pub(super) fn show(&self) {
        self.frequent.iter().chain([&self.ranged]).for_each(Outcomes::show);
    }

    /// Records the duration of a batch of commands. Each command counts with an equal share.
    pub fn applied(&self, outcomes: &[Outcome], took: Duration) {
        let share = took.as_secs_f64() / outcomes.len().max(1) as f64;
        // Most batches are of one kind, and a lookup costs more than an observation.
        let mut last: Option<((&str, bool), Histogram)> = None;
        for outcome in outcomes {
            let Some(kind) = outcome.kind else { continue };
            let (labels, success) = ((kind, outcome.result.is_ok()), bool_label(outcome.result.is_ok()));
            if last.as_ref().is_none_or(|(known, _)| *known != labels) {
                last = Some((labels, self.applies.with_label_values(&["v3", kind, success])));
            }
            if let Some((_, histogram)) = &last {
                histogram.observe(share);
            }
        }
    }

    /// Counts a ReadIndex round that timed out.
    pub fn read_index_timed_out(&self) {
        self.read_indexes_failed.inc();
        self.read_indexes_slow.inc();
    }

    /// Exports which etcd feature gates are enabled, by name and stage.
    pub fn show_gates<'a>(&self, gates: impl IntoIterator<Item = (&'a str, &'a str, bool)>) {
        let help = "1 if the etcd feature gate is enabled, by --feature-gates or by default.";
        let shown = gauges(&self.registry, "etcd_server_feature_enabled", help, &["name", "stage"]);
        for (name, stage, is_on) in gates {
            shown.with_label_values(&[name, stage]).set(i64::from(is_on));
        }
    }

    /// Records a promotion that was rejected or failed.
    pub fn promotion_failed(&self, reason: &str) {
        self.promotions_failed.with_label_values(&[reason]).inc();
    }

    /// Sets the ids of this member and its cluster, when they are known.
    pub fn identify(&self, member_id: u64, cluster_id: u64) {
        let one = |name, help, label, id| labelled_one(&self.registry, name, help, label, &format!("{id:x}"));
        one("etcd_server_id", "Always 1. The label is the member ID in hexadecimal.", "server_id", member_id);
        one("quorate_cluster_id", "Always 1. The label is the cluster ID in hexadecimal.", "cluster_id", cluster_id);
    }
}

/// A boolean label value, as Go formats it.
fn bool_label(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}

/// Disk metrics; updated by the WAL and the backend.
pub struct Disk {
    pub wal_write: Histogram,
    pub wal_written_bytes: IntGauge,
    pub wal_fsync: Histogram,
    backend_commit: Histogram,
    backend_commit_write: Histogram,
    flush: Histogram,
    flush_sync: Histogram,
    /// Time to send a database snapshot to a client.
    pub snapshot: Histogram,
    pub defrag: Histogram,
    pub defrag_inflight: IntGauge,
    /// Updated by the driver.
    pub full: IntGauge,
    /// The versions and bytes that the scrub has verified, and its completed passes.
    pub scrubbed_versions: IntCounter,
    pub scrubbed_bytes: IntCounter,
    pub scrub_passes: IntCounter,
}

impl Disk {
    pub(super) fn new(r: &Registry) -> Disk {
        Disk {
            wal_write: histogram(r, "etcd_disk_wal_write_duration_seconds", "Latency of WAL writes.", DISK),
            wal_written_bytes: gauge(r, "etcd_disk_wal_write_bytes_total", "Bytes written to the WAL."),
            wal_fsync: histogram(r, "etcd_disk_wal_fsync_duration_seconds", "Latency of WAL fsyncs.", DISK),
            backend_commit: histogram(
                r,
                "etcd_disk_backend_commit_duration_seconds",
                "Latency of writing a batch to RocksDB.",
                DISK,
            ),
            backend_commit_write: histogram(
                r,
                "etcd_debugging_disk_backend_commit_write_duration_seconds",
                "Latency of writing a batch to RocksDB. Equals etcd_disk_backend_commit_duration_seconds.",
                DISK,
            ),
            flush: histogram(
                r,
                "etcd_debugging_snap_save_total_duration_seconds",
                "Duration of database flushes, which serve as Raft snapshots and allow WAL truncation.",
                DISK,
            ),
            flush_sync: histogram(
                r,
                "etcd_snap_fsync_duration_seconds",
                "Duration of database flushes, including both the write and the fsync.",
                DISK,
            ),
            snapshot: histogram(
                r,
                "etcd_disk_backend_snapshot_duration_seconds",
                "Time to send a database snapshot to a client.",
                (0.01, 2.0, 17),
            ),
            defrag: histogram(
                r,
                "etcd_disk_backend_defrag_duration_seconds",
                "Duration of defragmentations.",
                (0.1, 2.0, 13),
            ),
            full: gauge(r, "quorate_disk_full", "1 while this member is out of disk space."),
            scrubbed_versions: counter(r, "quorate_scrub_versions_total", "Key versions verified by the scrub."),
            scrubbed_bytes: counter(r, "quorate_scrub_bytes_total", "Bytes verified by the background scrub."),
            scrub_passes: counter(r, "quorate_scrub_passes_total", "Completed passes of the background scrub."),
            defrag_inflight: gauge(r, "etcd_disk_defrag_inflight", "1 while a defragmentation is running."),
        }
    }
}

impl Disk {
    /// Records the write of a batch.
    pub fn committed(&self, took: Duration) {
        self.backend_commit.observe(took.as_secs_f64());
        self.backend_commit_write.observe(took.as_secs_f64());
    }

    /// Records a flush, which makes the applied state durable in the database.
    pub fn flushed(&self, took: Duration) {
        self.flush.observe(took.as_secs_f64());
        self.flush_sync.observe(took.as_secs_f64());
    }
}

/// The key space. Counters are updated as operations execute; gauges are set at scrape time.
pub struct Mvcc {
    pub puts: IntCounter,
    pub deletes: IntCounter,
    pub ranges: IntCounter,
    pub txns: IntCounter,
    /// Exported under two names, see `new`.
    pub db_total_bytes: [IntGauge; 2],
    pub db_in_use_bytes: IntGauge,
    pub current_revision: IntGauge,
    pub compact_revision: IntGauge,
    /// The revision of the auth store.
    pub auth_revision: IntGauge,
    /// Updated by the storage thread as it sweeps.
    pub swept_revision: IntGauge,
    pub hash: Histogram,
    pub hash_rev: Histogram,
    /// Bytes of keys and values put; updated by apply.
    pub put_bytes: IntGauge,
    pub open_views: IntGauge,
    pub keys: Keys,
    pub compaction: Compaction,
}

/// History compactions and their sweeps; updated by the storage thread.
pub struct Compaction {
    pub deleted_versions: IntCounter,
    /// Unix time of the last compaction; 0 after startup.
    pub last: IntGauge,
    /// How long each step of the sweep blocks applies.
    pause: Histogram,
    /// Time from a compaction to the end of its sweep.
    total: Histogram,
}

impl Compaction {
    fn new(r: &Registry) -> Compaction {
        Compaction {
            deleted_versions: counter(
                r,
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Key versions deleted by history compaction.",
            ),
            last: gauge(r, "etcd_debugging_mvcc_db_compaction_last", "Unix time of the last history compaction."),
            pause: histogram(
                r,
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "Time for which one step of a history compaction blocks applies.",
                (1.0, 2.0, 13),
            ),
            total: histogram(
                r,
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Time from a history compaction until all compacted key versions are deleted.",
                (100.0, 2.0, 14),
            ),
        }
    }

    pub fn paused(&self, started: Instant) {
        self.pause.observe(started.elapsed().as_secs_f64() * 1000.0);
    }

    pub fn done(&self, started: Instant) {
        self.total.observe(started.elapsed().as_secs_f64() * 1000.0);
    }
}

impl Mvcc {
    pub(super) fn new(r: &Registry) -> Mvcc {
        Mvcc {
            puts: counter(r, "etcd_mvcc_put_total", "Puts seen by this member."),
            deletes: counter(r, "etcd_mvcc_delete_total", "Deletes seen by this member."),
            ranges: counter(r, "etcd_mvcc_range_total", "Ranges seen by this member."),
            txns: counter(r, "etcd_mvcc_txn_total", "Transactions seen by this member."),
            // The second name is from etcd before 3.4. Dashboards still query it.
            db_total_bytes: ["etcd_mvcc_db_total_size_in_bytes", "etcd_debugging_mvcc_db_total_size_in_bytes"]
                .map(|name| gauge(r, name, "Size of the database in bytes.")),
            db_in_use_bytes: gauge(r, "etcd_mvcc_db_total_size_in_use_in_bytes", "Database bytes in use."),
            current_revision: gauge(r, "etcd_debugging_mvcc_current_revision", "Current key-value store revision."),
            compact_revision: gauge(r, "etcd_debugging_mvcc_compact_revision", "Last compacted revision."),
            auth_revision: gauge(r, "etcd_debugging_auth_revision", "Current revision of the auth store."),
            swept_revision: gauge(
                r,
                "quorate_mvcc_swept_revision",
                "Revision of the last history compaction whose key versions are all deleted; -1 if none since startup.",
            ),
            hash: histogram(r, "etcd_mvcc_hash_duration_seconds", "Duration of Hash requests.", (0.01, 2.0, 15)),
            hash_rev: histogram(
                r,
                "etcd_mvcc_hash_rev_duration_seconds",
                "Duration of HashKV requests.",
                (0.01, 2.0, 15),
            ),
            put_bytes: gauge(r, "etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values put."),
            open_views: gauge(r, "etcd_mvcc_db_open_read_transactions", "Open database read transactions."),
            keys: Keys::new(r),
            compaction: Compaction::new(r),
        }
    }
}

impl Mvcc {
    /// Counts the operations of applied commands, regardless of which member proposed them.
    pub fn applied(&self, outcomes: &[Outcome]) {
        for outcome in outcomes {
            match &outcome.result {
                Ok(Applied::Put(_)) => self.puts.inc(),
                Ok(Applied::DeleteRange(_)) => self.deletes.inc(),
                Ok(Applied::Txn(response)) => self.txn(response),
                _ => {}
            }
        }
    }

    /// Counts the operations of a transaction. As in etcd, it counts as a transaction only if it has more than one.
    pub fn txn(&self, response: &pb::TxnResponse) {
        if self.operations(response) > 1 {
            self.txns.inc();
        }
    }

    fn operations(&self, response: &pb::TxnResponse) -> u64 {
        let mut operations = 0;
        for response in response.responses.iter().filter_map(|op| op.response.as_ref()) {
            match response {
                Response::ResponsePut(_) => self.puts.inc(),
                Response::ResponseDeleteRange(_) => self.deletes.inc(),
                Response::ResponseRange(_) => self.ranges.inc(),
                Response::ResponseTxn(nested) => {
                    operations += self.operations(nested);
                    continue;
                }
            }
            operations += 1;
        }
        operations
    }
}

/// Watch metrics; set at scrape time.
pub struct Watch {
    pub streams: IntGauge,
    pub watchers: IntGauge,
    pub slow_watchers: IntGauge,
    pub pending_events: IntGauge,
    pub events: IntCounter,
    pub send_loop: SendLoop,
}

impl Watch {
    pub(super) fn new(r: &Registry) -> Watch {
        Watch {
            streams: gauge(r, "etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
            watchers: gauge(r, "etcd_debugging_mvcc_watcher_total", "Active watchers."),
            slow_watchers: gauge(
                r,
                "etcd_debugging_mvcc_slow_watcher_total",
                "Watchers that are catching up or are blocked by a slow client.",
            ),
            pending_events: gauge(r, "etcd_debugging_mvcc_pending_events_total", "Unsent watch events."),
            events: counter(r, "etcd_debugging_mvcc_events_total", "Watch events sent by this member."),
            send_loop: SendLoop::new(r),
        }
    }
}

/// Timings of the watch stream tasks. Clones share the same histograms.
#[derive(Clone)]
pub struct SendLoop {
    /// Time to handle a client's control request.
    pub control: Histogram,
    pub progress: Histogram,
    events: Arc<BufferedHistogram>,
    event: Arc<BufferedHistogram>,
}

impl SendLoop {
    fn new(r: &Registry) -> SendLoop {
        let seconds = |name: &str, help: &str| {
            histogram(r, &format!("etcd_debugging_server_watch_send_loop_{name}_seconds"), help, DISK)
        };
        let buffered = |histogram| Arc::new(BufferedHistogram::new(&histogram));
        SendLoop {
            control: seconds("control_stream_duration", "Time to handle a control request on a watch stream."),
            progress: seconds("progress_duration", "Time to queue the progress notifications of a watch stream."),
            events: buffered(seconds(
                "watch_stream_duration",
                "Time to queue events for all watchers of a watch stream. Excludes waiting for the client.",
            )),
            event: buffered(seconds("watch_stream_duration_per_event", "Time per event to queue watch events.")),
        }
    }

    /// Records the time taken to queue this many events.
    pub fn sent(&self, took: Duration, events: usize) {
        if events > 0 {
            self.events.observe(took.as_secs_f64());
            self.event.observe(took.as_secs_f64() / events as f64);
        }
    }

    pub(super) fn show(&self) {
        self.events.show();
        self.event.show();
    }
}

/// Requests for `/metrics`; updated by that endpoint.
pub struct Scrapes {
    pub in_flight: IntGauge,
    pub answered: IntCounter,
}

impl Scrapes {
    pub(super) fn new(r: &Registry) -> Scrapes {
        let help = "Scrapes by HTTP status code. The series for 500 and 503 are always 0.";
        let answered = counters(r, "promhttp_metric_handler_requests_total", help, &["code"]);
        let [answered, _, _] = ["200", "500", "503"].map(|code| answered.with_label_values(&[code]));
        Scrapes { in_flight: gauge(r, "promhttp_metric_handler_requests_in_flight", "Scrapes in progress."), answered }
    }
}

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

/// Results of `/health`, `/livez` and `/readyz`.
pub struct Health {
    pub success: IntCounter,
    pub failures: IntCounter,
    /// By kind of endpoint and check.
    result: IntGaugeVec,
    /// By kind of endpoint, check and status.
    total: IntCounterVec,
}

impl Health {
    pub(super) fn new(r: &Registry) -> Health {
        const WELL_FORMED: &str = "the names are well-formed";
        let result =
            Opts::new("etcd_server_healthcheck", "Last result of each /livez and /readyz check; 1 is success.");
        let result = IntGaugeVec::new(result, &["type", "name"]).expect(WELL_FORMED);
        let total = Opts::new("etcd_server_healthchecks_total", "Runs of each /livez and /readyz check, by result.");
        let total = IntCounterVec::new(total, &["type", "name", "status"]).expect(WELL_FORMED);
        register(r, result.clone());
        register(r, total.clone());
        Health {
            success: counter(r, "etcd_server_health_success", "Successful /health checks."),
            failures: counter(r, "etcd_server_health_failures", "Failed /health checks."),
            result,
            total,
        }
    }

    /// Records a run of a check of `livez` or `readyz`.
    pub fn checked(&self, endpoint: &str, check: &str, succeeded: bool) {
        self.result.with_label_values(&[endpoint, check]).set(i64::from(succeeded));
        let status = if succeeded { "success" } else { "error" };
        self.total.with_label_values(&[endpoint, check, status]).inc();
    }
}
