//! A v2 store in memory, with etcd's own numbering of changes. It replays the log of an etcd data directory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::error::Error;
use crate::layout;
use crate::node::Node;
use crate::path::Path;
use crate::request::Method;
use crate::write::{Found, Write};

#[derive(Debug, Default)]
pub struct Tree {
    /// By their keys in `layout`, so that a directory's contents are a range.
    nodes: BTreeMap<Bytes, Node>,
    /// May have entries for nodes that were changed or deleted since.
    expiries: BTreeSet<(i64, Path)>,
    /// The index of the last change.
    index: i64,
}

impl Tree {
    pub fn new(nodes: impl IntoIterator<Item = Node>, index: i64) -> Tree {
        let mut tree = Tree { index, ..Tree::default() };
        nodes.into_iter().for_each(|node| tree.insert(node));
        tree
    }

    pub fn get(&self, path: &Path) -> Option<&Node> {
        self.nodes.get(&layout::nodes(path).start)
    }

    /// Everything in a directory, including hidden nodes. Each directory is followed directly by its contents.
    pub fn contents(&self, dir: &Path) -> impl Iterator<Item = &Node> + use<'_> {
        self.nodes.range(layout::contents(dir)).map(|(_, node)| node)
    }

    /// # Errors
    /// The errors of etcd's API. The tree is unchanged then.
    pub fn apply(&mut self, write: &Write) -> Result<(), Error> {
        let path = if write.method == Method::Post { write.path.in_order(self.index + 1) } else { write.path.clone() };
        let parents = path.parents().map(|parent| self.get(&parent).cloned()).collect();
        let found = Found {
            parents,
            node: self.get(&path).cloned(),
            has_children: self.contents(&path).next().is_some(),
            path,
        };
        let event = write.plan(&found, 0)?.at(self.index + 1);
        self.index += 1;
        if event.action.deletes() {
            self.nodes.extract_if(layout::nodes(&found.path), |_, _| true).for_each(drop);
            return Ok(());
        }
        for path in found.missing_parents() {
            self.insert(Node { path, ..Node::default() }.at(self.index));
        }
        self.insert(event.stored());
        Ok(())
    }

    /// Deletes the nodes that have expired at this time, oldest first.
    pub fn expire(&mut self, now_ns: i64) {
        while let Some((expires_ns, path)) =
            self.expiries.first().filter(|(expires_ns, _)| *expires_ns <= now_ns).cloned()
        {
            self.expiries.pop_first();
            if self.get(&path).is_some_and(|node| node.expires_ns == Some(expires_ns)) {
                // This fails only for a node whose parent is a key, which etcd never stores.
                let _ = self.apply(&Write { recursive: true, ..Write::new(Method::Delete, path) });
            }
        }
    }

    fn insert(&mut self, node: Node) {
        self.expiries.extend(node.expires_ns.map(|expires_ns| (expires_ns, node.path.clone())));
        self.nodes.insert(layout::nodes(&node.path).start, node);
    }
}
