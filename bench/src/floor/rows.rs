//! Applies the baseline server's requests to RocksDB. A change writes rows of the same sizes as Quorate's into `keys`,
//! `values` and `log`, and reads none.

use std::path::Path;

use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_api::etcdserverpb::request_op::Request;
use quorate_api::etcdserverpb::response_op::Response;
use quorate_api::etcdserverpb::{self as pb, ResponseHeader};
use quorate_api::mvccpb::{Event, KeyValue};
use rocksdb::{
    BlockBasedOptions, ColumnFamily, DB, DBCompressionType, IteratorMode, Options, ReadOptions, WriteBatch,
    WriteOptions,
};

use super::command::{Command, Kind};
use crate::error::Result;
use crate::grpc::{PREFIX, frame};
use crate::soak::connection::read;

const KEYS: &str = "keys";
const VALUES: &str = "values";
const LOG: &str = "log";
/// Those of Quorate's options (`store/server/src/storage/rocksdb/options.rs`) that change the CPU of these workloads.
const OPTIONS: &str = "write_buffer_size=32M;max_write_buffer_number=8;memtable_op_scan_flush_trigger=32768;\
                       memtable_insert_with_hint_prefix_extractor=capped:1";
/// Size of a row of `log`, in addition to the key.
const CHANGE_BYTES: usize = 26;
/// The field `kvs` of a `RangeResponse`, with a length.
const KVS: u8 = 2 << 3 | 2;

/// The baseline server's database.
pub struct Rows {
    rocks: DB,
    unwritten: WriteBatch,
    without_log: WriteOptions,
    /// Counts every change, not only every request.
    revision: i64,
    /// The last put, or after a start any stored one.
    last: KeyValue,
    /// For one row at a time.
    scratch: Vec<u8>,
}

fn family<'a>(rocks: &'a DB, name: &str) -> &'a ColumnFamily {
    rocks.cf_handle(name).expect("opening creates all three")
}

impl Rows {
    /// With the rows that are in the directory, if any.
    pub fn open(dir: &Path) -> Result<Self> {
        let mut options = Options::default().get_options_from_string(OPTIONS)?;
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        options.set_compression_type(DBCompressionType::Lz4);
        options.add_compact_on_deletion_collector_factory(16 << 10, 4 << 10, 0.0);
        let mut table = BlockBasedOptions::default();
        table.set_block_size(16 << 10);
        table.set_block_cache(&rocksdb::Cache::new_lru_cache(256 << 20));
        options.set_block_based_table_factory(&table);
        let rocks = DB::open_cf_with_opts(&options, dir, [KEYS, VALUES, LOG].map(|name| (name, options.clone())))?;
        let mut without_log = WriteOptions::default();
        without_log.disable_wal(true);
        let stored = rocks.iterator_cf(family(&rocks, VALUES), IteratorMode::End).next().transpose()?;
        let last = read(stored.map(|(_, row)| row.into()).unwrap_or_default())?;
        let (unwritten, scratch) = Default::default();
        Ok(Self { rocks, unwritten, without_log, revision: 1, last, scratch })
    }

    /// Returns the response with its prefix, if it `is_asked` for.
    pub fn carry_out(&mut self, Command { kind, request, .. }: &Command, is_asked: bool) -> Result<Option<Bytes>> {
        match kind {
            Kind::Range => is_asked.then(|| self.range(&read(request.clone())?)).transpose(),
            Kind::Put => {
                self.put(read(request.clone())?);
                Ok(is_asked.then(|| frame(&pb::PutResponse { header: self.header(), prev_kv: None })))
            }
            Kind::Txn => self.txn(read(request.clone())?, is_asked),
        }
    }

    /// Hands the changes to RocksDB.
    pub fn write(&mut self) -> Result<()> {
        if !self.unwritten.is_empty() {
            self.rocks.write_opt(std::mem::take(&mut self.unwritten), &self.without_log)?;
        }
        Ok(())
    }

    /// The last put as a watcher gets it.
    pub fn last_event(&self) -> Bytes {
        let events = vec![Event { kv: Some(self.last.clone()), ..Default::default() }];
        frame(&pb::WatchResponse { header: self.header(), events, ..Default::default() })
    }

    /// The response with its prefix. A range has keys without values; a single key is that of the last put.
    pub fn range(&mut self, request: &pb::RangeRequest) -> Result<Bytes> {
        let mut response = pb::RangeResponse { header: self.header(), ..Default::default() };
        if request.range_end.is_empty() {
            return Ok(frame(&pb::RangeResponse { kvs: vec![self.last.clone()], count: 1, ..response }));
        }
        let mut framed = vec![0; PREFIX];
        self.visit(&request.key, &request.range_end, |_, row| {
            framed.push(KVS);
            prost::encoding::encode_varint(row.len() as u64, &mut framed);
            framed.extend_from_slice(row);
            response.count += 1;
        })?;
        response.encode_raw(&mut framed);
        let length = u32::try_from(framed.len() - PREFIX).expect("the keys of a row with a floor take less");
        framed[1..PREFIX].copy_from_slice(&length.to_be_bytes());
        Ok(framed.into())
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision, ..Default::default() })
    }

    /// Only ranges get a separate response.
    fn txn(&mut self, request: pb::TxnRequest, is_asked: bool) -> Result<Option<Bytes>> {
        let mut responses = Vec::new();
        for operation in request.success.into_iter().filter_map(|operation| operation.request) {
            match operation {
                Request::RequestPut(put) => self.put(put),
                Request::RequestDeleteRange(range) => self.delete(&range)?,
                Request::RequestRange(range) if is_asked => {
                    let list = read(self.range(&range)?.slice(PREFIX..))?;
                    responses.push(pb::ResponseOp { response: Some(Response::ResponseRange(list)) });
                }
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
        Ok(is_asked.then(|| frame(&pb::TxnResponse { header: self.header(), succeeded: true, responses })))
    }

    fn put(&mut self, pb::PutRequest { key, value, .. }: pb::PutRequest) {
        let revision = self.revision + 1;
        let mut row =
            KeyValue { key, create_revision: revision, mod_revision: revision, version: 1, ..Default::default() };
        self.scratch.clear();
        row.encode_raw(&mut self.scratch);
        self.unwritten.put_cf(family(&self.rocks, KEYS), &row.key, &self.scratch);
        row.value = value;
        self.change(&row.key, Some(&row));
        self.last = row;
    }

    fn delete(&mut self, range: &pb::DeleteRangeRequest) -> Result<()> {
        let mut keys = Vec::new();
        self.visit(&range.key, &range.range_end, |key, _| keys.push(key.to_vec()))?;
        for key in keys {
            self.unwritten.delete_cf(family(&self.rocks, KEYS), &key);
            self.change(&key, None);
        }
        Ok(())
    }

    /// Adds the rows of `values` and `log` for the next revision.
    fn change(&mut self, key: &[u8], row: Option<&KeyValue>) {
        self.revision += 1;
        let scratch = &mut self.scratch;
        scratch.clear();
        scratch.put_bytes(0, CHANGE_BYTES);
        scratch.put_slice(key);
        self.unwritten.put_cf(family(&self.rocks, LOG), self.revision.to_be_bytes(), &scratch);
        scratch.put_i64(!self.revision);
        let key_end = scratch.len();
        row.inspect(|row| row.encode_raw(scratch));
        self.unwritten.put_cf(family(&self.rocks, VALUES), &scratch[CHANGE_BYTES..key_end], &scratch[key_end..]);
    }

    /// Calls `see` with each key in a range and its row of `keys`.
    fn visit(&mut self, from: &[u8], to: &[u8], mut see: impl FnMut(&[u8], &[u8])) -> Result<()> {
        self.write()?;
        let mut bounds = ReadOptions::default();
        bounds.set_iterate_upper_bound(to);
        let mut cursor = self.rocks.raw_iterator_cf_opt(family(&self.rocks, KEYS), bounds);
        cursor.seek(from);
        while let Some((key, row)) = cursor.item() {
            see(key, row);
            cursor.next();
        }
        Ok(cursor.status()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::{Source, Workload};

    #[test]
    fn each_change_has_its_rows_and_a_list_has_the_keys_that_are_left() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let (mut rows, mut source) = (Rows::open(dir.path())?, Source::new(1));
        for _ in 0..3 {
            let request = Workload::Churn.request(&mut source, 7).slice(PREFIX..);
            let response = rows.carry_out(&Command { origin: 0, kind: Kind::Txn, request }, true)?.unwrap();
            Workload::Churn.check(response.slice(PREFIX..), &source)?;
        }
        let count = |name| rows.rocks.iterator_cf(family(&rows.rocks, name), IteratorMode::Start).count();
        assert_eq!([KEYS, VALUES, LOG].map(count), [100, 500, 500]);
        Ok(())
    }

    #[test]
    fn a_read_finds_a_value_also_after_a_start_on_earlier_rows() -> Result<()> {
        let (dir, mut source) = (tempfile::tempdir()?, Source::new(1));
        for (workload, kind) in [(Workload::Put, Kind::Put), (Workload::Get, Kind::Range)] {
            let (mut rows, request) = (Rows::open(dir.path())?, workload.request(&mut source, 0).slice(PREFIX..));
            let response = rows.carry_out(&Command { origin: 0, kind, request }, true)?.unwrap();
            workload.check(response.slice(PREFIX..), &source)?;
            rows.write()?;
        }
        Ok(())
    }
}
