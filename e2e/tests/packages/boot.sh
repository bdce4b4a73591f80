#!/usr/bin/env bash
# Boots systemd on a copy of this machine's system, without the machine's own services, and runs a script in it. What is installed and
# changed there is held in memory, and gone when the script has ended.
#
#   boot.sh DIRECTORY SCRIPT GROUP ...
#
# The script is in DIRECTORY, which it sees as /mnt; what it prints is in DIRECTORY/output. GROUPs are files by which a cgroup is entered: all
# processes are born in it. Fails when the script does.
set -euo pipefail

# Far above what any script takes on a busy machine.
SECONDS_MAX=900

if [ "$1" != --inside ]; then
  for group in "${@:3}"; do echo 0 >"$group"; done
  exec timeout --signal=KILL "$SECONDS_MAX" setpriv --pdeathsig KILL \
    unshare --mount --pid --net --ipc --uts --cgroup --fork --kill-child "$BASH" "$0" --inside "$1" "$2"
fi
dir=$2 script=$3
memory=$dir/memory
system=$memory/system

mkdir "$memory"
mount -t tmpfs tmpfs "$memory"
mkdir "$memory"/{changes,work,system}
mount -t overlay -o "lowerdir=/,upperdir=$memory/changes,workdir=$memory/work" overlay "$system"
mount -t proc proc "$system/proc"
# Read-only, so that nothing in there tunes this machine.
mount --bind "$system/proc/sys" "$system/proc/sys"
mount -o remount,bind,ro "$system/proc/sys"
mount -t sysfs -o ro sysfs "$system/sys"
mount -t cgroup2 cgroup2 "$system/sys/fs/cgroup"
for place in run tmp dev; do mount -t tmpfs tmpfs "$system/$place"; done
for device in null zero full random urandom tty; do
  touch "$system/dev/$device"
  mount --bind "/dev/$device" "$system/dev/$device"
done
mkdir "$system"/dev/{pts,shm}
mount -t devpts -o newinstance,ptmxmode=0666 devpts "$system/dev/pts"
ln -s pts/ptmx "$system/dev/ptmx"
mount --bind "$dir" "$system/mnt"
ip link set lo up

# No unit of the machine's own is wanted by anything, and none is made of its fstab.
rm -rf "$system"/etc/{fstab,systemd/system} "$system"/usr/lib/systemd/{system-generators,system/*.target.wants} "$system/usr/sbin/policy-rc.d"
mkdir -p "$system/etc/systemd/system"
cat >"$system/etc/systemd/system/script.service" <<UNIT
[Unit]
Requires=systemd-journald.service
After=systemd-journald.service
SuccessAction=exit-force
FailureAction=exit-force
[Service]
Type=oneshot
ExecStart=/bin/bash /mnt/$script
StandardOutput=append:/mnt/output
StandardError=inherit
UNIT
exec env -i container=test "PATH=$PATH" chroot "$system" /lib/systemd/systemd --system --unit=script.service --log-target=journal
