//! Version numbers: the etcd version that this server is compatible with, which tools check, and Quorate's own.

/// The etcd version whose behaviour this server implements. Shown in Status, `/version` and metrics.
pub const ETCD: &str = "3.7.4";
/// The cluster and storage version that goes with [`ETCD`].
pub const ETCD_CLUSTER: &str = "3.7.0";
/// Quorate's own version.
#[cfg(not(feature = "next-minor"))]
pub const QUORATE: &str = env!("CARGO_PKG_VERSION");
#[cfg(feature = "next-minor")]
pub const QUORATE: &str = quorate_core::next_minor::RELEASE;

/// A cluster version without its patch number, as etcd usually shows it.
pub fn minor(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(minor, _)| minor)
}

/// The text of `--version`: four lines, the first as etcd prints it.
pub fn text() -> String {
    format!(
        "etcd Version: {ETCD}\nQuorate Version: {QUORATE}\nRust Version: {}\nOS/Arch: {}/{}\n",
        env!("CARGO_PKG_RUST_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH
    )
}
