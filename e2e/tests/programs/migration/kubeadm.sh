#!/usr/bin/env bash
# Swaps etcd for Quorate under a running API server, with the certificates and command lines that kubeadm writes for three members. Then
# goes back to etcd by snapshot.
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/control-plane.sh"

members=m1=https://192.0.2.1:2380,m2=https://192.0.2.2:2380,m3=https://192.0.2.3:2380
endpoints=https://192.0.2.1:2379,https://192.0.2.2:2379,https://192.0.2.3:2379
for n in 1 2 3; do
  ip address add "192.0.2.$n/24" dev lo
  mkdir -p "pki$n/etcd"
  [ $n = 1 ] || cp pki1/etcd/ca.* "pki$n/etcd"
  cat >"kubeadm$n.yaml" <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.$n}
nodeRegistration: {name: m$n, criSocket: "unix://$PWD/none"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output=short)
certificatesDir: $PWD/pki$n
etcd:
  local: {dataDir: "$PWD/data$n", imageTag: $(etcd --version | sed -n 's/^etcd Version: //p')-0, extraArgs: [{name: initial-cluster, value: "$members"}]}
END
  kubeadm init phase certs all --config="kubeadm$n.yaml" >>kubeadm.log
  KUBEADM_INIT_DRYRUN_DIR=$PWD/manifests$n kubeadm init phase etcd local --config="kubeadm$n.yaml" --dry-run >>kubeadm.log
done
export ETCDCTL_ENDPOINTS=$endpoints ETCDCTL_CACERT=pki1/etcd/ca.crt ETCDCTL_CERT=pki1/apiserver-etcd-client.crt ETCDCTL_KEY=pki1/apiserver-etcd-client.key

# The members share a network, so each gets its own loopback address.
start_members() { # PROGRAM
  local n flags
  for n in 1 2 3; do
    mapfile -t flags < <(sed -n "s/127.0.0.1/127.0.0.$n/; s/^    - --/--/p" "manifests$n/etcd.yaml")
    start "member$n" "$1" "${flags[@]}"
  done
}

# The paths of kubeadm's probes.
await_probes() {
  local n
  for n in 1 2 3; do await curl --fail "http://127.0.0.$n:2381/"{livez,readyz}; done
}

start_members etcd
await_probes
start_api_server 6443 --etcd-servers=$endpoints --etcd-cafile=$ETCDCTL_CACERT --etcd-certfile=$ETCDCTL_CERT --etcd-keyfile=$ETCDCTL_KEY
start_controllers 6443 --leader-elect=false
start watch kube 6443 get configmaps --watch --output=name
echo 6443 >port
start writer write
await_more ledger 100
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
