# Number of operator replicas. One is the leader, and the others stand by.
replicas: 2
image:
  repository: quorate-operator
  # Image tag. Defaults to the chart's appVersion.
  tag: ""
  # Image digest, such as sha256:…. Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
# Name of the chart's objects. Defaults to the release name. Required for same-named releases in two namespaces, because some objects are cluster-scoped.
fullnameOverride: ""
# Labels of every object of the chart.
commonLabels: {}
crds:
  # Installs and upgrades the CRDs with the chart. They are kept on uninstall.
  install: true
monitoring:
  # Installs the Grafana dashboard and, if the Prometheus Operator is installed, the alerts and scrape targets.
  enabled: false
  # Labels by which your Prometheus selects monitors and rules, such as {release: kube-prometheus-stack}.
  labels: {}
  # Uses ServiceMonitors instead of PodMonitors.
  serviceMonitors: false
# Restricts the operator and its RBAC permissions to these namespaces. Defaults to all namespaces.
watchNamespaces: []
rbac:
  # Adds Quorate's resources to the built-in roles view, edit and admin.
  aggregate: true
serviceAccount:
  create: true
  # Name of the ServiceAccount. Defaults to the name of the chart's other objects.
  name: ""
  annotations: {}
# DNS domain of the Kubernetes cluster, for the names in certificates. Detected by default.
clusterDomain: ""
# A log level, or a list of target=level.
logLevel: info
tracing:
  # host:port of an OpenTelemetry collector (OTLP over gRPC, without TLS) for the operator's traces. Empty disables tracing.
  address: ""
  # Number of reconciles per million that are traced.
  samplingRatePerMillion: 1000000
# Additional env and envFrom entries of the operator. `quorate-operator --help` lists the variables.
extraEnv: []
extraEnvFrom: []
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 256Mi}
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
# Added to the tolerations that evict replicas from a failed node after 30 s.
tolerations: []
affinity: {}
# Topology spread constraints. By default, replicas prefer different nodes.
topologySpreadConstraints: []
podSecurityContext:
  # Runs as the image's user, or as the user that OpenShift assigns.
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
