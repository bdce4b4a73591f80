# Except for `quorate`, these are the values of Bitnami's etcd chart. docs/bitnami.md lists the differences, and the values that are rejected.
quorate:
  # A pod with an empty volume removes its former member from the running cluster, and joins as a new one.
  replaceLostMembers: true
  # How an upgrade replaces the pods of Bitnami's chart: one at a time (rolling), all together with a short downtime (swap), or rolling where possible (auto).
  takeover: auto
  # Used only by a hook of the takeover, unless that is a swap. Any image with kubectl in its PATH.
  kubectlImage:
    registry: registry.k8s.io
    repository: kubectl
    tag: v1.34.3
    digest: ""
  image:
    # Repository of Quorate's image. global.imageRegistry, if set, is put in front of it.
    repository: quorate
    # Image tag. Defaults to the chart's appVersion.
    tag: ""
    # Image digest, such as sha256:…. Takes precedence over the tag.
    digest: ""
# The registry, repository, tag and digest in this section name etcd's image, which quorate.image replaces.
image:
  pullPolicy: IfNotPresent
  pullSecrets: []
  # Sets logLevel to debug.
  debug: false

nameOverride: ""
fullnameOverride: ""
commonLabels: {}
commonAnnotations: {}
clusterDomain: cluster.local
# Additional objects of the release.
extraDeploy: []

# Number of members. Changing it later requires a membership change first (docs/bitnami.md).
replicaCount: 1
# What a member with an empty volume does: bootstrap a cluster (new) or join one (existing). Always existing when Helm finds the cluster running.
initialClusterState: ""
initialClusterToken: etcd-cluster-k8s
logLevel: info
# periodic or revision.
autoCompactionMode: ""
autoCompactionRetention: ""
# Additional variables, such as ETCD_QUOTA_BACKEND_BYTES: a list, the name of a ConfigMap, and the name of a Secret.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

auth:
  rbac:
    # `create` enables authentication with the user root. It defaults to its former name `enabled`, or else to true.
    # create: true
    # Must be true if authentication is disabled.
    allowNoneAuthentication: true
    # Password of root. Defaults to the password in the release's Secret, or else to a random one.
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: ""
  token:
    enabled: true
    # jwt or simple.
    type: jwt
    privateKey:
      filename: jwt-token.pem
      existingSecret: ""
    signMethod: RS256
    ttl: 10m
  client:
    # Enables TLS, with a self-signed certificate (useAutoTLS) or with the files of existingSecret.
    secureTransport: false
    useAutoTLS: false
    existingSecret: ""
    # Requires client certificates (mTLS). Setting caFilename does so too.
    enableAuthentication: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    # Defaults to ca.crt with enableAuthentication.
    caFilename: ""
  # The same settings, for connections between members.
  peer:
    secureTransport: false
    useAutoTLS: false
    existingSecret: ""
    enableAuthentication: false
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""

persistence:
  # Without persistence, only one member without authentication is possible.
  enabled: true
  # "-" disables dynamic provisioning. Defaults to the default StorageClass.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  labels: {}
  selector: {}
persistentVolumeClaimRetentionPolicy:
  enabled: false
  whenScaled: Retain
  whenDeleted: Retain
volumePermissions:
  # Runs chown as root before the member starts, for volumes that ignore fsGroup.
  enabled: false
  # Any image with chown. Quorate's image has none.
  image:
    registry: ""
    repository: busybox
    tag: "1.37"
    digest: ""
    pullPolicy: IfNotPresent
    pullSecrets: []
  resources: {}

containerPorts:
  client: 2379
  peer: 2380
  metrics: 9090
service:
  enabled: true
  type: ClusterIP
  clusterIP: ""
  # The former names `port` and `peerPort` take precedence, as do `nodePorts.clientPort` and `nodePorts.peerPort`.
  ports:
    client: 2379
    peer: 2380
    metrics: 9090
  nodePorts:
    client: ""
    peer: ""
    metrics: ""
  clientPortNameOverride: ""
  peerPortNameOverride: ""
  metricsPortNameOverride: ""
  loadBalancerIP: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalIPs: []
  externalTrafficPolicy: Cluster
  extraPorts: []
  annotations: {}
  sessionAffinity: None
  sessionAffinityConfig: {}
  headless:
    annotations: {}
networkPolicy:
  # `enabled` defaults to true if the release already has a NetworkPolicy, or if a value below restricts or adds traffic.
  # enabled: true
  allowExternal: true
  allowExternalEgress: true
  extraIngress: []
  extraEgress: []
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}

metrics:
  enabled: false
  # Serves metrics without TLS on containerPorts.metrics.
  useSeparateEndpoint: false
  podAnnotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: '{{ if .Values.metrics.useSeparateEndpoint }}{{ .Values.containerPorts.metrics }}{{ else }}{{ .Values.containerPorts.client }}{{ end }}'
  podMonitor:
    enabled: false
    namespace: monitoring
    interval: 30s
    scrapeTimeout: 30s
    additionalLabels: {}
    scheme: http
    tlsConfig: {}
    relabelings: []
    metricRelabelings: []
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}
    rules: []

resources: {}
# Used if `resources` is empty: none, nano, micro, small, medium, large, xlarge or 2xlarge.
resourcesPreset: none
# Members run as user 1001 unless one of these two sets another.
podSecurityContext:
  enabled: true
  fsGroup: 1001
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  seccompProfile:
    type: RuntimeDefault
# The startup probe cannot be disabled: it allows for the conversion of etcd's data, and enables authentication.
startupProbe:
  periodSeconds: 3
  timeoutSeconds: 10
  failureThreshold: 1200
livenessProbe:
  enabled: true
  periodSeconds: 30
  timeoutSeconds: 5
  failureThreshold: 5
readinessProbe:
  enabled: true
  periodSeconds: 5
  timeoutSeconds: 5
  failureThreshold: 5
customLivenessProbe: {}
customReadinessProbe: {}

updateStrategy:
  type: RollingUpdate
podManagementPolicy: Parallel
pdb:
  create: true
  minAvailable: 51%
  # Takes precedence over minAvailable.
  maxUnavailable: ""
serviceAccount:
  create: true
  name: ""
  automountServiceAccountToken: false
  annotations: {}
  labels: {}
automountServiceAccountToken: false
podLabels: {}
podAnnotations: {}
# The presets are "", soft or hard. They are used if `affinity` is empty.
podAffinityPreset: ""
podAntiAffinityPreset: soft
nodeAffinityPreset:
  type: ""
  key: ""
  values: []
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
terminationGracePeriodSeconds: ""
shareProcessNamespace: false
hostAliases: []
initContainers: []
sidecars: []
extraVolumes: []
extraVolumeMounts: []
extraVolumeClaimTemplates: []
