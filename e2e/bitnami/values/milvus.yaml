# The settings that Milvus's chart passes to Bitnami's.
etcd:
  enabled: true
  name: etcd
  replicaCount: 3
  pdb: {create: false}
  image: {repository: milvusdb/etcd, tag: 3.5.5-r2, pullPolicy: IfNotPresent}
  service: {type: ClusterIP, port: 2379, peerPort: 2380}
  auth:
    rbac: {enabled: false}
  persistence: {enabled: true, storageClass: null, accessMode: ReadWriteOnce, size: 10Gi}
  autoCompactionMode: revision
  autoCompactionRetention: "1000"
  extraEnvVars:
    - {name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}
    - {name: ETCD_HEARTBEAT_INTERVAL, value: "500"}
    - {name: ETCD_ELECTION_TIMEOUT, value: "2500"}
