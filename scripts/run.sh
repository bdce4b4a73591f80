#!/usr/bin/env bash
# `make run`: one member on this machine, in the foreground, with its data in the cache.
#
#   scripts/run.sh --build          build the programs (runs in the fixed copy, scripts/in-copy)
#   scripts/run.sh [FLAG ...]       start the member with these flags of quorate as well
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

profile=quick
programs=$(profile_dir "$profile")
if [ "${1:-}" = --build ]; then
  echo "run: building quorate and quoratectl (some 5 minutes the first time on two cores, seconds after)"
  exec cargo build --profile "$profile" -p quorate -p quoratectl --bins
fi
mkdir -p "$QUORATE_CACHE/run"
cat <<TEXT

A member starts in $QUORATE_CACHE/run. Unless your flags say otherwise, it keeps its data in default.etcd there, and listens on 127.0.0.1:2379.
Ctrl-C ends it. In another shell:

  curl http://127.0.0.1:2379/health
  $programs/quoratectl put greeting hello
  $programs/quoratectl get greeting
  $programs/quoratectl watch --prefix gre

etcd's own etcdctl takes the same commands, and finds the member there without a flag.

TEXT
cd "$QUORATE_CACHE/run"
# The member takes such variables for settings, and would warn of those of these scripts.
unset QUORATE_{CACHE,SRC,TOOLS,ARCH,DEMO_PROFILE,ROCKSDB,ROCKSDB_VERSION}
# With the name that it would have anyway, so that it does not warn of having none.
[ -n "${ETCD_NAME:-}${QUORATE_NAME:-}" ] || set -- --name=default "$@"
[ -n "${ETCD_LOG_LEVEL:-}${QUORATE_LOG_LEVEL:-}" ] || set -- --log-level=warn "$@"
exec "$programs/quorate" "$@"
