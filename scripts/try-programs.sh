#!/usr/bin/env bash
# Starts a member from a directory of binaries, and writes and reads a key with the client from the same directory: successful linking does not show
# that the embedded database works. They use Unix sockets, so no port is needed.
#
#   scripts/try-programs.sh DIRECTORY [EMULATOR ...]     EMULATOR is the command that runs programs of another architecture
set -euo pipefail
[ $# -gt 0 ] || { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }
dir=$1
shift
emulator=("$@")

# An emulated member on a busy machine takes seconds to start.
START_SECONDS_MAX=120

work=$(mktemp -d)
member=""
stop() {
  if [ -n "$member" ]; then
    kill -KILL "$member" 2>/dev/null || true
    wait "$member" 2>/dev/null || true
  fi
  rm -rf "$work"
}
trap stop EXIT

peers=unix://$work/peers clients=unix://$work/clients
mkfifo "$work/log"
# A released server has no failpoints.
FAILPOINTS="wal::before_write=panic;apply::before_write=panic" "${emulator[@]}" "$dir/quorate" --data-dir="$work/data" --listen-peer-urls="$peers" --initial-advertise-peer-urls="$peers" \
  --initial-cluster="default=$peers" --listen-client-urls="$clients" --advertise-client-urls="$clients" >"$work/log" 2>&1 &
member=$!
# It stays open, or the member could not write its log any more.
exec 7<"$work/log"
output="" ready=""
while [ -z "$ready" ] && [ $SECONDS -lt $START_SECONDS_MAX ] && read -r -t $START_SECONDS_MAX -u 7 line; do
  output+=$line$'\n'
  [[ $line != *"ready to serve client requests"* ]] || ready=1
done
[ -n "$ready" ] || { printf 'try-programs: %s does not start:\n%s' "$dir/quorate" "$output" >&2; exit 1; }

client=("${emulator[@]}" "$dir/quoratectl" --endpoints="$clients")
"${client[@]}" put greeting hello >/dev/null
found=$("${client[@]}" get greeting --print-value-only)
[ "$found" = hello ] || { echo "try-programs: $dir/quoratectl reads '$found' where it wrote 'hello'" >&2; exit 1; }
kill "$member"
status=0
wait "$member" || status=$?
member=""
[ "$status" = 0 ] || { echo "try-programs: $dir/quorate exited with $status at its shutdown" >&2; exit 1; }
echo "try-programs: $dir/quorate keeps a key, and $dir/quoratectl reads it"
