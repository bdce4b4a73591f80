#!/usr/bin/env bash
# Builds container images without docker and without a registry, by the scripts that are the stages of the Dockerfile, as
# OCI archives: `docker load -i FILE`, `podman load -i FILE`, `ctr -n k8s.io images import FILE` and `quorate-local load FILE` take them.
# With QUORATE_ARCH (scripts/env.sh) they are for that architecture.
#
#   scripts/image.sh [--profile dev|quick|release] [--tag TAG] [--output DIR] [--with PROGRAM] [NAME...]
#
# NAMEs are quorate, quorate-operator and quorate-kubeadm, by default the first two; the profile is release, the tags are the workspace's version and
# dev, and DIR is $QUORATE_CACHE/images. PROGRAM is built together with the images' binaries (scripts/image/build.sh). Prints the archives' paths.
# Except with the profile release, an archive is kept if none of its inputs has changed.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(dirname "$here")
. "$here/env.sh"
. "$here/image/programs.sh"

usage() { sed -n 's/^#   \(scripts.*\)/usage: \1/p' "$0" >&2; exit 2; }

profile=release output=$QUORATE_CACHE/images names=() with=()
tags=("$(sed -n 's/^version = "\(.*\)"$/\1/p' "$root/Cargo.toml" | head -1)" dev)
while [ $# -gt 0 ]; do
  case $1 in
    --profile) profile=${2-}; shift 2 || usage ;;
    --tag) tags=("${2-}"); shift 2 || usage ;;
    --output) output=${2-}; shift 2 || usage ;;
    --with) with+=(--with "${2-}"); shift 2 || usage ;;
    -*) usage ;;
    *) names+=("$1"); shift ;;
  esac
done
[ ${#names[@]} -gt 0 ] || names=(quorate quorate-operator)

# The value of a line of the Dockerfile's stage NAME, such as USER.
stage_line() { # NAME KEYWORD
  awk -v name="$1" -v word="$2" '$1 == "FROM" {inside = ($4 == name)} inside && $1 == word {sub(/^[A-Z]+ /, ""); print}' "$root/Dockerfile"
}

# An image's name up to its TAG. kubeadm requires the name etcd, and parses the tag as etcd's semantic version, so Quorate's is the prerelease part.
reference_prefix() { # NAME
  case $1 in
    quorate-kubeadm) echo "etcd:$(sed -n 's/^pub const ETCD: &str = "\(.*\)";$/\1/p' "$root/store/server/src/version.rs")-quorate." ;;
    *) echo "$1:" ;;
  esac
}

# The tags, and every file that an image is made of with its size and time.
ingredients() { # NAME
  local programs program files=("$root/Dockerfile" "$root/LICENSE" "$root/Cargo.lock" "$here/licences.sh" "$here"/image/*.sh "$packer")
  programs=$(image_programs "$1")
  for program in $programs; do files+=("$(profile_dir "$profile")/$program"); done
  printf '%s\n' "${tags[*]}"
  stat --format='%n %s %y' "${files[@]}"
}

# The packer runs on this machine, so it is built together with the images' binaries only if they are for this machine's architecture.
packer_profile=$profile
if [ -z "$QUORATE_TOOLS" ]; then
  with+=(--with quorate-image)
else
  packer_profile=quick
  (cd "$root" && env -u QUORATE_ARCH -u CARGO_BUILD_TARGET scripts/cargo build --profile quick -p quorate-image)
fi
"$here/image/build.sh" "$profile" "${with[@]}" "${names[@]}"
packer=$CARGO_TARGET_DIR/${packer_profile/#dev/debug}/quorate-image
mkdir -p "$output"
# Concurrent tests share a directory.
exec 9<"$output"
await_lock 9 image
# On the disk of the output, and owned by root as in docker where we are root.
work=$(mktemp -d "$output/.root.XXXXXX")
trap 'rm -rf "$work"' EXIT
for name in "${names[@]}"; do
  noted=$output/$name.made-of
  if [ "$profile" != release ]; then
    made_of=$(ingredients "$name")
    if [ -e "$output/$name.tar" ] && [ -e "$noted" ] && [ "$made_of" = "$(<"$noted")" ]; then
      echo "$output/$name.tar is up to date"
      continue
    fi
  fi
  rm -f "$noted"
  "$here/image/assemble.sh" "${name%-kubeadm}" "$profile" "$work/$name"
  mapfile -t entrypoint < <(stage_line "$name" ENTRYPOINT | grep -o '"[^"]*"' | tr -d '"')
  [ ${#entrypoint[@]} -gt 0 ] || { echo "image: the Dockerfile has no stage '$name' with an ENTRYPOINT" >&2; exit 1; }
  prefix=docker.io/library/$(reference_prefix "$name")
  "$packer" --root "$work/$name" "${tags[@]/#/--reference=$prefix}" ${QUORATE_ARCH:+"--architecture=$QUORATE_ARCH"} \
    --user "$(stage_line "$name" USER)" --working-folder "$(stage_line "$name" WORKDIR)" --output "$output/$name.tar" --entrypoint "${entrypoint[@]}"
  [ "$profile" = release ] || printf '%s\n' "$made_of" >"$noted"
done
