# Starts three members of etcd with the certificates and command lines that kubeadm writes, a control plane, a watch and a writer.
# The array `more_flags` may add to the command lines.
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
start_member() { # PROGRAM NUMBER
  local flags
  mapfile -t flags < <(sed -n "s/127.0.0.1/127.0.0.$2/; s/^    - --/--/p" "manifests$2/etcd.yaml")
  start "member$2" "$1" "${flags[@]}" "${more_flags[@]}"
}

start_members() { # PROGRAM
  local n
  for n in 1 2 3; do start_member "$1" $n; done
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
