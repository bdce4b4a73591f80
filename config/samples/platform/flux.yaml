# Makes Flux apply this directory. It is not among the directory's own resources: put it next to your other Kustomizations.
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: platform, namespace: flux-system}
spec:
  sourceRef: {kind: GitRepository, name: flux-system}
  path: ./platform
  interval: 10m
  retryInterval: 2m
  timeout: 5m # a longer restore continues, and Flux checks again after retryInterval
  wait: true
  prune: true
