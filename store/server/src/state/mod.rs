//! The state of a running member, which Raft updates and requests read. `store` is its handle. The modules that `store`
//! holds (`auth`, `watch`, `lease`, `compaction_hashes`, `standby`, `waiters`) do not depend on it.

pub mod auth;
pub(crate) mod call;
mod compaction_hasher;
pub mod compaction_hashes;
pub mod count_index;
pub mod downgrade;
pub(crate) mod exports;
pub mod lease;
mod lease_renewal;
pub mod reconfig;
pub(crate) mod repair;
pub(crate) mod retention;
pub(crate) mod serving;
pub(crate) mod slowness;
pub(crate) mod standby;
pub mod store;
pub mod throttle;
pub mod waiters;
pub mod wake_ups;
pub mod watch;
