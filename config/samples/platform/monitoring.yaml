# Scrapes the members with the labels that the alerts and the dashboard in config/monitoring expect. Delete this file if you use the
# PodMonitor for all clusters from that directory or from the operator's chart.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: main, namespace: db}
spec:
  selector:
    matchLabels: {quorate.io/cluster: main}
  podMetricsEndpoints:
  - port: metrics
    relabelings:
    - {targetLabel: job, replacement: quorate}
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_pod_label_quorate_io_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
