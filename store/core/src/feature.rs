//! Feature levels. They decide which commands a cluster may propose, because every member must know them.
//!
//! A replicated command raises the level when all members know the new one. So a cluster with two versions never gets an entry that the
//! older one cannot read. `member/level.rs` of the server decides when to raise it. Only a downgrade lowers it (`apply/downgrade.rs`).

/// The lowest level, which every version knows.
pub const FOUNDING: u32 = 1;
/// From here on several members may change in one joint step.
pub const JOINT_CHANGES: u32 = 2;
/// From here on a member registers the disk that it runs on.
pub const MEMBER_DISKS: u32 = 3;
/// From here on there are users and roles.
pub const USERS: u32 = 4;
/// From here on a downgrade can be enabled.
pub const DOWNGRADES: u32 = 5;
/// From here on entries have a commit time, and members keep a change log.
pub const CHANGE_LOG: u32 = 6;
/// The last of the levels above.
const NEWEST: u32 = CHANGE_LOG;
/// The highest level that this version knows. The build that stands for the next minor version in tests knows one more.
pub const KNOWN: u32 = if cfg!(feature = "next-minor") { NEWEST + 1 } else { NEWEST };
/// The highest level that the version before this one knows: a downgrade goes back to it.
pub const BEFORE: u32 = JOINT_CHANGES;

/// Releases, each with the first of the levels that it brought.
const RELEASES: &[(u32, &str)] = &[
    (FOUNDING, "0.1.0"),
    #[cfg(feature = "next-minor")]
    (KNOWN, crate::next_minor::RELEASE),
];

/// The oldest release that knows a level; empty for 0, which means that there is no cluster yet.
pub fn oldest_release(level: u32) -> &'static str {
    RELEASES.iter().rev().find(|(first, _)| *first <= level).map_or("", |(_, release)| *release)
}
