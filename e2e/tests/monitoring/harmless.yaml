# For `promtool test rules`: what happens in ordinary days and nights, with a cluster for each case. No alert may fire at any time. A step is a
# minute.
rule_files: [../../../config/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
- interval: 1m
  input_series:
  # An update: each member restarts in its turn, and at each scrape another one is away.
  - {series: 'up{job="quorate", cluster="updated", instance="m1"}', values: 1x20 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m2"}', values: 1x21 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m3"}', values: 1x22 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m4"}', values: 1x23 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m5"}', values: 1x24 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m6"}', values: 1x25 0 1x100}
  - {series: 'up{job="quorate", cluster="updated", instance="m7"}', values: 1x26 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="2"}', values: 1x21 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="3"}', values: 1x22 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="4"}', values: 1x23 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="5"}', values: 1x24 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="6"}', values: 1x25 0 1x100}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="updated", instance="m1", Remote="7"}', values: 1x26 0 1x100}

  # Its leadership is transferred repeatedly.
  - {series: 'etcd_server_leader_changes_seen_total{job="quorate", cluster="updated", instance="m1"}', values: 1x20 2+1x7 9x92}
  - {series: 'quorate_server_unplanned_elections_total{job="quorate", cluster="updated", instance="m1"}', values: 0x120}

  # A cluster is deleted while its alerts are pending.
  - {series: 'up{job="quorate", cluster="deleted", instance="a"}', values: 1x23 stale}
  - {series: 'quorate_server_unplanned_elections_total{job="quorate", cluster="deleted", instance="a"}', values: 0x20 9x2 stale}
  - {series: 'quorate_operator_condition{job="quorate-operator", name="deleted", type="Stalled"}', values: 0x18 1x4 stale}

  # Hibernated: the last scrape finds a pod that ends.
  - {series: 'up{job="quorate", cluster="hibernated", instance="a"}', values: 1x30 0 stale}
  - {series: 'quorate_server_voters{job="quorate", cluster="hibernated", instance="a"}', values: 1x30 stale}
  - {series: 'etcd_server_has_leader{job="quorate", cluster="hibernated", instance="a"}', values: 1x30 stale}

  # A member joins, and its data grow from nothing to those of the others.
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="grown", instance="a"}', values: 8000000000x120}
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="grown", instance="b"}', values: _x30 8000000000x89}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="grown", instance="a"}', values: 2000000000x120}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="grown", instance="b"}', values: _x30 0x3 2000000000x85}
  - {series: 'quorate_disk_size_bytes{job="quorate", cluster="grown", instance="b", disk="data"}', values: _x30 5000000000x89}
  - {series: 'quorate_disk_available_bytes{job="quorate", cluster="grown", instance="b", disk="data"}', values: _x30 4000000000x3 2000000000x85}
  - {series: 'quorate_server_voters{job="quorate", cluster="grown", instance="b"}', values: _x30 0x9 3x79}
  - {series: 'etcd_server_is_learner{job="quorate", cluster="grown", instance="b"}', values: _x30 0x9 1x12 0x66}
  - {series: 'etcd_server_proposals_committed_total{job="quorate", cluster="grown", instance="a"}', values: 1000x120}
  - {series: 'etcd_server_proposals_applied_total{job="quorate", cluster="grown", instance="a"}', values: 1000x120}
  - {series: 'etcd_server_proposals_applied_total{job="quorate", cluster="grown", instance="b"}', values: _x30 0x19 1000x69}
  # The first member of a cluster that begins with a backup.
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="restored", instance="a"}', values: 0x3 8000000000x116}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="restored", instance="a"}', values: 0x3 2000000000x116}

  # A program waits to be elected, ten seconds at a time.
  - {series: 'grpc_server_handled_total{job="quorate", cluster="elects", instance="a", grpc_method="Campaign", grpc_code="OK"}', values: 0x120}
  - {series: 'grpc_server_handled_total{job="quorate", cluster="elects", instance="a", grpc_method="Campaign", grpc_code="DeadlineExceeded"}', values: 0+6x120}

  # The API server restarts, and the rounds of many clusters fail for three minutes.
  - {series: 'quorate_operator_leader{job="quorate-operator"}', values: 1x120}
  - {series: 'quorate_operator_reconcile_failures_total{job="quorate-operator", error="observe"}', values: 0x30 50 100 150x86}
  # A slow bucket: the changes of half a minute are on their way at any time. The metric shows powers of two.
  - {series: 'quorate_operator_continuous_backup_behind_seconds{namespace="default", name="slow"}', values: 64x120}
  - {series: 'quorate_operator_condition{namespace="default", name="slow", type="BackupHealthy"}', values: 1x120}
  promql_expr_test:
  - expr: count by (alertname, cluster, name, job) (count_over_time(ALERTS{alertstate="firing"}[2h]))
    eval_time: 2h
# A member is replaced, and the new disk receives the data within half an hour. That is no pace at which it fills up.
- interval: 1m
  input_series:
  - {series: 'quorate_disk_size_bytes{job="quorate", cluster="replaced", instance="a", disk="data"}', values: 100x1110}
  - {series: 'quorate_disk_available_bytes{job="quorate", cluster="replaced", instance="a", disk="data"}', values: 45-0.0005x480 100-1.8x29 44.7-0.0005x599}
  promql_expr_test:
  - expr: count by (alertname, cluster) (count_over_time(ALERTS{alertstate="firing"}[18h]))
    eval_time: 18h
