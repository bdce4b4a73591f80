# A cluster that two applications share, with certificates from cert-manager, backups and monitoring. docs/platform.md explains it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [pki.yaml, cluster.yaml, monitoring.yaml, orders.yaml, billing.yaml]
