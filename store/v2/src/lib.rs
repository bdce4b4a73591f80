//! etcd's v2 keys API, as a layer over v3 transactions and watches (`docs/design/v2.md`). It has no I/O or clock: a [`Backend`] supplies both.
//!
//! In reading order:
//! - the data model: `path`, `node` and `error`
//! - HTTP: `form` and `request` parse a request, and `json` has the response bodies
//! - `write` decides what a write changes, and `layout` how nodes are stored as v3 keys
//! - `keys` executes writes, `listing` reads, and `wait` turns v3 events into v2 events
//! - `tree` applies the same writes in memory, to replay etcd's log

mod backend;
mod error;
mod form;
pub mod json;
mod keys;
pub mod layout;
mod listing;
mod node;
mod path;
mod request;
mod tree;
mod wait;
mod write;

pub use backend::{Access, Backend};
pub use error::{Code, Error};
pub use form::{Form, escape};
pub use keys::{Due, due, expire, is_empty, raise_sequence, was_written, write};
pub use listing::{Listing, get};
pub use node::{Action, Event, Node};
pub use path::Path;
pub use request::{DEPTH_MAX, Get, Method, Request, Wait};
pub use tree::Tree;
pub use write::Write;

/// The warning of an import from an etcd that has v2 authentication enabled.
pub const AUTH_NOT_IMPORTED: &str = "Warning: etcd has v2 authentication enabled, but its v2 users and roles are not imported. Any client can \
    access the imported keys until you create v3 users and run `quoratectl auth enable`";
