//! A segment of the change log: the changes of whole Raft entries, after one position and up to another.
//!
//! Its content is a `ChangeBatch` with `after`, so every segment can be verified alone and chains to its predecessor by hash. Its path is
//! `changes/TIMELINE/LAST-AFTER-REVISION-TIME-EPOCH-HASH`, with `-first` appended if no predecessor was ever stored.

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::change::Kind;
use quorate_api::admin::{Change, ChangeBatch, Position};

use super::timeline::{Mark, TimelineId};
use crate::{Archive, Error, seal};

pub(crate) const SEGMENTS: &str = "changes";
/// A larger entry, such as the deletion of ten million keys, is not stored: an object holds at most 1 GiB.
const ENTRY_BYTES_MAX: usize = 512 << 20;

/// The name of a segment. Names sort by their last position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    pub timeline: TimelineId,
    pub last: Mark,
    /// The sequence number before its first entry.
    pub after: u64,
    /// Whether the log starts here, so that a gap before it does not indicate lost data.
    pub is_first: bool,
}

impl SegmentName {
    fn file(&self) -> String {
        let Mark { sequence, revision, time_ms, epoch, hash } = self.last;
        let first = if self.is_first { "-first" } else { "" };
        format!("{sequence:016x}-{:016x}-{revision}-{time_ms}-{epoch:016x}-{hash:016x}{first}", self.after)
    }

    pub(crate) fn path(&self) -> String {
        format!("{SEGMENTS}/{}/{}", self.timeline, self.file())
    }

    /// Its name among the markers of corrupt objects.
    pub(crate) fn marker(&self) -> String {
        format!("{}-{}", self.timeline, self.file())
    }

    fn parse(timeline: TimelineId, file: &str) -> Option<SegmentName> {
        let hex = |field| u64::from_str_radix(field, 16).ok();
        let (fields, is_first) = file.strip_suffix("-first").map_or((file, false), |fields| (fields, true));
        let [sequence, after, revision, time_ms, epoch, hash] = fields.split('-').collect::<Vec<_>>()[..] else {
            return None;
        };
        let (revision, time_ms) = (revision.parse().ok()?, time_ms.parse().ok()?);
        let last = Mark { sequence: hex(sequence)?, revision, time_ms, epoch: hex(epoch)?, hash: hex(hash)? };
        Some(SegmentName { timeline, last, after: hex(after)?, is_first }).filter(|name| name.after < last.sequence)
    }

    /// Parses a path below [`SEGMENTS`].
    pub(crate) fn parse_path(path: &str) -> Option<SegmentName> {
        let (timeline, file) = path.split_once('/')?;
        SegmentName::parse(TimelineId::parse(timeline)?, file)
    }
}

/// A segment in a listing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed {
    pub name: SegmentName,
    /// By the destination's clock.
    pub modified: jiff::Timestamp,
    pub bytes: u64,
}

/// The segments of a timeline that end after a sequence number.
pub(crate) async fn list(archive: &Archive, timeline: TimelineId, after: u64) -> Result<Vec<Listed>, Error> {
    let directory = archive.path(&format!("{SEGMENTS}/{timeline}"));
    let found = archive.destination.list_after(&directory, &format!("{:016x}", after.saturating_add(1))).await?;
    let listed = found.iter().filter_map(|found| {
        Some(Listed { name: SegmentName::parse(timeline, &found.name)?, modified: found.modified, bytes: found.bytes })
    });
    Ok(listed.collect())
}

/// The segments that continue from a sequence number without a gap, by their names. Where several overlap, the longest is used.
pub(crate) fn chain(segments: &[SegmentName], mut reached: u64) -> Vec<SegmentName> {
    let mut sorted: Vec<SegmentName> = segments.iter().copied().filter(|name| name.last.sequence > reached).collect();
    sorted.sort_by_key(|name| name.after);
    let (mut rest, mut chain) = (sorted.into_iter().peekable(), Vec::new());
    loop {
        let candidates = std::iter::from_fn(|| rest.next_if(|name| name.after <= reached));
        let Some(next) = candidates.max().filter(|name| name.last.sequence > reached) else { return chain };
        reached = next.last.sequence;
        chain.push(next);
    }
}

/// The changes of one Raft entry, and the position after them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub changes: Vec<Change>,
    pub position: Position,
}

/// The verified content of a segment.
#[derive(Debug)]
pub(crate) struct Content {
    pub after: Position,
    pub entries: Vec<Entry>,
}

impl Content {
    /// Reads a segment and recomputes its hashes.
    pub(crate) async fn read(archive: &Archive, name: &SegmentName) -> Result<Content, Error> {
        let (path, name) = (name.path(), *name);
        let bytes = Bytes::from(archive.get(&path).await?);
        let content = tokio::task::spawn_blocking(move || Content::decode(&name, bytes)).await?;
        Ok(content.ok_or(seal::Error::Damaged { path, reason: "its changes do not match its hashes" })?)
    }

    pub(crate) fn decode(name: &SegmentName, bytes: Bytes) -> Option<Content> {
        let batch = ChangeBatch::decode(bytes).ok()?;
        let after = batch.after.filter(|after| (after.timeline, after.sequence) == (name.timeline.0, name.after))?;
        let (mut position, mut entries, mut changes) = (after, Vec::new(), Vec::new());
        for change in batch.changes {
            position.follow(&change).then_some(())?;
            match change.kind {
                Some(Kind::Commit(_)) => entries.push(Entry { changes: std::mem::take(&mut changes), position }),
                _ => changes.push(change),
            }
        }
        (changes.is_empty() && Mark::from(position) == name.last).then_some(Content { after, entries })
    }

    /// The entries after a position; `None` if the segment does not pass through it.
    pub(crate) fn entries_after(mut self, mark: Mark) -> Option<Vec<Entry>> {
        if Mark::from(self.after) == mark {
            return Some(self.entries);
        }
        let at = self.entries.iter().position(|entry| Mark::from(entry.position) == mark)?;
        Some(self.entries.split_off(at + 1))
    }
}

/// A finished segment.
#[derive(Debug, Clone)]
pub struct Segment {
    pub name: SegmentName,
    content: Vec<u8>,
}

impl Segment {
    /// # Errors
    /// A request to the destination failed.
    pub async fn store(&self, archive: &Archive) -> Result<(), Error> {
        archive.put(&self.name.path(), self.content.clone()).await
    }
}

/// Verifies a stream of changes, and cuts it into segments at commits.
#[derive(Debug)]
pub struct Builder {
    after: Position,
    is_first: bool,
    /// The last commit, and the same with the changes since then.
    committed: Position,
    position: Position,
    /// Encoded changes; the first `committed_bytes` are those of whole entries.
    content: Vec<u8>,
    committed_bytes: usize,
}

impl Builder {
    /// Starts after a position. `is_first` means that no stored segment ends at that position.
    pub fn new(after: Position, is_first: bool) -> Builder {
        Builder { after, is_first, committed: after, position: after, content: Vec::new(), committed_bytes: 0 }
    }

    /// The position after the last whole entry.
    pub fn committed(&self) -> Position {
        self.committed
    }

    /// The size of the whole entries.
    pub fn bytes(&self) -> usize {
        self.committed_bytes
    }

    /// Drops the changes of an incomplete entry, before the stream is reopened at [`Builder::committed`].
    pub fn rewind(&mut self) {
        self.position = self.committed;
        self.content.truncate(self.committed_bytes);
    }

    /// # Errors
    /// The changes do not match the hash that the member reports, or an entry is too large.
    pub fn push(&mut self, change: &Change) -> Result<(), Error> {
        let sequence = self.committed.sequence.wrapping_add(1);
        if !self.position.follow(change) {
            return Err(Error::StreamHash { sequence });
        }
        // The field `changes` of a `ChangeBatch`.
        prost::encoding::message::encode(2, change, &mut self.content);
        if matches!(change.kind, Some(Kind::Commit(_))) {
            (self.committed, self.committed_bytes) = (self.position, self.content.len());
        }
        match self.content.len() - self.committed_bytes > ENTRY_BYTES_MAX {
            true => Err(Error::EntryTooLarge { sequence, bytes_max: ENTRY_BYTES_MAX }),
            false => Ok(()),
        }
    }

    pub(crate) fn push_entry(&mut self, Entry { changes, position }: &Entry) -> Result<(), Error> {
        let commit = Change { revision: position.revision, kind: Some(Kind::Commit(*position)) };
        changes.iter().chain([&commit]).try_for_each(|change| self.push(change))
    }

    /// Returns the complete entries as a segment, if there are any, and removes them from the builder.
    pub fn finish(&mut self) -> Option<Segment> {
        if self.committed_bytes == 0 {
            return None;
        }
        let (after, is_first) =
            (std::mem::replace(&mut self.after, self.committed), std::mem::take(&mut self.is_first));
        let mut content = ChangeBatch { after: Some(after), changes: Vec::new() }.encode_to_vec();
        let incomplete = self.content.split_off(std::mem::take(&mut self.committed_bytes));
        content.append(&mut std::mem::replace(&mut self.content, incomplete));
        let (timeline, last) = (TimelineId(after.timeline), self.committed.into());
        Some(Segment { name: SegmentName { timeline, last, after: after.sequence, is_first }, content })
    }
}
