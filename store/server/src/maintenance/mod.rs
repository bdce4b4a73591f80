//! Background work: history compaction, retention and purges, the audit log, lease expiry, scrubbing and corruption checks.

pub(crate) mod audit;
pub mod compactor;
pub mod corruption_check;
mod lease_expiry;
pub(crate) mod purge;
pub(crate) mod repair_record;
pub(crate) mod retention;
pub mod scrub;

pub use crate::compat::in_maintenance::*;
