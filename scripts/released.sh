#!/usr/bin/env bash
# Builds the servers of released commits, once each, as $QUORATE_CACHE/released/quorate-COMMIT. Tests upgrade from them and downgrade to them.
#
#   scripts/in-copy scripts/released.sh [--images] COMMIT ...
#
# --images also fills $QUORATE_CACHE/released/COMMIT with that commit's manifests, and with its images, which are tagged with its version.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
. "$here/image/programs.sh"
cd "$here/.."

released=$QUORATE_CACHE/released sources=$QUORATE_CACHE/build/released images=() programs=(quorate)
if [ "${1:-}" = --images ]; then
  images=(quorate quorate-operator) programs=(quorate quoratectl quorate-operator)
  shift
fi

build_missing_programs() { # COMMIT
  local program missing=()
  for program in "${programs[@]}"; do [ -x "$released/$program-$1" ] || missing+=("$program"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  # With the whole workspace, so that the dependencies have the same features as in this version's build.
  (cd "$sources" && cargo build --quiet --workspace "${missing[@]/#/--bin=}")
  # Cargo gives the binaries of all versions the same names.
  for program in "${missing[@]}"; do mv "$CARGO_TARGET_DIR/debug/$program" "$released/$program-$1"; done
}

pack_images() { # COMMIT
  local staged=$released/$1.part version name program
  version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$sources/Cargo.toml" | head -1)
  rm -rf "$staged" && mkdir -p "$staged/config"
  cp -r "$sources/crds" "$staged/"
  sed "s/image: quorate-operator:dev/image: quorate-operator:$version/" "$sources/config/operator.yaml" >"$staged/config/operator.yaml"
  for name in "${images[@]}"; do
    mkdir "$sources/$name.bin"
    for program in $(image_programs "$name"); do strip --strip-debug -o "$sources/$name.bin/$program" "$released/$program-$1"; done
    "$here/image/rootfs.sh" "$sources/$name.root" "$sources/$name.bin"/*
    "$CARGO_TARGET_DIR/debug/quorate-local" pack --root "$sources/$name.root" --reference="docker.io/library/$name:$version" \
      --user 65532:65532 --output "$staged/$name.tar" --entrypoint "/usr/bin/$name"
  done
  mv "$staged" "$released/$1"
}

is_complete() { # COMMIT
  local program
  for program in "${programs[@]}"; do [ -x "$released/$program-$1" ] || return 1; done
  [ ${#images[@]} = 0 ] || [ -d "$released/$1" ]
}

mkdir -p "$released"
for commit; do
  ! is_complete "$commit" || continue
  "$here/released-sources.sh" "$commit" "$sources"
  build_missing_programs "$commit"
  # Restores this version's binaries.
  cargo build --quiet --workspace --bins
  [ ${#images[@]} = 0 ] || [ -d "$released/$commit" ] || pack_images "$commit"
  rm -rf "$sources"
done
