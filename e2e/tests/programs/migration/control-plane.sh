# A Kubernetes control plane without nodes, and a client that records the ConfigMaps whose creation was acknowledged.
echo 'secret,admin,admin,system:masters' >tokens.csv
openssl genrsa -out accounts.key 2048 2>/dev/null
touch ledger failures

api() { curl --silent --show-error --fail --insecure --header 'Authorization: Bearer secret' "https://127.0.0.1:$1$2" "${@:3}"; } # PORT PATH

kubeconfig() { # PORT
  echo "{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: c}}],
    clusters: [{name: c, cluster: {server: 'https://127.0.0.1:$1', insecure-skip-tls-verify: true}}], users: [{name: c, user: {token: secret}}]}"
}

start_api_server() { # PORT FLAG...
  start "api$1" kube-apiserver --secure-port="$1" --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --cert-dir=api \
    --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 --token-auth-file=tokens.csv --authorization-mode=RBAC \
    --service-account-{key,signing-key}-file=accounts.key --service-account-issuer=https://issuer \
    --etcd-compaction-interval=10s --shutdown-watch-termination-grace-period=1s "${@:2}"
  await api "$1" /readyz
  kubeconfig "$1" >"kubeconfig$1"
}

kube() { kubectl --kubeconfig="kubeconfig$1" --cache-dir=kubectl "${@:2}"; } # PORT ARGUMENT...

start_controllers() { # PORT FLAG...
  start controllers kube-controller-manager --kubeconfig="kubeconfig$1" --secure-port=0 --controllers=deployment,replicaset,serviceaccount "${@:2}"
}

has_pods() { [ "$(kube "$1" get pods --no-headers | wc -l)" = "$2" ]; } # PORT COUNT

# Creates ConfigMaps through the API server whose port is in the file `port`, as a load balancer would.
write() {
  local n=0 path=/api/v1/namespaces/default/configmaps
  until [ -e done ]; do
    n=$((n + 1))
    if api "$(cat port)" $path --header 'Content-Type: application/json' --data "{\"metadata\": {\"name\": \"c$n\"}}" >/dev/null; then
      echo "configmap/c$n $EPOCHREALTIME" >>ledger
    else
      echo "c$n" >>failures
    fi
    sleep 0.02
  done
}

# Stops the writer, and checks that the store has every acknowledged ConfigMap.
check_writes() { # PORT
  touch done
  wait "${pids[writer]}"
  kube "$1" get configmaps --output=name | grep '/c[0-9]' | sort >stored
  [ -z "$(cut -d' ' -f1 ledger | sort | comm -23 - stored)" ] || fail "acknowledged ConfigMaps are lost"
}

# Also checks that the watch reported each once.
check_ledger() { # PORT
  check_writes "$1"
  await grep -qx "$(tail -1 ledger | cut -d' ' -f1)" watch.log
  grep '^configmap/c[0-9]' watch.log | sort | diff - stored >&2 || fail "the watch has skipped or repeated events"
  longest_pause ledger
}
