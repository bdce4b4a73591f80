# Configuration of this member, in etcd's format. The keys are the flag names; see `quorate --help`.
# After a change: systemctl restart quorate

name: default
data-dir: /var/lib/quorate/data

# By default, the member listens only on localhost. For remote clients and peers, use this machine's address. The listen-* keys also accept
# 0.0.0.0, which means all IPv4 and IPv6 addresses.
listen-client-urls: http://localhost:2379
advertise-client-urls: http://localhost:2379
listen-peer-urls: http://localhost:2380
initial-advertise-peer-urls: http://localhost:2380

# For a multi-member cluster, use the same list on every machine. It is ignored if the member has data: to bootstrap a new cluster, stop the
# member and delete its data directory first.
# initial-cluster: a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
# initial-cluster-token: my-cluster
# Without this, a majority that has lost its data bootstraps an empty cluster, as in etcd.
# initial-cluster-wait-for-all: true

# TLS, for clients and between members. The user quorate must be able to read the files.
# client-transport-security:
#   cert-file: /etc/quorate/server.crt
#   key-file: /etc/quorate/server.key
# peer-transport-security:
#   cert-file: /etc/quorate/peer.crt
#   key-file: /etc/quorate/peer.key
#   trusted-ca-file: /etc/quorate/peer-ca.crt
#   client-cert-auth: true
