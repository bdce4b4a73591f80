//! The locations of build output and of the tools from `make setup`, and the commit that was built.

use std::path::PathBuf;

/// `$QUORATE_CACHE`, or the same default below the user's cache directory as in scripts/env.sh.
pub fn cache_dir() -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let home = || variable("HOME").unwrap_or_else(|| "/root".into()).join(".cache");
    variable("QUORATE_CACHE").unwrap_or_else(|| variable("XDG_CACHE_HOME").unwrap_or_else(home).join("quorate"))
}

/// The directory with the binaries of the same build as the running binary or test.
pub fn build_dir() -> PathBuf {
    // target/PROFILE/NAME, or target/PROFILE/build/PACKAGE/HASH/out/NAME-HASH for a test
    let own = std::env::current_exe().unwrap_or_default();
    let is_test = own.ancestors().nth(4).is_some_and(|dir| dir.ends_with("build"))
        && own.parent().is_some_and(|dir| dir.ends_with("out"));
    own.ancestors().nth(if is_test { 5 } else { 1 }).map(PathBuf::from).unwrap_or_default()
}

/// The server under test: `$QUORATE_BIN`, or `quorate` in [`build_dir`]. It may not exist.
pub fn server_path() -> PathBuf {
    std::env::var_os("QUORATE_BIN").map_or_else(|| build_dir().join("quorate"), PathBuf::from)
}

/// The commit of the build in the cache. A binary does not know it, so the make targets that build one set `$QUORATE_COMMIT`.
pub fn built_commit() -> Option<String> {
    std::env::var("QUORATE_COMMIT").ok()
}
