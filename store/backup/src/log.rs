//! The format of the legacy log: every key change between backups, in segments named by their first and last revision.
//!
//! A segment is a sequence of length-prefixed blocks. It contains rows of the bucket `key` as in etcd's database,
//! preceded by the time by which they had been written. The changes of the small buckets come last. There, a row
//! without a value is a deletion, and a row without a key deletes all earlier rows.

pub use crate::compat::in_log::*;

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use jiff::Timestamp;
use prost::Message;
use quorate_api::admin::{StateRow, StateRows};
use quorate_api::mvccpb::event::EventType;
use quorate_api::mvccpb::{Event, KeyValue};

use crate::manifest::main_revision;
use crate::restore_plan::RevisionRange;

pub const KEYS: &str = "key";
/// The block of a segment with the time by which the following rows had been written, in milliseconds.
const TIME: &str = "time";
/// An empty block before changes that were received late ([`crate::late`]). Earlier versions skip it.
pub(crate) const LATE: &str = "late";
const LEASES: &str = "lease";
/// The bucket that records whether authentication is enabled, and the revision of users and roles.
const AUTH: &str = "auth";
/// The buckets that a restore needs besides the keys. They are far smaller.
pub const SMALL: [&str; 4] = [AUTH, "authRoles", "authUsers", LEASES];
/// Upper bound on the revisions in a segment: a segment ends at 4 MiB, a row has at least 28 bytes, and a watch
/// response adds at most a thousand more revisions. Merged segments ([`crate::merged`]) also respect it.
pub(crate) const SEGMENT_REVISIONS_MAX: i64 = 1 << 18;
/// Minimum interval between two timestamps in a segment. This is the time resolution of a restore.
const TIMES_APART_MS: i64 = 100;

/// Blocks of a segment, each with the time by which it had been written.
pub type Blocks = Vec<(Timestamp, StateRows)>;

/// Whether a block of this bucket concerns users or roles.
pub(crate) fn is_of_users(bucket: &str) -> bool {
    bucket != LEASES && SMALL.contains(&bucket)
}

impl RevisionRange {
    /// The name of its segment. Names sort by revision.
    pub fn name(&self) -> String {
        let RevisionRange { after, last, until, has_small } = self;
        let small = if *has_small { "-s" } else { "" };
        format!("{after:016x}-{last:016x}-{}{small}", until.as_millisecond())
    }

    /// The segment's path in an archive.
    pub(crate) fn path(&self) -> String {
        format!("log/{}", self.name())
    }

    /// `None` if this is not the name of a segment.
    pub fn parse(name: &str) -> Option<RevisionRange> {
        let mut parts = name.split('-');
        let mut revision = || i64::from_str_radix(parts.next()?, 16).ok();
        let (after, last) = (revision()?, revision()?);
        let until = Timestamp::from_millisecond(parts.next()?.parse().ok()?).ok()?;
        let has_small = parts.next() == Some("s");
        Some(RevisionRange { after, last, until, has_small })
    }
}

/// The small buckets at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SmallBuckets(BTreeMap<&'static str, BTreeMap<Bytes, Bytes>>);

impl SmallBuckets {
    /// Applies the rows of a segment or a state; rows of other buckets are ignored.
    pub fn take(&mut self, rows: StateRows) {
        let Some(name) = SMALL.into_iter().find(|name| *name == rows.bucket) else { return };
        let bucket = self.0.entry(name).or_default();
        for StateRow { key, value } in rows.rows {
            if key.is_empty() {
                bucket.clear();
            } else if value.is_empty() {
                bucket.remove(&key);
            } else {
                bucket.insert(key, value);
            }
        }
    }

    /// Like `take`, for a segment that extends past the target time. Keys may already belong to a lease that was
    /// granted in this segment, and leases that were revoked in it may still have existed. Users stay as they were
    /// before the segment.
    pub fn take_beyond(&mut self, mut rows: StateRows) {
        rows.rows.retain(|row| !row.key.is_empty() && !row.value.is_empty());
        if rows.bucket == LEASES {
            self.take(rows);
        }
    }

    /// Sets one row, or deletes it if the value is empty. The row is copied, so that it does not keep its whole segment in memory.
    pub(crate) fn set(&mut self, bucket: &str, key: &[u8], value: &[u8]) {
        let row = StateRow { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value) };
        self.take(StateRows { bucket: bucket.to_owned(), rows: vec![row] });
    }

    /// The rows of a bucket.
    pub fn rows(&self, bucket: &str) -> Vec<StateRow> {
        let rows = self.0.get(bucket).into_iter().flatten();
        rows.map(|(key, value)| StateRow { key: key.clone(), value: value.clone() }).collect()
    }

    /// The changes from `before` to this; everything if `before` is not known.
    fn changes(&self, before: Option<&SmallBuckets>) -> Vec<StateRows> {
        let nothing = BTreeMap::new();
        // A backup between the two may contain other users, and unchanged rows are not in the log. So all users and roles are written
        // whenever any has changed, which the revision in `auth` shows.
        let is_same_auth = before.is_some_and(|before| before.0.get(AUTH) == self.0.get(AUTH));
        let changes = SMALL.into_iter().filter_map(|name| {
            let now = self.0.get(name).unwrap_or(&nothing);
            let row = |(key, value): (&Bytes, &Bytes)| StateRow { key: key.clone(), value: value.clone() };
            let before = before.filter(|_| name == LEASES || is_same_auth);
            let rows: Vec<StateRow> = match before.map(|before| before.0.get(name).unwrap_or(&nothing)) {
                None => std::iter::once(StateRow::default()).chain(now.iter().map(row)).collect(),
                Some(before) => {
                    let gone = before.keys().filter(|key| !now.contains_key(*key));
                    let gone = gone.map(|key| StateRow { key: key.clone(), value: Bytes::new() });
                    let new = now.iter().filter(|(key, value)| before.get(*key) != Some(*value)).map(row);
                    gone.chain(new).collect()
                }
            };
            (!rows.is_empty()).then(|| StateRows { bucket: name.to_owned(), rows })
        });
        changes.collect()
    }
}

/// A segment that is being filled.
#[derive(Debug)]
pub struct Segment {
    after: i64,
    last: i64,
    /// The number of changes of revision `last` in it.
    subs: u64,
    content: BytesMut,
    stamp: Option<Timestamp>,
}

impl Segment {
    /// A segment for the changes after this revision.
    pub fn after(revision: i64) -> Segment {
        Segment { after: revision, last: revision, subs: 0, content: BytesMut::new(), stamp: None }
    }

    pub fn is_empty(&self) -> bool {
        self.content.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.content.len()
    }

    /// The newest revision in the segment, or the revision after which it starts.
    pub fn last(&self) -> i64 {
        self.last
    }

    fn push(&mut self, bucket: &str, rows: Vec<StateRow>) {
        let block = StateRows { bucket: bucket.to_owned(), rows };
        block.encode_length_delimited(&mut self.content).expect("a buffer grows as needed");
    }

    /// Adds events in the order of a watch of all keys; `now` is the time when they arrived.
    pub fn add(&mut self, events: Vec<Event>, now: Timestamp) {
        self.add_received(events, now, false);
    }

    /// Like `add`, for changes that may have been committed long before they arrived.
    pub fn add_late(&mut self, events: Vec<Event>, now: Timestamp) {
        self.add_received(events, now, true);
    }

    fn add_received(&mut self, events: Vec<Event>, now: Timestamp, is_late: bool) {
        let mut rows = Vec::with_capacity(events.len());
        for event in events {
            let is_delete = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { continue };
            if kv.mod_revision <= self.after {
                continue;
            }
            if kv.mod_revision > self.last {
                (self.last, self.subs) = (kv.mod_revision, 0);
            }
            // The key of a row in etcd's database: main revision, `_`, sub revision, and a `t` for a tombstone.
            let mut key = [&kv.mod_revision.to_be_bytes()[..], b"_", &self.subs.to_be_bytes()].concat();
            self.subs += 1;
            let value = if is_delete {
                key.push(b't');
                KeyValue { key: kv.key, ..KeyValue::default() }
            } else {
                kv
            };
            rows.push(StateRow { key: key.into(), value: value.encode_to_vec().into() });
        }
        if rows.is_empty() {
            return;
        }
        let is_recent = |stamp: Timestamp| now.as_millisecond() - stamp.as_millisecond() < TIMES_APART_MS;
        if !self.stamp.is_some_and(is_recent) {
            let time = StateRow { key: Bytes::new(), value: now.as_millisecond().to_be_bytes().to_vec().into() };
            self.push(TIME, vec![time]);
            self.stamp = Some(now);
        }
        if is_late {
            self.push(LATE, Vec::new());
        }
        self.push(KEYS, rows);
    }

    /// Finishes the segment with the changes of the small buckets; `before` is their last logged state, if there is
    /// one.
    pub fn end(
        mut self,
        before: Option<&SmallBuckets>,
        now: &SmallBuckets,
        until: Timestamp,
    ) -> (RevisionRange, Vec<u8>) {
        let changes = now.changes(before);
        let has_small = !changes.is_empty();
        for StateRows { bucket, rows } in changes {
            self.push(&bucket, rows);
        }
        // The clock may have jumped backwards.
        let until = self.stamp.map_or(until, |stamp| stamp.max(until));
        (RevisionRange { after: self.after, last: self.last, until, has_small }, self.content.into())
    }
}

/// The blocks of a segment, each with the time by which it had been written. `None` if they cannot be read.
pub fn read(content: impl Into<Bytes>) -> Option<Blocks> {
    let (mut content, mut time): (Bytes, _) = (content.into(), Timestamp::UNIX_EPOCH);
    let mut blocks = Vec::new();
    while !content.is_empty() {
        let block = StateRows::decode_length_delimited(&mut content).ok()?;
        if block.bucket == TIME {
            let stamp = block.rows.first().and_then(|row| row.value.first_chunk().copied())?;
            time = Timestamp::from_millisecond(i64::from_be_bytes(stamp)).ok()?;
        } else {
            blocks.push((time, block));
        }
    }
    Some(blocks)
}

/// The rows of a segment after revision `reached`. Earlier ones are already restored.
pub fn behind(rows: Vec<StateRow>, reached: i64) -> impl Iterator<Item = (i64, StateRow)> {
    rows.into_iter().map(|row| (main_revision(&row.key), row)).filter(move |(revision, _)| *revision > reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millisecond(ms).unwrap()
    }

    fn event(key: &str, revision: i64, is_delete: bool) -> Event {
        let kv = KeyValue { key: key.to_owned().into(), mod_revision: revision, ..KeyValue::default() };
        Event { r#type: i32::from(is_delete), kv: Some(kv), prev_kv: None }
    }

    fn bucket_rows(bucket: &str, rows: &[(&'static str, &'static str)]) -> StateRows {
        let rows = rows.iter().map(|(key, value)| StateRow { key: Bytes::from(*key), value: Bytes::from(*value) });
        StateRows { bucket: bucket.to_owned(), rows: rows.collect() }
    }

    fn leases(rows: &[(&'static str, &'static str)]) -> StateRows {
        bucket_rows(LEASES, rows)
    }

    #[test]
    fn a_segment_holds_etcds_rows_and_when_they_were_written() {
        let mut segment = Segment::after(5);
        segment.add(vec![event("old", 5, false), event("a", 6, false), event("b", 6, true)], at(1_000));
        segment.add(vec![event("a", 7, false)], at(1_050));
        segment.add(vec![event("a", 9, true)], at(2_000));
        let (stretch, content) = segment.end(None, &SmallBuckets::default(), at(2_500));
        assert_eq!((stretch.after, stretch.last, stretch.has_small), (5, 9, true));
        let blocks = read(content).unwrap();
        let rows = blocks.iter().filter(|(_, block)| block.bucket == KEYS).flat_map(|(time, block)| {
            block.rows.iter().map(|row| {
                let main = main_revision(&row.key);
                let sub = u64::from_be_bytes(row.key[9..17].try_into().unwrap());
                let key = KeyValue::decode(row.value.clone()).unwrap().key;
                (time.as_millisecond(), main, sub, row.key.len(), key)
            })
        });
        let expected = [(1_000, 6, 0, 17, "a"), (1_000, 6, 1, 18, "b"), (1_000, 7, 0, 17, "a"), (2_000, 9, 0, 18, "a")];
        let expected = expected.map(|(time, main, sub, bytes, key)| (time, main, sub, bytes, Bytes::from(key)));
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn no_change_is_newer_than_its_segment_when_the_clock_jumps_backwards() {
        let mut segment = Segment::after(5);
        segment.add(vec![event("a", 6, false)], at(2_000));
        let (stretch, content) = segment.end(None, &SmallBuckets::default(), at(1_000));
        assert_eq!((stretch.until, read(content).unwrap()[0].0), (at(2_000), at(2_000)));
    }

    #[test]
    fn a_segment_stored_in_format_1_is_readable() {
        let stored = "120a0474696d65120a120800000000000003e8210a036b6579121a0a1100000000000000075f000000000000000012050a016b1807110a\
             056c65617365120012060a0131120161";
        let blocks = read(hex::decode(stored).unwrap()).unwrap();
        let key = [&7_i64.to_be_bytes()[..], b"_", &[0; 8]].concat();
        let value = KeyValue { key: "k".into(), mod_revision: 7, ..KeyValue::default() }.encode_to_vec();
        let changes = StateRows { bucket: KEYS.into(), rows: vec![StateRow { key: key.into(), value: value.into() }] };
        assert_eq!(blocks, [(at(1_000), changes), (at(1_000), leases(&[("", ""), ("1", "a")]))]);
    }

    #[test]
    fn a_segment_name_round_trips_its_range() {
        for has_small in [true, false] {
            let stretch = RevisionRange { after: 255, last: 4_096, until: at(1_766_529_000_123), has_small };
            assert_eq!(RevisionRange::parse(&stretch.name()), Some(stretch));
        }
        assert!(["", "x-y-z", "1-2"].into_iter().all(|name| RevisionRange::parse(name).is_none()));
    }

    #[test]
    fn lease_changes_transform_one_state_into_the_next() {
        let mut before = SmallBuckets::default();
        before.take(leases(&[("1", "a"), ("2", "b")]));
        let mut now = SmallBuckets::default();
        now.take(leases(&[("2", "b"), ("3", "c")]));
        let mut followed = before.clone();
        now.changes(Some(&before)).into_iter().for_each(|rows| followed.take(rows));
        assert_eq!(followed.rows(LEASES), now.rows(LEASES));
        assert!(now.changes(Some(&now)).is_empty());
        let mut unknown = before.clone();
        now.changes(None).into_iter().for_each(|rows| unknown.take(rows));
        assert_eq!(unknown.rows(LEASES), now.rows(LEASES));
        // In the middle of the segment, keys may have belonged to any of the three leases.
        now.changes(Some(&before)).into_iter().for_each(|rows| before.take_beyond(rows));
        assert_eq!(before.rows(LEASES).len(), 3);
    }

    #[test]
    fn users_come_from_the_log_even_if_a_backup_in_between_had_others() {
        let small = |revision, enabled, user| {
            let mut small = SmallBuckets::default();
            small.take(bucket_rows(AUTH, &[("authRevision", revision), ("authEnabled", enabled)]));
            small.take(bucket_rows("authUsers", &[(user, "x")]));
            small
        };
        // As if authentication had been off for a while, with a user who was deleted again.
        let (before, mut backup, now) = (small("5", "1", "root"), small("7", "0", "guest"), small("9", "1", "root"));
        now.changes(Some(&before)).into_iter().for_each(|rows| backup.take(rows));
        assert_eq!(SMALL.map(|name| backup.rows(name)), SMALL.map(|name| now.rows(name)));
    }
}
