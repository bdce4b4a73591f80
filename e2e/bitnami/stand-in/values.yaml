replicaCount: 3
auth:
  rbac: {}
persistence:
  size: 1Gi
# Adds a preStop hook that has the name of Bitnami's, and does nothing.
removeMemberOnContainerTermination: false
# Bitnami's chart has the label app.kubernetes.io/component only in its later versions.
hasComponentLabel: true
