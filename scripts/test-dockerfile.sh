#!/usr/bin/env bash
# Builds the images from the Dockerfile with buildah, and runs them. Needs root, and compiles everything from scratch.
#
#   scripts/test-dockerfile.sh [BASE-IMAGE]
#
# So that it needs no image registry, the default base is made here: Debian 12 with this machine's Rust toolchain and CA certificates.
# $QUORATE_DOCKERFILE_TARGETS selects one of the images quorate, which includes quorate-kubeadm, and quorate-operator.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."

[ "$(id -u)" = 0 ] || { echo "test-dockerfile: needs root: run it with sudo" >&2; exit 1; }
# The build takes gigabytes, and /tmp may be in memory.
work=$(mktemp -d "$QUORATE_CACHE/dockerfile.XXXXXX")
export BUILDAH_ISOLATION=chroot
buildah() { command buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs "$@"; }
trap 'rm -rf --one-file-system "$work"' EXIT

base=${1:-localhost/rust}
if [ $# = 0 ]; then
  container=$(buildah from scratch)
  tree=$(buildah mount "$container")
  # Only packages that the official Rust image also has. The namespace takes debootstrap's mounts with it.
  unshare --mount debootstrap --variant=minbase --include=ca-certificates,g++,make bookworm "$tree" >"$work/log" || { tail "$work/log"; exit 1; }
  cp -r "$(rustc --print sysroot)"/{bin,lib} "$tree/usr/local/"
  cp /etc/ssl/certs/ca-certificates.crt "$tree/etc/ssl/certs/"
  buildah config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
  buildah commit --quiet --rm "$container" "$base"
fi

targets=${QUORATE_DOCKERFILE_TARGETS:-quorate quorate-operator}
for name in $targets; do
  buildah build --from "$base" --target $name --tag localhost/$name .
  container=$(buildah from --pull-never localhost/$name)
  # As the image's user, with the image's libraries.
  buildah run "$container" -- "$(buildah inspect --format '{{index .OCIv1.Config.Entrypoint 0}}' "$container")" --version
  if [ $name = quorate ]; then
    tree=$(buildah mount "$container")
    [ "$(stat -c %u "$tree/var/lib/quorate")" = 65532 ] || { echo "test-dockerfile: the image's user does not own /var/lib/quorate" >&2; exit 1; }
    buildah run "$container" -- etcdctl version
    scripts/try-programs.sh "$tree/usr/bin"
    # These files replace the stage that would compile them again.
    mkdir "$work/built" && cp -a "$tree" "$work/built/image"
    buildah build --build-context "quorate-root=$work/built" --target quorate-kubeadm --tag localhost/etcd .
    container=$(buildah from --pull-never localhost/etcd)
    [ "$(buildah inspect --format '{{.OCIv1.Config.User}}' "$container")" = 0:0 ] || { echo "test-dockerfile: quorate-kubeadm does not run as root" >&2; exit 1; }
    buildah run "$container" -- etcd --version
  fi
done
echo "test-dockerfile: built and ran $targets ($SECONDS s)"
