#!/usr/bin/env bash
# Runs services as docker compose does: each in a dedicated network, in which the others have their names, and on a volume of its own.
# Then checks their health, and that one serves a key that was written to another.
#
#   unshare --mount --net --pid --fork ... services.sh HEALTH-CHECK ...
#
# The current directory has a line for each service in the file services: NAME COMMAND ...
set -euo pipefail

mount -t tmpfs tmpfs /run
mount -t tmpfs tmpfs /var/lib
mkdir /var/lib/quorate
ip link add lan type bridge
ip link set lan up
echo '127.0.0.1 localhost' >hosts
mapfile -t services <services
number=0
for service in "${services[@]}"; do
  name=${service%% *}
  number=$((number + 1))
  ip netns add "$name"
  ip link add "$name" type veth peer name eth0 netns "$name"
  ip link set "$name" master lan up
  ip -n "$name" address add "10.0.0.$number/24" dev eth0
  ip -n "$name" link set eth0 up
  ip -n "$name" link set lo up
  echo "10.0.0.$number $name" >>hosts
done
mount --bind hosts /etc/hosts
for service in "${services[@]}"; do
  read -ra command <<<"$service"
  name=${command[0]}
  mkdir "$name"
  ip netns exec "$name" sh -c 'mount --bind "$0" /var/lib/quorate && exec "$@"' "$PWD/$name" "${command[@]:1}" >"$name.log" 2>&1 &
done
for service in "${services[@]}"; do
  # Until its member has joined the others.
  until ip netns exec "${service%% *}" "$@" >/dev/null 2>&1; do sleep 0.1; done
done
ip netns exec "${services[0]%% *}" etcdctl put greeting hello
last=${services[-1]%% *}
ip netns exec "$last" etcdctl get greeting --print-value-only
# Each holds its data in its volume.
for service in "${services[@]}"; do test -d "${service%% *}/data/member/db"; done
