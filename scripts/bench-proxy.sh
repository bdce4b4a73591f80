#!/usr/bin/env bash
# Measures the CPU time and the peak RSS of Quorate's and etcd's gRPC proxy, for 10,000 watchers of one prefix in front of the same member.
# The RSS includes clean pages of the binary and its libraries, so it is also shown without them.
#
#   scripts/bench-proxy.sh DIRECTORY     DIRECTORY has release builds of quorate and quoratectl
set -euo pipefail
[ $# = 1 ] || { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
"$here/tools.sh" etcd >&2
dir=$1

MEMBER=127.0.0.1:23890 PEER=127.0.0.1:23891 PROXY=127.0.0.1:23892
ROUNDS=2
PUTS=60
# The proxy of etcd cancels a stream whose queue stays full for 50 ms.
PUTS_PER_SECOND=2
START_ATTEMPTS_MAX=100

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$work"' EXIT

await() {
  for _ in $(seq $START_ATTEMPTS_MAX); do
    "$dir/quoratectl" --endpoints="$1" get key &>/dev/null && return
    sleep 0.1
  done
  tail "$work/log" >&2
  exit 1
}

# measure PROGRAM CONNECTIONS STREAMS WATCHERS-PER-STREAM
measure() {
  "$1" grpc-proxy start --endpoints=$MEMBER --listen-addr=$PROXY --data-dir="$work/proxy" &>>"$work/log" &
  local pid=$! seconds memory outcome=ok
  await $PROXY
  "$dir/quoratectl" --endpoints=$PROXY benchmark watch --prefix --conns="$2" --clients="$2" --streams="$3" --watch-per-stream="$4" \
    --put-total=$PUTS --put-rate=$PUTS_PER_SECOND >/dev/null || outcome=failed
  seconds=$(awk -v ticks="$(getconf CLK_TCK)" '{print ($14 + $15) / ticks}' /proc/$pid/stat)
  memory=$(awk '/^VmHWM/ {peak = $2} /^RssFile/ {printf "%4d MiB RSS, %4d MiB without files", peak / 1024, (peak - $2) / 1024}' /proc/$pid/status)
  printf '%-8s %5s connections, %5s streams: %6.2f s of CPU, %s, %s\n' "$(basename "$1")" "$2" "$3" "$seconds" "$memory" $outcome
  kill $pid
  wait $pid || true
}

"$dir/quorate" --data-dir="$work/data" --listen-client-urls=http://$MEMBER --advertise-client-urls=http://$MEMBER \
  --listen-peer-urls=http://$PEER --initial-advertise-peer-urls=http://$PEER --initial-cluster=default=http://$PEER &>>"$work/log" &
await $MEMBER
for _ in $(seq $ROUNDS); do
  for program in "$QUORATE_CACHE/tools/bin/etcd" "$dir/quorate"; do
    measure "$program" 100 100 100
    measure "$program" 1000 1000 10
  done
done
