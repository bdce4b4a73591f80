# The settings that APISIX's chart passes to Bitnami's. Only APISIX reads prefix, timeout and auth.tls.
etcd:
  enabled: true
  image: {registry: docker.io, repository: bitnami/etcd, tag: latest}
  prefix: /apisix
  timeout: 30
  auth:
    rbac: {create: false, rootPassword: ""}
    tls: {enabled: false, existingSecret: "", certFilename: "", certKeyFilename: "", verify: true, sni: ""}
  containerSecurityContext: {enabled: false}
  service: {port: 2379}
  replicaCount: 3
  autoCompactionRetention: 1h
  autoCompactionMode: periodic
