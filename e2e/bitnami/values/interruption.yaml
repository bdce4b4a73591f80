# A hook that Kubernetes rejects, so that the upgrade fails after the hooks of the takeover.
etcd:
  extraDeploy:
    - apiVersion: v1
      kind: ConfigMap
      metadata:
        name: invalid_interruption
        annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-weight: "2000"}
