//! Background work: history compaction, lease expiry, scrubbing, corruption checks, and snapshots in etcd's format.

pub mod compactor;
pub mod corruption_check;
pub mod etcd_snapshot;
mod lease_expiry;
pub mod scrub;
