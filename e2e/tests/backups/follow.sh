#!/usr/bin/env bash
# Runs the commands of docs/backups.md, which the test has written into files of the current directory. It needs its own network and its own /srv,
# and finds `quorate` and `quoratectl` by PATH.
set -eu
ip link set lo up
mount -t tmpfs backups /srv
mkdir -p /srv/backups/main
exec >&2

fail() { echo "$*"; tail -n 5 ./*.log; exit 1; }
get() { quoratectl get key --print-value-only; }
serves() { # ENDPOINT
  for _ in {1..3000}; do quoratectl --endpoints="$1" endpoint health >/dev/null 2>&1 && return; sleep 0.1; done
  fail "no server responds at $1"
}
# Ends a background process.
stop() { kill "$1"; wait "$1" || true; }
revision() { quoratectl get key -w json | grep -o '"revision":[0-9]*' | cut -d : -f 2; }

quorate --data-dir=main >>main.log 2>&1 &
server=$!
serves 127.0.0.1:2379
quoratectl put key backed-up
. ./page.begin
mapfile -t scheduled <page.cron
for line in "${scheduled[@]}"; do echo "+ $line"; eval "$line"; done
NAME=$(quoratectl backup list "$BACKUPS" | tail -n 1 | cut -d , -f 1)

eval "exec $(cat page.follow)" &
following=$!
quoratectl put key followed
until [ -n "$(ls /srv/backups/main/*/changes/* 2>/dev/null)" ]; do sleep 0.1; done
sleep 1.1 # times are given in whole seconds
TIME=$(date -u +%Y-%m-%dT%H:%M:%SZ)
sleep 1.1
quoratectl del key
REVISION=$(revision)
kill "$following"
wait "$following" || fail "following did not end well"
. ./page.drill
stop "$server"

expected=("" followed followed backed-up)
mapfile -t restores <page.restores
for line in "${restores[@]}"; do
  echo "+ $line"
  eval "$line"
  quorate --data-dir=restored >>restored.log 2>&1 &
  restored=$!
  serves 127.0.0.1:2379
  [ "$(get)" = "${expected[0]}" ] || fail "the key holds '$(get)' instead of '${expected[0]}'"
  expected=("${expected[@]:1}")
  stop "$restored"
  rm -r restored
done

for n in 1 2 3; do ip address add 10.0.0.$n/32 dev lo; done
for n in 1 2 3; do
  sed "s/^n=1 .*/n=$n/" page.cluster >cluster-$n
  bash -eu cluster-$n >>cluster-$n.log 2>&1 &
done
for n in 1 2 3; do serves 10.0.0.$n:2379; done
[ "$(quoratectl --endpoints=10.0.0.1:2379 member list | wc -l)" = 3 ] || fail "it is no cluster of three"
