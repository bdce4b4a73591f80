#!/usr/bin/env bash
# Runs real clients and proxies over TCP, mTLS and Unix sockets against etcd and Quorate, and prints a table of the outcomes.
#
#   scripts/client-matrix.sh [PATTERN]     all rows, or those whose names match (as in bash: 'Go*')
#
# $QUORATE_BIN is the server to test. The default is the debug build.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

clients="$QUORATE_CACHE/clients"
etcd="$QUORATE_CACHE/tools/bin/etcd"
server=${QUORATE_BIN:-$(profile_dir dev)/quorate}
[ -x "$server" ] || { echo "matrix: $server is missing: run 'scripts/cargo build -p quorate'" >&2; exit 1; }
for needed in "$etcd" "$clients"/{python,node/matrix.js,go-3.7,proxies}; do
  [ -e "$needed" ] || { echo "matrix: $needed is missing: run 'scripts/setup.sh --for long'" >&2; exit 1; }
done

export PATH="$clients/proxies/usr/sbin:$PATH"
LD_LIBRARY_PATH="$clients/proxies/usr/lib/$(uname -m)-linux-gnu${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}"
export LD_LIBRARY_PATH
# All traffic is local, and must not go through the user's HTTP proxy.
unset {http,https,all,grpc}_proxy {HTTP,HTTPS,ALL}_PROXY
exec "$clients/python/bin/python" -B "$here/../e2e/clients/python/matrix.py" "$etcd" "$(realpath "$server")" "$clients" "${1:-*}"
