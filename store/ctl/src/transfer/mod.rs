//! Exports and imports the keys with a prefix, for the command line and the console. Names are relative to the prefix, so an import can
//! use another one. `document` is the JSON and YAML form, and `tree` has one file for each key.

pub(crate) mod document;
#[cfg(test)]
mod tests;
pub(crate) mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_api::etcdserverpb::RangeRequest;

use crate::client::failover::Failover;
use crate::history::{self, Keys};

const KEYS_PER_PAGE: i64 = 500;

/// Values by the rest of their key after the prefix.
pub(crate) type Entries = BTreeMap<Bytes, Bytes>;

/// Why an export or an import fails. An invalid import writes nothing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0:?} is not a format: use json, yaml or dir")]
    Format(String),
    #[error("the input is empty: it has no keys")]
    Empty,
    #[error("the file is neither UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8")]
    Encoding,
    #[error("invalid {format}: {reason}")]
    Syntax { format: &'static str, reason: String },
    #[error("the value of \"{name}\" is not a string: {remedy}")]
    NotText { name: String, remedy: &'static str },
    #[error("the key \"{0}\" occurs twice: remove one")]
    Duplicate(String),
    #[error("the keys exceed {} MiB: use `quoratectl export`, or a longer prefix", .0 >> 20)]
    TooLarge(usize),
    #[error("{} exists already: use another path, or replace a file with --force", .0.display())]
    Exists(PathBuf),
    #[error("{} is not a regular file, or a link to one", .0.display())]
    NotAFile(PathBuf),
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: std::io::Error },
    #[error("the import is incomplete: {0} skipped")]
    Skipped(String),
}

impl Error {
    pub(crate) fn at(path: &Path) -> impl Fn(std::io::Error) -> Error {
        move |source| Error::Io { path: path.to_owned(), source }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Document(document::Syntax),
    Tree,
}

impl Format {
    pub fn parse(name: &str) -> Result<Format, Error> {
        match name.to_ascii_lowercase().as_str() {
            "json" => Ok(Format::Document(document::Syntax::Json)),
            "yaml" | "yml" => Ok(Format::Document(document::Syntax::Yaml)),
            "dir" => Ok(Format::Tree),
            _ => Err(Error::Format(name.to_owned())),
        }
    }
}

/// The keys with a prefix at one revision.
#[derive(Default)]
pub(crate) struct Export {
    pub entries: Entries,
    pub revision: i64,
    /// The number of keys with a lease, which is not exported.
    pub leased: usize,
}

pub(crate) async fn read(
    cluster: &Failover,
    prefix: &Bytes,
    serializable: bool,
    bytes_max: usize,
) -> Result<Export, crate::Error> {
    let Keys { key, range_end } = Keys::with_prefix(prefix.clone());
    let mut request = RangeRequest { key, range_end, limit: KEYS_PER_PAGE, serializable, ..Default::default() };
    let (mut export, mut bytes) = (Export::default(), 0);
    loop {
        let page = history::kv_range(cluster, &request).await?;
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        for kv in page.kvs {
            bytes += kv.key.len() + kv.value.len();
            export.leased += usize::from(kv.lease != 0);
            request.key = [&kv.key[..], &[0]].concat().into();
            export.entries.insert(kv.key.slice(prefix.len()..), kv.value);
        }
        if bytes > bytes_max {
            return Err(Error::TooLarge(bytes_max).into());
        } else if export.entries.is_empty() {
            return Err(history::Error::NoMatch("no key has this prefix").into());
        } else if !page.more {
            return Ok(Export { revision: request.revision, ..export });
        }
    }
}

/// Rejects duplicates, and an empty input, with which a pruning import would delete everything.
fn collect(pairs: impl IntoIterator<Item = Result<(Bytes, Bytes), Error>>) -> Result<Entries, Error> {
    let mut entries = Entries::new();
    for pair in pairs {
        let (name, value) = pair?;
        if entries.insert(name.clone(), value).is_some() {
            return Err(Error::Duplicate(crate::value::escape(&name)));
        }
    }
    if entries.is_empty() { Err(Error::Empty) } else { Ok(entries) }
}
