//! `quorate dump-db`, the equivalent of `etcd-dump-db`. Its buckets are RocksDB's column families.

use std::path::{Path, PathBuf};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use quorate_core::backend::{Family, Row, View};
use quorate_core::mvcc::{self, Decoded};
use serde_json::json;

use super::{Error, Format, Output, text};
use crate::storage::datadir;
use crate::storage::rocksdb::{Backend, Live, Options};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[arg(short, long, global = true, default_value = "simple")]
    write_out: Format,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Lists the column families.
    ListBucket { data_dir: PathBuf },
    /// Prints the rows of a column family.
    IterateBucket {
        data_dir: PathBuf,
        #[arg(value_parser = PossibleValuesParser::new(Family::ALL.map(Family::name)).map(family))]
        bucket: Family,
        /// The most rows to print; 0 for all.
        #[arg(long, default_value_t = 0)]
        limit: usize,
        /// Decode the rows of keys, values and log.
        #[arg(long)]
        decode: bool,
    },
    /// Prints the puts and deletions from a revision on.
    ScanKeys {
        data_dir: PathBuf,
        #[arg(value_parser = clap::value_parser!(i64).range(0..))]
        revision: i64,
    },
    /// Prints the hash of all rows, as the Hash call does.
    Hash { data_dir: PathBuf },
}

fn family(name: String) -> Family {
    Family::ALL.into_iter().find(|family| family.name() == name).expect("the parser accepts only these names")
}

fn open(data: &Path) -> Result<Live, Error> {
    let dir = datadir::database_of(data).ok_or_else(|| Error::Missing { path: data.to_owned(), what: "database" })?;
    Ok(Backend::inspect_unchecked(&dir, Options::of_this_machine())?)
}

pub(super) fn run(arguments: &Arguments, output: &mut Output) -> Result<(), Error> {
    output.format = arguments.write_out;
    match &arguments.command {
        Command::ListBucket { data_dir } => {
            open(data_dir)?;
            Family::ALL.iter().try_for_each(|family| output.record(&[("bucket", family.name().into())]))
        }
        Command::IterateBucket { data_dir, bucket, limit, decode } => {
            let limit = if *limit == 0 { usize::MAX } else { *limit };
            each_row(&open(data_dir)?, *bucket, b"", limit, output, |row| {
                if *decode { Decoded::of(*bucket, row) } else { Ok(None) }
            })
        }
        Command::ScanKeys { data_dir, revision } => {
            let view = open(data_dir)?;
            let decode =
                |row: Row<'_>| Decoded::of(Family::Log, row)?.map(|change| change.with_value(&view)).transpose();
            each_row(&view, Family::Log, &Decoded::log_start(*revision), usize::MAX, output, decode)
        }
        Command::Hash { data_dir } => output.record(&[("hash", mvcc::hash_all(&open(data_dir)?)?.into())]),
    }
}

/// A cursor cannot pass a corrupt block. After one, the remaining rows are printed from the end, in reverse order.
fn each_row(
    view: &Live,
    family: Family,
    start: &[u8],
    mut limit: usize,
    output: &mut Output,
    decode: impl Fn(Row<'_>) -> Result<Option<Decoded>, mvcc::Error>,
) -> Result<(), Error> {
    let mut start = start.to_vec();
    for is_forward in [true, false] {
        let mut cursor = view.cursor(family, &start.clone(), None).map_err(mvcc::Error::from)?;
        loop {
            let row = match if is_forward { cursor.next() } else { cursor.back() } {
                // Any column family may have this row.
                Ok(Some(row)) if row.key == mvcc::APPLIED_KEY => continue,
                Ok(Some(row)) if limit > 0 => row,
                Ok(_) => return Ok(()),
                Err(error) => break output.corrupt(error)?,
            };
            (limit, start) = (limit - 1, [row.key, b"\0"].concat());
            match decode(row) {
                Ok(decoded) => print(row, decoded, output)?,
                Err(error) => output.corrupt(error)?,
            }
        }
    }
    Ok(())
}

fn print(row: Row<'_>, decoded: Option<Decoded>, output: &mut Output) -> Result<(), Error> {
    let (key, revision, data) = match decoded {
        None => return output.record(&[("key", text(row.key)), ("value", text(row.value))]),
        Some(Decoded::Key { key, row }) => (
            key,
            row.modified,
            json!({ "create_revision": row.create_revision, "version": row.version, "lease": format!("{:x}", row.lease) }),
        ),
        Some(Decoded::Value { key, revision, kv: Some(kv) }) => {
            let lease = format!("{:x}", kv.lease);
            (
                key,
                revision,
                json!({ "value": text(&kv.value), "create_revision": kv.create_revision, "version": kv.version, "lease": lease }),
            )
        }
        Some(Decoded::Value { key, revision, kv: None }) => (key, revision, json!({ "change": "Delete" })),
        Some(Decoded::Change { key, revision, kind }) => (key, revision, json!({ "change": format!("{kind:?}") })),
    };
    output.record(&[
        ("revision", revision.main.into()),
        ("sub", revision.sub.into()),
        ("key", text(&key)),
        ("data", data),
    ])
}
