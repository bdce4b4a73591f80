#!/usr/bin/env bash
# Builds the third-party binaries of the end-to-end tests (Kubernetes, Helm, etcd, CoreDNS, Prometheus, servers of S3 and of Google's buckets,
# pause, Flux, cert-manager, kwok, the OpenTelemetry Collector) from Go modules in e2e/tools/, once for each content of a module, into $QUORATE_CACHE/tools/NAME-HASH/, and links them all in
# $QUORATE_CACHE/tools/bin. Building again is a no-op.
#
#   scripts/tools.sh [NAME ...]   build what is missing of these modules, or of all that `make test` runs
#   scripts/tools.sh --long       build what is missing of those that only `make test-long` runs
#   scripts/tools.sh --ready [NAME ...]   as without it, but where micromamba is installed take a Kubernetes that conda-forge has built
#   scripts/tools.sh --demo [NAME ...]    as --ready, and also take conda-forge's CoreDNS, which is too old for the tests of its etcd plugin
#   scripts/tools.sh --list       print the directories that this tree's modules build into, and whether they are there
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
. "$here/ready.sh"

sources=$here/../e2e/tools
tools=$QUORATE_CACHE/tools
# In the order in which the stages of `make test` need them.
modules="pause etcd etcdctl versitygw fake-gcs-server coredns helm prometheus kubernetes"
long="etcd-3.5 etcd-3.6 source-controller kustomize-controller otelcol cert-manager kwok"

tune_go

# The directory of a module: its content and the recipe that builds it name it.
module_dir() { # NAME
  local hash
  hash=$( (cd "$sources/$1" && cat go.mod go.sum ./*.go 2>/dev/null || true; declare -f tune_go build_unoptimised "build_$1") | sha256sum | cut -c1-12)
  printf '%s/%s-%s' "$tools" "$1" "$hash"
}

version() { # MODULE-PATH: the version that the go.mod of the current directory requires
  awk -v path="$1" '$1 == path {print $2; exit} $1 == "require" && $2 == path {print $3; exit}' go.mod
}

# For programs that have next to nothing to do in the tests. Together they have more code than Kubernetes.
build_unoptimised() { go build -gcflags="all=-dwarf=false -N -l" -ldflags "-s -w" "$@"; }

build_pause() { go build -ldflags "-s -w" -o "$1/" . ; }
build_etcd() { go build -ldflags "-s -w" -o "$1/" . ; }
build_etcd-3.5() { go build -ldflags "-s -w" -o "$1/etcd-3.5" . ; }
build_etcd-3.6() { go build -ldflags "-s -w" -o "$1/etcd-3.6" . ; }
build_coredns() { build_unoptimised -o "$1/" . ; }
build_otelcol() { build_unoptimised -o "$1/" . ; }
build_etcdctl() { go build -ldflags "-s -w" -o "$1/" go.etcd.io/etcd/etcdctl/v3 go.etcd.io/etcd/etcdutl/v3; }
build_fake-gcs-server() { build_unoptimised -o "$1/" . ; }
build_versitygw() { build_unoptimised -o "$1/" github.com/versity/versitygw/cmd/versitygw; }
build_helm() {
  # `helm version` names the release, as the one that Helm publishes does.
  go build -ldflags "-s -w -X helm.sh/helm/v4/internal/version.version=$(version helm.sh/helm/v4)" -o "$1/" helm.sh/helm/v4/cmd/helm
}
# Without the clients of clouds that it could find targets in. Its go.mod and that of CoreDNS have the same versions of what both use, which
# is so compiled once.
build_prometheus() { build_unoptimised -tags remove_all_sd -o "$1/" github.com/prometheus/prometheus/cmd/{prometheus,promtool}; }
# Flux's controllers, each with its definitions and its rights, which its module has.
build_source-controller() {
  go build -ldflags "-s -w" -o "$1/" github.com/fluxcd/source-controller
  cat "$(go list -m -f '{{.Dir}}' github.com/fluxcd/source-controller)"/config/{crd/bases/*,rbac/role}.yaml >"$1/source-controller.yaml"
}
build_kustomize-controller() {
  go build -ldflags "-s -w" -o "$1/" github.com/fluxcd/kustomize-controller
  cat "$(go list -m -f '{{.Dir}}' github.com/fluxcd/kustomize-controller)"/config/{crd/bases/*,rbac/role}.yaml >"$1/kustomize-controller.yaml"
}
build_cert-manager() {
  build_unoptimised -o "$1/" .
  awk 'FNR == 1 {print "---"} {print}' "$(go list -m -f '{{.Dir}}' github.com/cert-manager/cert-manager)"/deploy/crds/*.yaml >"$1/cert-manager.yaml"
}
# With the rules by which it starts nodes and pods, and renews leases.
build_kwok() {
  go build -ldflags "-s -w" -o "$1/" sigs.k8s.io/kwok/cmd/kwok
  awk 'FNR == 1 {print "---"} {print}' "$(go list -m -f '{{.Dir}}' sigs.k8s.io/kwok)"/kustomize/stage/{node/{fast,heartbeat-with-lease}/node,pod/fast/pod}-*.yaml >"$1/stages.yaml"
}
build_kubernetes() {
  local release major minor flag=k8s.io/component-base/version
  release=$(version k8s.io/kubernetes)
  major=${release#v}; major=${major%%.*}
  minor=${release#v*.}; minor=${minor%%.*}
  # Without the linker flags the parts call themselves v0.0.0-master and reject each other.
  go build -tags selinux,notest,grpcnotrace \
    -ldflags "-s -w -X $flag.gitVersion=$release -X $flag.gitMajor=$major -X $flag.gitMinor=$minor" \
    -o "$1/" k8s.io/kubernetes/cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubelet,kube-proxy,kubectl}
}

# The newest Kubernetes that conda-forge has. It is somewhat older than ours, which `make test-long` runs on.
READY_KUBERNETES=1.34.3
READY_COREDNS=1.8.4

# Installs conda-forge's build of a module, if this run accepts one, and sets `target` to its directory.
take_prebuilt() { # NAME
  local directory packages
  case $1,$ready in
    kubernetes,?*) directory=$tools/$1-$READY_KUBERNETES packages=(kubernetes-{server,node,client}="$READY_KUBERNETES") ;;
    coredns,--demo) directory=$tools/$1-$READY_COREDNS packages=(coredns="$READY_COREDNS") ;;
    helm,*) directory=$target packages=("kubernetes-helm=$(cd "$sources/helm" && version helm.sh/helm/v4 | tr -d v)") ;;
    *) return 1 ;;
  esac
  { built "$1" "$directory" || take_ready "$directory" "${packages[@]}"; } && target=$directory
}

programs() { # NAME: what a module's directory must hold
  case $1 in
    etcdctl) echo etcdctl etcdutl ;;
    prometheus) echo prometheus promtool ;;
    kubernetes) echo kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl ;;
    *) echo "$1" ;;
  esac
}

duration() { # NAME: about how long it takes on two cores, with nothing of it in Go's caches
  case $1 in
    kubernetes) echo "some 7 minutes" ;;
    source-controller | kustomize-controller) echo "some 4 minutes" ;;
    cert-manager | coredns | fake-gcs-server | helm | kwok | otelcol | prometheus | versitygw) echo "some 2 minutes" ;;
    *) echo "seconds" ;;
  esac
}

# Reports every minute that a build is running, until the caller ends it or has ended.
progress() { # NAME
  while sleep 60 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do echo "tools: still building $1, for $((SECONDS - start)) s now"; done
}

built() { # NAME DIRECTORY
  local program
  for program in $(programs "$1"); do [ -x "$2/$program" ] || return 1; done
}

if [ "${1:-}" = --list ]; then
  for name in $modules $long; do
    target=$(module_dir "$name")
    if built "$name" "$target"; then state=built; else state=missing; fi
    printf '%-8s %-20s %s\n' "$state" "$name" "$target"
  done
  exit 0
fi
ready=""
case "${1:-}" in --ready | --demo) ready=$1; shift ;; esac
# shellcheck disable=SC2086  # words on purpose
[ "$*" != --long ] || set -- $long
for name in "$@"; do
  case " $modules $long " in *" $name "*) ;; *) echo "tools: there is no module '$name' (there are: $modules $long)" >&2; exit 2 ;; esac
done
[ $# = 0 ] || modules="$*"

mkdir -p "$tools/bin"
for name in $modules; do
  # One builder of a module at a time; a second one waits and then finds it built.
  exec 9> "$tools/.$name.lock"
  await_lock 9 "tools: $name"
  target=$(module_dir "$name")
  if built "$name" "$target"; then
    echo "tools: $name is built ($target)"
  elif take_prebuilt "$name"; then
    echo "tools: $name of conda-forge is in $target"
  else
    command -v go >/dev/null || { echo "tools: $name needs Go 1.27 or newer: install it (https://go.dev/dl) and run this again" >&2; exit 1; }
    echo "tools: building $name into $target ($(duration "$name"))"
    start=$SECONDS
    # Into a temporary directory first, so that an interrupted build is never taken for a whole one.
    # Kubernetes needs gigabytes of temporary files, and /tmp may be in memory.
    export GOTMPDIR="$tools/.$name.tmp"
    rm -rf "$target.part" "$GOTMPDIR" && mkdir -p "$target.part" "$GOTMPDIR"
    # Without the lock, which its last sleep would keep.
    progress "$name" 9>&- &
    ticker=$!
    # shellcheck disable=SC2064  # the process id is wanted now
    trap "kill $ticker 2>/dev/null || true" EXIT
    (cd "$sources/$name" && nice -n 10 bash -c "$(declare -f version build_unoptimised "build_$name"); set -euo pipefail; build_$name '$target.part'")
    kill $ticker 2>/dev/null || true
    trap - EXIT
    rm -rf "$target" "$GOTMPDIR" && mv "$target.part" "$target"
    echo "tools: $name built in $((SECONDS - start)) s"
  fi
  for program in $(programs "$name"); do
    # A link that is right stays, because tests may be using it.
    [ "$tools/bin/$program" -ef "$target/$program" ] || ln -sfn "$target/$program" "$tools/bin/$program"
  done
done
