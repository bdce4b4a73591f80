//! The locations of binaries, tools and the repository.

use std::path::{Path, PathBuf};

use quorate_harness::{build_dir, cache_dir, server_path};

const BUILD_FIRST: &str = "build it first: `scripts/cargo build --workspace --bins`";

/// The top of the repository.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A binary of this workspace, from the same build as the running test. A library cannot use `CARGO_BIN_EXE_*`.
pub fn binary(name: &str) -> PathBuf {
    found(build_dir().join(name), BUILD_FIRST)
}

/// The directory that Cargo passes to integration tests as `CARGO_TARGET_TMPDIR`.
pub fn target_tmpdir() -> PathBuf {
    build_dir().with_file_name("tmp")
}

/// A file that `make setup` builds, by its path in the cache.
pub fn cached(path: &str) -> PathBuf {
    found(cache_dir().join(path), "run `make setup`")
}

/// A Go tool that `make setup` builds.
pub fn tool_path(name: &str) -> PathBuf {
    cached(&format!("tools/bin/{name}"))
}

/// The server under test: `$QUORATE_BIN`, or that of the same build as the running test.
pub fn quorate_path() -> PathBuf {
    found(server_path(), BUILD_FIRST)
}

/// The etcd that `make setup` builds.
pub fn etcd_path() -> PathBuf {
    tool_path("etcd")
}

fn found(path: PathBuf, remedy: &str) -> PathBuf {
    assert!(path.exists(), "{} is missing: {remedy}", path.display());
    path
}
