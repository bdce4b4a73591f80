//! The write-ahead log on a simulated disk: the I/O for `core::wal_format`, over `disk::File`.
//!
//! A crash can interrupt the creation of a segment between any two steps: writing its start, syncing it, naming it, and
//! syncing the directory.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_core::log::{Entry, HardState, Index, Term};
use quorate_core::replica::{LogReadError, LogReader};
use quorate_core::wal_format::{
    self as format, Cut, Group, Location, LogIndex, SEGMENT_START_BYTES, Scan, Scanned, SegmentName, SegmentStart,
    SnapshotMarker, Tail,
};

mod faults;
mod last_group;

pub use faults::{Backup, Tear};
pub use last_group::LastGroup;

use crate::chance::Chance;
use crate::disk::File;

/// Small, so that segments roll and are recycled often.
const SEGMENT_BYTES: usize = 16 << 10;
/// Recycled files that are kept with their stale content.
const SPARES_MAX: usize = 2;

struct Segment {
    name: SegmentName,
    id: u64,
    file: File,
    /// The directory was synced since the file got this name.
    named: bool,
}

/// How a write ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wrote {
    Group,
    /// The disk is full.
    Nothing,
    /// The process died while a segment was created.
    Died,
}

/// A group that is written and not adopted yet.
struct Written {
    tail: Tail,
    commit: Index,
    hard_state: Option<HardState>,
    marker: Option<SnapshotMarker>,
    entries: Vec<(Index, Location)>,
}

/// The log; its files survive a crash, everything else is read again by `open`.
pub struct Log {
    identity: [u8; 16],
    chance: Chance,
    segments: VecDeque<Segment>,
    spares: Vec<Vec<u8>>,
    tail: Tail,
    hard_state: HardState,
    commit: Index,
    hint: Index,
    index: LogIndex,
    discarded_below: u64,
    written: Option<Written>,
    /// Segment and offset of the last durable group. A later group proves that everything before it was synced.
    last_group: (u64, u64),
    tear: Option<Tear>,
    /// Set while the disk is full: the number of segments that can still be started.
    segments_left: Option<u8>,
    flips: Vec<faults::Flip>,
    /// The hints written at the same tail position: segment, offset, and the bytes of each. Any of them may survive a
    /// power cut.
    hinted: (u64, u64, Vec<Vec<u8>>),
    /// The last group that changed the term or the vote, which the server's `0.synced` records durably.
    recorded_group: u64,
    /// The log may start after the database's applied index.
    pub without_database: bool,
    /// The planted bug: a corrupt last group is dropped although a hint shows that it was synced.
    pub drop_synced: bool,
    /// The planted bug: data that a killed process left in the page cache is assumed to be durable.
    pub trust_cache: bool,
}

/// Results of recovery that the log itself does not keep.
pub struct Opened {
    /// The highest index that this member may have responded to before the restart.
    pub hinted_commit: Index,
    pub marker: Option<SnapshotMarker>,
    pub torn: bool,
    /// Number of old segments that were deleted because of corruption.
    pub skipped: usize,
}

impl Log {
    pub fn new(member: u64, seed: u64) -> Log {
        let mut identity = [7; 16];
        identity[..8].copy_from_slice(&member.to_le_bytes());
        Log {
            identity,
            chance: Chance::new(seed ^ member.rotate_left(17)),
            segments: VecDeque::new(),
            spares: Vec::new(),
            tail: Tail { segment: 0, seq: 0, offset: 0, group: 0, sequence: 0, crc: 0 },
            hard_state: HardState::default(),
            commit: 0,
            hint: 0,
            index: LogIndex::new(1, 0),
            discarded_below: 0,
            written: None,
            last_group: (0, 0),
            tear: None,
            segments_left: None,
            flips: Vec::new(),
            hinted: (0, 0, Vec::new()),
            recorded_group: 0,
            without_database: false,
            drop_synced: false,
            trust_cache: false,
        }
    }

    /// Whether nothing was ever written.
    pub fn is_new(&self) -> bool {
        self.segments.is_empty()
    }

    /// Recovers the log from its files.
    ///
    /// # Errors
    /// The recovery scan rejects the log.
    pub fn open(&mut self, durable_applied: Index) -> Result<Opened, format::Error> {
        let mut scanned = self.scan(None, durable_applied);
        if let (true, Err(format::Error::Synced { offset, .. })) = (self.drop_synced, &scanned) {
            self.erase(*offset);
            scanned = self.scan(None, durable_applied);
        }
        let mut skipped = 0;
        if scanned.as_ref().is_err_and(format::Error::may_be_in_older_segment) {
            let names: Vec<SegmentName> = self.segments.iter().map(|segment| segment.name).collect();
            skipped = format::dispensable_segments(&names, durable_applied);
            scanned = self.scan_from(skipped, None, durable_applied).or(scanned);
        }
        let scanned = scanned?;
        if let Some(Scanned { tail, segments, .. }) =
            scanned.as_ref().filter(|found| found.tail.group < self.recorded_group)
        {
            let (file, group) = (segments[segments.len() - 1].name, self.recorded_group);
            return Err(format::Error::Synced { file, offset: tail.offset, fault: format::Fault::Short, group });
        }
        self.segments.drain(..skipped);
        self.discarded_below = 0;
        let Some(scanned) = scanned else {
            (self.hard_state, self.commit, self.hint) = (HardState::default(), 0, 0);
            self.index = LogIndex::new(1, 0);
            self.begin_segment(SEGMENT_BYTES, None, 1, 0);
            self.settle(0);
            return Ok(Opened { hinted_commit: 0, marker: None, torn: false, skipped });
        };
        let Scanned { hard_state, commit, hint, marker, torn, index, segments: _, tail, last_group } = scanned;
        if let Some(torn) = &torn {
            self.erase(torn.offset);
        }
        // Anything after the tail is irrelevant, corrupt or not.
        self.flips.retain(|flip| flip.is_before(&tail));
        (self.hard_state, self.commit, self.hint) = (hard_state, commit, commit);
        (self.index, self.tail, self.last_group) = (index, tail, (tail.seq, last_group));
        self.settle(last_group);
        Ok(Opened { hinted_commit: hint, marker, torn: torn.is_some(), skipped })
    }

    /// Discards all segments, and starts a log after the entry with this index and term.
    pub fn restart(&mut self, (index, term): (Index, Term)) {
        self.segments.clear();
        self.flips.clear();
        (self.hard_state, self.commit, self.hint, self.hinted, self.recorded_group) = Default::default();
        self.index = LogIndex::new(index + 1, term);
        self.begin_segment(SEGMENT_BYTES, None, index + 1, term);
        let _ = self.write(Some(HardState { term, vote: 0, commit: index }), &[], None);
        self.adopt(true);
    }

    /// Reads all segments. `newest` replaces the content of the last one.
    fn scan(&self, newest: Option<&[u8]>, durable_applied: Index) -> Result<Option<Scanned>, format::Error> {
        self.scan_from(0, newest, durable_applied)
    }

    fn scan_from(
        &self,
        first: usize,
        newest: Option<&[u8]>,
        durable_applied: Index,
    ) -> Result<Option<Scanned>, format::Error> {
        let mut scan = Scan::new(self.identity);
        for (position, segment) in self.segments.iter().enumerate().skip(first) {
            let is_last = position + 1 == self.segments.len();
            let bytes = newest.filter(|_| is_last).unwrap_or(segment.file.bytes());
            scan.segment(segment.name, bytes, is_last)?;
        }
        if self.without_database { scan.finish_without_database(durable_applied) } else { scan.finish(durable_applied) }
    }

    /// Writes zeros over the rest of the newest segment, and syncs them.
    fn erase(&mut self, from: u64) {
        let file = &mut self.segments.back_mut().expect("a scan has read a segment").file;
        let start = from as usize;
        let zeros = vec![0; file.len() - start];
        file.write(start, &zeros);
        file.sync();
    }

    /// Makes the recovered data durable. A process that was killed, or whose sync failed, may have left it only in the
    /// page cache.
    fn settle(&mut self, last_group: u64) {
        let end = self.tail.offset as usize;
        let newest = self.segments.back_mut().expect("an open log has a segment");
        if self.trust_cache {
            return;
        }
        let group = newest.file.bytes()[last_group as usize..end].to_vec();
        newest.file.write(last_group as usize, &group);
        newest.file.sync();
        newest.named = true;
    }

    /// Starts a new segment. Returns false if the process crashed while doing so.
    fn begin_segment(&mut self, bytes: usize, previous: Option<&Tail>, base: Index, previous_term: Term) -> bool {
        let seq = previous.map_or(0, |tail| tail.seq) + 1;
        let start = SegmentStart {
            name: SegmentName { seq, base },
            id: self.chance.next().max(1),
            identity: self.identity,
            previous_term,
            hard_state: self.hard_state,
            commit: self.commit,
            hint: self.hint,
        };
        let fits = self.spares.iter().position(|spare| spare.len() >= bytes);
        let mut content = fits.map_or_else(|| vec![0; bytes], |at| self.spares.swap_remove(at));
        let mut head = Vec::new();
        self.tail = format::encode_segment(&start, previous, &mut head);
        format::pad_to_page(&mut head, 0, content.len() as u64);
        let tear = if previous.is_some() { self.tear.take() } else { None };
        if tear == Some(Tear::BeforeName) {
            let written = self.chance.between(0, head.len() as u64 + 1) as usize;
            content[..written].copy_from_slice(&head[..written]);
            self.spares.push(content);
            return false;
        }
        content[..head.len()].copy_from_slice(&head);
        let named = tear.is_none();
        self.segments.push_back(Segment { name: start.name, id: start.id, file: File::new(content), named });
        named
    }

    /// Writes one group without syncing it; `adopt` follows. It may take a new segment first.
    pub fn write(
        &mut self,
        hard_state: Option<HardState>,
        entries: &[Entry],
        marker: Option<&SnapshotMarker>,
    ) -> Wrote {
        assert!(self.written.is_none(), "a group is written only after the one before it is durable");
        let group = Group::after((self.tail.group, self.commit), hard_state, entries, marker);
        group.assert_follows(&self.tail, self.hard_state.term, self.commit, self.index.last());
        let (commit, bytes) = (group.commit, format::group_bytes(&group) as u64);
        if format::segment_bytes_needed(self.tail.offset, bytes) > self.capacity() {
            let needed = format::segment_bytes_needed(SEGMENT_START_BYTES as u64, bytes) as usize;
            let (tail, last) = (self.tail, self.index.last());
            let term = self.index.term(last).unwrap_or(0);
            // A marker also waits for free space, but that blocks only its own process.
            if marker.is_none() {
                match &mut self.segments_left {
                    Some(0) => return Wrote::Nothing,
                    Some(left) => *left -= 1,
                    None => {}
                }
            }
            if !self.begin_segment(SEGMENT_BYTES.max(needed), Some(&tail), last + 1, term) {
                return Wrote::Died;
            }
        }
        let (mut buffer, mut locations) = (Vec::new(), Vec::new());
        let tail = format::encode_group(&self.tail, &group, &mut buffer, &mut locations);
        format::pad_to_page(&mut buffer, self.tail.offset, self.capacity());
        self.put(&buffer);
        let entries = entries.iter().map(|entry| entry.index).zip(locations).collect();
        self.written = Some(Written { tail, commit, hard_state, marker: marker.cloned(), entries });
        Wrote::Group
    }

    /// The size of the newest segment.
    fn capacity(&self) -> u64 {
        self.segments.back().map_or(0, |segment| segment.file.len() as u64)
    }

    fn put(&mut self, buffer: &[u8]) {
        self.segments.back_mut().expect("an open log has a segment").file.write(self.tail.offset as usize, buffer);
    }

    /// Syncs the written group, unless `sync` is false, and makes it part of the log.
    pub fn adopt(&mut self, sync: bool) {
        let Some(Written { tail, commit, hard_state, marker, entries }) = self.written.take() else { return };
        self.last_group = (tail.seq, self.tail.offset);
        if sync {
            self.segments.back_mut().expect("an open log has a segment").file.sync();
            if hard_state.is_some_and(|now| (now.term, now.vote) != (self.hard_state.term, self.hard_state.vote)) {
                self.recorded_group = tail.group;
            }
        }
        self.tail = tail;
        self.commit = commit;
        self.hint = self.hint.max(commit);
        self.hard_state = hard_state.unwrap_or(self.hard_state);
        if let Some(marker) = marker {
            self.index.reset(marker.meta.index, marker.meta.term);
            self.discarded_below = tail.seq;
        }
        for (index, location) in entries {
            self.index.put(index, location).expect("checked before writing: entries follow the log");
        }
    }

    /// Writes the commit index after the end of the log, unsynced.
    pub fn hint(&mut self, commit: Index) {
        if commit <= self.hint || self.written.is_some() {
            return;
        }
        assert!(commit <= self.index.last(), "only what is in the log can be committed");
        let mut buffer = Vec::new();
        format::hint_write(&self.tail, commit, self.capacity(), &mut buffer);
        let (seq, offset) = (self.tail.seq, self.tail.offset);
        if (self.hinted.0, self.hinted.1) != (seq, offset) {
            self.hinted = (seq, offset, Vec::new());
        }
        self.hinted.2.push(buffer[..format::HINT_BYTES].to_vec());
        self.put(&buffer);
        self.hint = commit;
    }

    /// Drops the segments that `cut` allows; returns the first entry left.
    pub fn cut(&mut self, cut: Cut) -> Index {
        let sizes = self.segments.iter().map(|segment| (segment.name, segment.file.len() as u64));
        let count = cut.apply(&mut self.index, sizes, (self.tail.seq, self.tail.offset), self.discarded_below);
        let recycled = self.segments.drain(..count).take(SPARES_MAX.saturating_sub(self.spares.len()));
        self.spares.extend(recycled.map(|segment| segment.file.bytes().to_vec()));
        self.index.first()
    }

    pub fn last_group(&self) -> u64 {
        self.tail.group
    }

    pub fn commit(&self) -> Index {
        self.commit
    }

    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub fn index(&self) -> &LogIndex {
        &self.index
    }

    fn entry(&self, index: Index) -> Option<Entry> {
        let Location { seq, offset, bytes, term } = self.index.location(index)?;
        let segment = self.segments.iter().find(|segment| segment.name.seq == seq)?;
        let start = offset as usize;
        let data = Bytes::copy_from_slice(&segment.file.bytes()[start..start + bytes as usize]);
        let entry = format::decode_entry(&data, segment.id).ok()?.entry;
        (entry.index == index && entry.term == term).then_some(entry)
    }
}

/// The log, shared between Raft and the host.
#[derive(Clone)]
pub struct SharedLog(Arc<Mutex<Log>>);

impl Default for SharedLog {
    fn default() -> SharedLog {
        SharedLog::new(Log::new(0, 0))
    }
}

impl SharedLog {
    pub fn new(log: Log) -> SharedLog {
        SharedLog(Arc::new(Mutex::new(log)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LogReader for SharedLog {
    fn entries(&self, low: Index, high: Index, bytes_max: u64) -> Result<Vec<Entry>, LogReadError> {
        let log = self.lock();
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in low..high {
            let missing = || LogReadError { low, high, reason: format!("entry {index} cannot be read") };
            bytes += log.index.location(index).map_or(0, |location| u64::from(location.bytes));
            if bytes > bytes_max && index > low {
                break;
            }
            entries.push(log.entry(index).ok_or_else(missing)?);
        }
        Ok(entries)
    }

    fn term(&self, index: Index) -> Result<Term, LogReadError> {
        let missing = || LogReadError { low: index, high: index + 1, reason: "not in the log".to_owned() };
        self.lock().index.term(index).ok_or_else(missing)
    }
}
