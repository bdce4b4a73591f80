#!/usr/bin/env bash
# Runs the demo of `make up` on cgroup v2: on a systemd host, and in a privileged container. Also checks the chaos fault slow-disk.
# Boots Debian's kernel in QEMU with software emulation, without a network, and with this machine's /usr read-only. Needs Debian on amd64.
#
#   scripts/cgroup-v2.sh BINARY_DIR IMAGE_DIR [host|container|slow-disk ...]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

[ $# -ge 2 ] || { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }
binaries=$1 images=$2
shift 2
[ $# -gt 0 ] || set -- host container slow-disk
TIMEOUT_SECONDS=3600
system=$QUORATE_CACHE/cgroup-v2
work=$(mktemp -d "$QUORATE_CACHE/cgroup-v2.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# The packages are unpacked, because installing a kernel would change how this machine boots.
fetch_kernel() {
  local kernel package
  kernel=$(apt-cache depends linux-image-amd64 | awk '$1 == "Depends:" {print $2; exit}')
  [ -n "$kernel" ] || { echo "cgroup-v2: apt has no linux-image-amd64: run this on Debian, after 'apt-get update'" >&2; exit 1; }
  apt-get download -qq -o APT::Sandbox::User=root "$kernel" busybox-static
  mkdir -p system/usr/{lib,bin}
  ln -s usr/lib usr/bin system/
  for package in ./*.deb; do dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C system; done
  depmod -b system "$(ls system/lib/modules)"
  mv system "$system"
}

make_initramfs() {
  mkdir -p initramfs/{dev,root}
  cp "$system/bin/busybox" initramfs/
  cp "$here/cgroup-v2/init.sh" initramfs/init
  modprobe -d "$system" -S "$(ls "$system/lib/modules")" --show-depends -a virtio_pci virtio_blk crc32c_generic ext4 9pnet_virtio 9p overlay |
    awk '$1 == "insmod" && !seen[$2]++ {print $2}' | while read -r module; do
    cp "$module" initramfs/
    basename "$module"
  done >initramfs/modules
  (cd initramfs && find . | ./busybox cpio -o -H newc) >initramfs.cpio
}

make_disk() { # CASE ...
  mkdir -p root/{dev,proc,sys,run,tmp,root,usr,mnt/{host,kernel},var/{lib,log,tmp},etc/systemd/system,opt/{bin,images,tools/bin}}
  ln -s usr/bin usr/sbin usr/lib usr/lib64 root/
  ln -s ../run root/var/run
  cp -a /etc/{alternatives,group,ld.so.cache,os-release,passwd,protocols} root/etc/
  touch root/etc/{machine-id,resolv.conf}
  echo "127.0.0.1 localhost" >root/etc/hosts
  for name in quorate quoratectl quorate-local quorate-chaos; do strip -o "root/opt/bin/$name" "$binaries/$name"; done
  cp -L "$QUORATE_CACHE"/tools/bin/{kube*,coredns,pause} root/opt/tools/bin/
  cp "$images"/*.tar root/opt/images/
  cp -r "$here"/../{crds,config} "$here/cgroup-v2/guest.sh" root/opt/
  cat >root/etc/systemd/system/test.service <<UNIT
[Unit]
DefaultDependencies=no
SuccessAction=poweroff-immediate
FailureAction=poweroff-immediate
[Service]
Type=oneshot
Delegate=yes
TasksMax=infinity
ExecStart=/opt/guest.sh $*
StandardOutput=tty
UNIT
  mkfs.ext4 -q -d root disk.img 40G >/dev/null
}

[ -d "$system" ] || fetch_kernel
make_initramfs
make_disk "$@"
timeout "$TIMEOUT_SECONDS" qemu-system-x86_64 -accel tcg -cpu Westmere -smp 2 -m 4G -nodefaults -display none -serial stdio -no-reboot \
  -kernel "$system"/boot/vmlinuz-* -initrd initramfs.cpio -append "console=ttyS0 quiet panic=-1 mitigations=off systemd.unit=test.service" \
  -drive file=disk.img,format=raw,if=virtio,cache=unsafe -device virtio-rng-pci \
  -virtfs local,path=/usr,mount_tag=host,security_model=none,readonly=on,multidevs=remap \
  -virtfs "local,path=$system/usr,mount_tag=kernel,security_model=none,readonly=on" </dev/null | tee console.log
grep -q '^cgroup-v2: all cases passed' console.log
