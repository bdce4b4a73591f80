#!/usr/bin/env bash
# Builds the Debian packages, the tarball and the server's image for the other architecture (arm64 on amd64), without link-time optimisation, and
# tests them: each binary must be for that architecture, and an emulator runs it with the image's libraries.
set -euo pipefail
export LC_ALL=C # readelf's words are read below
here=$(cd "$(dirname "$0")" && pwd)
case $(uname -m) in
  aarch64) export QUORATE_ARCH=amd64; machine="Advanced Micro Devices X86-64" emulator=qemu-x86_64 ;;
  *) export QUORATE_ARCH=arm64; machine=AArch64 emulator=qemu-aarch64 ;;
esac

fail() { printf 'cross-packages: %s\n' "$*" >&2; exit 1; }

[ "$(id -u)" = 0 ] || fail "needs root, because files of the image belong to several users: run it with sudo"
command -v $emulator >/dev/null || fail "$emulator is missing: install the package qemu-user"
"$here/setup.sh" --for run
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$here/packages.sh" --profile quick --quick --output "$work"

cd "$work"
sha256sum --check --quiet --strict ./*.sha256
mkdir installed unpacked image
for package in ./*_"$QUORATE_ARCH".deb; do dpkg-deb --extract "$package" installed; done
tar -xzf ./*-linux-"$QUORATE_ARCH".tar.gz --strip-components=1 -C unpacked
archive=$(echo ./*-linux-"$QUORATE_ARCH".oci.tar)
named() { tar -xOf "$archive" manifest.json | sed "s/.*\"$1\":\[*\"\([^\"]*\)\".*/\1/"; }
tar -xOf "$archive" "$(named Layers)" | tar -x -C image
[[ $(tar -xOf "$archive" "$(named Config)") == *"\"architecture\":\"$QUORATE_ARCH\""* ]] || fail "the image is not one for $QUORATE_ARCH"

for dir in installed/usr/bin unpacked image/usr/bin; do
  for program in quorate quoratectl; do
    found=$(readelf --file-header "$dir/$program" | sed -n 's/^ *Machine: *//p')
    [ "$found" = "$machine" ] || fail "$dir/$program is for $found"
  done
  "$emulator" -L image "$dir/quorate" --version
  "$emulator" -L image "$dir/quoratectl" version
done
# All three hold the same binaries.
"$here/try-programs.sh" image/usr/bin "$emulator" -L image
echo "cross-packages: done after $SECONDS s"
