#!/usr/bin/env bash
# The test cases of scripts/cgroup-v2.sh, which runs this script as a systemd service in its virtual machine.
set -euo pipefail
export QUORATE_CACHE=/opt PATH=/opt/bin:$PATH
cd /opt

demo() {
  ip link set lo up
  quorate-local demo --nodes 1 --images images --sources . || { tail -n 15 local/log/*; exit 1; }
  quorate-local down
  if compgen -G '/sys/fs/cgroup/quorate*'; then exit 1; fi
}

# As with `docker run --privileged`, the root of the new cgroup namespace has processes.
container() {
  unshare --pid --fork --mount-proc --net --uts --ipc bash -ec 'echo 0 >"$1"; exec unshare --cgroup "$0" --in-container' "$0" "$service/container/cgroup.procs"
}

slow_disk() {
  quorate-chaos run --seconds 15 --seed 1 --no-tls --no-go-clients --faults slow-disk &
  until grep -s 'wiops=[0-9]' /sys/fs/cgroup/quorate*/io.max; do
    kill -0 $!
    sleep 0.5
  done
  wait $!
}

if [ "$1" = --in-container ]; then
  umount /sys/fs/cgroup
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  demo
  exit
fi
echo "cgroup-v2: Linux $(uname -r) with $(</sys/fs/cgroup/cgroup.controllers)"
# A complete system creates /dev/loop-control and /dev/net/tun at boot.
modprobe -a loop tun
service=/sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)
mkdir "$service"/{script,container}
echo 0 >"$service/script/cgroup.procs"
sed 's/[a-z]\+/+&/g' "$service/cgroup.controllers" >"$service/cgroup.subtree_control"
for name in "$@"; do
  SECONDS=0
  case $name in
    host) demo ;;
    container) container ;;
    slow-disk) slow_disk ;;
    *) echo "cgroup-v2: unknown case $name: choose host, container or slow-disk"; exit 2 ;;
  esac
  echo "cgroup-v2: $name passed in $SECONDS s"
done
echo "cgroup-v2: all cases passed"
