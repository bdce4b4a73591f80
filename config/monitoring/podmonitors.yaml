# Prometheus Operator scrape targets: all members, labelled with their pod and QuorateCluster names, and the Quorate operator.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-operator-members
  namespace: quorate-system
spec:
  namespaceSelector:
    any: true
  selector:
    matchExpressions:
    - {key: quorate.io/cluster, operator: Exists}
  podMetricsEndpoints:
  - port: metrics
    relabelings:
    # The alerts select on this job name.
    - {targetLabel: job, replacement: quorate}
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_pod_label_quorate_io_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: quorate-operator
  namespace: quorate-system
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-operator
  podMetricsEndpoints:
  - port: metrics
    # The operator's metrics carry the namespace of the cluster that they describe.
    honorLabels: true
    relabelings:
    - {targetLabel: job, replacement: quorate-operator}
