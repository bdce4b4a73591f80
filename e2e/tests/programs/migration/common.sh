# Sourced by the scripts in this directory. They run in their own directory, network and PID namespace, and take the programs from PATH.
set -euo pipefail
ip link set lo up
export ETCDCTL_COMMAND_TIMEOUT=60s # by default five seconds, which a busy machine can take
declare -A pids

fail() {
  echo "$*" >&2
  tail -n 15 ./*.log | cut -c1-400 >&2
  exit 1
}

start() { # NAME COMMAND...
  "${@:2}" >>"$1.log" 2>&1 &
  pids[$1]=$!
}

stop() { # NAME...
  local name
  for name; do kill "${pids[$name]}"; done
  for name; do wait "${pids[$name]}" || true; done
}

await() { # COMMAND...
  local deadline=$((SECONDS + 180))
  until "$@" >/dev/null 2>&1; do
    [ $SECONDS -lt $deadline ] || fail "timed out waiting for: $*"
    sleep 0.2
  done
}

# The source listens on 127.0.1.x, and the standby on 127.0.2.x.
SOURCE=http://127.0.1.1:2379,http://127.0.1.2:2379,http://127.0.1.3:2379
STANDBY=${SOURCE//127.0.1/127.0.2}

three_members() { # PROGRAM NETWORK FLAG...
  local n
  for n in 1 2 3; do
    start "$1$n" "$1" --name="m$n" --data-dir="$1$n" --initial-cluster="m1=http://$2.1:2380,m2=http://$2.2:2380,m3=http://$2.3:2380" \
      --{listen,initial-advertise}-peer-urls="http://$2.$n:2380" --{listen,advertise}-client-urls="http://$2.$n:2379" "${@:3}"
  done
}

start_source() {
  three_members etcd 127.0.1
  await etcdctl --endpoints=$SOURCE endpoint health
}

start_standby() {
  three_members quorate 127.0.2 --standby-source=$SOURCE
  await quoratectl --endpoints="$STANDBY" endpoint health
}

# Promotes the standby, checks that it was verified up to the source's last revision, and stops the source.
promote() {
  quoratectl --endpoints="$STANDBY" promote | tee promotion
  grep -q 'hashes were equal' promotion || fail "the hashes were not compared"
  ! etcdctl --endpoints=$SOURCE put late 1 2>/dev/null || fail "etcd still accepts writes"
  stop etcd{1,2,3}
}

# Prints the longest interval between two lines of a ledger, whose last column is the time.
longest_pause() { # LEDGER
  awk '{if (NR > 1 && $NF - last > most) most = $NF - last; last = $NF} END {printf "%d writes, longest pause %.0f ms\n", NR, most * 1000}' "$1"
}

has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; } # FILE COUNT

# Waits until a ledger has grown by this many lines.
await_more() { await has_lines "$1" $(($(wc -l <"$1") + $2)); } # LEDGER COUNT
