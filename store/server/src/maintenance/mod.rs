//! Background work: history compaction and retention, the audit log, lease expiry, scrubbing, corruption checks, snapshots in etcd's
//! format, standbys, and the conversion of etcd's data directory.

pub(crate) mod audit;
pub mod compactor;
pub(crate) mod conversion;
pub mod corruption_check;
pub mod etcd_snapshot;
mod lease_expiry;
pub(crate) mod retention;
pub mod scrub;
pub(crate) mod standby;
