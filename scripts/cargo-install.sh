#!/usr/bin/env bash
# Installs Quorate by the command of docs/install.md, as where there is no clone and no cache, from a repository that it makes of these sources, and
# tries what was installed. So RocksDB is compiled by its crate.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/env.sh"
"$here/setup.sh" --for run
# Outside the clone no file names it.
export RUSTUP_TOOLCHAIN=${RUSTUP_TOOLCHAIN:-$QUORATE_RUST_VERSION}

# Cargo keeps a copy of each repository that it installed from: this is always the same one.
work=$QUORATE_CACHE/build/install
exec 9>"$work.lock"
await_lock 9 cargo-install
rm -rf "$work"
mkdir -p "$work/quorate"
trap 'rm -rf "$work"' EXIT
# Do not preserve the owner: git rejects a directory that another user owns.
rsync -rlp --exclude=/.git --exclude=/target --exclude=/.cache "$here/../" "$work/quorate/"
cd "$work/quorate"
git init --quiet
git add --all
git -c user.name=test -c user.email=test@localhost -c commit.gpgsign=false commit --quiet --message sources
# From here nothing of the sources but what cargo fetches has an effect.
cd /
echo "cargo-install: compiling RocksDB, quorate and quoratectl"
# An optimized build takes over two CPU hours, which exceeds the timeout of a step.
export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off
env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC -u CC -u CXX CARGO_TARGET_DIR="$work/target" \
  cargo install --locked --git "file://$work/quorate" --root "$work/installed" quorate quoratectl 2>&1 | tee "$work/output"
grep -q 'RocksDB is compiled from its sources' "$work/output" || { echo "cargo-install: the output does not mention how long RocksDB takes" >&2; exit 1; }
"$work/installed/bin/quorate" --version | grep '^etcd Version: '
"$work/installed/bin/quoratectl" version | grep '^quoratectl version: '
"$here/try-programs.sh" "$work/installed/bin"
echo "cargo-install: done after $SECONDS s"
