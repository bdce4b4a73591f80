//! RocksDB configuration: a single memory budget, atomic flushes, and a few low-priority background threads.

use std::io;
use std::thread::Builder;

use quorate_core::backend::Family;
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Env, WriteBufferManager};

use super::background_error::BackgroundErrors;
use super::flush_gate::FlushGate;
use super::l0_trigger;
use crate::sys::sched::on_thread_with_lower_priority;
use crate::sys::{fd_limit, memory};

/// The resources that the database may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Block cache, filters, indexes and memtables together. Default: 256 MiB. Minimum: 16 MiB.
    pub memory_bytes: usize,
    /// Threads for compactions. Default: one on machines of up to four cores, else a quarter of the cores.
    pub compaction_threads: usize,
    /// Write rate limit for flushes and compactions, in bytes per second. Flushes have priority. Default: 200 MiB.
    pub write_bytes_per_second: u64,
}

const MEMORY_BYTES_MIN: usize = 16 << 20;

/// Writes stall while unflushed data fills the memory budget, or a column family has this many immutable memtables or
/// L0 files. `raft/apply/backpressure` throttles writers earlier. RocksDB could throttle too, but it counts a rejected write as if
/// it had been accepted.
pub(super) const MEMTABLES_MAX: i32 = 8;
pub(super) const LEVEL0_FILES_MAX: i32 = 64;
/// High enough that RocksDB's own memtable limit is never reached. Near that limit a new flush waits for the running
/// ones, and a flush that failed for lack of space is no longer running, so nothing would ever be flushed again.
const ROCKSDB_MEMTABLES_MAX: i32 = 4 * MEMTABLES_MAX;

/// Tombstones in memtables slow down every list of their range, so this many trigger a flush. Fewer cost less than
/// flushing every column family.
pub(crate) const FLUSHED_FROM_DELETED_KEYS: i64 = 32_768;

/// Limit on the input of one compaction, as far as RocksDB can choose. The input files remain until it finishes. With
/// the default of 1.6 GB, a defragmentation would need as much free space as the whole database of most clusters.
const MERGE_BYTES_MAX: u64 = 256 << 20;
/// The size of a compaction's output files, which is RocksDB's default.
const FILE_BYTES: u64 = 64 << 20;

/// The free space that compactions of this much data need. RocksDB preallocates 110 % of a file, even for the last rows.
pub(crate) fn compaction_space(data_bytes: u64) -> u64 {
    data_bytes.min(MERGE_BYTES_MAX) + data_bytes.min(FILE_BYTES) * 11 / 10
}

/// RocksDB starts a new MANIFEST when the current one reaches this size and six times its minimal size. The default is
/// 1 GiB, which takes months to reach. Startup reads the whole MANIFEST, and a snapshot copies it.
pub(super) const MANIFEST_BYTES: usize = 1 << 20;

/// The last level is compressed with ZSTD at its cheapest level. RocksDB ignores the other two for it.
const ZSTD_LEVEL: i32 = 1;
const ZSTD_WINDOW_BITS: i32 = -14;
const ZSTD_STRATEGY: i32 = 0;

impl Default for Options {
    fn default() -> Options {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Options { memory_bytes: 256 << 20, compaction_threads: (cores / 4).max(1), write_bytes_per_second: 200 << 20 }
    }
}

impl Options {
    /// For a database that is opened only to read a few rows, or to verify it.
    pub(crate) const INSPECTION: Options =
        Options { memory_bytes: MEMORY_BYTES_MIN, compaction_threads: 1, write_bytes_per_second: 1 << 20 };

    /// The default options, scaled down on a small machine or container to leave memory for everything else.
    pub fn of_this_machine() -> Options {
        Options::within(memory::default_part_bytes())
    }

    /// Like [`Options::of_this_machine`], but a smaller memory budget limits the database too. 0 is the default budget.
    pub(crate) fn for_budget(budget_bytes: usize) -> Options {
        match budget_bytes {
            0 => Options::of_this_machine(),
            bytes => Options::within(bytes.clamp(memory::DEFAULT_BYTES_MIN, memory::default_part_bytes())),
        }
    }

    fn within(part_bytes: usize) -> Options {
        let options = Options::default();
        Options { memory_bytes: options.memory_bytes.min(part_bytes), ..options }
    }
}

/// The shared state from which the options of the database and its column families are built.
pub(super) struct Tuning {
    options: Options,
    cache: Cache,
    memtables: WriteBufferManager,
    environment: Env,
    errors: BackgroundErrors,
    pub flush_gate: FlushGate,
}

impl Tuning {
    pub fn new(options: Options) -> Tuning {
        assert!(options.memory_bytes >= MEMORY_BYTES_MIN, "the configuration checks the memory budget");
        let cache = Cache::new_lru_cache(options.memory_bytes);
        // Memtables are charged to the cache. RocksDB flushes automatically when they fill half of it. Writes that
        // arrive during that flush may use the other half.
        let memtables =
            WriteBufferManager::new_write_buffer_manager_with_cache(options.memory_bytes / 2, false, cache.clone());
        let environment = Env::new().expect("the default environment is a static of RocksDB");
        Tuning {
            options,
            cache,
            memtables,
            environment,
            errors: BackgroundErrors::default(),
            flush_gate: FlushGate::default(),
        }
    }

    /// Starts the flush and compaction threads. They are process-wide, so only the active database may call this.
    ///
    /// # Errors
    /// The system cannot start another thread.
    pub fn claim_threads(&mut self) -> io::Result<()> {
        let (environment, compaction_threads) = (&mut self.environment, c_int(self.options.compaction_threads));
        on_thread_with_lower_priority(Builder::new(), || {
            environment.set_low_priority_background_threads(compaction_threads);
        })?;
        self.environment.set_high_priority_background_threads(1);
        self.environment.lower_thread_pool_io_priority();
        Ok(())
    }

    pub fn background_errors(&self) -> &BackgroundErrors {
        &self.errors
    }

    pub fn memory_bytes(&self) -> usize {
        self.options.memory_bytes
    }

    pub fn cache(&self) -> &Cache {
        &self.cache
    }

    /// Options of the database as a whole.
    pub fn database(&self) -> rocksdb::Options {
        // Closing does not flush, because that would block on a full disk. Callers flush explicitly. The file checksums
        // are for `verify`.
        let text = rocksdb::Options::default().get_options_from_string(
            "avoid_flush_during_shutdown=true;file_checksum_gen_factory=FileChecksumGenCrc32cFactory",
        );
        let mut options = text.expect("this version of RocksDB supports the option");
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_env(&self.environment);
        options.set_atomic_flush(true);
        self.flush_gate.attach(&mut options);
        options.set_write_buffer_manager(&self.memtables);
        options.set_max_background_jobs(c_int(self.options.compaction_threads + 1));
        options.set_max_subcompactions(1);
        // The rate is fixed. Auto-tuned, it falls to a twentieth within ten idle seconds, for flushes too, and rises by
        // only 5 % every ten seconds. The next burst of writes then filled the memtables and stalled until one was
        // flushed.
        let rate = i64::try_from(self.options.write_bytes_per_second).unwrap_or(i64::MAX);
        // A short period keeps each write small, so that Raft log syncs can interleave.
        const REFILL_MICROSECONDS: i64 = 10_000;
        const FAIRNESS: i32 = 10;
        options.set_ratelimiter(rate, REFILL_MICROSECONDS, FAIRNESS);
        // Write back dirty pages incrementally, so that the final sync of a file is short and does not stall Raft log
        // syncs.
        options.set_bytes_per_sync(1 << 20);
        options.set_max_open_files(fd_limit::tables());
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        options.set_skip_stats_update_on_db_open(true);
        options.set_stats_dump_period_sec(0);
        options.set_info_logger(self.errors.logger());
        // A full disk must not make the database read-only; see `trouble`.
        options.set_paranoid_checks(false);
        options
    }

    /// Options of one column family.
    pub fn family(&self, family: Family) -> rocksdb::Options {
        // Files with many tombstones are compacted immediately (below), but that does not cover memtables. A cursor
        // that skips this many tombstones in a memtable triggers a flush.
        let flush = format!("memtable_op_scan_flush_trigger={FLUSHED_FROM_DELETED_KEYS}");
        // A memtable insert starts its search at the last row with the same first byte. Every batch writes the same
        // rows of `meta` and the end of `log`, and its other rows are sorted.
        let hints = "memtable_insert_with_hint_prefix_extractor=capped:1";
        let text = rocksdb::Options::default().get_options_from_string(format!("{flush};{hints}"));
        let mut options = text.expect("this version of RocksDB supports the option");
        options.set_write_buffer_size(self.write_buffer_bytes(family));
        options.set_max_write_buffer_number(ROCKSDB_MEMTABLES_MAX);
        options.set_level_zero_file_num_compaction_trigger(l0_trigger::FILES_USUAL);
        options.set_max_bytes_for_level_base(l0_trigger::BASE_BYTES);
        options.set_level_zero_slowdown_writes_trigger(LEVEL0_FILES_MAX);
        options.set_level_zero_stop_writes_trigger(LEVEL0_FILES_MAX);
        // No limit: a database of hundreds of gigabytes may legitimately have that much pending compaction.
        options.set_soft_pending_compaction_bytes_limit(0);
        options.set_hard_pending_compaction_bytes_limit(0);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_target_file_size_base(FILE_BYTES);
        options.set_max_compaction_bytes(MERGE_BYTES_MAX);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_bottommost_compression_type(DBCompressionType::Zstd);
        // At ZSTD's default level a compaction spent a third of its time compressing.
        options.set_bottommost_compression_options(ZSTD_WINDOW_BITS, ZSTD_LEVEL, ZSTD_STRATEGY, 0, true);
        // A hot key is overwritten repeatedly, so let a cursor seek past its old memtable versions early.
        options.set_max_sequential_skip_in_iterations(4);
        // Compact a file when a quarter of the rows in one part of it are tombstones, before they slow down cursors.
        // The ratio for whole files is off: it would rewrite every file below a few scattered tombstones. RocksDB counts
        // the size of deleted values when it picks a compaction, but only in files with more tombstones than rows.
        let tombstones = compacted_from_tombstones(family);
        options.add_compact_on_deletion_collector_factory(4 * tombstones, tombstones, 0.0);
        options.set_memtable_whole_key_filtering(family == Family::Keys);
        if family == Family::Keys {
            options.set_memtable_prefix_bloom_ratio(0.02);
        }
        // Every version that is looked up exists, so the filters of the last level, nine tenths of all, would be useless.
        options.set_optimize_filters_for_hits(family == Family::Values);
        options.set_block_based_table_factory(&self.table(family));
        options
    }

    fn write_buffer_bytes(&self, family: Family) -> usize {
        let most = match family {
            Family::Values => 64 << 20,
            // Some column families have few rows, but every batch rewrites them and a memtable keeps each version. With
            // 4 MiB, a memtable filled up and forced a full flush after 12 000 batches.
            _ => 32 << 20,
        };
        most.min(self.options.memory_bytes / 4)
    }

    fn table(&self, family: Family) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // Partitioned, so that the index of a large file need not be in memory as a whole.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_pin_top_level_index_and_filter(true);
        table.set_block_size(match family {
            Family::Values | Family::Log => 16 << 10,
            _ => 8 << 10,
        });
        // `keys` is used to look up exact keys that may not exist, and `values` to look up a version that is in one of many files. The
        // other families are read by seeks, for which filters are useless.
        if matches!(family, Family::Keys | Family::Values) {
            const BITS_PER_KEY: f64 = 10.0;
            table.set_bloom_filter(BITS_PER_KEY, false);
            table.set_whole_key_filtering(true);
            table.set_partition_filters(true);
            table.set_optimize_filters_for_memory(true);
        }
        table
    }
}

/// The number of tombstones that justify compacting a file into the next level, which rewrites up to `MERGE_BYTES_MAX`.
/// Every overwrite leaves one in `values` and in `log`, where cursors rarely meet them.
pub(super) fn compacted_from_tombstones(family: Family) -> usize {
    if matches!(family, Family::Values | Family::Log) { 16 << 10 } else { 4 << 10 }
}

fn c_int(value: usize) -> i32 {
    i32::try_from(value).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_uses_only_its_share_of_a_small_memory() {
        let usual = Options::default();
        assert_eq!(Options::within(1 << 30), usual);
        assert_eq!(Options::within(64 << 20), Options { memory_bytes: 64 << 20, ..usual });
    }
}
