//! Errors from writing or reading a bbolt file.

use std::io;

use crate::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a key or bucket name of {bytes} bytes cannot be stored: the length must be 1 to {KEY_BYTES_MAX}")]
    Key { bytes: usize },
    #[error("a value of {bytes} bytes cannot be stored: the limit is {VALUE_BYTES_MAX}")]
    Value { bytes: usize },
    #[error("rows and buckets must be written in strictly ascending key order: {key} came after {before}")]
    Order { before: String, key: String },
    #[error("{written} pages were written, but {planned} were planned: the data changed between the two passes")]
    NotAsPlanned { planned: u64, written: u64 },

    #[error("invalid database")]
    NoDatabase,
    #[error("version mismatch: the file has version {found} of bbolt's format, but only version {known} is supported")]
    Version { found: u32, known: u32 },
    #[error("checksum error: both meta pages are corrupt")]
    Checksum,
    #[error("the file has {found} bytes, but its pages need {expected}: it is truncated, copy it again")]
    Short { expected: u64, found: u64 },
    #[error("page {page}: {reason}")]
    Page { page: u64, reason: &'static str },
    #[error("rows are not in order: {key} follows {before}")]
    Rows { before: String, key: String },
    #[error("bucket {bucket} has an invalid header")]
    Bucket { bucket: String },
}

/// Formats bytes for a message, truncating long ones.
pub(crate) fn shown(bytes: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 64;
    let end = bytes.len().min(SHOWN_BYTES_MAX);
    let dots = if end < bytes.len() { "…" } else { "" };
    format!("\"{}\"{dots}", bytes[..end].escape_ascii())
}
