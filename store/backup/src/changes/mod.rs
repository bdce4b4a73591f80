//! Backups on top of the members' change log (`Backup.ReadChanges`, feature level 6).
//!
//! Every backup and every segment belongs to one **timeline**, and names its position in it. A restore starts from one backup, and rewinds it
//! or replays segments of the same timeline. It recomputes the hash of every position on the way, so it cannot mix histories or skip a
//! change. Ordering never depends on clocks; they only select a position for `--to-time`.
//!
//! [`timeline`] and [`segment`] are the stored formats. [`catalog`] lists them, `lineage` and [`plan`] choose what restores a target, and [`replay`]
//! reads that. [`ship`] writes segments, and [`merge`] reduces their number. [`takeover`] decides which timeline may write.

pub mod catalog;
mod lineage;
pub mod merge;
pub mod plan;
pub mod replay;
pub mod segment;
pub mod ship;
pub mod takeover;
pub mod timeline;
