//! The format of the write-ahead log: encoding, decoding, and the startup scan. It does no I/O, so the server and the
//! simulator run the same code. Design: `docs/design/wal.md`, "WAL".
//!
//! The log is a chain of *segments* (files). A segment starts with a preamble (magic, format version) and a segment
//! record, followed by *groups*, each written with one write and one sync. A group is a group record followed by its
//! entry records. It is all or nothing, because the pages of an unsynced write can reach the disk in any order. The
//! last group may be followed by a *commit hint*, which the next group overwrites.
//!
//! Invariant: group n+1, and a hint after group n, are written only after the sync of group n has returned. A valid
//! record of group n+2, or a valid hint after group n+1, therefore proves that group n+1 was durable. If group n+1 is
//! invalid despite such a proof, the log is corrupt. Without a proof it is a write that a crash interrupted (a torn
//! tail), and is dropped. No proof exists between a group's sync and the next write. If the group is corrupted in that
//! window, this member cannot detect it and drops entries that it may have acknowledged; a leader reveals the loss
//! later (`replica/loss.rs`).

mod append;
mod group;
mod index;
mod marker;
mod record;
mod retention;
mod salvage;
mod scan;
mod segment;
#[cfg(test)]
mod tests;

pub use append::{Persist, hint_write, pad_to_page, segment_bytes_needed};
pub use group::{EntryRecord, Group, HINT_BYTES, decode_entry, encode_group, encode_hint, group_bytes};
pub use index::{Gap, Location, LogIndex};
pub use marker::SnapshotMarker;
pub use record::{Fault, RECORD_HEAD_BYTES};
pub use retention::{Cut, dispensable_segments};
pub use salvage::{Salvaged, salvage};
pub use scan::{Error, Scan, Scanned, ScannedSegment, TornTail};
pub use segment::{SEGMENT_START_BYTES, SegmentName, SegmentStart, encode_segment, segment_identity};

/// The remedy for an unusable log.
pub(crate) const REBUILD: &str = "rebuild this member from the others: remove it from the cluster, move its data directory away and add it again \
     (if the others have no quorum, start one with --force-new-cluster instead of the removal; if there are none, restore a backup)";

/// Version of all formats in this module, stored in each segment's preamble.
pub const FORMAT: u32 = 1;

/// The end of the log, which the next record continues. The writer adopts a new tail only after the sync has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tail {
    /// Random id of the segment's current use. It distinguishes its records from stale ones in a recycled file.
    pub segment: u64,
    /// Sequence number of the segment in the log.
    pub seq: u64,
    /// Bytes from the start of the segment to the end of the last group.
    pub offset: u64,
    /// Number of the last group; 0 = none yet.
    pub group: u64,
    /// Number of the last record; increases by one across all records of the log.
    pub sequence: u64,
    /// crc of the last record, which the next one carries.
    pub crc: u32,
}
