//! The metrics that etcd's alerts and public etcd dashboards query, and the labels by which they select or group. The
//! queries of the test are built from this list.
//!
//! Sources: `contrib/mixin` of etcd-io/etcd; revision 3 of "Etcd by Prometheus"; "Etcd Cluster Overview" in the form
//! that Lightstep made of it; for "Kubernetes / ETCD", of which the file could not be read, the metrics that Azure
//! documents for it. That one also asks the API server for `rest_client_requests_total`. Of "K8S - ETCD Cluster Health"
//! (12381) nothing could be read.

/// A rate needs two scrapes, one each second.
const RANGE: &str = "10s";

/// Each source of queries, and its metrics with their labels.
const READERS: [(&str, &[&str]); 5] = [
    (
        "the alerts of etcd",
        &[
            "up",
            "etcd_server_has_leader",
            "etcd_server_leader_changes_seen_total",
            "etcd_server_proposals_failed_total",
            "etcd_server_quota_backend_bytes",
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "etcd_disk_wal_fsync_duration_seconds_bucket le",
            "etcd_disk_backend_commit_duration_seconds_bucket le",
            "etcd_network_peer_round_trip_time_seconds_bucket To le",
            "etcd_network_peer_sent_failures_total To",
            "grpc_server_handled_total grpc_type grpc_service grpc_method grpc_code",
            // With `--metrics=extensive`, as in etcd.
            "grpc_server_handling_seconds_bucket grpc_type grpc_service grpc_method le",
        ],
    ),
    (
        "the dashboard of etcd",
        &[
            "etcd_server_has_leader",
            "etcd_server_leader_changes_seen_total",
            "etcd_server_proposals_failed_total",
            "etcd_server_proposals_pending",
            "etcd_server_proposals_committed_total",
            "etcd_server_proposals_applied_total",
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_disk_wal_fsync_duration_seconds_bucket instance le",
            "etcd_disk_backend_commit_duration_seconds_bucket instance le",
            "etcd_network_client_grpc_received_bytes_total",
            "etcd_network_client_grpc_sent_bytes_total",
            "etcd_network_peer_received_bytes_total instance",
            "etcd_network_peer_sent_bytes_total instance",
            "etcd_network_peer_round_trip_time_seconds_bucket instance le",
            "grpc_server_started_total grpc_type grpc_service",
            "grpc_server_handled_total grpc_type grpc_service grpc_code",
            "process_resident_memory_bytes",
        ],
    ),
    (
        "dashboard 3070, Etcd by Prometheus",
        &[
            "etcd_server_has_leader",
            "etcd_server_leader_changes_seen_total",
            "etcd_server_proposals_failed_total",
            "etcd_server_proposals_pending",
            "etcd_server_proposals_committed_total",
            "etcd_server_proposals_applied_total",
            "etcd_debugging_mvcc_db_total_size_in_bytes",
            "etcd_debugging_snap_save_total_duration_seconds_sum",
            "etcd_disk_wal_fsync_duration_seconds_bucket instance le",
            "etcd_disk_wal_fsync_duration_seconds_sum",
            "etcd_disk_backend_commit_duration_seconds_bucket instance le",
            "etcd_disk_backend_commit_duration_seconds_sum",
            "etcd_network_client_grpc_received_bytes_total",
            "etcd_network_client_grpc_sent_bytes_total",
            "etcd_network_peer_received_bytes_total instance",
            "etcd_network_peer_sent_bytes_total instance",
            "grpc_server_started_total grpc_type grpc_service",
            "grpc_server_handled_total grpc_type grpc_service grpc_code",
            "process_resident_memory_bytes",
        ],
    ),
    (
        "dashboard 15308, Etcd Cluster Overview",
        &[
            "etcd_server_has_leader",
            "etcd_server_health_success",
            "etcd_server_health_failures",
            "etcd_server_heartbeat_send_failures_total",
            "etcd_server_leader_changes_seen_total",
            "etcd_server_proposals_failed_total",
            "etcd_server_proposals_pending",
            "etcd_server_proposals_committed_total",
            "etcd_server_proposals_applied_total",
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_disk_wal_write_bytes_total",
            "etcd_disk_wal_fsync_duration_seconds_bucket le",
            "etcd_disk_backend_commit_duration_seconds_bucket le",
            "etcd_disk_backend_snapshot_duration_seconds_bucket le",
            "etcd_network_active_peers",
            "etcd_network_disconnected_peers_total",
            "etcd_network_client_grpc_received_bytes_total",
            "etcd_network_client_grpc_sent_bytes_total",
            "etcd_network_peer_received_bytes_total",
            "etcd_network_peer_received_failures_total",
            "etcd_network_peer_sent_bytes_total",
            "etcd_network_peer_sent_failures_total",
            "grpc_server_started_total grpc_type grpc_service",
            "grpc_server_handled_total grpc_type grpc_service",
            "go_memstats_alloc_bytes",
            "go_memstats_heap_alloc_bytes",
            "go_memstats_mspan_inuse_bytes",
            "go_memstats_buck_hash_sys_bytes",
            "os_fd_used",
            "os_fd_limit",
            "process_open_fds",
            "process_max_fds",
        ],
    ),
    (
        "dashboard 20330, Kubernetes / ETCD",
        &[
            "etcd_server_has_leader",
            "etcd_server_heartbeat_send_failures_total",
            "etcd_server_slow_apply_total",
            "etcd_server_slow_read_indexes_total",
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "etcd_network_client_grpc_sent_bytes_total",
        ],
    ),
];

/// A query for each of these metrics, with its source. It returns data if there are series with all of the labels.
pub fn queries() -> Vec<(&'static str, String)> {
    let all = READERS.iter().flat_map(|(reader, metrics)| metrics.iter().map(move |metric| (*reader, query(metric))));
    all.collect()
}

fn query(metric: &str) -> String {
    let mut words = metric.split(' ');
    let name = words.next().unwrap_or_default();
    let labels: Vec<&str> = words.collect();
    let present: Vec<String> = labels.iter().map(|label| format!("{label}!=\"\"")).collect();
    let series = format!("{name}{{{}}}", present.join(","));
    let grows = ["_total", "_sum", "_bucket"].iter().any(|end| name.ends_with(end));
    let values = if grows { format!("rate({series}[{RANGE}])") } else { series };
    format!("sum by ({}) ({values})", labels.join(","))
}
