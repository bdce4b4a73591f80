//! The directory that holds build output and the tools from `make setup`.

use std::path::PathBuf;

/// `$QUORATE_CACHE`, or the same default below the user's cache directory as in scripts/env.sh.
pub fn cache_dir() -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let home = || variable("HOME").unwrap_or_else(|| "/root".into()).join(".cache");
    variable("QUORATE_CACHE").unwrap_or_else(|| variable("XDG_CACHE_HOME").unwrap_or_else(home).join("quorate"))
}
