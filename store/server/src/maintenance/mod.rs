//! Background work: history compaction, lease expiry, scrubbing, corruption checks, snapshots in etcd's format, standbys, and the
//! conversion of etcd's data directory.

pub mod compactor;
pub(crate) mod conversion;
pub mod corruption_check;
pub mod etcd_snapshot;
mod lease_expiry;
pub mod scrub;
pub(crate) mod standby;
