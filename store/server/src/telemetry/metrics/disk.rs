//! Metrics of the WAL, the database and their volumes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, IntCounter, IntGauge, IntGaugeVec, Opts};

use super::registry::Registry;
use super::{DISTINCT, counter, gauge, histogram};
use crate::storage::rocksdb::Metrics;
use crate::sys::volume::Volume;

/// From a millisecond to eight seconds, as etcd's disk histograms.
pub(super) const DISK: (f64, f64, usize) = (0.001, 2.0, 14);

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
    pub(crate) file_scrub_passes: IntCounter,
    pub(crate) corrupt_files: IntCounter,
    pub(crate) repairing: IntGauge,
    pub(crate) recent_repairs: IntGauge,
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
            file_scrub_passes: counter(r, "quorate_scrub_file_passes_total", "Completed verifications of all files."),
            corrupt_files: counter(
                r,
                "quorate_corrupt_files_total",
                "Corrupt WAL segments, MANIFESTs and metadata files that the running member replaced without a quarantine.",
            ),
            repairing: gauge(r, "quorate_self_repair_active", "1 while the member is quarantined for a self-repair."),
            recent_repairs: gauge(
                r,
                "quorate_self_repairs_recent",
                "Repairs of this data directory in the last 24 hours.",
            ),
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

pub struct Disks {
    /// The kind of data, and its directory.
    dirs: Vec<(&'static str, PathBuf)>,
    size_bytes: IntGaugeVec,
    available_bytes: IntGaugeVec,
}

impl Disks {
    /// Takes the data directory, and the WAL directory if it is separate.
    pub fn new(data: &Path, log: Option<&Path>) -> Disks {
        let gauges = |name, help| IntGaugeVec::new(Opts::new(name, help), &["disk"]).expect(DISTINCT);
        let log = log.map(|log| ("wal", log.to_owned()));
        Disks {
            dirs: [("data", data.to_owned())].into_iter().chain(log).collect(),
            size_bytes: gauges("quorate_disk_size_bytes", "Capacity of the data or WAL file system."),
            available_bytes: gauges("quorate_disk_available_bytes", "Available space on the data or WAL file system."),
        }
    }
}

impl Collector for Disks {
    fn desc(&self) -> Vec<&Desc> {
        [self.size_bytes.desc(), self.available_bytes.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for (kind, dir) in &self.dirs {
            // The directory may not exist yet. If it cannot be measured, the old value stays.
            let Some(Volume { size_bytes, free_bytes }) = Volume::of_future(dir) else { continue };
            for (gauge, bytes) in [(&self.size_bytes, size_bytes), (&self.available_bytes, free_bytes)] {
                gauge.with_label_values(&[kind]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
        [self.size_bytes.collect(), self.available_bytes.collect()].concat()
    }
}

type Read = fn(&Metrics) -> u64;

const GAUGES: [(&str, &str, Read); 18] = [
    ("live_file_bytes", "Size of the live RocksDB data files.", |m| m.live_file_bytes),
    ("total_file_bytes", "Size of all RocksDB data files, including obsolete files in use.", |m| m.total_file_bytes),
    ("memtable_bytes", "Memory used by RocksDB memtables.", |m| m.memtable_bytes),
    ("unflushed_bytes", "Bytes written since the last flush, to be reapplied after a crash.", |m| m.unflushed_bytes),
    ("unmerged_files", "Most level-0 files awaiting compaction in any column family.", |m| m.unmerged_files),
    ("block_cache_bytes", "Memory used by the RocksDB block cache.", |m| m.block_cache_bytes),
    ("block_cache_pinned_bytes", "Pinned bytes in the RocksDB block cache.", |m| m.block_cache_pinned_bytes),
    ("table_reader_bytes", "Bytes of indexes and filters outside the block cache.", |m| m.table_reader_bytes),
    ("pending_compaction_bytes", "Estimated bytes awaiting RocksDB compaction.", |m| m.pending_compaction_bytes),
    ("running_compactions", "RocksDB compactions in progress.", |m| m.running_compactions),
    ("running_flushes", "RocksDB memtable flushes in progress.", |m| m.running_flushes),
    ("immutable_memtables", "RocksDB memtables waiting to be flushed.", |m| m.immutable_memtables),
    ("delayed_write_rate_bytes", "Write rate limit in bytes per second during a RocksDB write stall; else 0.", |m| {
        m.delayed_write_rate
    }),
    ("write_stopped", "1 while RocksDB has stopped writes.", |m| m.write_stopped),
    ("background_errors", "Failed RocksDB flushes and compactions.", |m| m.background_errors),
    ("snapshots", "RocksDB snapshots held by reads.", |m| m.snapshots),
    ("estimated_rows", "Estimated number of RocksDB keys in all column families.", |m| m.estimated_keys),
    (
        "sequence_number",
        "RocksDB's sequence number, which rises by one for each row that is written or deleted.",
        |m| m.sequence_number,
    ),
];

pub struct Rocksdb(Vec<(IntGauge, Read)>);

impl Rocksdb {
    pub(super) fn new(registry: &Registry) -> Rocksdb {
        let register =
            |(name, help, read): (&str, &str, Read)| (gauge(registry, &format!("quorate_rocksdb_{name}"), help), read);
        Rocksdb(GAUGES.into_iter().map(register).collect())
    }

    pub fn set(&self, reading: &Metrics) {
        for (gauge, read) in &self.0 {
            gauge.set(i64::try_from(read(reading)).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_reports_the_file_system_that_will_hold_it() {
        let dir = tempfile::tempdir().unwrap();
        let disks = Disks::new(&dir.path().join("not/yet"), Some(dir.path()));
        let found = disks.collect();
        let values =
            |at: usize| found[at].get_metric().iter().map(|metric| metric.get_gauge().get_value()).collect::<Vec<_>>();
        assert_eq!(values(0).len(), 2);
        assert_eq!(values(0)[0], values(0)[1]);
        assert!(values(0)[0] >= values(1)[0] && values(0)[0] > 0.0, "{found:?}");
    }
}
