//! A member's data directory: its log, its flushed database and received snapshots, and what the faults did to them.

use quorate_core::integrity::SnapshotSource;
use quorate_core::log::{Entry, Index, MemberId, SnapshotMeta};
use quorate_core::memory::Memory;
use quorate_core::replica::{LogRange, LogReadError, LogReader};

use crate::copies::Directory;
use crate::log::{Log, SharedLog};
use crate::loss::LastGroupCorruption;
use crate::self_repair::RepairRecord;

/// A snapshot that was received completely.
#[derive(Clone)]
pub struct Received {
    pub name: String,
    pub meta: SnapshotMeta,
    pub rows: Memory,
    pub source: Option<SnapshotSource>,
}

#[derive(Default)]
pub struct DataDir {
    pub id: MemberId,
    pub log: SharedLog,
    pub boot: u64,
    /// Number of disks that it had before this one.
    pub disks: u64,
    /// The previous disk was lost, along with the entries that the member had acknowledged.
    pub lost: bool,
    /// The database in use: its name, and its flushed contents.
    pub name: String,
    pub database: Memory,
    pub source: Option<SnapshotSource>,
    pub repair: RepairRecord,
    pub received: Option<Received>,
    /// Snapshots whose marker was written to the log. Each replaces the database.
    pub marked: Vec<Received>,
    pub next_name: u64,
    /// For a planted bug.
    pub backup: Option<Directory>,
    /// The next crash corrupts the last group, if that is allowed. The seed decides how.
    pub last_group_fails: Option<u64>,
    /// The corruption of the last group, until the member starts.
    pub last_group: LastGroupCorruption,
    /// The database rejects all writes while the disk is full.
    pub takes_nothing: bool,
    /// When the process started, or the disk last regained free space.
    pub has_free_space_since: u64,
    /// When it last proposed NOSPACE for its disk, until it disarms the alarm. Stands for a marker on disk.
    pub alarmed: Option<u64>,
    /// The last entry that it dropped although it had acknowledged it; 0 = none.
    pub dropped: Index,
    /// The entries were dropped because its data directory was rolled back to an old copy.
    pub is_old_copy: bool,
}

impl DataDir {
    pub fn new(id: MemberId, seed: u64) -> DataDir {
        let log = SharedLog::new(Log::new(id, seed));
        DataDir { id, log, name: format!("{:016x}", 0), next_name: 1, ..DataDir::default() }
    }

    /// Reads log entries for a follower.
    pub fn read_log(&self, range: LogRange) -> Result<Vec<Entry>, LogReadError> {
        self.log.entries(range.low, range.high, range.bytes_max)
    }

    pub fn take_name(&mut self) -> String {
        self.next_name += 1;
        format!("{:016x}", self.next_name - 1)
    }

    /// Saves a copy of the data directory.
    pub fn back_up(&mut self) {
        self.backup = Some(self.copy_directory());
    }

    pub fn restore(&mut self) {
        if let Some(backup) = self.backup.take() {
            self.put_back(backup);
        }
    }

    /// The disk is replaced by an empty one.
    pub fn wipe(&mut self, seed: u64) {
        self.log = SharedLog::new(Log::new(self.id, seed ^ self.boot));
        (self.database, self.source, self.repair) = Default::default();
        self.name = self.take_name();
        (self.received, self.marked) = (None, Vec::new());
    }
}
