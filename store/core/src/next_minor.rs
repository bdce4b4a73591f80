//! A simulated next minor version for upgrade tests; `scripts/next-minor.sh` builds it. It supports one more feature
//! level. No release can read the command that raises a cluster to this level, or the row that this command writes.

#[cfg(not(debug_assertions))]
compile_error!("the feature next-minor is only for tests of upgrades, and never for a released server");

/// The version that this build reports.
pub const RELEASE: &str = env!("QUORATE_NEXT_MINOR", "scripts/next-minor.sh sets it");
/// Kind of the command that raises the level to [`crate::feature::KNOWN`]. It is the highest value, which no release
/// will use.
pub(crate) const KIND: u8 = 127;
/// Key of the row in the `members` column family that this command writes. Its value is the release.
pub(crate) const ROW: &[u8] = b"n";
