//! RocksDB's internal statistics, set at scrape time.

use prometheus::IntGauge;

use super::gauge;
use super::registry::Registry;
use crate::storage::rocksdb::Metrics;

type Read = fn(&Metrics) -> u64;

const GAUGES: [(&str, &str, Read); 17] = [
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
