//! Opens a bbolt file and reads its pages, validating each before use.

use std::io;
use std::os::unix::fs::FileExt;

use crate::error::shown;
use crate::meta::{META_BYTES, Meta};
use crate::page::{BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, Header, IS_BUCKET, LEAF, META, u32_at, u64_at};
use crate::{Error, KEY_BYTES_MAX, Row, Rows, VALUE_BYTES_MAX};

/// The range of accepted page sizes: bbolt uses the page size of the machine that created the file.
const PAGE_BYTES_MIN: u64 = 1 << 10;
const PAGE_BYTES_MAX: u64 = 1 << 24;

/// A source that supports positional reads.
pub trait ReadAt {
    /// # Errors
    /// An I/O error, or the source ends before `bytes` is full.
    fn read_exact_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()>;

    /// The size of the source in bytes.
    ///
    /// # Errors
    /// An I/O error.
    fn size(&self) -> io::Result<u64>;
}

impl ReadAt for std::fs::File {
    fn read_exact_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        FileExt::read_exact_at(self, bytes, position)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl ReadAt for &[u8] {
    fn read_exact_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        let begin = usize::try_from(position).unwrap_or(usize::MAX);
        let found = self.get(begin..).and_then(|rest| rest.get(..bytes.len()));
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

/// A file that is open for reading.
pub struct Database<R> {
    source: R,
    page_bytes: u64,
    root: u64,
    pub(crate) pages: u64,
}

/// The location of a bucket's rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket(pub(crate) Root);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Root {
    Page(u64),
    /// The only page of a small bucket, which is stored inline next to its name.
    Inline(Vec<u8>),
}

impl<R: ReadAt> Database<R> {
    /// Finds the newest valid meta page. Data after the pages, such as a snapshot's checksum, is ignored.
    ///
    /// # Errors
    /// The file is not a bbolt database, is corrupt, or is truncated.
    pub fn open(source: R) -> Result<Database<R>, Error> {
        let size = source.size()?;
        let meta_at = |position: u64| -> Result<Meta, Error> {
            let mut bytes = [0; HEADER_BYTES + META_BYTES];
            if position + bytes.len() as u64 > size {
                return Err(Error::NoDatabase);
            }
            source.read_exact_at(&mut bytes, position)?;
            if Header::decode(&bytes).is_none_or(|header| header.kind != META) {
                return Err(Error::NoDatabase);
            }
            Meta::decode(&bytes[HEADER_BYTES..])
        };
        let sizes = || {
            std::iter::successors(Some(PAGE_BYTES_MIN), |size| Some(size * 2))
                .take_while(|size| *size <= PAGE_BYTES_MAX)
        };
        // The second meta page starts at the offset that equals the page size it declares.
        let second = |page_bytes| meta_at(page_bytes).ok().filter(|meta| u64::from(meta.page_bytes) == page_bytes);
        let (first, second) = match meta_at(0) {
            Ok(first) if sizes().any(|size| size == u64::from(first.page_bytes)) => {
                (Ok(first), second(first.page_bytes.into()))
            }
            Ok(_) => (Err(Error::NoDatabase), None),
            Err(error) => (Err(error), sizes().find_map(second)),
        };
        let meta = match (first, second) {
            (Ok(first), Some(second)) if second.transaction > first.transaction => second,
            (Ok(first), _) => first,
            (Err(_), Some(second)) => second,
            (Err(error), None) => return Err(error),
        };
        let page_bytes = u64::from(meta.page_bytes);
        match meta.pages.checked_mul(page_bytes) {
            Some(expected) if expected <= size => {}
            expected => return Err(Error::Short { expected: expected.unwrap_or(u64::MAX), found: size }),
        }
        Ok(Database { source, page_bytes, root: meta.root, pages: meta.pages })
    }

    /// The total size of the pages, excluding any trailing data.
    pub fn bytes(&self) -> u64 {
        self.pages * self.page_bytes
    }

    /// The buckets by name, in order.
    ///
    /// # Errors
    /// A page is corrupt.
    pub fn buckets(&self) -> Result<Vec<(Vec<u8>, Bucket)>, Error> {
        let mut buckets = Vec::new();
        let mut rows = Rows::new(self, &Root::Page(self.root), true)?;
        while let Some((name, value)) = rows.next()? {
            let root = u64_at(value, 0).filter(|_| value.len() >= BUCKET_BYTES);
            let root = root.ok_or_else(|| Error::Bucket { bucket: shown(name) })?;
            let root = match root {
                0 => Root::Inline(value[BUCKET_BYTES..].to_vec()),
                page => Root::Page(page),
            };
            buckets.push((name.to_vec(), Bucket(root)));
        }
        Ok(buckets)
    }

    /// The rows of a bucket, in order.
    ///
    /// # Errors
    /// A page is corrupt.
    pub fn rows(&self, bucket: &Bucket) -> Result<Rows<'_, R>, Error> {
        Rows::new(self, &bucket.0, false)
    }

    pub(crate) fn page(&self, id: u64) -> Result<Page, Error> {
        let bad = |reason| Error::Page { page: id, reason };
        if id < 2 || id >= self.pages {
            return Err(bad("it is referenced, but the file has no such page"));
        }
        let mut bytes = vec![0; usize::try_from(self.page_bytes).expect("a page has 16 MiB at most")];
        self.source.read_exact_at(&mut bytes, id * self.page_bytes)?;
        let header = Header::decode(&bytes).ok_or(bad("it is shorter than its header"))?;
        if header.id != id {
            return Err(bad("its header has a different page id"));
        }
        if header.overflow > 0 {
            let pages = u64::from(header.overflow) + 1;
            let length = pages.checked_mul(self.page_bytes).filter(|_| pages <= self.pages - id);
            let length = length.and_then(|length| usize::try_from(length).ok());
            // The limit is the longest row plus the page in which it starts.
            let length_max = VALUE_BYTES_MAX + KEY_BYTES_MAX + 2 * bytes.len();
            let length =
                length.filter(|length| *length <= length_max).ok_or(bad("its overflow count is out of range"))?;
            let first = bytes.len();
            bytes.resize(length, 0);
            self.source.read_exact_at(&mut bytes[first..], (id + 1) * self.page_bytes)?;
        }
        Page::new(id, bytes)
    }
}

/// A leaf or branch page. Each row's bounds are checked when the row is accessed.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub id: u64,
    pub is_leaf: bool,
    pub count: usize,
    bytes: Vec<u8>,
}

impl Page {
    pub fn new(id: u64, bytes: Vec<u8>) -> Result<Page, Error> {
        let bad = |reason| Error::Page { page: id, reason };
        let header = Header::decode(&bytes).ok_or(bad("it is shorter than its header"))?;
        let is_leaf = match header.kind {
            LEAF => true,
            BRANCH => false,
            _ => return Err(bad("it is neither a leaf nor a branch page")),
        };
        let count = usize::from(header.count);
        if HEADER_BYTES + ELEMENT_BYTES * count > bytes.len() {
            return Err(bad("its row count exceeds its size"));
        }
        Ok(Page { id, is_leaf, count, bytes })
    }

    fn slice(&self, element: usize, position: usize, length: usize) -> Result<&[u8], Error> {
        let begin = element.checked_add(position);
        let end = begin.and_then(|begin| begin.checked_add(length));
        let slice = begin.zip(end).and_then(|(begin, end)| self.bytes.get(begin..end));
        slice.ok_or(Error::Page { page: self.id, reason: "one of its rows is out of bounds" })
    }

    fn numbers(&self, element: usize) -> [usize; 4] {
        [0, 4, 8, 12].map(|at| {
            let number = u32_at(&self.bytes, element + at).expect("all elements lie within the page");
            usize::try_from(number).expect("a usize has 32 bits at least")
        })
    }

    /// Key and page of a branch's child.
    pub fn child(&self, index: usize) -> Result<(&[u8], u64), Error> {
        let element = HEADER_BYTES + ELEMENT_BYTES * index;
        let [position, key_bytes, ..] = self.numbers(element);
        let child = u64_at(&self.bytes, element + 8).expect("all elements lie within the page");
        Ok((self.slice(element, position, key_bytes)?, child))
    }

    /// Key and value of a leaf row. `is_bucket` is the kind of row that the caller expects.
    pub fn row(&self, index: usize, is_bucket: bool) -> Result<Row<'_>, Error> {
        let element = HEADER_BYTES + ELEMENT_BYTES * index;
        let [flags, position, key_bytes, value_bytes] = self.numbers(element);
        if flags != (if is_bucket { IS_BUCKET as usize } else { 0 }) {
            return Err(Error::Page { page: self.id, reason: "it mixes buckets and values" });
        }
        let key = self.slice(element, position, key_bytes)?;
        let value = self.slice(element, position.saturating_add(key_bytes), value_bytes)?;
        Ok((key, value))
    }
}
