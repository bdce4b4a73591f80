# For `promtool test rules`: one cluster for each problem, with its name, and a healthy one. Each must fire its own alerts and no others.
# A step is a minute, and Prometheus' clock begins at 0.
rule_files: [../../../config/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
- interval: 1m
  input_series:
  - {series: 'up{job="quorate", cluster="well", instance="a"}', values: 1x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="well", instance="a"}', values: 1x360}
  - {series: 'etcd_server_has_leader{job="quorate", cluster="well", instance="a"}', values: 1x360}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="well", instance="a", Remote="1"}', values: 1x360}
  - {series: 'etcd_server_leader_changes_seen_total{job="quorate", cluster="well", instance="a"}', values: 1x360}
  - {series: 'grpc_server_handled_total{job="quorate", cluster="well", instance="a", grpc_method="Put", grpc_code="OK"}', values: 0+600x360}
  - {series: 'grpc_server_handled_total{job="quorate", cluster="well", instance="a", grpc_method="Put", grpc_code="Unavailable"}', values: 0+1x360}
  - {series: 'etcd_server_request_duration_seconds_bucket{job="quorate", cluster="well", instance="a", type="Put", le="0.128"}', values: 0+60x360}
  - {series: 'etcd_server_request_duration_seconds_bucket{job="quorate", cluster="well", instance="a", type="Put", le="+Inf"}', values: 0+60x360}
  - {series: 'etcd_server_proposals_failed_total{job="quorate", cluster="well", instance="a"}', values: 0+1x360}
  - {series: 'etcd_server_proposals_committed_total{job="quorate", cluster="well", instance="a"}', values: 0+60000x360}
  - {series: 'etcd_server_proposals_applied_total{job="quorate", cluster="well", instance="a"}', values: 0+60000x360}
  - {series: 'etcd_server_proposals_applied_total{job="quorate", cluster="well", instance="scraped-earlier"}', values: _ 0+60000x360}
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="well", instance="a"}', values: 1000000000x360}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="well", instance="a"}', values: 500000000x360}
  - {series: 'quorate_rocksdb_live_file_bytes{job="quorate", cluster="well", instance="a"}', values: 600000000x360}
  - {series: 'quorate_disk_size_bytes{job="quorate", cluster="well", instance="a", disk="data"}', values: 1000x360}
  - {series: 'quorate_disk_available_bytes{job="quorate", cluster="well", instance="a", disk="data"}', values: 500x360}
  - {series: 'quorate_disk_full{job="quorate", cluster="well", instance="a"}', values: 0x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="well", instance="a", server_id="1", alarm_type="NOSPACE"}', values: 0x360}
  - {series: 'quorate_cluster_id{job="quorate", cluster="well", instance="a", cluster_id="1"}', values: 1x360}
  - {series: 'quorate_cluster_id{job="quorate", cluster="well", instance="b", cluster_id="1"}', values: 1x360}
  - {series: 'quorate_tls_certificate_not_before_timestamp_seconds{job="quorate", cluster="well", instance="a", plane="peer"}', values: 0x360}
  - {series: 'quorate_tls_certificate_not_after_timestamp_seconds{job="quorate", cluster="well", instance="a", plane="peer"}', values: 86400x360}
  # A quota is above 0.
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="without-quota", instance="a"}', values: 0x360}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="without-quota", instance="a"}', values: 500x360}

  - {series: 'up{job="quorate", cluster="one-down", instance="a"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="one-down", instance="b"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="one-down", instance="c"}', values: 0x360}
  # A pod that is gone is not scraped.
  - {series: 'up{job="quorate", cluster="one-gone", instance="a"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="one-gone", instance="b"}', values: 1x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="one-gone", instance="a"}', values: 3x360}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="one-gone", instance="a", Remote="3"}', values: 0x360}
  - {series: 'up{job="quorate", cluster="two-gone", instance="a"}', values: 1x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="two-gone", instance="a"}', values: 3x360}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="two-gone", instance="a", Remote="2"}', values: 0x360}
  - {series: 'etcd_network_active_peers{job="quorate", cluster="two-gone", instance="a", Remote="3"}', values: 0x360}
  - {series: 'up{job="quorate", cluster="all-down", instance="a"}', values: 0x360}
  - {series: 'up{job="quorate", cluster="all-down", instance="b"}', values: 0x360}
  # Learners that are up do not make up for voters that are not.
  - {series: 'up{job="quorate", cluster="learners-left", instance="a"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="learners-left", instance="d"}', values: 1x360}
  - {series: 'etcd_server_is_learner{job="quorate", cluster="learners-left", instance="a"}', values: 0x360}
  - {series: 'etcd_server_is_learner{job="quorate", cluster="learners-left", instance="d"}', values: 1x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="learners-left", instance="a"}', values: 3x360}
  # Two of three disks are lost, and the pods wait on new ones.
  - {series: 'up{job="quorate", cluster="emptied", instance="a"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="emptied", instance="b"}', values: 1x360}
  - {series: 'up{job="quorate", cluster="emptied", instance="c"}', values: 1x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="emptied", instance="a"}', values: 3x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="emptied", instance="b"}', values: 0x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="emptied", instance="c"}', values: 0x360}
  - {series: 'etcd_server_has_leader{job="quorate", cluster="leaderless", instance="a"}', values: 0x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="leaderless", instance="a"}', values: 1x360}
  # The others go on without it.
  - {series: 'etcd_server_has_leader{job="quorate", cluster="one-cut-off", instance="a"}', values: 1x360}
  - {series: 'etcd_server_has_leader{job="quorate", cluster="one-cut-off", instance="b"}', values: 1x360}
  - {series: 'etcd_server_has_leader{job="quorate", cluster="one-cut-off", instance="c"}', values: 0x360}
  - {series: 'quorate_server_voters{job="quorate", cluster="one-cut-off", instance="a"}', values: 3x360}
  - {series: 'etcd_server_leader_changes_seen_total{job="quorate", cluster="restless", instance="a"}', values: 0+1x360}
  - {series: 'up{job="quorate", cluster="restless", instance="a"}', values: 1x360}
  - {series: 'quorate_tls_expiring_client_seen_timestamp_seconds{job="quorate", cluster="copied", instance="a"}', values: 0x60 3600x300}
  - {series: 'grpc_server_handled_total{job="quorate", cluster="failing", instance="a", grpc_method="Put", grpc_code="OK"}', values: 0+90x360}
  - {series: 'grpc_server_handled_total{job="quorate", cluster="failing", instance="a", grpc_method="Put", grpc_code="Unavailable"}', values: 0+10x360}
  - {series: 'etcd_server_request_duration_seconds_bucket{job="quorate", cluster="slow", instance="a", type="Put", le="0.256"}', values: 0x360}
  - {series: 'etcd_server_request_duration_seconds_bucket{job="quorate", cluster="slow", instance="a", type="Put", le="0.512"}', values: 0+60x360}
  - {series: 'etcd_server_request_duration_seconds_bucket{job="quorate", cluster="slow", instance="a", type="Put", le="+Inf"}', values: 0+60x360}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="quorate", cluster="far-apart", instance="a", To="2", le="0.2048"}', values: 0x360}
  - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{job="quorate", cluster="far-apart", instance="a", To="2", le="+Inf"}', values: 0+60x360}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate", cluster="slow-log", instance="a", le="1.024"}', values: 0x360}
  - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate", cluster="slow-log", instance="a", le="+Inf"}', values: 0+60x360}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="quorate", cluster="slow-database", instance="a", le="0.512"}', values: 0x360}
  - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{job="quorate", cluster="slow-database", instance="a", le="+Inf"}', values: 0+60x360}
  - {series: 'etcd_server_proposals_failed_total{job="quorate", cluster="refusing", instance="a"}', values: 0+10x360}
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="over-quota", instance="a"}', values: 100x360}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="over-quota", instance="a"}', values: 96x360}
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="growing", instance="a"}', values: 500x360}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="growing", instance="a"}', values: 0+1x360}
  # Its data came hours ago, within ten minutes.
  - {series: 'etcd_server_quota_backend_bytes{job="quorate", cluster="imported", instance="a"}', values: 500x360}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="imported", instance="a"}', values: 1x180 30+30x9 300x168}
  - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate", cluster="loose", instance="a"}', values: 200000000x360}
  - {series: 'quorate_rocksdb_live_file_bytes{job="quorate", cluster="loose", instance="a"}', values: 500000000x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="no-space", instance="a", server_id="1", alarm_type="NOSPACE"}', values: 1x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="corrupt", instance="a", server_id="1", alarm_type="CORRUPT"}', values: 1x360}
  - {series: 'quorate_standby_lag_seconds{job="quorate", cluster="well", instance="a"}', values: 1x360}
  - {series: 'quorate_standby_lag_seconds{job="quorate", cluster="cut-off", instance="a"}', values: 0+60x360}
  - {series: 'quorate_standby_mismatch{job="quorate", cluster="diverged", instance="a"}', values: 1x360}
  - {series: 'quorate_standby_former_source_running{job="quorate", cluster="migrated", instance="a"}', values: 1x360}
  - {series: 'quorate_standby_exports{job="quorate", cluster="reseeded", instance="a"}', values: 1x360}
  - {series: 'quorate_audit_log_failing{job="quorate", cluster="unaudited", instance="a"}', values: 1x360}
  - {series: 'quorate_disk_size_bytes{job="quorate", cluster="nearly-full", instance="a", disk="wal"}', values: 1000x360}
  - {series: 'quorate_disk_available_bytes{job="quorate", cluster="nearly-full", instance="a", disk="wal"}', values: 50x360}
  - {series: 'quorate_server_slow{job="quorate", cluster="throttled", instance="a", cause="cpu"}', values: 1x360}
  - {series: 'quorate_server_slow{job="quorate", cluster="spiking", instance="a", cause="disk"}', values: 0x358 1x1}
  - {series: 'quorate_server_stalled{job="quorate", cluster="hung", instance="a"}', values: 1x360}
  - {series: 'quorate_disk_full{job="quorate", cluster="full", instance="a"}', values: 1x360}
  # The others have room again and have disarmed the alarm, which the full one cannot apply.
  - {series: 'quorate_disk_full{job="quorate", cluster="full", instance="b"}', values: 0x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="full", instance="a", server_id="1", alarm_type="NOSPACE"}', values: 1x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="full", instance="b", server_id="1", alarm_type="NOSPACE"}', values: 0x360}
  # All disks are full.
  - {series: 'quorate_disk_full{job="quorate", cluster="all-full", instance="a"}', values: 1x360}
  - {series: 'etcd_debugging_server_alarms{job="quorate", cluster="all-full", instance="a", server_id="1", alarm_type="NOSPACE"}', values: 1x360}
  - {series: 'etcd_server_proposals_committed_total{job="quorate", cluster="lagging", instance="a"}', values: 0+100x360}
  - {series: 'etcd_server_proposals_applied_total{job="quorate", cluster="lagging", instance="b"}', values: 0+50x360}
  - {series: 'quorate_cluster_id{job="quorate", cluster="mixed", instance="a", cluster_id="1"}', values: 1x360}
  - {series: 'quorate_cluster_id{job="quorate", cluster="mixed", instance="b", cluster_id="2"}', values: 1x360}
  - {series: 'quorate_tls_certificate_not_before_timestamp_seconds{job="quorate", cluster="old", instance="a", plane="peer"}', values: 0x360}
  - {series: 'quorate_tls_certificate_not_after_timestamp_seconds{job="quorate", cluster="old", instance="a", plane="peer"}', values: 20000x360}

  - {series: 'quorate_operator_leader{job="quorate-operator", instance="acts"}', values: 1x360}
  - {series: 'quorate_operator_leader{job="quorate-operator", instance="waits"}', values: 0x360}
  - {series: 'quorate_operator_leader{job="uninstalled"}', values: 1x300}
  # Another one, for other clusters.
  - {series: 'quorate_operator_leader{job="quorate-operator", namespace="other", instance="gone"}', values: 1x300}
  - {series: 'quorate_operator_reconcile_failures_total{job="quorate-operator", error="observe"}', values: 0+1x360}
  - {series: 'quorate_operator_condition{namespace="default", name="reduced", type="ProtectionReduced"}', values: 1x360}
  - {series: 'quorate_operator_voters{namespace="default", name="reduced"}', values: 3x360}
  # A single member never had any.
  - {series: 'quorate_operator_condition{namespace="default", name="alone", type="ProtectionReduced"}', values: 1x360}
  - {series: 'quorate_operator_voters{namespace="default", name="alone"}', values: 1x360}
  # Its pods run on no node, so nobody scrapes them.
  - {series: 'quorate_operator_condition{namespace="default", name="homeless", type="QuorumLost"}', values: 1x360}
  - {series: 'quorate_operator_condition{namespace="default", name="homeless", type="ProtectionReduced"}', values: 1x360}
  - {series: 'quorate_operator_quorum_margin{namespace="default", name="homeless"}', values: -2x360}
  - {series: 'quorate_operator_voters{namespace="default", name="homeless"}', values: 3x360}
  - {series: 'quorate_operator_condition{namespace="default", name="stalled", type="Stalled"}', values: 1x360}
  - {series: 'quorate_operator_condition{namespace="default", name="reduced", type="Stalled"}', values: 0x360}
  - {series: 'quorate_operator_condition{namespace="default", name="reduced", type="BackupHealthy"}', values: 1x360}
  - {series: 'quorate_operator_condition{namespace="default", name="not-backed-up", type="BackupHealthy"}', values: 0x360}
  - {series: 'quorate_operator_continuous_backup_behind_seconds{namespace="default", name="reduced"}', values: 16x360}
  - {series: 'quorate_operator_continuous_backup_behind_seconds{namespace="default", name="behind"}', values: 128x360}
  - {series: 'quorate_operator_condition{namespace="default", name="behind", type="BackupHealthy"}', values: 0x360}
  promql_expr_test:
  - expr: count by (alertname, cluster, name, job) (ALERTS{alertstate="firing"})
    eval_time: 6h
    exp_samples:
    - {labels: '{alertname="etcdMembersDown", cluster="one-down"}', value: 1}
    - {labels: '{alertname="etcdMembersDown", cluster="one-gone"}', value: 1}
    - {labels: '{alertname="etcdMembersDown", cluster="two-gone"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", cluster="two-gone"}', value: 1}
    - {labels: '{alertname="etcdMembersDown", cluster="all-down"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", cluster="all-down"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", cluster="learners-left"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", cluster="emptied"}', value: 1}
    - {labels: '{alertname="etcdInsufficientMembers", cluster="homeless"}', value: 1}
    # As a warning, and as critical.
    - {labels: '{alertname="etcdNoLeader", cluster="leaderless", job="quorate"}', value: 2}
    - {labels: '{alertname="etcdNoLeader", cluster="one-cut-off", job="quorate"}', value: 1}
    - {labels: '{alertname="etcdHighNumberOfLeaderChanges", cluster="restless"}', value: 1}
    - {labels: '{alertname="QuorateClientCertificateExpiresSoon", cluster="copied"}', value: 1}
    # As a warning, and as critical.
    - {labels: '{alertname="etcdHighNumberOfFailedGRPCRequests", cluster="failing"}', value: 2}
    - {labels: '{alertname="etcdGRPCRequestsSlow", cluster="slow"}', value: 1}
    - {labels: '{alertname="etcdMemberCommunicationSlow", cluster="far-apart"}', value: 1}
    - {labels: '{alertname="etcdHighFsyncDurations", cluster="slow-log"}', value: 2}
    - {labels: '{alertname="etcdHighCommitDurations", cluster="slow-database"}', value: 1}
    - {labels: '{alertname="etcdHighNumberOfFailedProposals", cluster="refusing", job="quorate"}', value: 1}
    - {labels: '{alertname="etcdDatabaseQuotaLowSpace", cluster="over-quota", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateQuotaNearlyReached", cluster="over-quota", job="quorate"}', value: 1}
    - {labels: '{alertname="etcdExcessiveDatabaseGrowth", cluster="growing"}', value: 1}
    - {labels: '{alertname="etcdDatabaseHighFragmentationRatio", cluster="loose", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateNoSpace", cluster="no-space"}', value: 1}
    - {labels: '{alertname="QuorateNoSpace", cluster="all-full"}', value: 1}
    - {labels: '{alertname="QuorateDiskFull", cluster="all-full", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateCorrupt", cluster="corrupt"}', value: 1}
    - {labels: '{alertname="QuorateDiskFullSoon", cluster="nearly-full", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateDiskFull", cluster="full", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateMemberSlow", cluster="throttled", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateMemberStalled", cluster="hung", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateMemberLags", cluster="lagging", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateStandbyLags", cluster="cut-off"}', value: 1}
    - {labels: '{alertname="QuorateStandbyDiffers", cluster="diverged"}', value: 1}
    - {labels: '{alertname="QuorateFormerSourceRunning", cluster="migrated"}', value: 1}
    - {labels: '{alertname="QuorateStandbyHasExports", cluster="reseeded"}', value: 1}
    - {labels: '{alertname="QuorateAuditLogFailing", cluster="unaudited", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateMemberInAnotherCluster", cluster="mixed"}', value: 1}
    - {labels: '{alertname="QuorateCertificateEndsSoon", cluster="old", job="quorate"}', value: 1}
    - {labels: '{alertname="QuorateProtectionReduced", name="reduced"}', value: 1}
    - {labels: '{alertname="QuorateOperatorStalled", name="stalled"}', value: 1}
    - {labels: '{alertname="QuorateBackupUnhealthy", name="not-backed-up"}', value: 1}
    - {labels: '{alertname="QuorateBackupUnhealthy", name="behind"}', value: 1}
    - {labels: '{alertname="QuorateContinuousBackupBehind", name="behind"}', value: 1}
    - {labels: '{alertname="QuorateOperatorFailing", job="quorate-operator"}', value: 1}
    - {labels: '{alertname="QuorateOperatorAway", job="uninstalled"}', value: 1}
    - {labels: '{alertname="QuorateOperatorAway", job="quorate-operator"}', value: 1}
  - expr: count by (cluster) (ALERTS{alertstate="firing", alertname="etcdNoLeader", severity="critical"})
    eval_time: 6h
    exp_samples:
    - {labels: '{cluster="leaderless"}', value: 1}
# The pace at which a disk fills up is known after six hours.
- interval: 1m
  input_series:
  - {series: 'quorate_disk_size_bytes{job="quorate", cluster="filling", instance="a", disk="data"}', values: 1000x480}
  - {series: 'quorate_disk_available_bytes{job="quorate", cluster="filling", instance="a", disk="data"}', values: 480-0.2x480}
  promql_expr_test:
  - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
    eval_time: 8h
    exp_samples:
    - {labels: '{alertname="QuorateDiskFullSoon", cluster="filling"}', value: 1}
# The operator fails over while an alert is pending, and no operator reports for two minutes.
- interval: 1m
  input_series:
  - {series: 'quorate_operator_leader{job="quorate-operator", instance="old"}', values: 1x5 stale}
  - {series: 'quorate_operator_leader{job="quorate-operator", instance="new"}', values: 0x6 1x9}
  - {series: 'quorate_operator_condition{job="quorate-operator", instance="old", name="main", type="ProtectionReduced"}', values: 1x5 stale}
  - {series: 'quorate_operator_condition{job="quorate-operator", instance="new", name="main", type="ProtectionReduced"}', values: _x8 1x8}
  - {series: 'quorate_operator_voters{job="quorate-operator", instance="old", name="main"}', values: 3x5 stale}
  - {series: 'quorate_operator_voters{job="quorate-operator", instance="new", name="main"}', values: _x8 3x8}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="QuorateProtectionReduced"}', value: 1}
