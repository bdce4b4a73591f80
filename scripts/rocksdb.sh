#!/usr/bin/env bash
# Builds RocksDB once into $ROCKSDB_LIB_DIR as a static library; does nothing when it is there, and resumes an interrupted build.
#
# Its crate compiles each of 340 C++ files separately, and again for each profile. Most of that time goes into the same headers, so here
# files of one directory are compiled together, PART_FILES at a time, with one optimisation level and no debug information, and every
# profile of the workspace links to the result. Flags are those of the crate's build script; a new version of it has to be compared.
# What matters to a build afterwards is in scripts/env.sh: ROCKSDB_LIB_DIR (absolute) and ROCKSDB_STATIC=1; the bindings
# are generated at build time and need libclang.
#
# For `make up` and `make run`, it first tries conda-forge's build of the same version.
set -euo pipefail
export LC_ALL=C # the compiler's words are read below
here=$(cd "$(dirname "$0")" && pwd)
root=$(dirname "$here")
. "$here/env.sh"
. "$here/ready.sh"

# More files in a part save more headers, and leave less to distribute over the cores.
PART_FILES=15
# conda-forge's build without jemalloc.
PREBUILT="rocksdb=${QUORATE_ROCKSDB_VERSION#*+}=*_default"

compiler=$CXX
[ -z "$QUORATE_TOOLS" ] || compiler=${QUORATE_TOOLS}g++

fail() { printf 'rocksdb: %s\n' "$*" >&2; exit 1; }

# The archive must be of the very version that the workspace's bindings are generated from.
check_version() {
  [ -f "$root/Cargo.lock" ] || fail "Cargo.lock is missing in $root: restore it with 'git checkout Cargo.lock'"
  local locked
  locked=$(awk '/^name = /{name=$3} /^version = /{if (name == "\"librocksdb-sys\"") {gsub(/"/, "", $3); print $3}}' "$root/Cargo.lock")
  [ -n "$locked" ] || fail "Cargo.lock holds no librocksdb-sys: is a crate of the workspace still using rocksdb?"
  [ "$locked" = "$QUORATE_ROCKSDB_VERSION" ] || fail "Cargo.lock has librocksdb-sys $locked, scripts/env.sh has $QUORATE_ROCKSDB_VERSION:
  set QUORATE_ROCKSDB_VERSION=\"$locked\" in scripts/env.sh, compare the flags in scripts/rocksdb.sh with that crate's build.rs, and run 'make setup' again"
}

# The features of RocksDB's C++ part, as the workspace asks for them. raw-ptr changes only the Rust wrapper.
features() {
  sed -n 's/^rocksdb = .*features = \[\(.*\)\].*/\1/p' "$root/Cargo.toml" | sed 's/, "raw-ptr"//'
}

# Fetches all crates that a build here needs, and not those of other systems.
fetch_crates() {
  local platform
  platform=${CARGO_BUILD_TARGET:-$(cd "$root" && rustc --version --verbose | sed -n 's/^host: //p')}
  (cd "$root" && cargo metadata --quiet --locked --format-version 1 --filter-platform "$platform") >"$work/metadata"
}

# Where cargo keeps the sources of a crate of the workspace.
sources_of() { # CRATE
  local manifest
  manifest=$(grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"/]*/Cargo.toml\"" "$work/metadata" | head -1 | cut -d'"' -f4)
  [ -n "$manifest" ] || fail "cargo knows no sources of $1: run 'cargo fetch --locked' in $root"
  dirname "$manifest"
}

# Writes the compiler's arguments, one a line, into $work/flags.
write_flags() {
  local crate=$1 feature arguments
  arguments=(-I"$crate/rocksdb/include" -I"$crate/rocksdb" -I"$crate" -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
    -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT
    -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT -include cstdint -std=c++20 -O2 -w -ffunction-sections -fdata-sections)
  # These differ from the crate's flags. With -fPIC, gcc inlines no exported function, and the archive is linked only into executables.
  # Quorate reads none of RocksDB's per-thread counters, which every key comparison would check.
  arguments+=(-fPIE -DNPERF_CONTEXT -DNIOSTATS_CONTEXT)
  for feature in $(features | tr -d '",'); do
    case $feature in
      lz4) arguments+=(-DLZ4=1 -I"$(sources_of lz4-sys)/liblz4/lib") ;;
      zstd) arguments+=(-DZSTD=1 -I"$(sources_of zstd-sys)/zstd/lib") ;;
      bindgen-runtime) ;;
      *) fail "feature $feature of the crate rocksdb is unknown here: add its flags to scripts/rocksdb.sh" ;;
    esac
  done
  printf '%s\n' "${arguments[@]}" >"$work/flags"
}

# Compiles some sources as one. If two of them conflict, each half is compiled separately.
compile() { # PART SOURCE ...
  local part=$1 half
  shift
  [ ! -s "$work/$part.o" ] || return 0 # An interrupted build got this far.
  printf '#include "%s"\n' "$@" >"$work/$part.cc"
  if "$compiler" @"$work/flags" -c "$work/$part.cc" -o "$work/$part.part" 2>"$work/$part.log"; then
    # The halves are of a build that did not get this far, for example because its memory was short.
    rm -f "$work/$part"[ab]*
    mv "$work/$part.part" "$work/$part.o"
  elif [ $# = 1 ] || [ ! -s "$work/$part.log" ] || grep -q 'No space left' "$work/$part.log"; then
    tail -40 "$work/$part.log" >&2
    fail "$1 does not compile; the compiler's output is in $work/$part.log. Free space on its disk: $(df -h --output=avail "$work" | tail -1)"
  else
    half=$(($# / 2))
    compile "${part}a" "${@:1:half}"
    compile "${part}b" "${@:half+1}"
  fi
}

# Prints how far it is every 20 seconds, until the caller ends it or has ended.
progress() { # PARTS
  while sleep 20 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do
    printf 'rocksdb: %d of %d parts compiled after %d s\n' "$(find "$work" -name '*.o' | wc -l)" "$1" $SECONDS
  done
}

build() {
  local crate ticker parts made_of
  [ -n "$(features)" ] || fail "no line 'rocksdb = { … features = [ … ] }' in $root/Cargo.toml"
  fetch_crates
  crate=$(sources_of librocksdb-sys)
  write_flags "$crate"
  rm -f "$work"/list.*
  # The version's file is the crate's own.
  { sed '/^util\/build_version.cc$/d; /^$/d' "$crate/rocksdb_lib_sources.txt"; echo build_version.cc; } |
    split -l "$PART_FILES" -d -a 3 - "$work/list."
  made_of=$({ cat "$0" "$work/flags" "$work"/list.*; "$compiler" --version; } | sha256sum)
  if [ "$made_of" != "$(cat "$work/made-of" 2>/dev/null)" ]; then
    find "$work" -name '*.o' -delete
    printf '%s\n' "$made_of" >"$work/made-of"
  fi
  parts=$(find "$work" -name 'list.*' | wc -l)
  progress "$parts" &
  ticker=$!
  # shellcheck disable=SC2064  # the process id is wanted now
  trap "kill $ticker 2>/dev/null || true" EXIT
  find "$work" -name 'list.*' | sort | xargs -P "$(nproc)" -n 1 "$0" --compile "$work" || fail "the build failed, see above"
  kill $ticker 2>/dev/null || true
  trap - EXIT
  rm -f "$work/librocksdb.a"
  find "$work" -name '*.o' -print0 | sort -z | xargs -0 "${QUORATE_TOOLS}ar" crs "$work/librocksdb.a"
}

# Makes $work/librocksdb.a from conda-forge's archive. Fails if that is unavailable, or needs a newer C++ library than the compiler has.
#
# It refers to zlib and Snappy, which Quorate never selects and no crate links. conda-forge has no static Snappy, and the crate's lacks one overload.
take_prebuilt() (
  [ -z "$QUORATE_TOOLS" ] && take_from_packages lib "$work/prebuilt" "$PREBUILT" zlib lz4-c zstd && fetch_crates || exit 1
  crate=$(sources_of librocksdb-sys) && cd "$work/prebuilt" || exit 1
  cat >snappy.cc <<'CODE'
#include "snappy/snappy.cc"
#include "snappy/snappy-sinksource.cc"
namespace snappy { size_t Compress(Source* source, Sink* sink) { return Compress(source, sink, {}); } }
CODE
  {
    "$compiler" -c -w -fPIE -DNDEBUG=1 -I"$crate" snappy.cc && ar x libz.a && ar qs librocksdb.a ./*.o &&
      "$compiler" -x c++ - -x none -u rocksdb_open librocksdb.a liblz4.so libzstd.so -static-libstdc++ -pthread -ldl -o linked <<<'int main() {}'
  } >log 2>&1 || { echo "rocksdb: conda-forge's build does not link with $compiler ($(head -1 log))"; exit 1; }
  mv librocksdb.a "$work/"
)

# Moves the archive into place in one step, so that no build links to half of it.
install_archive() {
  local staged
  staged=$(mktemp -d "$QUORATE_CACHE/rocksdb-staged.XXXXXX")
  mv "$work/librocksdb.a" "$staged/"
  # The linker finds this before the shared library, so the binaries also run where the system's libstdc++ is older than the compiler.
  cp "$runtime" "$staged/"
  features >"$staged/features"
  chmod 755 "$staged"
  rm -rf "$ROCKSDB_LIB_DIR"
  mv -T "$staged" "$ROCKSDB_LIB_DIR"
}

# Whether a directory has the archive, built with the features that the workspace asks for.
ready() { # DIRECTORY
  [ -s "$1/librocksdb.a" ] && [ "$(cat "$1/features" 2>/dev/null)" = "$(features)" ]
}

if [ "${1:-}" = --compile ]; then # one part of a build under way: DIRECTORY LIST
  work=$2
  # Which has xargs begin no other part.
  trap '[ $? = 0 ] || exit 255' EXIT
  mapfile -t listed <"$3"
  compile "${3##*/list.}" "${listed[@]}"
  exit
fi
check_version
if ready "$ROCKSDB_LIB_DIR"; then
  echo "rocksdb: $QUORATE_ROCKSDB_VERSION is in $ROCKSDB_LIB_DIR"
  exit 0
fi
command -v "$compiler" >/dev/null || fail "$compiler is missing: run 'scripts/setup.sh --for run'"
runtime=$("$compiler" -print-file-name=libstdc++.a)
[ -s "$runtime" ] || fail "$compiler has no libstdc++.a: install the static C++ library (libstdc++-static on Fedora)"
mkdir -p "$QUORATE_CACHE/build"
exec 9>"$QUORATE_CACHE/build/rocksdb.lock"
await_lock 9 rocksdb
# The run that held the lock may have installed either build.
. "$here/env.sh"
! ready "$ROCKSDB_LIB_DIR" || exit 0
work="$QUORATE_CACHE/build/${ROCKSDB_LIB_DIR##*/}"
mkdir -p "$work"
# `sudo make up` after `make run` has another cache.
theirs="$QUORATE_CALLER_HOME/.cache/quorate/${ROCKSDB_LIB_DIR##*/}"
if [ -n "$QUORATE_CALLER_HOME" ] && ready "$theirs"; then
  echo "rocksdb: taking $QUORATE_ROCKSDB_VERSION from $theirs"
  cp "$theirs/librocksdb.a" "$work/"
elif may_use_prebuilt_rocksdb && take_prebuilt 9>&-; then
  echo "rocksdb: taking $QUORATE_ROCKSDB_VERSION from conda-forge"
  ROCKSDB_LIB_DIR=$QUORATE_ROCKSDB_PREBUILT_DIR
else
  echo "rocksdb: building $QUORATE_ROCKSDB_VERSION once (5 to 10 minutes on two cores)"
  build 9>&-
fi
install_archive
rm -rf "$work"
echo "rocksdb: ready in $ROCKSDB_LIB_DIR ($(du -h "$ROCKSDB_LIB_DIR/librocksdb.a" | cut -f1)) after $SECONDS s"
