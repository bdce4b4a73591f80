//! Writes the key changes of one main revision: their rows, lease attachments, sizes and events.

use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_api::admin::Position;
use quorate_api::etcdserverpb as pb;
use quorate_api::mvccpb::KeyValue;

use super::overlay::Overlay;
use super::parts::{EventBuffer, KEYS_AT_ONCE};
use super::{Turn, lease};
use crate::backend::Family;
use crate::integrity::Chain;
use crate::mvcc::rows::{Core, Superseded as SupersededRow, etcd_row_checksum};
use crate::mvcc::runs::Freed;
use crate::mvcc::size::Superseded;
use crate::mvcc::{Error, Event, EventKind, Interval, KeyRow, LogKind, LogRow, Revision, State, keys, walk};

/// Writes at the next revision. Sub-revisions follow the order of the changes.
///
/// Invariant: the machine's revision does not change until [`Writer::finish`].
pub(super) struct Writer<'t, 'a> {
    pub rows: &'t mut Overlay<'a>,
    core: &'t mut Core,
    superseded: &'t mut Superseded,
    integrity: &'t mut Chain,
    position: &'t mut Position,
    event_buffer: &'t mut EventBuffer,
    /// Keys that were created, minus those that were deleted.
    keys_change: &'t mut i64,
    replaced_bytes: &'t mut u64,
    changes: i64,
    /// The bytes that compactions will free as a result of these changes.
    freed: Freed,
}

impl<'a> Turn<'a> {
    pub(super) fn writer(&mut self) -> Writer<'_, 'a> {
        let machine = &mut *self.machine;
        Writer {
            rows: &mut self.rows,
            core: &mut machine.core,
            superseded: &mut machine.superseded,
            integrity: &mut machine.integrity,
            position: &mut self.entry.position,
            event_buffer: &mut self.event_buffer,
            keys_change: &mut self.keys_change,
            replaced_bytes: &mut self.replaced_bytes,
            changes: 0,
            freed: Freed::default(),
        }
    }
}

impl Writer<'_, '_> {
    /// The state that reads within the command see: the next revision, as soon as something has changed.
    pub fn state(&self) -> State {
        let State { revision, compact_revision } = self.core.state;
        State { revision: revision + i64::from(self.changes > 0), compact_revision }
    }

    pub fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: self.state().revision, ..Default::default() })
    }

    /// Advances the revision if anything changed.
    pub fn finish(self) {
        self.core.state = self.state();
        if self.changes > 0 {
            self.superseded.end(self.core.state.revision, self.changes, self.freed);
        }
    }

    fn next(&mut self) -> Revision {
        let revision = Revision::new(self.core.state.revision + 1, self.changes);
        self.changes += 1;
        revision
    }

    /// Puts a key. `before` is its current row.
    pub fn put(&mut self, key: &Bytes, value: &Bytes, lease: i64, before: Option<&KeyRow>) {
        let revision = self.next();
        let kv = KeyValue {
            key: key.clone(),
            create_revision: before.map_or(revision.main, |row| row.create_revision),
            mod_revision: revision.main,
            version: before.map_or(0, |row| row.version) + 1,
            value: value.clone(),
            lease,
        };
        let row = self.rows.make(kv.encoded_len(), |out| {
            kv.encode(out).expect("a BytesMut grows as needed");
        });
        self.put_version(revision, kv, row, before);
    }

    /// Puts a given version without changing it. `row` is `kv` in wire format.
    pub fn put_version(&mut self, revision: Revision, kv: KeyValue, row: Bytes, before: Option<&KeyRow>) {
        let (key, lease) = (&kv.key, kv.lease);
        let kind = if before.is_some() { LogKind::Update } else { LogKind::Create };
        *self.keys_change += i64::from(before.is_none());
        let row_bytes = self.write(revision, kind, key, row.clone(), &row, before);
        let row =
            KeyRow { modified: revision, create_revision: kv.create_revision, version: kv.version, lease, row_bytes };
        let row = self.rows.make(KeyRow::BYTES, |out| row.encode(out));
        self.rows.put(Family::Keys, key.clone(), row);
        let lease_before = before.map_or(0, |row| row.lease);
        if lease_before != lease {
            lease::detach(self.rows, lease_before, key);
            lease::attach(self.rows, lease, key);
        }
        let replaced = before.map(KeyRow::superseded);
        self.event_buffer.push(Event { revision, kind: EventKind::Put, key: key.clone(), kv, replaced });
    }

    /// Deletes an existing key.
    pub fn delete(&mut self, key: &Bytes, before: &KeyRow) {
        let revision = self.next();
        self.delete_version(revision, key, before);
    }

    /// Deletes a key at a revision.
    pub fn delete_version(&mut self, revision: Revision, key: &Bytes, before: &KeyRow) {
        let etcd_row = KeyValue { key: key.clone(), ..Default::default() };
        let etcd_row = self.rows.make(etcd_row.encoded_len(), |out| {
            etcd_row.encode(out).expect("a BytesMut grows as needed");
        });
        let row_bytes = self.write(revision, LogKind::Delete, key, Bytes::new(), &etcd_row, Some(before));
        // The first compaction at a higher revision deletes a tombstone.
        self.superseded.add(revision.main + 1, row_bytes);
        self.freed.later += u64::from(row_bytes);
        *self.replaced_bytes += u64::from(row_bytes);
        self.rows.delete(Family::Keys, key.clone());
        // A key that was already deleted has version 0.
        *self.keys_change -= i64::from(before.version > 0);
        lease::detach(self.rows, before.lease, key);
        self.event_buffer.push(Event::delete(key.clone(), revision, Some(before.superseded())));
    }

    /// Deletes all existing keys of an interval, in key order. Returns their number.
    pub fn delete_range(&mut self, interval: &Interval) -> Result<i64, Error> {
        let mut rest = interval.clone();
        let mut deleted = 0;
        loop {
            let mut found = Vec::new();
            walk::walk_keys(self.rows, &rest, |key, row| {
                found.push((Bytes::copy_from_slice(key), row));
                Ok(found.len() < KEYS_AT_ONCE)
            })?;
            for (key, before) in &found {
                self.delete(key, before);
                self.rows.relieve()?;
            }
            deleted += found.len();
            match found.last() {
                Some((last, _)) if found.len() == KEYS_AT_ONCE => rest = rest.after(last),
                _ => return Ok(i64::try_from(deleted).expect("fewer than 2^63 keys")),
            }
        }
    }

    /// Writes the rows of `values` and `log`, updates hashes and sizes, and returns the size of the equivalent etcd
    /// row.
    fn write(
        &mut self,
        revision: Revision,
        kind: LogKind,
        key: &Bytes,
        value: Bytes,
        etcd_row: &[u8],
        before: Option<&KeyRow>,
    ) -> u32 {
        let (row_bytes, row_crc) = etcd_row_checksum(revision, kind == LogKind::Delete, etcd_row);
        let row_bytes = u32::try_from(row_bytes).expect("requests are far below 4 GiB");
        let superseded = before.map(KeyRow::superseded);
        let log = LogRow { kind, key, superseded, row_bytes, row_crc };
        let value_key = self.rows.make(keys::values_key_bytes_max(key), |out| {
            keys::put_values_prefix(key, out);
            keys::put_inverted(revision, out);
        });
        let log_row = self.rows.make(log.bytes(), |out| log.encode(out));
        let log_key = self.rows.make(keys::REVISION_BYTES, |out| out.put_slice(&keys::log_key(revision)));
        self.integrity.add(revision, &log_key, &log_row);
        self.position.add_key(row_crc);
        self.rows.put(Family::Values, value_key, value);
        self.rows.put(Family::Log, log_key, log_row);
        self.core.logical_bytes += u64::from(row_bytes);
        if let Some(SupersededRow { row_bytes, .. }) = superseded {
            self.superseded.add(revision.main, row_bytes);
            self.freed.now += u64::from(row_bytes);
            *self.replaced_bytes += u64::from(row_bytes);
        }
        row_bytes
    }
}
