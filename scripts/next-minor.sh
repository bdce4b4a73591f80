#!/usr/bin/env bash
# Builds the server as the next minor version, only for upgrade tests, and packs its image as quorate-next.tar next to those of scripts/image.sh. It
# knows one more feature level, and uses it for data that this version cannot read (store/core/src/next_minor.rs). The binaries of the dev profile
# must be built already.
#
#   scripts/next-minor.sh [DIRECTORY]     DIRECTORY is $QUORATE_CACHE/images; prints the archive's path
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."

output=${1:-$QUORATE_CACHE/images}
IFS=. read -r major minor _ < <(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -1)
export QUORATE_NEXT_MINOR=$major.$((minor + 1)).0

mkdir -p "$output"
work=$(mktemp -d "$output/.next.XXXXXX")
trap 'rm -rf "$work"' EXIT
# With the whole workspace, so that no dependency is built again. Cargo gives both servers the same name; the second build restores this
# version's.
build() { cargo build --quiet --workspace --bin quorate "$@"; }
build --features quorate/next-minor
cp "$CARGO_TARGET_DIR/debug/quorate" "$work/quorate"
build

"$here/image/rootfs.sh" "$work/root" "$work/quorate"
strip --strip-debug "$work/root/usr/bin/quorate"
"$CARGO_TARGET_DIR/debug/quorate-local" pack --root "$work/root" --reference="docker.io/library/quorate:$QUORATE_NEXT_MINOR" \
  --user 65532:65532 --output "$output/quorate-next.tar" --entrypoint /usr/bin/quorate
