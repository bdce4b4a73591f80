//! Keys and directories, and the events that change them.

use bytes::Bytes;

use crate::path::Path;

/// Stands for the index of a write that is not committed yet.
pub(crate) const THIS_INDEX: i64 = 0;

/// A key or a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    pub path: Path,
    /// `None` for a directory.
    pub value: Option<Bytes>,
    pub created: i64,
    pub modified: i64,
    /// Nanoseconds since 1970; `None` without a TTL.
    pub expires_ns: Option<i64>,
}

impl Node {
    pub fn is_dir(&self) -> bool {
        self.value.is_none()
    }

    /// Replaces [`THIS_INDEX`] with the index at which the node was written.
    pub(crate) fn at(self, index: i64) -> Node {
        let resolve = |stored| if stored == THIS_INDEX { index } else { stored };
        Node { created: resolve(self.created), modified: resolve(self.modified), ..self }
    }
}

/// The kinds of changes. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Set = 1,
    Create = 2,
    Update = 3,
    CompareAndSwap = 4,
    Delete = 5,
    CompareAndDelete = 6,
    Expire = 7,
}

impl Action {
    pub const ALL: [Action; 7] = [
        Action::Set,
        Action::Create,
        Action::Update,
        Action::CompareAndSwap,
        Action::Delete,
        Action::CompareAndDelete,
        Action::Expire,
    ];

    /// The name in responses and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Action::Set => "set",
            Action::Create => "create",
            Action::Update => "update",
            Action::CompareAndSwap => "compareAndSwap",
            Action::Delete => "delete",
            Action::CompareAndDelete => "compareAndDelete",
            Action::Expire => "expire",
        }
    }

    pub fn deletes(self) -> bool {
        matches!(self, Action::Delete | Action::CompareAndDelete | Action::Expire)
    }
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub action: Action,
    /// Its `modified` is the index of the event.
    pub node: Node,
    pub previous: Option<Node>,
    /// The time of the change, from which the remaining TTLs are reported.
    pub time_ns: i64,
}

impl Event {
    pub(crate) fn deletion(action: Action, previous: Node, time_ns: i64) -> Event {
        let node = Node { modified: THIS_INDEX, expires_ns: None, ..previous.clone() };
        Event { action, node, previous: Some(previous), time_ns }
    }

    pub(crate) fn at(self, index: i64) -> Event {
        Event { node: self.node.at(index), ..self }
    }

    /// The node as it is stored after the change. As in etcd, a new TTL leaves a directory's index unchanged.
    pub(crate) fn stored(&self) -> Node {
        match &self.previous {
            Some(previous) if previous.is_dir() => Node { modified: previous.modified, ..self.node.clone() },
            _ => self.node.clone(),
        }
    }

    /// Whether the response has the status 201.
    pub fn is_creation(&self) -> bool {
        self.previous.is_none()
    }
}
