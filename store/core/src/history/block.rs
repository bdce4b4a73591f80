//! A block: the commit times and authors of consecutive revisions, in one row. The newest block is rewritten as it grows.
//!
//! The value is the format byte, `replaced_before` and `replaced` as varints, and one record for each revision:
//!
//! - a varint: twice the index of the identity, plus 1 if the time has advanced
//! - if so, a varint with the milliseconds since the previous record, or since 1970
//! - the identity, if its index is new: a length byte, the cause with the flag `IS_CERTIFICATE`, the id of an undo, and the name
//! - a varint with the index of the address, and if that is new, a length byte and the address
//!
//! Each block has its own tables of identities and addresses, so it can be read and deleted independently of all others.

use core::net::IpAddr;
use std::ops::Range;

use bytes::BufMut;
use prost::encoding::{decode_varint, encode_varint};
use quorate_api::admin::Commit;
use quorate_api::admin::commit::Cause;

use crate::backend::{Family, Row};
use crate::mvcc::Error;
use crate::mvcc::rows::{FORMAT, NEVER_REACHED};

/// A block is full at this size. Larger blocks would cost more to rewrite, and smaller ones would repeat the names more often.
const RECORDS_BYTES_MAX: usize = 256;
/// A block is also full when its revisions have replaced this much, which is therefore the accuracy of the retained size.
const REPLACED_BYTES_MAX: u64 = 1 << 20;
const IS_CERTIFICATE: u8 = 0x80;
pub(super) const PREFIX: [u8; 2] = *b"ha";
pub(super) const AFTER_PREFIX: [u8; 2] = *b"hb";

/// The author of a revision.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Author<'a> {
    pub cause: Cause,
    pub undo_id: u32,
    /// A user or a certificate's common name, of at most 128 bytes.
    pub name: &'a [u8],
    pub is_certificate: bool,
    pub address: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    time_ms: i64,
    identity: usize,
    address: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Block {
    pub first: i64,
    /// The size of the versions that earlier recorded revisions have made obsolete, and the same for this block's revisions.
    pub replaced_before: u64,
    pub replaced: u64,
    /// Invariant: a stored block has at least one record.
    records: Vec<Record>,
    encoded: Vec<u8>,
    /// Ranges of `encoded`.
    identities: Vec<Range<usize>>,
    addresses: Vec<Range<usize>>,
}

pub(super) fn row_key(first: i64) -> [u8; 10] {
    let mut key = [0; 10];
    key[..2].copy_from_slice(&PREFIX);
    key[2..].copy_from_slice(&first.max(0).to_be_bytes());
    key
}

impl Block {
    pub fn new(first: i64, replaced_before: u64) -> Block {
        let (records, encoded, identities, addresses) = Default::default();
        Block { first, replaced_before, replaced: 0, records, encoded, identities, addresses }
    }

    pub fn last(&self) -> i64 {
        self.first + self.records.len() as i64 - 1
    }

    pub fn last_time_ms(&self) -> i64 {
        self.records.last().map_or(0, |record| record.time_ms)
    }

    pub fn replaced_after(&self) -> u64 {
        self.replaced_before.saturating_add(self.replaced)
    }

    pub fn is_full(&self) -> bool {
        self.encoded.len() >= RECORDS_BYTES_MAX || self.replaced >= REPLACED_BYTES_MAX
    }

    /// Appends the next revision. Its time must not be before the last one.
    pub fn push(&mut self, time_ms: i64, author: &Author<'_>, replaced_bytes: u64) {
        let mut head = [author.cause as u8 | if author.is_certificate { IS_CERTIFICATE } else { 0 }; 5];
        head[1..].copy_from_slice(&author.undo_id.to_be_bytes());
        let head = if author.cause == Cause::Undo { &head[..] } else { &head[..1] };
        let find = |table: &[Range<usize>], head: &[u8], rest: &[u8]| {
            let is_equal = |entry: &Range<usize>| self.encoded[entry.clone()].strip_prefix(head) == Some(rest);
            table.iter().position(is_equal).unwrap_or(table.len())
        };
        let (identity, address) =
            (find(&self.identities, head, author.name), find(&self.addresses, &[], author.address));
        let elapsed = time_ms.abs_diff(self.last_time_ms());
        encode_varint((identity as u64) << 1 | u64::from(elapsed > 0), &mut self.encoded);
        if elapsed > 0 {
            encode_varint(elapsed, &mut self.encoded);
        }
        if identity == self.identities.len() {
            self.identities.push(put_entry(&mut self.encoded, head, author.name));
        }
        encode_varint(address as u64, &mut self.encoded);
        if address == self.addresses.len() {
            self.addresses.push(put_entry(&mut self.encoded, &[], author.address));
        }
        self.records.push(Record { time_ms, identity, address });
        self.replaced = self.replaced.saturating_add(replaced_bytes);
    }

    /// The recorded time of a revision. Without a known cause, it is only a time at which the revision existed.
    pub fn time_ms(&self, revision: i64) -> Option<i64> {
        self.record(revision).map(|record| record.time_ms)
    }

    /// The last revision whose recorded time is at most `time_ms`.
    pub fn last_until(&self, time_ms: i64) -> Option<i64> {
        let count = self.records.partition_point(|record| record.time_ms <= time_ms);
        (count > 0).then_some(self.first + count as i64 - 1)
    }

    /// The commit of a revision; `None` if it is not in this block, or its cause is unknown.
    pub fn commit(&self, revision: i64) -> Option<Commit> {
        let record = self.record(revision)?;
        let (flags, rest) = self.encoded[self.identities[record.identity].clone()].split_first()?;
        let cause =
            Cause::try_from(i32::from(flags & !IS_CERTIFICATE)).ok().filter(|cause| *cause != Cause::Unknown)?;
        let (undo_id, name) = match cause {
            Cause::Undo => rest.split_first_chunk().map(|(id, name)| (u32::from_be_bytes(*id), name))?,
            _ => (0, rest),
        };
        let name = String::from_utf8_lossy(name).into_owned();
        let (user, certificate) =
            if flags & IS_CERTIFICATE == 0 { (name, String::new()) } else { (String::new(), name) };
        let address = &self.encoded[self.addresses[record.address].clone()];
        let address =
            <[u8; 4]>::try_from(address).map(IpAddr::from).or(<[u8; 16]>::try_from(address).map(IpAddr::from));
        let address = address.map(|address| address.to_string()).unwrap_or_default();
        Some(Commit { time_ms: record.time_ms, cause: cause.into(), user, certificate, address, undo_id })
    }

    fn record(&self, revision: i64) -> Option<&Record> {
        self.records.get(usize::try_from(revision.checked_sub(self.first)?).ok()?)
    }

    /// An upper bound of the encoded size: the format byte, two varints and the records.
    pub fn bytes_max(&self) -> usize {
        21 + self.encoded.len()
    }

    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(FORMAT);
        encode_varint(self.replaced_before, out);
        encode_varint(self.replaced, out);
        out.put_slice(&self.encoded);
    }

    pub fn decode(row: Row<'_>) -> Result<Block, Error> {
        Block::parse(row).ok_or_else(|| Error::malformed(Family::Meta, row.key, "it is not a block of commits"))
    }

    fn parse(row: Row<'_>) -> Option<Block> {
        let first = i64::from_be_bytes(row.key.strip_prefix(&PREFIX)?.try_into().ok()?);
        let mut rest = row.value.strip_prefix(&[FORMAT])?;
        let mut block = Block::new(first, decode_varint(&mut rest).ok()?);
        (block.replaced, block.encoded) = (decode_varint(&mut rest).ok()?, rest.to_vec());
        let total = rest.len();
        let entry = |index: u64, table: &mut Vec<Range<usize>>, rest: &mut &[u8]| {
            let index = usize::try_from(index).ok().filter(|index| *index <= table.len())?;
            if index == table.len() {
                let (length, after) = rest.split_first()?;
                *rest = after.get(usize::from(*length)..)?;
                table.push(total - after.len()..total - rest.len());
            }
            Some(index)
        };
        while !rest.is_empty() {
            let tag = decode_varint(&mut rest).ok()?;
            let elapsed = if tag & 1 == 1 { decode_varint(&mut rest).ok()? } else { 0 };
            let time_ms = block.last_time_ms().checked_add_unsigned(elapsed)?;
            let identity = entry(tag >> 1, &mut block.identities, &mut rest)?;
            let address = entry(decode_varint(&mut rest).ok()?, &mut block.addresses, &mut rest)?;
            block.records.push(Record { time_ms, identity, address });
        }
        ((1..NEVER_REACHED).contains(&first) && !block.records.is_empty()).then_some(block)
    }
}

/// Appends an entry of a table, and returns its range.
fn put_entry(encoded: &mut Vec<u8>, head: &[u8], rest: &[u8]) -> Range<usize> {
    encoded.push(u8::try_from(head.len() + rest.len()).expect("names are truncated to 128 bytes"));
    let start = encoded.len();
    encoded.extend_from_slice(head);
    encoded.extend_from_slice(rest);
    start..encoded.len()
}
