#!/usr/bin/env bash
# Renders charts/etcd-compatible as a subchart, and checks its names, its settings and the values that it rejects. Needs only helm, or $HELM.
# What depends on a running cluster is in scripts/test-etcd-chart-live.sh.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."
PATH=$QUORATE_CACHE/tools/bin:$PATH
helm=${HELM:-helm}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
passed=0 failed=0 output="" flags=()

mkdir -p "$work"/shop/{charts,templates}
cp -R charts/etcd-compatible "$work/shop/charts/"
printf 'apiVersion: v2\nname: shop\nversion: 1.0.0\ndependencies: [{name: etcd-compatible, alias: etcd, version: "*"}]\n' >"$work/shop/Chart.yaml"
# APISIX's chart finds the Secret like this. Generating a JWT key takes seconds, so most cases use simple tokens.
echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: parent}, data: {found: {{ include "common.names.fullname" .Subcharts.etcd }}}}' \
  >"$work/shop/templates/parent.yaml"
echo 'etcd: {auth: {token: {type: simple}}}' >"$work/shop/values.yaml"

verdict() { # STATUS COMPLAINT
  if [ "$1" = 0 ]; then
    passed=$((passed + 1))
  else
    failed=$((failed + 1))
    printf 'error: with %s: %s\n' "${flags[*]:-the defaults}" "$2"
  fi
}
try() {
  flags=("$@")
  output=$("$helm" template "${release:-shop}" "$work/shop" --namespace=prod "$@" 2>&1)
}
render() { if try "$@"; then verdict 0; else verdict 1 "$output"; fi; } # FLAG ...
render_yaml() { cat >"$work/values.yaml" && render --values="$work/values.yaml"; }
has() { for text; do if [[ $output == *"$text"* ]]; then verdict 0; else verdict 1 "expected $text"; fi; done; }
lacks() { for text; do if [[ $output != *"$text"* ]]; then verdict 0; else verdict 1 "did not expect $text"; fi; done; }
variable() { has "{name: $1, value: \"$2\"}"; }
rejects() { # TEXT VALUE ...
  local values=("${@:2}")
  if try "${values[@]/#/--set=etcd.}"; then verdict 1 "expected a failure"; else has "etcd-compatible" "$1"; fi
}

if output=$("$helm" lint --strict charts/etcd-compatible --set auth.token.type=simple 2>&1); then verdict 0; else verdict 1 "$output"; fi

# Names.
render --set etcd.auth.token.type=jwt,etcd.replicaCount=2
has $'kind: '{Service,Secret,StatefulSet}$'\nmetadata:\n  name: "shop-etcd"\n' 'name: "shop-etcd-headless"' 'name: "shop-etcd-jwt-token"' 'found: shop-etcd}' \
  'etcd-root-password: ' '"jwt-token.pem":' '{name: data, mountPath: /bitnami/etcd}' '"runAsUser":1001' '"fsGroup":1001' 'image: "quorate:' \
  'shop-etcd-1=http://shop-etcd-1.shop-etcd-headless.prod.svc.cluster.local:2380"' 'initial-cluster-state: "new"' '"user","add","root"' '"auth","enable"'
variable ETCD_DATA_DIR /bitnami/etcd/data
lacks helm.sh/hook NetworkPolicy kubectl
has '"quorate.io/chart":"etcd-compatible"' 'mixed-cluster: "true"' 'name: QUORATE_MIXED_CLUSTER, valueFrom'
release=my-etcd render
has 'name: "my-etcd-headless"'
render --set etcd.fullnameOverride=store
has 'name: "store-headless"' 'found: store}'
output=$("$helm" template shop charts/etcd-compatible --set auth.rbac.create=false)
has 'name: "shop-etcd-headless"'

# The values of real parent charts.
render --values=e2e/bitnami/values/milvus.yaml
has 'replicas: 3' 'storage: "10Gi"' '{"name":"ETCD_QUOTA_BACKEND_BYTES","value":"4294967296"}'
variable ETCD_AUTO_COMPACTION_RETENTION 1000
has '"path":"/readyz/linearizable_read"'
lacks milvusdb 'kind: '{Secret,Job,PodDisruptionBudget} storageClassName
render --values=e2e/bitnami/values/apisix.yaml
has 'securityContext: {"fsGroup":1001,"runAsUser":1001}'
lacks bitnami/etcd: latest 'kind: Secret' readOnlyRootFilesystem
render --values=e2e/bitnami/values/mayastor.yaml
has 'storageClassName: "mayastor-etcd-localpv"' '"openebs.io/logging":"true"' '[chown, -R, "1001:1001", /bitnami/etcd]' requiredDuringScheduling
variable ETCD_AUTO_COMPACTION_RETENTION 100
lacks nodePort

# Settings.
render --set etcd.auth.rbac.existingSecret=login,etcd.auth.rbac.existingSecretPasswordKey=word
has '{"key":"word","name":"login"}'
lacks 'kind: Secret'
render --set etcd.initialClusterState=existing,etcd.replicaCount=3
has 'initial-cluster-state: "existing"'
lacks 'kind: Job'
render --set=etcd.auth.client.{secureTransport=true,enableAuthentication=true,existingSecret=certs,certFilename=tls.crt}
variable ETCD_CERT_FILE /opt/bitnami/etcd/certs/client/tls.crt
variable ETCD_CLIENT_CERT_AUTH true
has 'secretName: "certs"' --cacert=/opt/bitnami/etcd/certs/client/ca.crt tcpSocket
lacks httpGet
render --set=etcd.service.{type=NodePort,port=12379,nodePorts.client=31379,clientPortNameOverride=grpc}
has $'- name: "grpc"\n      port: 12379\n      targetPort: client\n      nodePort: 31379'
render --set=etcd.metrics.{enabled,useSeparateEndpoint,podMonitor.enabled}=true --set etcd.resourcesPreset=small,etcd.persistence.storageClass=-
has '"prometheus.io/port":"9090"' 'kind: PodMonitor' '- port: metrics' '"memory":"768Mi"' 'storageClassName: ""'
render --set global.imageRegistry=example.org,global.imagePullSecrets[0]=pull,etcd.quorate.image.digest=sha256:0a,etcd.networkPolicy.allowExternal=false
has 'image: "example.org/quorate@sha256:0a"' '[{"name": "pull"}]' '{matchLabels: {"shop-etcd-client":"true"}}'
render --api-versions=security.openshift.io/v1
lacks runAsUser fsGroup
render --set etcd.persistence.enabled=false,etcd.auth.rbac.create=false
has '{name: data, emptyDir: {}}'
lacks volumeClaimTemplates

# Values stay text, templates in them are evaluated, and large numbers keep their digits.
render_yaml <<'YAML'
etcd:
  note: "a\"\n---\nkind: Injected"
  autoCompactionRetention: 10000000
  initialClusterToken: "$(QUORATECTL_PASSWORD)\nkind: Injected"
  priorityClassName: "a\nkind: Injected"
  auth: {rbac: {rootPassword: 12345678}}
  podAnnotations: {note: "{{ .Values.note }}", count: 3}
  commonLabels: {release: "{{ .Release.Name }}"}
  persistence: {storageClass: "a\nkind: Injected"}
  resources: {limits: {memory: 1Gi}}
  tolerations: "- key: {{ .Release.Name }}"
  extraEnvVars: [{name: ETCD_QUOTA_BACKEND_BYTES, value: 8589934592}, {name: ETCD_LOG_LEVEL, value: warn}]
  sidecars: [{name: sidecar, image: "{{ .Values.note }}"}]
  extraDeploy: [{apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-extra"}}]
YAML
lacks $'\nkind: Injected' '{name: ETCD_LOG_LEVEL'
variable ETCD_AUTO_COMPACTION_RETENTION 10000000
# shellcheck disable=SC2016  # Kubernetes's syntax
has '"$$(QUORATECTL_PASSWORD)\nkind: Injected"' '"note":"a\"\n---\nkind: Injected"' '"count":"3"' '"release":"shop"' '"value":"8589934592"' \
  "\"$(printf 12345678 | base64)\"" 'tolerations: [{"key":"shop"}]' '{"limits": {"memory": "1Gi"}}' shop-extra

# Values that the chart cannot honour.
for value in {disasterRecovery,startFromSnapshot,defrag,diagnosticMode}.enabled {configuration,existingConfigmap,command,args,lifecycleHooks,statefulset}; do
  rejects "$value is not supported" "$value=true"
done
rejects "replicaCount must be a number" replicaCount=0
rejects "replicaCount must be a number" replicaCount=three
rejects "quorate.takeover must be auto, rolling or swap" quorate.takeover=true
rejects "autoCompactionMode must be" autoCompactionMode=daily
rejects "autoCompactionRetention must be" autoCompactionRetention=1d
rejects "auth.rbac.create must be true or false" auth.rbac.create=no
rejects "auth.client.certFilename must be" auth.client.certFilename=../key
rejects "service.port must be a port" service.port=http
rejects "Set quorate.image.repository" image.repository=example.org/quorate
rejects "podManagementPolicy must be Parallel" podManagementPolicy=OrderedReady replicaCount=3
rejects "requires replicaCount=1" persistence.enabled=false replicaCount=3
rejects "requires auth.rbac.create=false" persistence.enabled=false
rejects "requires auth.rbac.create=true" auth.rbac.create=false auth.rbac.allowNoneAuthentication=false
rejects "requires existingSecret or useAutoTLS" auth.client.secureTransport=true
rejects "requires secureTransport=true" auth.peer.enableAuthentication=true
rejects "must not set ETCD_DATA_DIR" 'extraEnvVars[0].name=ETCD_DATA_DIR'
rejects "Use initialClusterState" 'extraEnvVars[0].name=ETCD_INITIAL_CLUSTER_STATE'
rejects "runs a shell" 'customReadinessProbe.exec.command[0]=/bin/bash'
rejects "expected a map or a list" tolerations=text
rejects "Set volumePermissions.image.tag" volumePermissions.enabled=true volumePermissions.image.repository=bitnamilegacy/os-shell

render --set etcd.networkPolicy.allowExternalEgress=false
has 'name: "shop-etcd-jobs"' '"app.kubernetes.io/name":"etcd-job"'
variable QUORATE_REPLACE_LOST_MEMBER "/usr/bin/quoratectl --user=root"

# The choice of the takeover, with a stand-in for what Helm would find in the cluster. A parent's definition replaces the subchart's.
finds() { # FIELDS
  printf '{{ define "etcd-compatible.live" }}{"exists": true, "isForeign": true, "hasVolumes": true, "ready": 3, "volumes": 0, "uid": "1",
    "etcdImage": "bitnami/etcd:3", "etcdNode": "n1", %s}{{ end }}' "$1" >"$work/shop/templates/_live.tpl"
}
takeover() { render --is-upgrade --set=etcd.replicaCount=3 "${@/#/--set=etcd.}"; } # VALUE ...
rolls() { takeover "$@" && has 'kind: Role' --cascade=orphan 'quorate.io/placeholder' 'mixed-cluster: "true"'; }
swaps() { # REASON VALUE ...
  takeover "${@:2}"
  has 'quorate.io/placeholder' 'mixed-cluster: "false"'
  lacks 'kind: Role' kubectl
  rejects "$1" replicaCount=3 "${@:2}" quorate.takeover=rolling
}
finds '"members": 3, "rbac": true, "hasRoot": true'
rolls
has 'image: registry.k8s.io/kubectl:v' 'image: bitnami/etcd:3' 'resourceNames: ["shop-etcd-0","shop-etcd-1","shop-etcd-2"]' '"quorate.io/chart=etcd-compatible"]'
has 'swap-wait: 5s' 'name: QUORATE_SWAP_WAIT, valueFrom'
rolls quorate.takeover=rolling updateStrategy.rollingUpdate.partition=2
has 'swap-wait: 8760h'
swaps "maxUnavailable is not 1" updateStrategy.rollingUpdate.maxUnavailable=2
swaps "auth.client.secureTransport differs" auth.client.{secureTransport,useAutoTLS}=true
swaps "auth.token.type differs" auth.token.{type=jwt,privateKey.existingSecret=key}
takeover quorate.takeover=swap
has 'mixed-cluster: "false"'
lacks 'kind: Role'
finds '"members": 3'
swaps "not configured for authentication"
finds '"members": 2'
swaps "fewer than three members" replicaCount=2 auth.rbac.create=false
# Members that already run Quorate would reject a swap.
finds '"members": 3, "hasQuorate": true'
takeover quorate.takeover=swap auth.rbac.create=false
has 'mixed-cluster: "true"'
rm "$work/shop/templates/_live.tpl"

# A real Bitnami chart in the same release keeps its own helpers.
mkdir -p "$work"/shop/charts/kafka/charts/common/templates
printf 'apiVersion: v2\nname: kafka\nversion: 1.0.0\n' >"$work/shop/charts/kafka/Chart.yaml"
printf 'apiVersion: v2\nname: common\nversion: 1.0.0\n' >"$work/shop/charts/kafka/charts/common/Chart.yaml"
echo '{{ define "common.names.fullname" }}theirs{{ end }}' >"$work/shop/charts/kafka/charts/common/templates/_names.tpl"
render
has 'found: theirs}' 'name: "shop-etcd"'

# In the format that scripts/stages.sh counts.
echo "test result: $([ $failed = 0 ] && echo ok || echo FAILED). $passed passed; $failed failed; finished in $SECONDS s"
[ $failed = 0 ]
