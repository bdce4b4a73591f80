#!/usr/bin/env bash
# Runs charts/etcd-compatible as a subchart on a three-node Kubernetes, with the procedures of docs/bitnami.md. A client writes throughout, and every write that
# was acknowledged must be there at the end. e2e/bitnami/stand-in plays Bitnami's chart, with a real etcd. Needs root.
#
#   scripts/test-etcd-chart-live.sh [install|takeover|milvus|apisix|mayastor|tls ...]
#
# BINARIES is the directory with quorate, quoratectl and quorate-local (default: the dev build). ETCD and HELM select other versions of these two.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
PATH=${BINARIES:-$(profile_dir dev)}:$QUORATE_CACHE/tools/bin:$PATH
# The caller's settings must not direct this test at a real cluster.
unset "${!HELM_KUBE@}" HELM_NAMESPACE
work=$(realpath "$(mktemp -d)")
export QUORATE_LOCAL_DIR=$work/kubernetes KUBECONFIG=$work/kubernetes/kubeconfig
# Each scenario has a namespace, with the release "shop".
namespace=default
# The limit of every wait: the kubelet's backoff can delay a pod by minutes on a busy machine.
TIMEOUT=300
# The longest pause of the writer in a rolling takeover, in seconds. A leader election can make two writes time out, after 3 s each.
PAUSE_MAX=10

report() { printf 'test-etcd-chart-live: %s: %s\n' "$namespace" "$*"; }
fail() { report "$*" >&2; exit 1; }
kubectl() { command kubectl --namespace="$namespace" "$@"; }
helm() { command "${HELM:-helm}" --namespace="$namespace" "$@"; }
stop() {
  if [ $? != 0 ] && [ -e "$KUBECONFIG" ]; then
    kubectl get pods,jobs,pvc || true
    kubectl events --types=Warning | tail -20 || true
    kubectl logs --selector=app.kubernetes.io/name=etcd --prefix --tail=8 || true
    kubectl logs --selector=app.kubernetes.io/component=etcd-takeover --all-containers --tail=30 || true
  fi >&2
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

rejected() { # TEXT COMMAND ...: it must fail, and print the text
  local output
  if output=$("${@:2}" 2>&1); then fail "expected a failure with \"$1\": ${*:2}"; fi
  [[ $output == *"$1"* ]] || fail "expected \"$1\", found: $output"
}

equal() { [ "$2" = "$3" ] || fail "$1: expected $2, found $3"; } # WHAT EXPECTED FOUND

pack() { # NAME USER WORKDIR BINARY ...: loads an image, whose entry point is the first binary
  "$here/image/rootfs.sh" "$work/root" "${@:4}"
  [ "$1" != quorate ] || strip --strip-debug "$work"/root/usr/bin/*
  quorate-local pack --root="$work/root" --reference="docker.io/library/$1:test" --user="$2" --working-folder="$3" --output="$work/image.tar" \
    --entrypoint "/usr/bin/${4##*/}"
  quorate-local load "$work/image.tar"
}

# The parent chart before and after the switch. The two differ in one dependency.
parent() { # NAME CHART DEPENDENCY
  mkdir -p "$work/$1/charts"
  cp -R "$2" "$work/$1/charts/"
  printf 'apiVersion: v2\nname: shop\nversion: 1.0.0\ndependencies: [{%s, version: "*"}]\n' "$3" >"$work/$1/Chart.yaml"
  echo 'etcd: {quorate: {image: {tag: test}, kubectlImage: {registry: "", tag: test}}, persistence: {size: 1Gi}, readinessProbe: {periodSeconds: 1}}' \
    >"$work/$1/values.yaml"
}

values=()
deploy() { helm upgrade --install shop "$work/$1" --timeout=${TIMEOUT}s "${values[@]}" "${@:2}" >/dev/null; } # PARENT FLAG ...
has_updated() { kubectl wait statefulset/shop-etcd --for="jsonpath={.status.updatedReplicas}=$1" --timeout=${TIMEOUT}s >/dev/null; } # COUNT
rolled_out() { kubectl rollout status statefulset/shop-etcd --timeout=${TIMEOUT}s >/dev/null; }
pod_ids() { kubectl get pods --selector=app.kubernetes.io/name=etcd --output='jsonpath={.items[*].metadata.uid}'; }
secret() { kubectl get secret "$1" --output="go-template={{index .data \"$2\" | base64decode}}"; }
is_ready() { kubectl wait "${@/#/pod/shop-etcd-}" --for=condition=Ready --timeout=0; } # ORDINAL ...

# etcd's own client, through the Service.
etcdctl() { kubectl exec client -- etcdctl --dial-timeout=20s --command-timeout=20s "${login[@]}" "$@"; }
needs_login() { (login=() && rejected "user name is empty" etcdctl get ledger/1); }
member_id() { etcdctl member list | sed -n "s/, .*, http:..shop-etcd-$1\\..*:2380, .*//p"; } # ORDINAL
peer_url() { echo "http://shop-etcd-$1.shop-etcd-headless.$namespace.svc.cluster.local:2380"; }

# The client's log is the ledger: it has the number of each acknowledged write, and "failed" for each other one. With the Secret "certificates", it uses mTLS.
start_client() { # [PASSWORD]
  login=(${1:+--user=root "--password=$1"})
  local env=(--env=ETCDCTL_ENDPOINTS=shop-etcd:2379)
  if kubectl get secret/certificates &>/dev/null; then
    env=(--env=ETCDCTL_{ENDPOINTS=https://shop-etcd:2379,CACERT=/certs/ca.crt,CERT=/certs/cert.pem,KEY=/certs/key.pem})
  fi
  local mount='{"spec": {"volumes": [{"name": "certs", "secret": {"secretName": "certificates", "optional": true}}],
    "containers": [{"name": "client", "volumeMounts": [{"name": "certs", "mountPath": "/certs"}]}]}}'
  # shellcheck disable=SC2016  # expanded in the pod
  local loop='for ((n = 1; ; n++)); do etcdctl --{dial,command}-timeout=3s "$@" put ledger/$n $n &>/dev/null && echo $n || echo failed; sleep 0.1; done'
  # Kubernetes turns $$ into $.
  kubectl run client --image=stand-in:test --restart=Never "${env[@]}" --override-type=strategic --overrides="$mount" --command -- \
    bash -c "$loop" client "${login[@]//\$/\$\$}" >/dev/null
  kubectl wait pod/client --for=condition=Ready --timeout=${TIMEOUT}s >/dev/null
}
ledger() { kubectl logs client | sed /failed/d; }
acknowledged() { ledger | wc -l; }
has_written() { [ "$(acknowledged)" -ge "$1" ]; }
check_ledger() { # STEP
  await has_written $(($(acknowledged) + 5))
  ledger | sort >"$work/acknowledged"
  await etcdctl get --prefix ledger/ --print-value-only
  local lost
  lost=$(sort "$work/await.log" | comm -23 "$work/acknowledged" -)
  [ -z "$lost" ] || fail "$1: acknowledged writes are lost: $lost"
  report "$1: all $(wc -l <"$work/acknowledged") acknowledged writes are there ($SECONDS s)"
}

# Reports what the writer has seen since `start_measuring`.
start_measuring() { await has_written $(($(acknowledged) + 2)) && first_line=$(kubectl logs client | wc -l); }
measure() { # STEP [LONGEST-PAUSE]
  await has_written $(($(acknowledged) + 2))
  kubectl logs client --timestamps | tail --lines="+$first_line" >"$work/writes"
  local pause
  pause=$(sed '/failed/d; s/ .*//' "$work/writes" | date --file=- +%s.%N |
    awk 'NR > 1 && $1 - last > pause {pause = $1 - last} {last = $1} END {printf "%.1f", pause}')
  report "$1: $(grep --count failed "$work/writes") of $(wc -l <"$work/writes") writes failed, and the longest pause was $pause s"
  [ "${pause%.*}" -lt "${2:-$TIMEOUT}" ] || fail "$1: the writer saw an outage"
}

# Starts over in the same namespace.
remove_release() {
  kubectl delete pod/client --now --ignore-not-found >/dev/null
  helm uninstall shop --wait --ignore-not-found >/dev/null
  kubectl delete pvc --all >/dev/null
}

lose_volume() { # ORDINAL
  kubectl delete "pvc/data-shop-etcd-$1" "pod/shop-etcd-$1" >/dev/null
  await is_ready "$1"
}

runs_quorate() {
  local pod
  for pod in $(kubectl get pods --selector=app.kubernetes.io/component=etcd --output=name); do
    kubectl exec "$pod" --container=etcd -- quorate --version >/dev/null
  done
}

quoratectl() { kubectl exec "shop-etcd-$1" --container=etcd -- quoratectl --command-timeout=20s "${ctl_flags[@]}" "${@:2}"; } # ORDINAL ARGUMENT ...

# The hash of a member that has just started may not be available yet.
has_members() { # ETCD-MEMBERS QUORATE-MEMBERS: of a mixed cluster, with equal hashes
  local output
  output=$(quoratectl 2 migrate check) || true
  echo "$output"
  [ "$(grep --count ', etcd .*, hash equal' <<<"$output") $(grep --count ', Quorate .*, hash equal' <<<"$output")" = "$1 $2" ]
}

# Each pod was created after the previous one had become ready, and the writer saw no outage.
check_rolling() { # STEP
  has_updated 3
  await is_ready 0 1 2
  measure "$1" $PAUSE_MAX
  kubectl get pods shop-etcd-{2,1,0} \
    --output='jsonpath={range .items[*]}{.metadata.creationTimestamp}{"\n"}{.status.conditions[?(@.type=="Ready")].lastTransitionTime}{"\n"}{end}' |
    sort --check || fail "$1: the pods were not replaced one at a time"
  check_ledger "$1"
}

finalize() {
  await has_members 0 3
  start_measuring
  quoratectl 0 migrate finalize >/dev/null
  await is_not_mixed
  measure finalizing $PAUSE_MAX
  check_ledger finalizing
}
is_not_mixed() { quoratectl 0 migrate check | grep -F "is not mixed"; }

scenario_install() {
  local password=$'-a:b "c" $(MY_POD_NAME) \'d\' {{e}} #f' before
  printf %s "$password" >"$work/password"
  values=(--set etcd.replicaCount=3 --set-file "etcd.auth.rbac.rootPassword=$work/password")
  deploy after --wait
  start_client "$password"
  needs_login
  check_ledger installation
  lose_volume 2
  check_ledger "lost PVC before any upgrade"

  before=$(pod_ids)
  deploy after --wait
  rolled_out
  equal "pods after an upgrade without changes" "$before" "$(pod_ids)"
  equal "Jobs after an upgrade" "" "$(kubectl get jobs --output=name)"
  rejected "the cluster has 3 members" deploy after --set etcd.replicaCount=5
  rejected "peer URLs would change" deploy after --set etcd.auth.peer.secureTransport=true,etcd.auth.peer.useAutoTLS=true
  rejected "does not disable it" deploy after --set etcd.auth.rbac.create=false
  rejected "differs from the Secret" helm upgrade shop "$work/after" --set etcd.replicaCount=3,etcd.auth.rbac.rootPassword=other

  values+=(--set etcd.autoCompactionRetention=1h)
  deploy after
  rolled_out
  [ "$before" != "$(pod_ids)" ] || fail "the rolling update replaced no pod"
  check_ledger "rolling update"
  kubectl delete pods --selector=app.kubernetes.io/component=etcd >/dev/null
  await is_ready 0 1 2
  check_ledger "restart of all pods"

  lose_volume 1
  check_ledger "lost PVC"

  before=$(pod_ids)
  await etcdctl member add shop-etcd-3 --learner --peer-urls="$(peer_url 3)"
  kubectl delete statefulset/shop-etcd --cascade=orphan >/dev/null
  deploy after --set etcd.replicaCount=4
  await etcdctl member promote "$(member_id 3)"
  await is_ready 3
  check_ledger "fourth member"
  await etcdctl member remove "$(member_id 3)"
  kubectl delete statefulset/shop-etcd --cascade=orphan >/dev/null
  kubectl delete pod/shop-etcd-3 pvc/data-shop-etcd-3 >/dev/null
  deploy after --wait
  equal "pods after scaling" "$before" "$(pod_ids)"
  check_ledger "three members again"

  kubectl exec --stdin shop-etcd-0 -- quoratectl --user=root --command-timeout=20s user passwd root --interactive=false <<<changed >/dev/null
  kubectl patch secret shop-etcd --patch='{"stringData": {"etcd-root-password": "changed"}}' >/dev/null
  printf changed >"$work/password"
  deploy after
  kubectl rollout restart statefulset/shop-etcd >/dev/null
  rolled_out
  await kubectl exec shop-etcd-0 -- quoratectl --user=root get ledger/1
  report "the password is changed"
}

# With authentication: the rejected upgrades, a rolling takeover that stops halfway, the way back, and a takeover in one step.
scenario_takeover() {
  local password key before members
  values=(--set "etcd.replicaCount=3,etcd.auth.rbac.create=true")
  ctl_flags=(--user=root)
  deploy before --set etcd.removeMemberOnContainerTermination=true --wait
  password=$(secret shop-etcd etcd-root-password) key=$(secret shop-etcd-jwt-token jwt-token.pem)
  start_client "$password"

  rejected "have a preStop hook" deploy after
  start_measuring
  kubectl patch statefulset shop-etcd --type=json --patch='[{"op":"remove","path":"/spec/template/spec/containers/0/lifecycle"}]' >/dev/null
  rolled_out
  measure "rolling restart of etcd, for comparison"
  before=$(pod_ids)
  rejected "the cluster has 3 members" deploy after --set etcd.replicaCount=1
  rejected "auth.token.type differs" deploy after --set etcd.quorate.takeover=rolling,etcd.auth.token.type=simple
  rejected "takeover-check" deploy after # The user root does not exist yet.
  await etcdctl user add "root:$password"
  await etcdctl auth enable
  rejected "pre-upgrade hooks failed" deploy after --set etcd.quorate.image.tag=missing,etcd.image.pullPolicy=Never --timeout=5s
  rejected "pre-upgrade hooks failed" deploy after --set 'etcd.sidecars[0].name=s,etcd.sidecars[0].image=missing,etcd.sidecars[0].imagePullPolicy=Never' --timeout=20s
  equal "etcd's pods after the failed upgrades" "$before" "$(pod_ids)"
  check_ledger etcd

  start_measuring
  deploy after --set etcd.updateStrategy.rollingUpdate.partition=2
  has_updated 1
  await is_ready 0 1 2
  await has_members 2 1
  measure "first member" $PAUSE_MAX
  equal "Jobs of the release" job.batch/shop-etcd-takeover "$(kubectl get jobs --output=name)"
  await kubectl wait pdb/shop-etcd --for='jsonpath={.status.disruptionsAllowed}=1' --timeout=0
  before=$(pod_ids)
  rejected "Forbidden: updates to statefulset spec" helm rollback shop 1
  deploy after --set etcd.updateStrategy.rollingUpdate.partition=2
  # A container restarts with its own image, and a new pod with Quorate's.
  kubectl exec shop-etcd-0 -- bash -c 'kill 1'
  await kubectl wait pod/shop-etcd-0 --for='jsonpath={.status.containerStatuses[0].restartCount}=1' --timeout=0
  await has_members 2 1
  await is_ready 0
  equal "pods after a rollback, another upgrade and a restart of etcd" "$before" "$(pod_ids)"
  lose_volume 1
  await has_members 1 2
  check_ledger "lost PVC in a mixed cluster"
  members=$(etcdctl member list | cut -d, -f1-4)
  start_measuring
  deploy after --wait
  await has_members 0 3
  measure "last member" $PAUSE_MAX

  start_measuring
  kubectl delete statefulset/shop-etcd --cascade=orphan >/dev/null
  deploy before --values=e2e/bitnami/values/revert.yaml --wait
  check_rolling "back to etcd"

  start_measuring
  deploy after --set etcd.quorate.takeover=rolling --wait --render-subchart-notes
  runs_quorate
  check_rolling takeover
  helm get notes shop | grep -F "migrate finalize" >/dev/null || fail "the notes do not mention finalizing"
  equal password "$password" "$(secret shop-etcd etcd-root-password)"
  equal "JWT key" "$key" "$(secret shop-etcd-jwt-token jwt-token.pem)"
  equal members "$members" "$(etcdctl member list | cut -d, -f1-4)"
  needs_login
  kubectl get networkpolicy/shop-etcd >/dev/null

  before=$(pod_ids)
  rejected "Forbidden: updates to statefulset spec" helm rollback shop
  deploy after --wait
  finalize
  equal "pods after a rollback, another upgrade and finalizing" "$before" "$(pod_ids)"
}

# Older versions of Bitnami's chart and of etcd, so the members are swapped. Authentication is enabled after the takeover, and disabled again.
scenario_milvus() {
  values=(--values=e2e/bitnami/values/milvus.yaml --set "etcd.persistence.size=1Gi,etcd.hasComponentLabel=false,etcd.binary=etcd-old")
  deploy before --wait
  start_client
  check_ledger etcd
  kubectl patch statefulset shop-etcd --patch='{"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}}' >/dev/null
  rejected "would delete its PVCs" deploy after
  kubectl patch statefulset shop-etcd --patch='{"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}}' >/dev/null
  await deploy after --dry-run=server
  helm upgrade shop "$work/after" --dry-run=server "${values[@]}" --set etcd.auth.rbac.create=true | grep -F '"user","list"' | grep -vF -- --user=root >/dev/null ||
    fail "nothing checks whether authentication was enabled with etcdctl"
  local before
  before=$(pod_ids)
  rejected "A rolling takeover is not possible" deploy after --set etcd.quorate.takeover=rolling
  equal "etcd's pods after the failed upgrade" "$before" "$(pod_ids)"
  start_measuring
  deploy after --wait
  runs_quorate
  measure swap
  check_ledger swap
  is_not_mixed >/dev/null
  kubectl logs job/shop-etcd-takeover --container=orphan | grep -F "swapped together" >/dev/null || fail "the Job's log does not explain the swap"
  rejected "Forbidden: updates to statefulset spec" helm rollback shop 1
  deploy after
  deploy after --set etcd.auth.rbac.create=true
  rolled_out
  needs_login
  kubectl exec shop-etcd-0 -- quoratectl --user=root --command-timeout=20s auth disable >/dev/null
  kubectl delete statefulset/shop-etcd --cascade=orphan >/dev/null
  deploy after
  rolled_out
  check_ledger "authentication enabled and disabled"
}

# As under Argo CD, where the chart cannot see the cluster: a rolling takeover, and then the swap of a single member.
scenario_apisix() {
  values=(--values=e2e/bitnami/values/apisix.yaml --set etcd.initialClusterState=existing)
  manifests() { helm template shop "$work/$1" "${values[@]}" "${@:2}"; }
  sync() { manifests "$@" | kubectl apply --filename=- >/dev/null; }
  sync before
  await is_ready 0 1 2
  start_client
  rejected "Forbidden: updates to statefulset spec" sync after
  start_measuring
  kubectl delete statefulset/shop-etcd --cascade=orphan >/dev/null
  rejected "lack the labels" deploy after --dry-run=server
  kubectl label pods shop-etcd-{0,1,2} app.kubernetes.io/component=etcd quorate.io/chart=etcd-compatible >/dev/null
  sync after
  check_rolling takeover
  finalize
  manifests after | kubectl delete --filename=- >/dev/null
  remove_release

  values=(--values=e2e/bitnami/values/apisix.yaml --set etcd.replicaCount=1)
  sync before
  await is_ready 0
  start_client
  check_ledger etcd
  rejected "fewer than three members" deploy after --dry-run=server --set etcd.quorate.takeover=rolling
  kubectl delete statefulset/shop-etcd --cascade=foreground >/dev/null
  sync after
  await is_ready 0
  runs_quorate
  check_ledger "swap of one member"
  rejected "Forbidden: updates to statefulset spec" sync after --set etcd.replicaCount=3
}

# One member on each node, with the labels of an old chart, and an upgrade that is interrupted after its hooks. Then a new release on the PVCs of the
# uninstalled one.
scenario_mayastor() {
  values=(--values=e2e/bitnami/values/mayastor.yaml --set "etcd.persistence.size=1Gi,etcd.persistence.storageClass=,etcd.hasComponentLabel=false"
    --set "etcd.volumePermissions.image.repository=stand-in,etcd.volumePermissions.image.tag=test")
  deploy before --wait
  start_client
  check_ledger etcd
  local before
  before=$(pod_ids)
  rejected "pre-upgrade hooks failed" deploy after --set etcd.volumePermissions.image.tag=missing,etcd.volumePermissions.image.pullPolicy=Never --timeout=20s
  equal "etcd's pods after the failed upgrade" "$before" "$(pod_ids)"
  equal "allowed disruptions" 1 "$(kubectl get pdb/shop-etcd --output='jsonpath={.status.disruptionsAllowed}')"
  start_measuring
  rejected "interruption" deploy after --values=e2e/bitnami/values/interruption.yaml
  equal "owner of etcd's pod" "" "$(kubectl get pod/shop-etcd-0 --output='jsonpath={.metadata.ownerReferences}')"
  equal "etcd's pods after the interrupted upgrade" "$before" "$(pod_ids)"
  deploy after --wait
  runs_quorate
  check_rolling takeover
  equal "initial cluster state" existing "$(kubectl get configmap/shop-etcd-members --output='jsonpath={.data.initial-cluster-state}')"
  helm uninstall shop --wait >/dev/null
  deploy after --wait
  check_ledger reinstallation
  finalize
}

# A rolling takeover and an installation, with mTLS and with automatic TLS. Then a swap that the values request.
scenario_tls() {
  local names="DNS:*.shop-etcd-headless.$namespace.svc.cluster.local,DNS:shop-etcd"
  (
    cd "$work"
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=member -CA ca.crt -CAkey ca.key -keyout key.pem -out cert.pem \
      -addext "subjectAltName=$names" -addext basicConstraints=critical,CA:false
  ) 2>/dev/null
  kubectl create secret generic certificates --from-file="$work"/{ca.crt,cert.pem,key.pem} >/dev/null
  local certs=/opt/bitnami/etcd/certs/client
  local mtls=(--set=etcd.replicaCount=3 --set=etcd.auth.{client,peer}.{secureTransport=true,enableAuthentication=true,existingSecret=certificates})
  values=("${mtls[@]}" --set etcd.auth.rbac.create=false)
  ctl_flags=(--endpoints=https://127.0.0.1:2379 --insecure-skip-tls-verify "--cert=$certs/cert.pem" "--key=$certs/key.pem")
  deploy before --wait
  start_client
  start_measuring
  deploy after --wait
  check_rolling "takeover with mTLS"
  finalize
  remove_release

  kubectl create secret generic login --from-literal=word=secret >/dev/null
  values=("${mtls[@]}" --set "etcd.auth.rbac.existingSecret=login,etcd.auth.rbac.existingSecretPasswordKey=word")
  deploy after --wait
  local get=(kubectl exec shop-etcd-0 -- quoratectl --endpoints=https://shop-etcd:2379 "--cacert=$certs/ca.crt" --user=root get key)
  await "${get[@]}" --cert=$certs/cert.pem --key=$certs/key.pem
  rejected "Error: " "${get[@]}"
  grep --quiet "peer sent no certificates" <(kubectl logs --selector=app.kubernetes.io/component=etcd --tail=-1) || fail "no member rejected the client without a certificate"
  lose_volume 1
  report "mTLS works"

  remove_release
  values=(--set=etcd.auth.{client,peer}.{secureTransport=true,useAutoTLS=true} --set "etcd.metrics.enabled=true,etcd.metrics.useSeparateEndpoint=true")
  deploy after --wait
  await kubectl exec shop-etcd-0 -- quoratectl --endpoints=https://shop-etcd:2379 --insecure-skip-tls-verify --user=root auth status
  grep --quiet "Status: true" "$work/await.log" || fail "authentication is not enabled"
  report "automatic TLS works"

  remove_release
  kubectl delete secret/certificates >/dev/null
  values=(--set=etcd.{replicaCount=3,auth.rbac.create=false,auth.peer.{secureTransport,useAutoTLS}=true})
  ctl_flags=()
  deploy before --wait
  start_client
  start_measuring
  deploy after --wait
  check_rolling "takeover with automatic peer TLS"
  await has_members 0 3

  remove_release
  deploy before --wait
  start_client
  start_measuring
  deploy after --set etcd.quorate.takeover=swap --wait
  measure "requested swap"
  check_ledger "requested swap"
  is_not_mixed >/dev/null
}

[ $# -gt 0 ] || set -- install takeover milvus apisix mayastor tls
for scenario; do declare -F "scenario_$scenario" >/dev/null || fail "there is no scenario $scenario"; done
parent before e2e/bitnami/stand-in "name: etcd"
parent after charts/etcd-compatible "name: etcd-compatible, alias: etcd"
quorate-local up --nodes 3
pack quorate 65532:65532 /var/lib/quorate "$(type -P quorate)" "$(type -P quoratectl)"
ln -s "$(type -P "${ETCD:-etcd}")" "$work/etcd"
# The same etcd, which reports an early patch release. The two versions have the same length.
version=$("$work/etcd" --version | sed -n 's/^etcd Version: //p')
LC_ALL=C sed "s/${version//./\\.}/$(sed 's/\.[0-9]$/.0/; s/\.[0-9][0-9]$/.10/' <<<"$version")/g" "$work/etcd" >"$work/etcd-old"
chmod +x "$work/etcd-old"
# shellcheck disable=SC2046  # words on purpose
pack stand-in 1001 / "$work"/etcd{,-old} $(type -P etcdctl bash chmod chown cp mkdir sleep)
# Some builds of kubectl need the dynamic loader, although ldd does not list it. sleep brings it along.
pack kubectl 0 / "$(type -P kubectl)" "$(type -P sleep)"
for namespace; do
  ctl_flags=()
  command kubectl create namespace "$namespace" >/dev/null
  await kubectl get serviceaccount/default
  "scenario_$namespace"
  kubectl delete pod/client --now --ignore-not-found >/dev/null
  command kubectl delete namespace "$namespace" --wait=false >/dev/null
done
echo "test-etcd-chart-live: all scenarios pass: $* ($SECONDS s)"
