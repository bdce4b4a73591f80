//! Faults of the simulated log: crashes, a failing disk, and a stale backup.

use quorate_core::wal_format::{Location, LogIndex, SegmentName, Tail};

use super::{Log, Segment};
use crate::chance::Chance;
use crate::disk::{File, Loss};

/// Where the process dies in the creation of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tear {
    /// The start is written; it is synced or not, and the file is still a spare.
    BeforeName,
    /// The file has its name; the directory is not synced.
    BeforeDirectorySync,
}

/// Flipped bits, recorded so that they can be restored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flip {
    pub seq: u64,
    pub offset: usize,
    pub mask: u8,
}

impl Flip {
    /// Whether it lies before the end of the log.
    pub fn is_before(&self, tail: &Tail) -> bool {
        (self.seq, self.offset as u64) < (tail.seq, tail.offset)
    }
}

/// A copy of a log's files.
pub struct Backup {
    segments: Vec<(SegmentName, u64, File)>,
    /// The files include the commit hint, so the checker's record of it belongs to the copy.
    hinted: (u64, u64, Vec<Vec<u8>>),
}

impl Log {
    pub fn backup(&self) -> Backup {
        let segments = self.segments.iter().map(|s| (s.name, s.id, File::new(s.file.bytes().to_vec()))).collect();
        Backup { segments, hinted: self.hinted.clone() }
    }

    pub fn restore(&mut self, Backup { segments, hinted }: Backup) {
        self.segments = segments.into_iter().map(|(name, id, file)| Segment { name, id, file, named: true }).collect();
        self.recorded_group = 0;
        // Opening reads the index again.
        (self.index, self.hinted) = (LogIndex::new(1, 0), hinted);
        self.flips.clear();
    }

    /// The process died; with `power` the unsynced writes and names are torn or lost too.
    pub fn crash(&mut self, power: bool) -> Loss {
        let mut loss = Loss::Nothing;
        for segment in &mut self.segments {
            if !power {
                segment.file.kill(&mut self.chance);
            } else if segment.file.power_cut(&mut self.chance) == Loss::Some {
                loss = Loss::Some;
            }
        }
        if power && self.segments.back().is_some_and(|newest| !newest.named) && self.chance.percent(50) {
            self.segments.pop_back();
            loss = Loss::Some;
        }
        self.written = None;
        self.tear = None;
        loss
    }

    /// The process dies in the next creation of a segment.
    pub fn arm_tear(&mut self, tear: Tear) {
        self.tear = Some(tear);
    }

    /// The sync of what was written fails, and the process must end.
    pub fn fail_sync(&mut self) {
        if let Some(newest) = self.segments.back_mut() {
            newest.file.fail_sync(&mut self.chance);
        }
    }

    /// Fills the disk: only this many more segments can be started.
    pub fn fill(&mut self, segments_left: u8) {
        self.segments_left = Some(segments_left);
    }

    pub fn is_full(&self) -> bool {
        self.segments_left.is_some()
    }

    /// Frees disk space. Returns whether the disk was full.
    pub fn free_space(&mut self) -> bool {
        self.segments_left.take().is_some()
    }

    /// Locations of the entries before the last durable group, which is corrupted separately (`last_group`).
    fn locations(&self) -> Vec<Location> {
        let (seq, end) = self.last_group;
        let before = |location: &Location| location.seq < seq || (location.seq == seq && location.offset < end);
        let entries = (self.index.first()..=self.index.last()).filter_map(|index| self.index.location(index));
        entries.filter(before).collect()
    }

    /// Flips a bit of an entry.
    pub fn flip(&mut self, chance: &mut Chance) -> bool {
        let locations = self.locations();
        if locations.is_empty() {
            return false;
        }
        let Location { seq, offset, bytes, .. } = chance.pick(&locations);
        let offset = offset as usize + chance.between(0, u64::from(bytes)) as usize;
        self.corrupt(Flip { seq, offset, mask: 1 << chance.between(0, 8) });
        true
    }

    /// Simulates a misdirected read: from now on, one entry's location returns the bytes of another.
    pub fn misdirect(&mut self, chance: &mut Chance) -> bool {
        let locations = self.locations();
        let (wanted, given) = match locations[..] {
            [] | [_] => return false,
            _ => (chance.pick(&locations), chance.pick(&locations)),
        };
        self.overlay(&wanted, &given)
    }

    /// Overwrites one location with the bytes of another. Returns false if that changes nothing.
    pub(super) fn overlay(&mut self, wanted: &Location, given: &Location) -> bool {
        let bytes = wanted.bytes.min(given.bytes) as usize;
        let (at, from) = (wanted.offset as usize, given.offset as usize);
        let read = |location: &Location, from: usize| {
            let segment = self.segments.iter().find(|segment| segment.name.seq == location.seq)?;
            Some(segment.file.bytes().get(from..from + bytes)?.to_vec())
        };
        let (Some(right), Some(misread)) = (read(wanted, at), read(given, from)) else { return false };
        let masks = right.iter().zip(&misread).map(|(right, misread)| right ^ misread).enumerate();
        let flips: Vec<Flip> = masks
            .filter(|(_, mask)| *mask != 0)
            .map(|(byte, mask)| Flip { seq: wanted.seq, offset: at + byte, mask })
            .collect();
        let differ = !flips.is_empty();
        flips.into_iter().for_each(|flip| self.corrupt(flip));
        differ
    }

    pub(super) fn corrupt(&mut self, flip: Flip) {
        self.apply(flip);
        self.flips.push(flip);
    }

    fn apply(&mut self, flip: Flip) -> bool {
        let segment = self.segments.iter_mut().find(|segment| segment.name.seq == flip.seq);
        segment.map(|segment| segment.file.flip(flip.offset, flip.mask)).is_some()
    }

    /// Whether an existing segment has flipped bits.
    pub fn is_corrupt(&self) -> bool {
        self.flips.iter().any(|flip| self.segments.iter().any(|segment| segment.name.seq == flip.seq))
    }

    /// Restores all flipped bits, and cancels a pending torn segment creation.
    pub fn repair(&mut self) {
        self.tear = None;
        for flip in std::mem::take(&mut self.flips) {
            self.apply(flip);
        }
    }
}
