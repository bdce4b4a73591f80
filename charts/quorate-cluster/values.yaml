# Name of the QuorateCluster. Defaults to the name of the release. Changing it creates another, empty cluster.
name: ""

# Annotations of the QuorateCluster, such as quorate.io/adopt.
annotations: {}

# The spec of the QuorateCluster; see `kubectl explain qc.spec`. version defaults to the chart's appVersion.
spec:
  replicas: 3
  storage:
    size: 10Gi

# Becomes spec.backup; see `kubectl explain qc.spec.backup`.
backup: {}

# With backup, a new cluster restores the newest backup if there is one, and otherwise starts empty. spec.bootstrap takes precedence.
restoreIfExists: true

# QuorateUsers by name, each with the fields of `kubectl explain qu.spec` and an optional namespace. Any user enables authentication. The
# permissions of users in other namespaces are added to spec.auth.allowedNamespaces. To remove the last user, set spec.auth to {enabled: true}.
users: {}

monitoring:
  # Creates a PodMonitor for the members. Leave it off if the operator's chart already scrapes all clusters.
  podMonitor: false
  # Labels by which Prometheus selects the PodMonitor.
  labels: {}
  # Namespace of Prometheus, which spec.networkPolicy then admits to the metrics port.
  namespace: ""
