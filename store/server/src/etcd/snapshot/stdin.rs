//! Reads the state that `quoratectl backup` sends on standard input: length-delimited blocks of `quorate.v1.Backup`.
//! The buckets arrive in the order in which they are needed, so only the small ones are kept in memory.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};

use bytes::Bytes;
use prost::Message;
use quorate_api::admin::state_block::Content;
use quorate_api::admin::{Position, StateBegin, StateBlock, StateCheck, StateEnd, StateRow, StateRows};

use super::import::{self, Expected, Source, StdinError};

/// Larger than the longest row in etcd's file format. A larger length means corruption.
const BLOCK_BYTES_MAX: u64 = 1 << 30;
/// These buckets come first, because they are read by key.
const SMALL: [&str; 2] = ["meta", "auth"];

/// A state that arrives on standard input.
pub struct StdinState<R> {
    input: R,
    begin: StateBegin,
    small: BTreeMap<(&'static str, Bytes), Bytes>,
    /// Rows that were received but not returned yet, and their bucket.
    rows: std::vec::IntoIter<StateRow>,
    bucket: String,
    /// The selected bucket.
    wanted: &'static str,
    end: Option<StateEnd>,
    /// The key of the row that was returned last.
    key: Bytes,
}

impl<R: BufRead> StdinState<R> {
    /// Reads up to the first row of a large bucket.
    ///
    /// # Errors
    /// The input has the wrong format or is truncated.
    pub fn open(mut input: R) -> Result<StdinState<R>, StdinError> {
        let Content::Begin(begin) = read(&mut input)? else {
            return Err(StdinError::Block("the first block is missing"));
        };
        let mut handed = StdinState {
            input,
            begin,
            small: BTreeMap::new(),
            rows: Vec::new().into_iter(),
            bucket: String::new(),
            wanted: "",
            end: None,
            key: Bytes::new(),
        };
        loop {
            handed.fetch()?;
            let Some(name) = SMALL.into_iter().find(|name| *name == handed.bucket && handed.end.is_none()) else {
                return Ok(handed);
            };
            let rows = std::mem::take(&mut handed.rows).map(|row| ((name, row.key), row.value));
            handed.small.extend(rows);
        }
    }

    fn fetch(&mut self) -> Result<(), StdinError> {
        match read(&mut self.input)? {
            Content::Begin(_) => return Err(StdinError::Block("the first block is repeated")),
            Content::Rows(StateRows { bucket, rows }) => (self.bucket, self.rows) = (bucket, rows.into_iter()),
            Content::End(end) => self.end = Some(end),
        }
        Ok(())
    }
}

/// The next block.
fn read(input: &mut impl BufRead) -> Result<Content, StdinError> {
    let mut length = 0;
    // The length is a varint: seven bits in each byte, the lowest first; the eighth bit is set if more bytes follow.
    for shift in (0..35).step_by(7) {
        let mut byte = [0];
        input.read_exact(&mut byte).map_err(failed)?;
        length |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] & 0x80 == 0 {
            break;
        }
    }
    if length > BLOCK_BYTES_MAX {
        return Err(StdinError::Block("a block is too long"));
    }
    // The buffer grows with the data that arrives, regardless of the declared length.
    let mut block = Vec::new();
    input.take(length).read_to_end(&mut block).map_err(failed)?;
    if (block.len() as u64) < length {
        return Err(StdinError::Ended);
    }
    let block = StateBlock::decode(Bytes::from(block)).map_err(|_| StdinError::Block("a block cannot be decoded"))?;
    block.content.ok_or(StdinError::Block("a block has no known content"))
}

fn failed(error: io::Error) -> StdinError {
    if error.kind() == io::ErrorKind::UnexpectedEof { StdinError::Ended } else { StdinError::Read(error) }
}

impl<R: BufRead> Source for StdinState<R> {
    fn value(&self, bucket: &'static str, key: &str) -> Result<Option<Vec<u8>>, import::Error> {
        Ok(self.small.get(&(bucket, Bytes::copy_from_slice(key.as_bytes()))).map(|value| value.to_vec()))
    }

    fn begin(&mut self, bucket: &'static str) -> Result<(), import::Error> {
        self.wanted = bucket;
        Ok(())
    }

    fn next(&mut self) -> Result<Option<(&[u8], Bytes)>, import::Error> {
        loop {
            if self.end.is_some() || self.bucket != self.wanted {
                return Ok(None);
            }
            if let Some(row) = self.rows.next() {
                self.key = row.key;
                return Ok(Some((&self.key, row.value)));
            }
            self.fetch()?;
        }
    }

    fn bytes(&self) -> u64 {
        self.begin.bytes
    }

    fn lost_lease_seconds(&self) -> i64 {
        self.begin.lost_lease_seconds
    }

    fn position(&self) -> Option<Position> {
        self.begin.position
    }

    fn check(&self) -> Option<StateCheck> {
        self.end?.check
    }

    fn end(&mut self) -> Result<Option<Expected>, import::Error> {
        let Some(StateEnd { hash_revision, hash, .. }) = self.end else {
            return Err(StdinError::Order(self.bucket.clone()).into());
        };
        Ok((hash_revision > 0).then_some(Expected { revision: hash_revision, hash }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(bucket: &str, keys: &[&'static str]) -> Content {
        let rows = keys.iter().map(|key| StateRow { key: Bytes::from(*key), value: Bytes::from_static(b"v") });
        Content::Rows(StateRows { bucket: bucket.to_owned(), rows: rows.collect() })
    }

    fn stream(contents: Vec<Content>) -> Vec<u8> {
        let blocks = contents.into_iter().map(|content| StateBlock { content: Some(content) });
        blocks.flat_map(|block| block.encode_length_delimited_to_vec()).collect()
    }

    fn whole() -> Vec<u8> {
        let end = StateEnd { hash_revision: 7, hash: 9, keys: 2, check: None };
        stream(vec![
            Content::Begin(StateBegin { bytes: 5, ..StateBegin::default() }),
            rows("meta", &["term"]),
            rows("authUsers", &["u"]),
            rows("key", &["a", "b"]),
            rows("key", &["c"]),
            Content::End(end),
        ])
    }

    fn drain(input: &[u8]) -> Result<Vec<String>, import::Error> {
        let mut handed = StdinState::open(input)?;
        let mut found = Vec::new();
        for bucket in ["authRoles", "authUsers", "lease", "key"] {
            handed.begin(bucket)?;
            while let Some((key, _)) = handed.next()? {
                found.push(format!("{bucket}/{}", String::from_utf8_lossy(key)));
            }
        }
        assert_eq!(handed.end()?, Some(Expected { revision: 7, hash: 9 }));
        Ok(found)
    }

    #[test]
    fn rows_come_bucket_by_bucket_and_small_ones_by_key() {
        assert_eq!(drain(&whole()).unwrap(), ["authUsers/u", "key/a", "key/b", "key/c"]);
        let input = whole();
        let handed = StdinState::open(&input[..]).unwrap();
        assert_eq!((handed.bytes(), handed.value("meta", "term").unwrap()), (5, Some(b"v".to_vec())));
        assert_eq!(handed.value("auth", "term").unwrap(), None);
    }

    #[test]
    fn a_state_truncated_at_any_offset_is_rejected() {
        let input = whole();
        for end in 0..input.len() {
            assert!(drain(&input[..end]).is_err(), "{end} of {} bytes", input.len());
        }
    }

    #[test]
    fn buckets_out_of_order_are_rejected_instead_of_skipped() {
        let begin = Content::Begin(StateBegin::default());
        let input = stream(vec![begin, rows("key", &["a"]), rows("lease", &["l"]), Content::End(StateEnd::default())]);
        assert!(drain(&input).unwrap_err().to_string().contains("\"lease\" are out of order"));
    }
}
