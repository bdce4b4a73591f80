//! The replicated state machine and the decisions of a member, as pure functions of their inputs.
//!
//! In reading order:
//! - the replicated data: `log`, `command`, `feature` (which commands a cluster may propose), `validate` (the form of requests)
//! - how entries are committed, and the order of effects: `node`, `replica` (wraps the raft crate), `wal_format`
//! - the effect of a committed command: `apply`, `mvcc` (keys and their versions), `auth`, `membership`, `alarms`, `integrity` (a hash of it all),
//!   `changes` (the ordered log of all effects)
//! - what follows from that: `lease` (when leases expire), `watch` (who gets which events), `compactor` (when history is compacted)
//! - the storage: `backend` (its interface), `memory` (that of tests and of the simulator)
//!
//! Invariant: nothing here does I/O, reads a clock, draws random numbers, starts threads or awaits. The manifest has no dependency for
//! that.

pub mod alarms;
pub mod apply;
pub mod auth;
pub mod backend;
pub mod changes;
pub mod command;
pub mod compactor;
pub mod feature;
pub mod integrity;
pub mod lease;
pub mod log;
pub mod membership;
pub mod memory;
pub mod mvcc;
#[cfg(feature = "next-minor")]
pub mod next_minor;
pub mod node;
pub mod replica;
pub mod validate;
pub mod wal_format;
pub mod watch;
