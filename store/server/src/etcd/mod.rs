//! etcd's stored formats: its snapshots, which backups and restores also use, and the conversion of its data directory.

pub(crate) mod conversion;
pub(crate) mod mixed;
pub mod snapshot;
