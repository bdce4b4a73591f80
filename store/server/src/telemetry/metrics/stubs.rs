//! Stubs for etcd metrics that do not apply to Quorate. They exist so that dashboards find them. They stay at 0, and
//! their help says why.

use super::disk::DISK;
use super::registry::Registry;
use super::{counter, gauge, histogram};

const NO_PROXY: &str = "Always 0 on a member. `quorate grpc-proxy` reports it.";
const NO_GO: &str = "Always 0: Quorate does not use the Go runtime.";
const ONE_WRITE: &str = "Always 0: RocksDB has no equivalent of this bbolt commit phase.";

pub(super) fn register(r: &Registry) {
    for name in ["cache_hits_total", "cache_keys_total", "cache_misses_total", "watchers_coalescing_total"] {
        gauge(r, &format!("etcd_grpc_proxy_{name}"), NO_PROXY);
    }
    counter(r, "etcd_grpc_proxy_events_coalescing_total", NO_PROXY);
    for name in ["go_memstats_buck_hash_sys_bytes", "go_memstats_mspan_inuse_bytes"] {
        gauge(r, name, NO_GO);
    }
    histogram(r, "etcd_debugging_disk_backend_commit_rebalance_duration_seconds", ONE_WRITE, DISK);
    histogram(r, "etcd_debugging_disk_backend_commit_spill_duration_seconds", ONE_WRITE, DISK);
    histogram(
        r,
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Always 0: Quorate has no in-memory key index to compact.",
        (0.5, 2.0, 14),
    );
    histogram(
        r,
        "etcd_debugging_snap_save_marshalling_duration_seconds",
        "Always 0: the database serves as the Raft snapshot, so nothing is marshaled.",
        DISK,
    );
}
