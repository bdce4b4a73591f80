//! Tests commands against an in-memory store: each rule that etcd's clients observe, and random histories against a
//! naive model.

mod cached;
mod changes;
mod conversion;
mod count_index;
mod downgrade;
mod epochs;
mod etcd;
pub(crate) mod fixture;
mod hash;
mod keys;
mod leases;
mod model;
mod parts;
mod random;
mod recent;
mod recent_values;
mod recorded;
mod recovery;
mod restart;
mod scans;
mod scrub;
mod size;
mod standby;
mod txns;
mod users;
