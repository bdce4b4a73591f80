# The values with which Bitnami's chart goes back to etcd, as in docs/bitnami.md.
etcd:
  initContainers:
    - name: revert
      image: quorate:test
      command: [/usr/bin/quorate, revert-to-etcd, --data-dir=/bitnami/etcd/data]
      workingDir: /
      securityContext: {runAsUser: 1001}
      volumeMounts: [{name: data, mountPath: /bitnami/etcd}]
