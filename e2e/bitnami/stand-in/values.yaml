replicaCount: 3
auth:
  rbac: {}
  # secureTransport enables mTLS with the files of existingSecret, or else automatic TLS.
  client: {}
  peer: {}
initContainers: []
# The image also has etcd-old, which reports a release that cannot form a mixed cluster.
binary: etcd
persistence:
  size: 1Gi
# Adds a preStop hook that has the name of Bitnami's, and does nothing.
removeMemberOnContainerTermination: false
# Bitnami's chart has the label app.kubernetes.io/component only in its later versions.
hasComponentLabel: true
