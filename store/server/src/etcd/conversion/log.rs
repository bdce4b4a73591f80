//! Reads etcd's WAL without changing it. As in etcd, a torn write at the end is dropped, and any other corruption is an error.
//!
//! A segment is a sequence of frames: a little-endian length whose top byte holds the padding, a record, and that padding.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use prost::Message;
use quorate_core::log::{Index, Term};
use quorate_core::wal_format::SegmentName;
use quorate_etcd::formats::{Entry, HardState, Metadata, Position, Record};

use super::error::Error;

const READ_BYTES: usize = 1 << 20;
/// The unit that a disk writes atomically. Segments are preallocated with zeros, so a torn write leaves such a unit of zeros.
const SECTOR_BYTES: u64 = 512;
const LENGTH_BYTES: u64 = 8;

/// The content of etcd's WAL.
#[derive(Debug, Default)]
pub struct Log {
    pub metadata: Metadata,
    pub hard_state: HardState,
    /// The Raft snapshots, in the order in which they were recorded. The last may not have taken effect.
    pub snapshots: Vec<Position>,
    /// Invariant: the indexes are consecutive.
    pub entries: Vec<Entry>,
}

impl Log {
    /// Reads all segments. Entries that `needs_data` rejects keep only their index and term.
    ///
    /// # Errors
    /// A segment is missing, unreadable or corrupt.
    pub fn read(dir: &Path, needs_data: impl Fn(&Entry) -> bool) -> Result<Log, Error> {
        let (mut log, mut crc) = (Log::default(), None);
        let segments = segments(dir)?;
        for (number, path) in segments.iter().enumerate() {
            let mut segment = Segment::open(path, number + 1 == segments.len())?;
            while let Some(record) = segment.next(&mut crc)? {
                log.add(record, &needs_data).map_err(|reason| segment.corrupt(&reason))?;
            }
        }
        match log.metadata.member_id {
            0 => Err(Error::corrupt(dir, "it names no member")),
            _ => Ok(log),
        }
    }

    fn add(&mut self, record: Record, needs_data: impl Fn(&Entry) -> bool) -> Result<(), String> {
        fn decode<M: Message + Default>(data: Bytes) -> Result<M, String> {
            M::decode(data).map_err(|error| error.to_string())
        }
        match record.kind {
            Record::METADATA => self.metadata = decode(record.data)?,
            Record::STATE => self.hard_state = decode(record.data)?,
            Record::ENTRY => {
                let mut entry: Entry = decode(record.data)?;
                if !needs_data(&entry) {
                    entry.data = Bytes::new();
                }
                // An entry replaces the one at its index and all later ones. A gap follows a snapshot from the leader.
                self.entries.truncate(self.offset(entry.index).filter(|at| *at <= self.entries.len()).unwrap_or(0));
                self.entries.push(entry);
            }
            Record::SNAPSHOT => {
                let snapshot: Position = decode(record.data)?;
                // A snapshot is committed, so an entry that contradicts it never will be, nor any after that entry.
                if self.entry(snapshot.index).is_some_and(|entry| entry.term != snapshot.term) {
                    self.entries.truncate(self.offset(snapshot.index).unwrap_or(0));
                }
                self.snapshots.push(snapshot);
            }
            Record::CRC => {}
            kind => return Err(format!("a record has the unknown type {kind}")),
        }
        Ok(())
    }

    fn offset(&self, index: Index) -> Option<usize> {
        usize::try_from(index.checked_sub(self.entries.first()?.index)?).ok()
    }

    fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.offset(index)?)
    }

    /// The term at this index, if an entry or a snapshot has it.
    pub fn term(&self, index: Index) -> Option<Term> {
        let snapshot = self.snapshots.iter().find(|snapshot| snapshot.index == index);
        snapshot.map(|snapshot| snapshot.term).or_else(|| Some(self.entry(index)?.term))
    }

    /// The entries after this index. The first may be a later one than `index + 1`.
    pub fn after(&self, index: Index) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.index <= index)..]
    }

    /// The entries after `from`, up to and including `to`.
    ///
    /// # Errors
    /// One of them is missing.
    pub fn between(&self, from: Index, to: Index) -> Result<&[Entry], Error> {
        if from >= to {
            return Ok(&[]);
        }
        let offset = |index: Index| {
            let found = self.entry(index).and(self.offset(index));
            found.ok_or_else(|| Error::entry(index, "it is missing, and no intact .snap file replaces it"))
        };
        Ok(&self.entries[offset(from + 1)?..=offset(to)?])
    }

    /// The index of the last entry, or 0.
    pub fn last_index(&self) -> Index {
        self.entries.last().map_or(0, |entry| entry.index)
    }
}

/// The paths of the segments, in order. etcd and Quorate name them alike.
fn segments(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(Error::reading(dir))? {
        names.extend(SegmentName::parse(&entry.map_err(Error::reading(dir))?.file_name().to_string_lossy()));
    }
    names.sort();
    if let Some(pair) = names.windows(2).find(|pair| pair[0].seq.checked_add(1) != Some(pair[1].seq)) {
        return Err(Error::corrupt(dir, format!("segment {} does not follow {}", pair[1], pair[0])));
    }
    Ok(names.iter().map(|name| dir.join(name.to_string())).collect())
}

struct Segment<'p> {
    path: &'p Path,
    file: BufReader<File>,
    bytes: u64,
    /// The start of the next frame.
    offset: u64,
    is_last: bool,
}

impl Segment<'_> {
    fn open(path: &Path, is_last: bool) -> Result<Segment<'_>, Error> {
        let file = File::open(path).map_err(Error::reading(path))?;
        let bytes = file.metadata().map_err(Error::reading(path))?.len();
        Ok(Segment { path, file: BufReader::with_capacity(READ_BYTES, file), bytes, offset: 0, is_last })
    }

    /// The next record, or `None` at the end. `crc` is the running checksum, which is `None` before the first record of the WAL.
    fn next(&mut self, crc: &mut Option<u32>) -> Result<Option<Record>, Error> {
        let mut length = [0; LENGTH_BYTES as usize];
        match self.file.read_exact(&mut length) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read.map_err(Error::reading(self.path))?,
        }
        let length = u64::from_le_bytes(length);
        if length == 0 {
            return Ok(None);
        }
        let (record_bytes, padding) = (length & (u64::MAX >> 8), if length >> 63 == 1 { length >> 56 & 7 } else { 0 });
        let (start, frame_bytes) = (self.offset + LENGTH_BYTES, record_bytes + padding);
        if start + frame_bytes > self.bytes {
            return if self.is_last { Ok(None) } else { Err(self.corrupt("a record exceeds the file")) };
        }
        let mut frame = vec![0; frame_bytes as usize];
        self.file.read_exact(&mut frame).map_err(Error::reading(self.path))?;
        let frame = Bytes::from(frame);
        let expected = |record: &Record| match (record.kind, *crc) {
            (Record::CRC, before) => before.unwrap_or(record.crc),
            (_, before) => crc32c::crc32c_append(before.unwrap_or(0), &record.data),
        };
        match Record::decode(frame.slice(..record_bytes as usize)).ok().filter(|record| record.crc == expected(record))
        {
            Some(record) => {
                (self.offset, *crc) = (start + frame_bytes, Some(record.crc));
                Ok(Some(record))
            }
            None if self.is_last && is_torn(start, &frame) => Ok(None),
            None => Err(self.corrupt("a record fails its checksum")),
        }
    }

    fn corrupt(&self, reason: &str) -> Error {
        Error::corrupt(self.path, format!("{reason} near offset {}", self.offset))
    }
}

/// Whether the part of a frame in one of its sectors is all zeros. `start` is the frame's offset in the file.
fn is_torn(start: u64, frame: &[u8]) -> bool {
    let (first, rest) = frame.split_at(frame.len().min((SECTOR_BYTES - start % SECTOR_BYTES) as usize));
    std::iter::once(first).chain(rest.chunks(SECTOR_BYTES as usize)).any(|part| part.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes segments as etcd does.
    #[derive(Default)]
    struct Writer {
        segments: Vec<Vec<u8>>,
        crc: u32,
    }

    impl Writer {
        fn cut(&mut self) -> &mut Writer {
            self.segments.push(Vec::new());
            self.add(Record::CRC, ()).add(Record::METADATA, Metadata { member_id: 1, cluster_id: 2 })
        }

        fn add(&mut self, kind: i64, message: impl Message) -> &mut Writer {
            let data = message.encode_to_vec();
            self.crc = crc32c::crc32c_append(self.crc, &data);
            let record = Record { kind, crc: self.crc, data: data.into() }.encode_to_vec();
            let padding = record.len().next_multiple_of(8) - record.len();
            let length = record.len() as u64 | if padding > 0 { (0x80 | padding as u64) << 56 } else { 0 };
            self.segments.last_mut().unwrap().extend([&length.to_le_bytes()[..], &record, &vec![0; padding]].concat());
            self
        }

        fn entries(&mut self, term: Term, indexes: impl IntoIterator<Item = Index>) -> &mut Writer {
            for index in indexes {
                self.add(Record::ENTRY, Entry { kind: Entry::NORMAL, term, index, data: vec![7; 1500].into() });
            }
            self
        }

        /// The index and term of each entry.
        fn read(&self) -> Result<Vec<(Index, Term)>, Error> {
            let dir = tempfile::tempdir().unwrap();
            for (seq, bytes) in (0..).zip(&self.segments).filter(|(_, bytes)| !bytes.is_empty()) {
                std::fs::write(dir.path().join(SegmentName { seq, base: 0 }.to_string()), bytes).unwrap();
            }
            Ok(Log::read(dir.path(), |_| true)?.entries.iter().map(|entry| (entry.index, entry.term)).collect())
        }
    }

    #[test]
    fn a_later_entry_replaces_a_conflicting_one_and_all_after_it() {
        let mut writer = Writer::default();
        writer.cut().entries(1, 1..=4).cut().entries(2, [3]);
        assert_eq!(writer.read().unwrap(), [(1, 1), (2, 1), (3, 2)]);
    }

    #[test]
    fn a_snapshot_from_the_leader_drops_the_entries_that_contradict_it() {
        let mut writer = Writer::default();
        writer
            .cut()
            .entries(1, 1..=2)
            .entries(3, 3..=5)
            .add(Record::SNAPSHOT, Position { index: 2, term: 1, conf_state: None });
        assert_eq!(writer.read().unwrap().len(), 5, "this snapshot is the member's own");
        writer.add(Record::SNAPSHOT, Position { index: 4, term: 2, conf_state: None });
        assert_eq!(writer.read().unwrap().last(), Some(&(3, 3)));
        assert_eq!(writer.entries(4, [5]).read().unwrap(), [(5, 4)]);
    }

    #[test]
    fn a_range_of_entries_is_complete_or_an_error() {
        let entries = (3..=5).map(|index| Entry { index, ..Default::default() }).collect();
        let log = Log { entries, ..Default::default() };
        let count = |(from, to)| log.between(from, to).map(<[Entry]>::len).ok();
        assert_eq!(
            [(2, 5), (3, 4), (9, 9), (1, 5), (2, 6), (5, 9)].map(count),
            [Some(3), Some(1), Some(0), None, None, None]
        );
    }

    #[test]
    fn only_a_torn_write_at_the_end_is_dropped() {
        let changed = |change: fn(&mut Vec<Vec<u8>>)| {
            let mut writer = Writer::default();
            writer.cut().entries(1, [1]).cut().entries(1, [2]).cut().entries(1, 3..=4);
            change(&mut writer.segments);
            writer.read().map(|entries| entries.len()).map_err(|error| error.to_string())
        };
        assert_eq!(changed(|segments| segments[2].extend([0; 4096])), Ok(4), "preallocated space");
        assert_eq!(changed(|segments| segments[2].truncate(2000)), Ok(3));
        assert_eq!(changed(|segments| segments[2][2048..2560].fill(0)), Ok(3));
        assert_eq!(changed(|segments| segments[0].clear()), Ok(3), "etcd purges old segments");
        assert!(changed(|segments| segments[2][2048] ^= 1).unwrap_err().contains("fails its checksum"));
        assert!(changed(|segments| segments[1][512..1024].fill(0)).unwrap_err().contains("fails its checksum"));
        assert!(changed(|segments| segments[1].truncate(1000)).unwrap_err().contains("exceeds the file"));
        assert!(changed(|segments| segments[1].clear()).unwrap_err().contains("does not follow"));
    }
}
