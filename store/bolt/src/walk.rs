//! Walks the rows of a tree in order.

use crate::error::shown;
use crate::read::{Page, ReadAt, Root};
use crate::{Database, Error};

/// Depth limit of a tree; bbolt's trees have at most ten levels.
const LEVELS_MAX: usize = 32;

/// Key and value.
pub type Row<'a> = (&'a [u8], &'a [u8]);

/// Iterates over the rows of one bucket in key order. A row that is out of order is an error.
pub struct Rows<'d, R> {
    database: &'d Database<R>,
    /// The branches on the path to the leaf, each with the index of its next child.
    branches: Vec<(Page, usize)>,
    leaf: Page,
    /// The next row of the leaf.
    next: usize,
    /// Whether the rows are buckets.
    are_buckets: bool,
    last_key: Vec<u8>,
    /// Number of pages read, to detect cycles: a tree contains each page once.
    read: u64,
}

impl<'d, R: ReadAt> Rows<'d, R> {
    pub(crate) fn new(database: &'d Database<R>, root: &Root, are_buckets: bool) -> Result<Rows<'d, R>, Error> {
        let leaf = Page::default();
        let mut rows =
            Rows { database, branches: Vec::new(), leaf, next: 0, are_buckets, last_key: Vec::new(), read: 0 };
        let root = match root {
            Root::Page(id) => rows.read(*id)?,
            Root::Inline(bytes) => Page::new(0, bytes.clone())?,
        };
        rows.descend(root)?;
        Ok(rows)
    }

    /// The next row; `None` after the last one.
    ///
    /// # Errors
    /// A page is corrupt.
    #[expect(clippy::should_implement_trait, reason = "a row is borrowed from its page")]
    pub fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        while self.next == self.leaf.count {
            let Some((branch, child)) = self.branches.last_mut() else { return Ok(None) };
            if *child == branch.count {
                self.branches.pop();
                continue;
            }
            let (_, id) = branch.child(*child)?;
            *child += 1;
            let page = self.read(id)?;
            self.descend(page)?;
        }
        let (key, value) = self.leaf.row(self.next, self.are_buckets)?;
        self.next += 1;
        if key <= &self.last_key[..] {
            return Err(Error::Rows { key: shown(key), before: shown(&self.last_key) });
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(Some((key, value)))
    }

    fn read(&mut self, id: u64) -> Result<Page, Error> {
        self.read += 1;
        if self.read > self.database.pages {
            return Err(Error::Page { page: id, reason: "it is referenced more than once" });
        }
        self.database.page(id)
    }

    /// Goes from `page` to the first leaf below it.
    fn descend(&mut self, mut page: Page) -> Result<(), Error> {
        while !page.is_leaf {
            if self.branches.len() == LEVELS_MAX || page.count == 0 {
                return Err(Error::Page { page: page.id, reason: "it is not a valid branch: it is empty or too deep" });
            }
            let (_, child) = page.child(0)?;
            let below = self.read(child)?;
            self.branches.push((std::mem::replace(&mut page, below), 1));
        }
        self.leaf = page;
        self.next = 0;
        Ok(())
    }
}
