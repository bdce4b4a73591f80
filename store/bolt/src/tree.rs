//! Builds B+ trees from sorted rows, bottom-up, in one pass. A node is complete when it is nearly full and the next row does not fit. It is
//! then appended to the file. A branch follows its last child. So only one node for each level is held in memory.

use crate::error::shown;
use crate::node::{Content, Node};
use crate::{Error, KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Rows that move from a full branch to the next one, so that it has at least two, as bbolt requires.
const CARRIED_OVER: usize = 2;

/// Receives completed pages.
pub(crate) trait Output {
    fn page(&mut self, id: u64, node: &Node, is_leaf: bool) -> Result<(), Error>;
}

pub(crate) struct Trees<O> {
    pub output: O,
    /// The id of the next page to write.
    pub next: u64,
    leaf: Node,
    /// From the lowest level up.
    branches: Vec<Node>,
    /// The last key of the current tree; empty before its first row.
    last_key: Vec<u8>,
}

impl<O: Output> Trees<O> {
    pub fn new(output: O, next: u64) -> Trees<O> {
        Trees { output, next, leaf: Node::default(), branches: Vec::new(), last_key: Vec::new() }
    }

    /// Adds a row to the current tree.
    pub fn row(&mut self, key: &[u8], content: Content<'_>) -> Result<(), Error> {
        let value_bytes = match content {
            Content::Value { bytes, .. } => bytes,
            Content::Bucket(value) => value.len(),
            Content::Child(_) => 0,
        };
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(Error::Key { bytes: key.len() });
        }
        if value_bytes > VALUE_BYTES_MAX {
            return Err(Error::Value { bytes: value_bytes });
        }
        if key <= &self.last_key[..] {
            return Err(Error::Order { before: shown(&self.last_key), key: shown(key) });
        }
        if self.leaf.ends_before(key, value_bytes) {
            self.end_leaf()?;
        }
        self.leaf.push(key, content);
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        Ok(())
    }

    /// Finishes the tree and returns its root. The next row starts a new tree.
    pub fn finish(&mut self) -> Result<u64, Error> {
        if !self.leaf.is_empty() || self.branches.is_empty() {
            self.end_leaf()?;
        }
        self.last_key.clear();
        let mut level = 0;
        loop {
            let branch = std::mem::take(&mut self.branches[level]);
            if let Some(root) = branch.only_child().filter(|_| level + 1 == self.branches.len()) {
                self.branches.clear();
                return Ok(root);
            }
            self.complete(level, &branch)?;
            level += 1;
        }
    }

    fn end_leaf(&mut self) -> Result<(), Error> {
        let id = self.next;
        self.output.page(id, &self.leaf, true)?;
        self.next += self.leaf.pages() as u64;
        let first_key = self.leaf.first_key().to_vec();
        self.leaf.clear();
        self.child(0, &first_key, id)
    }

    /// Adds a complete page to the branch above it.
    fn child(&mut self, level: usize, first_key: &[u8], id: u64) -> Result<(), Error> {
        if level == self.branches.len() {
            self.branches.push(Node::default());
        }
        let branch = &mut self.branches[level];
        let is_full = branch.len() >= 2 * CARRIED_OVER && branch.is_full_for(first_key, 0);
        let complete = is_full.then(|| branch.split(CARRIED_OVER));
        if let Some(complete) = complete {
            self.complete(level, &complete)?;
        }
        self.branches[level].push(first_key, Content::Child(id));
        Ok(())
    }

    fn complete(&mut self, level: usize, branch: &Node) -> Result<(), Error> {
        let id = self.next;
        self.output.page(id, branch, false)?;
        self.next += branch.pages() as u64;
        self.child(level + 1, branch.first_key(), id)
    }
}
