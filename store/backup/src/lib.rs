//! Backups in an object storage bucket or a directory.
//!
//! A backup is the state of a cluster at one revision, as rows of etcd's database. It is split into **parts**, which
//! are named by a hash of their content, so data that has not changed since an earlier backup is not written again. A
//! **manifest** lists the parts. It is written last, so a backup without a manifest does not exist. The **log** holds
//! every change between two backups, in segments. [`changes`] implements that log, its timelines, and point-in-time
//! recovery.
//!
//! Backups: [`cut`] (where parts end), [`manifest`], [`create`], [`retention`] (what may be deleted), [`prune`] and [`bump`] (how far a
//! restore raises revisions). Storage: [`destination`] (a bucket or a directory), [`seal`] (compression, checksums, encryption), [`archive`] (the
//! backups of one cluster), [`history`] (which archive belongs to a cluster) and [`owner`] (to which cluster a destination belongs).
//!
//! A cluster below feature level 6 has no change log. Its **legacy log** is assembled from a watch and the client's clock, and cannot prove
//! its order or completeness: [`log`], [`follow`], [`merged`], [`merger`], [`choice`], [`late`], [`proof`] and [`state`].

pub mod archive;
pub mod bump;
pub mod changes;
pub mod chunking;
mod compat;
pub mod create;
pub mod destination;
mod error;
pub mod follow;
#[doc(hidden)]
pub mod fuzzing;
pub mod gaps;
pub mod history;
pub mod log;
pub mod manifest;
pub mod merged;
pub mod merger;
pub mod owner;
pub mod proof;
pub mod prune;
mod reservation;
pub mod restore_plan;
pub mod retention;
pub mod seal;
pub mod state;

pub use compat::*;

pub use crate::destination::{Access, Destination};
pub use crate::restore_plan::Target;
pub use archive::{Archive, Backup, Verdict};
pub use error::Error;
pub use manifest::Manifest;
pub use retention::Retention;
pub use seal::Key;
