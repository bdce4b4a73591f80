#!/usr/bin/env bash
# `make fuzz`: builds the fuzz targets with coverage counters in our own crates, and runs each for DURATION seconds (default 60). TARGET=name runs
# one. Corpora and findings stay in the cache's `fuzz` directory.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"

# Selecting the workspace reuses the dependencies that the tests have built.
"$here/cargo" build --workspace --bin quorate-fuzz
# The wrapper gives workspace crates the counters that libFuzzer steers by; crates from the registry are those of the tests. All
# assertions and overflow checks stay in, and the optimizer makes up for them.
RUSTC_WORKSPACE_WRAPPER="$here/fuzz-rustc" \
  "$here/cargo" build --workspace --features quorate-fuzz/libfuzzer --bin quorate-fuzz-target
built="$CARGO_TARGET_DIR/debug"
arguments=(--fuzzer "$built/quorate-fuzz-target" --work "$QUORATE_CACHE/fuzz" --seconds "${DURATION:-60}")
[ -z "${TARGET:-}" ] || arguments+=(--target "$TARGET")
exec "$built/quorate-fuzz" "${arguments[@]}"
