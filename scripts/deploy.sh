#!/usr/bin/env bash
# `make deploy`: builds the images, loads or pushes them, installs the chart and creates the sample cluster, in the current kubectl context.
# Configured by REGISTRY, NAMESPACE, ENGINE, PLATFORM and IMAGES (docs/install.md). Avoids scripts/env.sh and bash 4, which macOS lacks.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

fail() { printf 'deploy: %s\n' "$*" >&2; exit 1; }
need() { command -v "$1" >/dev/null || fail "$1 is missing: install it, and run this again"; }

registry=${REGISTRY:-} images=${IMAGES:-} engine=${ENGINE:-docker}
[ -n "${ENGINE:-}" ] || command -v docker >/dev/null || ! command -v podman >/dev/null || engine=podman
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml" | head -1)
for tool in kubectl helm "$engine"; do need "$tool"; done

context=$(kubectl config current-context) || fail "select a cluster with 'kubectl config use-context', or start a local one with 'sudo make up'"
namespace=${NAMESPACE:-$(kubectl config view --minify --output='jsonpath={.contexts[0].context.namespace}')}
namespace=${namespace:-default}
[ "$namespace" != quorate-system ] || fail "quorate-system is reserved for the operator: set NAMESPACE to another namespace"
# The build is long, and the user may switch contexts during it.
kubectl() { command kubectl --context="$context" --namespace="$namespace" "$@"; }

prefix=${registry%/} pull=Always
if [ -z "$registry" ]; then
  prefix=docker.io/library pull=IfNotPresent
  case $context in
    kind-*) load=(kind load image-archive --name "${context#kind-}") ;;
    k3d-*) load=(k3d image import --cluster "${context#k3d-}") ;;
    minikube) load=(minikube image load --profile minikube) ;;
    *) fail "cannot load images into context '$context', which is not kind, k3d or minikube: set REGISTRY=HOST/PATH to a registry that its nodes can pull from" ;;
  esac
  need "${load[0]}"
fi
platform=${PLATFORM:-$(kubectl get nodes --output='jsonpath={range .items[*]}linux/{.status.nodeInfo.architecture}{"\n"}{end}' | sort -u)}
case $platform in linux/amd64 | linux/arm64) ;; *) fail "cannot build for '$platform': set PLATFORM to linux/amd64 or linux/arm64" ;; esac
echo "deploy: context $context, namespace $namespace, platform $platform"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for name in quorate quorate-operator; do
  built=docker.io/library/$name:$version image=$prefix/$name:$version
  if [ -n "$images" ]; then
    "$engine" load --input "$images/$name.tar"
  else
    "$engine" build --platform "$platform" --target $name --tag "$built" "$root"
  fi
  found=$("$engine" image inspect --format '{{.Os}}/{{.Architecture}}' "$built")
  [ "$found" = "$platform" ] || fail "the image $name is for $found, but the nodes need $platform"
  if [ -n "$registry" ]; then
    "$engine" tag "$built" "$image"
    "$engine" push "$image"
  else
    "$engine" save --output "$work/$name.tar" "$image"
    "${load[@]}" "$work/$name.tar"
  fi
done

# Every build has the same tag, so the annotation restarts the operator when its image has changed.
id=$("$engine" image inspect --format '{{.Id}}' "$prefix/quorate-operator:$version")
helm upgrade --install quorate-operator "$root/charts/quorate-operator" --kube-context="$context" --namespace=quorate-system --create-namespace \
  --reset-then-reuse-values --wait --timeout=5m \
  --set-string="image.repository=$prefix/quorate-operator,image.tag=,image.digest=,image.pullPolicy=$pull,podAnnotations.image-id=$id" >/dev/null ||
  fail "cannot install the chart: see 'kubectl describe pods --namespace=quorate-system', and the section Helm in docs/install.md"

kubectl get namespace "$namespace" >/dev/null 2>&1 || kubectl create namespace "$namespace"
if kubectl get quorateclusters.quorate.io main >/dev/null 2>&1; then
  echo "deploy: the QuorateCluster main already exists, and its spec is left unchanged"
else
  kubectl patch --local --filename="$root/config/samples/quoratecluster.yaml" --type=merge --output=yaml \
    --patch="spec: {version: '$version', image: {repository: '$prefix/quorate', pullPolicy: $pull}}" | kubectl create --filename=-
fi
kubectl wait quorateclusters.quorate.io/main --for=condition=Ready --timeout=5m ||
  fail "the cluster is not ready: see 'kubectl describe qc main --namespace=$namespace'"
echo "deploy: clients connect to main.$namespace.svc:2379, with the certificate in the Secret main-client-tls"
