//! Feature levels, which gate the commands that a cluster may propose, because every member must be able to apply them.
//!
//! A replicated command raises the level once all members support the new one, so a mixed-version cluster never gets an
//! entry that the older version cannot read. The server's `member/level.rs` decides when to raise it. Only a downgrade
//! lowers it (`apply/downgrade.rs`).

pub use crate::compat::in_feature::*;

/// The lowest level, which every version supports.
pub const BASE_LEVEL: u32 = 1;
/// Adds joint membership changes.
pub const JOINT_CHANGES: u32 = 2;
/// Adds the registration of each member's disk id.
pub const MEMBER_DISKS: u32 = 3;
/// Adds users and roles.
pub const USERS: u32 = 4;
/// Adds downgrades.
pub const DOWNGRADES: u32 = 5;
/// Adds commit times in entries, and the change log.
pub const CHANGE_LOG: u32 = 6;
/// Adds standby clusters.
pub const STANDBY: u32 = 7;
/// Stores the applied index only in `meta`, instead of in every column family.
pub const SINGLE_APPLIED_ROW: u32 = 8;
/// Records the commit time and author of each revision, and adds purges of retained history.
pub const AUTHORS: u32 = 9;
/// A standby records that another standby has fenced its source.
pub const SOURCE_FENCES: u32 = 10;
/// A corrupt member repairs itself instead of raising its CORRUPT alarm.
pub const SELF_REPAIR: u32 = 11;
/// Primaries and standbys have epochs, fences are final, and a standby stages a new seeding.
pub const EPOCHS: u32 = 12;
/// The retention of history is replicated, and a purge makes every member rewrite its files.
pub const REPLICATED_RETENTION: u32 = 13;
/// A forwarded command is appended only in the term that it was sent to, so a lost one is proposed again.
pub(crate) const BOUND_PROPOSALS: u32 = 14;
/// A follower reads, and a distant one writes, in one round trip.
pub(crate) const ONE_ROUND_TRIP: u32 = 15;
/// The last of the levels above.
const NEWEST: u32 = ONE_ROUND_TRIP;
/// The highest level that this version supports. The test build that simulates the next minor version supports one
/// more.
pub const KNOWN: u32 = if cfg!(feature = "next-minor") { NEWEST + 1 } else { NEWEST };
/// The highest level that the previous version supports; the target of a downgrade.
pub const BEFORE: u32 = JOINT_CHANGES;

/// Each release with the first level that it introduced.
const RELEASES: &[(u32, &str)] = &[
    (BASE_LEVEL, "0.1.0"),
    #[cfg(feature = "next-minor")]
    (KNOWN, crate::next_minor::RELEASE),
];

/// The oldest release that supports a level. Empty for level 0, which means that the cluster is not bootstrapped.
pub fn oldest_release(level: u32) -> &'static str {
    RELEASES.iter().rev().find(|(first, _)| *first <= level).map_or("", |(_, release)| *release)
}
