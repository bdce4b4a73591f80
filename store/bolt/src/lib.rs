//! bbolt's file format, used by etcd's database and snapshots: a sequential single-pass writer and a random-access
//! reader.
//!
//! A file consists of pages of one size. The first two are the [`meta`] pages; all others belong to B+ trees: one whose
//! rows are the bucket names, and one for each bucket. Numbers are little-endian. As in etcd, buckets are not nested.
//!
//! Writing: the first page records the root and the length of the file. So all rows are first passed to a [`Plan`],
//! with only the lengths of their values, and then written by a [`Writer`]. Both hold one page for each level of a
//! tree, however large the tree is.
//!
//! Reading: a [`Database`] works on any source with positional reads. The file is untrusted: corruption causes an
//! error, never a panic, an endless walk or an allocation larger than the file.
//!
//! Both take long with a large file, so commands show a [`Progress`] line.

mod error;
mod meta;
mod node;
mod page;
mod progress;
mod read;
mod tree;
mod walk;
mod write;

pub use error::Error;
pub use progress::Progress;
pub use read::{Bucket, Database, ReadAt};
pub use walk::{Row, Rows};
pub use write::{Layout, Plan, Writer};

/// Page size for writing: etcd's on most machines. The reader accepts other sizes too.
pub const PAGE_BYTES: usize = 4096;
/// The longest key that bbolt accepts.
pub const KEY_BYTES_MAX: usize = 32_768;
/// The longest value that is read or written, far above etcd's request size limit. A page that declares more is
/// corrupt.
pub const VALUE_BYTES_MAX: usize = 512 << 20;
/// Length of the SHA-256 that follows the pages of a saved snapshot.
pub const HASH_BYTES: u64 = 32;
/// The total length of a file's pages is always a multiple of this.
const SECTOR_BYTES: u64 = 512;

/// Whether a file of this length has a checksum after its pages.
pub fn has_hash(bytes: u64) -> bool {
    bytes % SECTOR_BYTES == HASH_BYTES
}
