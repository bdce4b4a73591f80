//! Reads entries from the log. Any thread can do this while the log is being written.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use quorate_core::log::{Entry, Index, Term};
use quorate_core::replica::{LogReadError, LogReader};
use quorate_core::wal_format::{self as format, Cut, Fault, Location, LogIndex};

use super::segment::SegmentFile;
use crate::storage::verify::{Verifier, VerifyError};
use crate::sys::pinned_dir::UserPath;

/// If two requested entries are this close together, they are read in one call with the bytes between them. A group
/// record has about a hundred bytes.
const GAP_BYTES_MAX: u64 = 4096;

/// Why entries cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("entry {index} was truncated from the log, which starts at {first}")]
    Compacted { index: Index, first: Index },
    #[error("entry {index} is not in the log, which ends at {last}")]
    Unavailable { index: Index, last: Index },
    #[error("WAL: reading {} failed: {source}", .path.user_path())]
    Io { path: PathBuf, source: io::Error },
    #[error("WAL: {} holds no valid record of entry {index} at offset {offset}: {fault}; rebuild this member", .path.user_path())]
    Corrupt { path: PathBuf, offset: u64, index: Index, fault: Fault },
}

/// State that the writer shares with the readers. The writer adds entries only when they are durable.
pub(super) struct Shared(RwLock<Contents>);

pub(super) struct Contents {
    pub index: LogIndex,
    /// Oldest first; never empty once the log is open.
    pub segments: VecDeque<Arc<SegmentFile>>,
    /// All segments with a lower number have only entries that a marker discarded.
    pub discarded_below: u64,
    /// The number of the newest segment that a reader found corrupt; 0 if none.
    pub corrupt: u64,
    /// The number of the newest segment that may hold purged values; 0 if none.
    pub purged: u64,
}

impl Shared {
    pub fn new(contents: Contents) -> Shared {
        Shared(RwLock::new(contents))
    }

    // The lock only protects changes in memory that do not panic halfway. So the content is right even if the lock is poisoned.
    pub fn read(&self) -> RwLockReadGuard<'_, Contents> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Contents> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes and returns the oldest segments that `cut` allows. The segment with the number `current`, of which
    /// `current_bytes` are written, stays.
    pub fn drop_segments(&self, cut: &Cut, current: u64, current_bytes: u64) -> Vec<Arc<SegmentFile>> {
        let mut contents = self.write();
        let Contents { index, segments, discarded_below, .. } = &mut *contents;
        let sizes = segments.iter().map(|segment| (segment.name, segment.bytes));
        let count = cut.apply(index, sizes, (current, current_bytes), *discarded_below);
        segments.drain(..count).collect()
    }
}

/// Reads entries of a log that another thread writes.
#[derive(Clone)]
pub struct WalReader {
    shared: Arc<Shared>,
}

/// Entries that are close together in one segment.
struct Run {
    segment: Arc<SegmentFile>,
    first: Index,
    locations: Vec<Location>,
}

impl WalReader {
    pub(super) fn new(shared: Arc<Shared>) -> WalReader {
        WalReader { shared }
    }

    /// The first entry; `last_index() + 1` when the log is empty.
    pub fn first_index(&self) -> Index {
        self.shared.read().index.first()
    }

    /// The first index of the newest whole segments that together have at most this size; one above the last entry if the newest segment is
    /// larger.
    pub fn first_within(&self, bytes: u64) -> Index {
        let contents = self.shared.read();
        let mut together = 0;
        let newest = contents.segments.iter().rev().take_while(|segment| {
            together += segment.bytes;
            together <= bytes
        });
        newest.last().map_or(contents.index.last() + 1, |segment| segment.name.base)
    }

    /// The last durable entry; `first_index() - 1` when the log is empty.
    pub fn last_index(&self) -> Index {
        self.shared.read().index.last()
    }

    /// The term of an entry. It is also known for the entry before the first one. `None` for all others.
    pub fn term(&self, index: Index) -> Option<Term> {
        self.shared.read().index.term(index)
    }

    /// The size on disk of all entries after `index`, or of the whole log if that entry was truncated.
    pub fn bytes_above(&self, index: Index) -> u64 {
        let contents = self.shared.read();
        let first = (index + 1).max(contents.index.first());
        let ends = contents.index.location(first).zip(contents.index.location(contents.index.last()));
        let Some((first, last)) = ends else { return 0 };
        let between = contents.segments.iter().filter(|segment| (first.seq..last.seq).contains(&segment.name.seq));
        between.map(|segment| segment.bytes).sum::<u64>() + last.offset + u64::from(last.bytes) - first.offset
    }

    /// Returns the entries `low..high`: as many from the beginning as fit into `max_bytes` on disk, but at least one.
    ///
    /// # Errors
    /// The entries are not in the log, or the disk does not return what was written.
    pub fn entries(&self, low: Index, high: Index, max_bytes: u64) -> Result<Vec<Entry>, ReadError> {
        let mut entries = Vec::new();
        for run in self.plan(low, high, max_bytes)? {
            run.read(&mut entries).inspect_err(|error| self.mark_corrupt(run.segment.name.seq, error))?;
        }
        Ok(entries)
    }

    /// Verifies all segments. A corrupt one is not an error, but becomes the `corrupt_segment`.
    pub(crate) fn verify(&self, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        self.verify_from(0, verifier)
    }

    /// Like `verify`, but skips the segments before the one with this entry.
    pub(crate) fn verify_from(&self, index: Index, verifier: Verifier<'_>) -> Result<(), VerifyError> {
        let first = self.shared.read().index.location(index).map_or(0, |location| location.seq);
        let describe = |segment: &Arc<SegmentFile>| (segment.name.seq, segment.path.clone(), *segment.checksum());
        let segments: Vec<_> = self.shared.read().segments.iter().map(describe).collect();
        for (seq, path, checksum) in segments.into_iter().filter(|(seq, ..)| *seq >= first) {
            match verifier.verify(&path, checksum) {
                Err(error @ VerifyError::Corrupt(_)) => self.mark_corrupt(seq, &error),
                verified => verified?,
            }
        }
        Ok(())
    }

    /// Ignores a segment that was truncated during the read.
    fn mark_corrupt(&self, seq: u64, error: &dyn std::fmt::Display) {
        let mut contents = self.shared.write();
        if seq > contents.corrupt && contents.has_segment(seq) {
            contents.corrupt = seq;
            drop(contents);
            tracing::error!(%error, "a WAL segment is corrupt, and will be deleted once the database has its entries; check the disk");
        }
    }

    /// The number of the newest segment that is known to be corrupt, until it is truncated.
    pub(crate) fn corrupt_segment(&self) -> Option<u64> {
        let contents = self.shared.read();
        Some(contents.corrupt).filter(|seq| contents.has_segment(*seq))
    }

    pub(crate) fn has_purged_segment(&self) -> bool {
        let contents = self.shared.read();
        contents.has_segment(contents.purged)
    }

    fn plan(&self, low: Index, high: Index, max_bytes: u64) -> Result<Vec<Run>, ReadError> {
        let contents = self.shared.read();
        let (first, last) = (contents.index.first(), contents.index.last());
        if low < first {
            return Err(ReadError::Compacted { index: low, first });
        }
        if high > last + 1 {
            return Err(ReadError::Unavailable { index: high - 1, last });
        }
        let mut runs: Vec<Run> = Vec::new();
        let mut bytes = 0;
        for index in low..high {
            let location = contents.index.location(index).expect("it is between first and last");
            bytes += u64::from(location.bytes);
            if bytes > max_bytes && index > low {
                break;
            }
            match runs.last_mut() {
                Some(run) if run.continues_with(&location) => run.locations.push(location),
                _ => {
                    runs.push(Run { segment: contents.segment(location.seq), first: index, locations: vec![location] })
                }
            }
        }
        Ok(runs)
    }
}

impl Contents {
    fn has_segment(&self, seq: u64) -> bool {
        self.segments.front().is_some_and(|oldest| oldest.name.seq <= seq)
    }

    fn segment(&self, seq: u64) -> Arc<SegmentFile> {
        let oldest = self.segments.front().expect("a log has a segment").name.seq;
        let position = usize::try_from(seq - oldest).expect("segments in memory are few");
        Arc::clone(self.segments.get(position).expect("segments are numbered without gaps"))
    }
}

impl Run {
    fn continues_with(&self, next: &Location) -> bool {
        let last = self.locations.last().expect("a run starts with an entry");
        let end = last.offset + u64::from(last.bytes);
        last.seq == next.seq && next.offset >= end && next.offset - end <= GAP_BYTES_MAX
    }

    /// Reads the run with one call and appends its entries. Their data share the buffer.
    fn read(&self, entries: &mut Vec<Entry>) -> Result<(), ReadError> {
        let (first, last) = (self.locations.first(), self.locations.last());
        let (start, last) = first.map(|first| first.offset).zip(last).expect("a run starts with an entry");
        let length = usize::try_from(last.offset + u64::from(last.bytes) - start).expect("it fits into memory");
        let mut buffer = vec![0; length];
        let path = &self.segment.path;
        self.segment
            .file
            .read_exact_at(&mut buffer, start)
            .map_err(|source| ReadError::Io { path: path.clone(), source })?;
        let buffer = Bytes::from(buffer);
        for (index, location) in (self.first..).zip(&self.locations) {
            let corrupt = |fault| ReadError::Corrupt { path: path.clone(), offset: location.offset, index, fault };
            let at = usize::try_from(location.offset - start).expect("it lies in the buffer");
            let record = format::decode_entry(&buffer.slice(at..), self.segment.id).map_err(corrupt)?;
            if record.entry.index != index || record.entry.term != location.term {
                return Err(corrupt(Fault::Content));
            }
            entries.push(record.entry);
        }
        Ok(())
    }
}

/// The adapter through which Raft reads the log.
pub struct RaftReader(pub WalReader);

impl LogReader for RaftReader {
    fn entries(&self, low: Index, high: Index, bytes_max: u64) -> Result<Vec<Entry>, LogReadError> {
        let failed = |error: ReadError| LogReadError { low, high, reason: error.to_string() };
        self.0.entries(low, high, bytes_max).map_err(failed)
    }

    fn term(&self, index: Index) -> Result<Term, LogReadError> {
        let missing = || LogReadError { low: index, high: index + 1, reason: "not in the log".to_owned() };
        self.0.term(index).ok_or_else(missing)
    }
}
