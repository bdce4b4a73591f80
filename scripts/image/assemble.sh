#!/usr/bin/env bash
# Assembles the root of one image from the binaries that build.sh built. A stage of the Dockerfile; scripts/image.sh runs it on this machine.
#
#   scripts/image/assemble.sh quorate|quorate-operator dev|quick|release ROOT
set -euo pipefail
umask 022 # as in rootfs.sh
here=$(cd "$(dirname "$0")" && pwd)
. "$here/../env.sh"
. "$here/programs.sh"
[ $# = 3 ] || { echo "usage: $0 quorate|quorate-operator dev|quick|release ROOT" >&2; exit 2; }
name=$1 profile=$2 root=$3

programs=$(image_programs "$name")
dir=$(profile_dir "$profile")
paths=()
for program in $programs; do
  [ -x "$dir/$program" ] || { echo "$0: $dir/$program is missing: run scripts/image/build.sh $profile" >&2; exit 1; }
  paths+=("$dir/$program")
done
"$here/rootfs.sh" "$root" "${paths[@]}"
if [ "$name" = quorate ]; then
  # The names that health checks and scripts for etcd call.
  ln -s quorate "$root/usr/bin/etcd"
  ln -s quoratectl "$root/usr/bin/etcdctl"
  # Where etcd's image has them.
  mkdir -p "$root/usr/local/bin"
  ln -s ../../bin/{etcd,etcdctl} "$root/usr/local/bin/"
fi
install -D -m 0644 "$here/../../LICENSE" "$root/usr/share/doc/$name/LICENSE"
# shellcheck disable=SC2086  # words on purpose
"$here/../licences.sh" $programs >"$root/usr/share/doc/$name/third-party-licences.txt"
# Function names are kept for backtraces; line tables make up most of a dev binary.
for program in $programs; do "${QUORATE_TOOLS}strip" --strip-debug "$root/usr/bin/$program"; done
