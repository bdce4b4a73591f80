//! Writes a bbolt file sequentially in two passes: the rows go to a [`Plan`] first, and then again to a [`Writer`].

use std::io::Write;

use crate::error::shown;
use crate::meta::Meta;
use crate::node::{Content, Node};
use crate::page::{BUCKET_BYTES, FREELIST, Header, META};
use crate::tree::{Output, Trees};
use crate::{Error, PAGE_BYTES};

/// The freelist page, which is always empty.
const FREELIST_PAGE: u64 = 2;
const FIRST_PAGE: u64 = 3;

/// The root and the page count, which the meta pages record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    /// Length of the file.
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// Builds the buckets of a file, one at a time.
struct Buckets<O> {
    trees: Trees<O>,
    /// The name of the current bucket.
    open: Option<Vec<u8>>,
    /// Names and roots.
    complete: Vec<(Vec<u8>, u64)>,
}

impl<O: Output> Buckets<O> {
    fn new(output: O) -> Buckets<O> {
        Buckets { trees: Trees::new(output, FIRST_PAGE), open: None, complete: Vec::new() }
    }

    fn begin(&mut self, name: &[u8]) -> Result<(), Error> {
        self.end()?;
        if let Some((before, _)) = self.complete.last()
            && name <= &before[..]
        {
            return Err(Error::Order { before: shown(before), key: shown(name) });
        }
        self.open = Some(name.to_vec());
        Ok(())
    }

    fn end(&mut self) -> Result<(), Error> {
        if let Some(name) = self.open.take() {
            let root = self.trees.finish()?;
            self.complete.push((name, root));
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Layout, Error> {
        self.end()?;
        for (name, root) in &self.complete {
            let mut value = [0; BUCKET_BYTES];
            value[..8].copy_from_slice(&root.to_le_bytes());
            self.trees.row(name, Content::Bucket(&value))?;
        }
        let root = self.trees.finish()?;
        Ok(Layout { root, pages: self.trees.next })
    }
}

struct Nothing;

impl Output for Nothing {
    fn page(&mut self, _: u64, _: &Node, _: bool) -> Result<(), Error> {
        Ok(())
    }
}

/// Computes the layout of a file from all its buckets and rows, given in order.
pub struct Plan(Buckets<Nothing>);

impl Default for Plan {
    fn default() -> Plan {
        Plan(Buckets::new(Nothing))
    }
}

impl Plan {
    /// Starts the bucket for the following rows. Names must ascend.
    ///
    /// # Errors
    /// The name is out of order.
    pub fn bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.0.begin(name)
    }

    /// Adds a row. Keys must ascend within a bucket.
    ///
    /// # Errors
    /// The key is out of order, or a length exceeds the format's limits.
    pub fn row(&mut self, key: &[u8], value_bytes: usize) -> Result<(), Error> {
        assert!(self.0.open.is_some(), "rows come after the name of their bucket");
        self.0.trees.row(key, Content::Value { bytes: value_bytes, value: &[] })
    }

    /// # Errors
    /// A bucket name is empty or too long.
    pub fn finish(mut self) -> Result<Layout, Error> {
        self.0.finish()
    }
}

struct Pages<W> {
    out: W,
    /// A reusable buffer for the page that is being written.
    page: Vec<u8>,
}

impl<W: Write> Output for Pages<W> {
    fn page(&mut self, id: u64, node: &Node, is_leaf: bool) -> Result<(), Error> {
        self.page.clear();
        node.encode(id, is_leaf, &mut self.page);
        self.out.write_all(&self.page)?;
        Ok(())
    }
}

/// Writes the file. It must be given the same buckets and rows as the plan.
pub struct Writer<W> {
    buckets: Buckets<Pages<W>>,
    layout: Layout,
}

impl<W: Write> Writer<W> {
    /// # Errors
    /// Writing to `out` failed. All other calls can fail in the same way.
    pub fn new(mut out: W, layout: Layout) -> Result<Writer<W>, Error> {
        let mut pages = Vec::with_capacity(FIRST_PAGE as usize * PAGE_BYTES);
        for id in 0..FREELIST_PAGE {
            Header { id, kind: META, count: 0, overflow: 0 }.encode(&mut pages);
            let Layout { root, pages: count } = layout;
            let page_bytes = PAGE_BYTES as u32;
            Meta { page_bytes, root, freelist: FREELIST_PAGE, pages: count, transaction: id }.encode(&mut pages);
            pages.resize((id as usize + 1) * PAGE_BYTES, 0);
        }
        Header { id: FREELIST_PAGE, kind: FREELIST, count: 0, overflow: 0 }.encode(&mut pages);
        pages.resize(FIRST_PAGE as usize * PAGE_BYTES, 0);
        out.write_all(&pages)?;
        Ok(Writer { buckets: Buckets::new(Pages { out, page: Vec::new() }), layout })
    }

    /// As [`Plan::bucket`].
    ///
    /// # Errors
    /// The name is out of order.
    pub fn bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.buckets.begin(name)
    }

    /// As [`Plan::row`].
    ///
    /// # Errors
    /// The key is out of order, or a length exceeds the format's limits.
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        assert!(self.buckets.open.is_some(), "rows come after the name of their bucket");
        self.buckets.trees.row(key, Content::Value { bytes: value.len(), value })
    }

    /// Writes the remaining pages and returns `out`.
    ///
    /// # Errors
    /// `NotAsPlanned`, in which case the output is unusable.
    pub fn finish(mut self) -> Result<W, Error> {
        let written = self.buckets.finish()?;
        if written != self.layout {
            return Err(Error::NotAsPlanned { planned: self.layout.pages, written: written.pages });
        }
        Ok(self.buckets.trees.output.out)
    }
}
