#!/usr/bin/env bash
# Follows one block of docs/migration.md in the current directory, and in a dedicated network: from a server with data to one that must hold
# the same.
#
# The block is in the file `commands`, and the programs are taken from PATH.
set -eu
ip link set lo up
export ETCDCTL_COMMAND_TIMEOUT=60s # by default five seconds, which a busy machine can take
mapfile -t commands <commands
fail() { echo "$*" >&2; tail -n 5 ./*.log >&2; exit 1; }
serves() {
  for _ in {1..3000}; do ETCDCTL_COMMAND_TIMEOUT=5s etcdctl get key >/dev/null 2>&1 && return; sleep 0.1; done
  fail "no server responds"
}
# Stops the server that the page moves from. Also from a subshell, which cannot wait for it.
leave() {
  [ -n "$from" ] || return 0
  while kill "$from" 2>/dev/null; do sleep 0.05; done
  from=
}
# Servers run in the background.
serve() {
  leave
  command "$@" >>"$1.log" 2>&1 &
}
etcd() { serve etcd "$@"; }
quorate() { serve quorate "$@"; }

from=
case ${commands[*]} in *"etcd --data-dir=to-etcd"*) quorate ;; *) etcd ;; esac
from=$!
serves
for value in 1 2 3; do etcdctl put key $value >/dev/null; done
lease=$(etcdctl lease grant 1000 | cut -d ' ' -f 2)
etcdctl put leased value --lease="$lease" >/dev/null
etcdctl del key >/dev/null
etcdctl put key kept >/dev/null
hash() { etcdctl endpoint hashkv | cut -d , -f 2; }
before=$(hash)
case ${commands[*]} in *skip-hash-check* | "quorate --data-dir"*) leave ;; esac

case ${commands[*]} in *member/etcd*)
  quorate --data-dir=default.etcd
  from=$!
  serves
  leave
  ;;
esac

for line in "${commands[@]}"; do
  echo "+ $line" >&2
  eval "$line"
done
# Servers that were started in subshells have stopped it, or are about to.
leave
serves
[ "$(etcdctl get key --print-value-only)" = kept ] || fail "the key is not what it was"
etcdctl lease timetolive "$lease" --keys | grep -q leased || fail "the lease does not hold its key"
case ${commands[*]} in
  *bump-revision*)
    etcdctl get key -w fields | grep -q '"Revision" : 100000000' || fail "revisions did not continue"
    ;;
  *) [ "$(hash)" = "$before" ] || fail "hash $(hash), before $before" ;;
esac
