#!/usr/bin/env bash
# Runs one scenario of docs/operations.md in the current directory, which is empty, and in a dedicated network.
#
#   carry-out.sh PAGE-BLOCK COMMANDS CLIENTS     files with the page's functions and with the line's commands; the program `longlived`
#
# The clients hold what they hold from the founding to the end; what they saw is in `seen`. `quorate` and `etcdctl` are taken from PATH.
set -eu
ip link set lo up
mapfile -t commands <"$2"
. "$1"
[[ ${commands[0]} == bootstrap* ]] || commands=("bootstrap m1 m2 m3" "${commands[@]}")
did() { echo "+ $*" >&2; }

did "${commands[0]}"
eval "${commands[0]}"
etcdctl put before kept
mkfifo gate
"$3" "$(for member in *.pid; do client "${member%.pid}"; done | sed 's,http://,,' | paste -s -d ,)" <gate >seen &
clients=$!
exec 3>gate
until grep -q started seen; do sleep 0.05; done
for command in "${commands[@]:1}"; do
  did "$command"
  # Not in a condition, where a failure inside of a loop would not count. Members must not hold the gate open.
  eval "$command" 3>&-
  # What begins with `!` must fail, and `set -e` ignores its success.
  [ $? = 0 ]
done
did "the cluster serves, with what it held"
etcdctl put after written
[ "$(etcdctl get before --print-value-only)" = kept ]
exec 3>&-
wait $clients
