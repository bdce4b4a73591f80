#!/usr/bin/env bash
# Runs one block of docs/standby.md in the current directory and in its own network namespace. Afterwards the standby must have etcd's
# data, and only the standby may accept writes.
#
# The block is in the file `commands`, and the programs are taken from PATH.
set -eu
ip link set lo up
export ETCDCTL_COMMAND_TIMEOUT=60s # by default five seconds, which a busy machine can take
fail() { echo "$*" >&2; exit 1; }
etcd >etcd.log 2>&1 &
etcdctl put key kept >/dev/null
# shellcheck source=/dev/null
. ./commands
[ "$(etcdctl --endpoints=127.0.0.2:2379 get key --print-value-only)" = kept ] || fail "the key is missing"
etcdctl --endpoints=127.0.0.2:2379 put key new >/dev/null
! etcdctl put key late || fail "etcd still accepts writes"
