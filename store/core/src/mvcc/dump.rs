//! Decodes single rows for `dump-db`, without relating them to others.

use bytes::Bytes;
use quorate_api::mvccpb::KeyValue;

use super::keys::{log_key, read_log_key, split_values_key, user_key, values_key};
use super::rows::decode_value;
use super::{Error, KeyRow, LogKind, LogRow, Revision};
use crate::backend::{Family, Row, View};

/// A row of one of the column families that hold keys.
#[derive(Debug, Clone, PartialEq)]
pub enum Decoded {
    Key {
        key: Bytes,
        row: KeyRow,
    },
    /// `kv` is `None` for a tombstone.
    Value {
        key: Bytes,
        revision: Revision,
        kv: Option<KeyValue>,
    },
    Change {
        key: Bytes,
        revision: Revision,
        kind: LogKind,
    },
}

impl Decoded {
    /// `None` for the rows of other column families.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn of(family: Family, Row { key, value }: Row<'_>) -> Result<Option<Decoded>, Error> {
        Ok(Some(match family {
            Family::Keys => Decoded::Key { key: Bytes::copy_from_slice(key), row: KeyRow::decode(key, value)? },
            Family::Values => {
                let (prefix, revision) = split_values_key(key)?;
                Decoded::Value {
                    key: user_key(prefix).into(),
                    revision,
                    kv: decode_value(key, Bytes::copy_from_slice(value))?,
                }
            }
            Family::Log => {
                let row = LogRow::decode(key, value)?;
                Decoded::Change { key: Bytes::copy_from_slice(row.key), revision: read_log_key(key)?, kind: row.kind }
            }
            _ => return Ok(None),
        }))
    }

    /// For a change, the version that it has written, if that still exists. Otherwise the row itself.
    ///
    /// # Errors
    /// The version cannot be read.
    pub fn with_value(self, view: &dyn View) -> Result<Decoded, Error> {
        let Decoded::Change { key, revision, .. } = &self else { return Ok(self) };
        let row_key = values_key(key, *revision);
        let Some(value) = view.get(Family::Values, &row_key)? else { return Ok(self) };
        Ok(Decoded::Value { key: key.clone(), revision: *revision, kv: decode_value(&row_key, value)? })
    }

    /// The first key of the `log` column family at this revision.
    pub fn log_start(revision: i64) -> Vec<u8> {
        log_key(Revision { main: revision, sub: 0 }).to_vec()
    }
}
