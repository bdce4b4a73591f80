//! The locations of binaries, tools and the repository.

use std::path::{Path, PathBuf};

use quorate_harness::cache_dir;

/// The top of the repository.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// A binary of this workspace, from the same build as the running test. A library cannot use `CARGO_BIN_EXE_*`.
pub fn binary(name: &str) -> PathBuf {
    found(profile_dir().join(name), "build it first: `scripts/cargo build --workspace --bins`")
}

/// The directory that Cargo passes to integration tests as `CARGO_TARGET_TMPDIR`.
pub fn target_tmpdir() -> PathBuf {
    profile_dir().with_file_name("tmp")
}

/// A file that `make setup` builds, by its path in the cache.
pub fn cached(path: &str) -> PathBuf {
    found(cache_dir().join(path), "run `make setup`")
}

/// A Go tool that `make setup` builds.
pub fn tool_path(name: &str) -> PathBuf {
    cached(&format!("tools/bin/{name}"))
}

/// The server under test.
pub fn quorate_path() -> PathBuf {
    binary("quorate")
}

/// The etcd that `make setup` builds.
pub fn etcd_path() -> PathBuf {
    tool_path("etcd")
}

fn profile_dir() -> PathBuf {
    let test = std::env::current_exe().expect("/proc is mounted");
    test.ancestors().nth(2).expect("a test binary is in target/PROFILE/deps").to_owned()
}

fn found(path: PathBuf, remedy: &str) -> PathBuf {
    assert!(path.exists(), "{} is missing: {remedy}", path.display());
    path
}
