# The settings that Mayastor's chart passes to Bitnami's.
etcd:
  localpvScConfig:
    name: mayastor-etcd-localpv
    basePath: /var/local/{{ .Release.Name }}/localpv-hostpath/etcd
    reclaimPolicy: Delete
    volumeBindingMode: WaitForFirstConsumer
  podLabels: {app: etcd, openebs.io/logging: "true"}
  replicaCount: 3
  clusterDomain: cluster.local
  client: {secureTransport: false}
  peer: {secureTransport: false}
  persistence: {enabled: true, storageClass: mayastor-etcd-localpv, size: 2Gi, reclaimPolicy: Delete}
  removeMemberOnContainerTermination: false
  autoCompactionMode: revision
  autoCompactionRetention: 100
  extraEnvVars:
    - {name: ETCD_QUOTA_BACKEND_BYTES, value: "8589934592"}
  auth:
    rbac: {create: false, enabled: false, allowNoneAuthentication: true}
  volumePermissions: {enabled: true}
  debug: false
  initialClusterState: new
  podAntiAffinityPreset: hard
  nodeSelector: {}
  service:
    type: ClusterIP
    port: 2379
    nodePorts: {clientPort: 31379, peerPort: ""}
  tolerations: []
  priorityClassName: ""
