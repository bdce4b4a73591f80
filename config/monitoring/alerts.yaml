# Prometheus alerting rules for Quorate (`rule_files`). The job that scrapes the members must be named "quorate", and the label "cluster"
# identifies the cluster. docs/monitoring.md shows the setup and has a runbook for each alert. `make generate` derives from this file the
# PrometheusRule in this directory and the one in the Helm chart.
groups:
- name: quorate-etcd
  rules:
  - alert: etcdMembersDown
    # During a rolling update, each member is down for less than the three-minute window.
    expr: |-
      max by (namespace, cluster) (
          count by (namespace, cluster) (max_over_time(up{job="quorate"}[3m]) == 0)
        or
          count by (namespace, cluster, instance) (max_over_time(etcd_network_active_peers{job="quorate"}[3m]) == 0)
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Members are down.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: members that are down or unreachable from their peers: {{ $value }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdmembersdown
  - alert: etcdInsufficientMembers
    # Learners do not vote, nor do pods that wait with an empty data directory, which report 0 voters. Unscheduled pods are not scraped, but the
    # operator's metrics account for them.
    expr: |-
      (
          sum by (namespace, cluster) (
            up{job="quorate"} unless on (namespace, cluster, instance) (
              etcd_server_is_learner{job="quorate"} == 1 or quorate_server_voters{job="quorate"} == 0
            )
          )
        or
          max by (namespace, cluster) (label_replace(
            quorate_operator_quorum_margin + 1 + floor(0.5 * quorate_operator_voters)
              and on (namespace, name) quorate_operator_condition{type="QuorumLost"} == 1,
            "cluster", "$1", "name", "(.*)"
          ))
      )
        < 1 + floor(0.5 * (
              max by (namespace, cluster) (quorate_server_voters{job="quorate"})
            or
              count by (namespace, cluster) (up{job="quorate"})
            or
              max by (namespace, cluster) (label_replace(quorate_operator_voters, "cluster", "$1", "name", "(.*)"))
          ))
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: Too few members are up for a quorum.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: members that are up: {{ $value }}, which is less than a quorum.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdinsufficientmembers
  - alert: etcdNoLeader
    expr: |-
      etcd_server_has_leader{job="quorate"} == 0
        and on (namespace, cluster)
          sum by (namespace, cluster) (etcd_server_has_leader{job="quorate"})
            < 1 + floor(0.5 * max by (namespace, cluster) (quorate_server_voters{job="quorate"}))
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The cluster has no leader.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} has no leader, and neither has a majority of the members, so all writes fail.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdnoleader
  - alert: etcdNoLeader
    expr: etcd_server_has_leader{job="quorate"} == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member has no leader.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} has no leader, so it cannot accept writes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdnoleader
  - alert: etcdHighNumberOfLeaderChanges
    # Leadership transfers and restarts are planned. Earlier releases count them too. A deleted cluster has no target.
    expr: |-
      (
          sum by (namespace, cluster) (increase(quorate_server_unplanned_elections_total{job="quorate"}[15m]))
        or
          max by (namespace, cluster) (increase(etcd_server_leader_changes_seen_total{job="quorate"}[15m]))
      ) >= 4
        and on (namespace, cluster) up{job="quorate"}
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The leader changes frequently.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} leader changes in the last 15 minutes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighnumberofleaderchanges
  - alert: etcdHighNumberOfFailedGRPCRequests
    # A client that waits for a lock or an event until its deadline and then retries does not count as a failure.
    expr: |-
      100
        * sum by (namespace, cluster, instance, grpc_service, grpc_method) (
              rate(grpc_server_handled_total{job="quorate", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m])
            or
              rate(grpc_server_handled_total{job="quorate", grpc_code="DeadlineExceeded", grpc_method!~"Lock|Campaign|Observe|Watch"}[5m])
          )
        / sum by (namespace, cluster, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="quorate"}[5m]))
        > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Requests are failing.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} % of the {{ $labels.grpc_method }} requests to {{ $labels.instance }} are failing.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighnumberoffailedgrpcrequests
  - alert: etcdHighNumberOfFailedGRPCRequests
    # A stream is counted when it ends. With a longer window, one broken stream would fire the alert long after the incident.
    expr: |-
      100
        * sum by (namespace, cluster, instance, grpc_service, grpc_method) (
              rate(grpc_server_handled_total{job="quorate", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss"}[2m])
            or
              rate(grpc_server_handled_total{job="quorate", grpc_code="DeadlineExceeded", grpc_method!~"Lock|Campaign|Observe|Watch"}[2m])
          )
        / sum by (namespace, cluster, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job="quorate"}[2m]))
        > 5
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Many requests are failing.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} % of the {{ $labels.grpc_method }} requests to {{ $labels.instance }} are failing.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighnumberoffailedgrpcrequests
  - alert: etcdGRPCRequestsSlow
    expr: |-
      histogram_quantile(0.99,
        sum by (namespace, cluster, instance, type, le) (rate(etcd_server_request_duration_seconds_bucket{job="quorate"}[5m]))
      ) > 0.15
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: Requests are slow.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the p99 latency of {{ $labels.type }} requests to {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdgrpcrequestsslow
  - alert: etcdMemberCommunicationSlow
    expr: |-
      histogram_quantile(0.99,
        sum by (namespace, cluster, instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job="quorate"}[5m]))
      ) > 0.15
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Communication between members is slow.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the p99 round-trip time from {{ $labels.instance }} to member {{ $labels.To }} is {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdmembercommunicationslow
  - alert: etcdHighNumberOfFailedProposals
    expr: 60 * rate(etcd_server_proposals_failed_total{job="quorate"}[15m]) > 5
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Proposals are failing.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} proposals per minute are failing on {{ $labels.instance }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighnumberoffailedproposals
  - alert: etcdHighFsyncDurations
    expr: |-
      histogram_quantile(0.99,
        sum by (namespace, cluster, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m]))
      ) > 0.5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: WAL fsync is slow.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the p99 WAL fsync duration on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighfsyncdurations
  - alert: etcdHighFsyncDurations
    expr: |-
      histogram_quantile(0.99,
        sum by (namespace, cluster, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="quorate"}[5m]))
      ) > 1
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: WAL fsync is very slow.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the p99 WAL fsync duration on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighfsyncdurations
  - alert: etcdHighCommitDurations
    expr: |-
      histogram_quantile(0.99,
        sum by (namespace, cluster, instance, le) (rate(etcd_disk_backend_commit_duration_seconds_bucket{job="quorate"}[5m]))
      ) > 0.25
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Backend commits are slow.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the p99 backend commit duration on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdhighcommitdurations
  - alert: etcdDatabaseQuotaLowSpace
    expr: 100 * etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} / (etcd_server_quota_backend_bytes{job="quorate"} > 0) > 95
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The storage quota is almost exhausted.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} % of the quota of {{ $labels.instance }} is in use; at 100 % writes are rejected.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcddatabasequotalowspace
  - alert: etcdExcessiveDatabaseGrowth
    # Uses the maximum over all members, because a new member's data grows from 0 when it joins. The last clause ignores a finished import.
    expr: |-
      predict_linear(
        max by (namespace, cluster) (etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} > 0)[4h:1m], 4 * 3600
      ) > max by (namespace, cluster) (etcd_server_quota_backend_bytes{job="quorate"} > 0)
      and delta(max by (namespace, cluster) (etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} > 0)[1h:1m]) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The database is growing quickly.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: at its current growth rate, the database will reach the quota within four hours.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcdexcessivedatabasegrowth
  - alert: etcdDatabaseHighFragmentationRatio
    expr: |-
      etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} / quorate_rocksdb_live_file_bytes{job="quorate"} < 0.5
        and etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} > 100 * 1024 * 1024
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: The database files are much larger than the data in use.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanizePercentage }} of the space in the database files of {{ $labels.instance }} is in use.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#etcddatabasehighfragmentationratio
- name: quorate
  rules:
  - alert: QuorateQuotaNearlyReached
    expr: 100 * etcd_mvcc_db_total_size_in_use_in_bytes{job="quorate"} / (etcd_server_quota_backend_bytes{job="quorate"} > 0) > 80
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The storage quota will soon be exhausted.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanize }} % of the quota of {{ $labels.instance }} is in use.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratequotanearlyreached
  - alert: QuorateNoSpace
    # A member whose own disk is full may not learn that the other members accept writes again.
    expr: |-
      max by (namespace, cluster, server_id) (
        etcd_debugging_server_alarms{job="quorate", alarm_type="NOSPACE"}
          unless on (namespace, cluster, instance) (
            quorate_disk_full{job="quorate"} == 1 and on (namespace, cluster) quorate_disk_full{job="quorate"} == 0
          )
      ) == 1
    for: 0m
    labels: {severity: critical}
    annotations:
      summary: Writes are rejected for lack of space.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: member {{ $labels.server_id }} raised NOSPACE, and no member accepts writes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratenospace
  - alert: QuorateCorrupt
    expr: max by (namespace, cluster, server_id) (etcd_debugging_server_alarms{job="quorate", alarm_type="CORRUPT"}) == 1
    for: 0m
    labels: {severity: critical}
    annotations:
      summary: A member has corrupt data.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: member {{ $labels.server_id }} has corrupt data that it cannot repair. If the alarm CORRUPT is raised, no member accepts writes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratecorrupt
  - alert: QuorateDiskFullSoon
    # A new or replacement member receives all data in a burst, which is not a trend. At a rate that fills the disk in three days, a twelfth of
    # the free space is consumed within six hours.
    expr: |-
      quorate_disk_available_bytes{job="quorate"} / quorate_disk_size_bytes{job="quorate"} < 0.1
        or
          quorate_disk_available_bytes{job="quorate"} / quorate_disk_size_bytes{job="quorate"} < 0.5
        and predict_linear(quorate_disk_available_bytes{job="quorate"}[6h], 3 * 86400) < 0
        and quorate_disk_available_bytes{job="quorate"}
          < 11 / 12 * quantile_over_time(0.5, quorate_disk_available_bytes{job="quorate"}[1h] offset 6h)
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: A disk will soon be full.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $value | humanizePercentage }} of the {{ $labels.disk }} disk of {{ $labels.instance }} is free: less than 10 %, or not enough for three days at the current growth rate.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratediskfullsoon
  - alert: QuorateDiskFull
    expr: quorate_disk_full{job="quorate"} == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: A disk is full.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} has run out of disk space.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratediskfull
  - alert: QuorateMemberSlow
    # A member that is slow only under load is not slow all the time.
    expr: avg_over_time(quorate_server_slow{job="quorate"}[5m]) > 0.5 and quorate_server_slow{job="quorate"} >= 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member is much slower than the others.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} is slow because of its {{ $labels.cause }}. The cluster would be slow too if another member failed.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratememberslow
  - alert: QuorateMemberStalled
    expr: quorate_server_stalled{job="quorate"} == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: A member serves no clients, because it cannot keep up.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} has a hung disk or is far behind, and sends its clients to the other members.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratememberstalled
  - alert: QuorateMemberLags
    # Excludes new members, which start as learners and need time to receive all data.
    expr: |-
      max by (namespace, cluster) (etcd_server_proposals_committed_total{job="quorate"} offset 2m)
        - on (namespace, cluster) group_right () (
            etcd_server_proposals_applied_total{job="quorate"} unless on (namespace, cluster, instance) (
              etcd_server_is_learner{job="quorate"} == 1 or quorate_server_voters{job="quorate"} == 0
            )
          )
        > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member is lagging.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} has not applied {{ $value | humanize }} entries that were committed at least two minutes ago.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratememberlags
  - alert: QuorateStandbyLags
    expr: min by (namespace, cluster) (quorate_standby_lag_seconds{job="quorate"}) > 30
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A standby is behind its source.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the standby is {{ $value | humanizeDuration }} behind its source, or cannot reach it.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratestandbylags
  - alert: QuorateStandbyDiffers
    expr: max by (namespace, cluster) (quorate_standby_mismatch{job="quorate"}) == 1
    for: 0m
    labels: {severity: critical}
    annotations:
      summary: A standby differs from its source.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the hashes of the standby and its source differ, the source has lost data, or both accept writes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratestandbydiffers
  - alert: QuorateFormerSourceRunning
    expr: max by (namespace, cluster) (quorate_standby_former_source_running{job="quorate"}) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The source of a promoted standby still runs.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: its former source still responds and has no final fence, so clients of it may read stale data and keep expired locks.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateformersourcerunning
  - alert: QuorateStandbyHasExports
    expr: max by (namespace, cluster) (quorate_standby_exports{job="quorate"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A standby has exported data that its source may lack.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: its members keep exports, which use space and may be the only copy of some writes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratestandbyhasexports
  - alert: QuorateAuditLogFailing
    expr: quorate_audit_log_failing{job="quorate"} == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A member cannot write its audit log.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: {{ $labels.instance }} cannot write its audit log, which will lack the changes that are compacted until it can.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateauditlogfailing
  - alert: QuorateMemberInAnotherCluster
    expr: |-
      count by (namespace, cluster) (
        count by (namespace, cluster, cluster_id) (quorate_cluster_id{job="quorate"})
      ) > 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A member belongs to another cluster.
      description: 'The members of {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }} belong to {{ $value }} different clusters, each with separate data.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratememberinanothercluster
  - alert: QuorateCertificateEndsSoon
    expr: |-
      quorate_tls_certificate_not_after_timestamp_seconds{job="quorate"} - time()
        < (quorate_tls_certificate_not_after_timestamp_seconds{job="quorate"} - quorate_tls_certificate_not_before_timestamp_seconds{job="quorate"}) / 6
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A certificate expires soon.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: the certificate of {{ $labels.instance }} for the {{ $labels.plane }} port expires in {{ $value | humanizeDuration }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratecertificateendssoon
  - alert: QuorateClientCertificateExpiresSoon
    expr: time() - max by (namespace, cluster) (quorate_tls_expiring_client_seen_timestamp_seconds{job="quorate"} > 0) < 86400
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: A client uses a certificate that expires soon.
      description: 'Cluster {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.cluster }}: a client connected {{ $value | humanizeDuration }} ago with a certificate that is overdue for renewal. The logs of the members name it.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateclientcertificateexpiressoon
- name: quorate-operator
  rules:
  # Only the leading operator reports on clusters. These alerts omit its pod, and use the last values until its successor has led for a minute.
  - alert: QuorateProtectionReduced
    expr: |-
      max by (namespace, name, job, type) (
        quorate_operator_condition{type="ProtectionReduced"} or (
          last_over_time(quorate_operator_condition{type="ProtectionReduced"}[3m])
            unless on (job) (quorate_operator_leader == 1 and quorate_operator_leader offset 1m == 1)
        )
      ) == 1
        and on (namespace, name) last_over_time(quorate_operator_voters[3m]) > 1
        unless on (namespace, name) quorate_operator_condition{type="QuorumLost"} == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: One more failure will cause quorum loss.
      description: 'Cluster {{ $labels.namespace }}/{{ $labels.name }} cannot tolerate the failure of another member, or of one node.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateprotectionreduced
  - alert: QuorateOperatorStalled
    expr: |-
      max by (namespace, name, job, type) (
        quorate_operator_condition{type="Stalled"} or (
          last_over_time(quorate_operator_condition{type="Stalled"}[3m])
            unless on (job) (quorate_operator_leader == 1 and quorate_operator_leader offset 1m == 1)
        )
      ) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The operator needs manual intervention.
      description: 'The operator cannot make progress on {{ $labels.namespace }}/{{ $labels.name }} without an administrator.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateoperatorstalled
  - alert: QuorateBackupUnhealthy
    expr: |-
      max by (namespace, name, job, type) (
        quorate_operator_condition{type="BackupHealthy"} or (
          last_over_time(quorate_operator_condition{type="BackupHealthy"}[3m])
            unless on (job) (quorate_operator_leader == 1 and quorate_operator_leader offset 1m == 1)
        )
      ) == 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: There is no recent successful backup.
      description: 'The last backup of {{ $labels.namespace }}/{{ $labels.name }} failed or is overdue, no backup has ever succeeded, or continuous backup is not storing changes.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratebackupunhealthy
  - alert: QuorateContinuousBackupBehind
    # The BackupHealthy condition gives the cause.
    expr: |-
      max by (namespace, name, job) (
        quorate_operator_continuous_backup_behind_seconds or (
          last_over_time(quorate_operator_continuous_backup_behind_seconds[3m])
            unless on (job) (quorate_operator_leader == 1 and quorate_operator_leader offset 1m == 1)
        )
      ) > 60
        and on (namespace, name) last_over_time(quorate_operator_condition{type="BackupHealthy"}[3m]) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Continuous backup is lagging.
      description: 'If {{ $labels.namespace }}/{{ $labels.name }} lost all its volumes now, up to {{ $value | humanizeDuration }} of changes would be lost.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quoratecontinuousbackupbehind
  - alert: QuorateOperatorFailing
    expr: sum by (job, error) (increase(quorate_operator_reconcile_failures_total[5m])) >= 2
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Reconciles are failing repeatedly.
      description: '{{ $value | humanize }} reconciles failed in the last five minutes, with errors of kind {{ $labels.error }}.'
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateoperatorfailing
  - alert: QuorateOperatorAway
    expr: |-
      group by (namespace, job) (last_over_time(quorate_operator_leader[1d]))
        unless on (namespace, job) (sum by (namespace, job) (quorate_operator_leader) > 0)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: No operator is active.
      description: Clusters keep serving, but they are not repaired or updated, and their certificates are not renewed.
      runbook_url: https://github.com/quorate/quorate/blob/main/docs/monitoring.md#quorateoperatoraway
