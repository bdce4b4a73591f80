#!/usr/bin/env bash
# Replaces etcd one member at a time under a running API server, on kubeadm's manifests: to Quorate, back, and forward again. Prints the
# disruptions of each round next to those of a rolling restart of etcd.

# The members share a network, and a peer's certificate must name the address that it dials from.
more_flags=("--feature-gates=InitialCorruptCheck=true,SetMemberLocalAddr=true")
. "$(dirname "$0")/kubeadm-cluster.sh"

total() { api 6443 /metrics | awk -v name="^$1" '$0 ~ name {sum += $NF} END {print sum + 0}'; } # METRIC

# Runs a command, and then checks that the controllers work and that the members are equal.
measure() { # NAME COMMAND...
  local written failed errors lists
  written=$(wc -l <ledger) failed=$(wc -l <failures)
  errors=$(total etcd_request_errors_total) lists=$(total apiserver_watch_cache_initializations_total)
  "${@:2}"
  kube 6443 scale deployment web --replicas=$((++replicas)) >/dev/null
  await has_pods 6443 $replicas
  await has_equal_hashes
  echo "$1: $(tail -n "+$written" ledger | longest_pause -), $(($(wc -l <failures) - failed)) failed," \
    "$(($(total etcd_request_errors_total) - errors)) store errors, $(($(total apiserver_watch_cache_initializations_total) - lists)) relists"
}

has_equal_hashes() {
  local revision
  revision=$(etcdctl get health --write-out=fields | awk '$1 == "\"Revision\"" {print $3}')
  etcdctl endpoint hashkv --rev="$revision" >hashes && [ "$(cut -d, -f2 hashes | uniq | wc -l)" = 1 ]
}

roll() { # PROGRAM
  local n
  for n in 1 2 3; do
    stop member$n
    [ "$1" = quorate ] || quorate revert-to-etcd --data-dir="data$n" >>revert.log
    start_member "$1" $n
    await_probes
    await_more ledger 50
  done
}

finalize() {
  quoratectl migrate finalize >>finalize.log
  await_more ledger 50
}

replicas=1
kube 6443 create deployment web --image=none >/dev/null
# A stopping etcd leader ends its watches. The API server resumes them without a list only for 30 s after the first such error, so the second
# round is the fair control.
measure "etcd to etcd" roll etcd
measure "etcd to etcd" roll etcd
measure "etcd to Quorate" roll quorate
quoratectl migrate check >>check.log
measure "Quorate to etcd" roll etcd
measure "etcd to Quorate" roll quorate
measure finalizing finalize
# A stopping etcd may make the API server end its watches.
check_writes 6443
