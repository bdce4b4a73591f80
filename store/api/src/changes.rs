//! The hashes of the change log. Members compute them when they apply an entry; consumers of `Backup.ReadChanges` recompute them, and so
//! detect any change that is missing, repeated, reordered or from another history.
//!
//! The hashes detect accidents, not forgery. They are stored in data directories and backups, so they never change.

use crate::admin::change::Kind;
use crate::admin::{Change, Position, RowChange, StateRow};

/// The bucket of a state snapshot that holds its `ChangeRecord`s.
pub const BUCKET: &str = "changes";

/// The finalizer of MurmurHash3 over the running hash and one more value.
fn mix(hash: u64, value: u64) -> u64 {
    let hash = hash.rotate_left(29).wrapping_add(0x9e37_79b9_7f4a_7c15) ^ value;
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

fn mix_bytes(hash: u64, bytes: &[u8]) -> u64 {
    let word = |chunk: &[u8]| chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    bytes.chunks(8).map(word).fold(mix(hash, bytes.len() as u64), mix)
}

/// One row's contribution to `Position::rows_hash`, which is the wrapping sum over all rows. 0 for an empty value.
pub fn row_hash(bucket: &str, key: &[u8], value: &[u8]) -> u64 {
    if value.is_empty() { 0 } else { [bucket.as_bytes(), key, value].into_iter().fold(0, mix_bytes) }
}

/// The checksum of a row of the bucket `key`.
pub fn key_checksum(row: &StateRow) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&row.key), &row.value)
}

impl Position {
    /// The first position of a timeline. All fields but `hash`, `keys_hash`, `timeline` and `epoch` are taken from `self`.
    #[must_use]
    pub fn into_timeline_start(self) -> Position {
        let hash = Position { keys_hash: 0, ..self }.sealed_hash();
        Position { hash, keys_hash: 0, timeline: hash, epoch: hash, ..self }
    }

    /// Adds a key change, given by its [`key_checksum`].
    pub fn add_key(&mut self, checksum: u32) {
        self.keys_hash = mix(self.keys_hash, checksum.into());
        self.hash = mix(self.hash, checksum.into());
    }

    /// Adds a change of the current entry. A commit is ignored: see [`Position::commit`].
    pub fn add(&mut self, change: &Change) {
        let revision = change.revision.cast_unsigned();
        match &change.kind {
            Some(Kind::Key(row)) => self.add_key(key_checksum(row)),
            Some(Kind::Row(RowChange { bucket, key, value, previous })) => {
                let (added, removed) = (row_hash(bucket, key, value), row_hash(bucket, key, previous));
                self.rows_hash = self.rows_hash.wrapping_add(added).wrapping_sub(removed);
                self.hash = [revision, added, removed].into_iter().fold(self.hash, mix);
            }
            Some(Kind::Compaction(compacted)) => self.hash = mix(mix(self.hash, revision), compacted.cast_unsigned()),
            Some(Kind::Commit(_)) | None => {}
        }
    }

    /// Ends the entry whose changes were added.
    pub fn commit(&mut self, index: u64, term: u64, time_ms: i64, revision: i64) {
        let is_new_term = term != self.term;
        let (sequence, time_ms) = (self.sequence.wrapping_add(1), time_ms.max(self.time_ms));
        *self = Position { sequence, index, term, time_ms, revision, ..*self };
        self.hash = self.sealed_hash();
        if is_new_term {
            self.epoch = self.hash;
        }
    }

    /// Advances by one change from a stream. Returns false if the change is a commit whose position does not match the
    /// preceding changes.
    #[must_use]
    pub fn follow(&mut self, change: &Change) -> bool {
        let Some(Kind::Commit(reported)) = &change.kind else {
            self.add(change);
            return true;
        };
        self.commit(reported.index, reported.term, reported.time_ms, reported.revision);
        self == reported
    }

    fn sealed_hash(&self) -> u64 {
        let Position { sequence, index, term, time_ms, revision, hash, keys_hash, rows_hash, .. } = *self;
        let fields = [sequence, index, term, time_ms.cast_unsigned(), revision.cast_unsigned(), keys_hash, rows_hash];
        fields.into_iter().fold(hash, mix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start() -> Position {
        Position { sequence: 1, index: 4, term: 2, time_ms: 1_000, revision: 1, ..Position::default() }
            .into_timeline_start()
    }

    /// The changes of one entry, with its commit.
    fn entry() -> Vec<Change> {
        let key = Kind::Key(StateRow { key: "k".into(), value: "v".into() });
        let lease = RowChange { bucket: "lease".into(), key: "1".into(), value: "ttl".into(), previous: "".into() };
        let kinds = [key, Kind::Row(lease), Kind::Compaction(2)];
        let mut changes = kinds.map(|kind| Change { revision: 2, kind: Some(kind) }).to_vec();
        let mut position = start();
        changes.iter().for_each(|change| position.add(change));
        position.commit(5, 3, 900, 2);
        changes.push(Change { revision: 2, kind: Some(Kind::Commit(position)) });
        changes
    }

    fn followed(changes: &[Change]) -> Option<Position> {
        let mut position = start();
        changes.iter().all(|change| position.follow(change)).then_some(position)
    }

    #[test]
    fn a_missing_repeated_or_reordered_change_is_detected() {
        for at in 0..3 {
            let (mut missing, mut repeated, mut reordered) = (entry(), entry(), entry());
            missing.remove(at);
            repeated.insert(at, entry()[at].clone());
            reordered.swap(at, (at + 1) % 3);
            assert_eq!([missing, repeated, reordered].map(|changes| followed(&changes)), [None; 3], "{at}");
        }
    }

    #[test]
    fn commit_time_does_not_follow_the_clock_backwards_and_a_term_starts_an_epoch() {
        let position = followed(&entry()).unwrap();
        assert_eq!((position.time_ms, position.epoch, position.timeline), (1_000, position.hash, start().hash));
    }

    #[test]
    fn the_hashes_keep_their_values() {
        let Position { hash, keys_hash, rows_hash, .. } = followed(&entry()).unwrap();
        assert_eq!(
            format!("{hash:016x} {keys_hash:016x} {rows_hash:016x}"),
            "5415555e7f4ac636 d1b6d2bc5e4939ce f7151537757e093b"
        );
    }
}
