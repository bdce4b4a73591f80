//! Decides what a write changes, given the nodes on its path.

use bytes::Bytes;

use crate::error::{Code, Error};
use crate::json::text;
use crate::node::{Action, Event, Node, THIS_INDEX};
use crate::path::Path;
use crate::request::Method;

/// A request that changes a node, with the parameters of etcd's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub method: Method,
    /// For `POST`, the directory of the new in-order key.
    pub path: Path,
    pub value: Bytes,
    pub dir: bool,
    pub recursive: bool,
    pub prev_value: Option<Bytes>,
    /// 0 for any.
    pub prev_index: u64,
    pub prev_exist: Option<bool>,
    /// Keeps the value, and notifies no watcher.
    pub refresh: bool,
    /// Nanoseconds since 1970; `None` removes the TTL.
    pub expires_ns: Option<i64>,
}

/// The nodes that a write depends on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    pub path: Path,
    /// One for each of [`Path::parents`].
    pub parents: Vec<Option<Node>>,
    pub node: Option<Node>,
    /// Needed only to delete a directory without `recursive`.
    pub has_children: bool,
}

impl Found {
    /// # Errors
    /// `NotDir` if a parent is a key.
    fn check_parents(&self) -> Result<(), Error> {
        let key = self.parents.iter().flatten().find(|parent| !parent.is_dir());
        key.map_or(Ok(()), |key| Err(Code::NotDir.because(&key.path)))
    }

    /// # Errors
    /// `NotDir`, or `KeyNotFound` with the first path that is missing.
    pub fn existing(&self) -> Result<Node, Error> {
        self.check_parents()?;
        let node = if self.path.is_root() { Some(Node::default()) } else { self.node.clone() };
        node.ok_or_else(|| Code::KeyNotFound.because(self.missing_parents().next().as_ref().unwrap_or(&self.path)))
    }

    pub fn missing_parents(&self) -> impl Iterator<Item = Path> {
        self.path.parents().zip(&self.parents).filter(|(_, parent)| parent.is_none()).map(|(path, _)| path)
    }
}

impl Write {
    /// A write without parameters.
    pub fn new(method: Method, path: Path) -> Write {
        Write {
            method,
            path,
            value: Bytes::new(),
            dir: false,
            recursive: false,
            prev_value: None,
            prev_index: 0,
            prev_exist: None,
            refresh: false,
            expires_ns: None,
        }
    }

    pub fn action(&self) -> Action {
        let compares = self.prev_index > 0 || self.prev_value.is_some();
        match (self.method, self.prev_exist) {
            (Method::Delete, _) if compares => Action::CompareAndDelete,
            (Method::Delete, _) => Action::Delete,
            (Method::Post, _) | (_, Some(false)) => Action::Create,
            _ if compares => Action::CompareAndSwap,
            (_, Some(true)) => Action::Update,
            (_, None) => Action::Set,
        }
    }

    /// Whether watchers are not notified. etcd ignores `refresh` when it creates or deletes a node.
    pub(crate) fn is_silent(&self) -> bool {
        self.refresh && matches!(self.action(), Action::Set | Action::Update | Action::CompareAndSwap)
    }

    /// The change, with [`THIS_INDEX`] for its index.
    ///
    /// # Errors
    /// A condition fails, or the node has the wrong type.
    pub(crate) fn plan(&self, found: &Found, time_ns: i64) -> Result<Event, Error> {
        let (action, path) = (self.action(), &found.path);
        if path.is_root() && action != Action::CompareAndDelete {
            return Err(Code::RootReadOnly.because("/"));
        }
        found.check_parents()?;
        let creates = action == Action::Create || (action == Action::Set && !self.refresh);
        let previous = if creates { found.node.clone() } else { Some(found.existing()?) };
        if let Some(previous) = &previous {
            self.check(previous, found.has_children)?;
        }
        let kept = previous.as_ref().filter(|_| self.refresh).and_then(|previous| previous.value.clone());
        let value = kept.unwrap_or_else(|| self.value.clone());
        let (is_dir, created) = match (action, previous.clone()) {
            (_, Some(previous)) if action.deletes() => return Ok(Event::deletion(action, previous, time_ns)),
            (Action::Update | Action::CompareAndSwap, Some(previous)) => (previous.is_dir(), previous.created),
            _ => (self.dir, THIS_INDEX),
        };
        let value = (!is_dir).then_some(value);
        let node = Node { path: path.clone(), value, created, modified: THIS_INDEX, expires_ns: self.expires_ns };
        Ok(Event { action, node, previous, time_ns })
    }

    /// Checks that the write may change or replace this node.
    fn check(&self, node: &Node, has_children: bool) -> Result<(), Error> {
        let code = match (self.action(), &node.value) {
            (Action::Create, _) => Code::NodeExist,
            (Action::CompareAndSwap | Action::CompareAndDelete, Some(value)) => {
                return self.compare(value, node.modified);
            }
            (_, Some(_)) => return Ok(()),
            (Action::Update, None) if self.value.is_empty() => return Ok(()),
            (Action::Delete, None) if self.recursive || (self.dir && !has_children) => return Ok(()),
            (Action::Delete, None) if self.dir => Code::DirNotEmpty,
            (_, None) => Code::NotFile,
        };
        Err(code.because(&node.path))
    }

    fn compare(&self, value: &Bytes, modified: i64) -> Result<(), Error> {
        let mut differences = Vec::new();
        if let Some(expected) = self.prev_value.as_ref().filter(|expected| *expected != value) {
            differences.push(format!("[{} != {}]", text(expected), text(value)));
        }
        if ![0, modified.cast_unsigned()].contains(&self.prev_index) {
            differences.push(format!("[{} != {modified}]", self.prev_index));
        }
        if differences.is_empty() { Ok(()) } else { Err(Code::TestFailed.because(differences.join(" "))) }
    }
}
