#!/usr/bin/env bash
# Runs Kubernetes through `quorate grpc-proxy` with a namespace, and kills each member in turn. No watch cache may be rebuilt.
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/control-plane.sh"

metric() { api 6443 /metrics | awk -v pattern="$1" '$1 ~ pattern {sum += $2} END {print sum + 0}'; }

three_members quorate 127.0.1
await quoratectl --endpoints=$SOURCE endpoint health
start proxy quorate grpc-proxy start --endpoints=$SOURCE --namespace=/tenant
start_api_server 6443 --etcd-servers=http://127.0.0.1:23790 --etcd-compaction-interval=20s
start_controllers 6443
kube 6443 create deployment web --image=none --replicas=1
await has_pods 6443 1
rebuilt=$(metric ^apiserver_watch_cache_initializations_total)

for n in 1 2 3; do
  mapfile -d '' command <"/proc/${pids[quorate$n]}/cmdline"
  kill -9 "${pids[quorate$n]}"
  await kube 6443 scale deployment web --replicas=$((n + 1))
  await has_pods 6443 $((n + 1))
  start "quorate$n" "${command[@]}"
  await quoratectl --endpoints=$SOURCE endpoint health
done

# The cache of secrets has had no event, so only a progress notification lets it serve a consistent list.
served='^apiserver_watch_cache_consistent_read_total.*fallback="false".*resource="secrets".*success="true"'
before=$(metric "$served")
kube 6443 get secrets
[ "$(metric "$served")" -gt "$before" ] || fail "the list was not served from the watch cache"
[ "$(metric ^apiserver_watch_cache_initializations_total)" = "$rebuilt" ] || fail "a watch cache was rebuilt"
[ -z "$(quoratectl --endpoints=$SOURCE get --prefix /registry --keys-only)" ] || fail "keys were written outside the namespace"
