//! The stored form of timelines and positions, as used in manifests, segment names and head objects.

use std::fmt;

use jiff::Timestamp;
use quorate_api::admin::{self, Position, StateBegin};
use serde::{Deserialize, Serialize};

use crate::{Archive, Error};

/// The directory of an archive that has one [`Head`] for each timeline.
pub(crate) const HEADS: &str = "timelines";

/// The id of a timeline. It is shown as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimelineId(pub u64);

impl TimelineId {
    /// Selects the backups without a timeline.
    pub const LEGACY: TimelineId = TimelineId(0);

    pub fn parse(text: &str) -> Option<TimelineId> {
        u64::from_str_radix(text, 16).ok().map(TimelineId)
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Position")]
struct StoredPosition {
    sequence: u64,
    index: u64,
    term: u64,
    time_ms: i64,
    revision: i64,
    hash: u64,
    keys_hash: u64,
    rows_hash: u64,
    timeline: u64,
    epoch: u64,
}

/// The fields of a position that identify it and that targets are compared with. Marks sort by sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Mark {
    pub sequence: u64,
    pub revision: i64,
    pub time_ms: i64,
    pub epoch: u64,
    pub hash: u64,
}

impl From<Position> for Mark {
    fn from(Position { sequence, revision, time_ms, epoch, hash, .. }: Position) -> Mark {
        Mark { sequence, revision, time_ms, epoch, hash }
    }
}

impl Mark {
    /// The commit time.
    pub fn time(&self) -> Timestamp {
        time(self.time_ms)
    }

    /// What `Backup.ReadChanges` needs to find this position.
    pub fn on(self, timeline: TimelineId) -> Position {
        let Mark { sequence, revision, time_ms, epoch, hash } = self;
        Position { sequence, revision, time_ms, epoch, hash, timeline: timeline.0, ..Position::default() }
    }
}

pub(crate) fn time(unix_ms: i64) -> Timestamp {
    Timestamp::from_millisecond(unix_ms).unwrap_or(Timestamp::MAX)
}

/// Why a timeline started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    Recovery,
    Restore,
    Replacement,
    #[serde(other)]
    Start,
}

impl Cause {
    pub fn name(self) -> &'static str {
        match self {
            Cause::Start => "start",
            Cause::Recovery => "recovery",
            Cause::Restore => "restore",
            Cause::Replacement => "replacement",
        }
    }
}

/// A history without gaps or forks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    pub id: TimelineId,
    pub cause: Cause,
    pub start: Mark,
    /// The parent, and the last position that both share.
    pub fork: Option<(TimelineId, Mark)>,
}

impl Timeline {
    /// The timeline and position of a state; `None` below feature level 6.
    pub fn of(begin: &StateBegin) -> Option<(Timeline, Position)> {
        let (timeline, position) = begin.timeline.zip(begin.position)?;
        let cause = match timeline.cause() {
            admin::timeline::Cause::Start => Cause::Start,
            admin::timeline::Cause::Recovery => Cause::Recovery,
            admin::timeline::Cause::Restore => Cause::Restore,
            admin::timeline::Cause::Replacement => Cause::Replacement,
        };
        let fork = timeline.fork.map(|fork| (TimelineId(fork.timeline), fork.into()));
        Some((Timeline { id: TimelineId(position.timeline), cause, start: timeline.start?.into(), fork }, position))
    }
}

/// Where a backup is in the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    pub timeline: Timeline,
    /// Higher than every earlier generation in the destination. It orders timelines without a clock.
    pub generation: u64,
    #[serde(with = "StoredPosition")]
    pub position: Position,
    /// The oldest position to which the backup can be rewound. `oldest_revision` is lower if a compaction is in the middle of its entry.
    #[serde(with = "StoredPosition")]
    pub oldest: Position,
    pub oldest_revision: i64,
}

/// A lower bound on how far a timeline was stored. Without it, the loss of the newest objects could not be detected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub timeline: Timeline,
    pub generation: u64,
    pub tip: Mark,
}

impl Head {
    pub(crate) fn path(id: TimelineId) -> String {
        format!("{HEADS}/{id}")
    }

    /// Replaces the stored head. Some buckets forbid overwriting, and an earlier head is still true, so a failure is only reported.
    pub async fn store(&self, archive: &Archive) {
        let json = serde_json::to_vec(self).expect("a struct of numbers serialises");
        if let Err(error) = archive.put(&Head::path(self.timeline.id), json).await {
            archive.destination.report(&format!("Cannot update the head of timeline {}: {error}", self.timeline.id));
        }
    }

    /// `None` if the head is missing, corrupt or in cold storage.
    pub(crate) async fn load(archive: &Archive, id: TimelineId) -> Result<Option<Head>, Error> {
        match archive.get(&Head::path(id)).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.is_corruption() || error.is_cold() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
