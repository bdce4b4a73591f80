#!/usr/bin/env bash
# Runs the procedures of docs/kubeadm.md on three kubelets, with the keys and static pods that kubeadm writes. A client writes throughout, and every
# write that was acknowledged must be there at the end. kubeadm's probes may restart no container. Needs root,
# and `scripts/clients.sh --long` for kubeadm.
#
#   scripts/test-kubeadm.sh [IMAGE-ARCHIVE]
#
# By default it builds the dev image quorate-kubeadm. BINARIES is the directory with quorate-local (default: the dev build). ETCD and KUBEADM select
# other versions of these two. The nodes' API server has a separate store, so it reports the pods' status whatever happens to these members.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
PATH=${BINARIES:-$(profile_dir dev)}:$QUORATE_CACHE/tools/bin:$QUORATE_CACHE/clients/kubeadm:$PATH
# The caller's settings must not direct this test at a real cluster.
unset "${!ETCDCTL_@}"
work=$(realpath "$(mktemp -d)")
export QUORATE_LOCAL_DIR=$work/kubernetes KUBECONFIG=$work/kubernetes/kubeconfig
TIMEOUT=180
RESTARTS='.status.containerStatuses[0].restartCount'
# The directory of a node that stands in for /etc/kubernetes. Its kubelet runs the static pods in `manifests`.
SETTINGS=/var/lib/quorate-node

report() { printf 'test-kubeadm: %s\n' "$*"; }
fail() { report "$*" >&2; exit 1; }
kubectl() { command kubectl --namespace=kube-system "$@"; }
stop() {
  if [ $? != 0 ] && [ -e "$KUBECONFIG" ]; then
    tail -20 "$work/kubeadm.log" || true
    kubectl get pods --selector=component=etcd || true
    kubectl events --types=Warning | tail -10 || true
    kubectl logs --selector=component=etcd --all-containers --prefix --tail=4 || true
  fi >&2
  [ -z "${writer:-}" ] || { kill "$writer" && wait "$writer"; } || true
  quorate-local down && rm -rf "$work"
}
trap stop EXIT

await() { # COMMAND ...: until it succeeds; its output is left in await.log
  local deadline=$((SECONDS + TIMEOUT))
  until "$@" >"$work/await.log" 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "timed out: $*: $(<"$work/await.log")"
    sleep 0.5
  done
}

equal() { [ "$2" = "$3" ] || fail "$1: expected $2, found $3"; } # WHAT EXPECTED FOUND

# These follow e2e/src/kubernetes/layout.rs.
address() { echo "192.168.77.1$1"; } # NODE
settings() { echo "$QUORATE_LOCAL_DIR/nodes/$1/${SETTINGS#/var/lib/}"; } # NODE: as this machine sees them
on_node() { nsenter --target="$(cut -d' ' -f1 "$QUORATE_LOCAL_DIR/run/node$1-kubelet.pid")" --net --mount "${@:2}"; } # NODE COMMAND ...
manifest() { echo "$(settings "$1")/manifests/etcd.yaml"; } # NODE

# kubeadm always writes to /etc/kubernetes, and the nodes share this machine's /etc, so it gets a private one.
kubeadm() { # NODE ARGUMENT ...
  # shellcheck disable=SC2016  # expanded by the inner shell
  on_node "$1" env --unset=KUBECONFIG unshare --mount sh -c 'mount -t tmpfs tmpfs /etc && ln -s "$0" /etc/kubernetes && exec "$@"' $SETTINGS \
    "$kubeadm" "${@:2}" 2>&1 | tee -a "$work/kubeadm.log" >"$work/output"
}
printed() { grep --quiet --fixed-strings "$1" "$work/output" || fail "kubeadm did not print \"$1\": $(<"$work/output")"; } # TEXT

configure() { # NODE IMAGE [EXTRA-ARGUMENTS]
  cat >"$(settings "$1")/kubeadm.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $(address "$1")}
nodeRegistration: {name: node$1, criSocket: "unix:///run/containerd/containerd.sock"}
patches: {directory: $work/patches}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $kubernetes_version
certificatesDir: $SETTINGS/pki
etcd:
  local: {imageRepository: ${2%/etcd:*}, imageTag: ${2##*:}, extraArgs: [${3-}]}
END
}
phase() { kubeadm "$1" init phase "${@:2}" --config=$SETTINGS/kubeadm.yaml; } # NODE ARGUMENT ...

# etcd's own client, with the API server's certificate.
etcdctl() { on_node 1 "$etcdctl" --endpoints="$endpoints" --cacert=$SETTINGS/pki/etcd/ca.crt --cert=$SETTINGS/pki/apiserver-etcd-client.crt \
  --key=$SETTINGS/pki/apiserver-etcd-client.key "$@"; }
# A client in the first member's container, as in the manual.
in_pod() { # BINARY ARGUMENT ...
  kubectl exec etcd-node1 -- "$@" --endpoints="$endpoints" --cacert=$SETTINGS/pki/etcd/ca.crt --cert=$SETTINGS/pki/etcd/healthcheck-client.crt \
    --key=$SETTINGS/pki/etcd/healthcheck-client.key
}

pod_field() { kubectl get "pod/etcd-node$1" --output="jsonpath={$2}"; } # NODE PATH
has_field() { [ "$(pod_field "$1" "$2")" = "$3" ]; } # NODE PATH VALUE
is_ready() { has_field "$1" '.status.containerStatuses[0].ready' true; } # NODE
await_member() { await has_field "$1" '.spec.containers[0].image' "$2" && await is_ready "$1"; } # NODE IMAGE

write() {
  local n
  trap exit TERM
  for ((n = 1; ; n++)); do
    if etcdctl put "ledger/$n" $n &>/dev/null; then echo "$n $EPOCHSECONDS" >>"$work/ledger"; fi
    sleep 0.2
  done
}
has_written() { [ "$(wc -l <"$work/ledger")" -ge "$1" ]; }
has_equal_hashes() {
  local revision
  revision=$(etcdctl get health --write-out=fields | awk '$1 == "\"Revision\"" {print $3}')
  etcdctl endpoint hashkv --rev="$revision" >"$work/hashes" && [ "$(cut -d, -f2 "$work/hashes" | uniq | wc -l)" = 1 ]
}

check() { # STEP
  local node lost
  await has_written $(($(wc -l <"$work/ledger") + 10))
  cut -d' ' -f1 "$work/ledger" | sort >"$work/acknowledged"
  await etcdctl get --prefix ledger/ --print-value-only
  lost=$(sort "$work/await.log" | comm -23 "$work/acknowledged" -)
  [ -z "$lost" ] || fail "$1: acknowledged writes are lost: $lost"
  await has_equal_hashes
  for node in 1 2 3; do equal "$1: restarts on node$node" 0 "$(pod_field $node "$RESTARTS")"; done
  report "$1: all $(wc -l <"$work/acknowledged") acknowledged writes are there, with equal hashes and no restart ($SECONDS s)"
}

# As after `kubeadm init` and two `kubeadm join`: each member's --initial-cluster ends with itself.
start_etcd() {
  local node members="" state=new
  for node in 1 2 3; do
    members+=${members:+,}node$node=https://$(address $node):2380
    configure $node "$etcd_image" "{name: initial-cluster, value: \"$members\"}, {name: initial-cluster-state, value: $state}"
    if [ $node != 1 ]; then
      install -D --mode=600 --target-directory="$(settings $node)/pki/etcd" "$(settings 1)"/pki/etcd/ca.*
      await etcdctl member add node$node --peer-urls="${members##*=}"
    fi
    phase $node certs all
    equal "owner and mode of kubeadm's key" "0 600" "$(stat --format='%u %a' "$(settings $node)/pki/etcd/peer.key")"
    phase $node etcd local
    await_member $node "$etcd_image"
    endpoints+=${endpoints:+,}https://$(address $node):2379 state=existing
  done
}

# What `kubeadm upgrade` and `kubeadm join` expect of a control plane node. Patches reduce its other static pods to a container that does nothing.
prepare_upgrades() {
  local node component
  for component in kube-apiserver kube-controller-manager kube-scheduler; do
    echo "spec: {volumes: null, containers: [{name: $component, image: 'quorate.local/pause:1'}]}" >"$work/patches/$component+merge.yaml"
  done
  for node in 1 2 3; do
    phase $node control-plane all
    cp "$QUORATE_LOCAL_DIR/pki/admin.kubeconfig" "$(settings $node)/admin.conf"
    cp "$(settings $node)"/kubelet.{kubeconfig,conf}
    kubectl annotate node/node$node kubeadm.alpha.kubernetes.io/cri-socket=unix:///run/containerd/containerd.sock >/dev/null
  done
  kubectl create configmap cluster-info --namespace=kube-public >/dev/null
  kubectl create configmap kubelet-config --from-literal=kubelet=$'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration' >/dev/null
}
set_cluster_image() { configure 1 "$1" && phase 1 upload-config kubeadm; } # IMAGE
upgrade() { kubeadm "$1" upgrade node phase control-plane --patches="$work/patches" --certificate-renewal=false; } # NODE

# The kubelet ignores the hidden file, and never sees a partial manifest.
edit() { # NODE SED-SCRIPT
  sed "$2" "$(manifest "$1")" >"$(settings "$1")/manifests/.edited"
  mv "$(settings "$1")/manifests/.edited" "$(manifest "$1")"
}
set_image() { edit "$1" "s,image: .*,image: $2,"; } # NODE IMAGE

patch_startup_probe() { # NODE FAILURE-THRESHOLD
  echo "spec: {containers: [{name: etcd, startupProbe: {failureThreshold: $2}}]}" >"$work/patches/etcd+strategic.yaml"
  phase "$1" etcd local
  rm "$work/patches/etcd+strategic.yaml"
  await has_field "$1" '.spec.containers[0].startupProbe.failureThreshold' "$2"
}
was_killed_by_probe() { kubectl events --for="pod/etcd-node$1" | grep 'failed startup probe' && ! has_field "$1" "$RESTARTS" 0; } # NODE

# A member that cannot reach its peers does not finish its conversion, so a shortened startup probe kills it. The manual's patch then gives it time.
convert_slowly() { # NODE
  on_node "$1" nft 'add table ip slow; add chain ip slow out {type filter hook output priority 0;}
    add rule ip slow out tcp dport 2380 drop; add rule ip slow out tcp sport 2380 drop'
  configure "$1" "$quorate_image"
  patch_startup_probe "$1" 1
  await was_killed_by_probe "$1"
  ! is_ready "$1" || fail "node$1 is ready before its conversion"
  on_node "$1" nft delete table ip slow
  patch_startup_probe "$1" 360
}

go_back() { # NODE
  edit "$1" "s,image: .*,image: $etcd_image,; /^spec:/a\\
  initContainers:\\
  - name: revert\\
    image: $quorate_image\\
    command: [quorate, revert-to-etcd, --data-dir=/var/lib/etcd]\\
    volumeMounts: [{name: etcd-data, mountPath: /var/lib/etcd}]"
}

# kubeadm removes the member and its data, adds a learner with the cluster's image, and promotes it.
rejoin() { # NODE
  kubeadm "$1" reset phase remove-etcd-member
  rm "$(manifest "$1")"
  kubectl wait "pod/etcd-node$1" --for=delete --timeout=${TIMEOUT}s >/dev/null
  # The kubelet may have restarted the member. A full reset stops it first.
  rm -rf "$QUORATE_LOCAL_DIR/nodes/$1/etcd"
  cat >"$(settings "$1")/join.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: JoinConfiguration
controlPlane: {localAPIEndpoint: {advertiseAddress: $(address "$1")}}
nodeRegistration: {name: node$1, criSocket: "unix:///run/containerd/containerd.sock"}
discovery: {file: {kubeConfigPath: /etc/kubernetes/admin.conf}}
END
  kubeadm "$1" join phase etcd-join --config=$SETTINGS/join.yaml
}

kubeadm=$(type -P "${KUBEADM:-kubeadm}") || fail "kubeadm is missing: run scripts/clients.sh --long"
etcd=$(type -P "${ETCD:-etcd-3.6}") || fail "etcd is missing: run scripts/tools.sh etcd-3.6"
etcdctl=$(type -P etcdctl) kubernetes_version=$("$kubeadm" version --output=short) endpoints=""
archive=${1:-$QUORATE_CACHE/images-dev/quorate-kubeadm.tar}
[ $# -gt 0 ] || "$here/image.sh" --profile dev --output "${archive%/*}" quorate-kubeadm
quorate_image=$(tar -xOf "$archive" manifest.json | grep -o '[^"]*/etcd:[^"]*' | sed -n 1p)
etcd_image=quorate.local/etcd:$("$etcd" --version | sed -n 's/^etcd Version: //p')-0

mkdir "$work/patches"
ln -s "$etcd" "$work/etcd"
"$here/image/rootfs.sh" "$work/root" "$work/etcd"
quorate-local pack --root="$work/root" --reference="$etcd_image" --user=0:0 --output="$work/etcd.tar" --entrypoint /usr/bin/etcd
quorate-local up --nodes 3
quorate-local load "$work/etcd.tar" "$archive"
start_etcd
prepare_upgrades
touch "$work/ledger"
write &
writer=$!
check "$etcd_image"
members=$(etcdctl member list)

set_image 1 "$quorate_image"
await_member 1 "$quorate_image"
in_pod etcdctl endpoint health
check "node1 by editing its manifest"

convert_slowly 2
await_member 2 "$quorate_image"
check "node2 after a kill by a shortened startup probe"

go_back 2
await_member 2 "$etcd_image"
check "node2 back to etcd"

phase 2 etcd local
await_member 2 "$quorate_image"
check "node2 by kubeadm init phase etcd local"

set_cluster_image "$quorate_image"
upgrade 3
printed 'Component "etcd" upgraded successfully'
await_member 3 "$quorate_image"
check "node3 by kubeadm upgrade"

in_pod quoratectl migrate check
in_pod quoratectl migrate finalize
check finalized

# kubeadm does not go back to an etcd with a lower version.
set_cluster_image "$etcd_image"
upgrade 2
printed "Skipping etcd upgrade"
# This rewrites the manifest that was edited, and restarts its member.
set_cluster_image "$quorate_image"
upgrade 1
printed 'Component "etcd" upgraded successfully'
await_member 1 "$quorate_image"
check "later runs of kubeadm upgrade"
equal members "$members" "$(etcdctl member list)"

rejoin 3
await_member 3 "$quorate_image"
equal voters 3 "$(etcdctl member list | grep -c ', false$')"
check "node3 after kubeadm reset and join"

report "all steps pass, and writes paused for at most $(awk 'NR > 1 && $2 - last > most {most = $2 - last} {last = $2} END {print most}' "$work/ledger") s ($SECONDS s)"
