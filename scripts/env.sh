# Sourced by the Makefile's recipes and by every script here: where built things live outside the clone.
# A second clone therefore compiles no dependency again.
export QUORATE_CACHE="${QUORATE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/quorate}"

# RocksDB, built once by scripts/rocksdb.sh; the version is that of librocksdb-sys in Cargo.lock.
export QUORATE_ROCKSDB_VERSION="0.19.0+11.8.1"
# Raise the last number when the compiler flags change: cargo links the archive again only if its directory is another one.
export ROCKSDB_LIB_DIR="$QUORATE_CACHE/rocksdb-$QUORATE_ROCKSDB_VERSION-3"
export ROCKSDB_STATIC=1

# The very version of rust-toolchain.toml.
QUORATE_RUST_VERSION="1.100.1"

is_pinned_rust() { [[ $(rustc --version 2>/dev/null) == "rustc $QUORATE_RUST_VERSION "* ]]; }

# The profile for profile-guided optimization. Its symbols depend on the compiler, so a new Rust version needs `make pgo`.
QUORATE_PGO_PROFILE="packaging/pgo/rust-$QUORATE_RUST_VERSION.profdata"

# Runs cargo with additional rustc flags for profile-guided optimization, one per line. A profile names private functions by their codegen unit, and
# only a single unit keeps its name when the code changes.
cargo_with_pgo() { # SCRIPTS-DIRECTORY FLAGS ARGUMENT ...
  RUSTC_WRAPPER=$1/pgo-rustc QUORATE_PGO_FLAGS=$2 CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1 cargo "${@:3}"
}

# One target directory for every clone, and one fixed directory that `make test` syncs a clone into (scripts/in-copy).
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$QUORATE_CACHE/target}"
export QUORATE_SRC="$QUORATE_CACHE/src"

# QUORATE_ARCH=amd64 or arm64 builds for that architecture. Where it is not this machine's, that needs Debian's cross compiler and Rust's standard
# library for it, which `scripts/setup.sh --for run` installs. QUORATE_TOOLS is the name prefix of the cross tools.
export QUORATE_TOOLS=""
case "${QUORATE_ARCH:-}" in
  "") machine=$(uname -m) ;;
  amd64) machine=x86_64 ;;
  arm64) machine=aarch64 ;;
  *) echo "env: QUORATE_ARCH=$QUORATE_ARCH is unknown: choose amd64 or arm64" >&2; exit 2 ;;
esac
if [ "$machine" != "$(uname -m)" ]; then
  export QUORATE_TOOLS="$machine-linux-gnu-" CARGO_BUILD_TARGET="$machine-unknown-linux-gnu"
  export ROCKSDB_LIB_DIR="$ROCKSDB_LIB_DIR-$QUORATE_ARCH"
  export "CC_${machine}_unknown_linux_gnu=${QUORATE_TOOLS}gcc" "CXX_${machine}_unknown_linux_gnu=${QUORATE_TOOLS}g++"
  export "AR_${machine}_unknown_linux_gnu=${QUORATE_TOOLS}ar" "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_LINKER=${QUORATE_TOOLS}gcc"
  export "BINDGEN_EXTRA_CLANG_ARGS_${machine}_unknown_linux_gnu=-I/usr/$machine-linux-gnu/include"
  # Rust's standard library, where rustup could not bring it (scripts/rust-std.sh).
  export QUORATE_RUST_STD="$QUORATE_CACHE/rust-std-$QUORATE_RUST_VERSION-$QUORATE_ARCH"
  [ ! -d "$QUORATE_RUST_STD" ] || export "CARGO_TARGET_${machine^^}_UNKNOWN_LINUX_GNU_RUSTFLAGS=--sysroot=$QUORATE_RUST_STD"
fi
unset machine

# `make up` and `make run` export their cargo profile. Only the profile `quick` may use conda-forge's RocksDB, which scripts/rocksdb.sh installs here,
# so tests and releases never do. QUORATE_ROCKSDB=source turns it off.
QUORATE_ROCKSDB_PREBUILT_DIR="$ROCKSDB_LIB_DIR-prebuilt"
[ "${QUORATE_ROCKSDB:-source}" = source ] || { echo "env: QUORATE_ROCKSDB=$QUORATE_ROCKSDB is unknown: set it to source, or unset it" >&2; exit 2; }
may_use_prebuilt_rocksdb() { [ "${QUORATE_DEMO_PROFILE:-}" = quick ] && [ -z "${QUORATE_ROCKSDB:-}" ]; }
if may_use_prebuilt_rocksdb && [ -d "$QUORATE_ROCKSDB_PREBUILT_DIR" ]; then ROCKSDB_LIB_DIR=$QUORATE_ROCKSDB_PREBUILT_DIR; fi

# The commit that a run's results name. Uncommitted changes add "+" and their hash, so that a result never counts for other sources.
sources_id() ( # CLONE [PATHSPEC ...]
  cd "$1" && shift && commit=$(git rev-parse --verify --short=8 HEAD 2>/dev/null) || { echo unknown; exit; }
  changes=$(git diff-index --binary HEAD -- "$@" | base64 && git ls-files -z --others --exclude-standard -- "$@" | xargs -0 -r sha256sum -- 2>&1) || true
  echo "$commit${changes:++$(sha256sum <<<"$changes" | cut -c1-6)}"
)

# The directory for a profile's binaries. Cargo names that of the dev profile debug.
profile_dir() { printf '%s/%s' "$CARGO_TARGET_DIR${CARGO_BUILD_TARGET:+/$CARGO_BUILD_TARGET}" "${1/#dev/debug}"; }

# Takes the lock of an open file. A second run hears why it waits.
await_lock() { # DESCRIPTOR WHO-ASKS
  flock -n "$1" && return
  echo "$2: another run is building this; waiting for it to end"
  flock "$1"
}

# Sets how Go builds, for the scripts that do. With the same flags they share all compiled packages. Debug data would be stripped anyway. Where there is
# memory for it, the compiler collects its garbage less often.
tune_go() {
  local parallel=${QUORATE_GO_PARALLEL:-$(nproc)}
  export CGO_ENABLED=0 GOFLAGS="-p=$parallel -buildvcs=false -trimpath -gcflags=all=-dwarf=false"
  [ "$(available_kilobytes)" -lt $((parallel * 5000000)) ] || export GOGC=400
}

available_kilobytes() { awk '$1 == "MemAvailable:" {print $2}' /proc/meminfo; }

# Whether the compilers of Go and of Rust have memory enough to run side by side.
can_build_beside() { [ "$(available_kilobytes)" -ge 8000000 ]; }

# Cargo sets these variables for a test. A cargo that the test starts must not see them: ring's build script watches them and would rerun, and
# everything that depends on ring would be rebuilt, in that cargo and in the next one outside.
unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}" "${!CARGO_BIN_@}" CARGO_CRATE_NAME CARGO_PRIMARY_PACKAGE

# C and C++ below the crates are compiled with gcc, so that a machine with another `cc` builds the same.
export CC="${CC:-gcc}" CXX="${CXX:-g++}"

# mount, ip and nft are in sbin, which a plain user's PATH lacks. cargo and go are where their installers put them, which is missing from sudo's PATH
# and from that of a shell started before the installation.
export PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin:${HOME:-}/.cargo/bin:/usr/local/go/bin"
# The home of who calls by sudo; empty without it.
QUORATE_CALLER_HOME=""
if [ -n "${SUDO_USER:-}" ]; then
  QUORATE_CALLER_HOME=$({ getent passwd "$SUDO_USER" || true; } | cut -d: -f6)
  PATH="$PATH:$QUORATE_CALLER_HOME/.cargo/bin"
fi

has_toolchain() { ls -d "${RUSTUP_HOME:-$HOME/.rustup}/toolchains/$1-"* >/dev/null 2>&1; }

# Use that version also if rustup has it only under the name "stable" and cannot download. If rustup has no "stable", querying it would trigger a
# download.
if [ -z "${RUSTUP_TOOLCHAIN:-}" ] && command -v rustup >/dev/null 2>&1 && ! has_toolchain "$QUORATE_RUST_VERSION" && has_toolchain stable; then
  if RUSTUP_TOOLCHAIN=stable is_pinned_rust; then export RUSTUP_TOOLCHAIN=stable; fi
fi
