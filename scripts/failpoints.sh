#!/usr/bin/env bash
# Builds the server with its failpoints as `quorate-failpoints`, next to the released `quorate`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
cd "$here/.."

# Cargo puts both under one name; the copy is a whole one, because cargo's own file may be a hard link to what it rebuilds.
# The whole workspace is selected, as for all tests: for one package alone every dependency is built once more, with other features.
cargo build --workspace --features quorate/failpoints --bin quorate
cp --remove-destination "$CARGO_TARGET_DIR/debug/quorate" "$CARGO_TARGET_DIR/debug/quorate-failpoints.new"
mv "$CARGO_TARGET_DIR/debug/quorate-failpoints.new" "$CARGO_TARGET_DIR/debug/quorate-failpoints"
