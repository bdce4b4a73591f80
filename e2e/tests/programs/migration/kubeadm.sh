#!/usr/bin/env bash
# Swaps etcd for Quorate under a running API server, on kubeadm's manifests. Then goes back to etcd by snapshot.
. "$(dirname "$0")/kubeadm-cluster.sh"

etcdctl member list >members

stop member{1,2,3}
start_members quorate
await_probes
await_more ledger 100
etcdctl member list | diff members - >&2 || fail "the members have changed"
kube 6443 create deployment web --image=none --replicas=3
await has_pods 6443 3

await curl --fail --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY https://192.0.2.1:2379/v3/maintenance/alarm \
  --data '{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": 1}'
ETCDCTL_ENDPOINTS=https://192.0.2.1:2379 quoratectl snapshot save backup.db >>snapshot.log 2>&1
stop member{1,2,3}
for n in 1 2 3; do
  rm -r "data$n"
  etcdutl snapshot restore backup.db --data-dir="data$n" --name="m$n" --initial-cluster=$members \
    --initial-advertise-peer-urls="https://192.0.2.$n:2380" >>snapshot.log 2>&1
done
start_members etcd
await etcdctl alarm disarm
await_probes
await_more ledger 100
kube 6443 scale deployment web --replicas=5
await has_pods 6443 5
check_ledger 6443
