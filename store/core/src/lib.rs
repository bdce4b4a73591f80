//! The replicated state machine and a member's decision logic, as pure functions of their inputs.
//!
//! In reading order:
//! - the replicated data: `log`, `command`, `feature` (which commands a cluster may propose), `validate` (request
//!   validation)
//! - how entries are committed, and the order of effects: `node`, `replica` (wraps the raft crate), `wal_format`
//! - the effect of a committed command: `apply`, `mvcc` (keys and their versions), `auth`, `membership`, `alarms`,
//!   `integrity` (the hash that members compare), `changes` (the ordered log of all effects)
//! - logic built on that state: `lease` (lease expiry), `watch` (event delivery), `compactor` (automatic compaction),
//!   `history` (authors, and reads of retained history), `full_disk`, `health` (slow members), `startup`
//! - storage: `backend` (the interface), `memory` (the implementation for tests and the simulator)
//!
//! Invariant: nothing here does I/O, reads a clock, generates random numbers, starts threads or awaits. The manifest
//! has no dependency that could.

pub mod alarms;
pub mod apply;
pub mod auth;
pub mod backend;
pub mod changes;
pub mod command;
pub mod compactor;
mod compat;
pub mod feature;
pub mod full_disk;
pub mod health;
pub mod history;
pub mod integrity;
pub mod lease;
pub mod log;
pub mod membership;
pub mod memory;
pub mod merge;
pub mod mvcc;
#[cfg(feature = "next-minor")]
pub mod next_minor;
pub mod node;
pub mod replica;
pub mod standby;
pub mod startup;
pub mod validate;
pub mod wal_format;
pub mod watch;
