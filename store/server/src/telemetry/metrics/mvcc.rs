//! Metrics of keys, history compaction, watches and leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, IntCounter, IntGauge};
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{self as pb};
use quorate_core::apply::{LeaseChange, Outcome, Response as Applied};

use super::buffered::BufferedHistogram;
use super::disk::DISK;
use super::registry::Registry;
use super::{DISTINCT, counter, gauge, histogram, register};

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
    pub(crate) retained_bytes: IntGauge,
    pub(crate) audited_revision: IntGauge,
    pub(crate) audit_failing: IntGauge,
    pub hash: Histogram,
    pub hash_rev: Histogram,
    /// Bytes of keys and values put; updated by apply.
    pub put_bytes: IntGauge,
    pub open_views: IntGauge,
    pub keys: Keys,
    pub compaction: Compaction,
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
            retained_bytes: gauge(
                r,
                "quorate_mvcc_retained_history_bytes",
                "Size of the compacted key versions that --history-retention keeps.",
            ),
            audited_revision: gauge(
                r,
                "quorate_audit_log_revision",
                "Last revision that is completely in the audit log.",
            ),
            audit_failing: gauge(r, "quorate_audit_log_failing", "1 while the audit log cannot be written."),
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

/// Updated by the storage thread. Clones share the same gauge.
#[derive(Clone)]
pub struct Keys {
    gauge: IntGauge,
    is_known: Arc<AtomicBool>,
}

impl Keys {
    pub(super) fn new(r: &Registry) -> Keys {
        let gauge = IntGauge::new("etcd_debugging_mvcc_keys_total", "Number of live keys.").expect(DISTINCT);
        let keys = Keys { gauge, is_known: Arc::default() };
        register(r, keys.clone());
        keys
    }

    pub fn set(&self, keys: Option<i64>) {
        if let Some(keys) = keys {
            self.gauge.set(keys);
        }
        self.is_known.store(keys.is_some(), Ordering::Release);
    }

    pub fn get(&self) -> Option<i64> {
        self.is_known.load(Ordering::Acquire).then(|| self.gauge.get())
    }
}

impl Collector for Keys {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        if self.get().is_some() { self.gauge.collect() } else { Vec::new() }
    }
}

pub struct Lease {
    granted: IntCounter,
    revoked: IntCounter,
    /// Updated by the keep-alive handler, on the leader.
    pub renewed: IntCounter,
    /// Updated when leases expire, on the leader.
    pub expired: IntCounter,
    ttl_seconds: Histogram,
}

impl Lease {
    pub(super) fn new(r: &Registry) -> Lease {
        Lease {
            granted: counter(r, "etcd_debugging_lease_granted_total", "Leases granted."),
            revoked: counter(r, "etcd_debugging_lease_revoked_total", "Leases revoked, including expired leases."),
            renewed: counter(r, "etcd_debugging_lease_renewed_total", "Leases renewed by this member as leader."),
            expired: counter(r, "etcd_debugging_server_lease_expired_total", "Leases expired while leader."),
            ttl_seconds: histogram(
                r,
                "etcd_debugging_lease_ttl_total",
                "Granted lease TTLs in seconds.",
                (1.0, 2.0, 24),
            ),
        }
    }

    /// Counts applied lease changes.
    pub fn applied(&self, changes: &[LeaseChange]) {
        for change in changes {
            match change {
                LeaseChange::Granted { ttl_seconds, .. } => {
                    self.granted.inc();
                    self.ttl_seconds.observe(*ttl_seconds as f64);
                }
                LeaseChange::Revoked { .. } => self.revoked.inc(),
            }
        }
    }
}
