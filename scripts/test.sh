#!/usr/bin/env bash
# `make test` and .ci/run: prepares the machine, syncs this clone into the fixed source directory and runs the stages there. With arguments only those
# stages run (scripts/stages.sh lists them); without, all stages of `make test`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

mkdir -p "$QUORATE_CACHE/logs"
# Cargo never deletes old builds. On a nearly full disk, kubelets evict the tests' pods and members drop their history, so tests would time out.
FREE_GB_MIN=12
free_gb() { df --block-size=1G --output=avail "$QUORATE_CACHE" | tail -1 | tr -d ' '; }
for stale in debug/incremental debug; do
  [ "$(free_gb)" -lt $FREE_GB_MIN ] && [ -d "$QUORATE_CACHE/target/$stale" ] || continue
  echo "test: only $(free_gb) GiB are free, so $QUORATE_CACHE/target/$stale is deleted"
  flock "$QUORATE_CACHE/src.lock" rm -rf "${QUORATE_CACHE:?}/target/$stale"
done
[ "$(free_gb)" -ge $FREE_GB_MIN ] || echo "test: only $(free_gb) GiB are free in $QUORATE_CACHE, and tests may fail below $FREE_GB_MIN GiB"
# An empty cache has another budget: RocksDB and the Kubernetes parts are built in it first.
if [ -s "$ROCKSDB_LIB_DIR/librocksdb.a" ] && [ -d "$CARGO_TARGET_DIR/debug/build" ]; then export QUORATE_CACHE_WAS=warm; else export QUORATE_CACHE_WAS=empty; fi
export QUORATE_TEST_STARTED=$(date +%s)

[ "$(id -u)" = 0 ] || echo "test: without root all tests fail that need namespaces, mounts or Kubernetes: 'sudo make test' runs them, too"

log="$QUORATE_CACHE/logs/setup.log"
# On an empty cache it is mostly RocksDB, and then the packages and the clients.
budget=15
[ "$QUORATE_CACHE_WAS" = warm ] || budget=480
printf '== setup (budget %d s, %s cache)\n' "$budget" "$QUORATE_CACHE_WAS"
status=0
# Each stage waits for the Go binaries that it needs (scripts/stages.sh).
"$here/setup.sh" --for test --no-tools 2>&1 | tee "$log" || status=$?
took=$(($(date +%s) - QUORATE_TEST_STARTED))
if [ "$status" != 0 ]; then
  printf '== setup FAILED after %d s (budget %d s); log: %s\n0 passed, 1 failed\n' "$took" "$budget" "$log"
  exit 1
fi
printf '== setup ok: %d s (budget %d s)\n' "$took" "$budget"
# The copy has no history; the simulator's log of hours names the commit.
export QUORATE_COMMIT=${QUORATE_COMMIT:-$(sources_id "$here/..")}
if [ $# = 0 ] && can_build_beside; then
  # Compilers and tests leave the CPUs idle for minutes in total, and these builds use only that time. They have a separate process group (-m), so
  # that they are stopped with this script.
  set -m
  nice -n 19 "$here/tools.sh" --ready </dev/null >"$QUORATE_CACHE/logs/tools.log" 2>&1 &
  tools=$!
  set +m
  trap 'kill -- "-$tools" 2>/dev/null || true' EXIT
fi
"$here/in-copy" scripts/stages.sh "$@"
