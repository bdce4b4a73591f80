#!/usr/bin/env bash
# Moves Kubernetes from a three-member etcd to a standby under load. No request may fail, and the promotion may cause no list.
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/control-plane.sh"

# The watch caches that were rebuilt, the watches that were ended, and the failed requests to the store.
disruptions() {
  api 6444 /metrics | grep -E '^(apiserver_watch_cache_initializations|apiserver_terminated_watchers|etcd_request_errors)_total'
}

start_source
start_api_server 6443 --etcd-servers=$SOURCE
start_controllers 6443
kube 6443 create deployment web --image=none --replicas=3
await has_pods 6443 3
echo 6443 >port
start writer write

# The API servers are replaced one at a time.
start_standby
# After five minutes, the cache consistency check would list revisions that this test's frequent compactions have removed, and count as errors.
start_api_server 6444 --etcd-servers="$STANDBY" --feature-gates=DetectCacheInconsistency=false
start watch kube 6444 get configmaps --watch --output=name
echo 6444 >port.new && mv port.new port
stop controllers
start_controllers 6444
await_more ledger 20
stop api6443
kube 6444 scale deployment web --replicas=4
await has_pods 6444 4

disruptions >before
promote
kube 6444 scale deployment web --replicas=6
await has_pods 6444 6
await_more ledger 200
disruptions | diff before - >&2 || fail "the API server has noticed the promotion"
kill -0 "${pids[controllers]}" || fail "the controller manager has lost its lease"
check_ledger 6444
[ ! -s failures ] || fail "$(wc -l <failures) requests have failed"
