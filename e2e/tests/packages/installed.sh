#!/usr/bin/env bash
# What the owner of a machine does with the packages, in /mnt/old and /mnt/new: installs, uses, upgrades, removes, installs again, purges.
# Each line must hold. The member runs under the real systemd, by its own unit.
set -euxo pipefail
trap 'journalctl --no-pager --lines=50' ERR
export DEBIAN_FRONTEND=noninteractive
value() { "$1" get greeting --print-value-only; }

# As Debian's etcd-server leaves its unit.
DPKG_MAINTSCRIPT_PACKAGE=etcd-server deb-systemd-helper mask etcd.service

dpkg --install /mnt/old/*.deb
[ "$(systemctl is-active quorate)" = active ]
[ "$(systemctl is-enabled quorate)" = enabled ]
systemd-analyze verify quorate.service
[ "$(stat --format=%U:%a /var/lib/quorate/data)" = quorate:700 ]
[ "$(ps -o user= -C quorate)" = quorate ]
quoratectl put greeting hello

# As etcd.
etcd --version | grep '^etcd Version: 3\.'
[ "$(systemctl is-active etcd)" = active ]
[ "$(value etcdctl)" = hello ]
dpkg-query --show --showformat='${Provides}' quorate-etcd | grep 'etcd-server (= 3\.'

# Settings of the owner's own survive an upgrade, after which the member runs again.
echo 'log-level: warn' >>/etc/quorate/quorate.yaml
old=$(systemctl show --property=MainPID quorate)
dpkg --install /mnt/new/*.deb
[ "$(systemctl is-active quorate)" = active ]
[ "$(systemctl show --property=MainPID quorate)" != "$old" ]
grep '^log-level: warn$' /etc/quorate/quorate.yaml
[ "$(value quoratectl)" = hello ]

# An upgrade after which the member does not serve says so.
cp /etc/quorate/quorate.yaml /root/
echo 'quota-backend-bytes: much' >>/etc/quorate/quorate.yaml
shown=$(dpkg --install /mnt/new/*.deb 2>&1)
grep 'quorate.service does not serve' <<<"$shown"
cp /root/quorate.yaml /etc/quorate/

dpkg --remove quorate-etcd quoratectl quorate
[ "$(systemctl is-active quorate)" != active ]
[ ! -e /usr/bin/quorate ]
[ ! -e /usr/bin/etcd ]
[ -e /etc/quorate/quorate.yaml ]
[ -d /var/lib/quorate/data ]

dpkg --install /mnt/new/*.deb
[ "$(value quoratectl)" = hello ]
quoratectl snapshot save /root/backup.db

dpkg --purge quorate-etcd quoratectl quorate
[ ! -e /var/lib/quorate ]
[ ! -e /etc/quorate ]
[ -z "$(find /etc/systemd/system /var/lib/systemd/deb-systemd-helper-enabled -name '*quorate*')" ]

# The data of an etcd are found wherever its settings put them.
mkdir -p /srv/etcd/member/snap /etc/etcd
touch /srv/etcd/member/snap/db
while read -r file setting; do
  printf '# ETCD_DATA_DIR=/nowhere\n%s\n' "$setting" >"$file"
  shown=$(dpkg --install /mnt/new/quorate_*.deb)
  grep 'mv -T /srv/etcd/member ' <<<"$shown"
  [ "$(systemctl is-active quorate)" = inactive ]
  dpkg --purge quorate
  rm "$file"
done <<'SETTINGS'
/etc/default/etcd ETCD_DATA_DIR="/srv/etcd"
/etc/default/etcd DAEMON_ARGS="--name a --data-dir /srv/etcd"
/etc/etcd/etcd.conf.yml data-dir: '/srv/etcd'
SETTINGS

# No empty member replaces an etcd that has data. It starts on that data after the commands that the installation shows.
/mnt/etcdutl snapshot restore /root/backup.db --data-dir=/var/lib/etcd/default
shown=$(dpkg --install /mnt/new/*.deb)
[ "$(systemctl is-active quorate)" = inactive ]
if systemctl start etcd; then exit 1; fi
rejection=$(quorate --config-file=/etc/quorate/quorate.yaml 2>&1) && exit 1
grep 'etcd_data_not_moved explains how to continue' <<<"$rejection"
bash -euxc "$(sed -n 's/^    //p' <<<"$shown")"
[ "$(systemctl is-enabled quorate)" = enabled ]
[ "$(value etcdctl)" = hello ]
echo 'all of it holds'
