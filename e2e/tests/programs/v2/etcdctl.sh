#!/usr/bin/env bash
# Uses the v2 commands while the leader is killed (`quorate_fixtures::trial::holds`).
#
#   etcdctl.sh BINARY HOST:PORT,...
set -euo pipefail
ctl=$1
export ETCDCTL_API=2 ETCDCTL_ENDPOINTS=http://${2//,/,http://}

"$ctl" set /dir/first 1 >/dev/null
index=$("$ctl" -o extended get /dir/first | sed -n 's/^Modified-Index: //p')
exec 3< <(exec timeout 120 "$ctl" watch --forever --recursive --after-index "$index" /dir)
trap 'kill $!' EXIT
"$ctl" set /dir/before 2 >/dev/null
read -r heading <&3 && read -r _ <&3
[ "$heading" = "[set] /dir/before" ] && echo "ok before"

echo "lose the first member"
read -r _
for _ in $(seq 20); do "$ctl" mk /dir/after 3 >/dev/null || "$ctl" get --quorum /dir/after >/dev/null && break; done
read -r heading <&3
[ "$heading" = "[create] /dir/after" ] && [ "$("$ctl" ls --quorum --sort /dir | xargs)" = "/dir/after /dir/before /dir/first" ] && echo "ok after"
