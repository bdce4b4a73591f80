#!/busybox sh
# The initramfs of scripts/cgroup-v2.sh: mounts the disk and the host's /usr, and starts systemd.
set -e
for module in $(/busybox cat /modules); do /busybox insmod "/$module"; done
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 -o noinit_itable /dev/vda /root
for share in host kernel; do /busybox mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 $share /root/mnt/$share; done
/busybox mount -t overlay -o lowerdir=/root/mnt/kernel:/root/mnt/host overlay /root/usr
/busybox mount --move /dev /root/dev
exec /busybox switch_root /root /lib/systemd/systemd
